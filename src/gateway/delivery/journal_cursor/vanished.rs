//! Tracks which topics a client knows among those that are removed before its next queued change of interest.
//!
//! An early change takes its topics from the state of the queued change, so it can neither introduce nor unsubscribe these topics.
//! The reader introduces them before their first value instead, and sends their removal to exactly the clients that know them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::delivery::held_state::HeldState;
use crate::delivery::interest::Interest;
use quorate_domain::id::{Index, Position, TopicId};
use quorate_domain::topic::info::TopicInfo;

/// The most of these topics that a client learns of and that exist at the same time. With more, the session is reset.
const TOPICS_MAX: usize = 65_536;

/// The two ways in which a client learns of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Channel {
    Subscription,
    Listeners,
}

/// Where the topics that a client knows can lie.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reach {
    /// Within its selections, which early changes never narrow.
    Selected,
    /// Its session tree has changed.
    Everywhere,
}

/// The knowledge of one client since its first early change.
#[derive(Debug)]
pub(crate) struct Vanished {
    pub(crate) reach: Reach,
    state: HeldState,
    /// The interest before the first early change, and the command of that change.
    first: (Arc<Interest>, Index),
    /// The command after which the additions that this interest cannot read were withheld before that change.
    withheld: Option<(Arc<Interest>, Index)>,
    /// The first interest without its rights, which finds the listeners of a topic that can no longer be read.
    pub(crate) unrestricted: Interest,
    /// Where each topic was introduced since.
    introduced: BTreeMap<(TopicId, Channel), Position>,
    /// The introductions and removals of the last read, which may have been thrown away.
    last_read: Vec<(TopicId, Channel, Position)>,
}

impl Vanished {
    pub(crate) fn new(
        state: HeldState,
        before: &Arc<Interest>,
        command: Index,
        withheld: Option<(Arc<Interest>, Index)>,
    ) -> Self {
        Self {
            reach: Reach::Selected,
            state,
            first: (Arc::clone(before), command),
            withheld,
            unrestricted: before.unrestricted(),
            introduced: BTreeMap::new(),
            last_read: Vec::new(),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.introduced.len() > TOPICS_MAX
    }

    /// Forgets the introductions after the position from which the next read begins, and the topics that were removed up to there.
    pub(super) fn begin_read(&mut self, after: Position) {
        for (topic, channel, position) in self.last_read.drain(..) {
            let is_introduction = self.introduced.get(&(topic, channel)) == Some(&position);
            if is_introduction == (position > after) {
                self.introduced.remove(&(topic, channel));
            }
        }
    }

    /// Records an introduction. Returns false if the topic needs none.
    pub(super) fn introduce(&mut self, topic: &TopicInfo, channel: Channel, at: Position) -> bool {
        let is_new = !self.state.contains(topic) && !self.is_known(topic, channel);
        if is_new {
            self.introduced.insert((topic.id, channel), at);
            self.last_read.push((topic.id, channel, at));
        }
        is_new
    }

    /// Records a removal. Returns whether the client knows the topic.
    pub(super) fn remove(&mut self, topic: &TopicInfo, channel: Channel, at: Position) -> bool {
        self.last_read.push((topic.id, channel, at));
        self.is_known(topic, channel)
    }

    fn is_known(&self, topic: &TopicInfo, channel: Channel) -> bool {
        let (first, until) = &self.first;
        let covers = |interest: &Interest| match channel {
            Channel::Subscription => interest.wants(topic),
            Channel::Listeners => interest.may_read(&topic.path),
        };
        let withheld = self.withheld.as_ref().filter(|(_, after)| topic.added > *after);
        self.introduced.contains_key(&(topic.id, channel))
            || topic.added <= *until && covers(first) && withheld.is_none_or(|it| covers(&it.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::topic::path::TopicPath;
    use quorate_domain::topic::specification::{Specification, TopicType};

    #[test]
    fn only_topics_that_exist_together_count_towards_the_limit() {
        let at = |entry| Position::end_of_command(Index::new(entry, 0));
        let topic = |id| TopicInfo {
            id: TopicId(id),
            path: TopicPath::parse("a").unwrap(),
            specification: Arc::new(Specification::plain(TopicType::String)),
            added: Index::new(2, 0),
            derivation: 0,
            owner_needs_permission: false,
        };
        let mut known = Vanished::new(HeldState::empty(), &Arc::default(), Index::new(1, 0), None);
        for id in 0..=TOPICS_MAX as u64 {
            assert!(!known.is_full());
            assert!(known.introduce(&topic(id), Channel::Subscription, at(2)));
        }
        known.begin_read(at(2));
        assert!(known.is_full());
        assert!(known.remove(&topic(0), Channel::Subscription, at(3)));
        known.begin_read(at(3));
        assert!(!known.is_full());
    }
}
