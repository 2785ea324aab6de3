//! The client of the model.

use std::collections::BTreeMap;

use quorate_domain::id::{Position, TopicId};
use quorate_domain::topic::path::TopicPath;
use quorate_protocol::delivery::{self, BY_OTHERS};

/// What a client keeps, by the rules of the protocol.
#[derive(Debug, Default)]
pub(super) struct Client {
    pub(super) topics: BTreeMap<TopicId, TopicPath>,
    pub(super) newest: Position,
    pub(super) complete: Position,
    /// Own selections whose end was not received, and the position of events when each was sent.
    pub(super) unfinished: BTreeMap<u64, Position>,
    pub(super) by_others: u32,
    pub(super) taken: usize,
    /// Until the next announcement of initial values, events of unknown topics are ignored.
    pub(super) catches_up: bool,
}

impl Client {
    /// True: initial values follow.
    pub(super) fn take(
        &mut self,
        position: Position,
        last: bool,
        event: delivery::Event,
    ) -> Option<u64> {
        self.taken += 1;
        let is_repeated =
            matches!(event, delivery::Event::Unsubscribed { .. } | delivery::Event::Initial { .. });
        if position < self.newest && !is_repeated {
            return None;
        }
        self.newest = self.newest.max(position);
        if last || matches!(event, delivery::Event::Initial { .. }) {
            self.complete = self.complete.max(position);
        }
        match event {
            delivery::Event::Subscribed { topic, path, .. } => {
                self.topics.entry(topic).or_insert(path);
            }
            delivery::Event::Unsubscribed { topic, .. } => drop(self.topics.remove(&topic)),
            delivery::Event::Initial { request, .. } => {
                self.catches_up = false;
                return Some(request);
            }
            delivery::Event::Value(new) => {
                let is_known = self.catches_up || self.topics.contains_key(&new.topic);
                assert!(is_known, "a value of an unknown topic");
            }
            _ => {}
        }
        None
    }

    pub(super) fn finish(&mut self, request: u64) {
        match request.checked_sub(BY_OTHERS) {
            Some(count) => self.by_others = count as u32,
            None if request == 0 => self.unfinished.clear(),
            None => drop(self.unfinished.remove(&request)),
        }
    }
}
