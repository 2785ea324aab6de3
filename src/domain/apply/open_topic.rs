//! Learn the identifier of an existing topic.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::context::Decision;
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::PathPermission;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;

/// Learn the identifier of an existing topic.
#[derive(Debug, Clone, PartialEq)]
pub struct OpenTopic {
    pub path: TopicPath,
}

#[derive(Archive, Serialize)]
struct OpenTopicV1 {
    path: String,
}

impl StoredCommand for OpenTopic {
    fn write(&self) -> Packed {
        pack(1, &OpenTopicV1 { path: self.path.to_string() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedOpenTopicV1 = access(bytes)?;
        Ok(Self { path: TopicPath::parse(&archive.path)? })
    }

    fn sample() -> Self {
        Self { path: samples::path() }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { path: choices.path() }
    }
}

impl CommandRules for OpenTopic {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Path(&self.path, Access::LookUp)
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        // Writers ask for the identifier as well as readers.
        session
            .updates_at(&self.path)
            .or_else(|_| session.may(PathPermission::ReadTopic, self.path.as_str()))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("look up {}", self.path)
    }
}

impl OpenTopic {
    pub(crate) fn apply(&self, topics: &TopicTree) -> Decision {
        let topic = topics.at(&self.path).ok_or(Rejection::NoSuchTopic)?;
        Ok(Outcome::Topic { id: topic.info().id, created: false })
    }
}
