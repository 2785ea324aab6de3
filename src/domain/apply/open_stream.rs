//! Open an update stream. It is valid until another writer updates the topic.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::publish::{check_writer, publish};
use super::set_topic::Destination;
use crate::command::archive::{Packed, SpecificationV1, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::constraint::Constraint;
use crate::context::{Context, Decision, Effects};
use crate::id::{SessionId, StreamId};
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::PathPermission;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::record::StreamHold;
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;
use crate::topic::value::TypedValue;

/// Open an update stream, optionally adding the topic, under a constraint, with a first value. The
/// stream is valid until another writer updates the topic.
#[derive(Debug, Clone, PartialEq)]
pub struct OpenStream {
    pub path: TopicPath,
    /// Add it like this when it is missing.
    pub specification: Option<Specification>,
    /// Must hold at the moment of opening.
    pub constraint: Constraint,
    /// First value, if any.
    pub value: Option<TypedValue>,
}

#[derive(Archive, Serialize)]
struct OpenStreamV1 {
    path: String,
    specification: Option<SpecificationV1>,
    constraint: Vec<u8>,
    value: Option<ValueV1>,
}

impl StoredCommand for OpenStream {
    fn write(&self) -> Packed {
        let archive = OpenStreamV1 {
            path: self.path.to_string(),
            specification: self.specification.as_ref().map(SpecificationV1::of),
            constraint: self.constraint.encode().to_vec(),
            value: self.value.as_ref().map(ValueV1::of),
        };
        pack(1, &archive)
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedOpenStreamV1 = access(bytes)?;
        let specification = archive.specification.as_ref().map(|archive| archive.read());
        let value = archive.value.as_ref().map(|value| value.read(bytes));
        Ok(Self {
            path: TopicPath::parse(&archive.path)?,
            specification: specification.transpose()?,
            constraint: Constraint::decode(&bytes.slice_ref(&archive.constraint))?,
            value: value.transpose()?,
        })
    }

    fn sample() -> Self {
        Self {
            path: samples::path(),
            specification: Some(samples::specification()),
            constraint: samples::constraint(),
            value: Some(samples::value()),
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            path: choices.path(),
            specification: choices.one_in(2).then(|| choices.specification()),
            constraint: choices.constraint(),
            value: choices.one_in(2).then(|| choices.value()),
        }
    }
}

impl CommandRules for OpenStream {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        let (specification, constraint) = (self.specification.as_ref(), Some(&self.constraint));
        Target::Path(
            &self.path,
            Access::Set { value: self.value.as_ref(), specification, constraint },
        )
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        if self.specification.is_some() {
            session.may(PathPermission::ModifyTopic, self.path.as_str())?;
        }
        session.updates_at(&self.path)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("open an update stream of {}", self.path)
    }
}

impl OpenStream {
    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { path, specification, constraint, mut value } = self;
        // Updates through the stream carry no constraint: it is for the exclusive writer alone.
        check_writer(sessions.locks(), &path, context.origin.session, None)?;
        let target = Destination { path, specification, is_strict: true, constraint };
        let found = target.check(topics, sessions.locks(), context, value.as_mut())?;
        let (topic, created) = target.find_or_add(found, topics, sessions, context, effects)?;
        let id = StreamId(context.index.0);
        let hold = StreamHold { id, session: context.origin.session, epoch: context.origin.epoch };
        topics.set_stream(topic, Some(hold));
        if let Some(value) = value {
            publish(topics, sessions, context, effects, topic, &value, true);
        }
        Ok(Outcome::Stream { id, topic, created })
    }
}
