//! The topics that messages have added, each counted for the principal of its message.

use std::sync::Arc;

use imbl::OrdMap;

use super::slots::Slots;
use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::TopicId;

/// The topics that messages have added.
#[derive(Debug, Clone, Default)]
pub struct MessageTopics {
    principals: Slots<Arc<str>>,
    counts: OrdMap<Arc<str>, usize>,
    sum: ItemSum,
}

impl MessageTopics {
    /// `None` if no message has added the topic.
    #[must_use]
    pub fn principal_of(&self, topic: TopicId) -> Option<&str> {
        self.principals.get(topic.0).map(|principal| &**principal)
    }

    /// How many a principal has.
    #[must_use]
    pub fn count_of(&self, principal: &str) -> usize {
        self.counts.get(principal).copied().unwrap_or(0)
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.principals.len()
    }

    /// Counts a topic that is not counted yet.
    pub(crate) fn insert(&mut self, topic: TopicId, principal: &str) {
        let known = self.counts.get_key_value(principal);
        let shared = known.map_or_else(|| principal.into(), |(shared, _)| Arc::clone(shared));
        *self.counts.entry(Arc::clone(&shared)).or_default() += 1;
        self.principals.insert(topic.0, shared);
        self.sum.add(item_of(topic, principal));
    }

    /// The topic is removed, or belongs to a client of another protocol from now on.
    pub(crate) fn remove(&mut self, topic: TopicId) {
        let Some(principal) = self.principals.remove(topic.0) else { return };
        self.sum.remove(item_of(topic, &principal));
        match self.counts.get_mut(&principal) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.counts.remove(&principal),
        }
    }

    /// The part's share of the state hash.
    pub(super) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// Whether it counts these topics and no others.
    pub(super) fn counts<'a>(&self, topics: impl Iterator<Item = (TopicId, &'a str)>) -> bool {
        let mut counted = Self::default();
        topics.for_each(|(topic, principal)| counted.insert(topic, principal));
        counted.len() == self.len() && counted.counts == self.counts
    }
}

pub(super) fn item_of(topic: TopicId, principal: &str) -> u64 {
    item(ItemKind::MessageTopic, [topic.0, digest(principal.as_bytes())])
}
