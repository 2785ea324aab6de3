//! Values that topics do not keep, on their way to the views: what a command has no work left for follows later, and in
//! the same order. A stored value joins this queue only while earlier values of its topic are in it.

use std::cmp::Reverse;
use std::sync::Arc;

use bytes::Bytes;

use super::ViewTable;
use crate::context::Context;
use crate::effect::{Effect, Event};
use crate::hash::{ItemKind, digest, item};
use crate::id::Index;
use crate::topic::headers::Headers;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;

/// Estimated memory of a value on its way without its bytes.
const PASSING_BYTES: usize = 200;

/// A value that its topic does not keep, or a stored one that waits behind such values.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PassedValue {
    /// The command that has published it.
    pub(crate) at: Index,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Headers,
    /// The topic keeps the value that it had.
    pub(crate) is_transient: bool,
    /// So that the bytes are read once, however many views there are.
    value_digest: u64,
}

/// A value that some views have not been given yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Passing {
    /// The next view, or a number before it.
    pub(crate) next: u64,
    pub(crate) value: Arc<PassedValue>,
}

/// When a value is passed on: the first of all is the next. What reference topics publish of it comes before its other
/// views, so that only few of its copies wait.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Turn {
    /// It rises with each value, and is the same for what reference topics publish of it.
    pub(crate) number: u64,
    /// How many views are between the topic and one that clients write.
    pub(crate) depth: Reverse<u8>,
    pub(crate) topic: TopicPath,
}

/// What the queue has of one topic. It follows from the queue, so snapshots and the state hash leave it out.
#[derive(Debug, Clone, Default)]
pub(super) struct OfTopic {
    bytes: usize,
    /// The highest number of a turn.
    newest: u64,
    /// The last turn of a value that is not transient. It may be over.
    newest_update: Option<Turn>,
}

/// Estimated memory of a value in the queue, in bytes.
fn bytes_of(topic: &TopicPath, value: Option<&Bytes>, headers: &Headers) -> usize {
    PASSING_BYTES + topic.as_str().len() + value.map_or(0, Bytes::len) + headers.as_bytes().len()
}

impl PassedValue {
    /// A value that was published by the command `at`.
    pub(crate) fn new(
        at: Index,
        value: Option<Bytes>,
        headers: Headers,
        is_transient: bool,
    ) -> Self {
        let value_digest = value.as_deref().map_or(0, digest);
        Self { at, value, headers, is_transient, value_digest }
    }
}

impl Passing {
    /// Estimated memory, in bytes.
    fn bytes(&self, turn: &Turn) -> usize {
        let PassedValue { value, headers, .. } = &*self.value;
        bytes_of(&turn.topic, value.as_ref(), headers)
    }

    /// Its item of the state hash.
    pub(super) fn item(&self, turn: &Turn) -> u64 {
        let PassedValue { at, value, headers, is_transient, value_digest } = &*self.value;
        let words = [
            turn.number,
            u64::from(turn.depth.0),
            digest(turn.topic.as_str().as_bytes()),
            self.next,
            at.0,
            u64::from(value.is_some()) | u64::from(*is_transient) << 1,
            *value_digest,
            digest(headers.as_bytes()),
        ];
        item(ItemKind::ViewPassing, words)
    }
}

impl ViewTable {
    /// Queues a value for the views: in the turn of the one that it was made of, or as the last.
    pub(in crate::views) fn pass_on(
        &mut self,
        topic: &TopicInfo,
        number: Option<u64>,
        context: &Context,
        value: impl FnOnce() -> PassedValue,
    ) {
        if self.selectors.comparisons(&topic.path) == 0 {
            return;
        }
        let overtakes = |number: &u64| {
            context.rules.views_keep_order_of_values
                && self.passing_topics.get(&topic.path).is_some_and(|it| it.newest >= *number)
        };
        let number = number.filter(|number| !overtakes(number)).unwrap_or_else(|| {
            self.newest_waiting += 1;
            self.newest_waiting
        });
        let turn = Turn { number, depth: Reverse(topic.derivation), topic: topic.path.clone() };
        let passing = Passing { next: 0, value: Arc::new(value()) };
        while !context.rules.full_view_queue_refuses
            && self.passing_bytes + passing.bytes(&turn) > self.limits.waiting_bytes
            && let Some(oldest) = self.passing.get_min().map(|(turn, _)| turn.clone())
        {
            self.set_passing(&oldest, None);
        }
        self.set_passing(&turn, Some(passing));
    }

    /// Whether values of the topic at a path are in the queue.
    pub(in crate::views) fn has_queued(&self, path: &TopicPath) -> bool {
        self.passing_topics.contains_key(path)
    }

    /// Whether the queue has a value of a topic that is not transient, and that a view has not been given yet.
    pub(in crate::views) fn has_queued_update(&self, topic: &TopicInfo, view: u64) -> bool {
        let newest = self.passing_topics.get(&topic.path).and_then(|it| it.newest_update.as_ref());
        let newest = newest.and_then(|turn| self.passing.get(turn));
        newest.is_some_and(|it| it.next <= view && it.value.at >= topic.added)
    }

    /// Whether the queue is so long that the values of a command may not fit.
    #[inline]
    pub(crate) fn is_queue_crowded(&self) -> bool {
        self.passing_bytes > self.limits.waiting_bytes / 4
    }

    /// Whether the queue has room for the values among the events of a command. A topic may take only as much as it leaves
    /// free, so that busy topics leave room for the others.
    pub(crate) fn has_room_in_queue(&self, events: &[Event]) -> bool {
        let mut total = self.passing_bytes;
        events.iter().all(|event| {
            let Effect::Value { topic, value, headers, transient, .. } = &event.effect else {
                return true;
            };
            if self.selectors.comparisons(&topic.path) == 0 {
                return true;
            }
            let mut own = self.passing_topics.get(&topic.path).map_or(0, |it| it.bytes);
            // Any other value takes no room itself, but a copy of it may. The queue is over its limit only by such copies and wills.
            if own > 0 || *transient || topic.specification.dont_retain_value() {
                let bytes = bytes_of(&topic.path, value.as_ref(), headers);
                own += bytes;
                total += bytes;
            }
            total + own <= self.limits.waiting_bytes
        })
    }

    /// The next value and its next view. None also while its topic is to be passed to the views: its reference topics may
    /// not be there yet.
    pub(in crate::views) fn next_passing(&self) -> Option<(Turn, Passing)> {
        let (turn, passing) = self.passing.get_min()?;
        let is_postponed = self.is_postponed(&(turn.depth.0, turn.topic.clone()));
        (!is_postponed).then(|| (turn.clone(), passing.clone()))
    }

    /// Records which view is the next one that gets a value; none: all have it.
    pub(in crate::views) fn set_passing(&mut self, turn: &Turn, passing: Option<Passing>) {
        let of_topic = self.passing_topics.entry(turn.topic.clone()).or_default();
        let former = match passing {
            Some(passing) => {
                of_topic.bytes += passing.bytes(turn);
                of_topic.newest = of_topic.newest.max(turn.number);
                if !passing.value.is_transient && of_topic.newest_update.as_ref() < Some(turn) {
                    of_topic.newest_update = Some(turn.clone());
                }
                self.sum.add(passing.item(turn));
                self.passing_bytes += passing.bytes(turn);
                self.passing.insert(turn.clone(), passing)
            }
            None => self.passing.remove(turn),
        };
        if let Some(former) = former {
            self.sum.remove(former.item(turn));
            self.passing_bytes -= former.bytes(turn);
            of_topic.bytes -= former.bytes(turn);
        }
        if of_topic.bytes == 0 {
            self.passing_topics.remove(&turn.topic);
        }
    }

    pub(crate) fn passing(&self) -> impl Iterator<Item = (&Turn, &Passing)> {
        self.passing.iter()
    }

    /// Adds one of a snapshot; false if it comes twice, or there cannot be such a one.
    pub(crate) fn restore_passing(&mut self, turn: &Turn, passing: Passing) -> bool {
        let is_old = turn.number <= self.newest_waiting && passing.next <= self.newest;
        if !is_old || self.passing.contains_key(turn) {
            return false;
        }
        self.set_passing(turn, Some(passing));
        true
    }

    /// Checks that their bytes are counted.
    pub(super) fn check_passing(&self) -> Result<(), &'static str> {
        let bytes: usize = self.passing().map(|(turn, passing)| passing.bytes(turn)).sum();
        let of_topics: usize = self.passing_topics.values().map(|it| it.bytes).sum();
        match bytes == self.passing_bytes && bytes == of_topics {
            true => Ok(()),
            false => Err("the values on their way to views are miscounted"),
        }
    }
}
