//! Remove topics that messages have added, that have no retained message, and that no will needs.
//!
//! No MQTT client can find such a topic, so none would remove it, and it would count towards its principal's limit for ever.

use std::ops::Bound;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::remove_topics::remove;
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::context::{Context, Decision, Effects};
use crate::id::{SessionId, TopicId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::session::table::SessionTable;
use crate::topic::message::has_no_message;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;

/// Topics that one search looks at.
const VISITS_MAX: usize = 20_000;

/// Remove topics that messages have added, that have no retained message, and that no will needs.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoveSpentTopics {
    /// Candidates, each checked again; at most [`PAGE_ITEMS_MAX`].
    pub topics: Vec<TopicId>,
}

#[derive(Archive, Serialize)]
struct RemoveSpentTopicsV1 {
    topics: Vec<u64>,
}

impl StoredCommand for RemoveSpentTopics {
    fn write(&self) -> Packed {
        pack(1, &RemoveSpentTopicsV1 { topics: self.topics.iter().map(|id| id.0).collect() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRemoveSpentTopicsV1 = access(bytes)?;
        Ok(Self { topics: archive.topics.iter().map(|id| TopicId(id.to_native())).collect() })
    }

    fn sample() -> Self {
        Self { topics: vec![TopicId(7), TopicId(9)] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let count = choices.below(6);
        Self { topics: (0..count).map(|_| TopicId(u64::from(choices.below(8)))).collect() }
    }
}

impl InternalRules for RemoveSpentTopics {
    fn describe(&self, _: &TopicTree) -> String {
        "remove topics without a retained message".to_owned()
    }
}

impl RemoveSpentTopics {
    /// Searches a limited number of topics after the path `after`. Returns the command, which may name no topic, and the path
    /// after which the search continues, unless it is complete. `keeps_unset` spares the topics that never had a value.
    #[must_use]
    pub fn search(
        topics: &TopicTree,
        sessions: &SessionTable,
        after: Option<TopicPath>,
        wall_time_ms: u64,
        keeps_unset: bool,
    ) -> (Self, Option<TopicPath>) {
        let mut spent = Vec::new();
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        for (topic, visits) in topics.range((start, Bound::Unbounded)).zip(1_usize..) {
            let is_spared = keeps_unset && topic.value().is_none();
            if !is_spared && is_spent(topic, topics, sessions, wall_time_ms) {
                spent.push(topic.info().id);
            }
            if spent.len() == PAGE_ITEMS_MAX || visits == VISITS_MAX {
                return (Self { topics: spent }, Some(topic.info().path.clone()));
            }
        }
        (Self { topics: spent }, None)
    }

    pub(crate) fn apply(
        mut self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if self.topics.len() > PAGE_ITEMS_MAX {
            return Err(Rejection::TooMany);
        }
        self.topics.retain(|id| {
            topics.get(*id).is_some_and(|it| is_spent(it, topics, sessions, context.wall_time_ms))
        });
        Ok(Outcome::Removed { count: remove(topics, &self.topics, effects), next: None })
    }
}

fn is_spent(topic: &Topic, topics: &TopicTree, sessions: &SessionTable, wall_time_ms: u64) -> bool {
    let info = topic.info();
    topics.of_messages().principal_of(info.id).is_some()
        && has_no_message(topic, wall_time_ms)
        && topic.stream().is_none()
        && !sessions.wills().need_topic(&info.path)
}
