//! Add the topic of a message, which counts towards the limit of the caller's principal.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::add_topic::AddTopic;
use crate::command::archive::{Packed, SpecificationV1, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::limits::Limit;
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::specification::{Specification, TopicType};
use crate::topic::tree::TopicTree;

/// Add the topic of a message, unless there is one at its path.
#[derive(Debug, Clone, PartialEq)]
pub struct AddMessageTopic {
    topic: AddTopic,
    /// The setting of the caller's host, so that all members decide alike.
    topics_max: u32,
}

#[derive(Archive, Serialize)]
struct AddMessageTopicV1 {
    path: String,
    specification: SpecificationV1,
    topics_max: u32,
}

impl StoredCommand for AddMessageTopic {
    fn write(&self) -> Packed {
        let (path, specification) =
            (self.topic.path.to_string(), SpecificationV1::of(&self.topic.specification));
        pack(1, &AddMessageTopicV1 { path, specification, topics_max: self.topics_max })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let ArchivedAddMessageTopicV1 { path, specification, topics_max } = access(bytes)?;
        Ok(Self::new(
            TopicPath::parse(path)?,
            specification.read()?.topic_type(),
            topics_max.to_native(),
        ))
    }

    fn sample() -> Self {
        Self::new(samples::path(), TopicType::String, 100)
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self::new(choices.path(), choices.value().value_type, choices.below(4).into())
    }
}

impl CommandRules for AddMessageTopic {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        self.topic.target()
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        self.topic.authorize(session)
    }

    fn describe(&self, topics: &TopicTree) -> String {
        self.topic.describe(topics)
    }
}

impl AddMessageTopic {
    /// It is refused if the messages of the principal have added `topics_max` of the existing topics.
    #[must_use]
    pub fn new(path: TopicPath, topic_type: TopicType, topics_max: u32) -> Self {
        Self {
            topic: AddTopic { path, specification: Specification::plain(topic_type) },
            topics_max,
        }
    }

    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if topics.at(&self.topic.path).is_some() {
            return Ok(Outcome::Unchanged);
        }
        let principal = sessions.principal(context.origin.session);
        Limit::MqttTopics
            .check_at(topics.of_messages().count_of(principal) + 1, self.topics_max.into())?;
        if let Outcome::Topic { id, .. } = self.topic.apply(topics, sessions, context, effects)? {
            topics.of_messages_mut().insert(id, principal);
        }
        Ok(Outcome::Done)
    }
}
