//! What is recorded of removal policies: since when their conditions hold.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::{Index, SessionId, TopicId};
use crate::limits;
use crate::limits::Limit;
use crate::outcome::Rejection;

/// What is recorded of one topic's policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovalRecord {
    /// Log time at which the topic was added.
    pub added_ms: u64,
    /// The topic's version at the last note.
    pub version: Index,
    /// For each condition: the log time since which it holds without a break; none: it does not hold. Of a condition
    /// without a period it is not kept.
    pub since_ms: Vec<Option<u64>>,
    /// The sessions that have added the topic, if the policy depends on them.
    pub sessions: OrdSet<SessionId>,
    /// The place of the condition `no updates`, if the policy has it.
    pub about_updates: Option<usize>,
    /// Whose permissions limit the removal of other topics, and for whom the jobs of its removals count. Older members have
    /// recorded none.
    pub author: Option<Arc<PolicyAuthor>>,
}

/// The session that added a topic with a policy. Its roles follow those of its principal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyAuthor {
    /// Empty is anonymous.
    pub principal: String,
    /// What they may do is looked up when the policy removes topics. A policy for only its own topic needs none.
    pub roles: Vec<String>,
}

/// A change of the conditions of one topic's policy, as the leader has seen it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovalNote {
    /// Which topic.
    pub topic: TopicId,
    /// Whether each condition holds.
    pub hold: Vec<bool>,
    /// The topic's version then.
    pub version: Index,
}

/// The records of all topics with a removal policy.
#[derive(Debug, Clone, Default)]
pub struct RemovalTable {
    records: OrdMap<TopicId, RemovalRecord>,
    /// The topics of each session on which a policy depends.
    by_session: OrdSet<(SessionId, TopicId)>,
    sum: ItemSum,
}

impl PolicyAuthor {
    fn item(&self, topic: TopicId) -> u64 {
        let texts = [self.principal.clone(), self.roles.join("\0")];
        let [principal, roles] = texts.map(|text| digest(text.as_bytes()));
        item(ItemKind::PolicyAuthor, [topic.0, principal, roles])
    }
}

impl RemovalRecord {
    fn item(&self, topic: TopicId) -> u64 {
        let since = self.since_ms.iter().flat_map(|since| match since {
            Some(since) => [1, *since],
            None => [0, 0],
        });
        let sessions = self.sessions.iter().map(|session| session.0);
        let bytes = |words: &mut dyn Iterator<Item = u64>| -> Vec<u8> {
            words.flat_map(u64::to_le_bytes).collect()
        };
        let (mut since, mut sessions) = (since, sessions);
        let words = [
            topic.0,
            self.added_ms,
            self.version.0,
            digest(&bytes(&mut since)),
            digest(&bytes(&mut sessions)),
        ];
        let author = self.author.as_ref().map_or(0, |author| author.item(topic));
        item(ItemKind::Removal, words).wrapping_add(author)
    }
}

impl RemovalTable {
    /// The record of a topic, if it has a policy.
    #[must_use]
    pub fn get(&self, topic: TopicId) -> Option<&RemovalRecord> {
        self.records.get(&topic)
    }

    /// How many topics have a policy.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether none has.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// All records, or those after a topic, in the order of identifiers.
    pub fn after(&self, topic: Option<TopicId>) -> impl Iterator<Item = (TopicId, &RemovalRecord)> {
        let from = topic.map_or(Bound::Unbounded, Bound::Excluded);
        self.records.range((from, Bound::Unbounded)).map(|(topic, record)| (*topic, record))
    }

    /// Whether there is room for one more.
    pub(crate) fn check_room(&self) -> Result<(), Rejection> {
        Ok(Limit::RemovalPolicies.check(self.len() + 1)?)
    }

    /// Estimated memory of the records beyond the fixed limit of earlier feature levels, whose logs replay without this count.
    pub(super) fn bytes(&self) -> usize {
        const RECORD_BYTES: usize = 384;
        self.len().saturating_sub(limits::REMOVAL_POLICIES_MAX) * RECORD_BYTES
    }

    /// Another session has added the topic too. `is_open` tells which sessions have not ended.
    pub(crate) fn join(
        &mut self,
        topic: TopicId,
        session: SessionId,
        is_open: impl Fn(SessionId) -> bool,
    ) -> Result<(), Rejection> {
        let Some(record) = self.records.get_mut(&topic) else { return Ok(()) };
        if record.sessions.contains(&session) {
            return Ok(());
        }
        if record.sessions.len() >= limits::REMOVAL_SESSIONS_MAX {
            self.sum.remove(record.item(topic));
            let ended = record.sessions.iter().copied().filter(|one| !is_open(*one));
            for session in ended.collect::<Vec<_>>() {
                record.sessions.remove(&session);
                self.by_session.remove(&(session, topic));
            }
            self.sum.add(record.item(topic));
        }
        Limit::PolicySessions.check(record.sessions.len() + 1)?;
        self.sum.remove(record.item(topic));
        record.sessions.insert(session);
        self.sum.add(record.item(topic));
        self.by_session.insert((session, topic));
        Ok(())
    }

    /// A client has opened a newer session, which takes the place of the former one.
    pub(crate) fn replace(&mut self, former: SessionId, newer: SessionId) {
        let own = self.by_session.range((former, TopicId(0))..);
        let own = own.take_while(|(session, _)| *session == former).map(|(_, topic)| *topic);
        for topic in own.collect::<Vec<_>>() {
            let Some(record) = self.records.get_mut(&topic) else { continue };
            self.sum.remove(record.item(topic));
            record.sessions.remove(&former);
            record.sessions.insert(newer);
            self.sum.add(record.item(topic));
            self.by_session.remove(&(former, topic));
            self.by_session.insert((newer, topic));
        }
    }

    /// Records a change of conditions.
    pub(crate) fn note(&mut self, note: &RemovalNote, log_time_ms: u64) {
        let Some(record) = self.records.get_mut(&note.topic) else { return };
        if note.hold.len() != record.since_ms.len() {
            return;
        }
        self.sum.remove(record.item(note.topic));
        let is_updated = std::mem::replace(&mut record.version, note.version) != note.version;
        for (at, (since, holds)) in record.since_ms.iter_mut().zip(&note.hold).enumerate() {
            *since = match record.about_updates == Some(at) {
                true if is_updated => Some(log_time_ms),
                true => *since,
                false => holds.then(|| since.unwrap_or(log_time_ms)),
            };
        }
        self.sum.add(record.item(note.topic));
    }

    /// Restarts the period of the condition `no updates`, for a write that leaves the topic's version as it is.
    pub(crate) fn restart(&mut self, topic: TopicId, log_time_ms: u64) {
        let Some(at) = self.get(topic).and_then(|record| record.about_updates) else { return };
        self.change(topic, |record| {
            if let Some(since) = record.since_ms.get_mut(at) {
                *since = Some(log_time_ms);
            }
        });
    }

    /// Gives authors the roles that `changed` returns for their principal and their roles.
    pub(crate) fn change_roles(
        &mut self,
        changed: impl Fn(&str, &[String]) -> Option<Vec<String>>,
    ) {
        let authors: Vec<(TopicId, PolicyAuthor)> = (self.records.iter())
            .filter_map(|(topic, record)| {
                let PolicyAuthor { principal, roles } = record.author.as_deref()?;
                let roles = changed(principal, roles)?;
                Some((*topic, PolicyAuthor { principal: principal.clone(), roles }))
            })
            .collect();
        for (topic, author) in authors {
            self.change(topic, |record| record.author = Some(Arc::new(author)));
        }
    }

    fn change(&mut self, topic: TopicId, change: impl FnOnce(&mut RemovalRecord)) {
        let Some(record) = self.records.get_mut(&topic) else { return };
        self.sum.remove(record.item(topic));
        change(record);
        self.sum.add(record.item(topic));
    }

    /// The topic is gone.
    pub(crate) fn remove(&mut self, topic: TopicId) {
        if let Some(record) = self.records.remove(&topic) {
            self.sum.remove(record.item(topic));
            for session in record.sessions {
                self.by_session.remove(&(session, topic));
            }
        }
    }

    /// Adds a record; false if there is one.
    pub(crate) fn insert(&mut self, topic: TopicId, record: RemovalRecord) -> bool {
        if self.records.contains_key(&topic) {
            return false;
        }
        self.sum.add(record.item(topic));
        self.by_session.extend(record.sessions.iter().map(|session| (*session, topic)));
        self.records.insert(topic, record);
        true
    }

    /// The part's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// The same, computed from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let items = self.records.iter().map(|(topic, record)| record.item(*topic));
        items.collect::<ItemSum>().value()
    }
}
