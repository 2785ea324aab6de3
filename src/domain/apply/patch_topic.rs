//! Change parts of a JSON value.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::publish::publish;
use super::set_topic::Destination;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::constraint::Constraint;
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::limits::COMMAND_WORK_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::PathPermission;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::specification::TopicType;
use crate::topic::tree::TopicTree;
use crate::topic::value::TypedValue;
use crate::views::{JsonPatch, PatchFailure};

/// Apply a JSON patch to a topic's value, completely or not at all. The result is published like the value of a set.
#[derive(Debug, Clone, PartialEq)]
pub struct PatchTopic {
    pub path: TopicPath,
    /// Must hold before the patch.
    pub constraint: Constraint,
    /// The text of a [`JsonPatch`].
    pub patch: Bytes,
}

#[derive(Archive, Serialize)]
struct PatchTopicV1 {
    path: String,
    constraint: Vec<u8>,
    patch: Vec<u8>,
}

impl StoredCommand for PatchTopic {
    fn write(&self) -> Packed {
        let (path, constraint) = (self.path.to_string(), self.constraint.encode().to_vec());
        pack(1, &PatchTopicV1 { path, constraint, patch: self.patch.to_vec() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedPatchTopicV1 = access(bytes)?;
        Ok(Self {
            path: TopicPath::parse(&archive.path)?,
            constraint: Constraint::decode(&bytes.slice_ref(&archive.constraint))?,
            patch: bytes.slice_ref(&archive.patch),
        })
    }

    fn sample() -> Self {
        let patch = Bytes::from_static(br#"[{"op":"remove","path":"/x"}]"#);
        Self { path: samples::path(), constraint: samples::constraint(), patch }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let patch = choices.text(&[
            r#"[{"op":"replace","path":"","value":[1]}]"#,
            r#"[{"op":"copy","from":"","path":"/-"}]"#,
            r#"[{"op":"test","path":"","value":1}]"#,
            "{}",
        ]);
        Self { path: choices.path(), constraint: choices.constraint(), patch: patch.into() }
    }
}

impl CommandRules for PatchTopic {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        let constraint = Some(&self.constraint);
        Target::Path(&self.path, Access::Set { value: None, specification: None, constraint })
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.updates_at(&self.path)?;
        // Whether an operation succeeds discloses the value.
        session.may(PathPermission::ReadTopic, self.path.as_str())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("patch {}", self.path)
    }
}

impl PatchTopic {
    /// The estimated work of applying it to a value of this length. Only its host uses it, to take turns.
    #[must_use]
    pub fn work(&self, value_bytes: usize) -> usize {
        /// Work for each byte that is parsed into a tree and written again.
        const BYTE_WORK: usize = 32;
        // Copies of copies let a short patch do the most work. An escape can hide the name of the operation.
        let may_copy = self.patch.windows(4).any(|it| it == b"copy" || it == br"\u00");
        let parsing = BYTE_WORK * (value_bytes + self.patch.len());
        parsing + if may_copy { COMMAND_WORK_MAX / 2 } else { 0 }
    }

    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { path, constraint, patch } = self;
        let target = Destination { path, specification: None, is_strict: false, constraint };
        let found = target.check(topics, sessions.locks(), context, None)?;
        let topic = found.and_then(|id| topics.get(id)).ok_or(Rejection::NoSuchTopic)?;
        if topic.topic_type() != TopicType::Json {
            return Err(Rejection::IncompatibleValue);
        }
        let patch = JsonPatch::parse(&patch).map_err(|_| Rejection::InvalidPatch)?;
        let bytes = match patch.apply(topic.value().map(Bytes::as_ref)) {
            Ok(bytes) => bytes,
            Err(PatchFailure { operation: Some(step), reason }) => {
                return Ok(Outcome::StepRejected { step, reason });
            }
            Err(PatchFailure { operation: None, reason }) => return Err(reason),
        };
        let id = topic.info().id;
        let value = TypedValue { value_type: TopicType::Json, bytes: Some(bytes) };
        let published = publish(topics, sessions, context, effects, id, &value, false);
        Ok(if published { Outcome::Topic { id, created: false } } else { Outcome::Unchanged })
    }
}
