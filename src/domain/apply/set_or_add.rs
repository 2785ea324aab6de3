//! Set a topic by its path, and add it if it is missing: the plain write of all client libraries.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::publish::{Publication, check_headers, publish_with};
use super::set_topic::Destination;
use super::update_with::adopts_topic;
use crate::command::archive::{
    OptionsV1, Packed, SpecificationV1, StoredCommand, ValueV1, access, pack,
};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::constraint::Constraint;
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// Set a topic, and add it if it is missing. For an existing topic it is a plain update.
#[derive(Debug, Clone, PartialEq)]
pub struct SetOrAdd {
    pub path: TopicPath,
    /// That of a new topic. `None` is the type of the value, without properties.
    pub specification: Option<Box<Specification>>,
    /// Must hold at the moment of the update.
    pub constraint: Constraint,
    pub value: TypedValue,
    pub options: UpdateOptions,
}

#[derive(Archive, Serialize)]
struct SetOrAddV1 {
    path: String,
    specification: Option<SpecificationV1>,
    constraint: Vec<u8>,
    value: ValueV1,
    options: OptionsV1,
}

impl StoredCommand for SetOrAdd {
    fn write(&self) -> Packed {
        let archive = SetOrAddV1 {
            path: self.path.to_string(),
            specification: self.specification.as_deref().map(SpecificationV1::of),
            constraint: self.constraint.encode().to_vec(),
            value: ValueV1::of(&self.value),
            options: OptionsV1::of(&self.options),
        };
        pack(1, &archive)
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedSetOrAddV1 = access(bytes)?;
        let specification = archive.specification.as_ref().map(|it| it.read().map(Box::new));
        Ok(Self {
            path: TopicPath::parse(&archive.path)?,
            specification: specification.transpose()?,
            constraint: Constraint::decode(&bytes.slice_ref(&archive.constraint))?,
            value: archive.value.read(bytes)?,
            options: archive.options.read()?,
        })
    }

    fn sample() -> Self {
        Self {
            path: samples::path(),
            specification: Some(Box::new(samples::specification())),
            constraint: samples::constraint(),
            value: samples::value(),
            options: samples::options(),
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            path: choices.path(),
            specification: choices.one_in(3).then(|| Box::new(choices.specification())),
            constraint: choices.constraint(),
            value: choices.value(),
            options: choices.options(),
        }
    }
}

impl CommandRules for SetOrAdd {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        let (specification, constraint) = (self.specification.as_deref(), Some(&self.constraint));
        Target::Path(
            &self.path,
            Access::Set { value: Some(&self.value), specification, constraint },
        )
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.sets_or_adds(&self.path, &self.constraint)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("set {}", self.path)
    }
}

impl SetOrAdd {
    /// Whether it has neither properties nor a constraint. It is then stored as an update record.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.specification.is_none() && self.constraint.is_unconstrained()
    }

    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { path, specification, constraint, mut value, options } = self;
        let specification =
            Some(specification.map_or_else(|| Specification::plain(value.value_type), |it| *it));
        let target = Destination { path, specification, is_strict: false, constraint };
        let found = target.check(topics, sessions.locks(), context, Some(&mut value))?;
        if let Some(topic) = found.and_then(|id| topics.get(id)) {
            check_headers(&topic.info().specification, &options.headers)?;
        }
        let (id, created) = target.find_or_add(found, topics, sessions, context, effects)?;
        let update = Publication { id, value: &value, through_stream: false, options: &options };
        let published = publish_with(topics, sessions, context, effects, update);
        if adopts_topic(&options, context) {
            topics.of_messages_mut().remove(id);
        }
        Ok(if published || created { Outcome::Topic { id, created } } else { Outcome::Unchanged })
    }
}
