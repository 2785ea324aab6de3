//! Set under a constraint, adding the topic first where a specification is given.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::add_topic;
use super::publish::{check_constraint, check_writer, fitted, publish};
use crate::command::archive::{Packed, SpecificationV1, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::constraint::Constraint;
use crate::context::{Context, Decision, Effects};
use crate::id::{SessionId, TopicId};
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::PathPermission;
use crate::session::locks::LockTable;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;
use crate::topic::value::TypedValue;

/// Set under a constraint, adding the topic first where a specification is given.
#[derive(Debug, Clone, PartialEq)]
pub struct SetTopic {
    pub path: TopicPath,
    /// Add it like this when it is missing.
    pub specification: Option<Specification>,
    /// Must hold at the moment of the update.
    pub constraint: Constraint,
    pub value: TypedValue,
}

#[derive(Archive, Serialize)]
struct SetTopicV1 {
    path: String,
    specification: Option<SpecificationV1>,
    constraint: Vec<u8>,
    value: ValueV1,
}

impl StoredCommand for SetTopic {
    fn write(&self) -> Packed {
        let archive = SetTopicV1 {
            path: self.path.to_string(),
            specification: self.specification.as_ref().map(SpecificationV1::of),
            constraint: self.constraint.encode().to_vec(),
            value: ValueV1::of(&self.value),
        };
        pack(1, &archive)
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedSetTopicV1 = access(bytes)?;
        let specification = archive.specification.as_ref().map(|archive| archive.read());
        Ok(Self {
            path: TopicPath::parse(&archive.path)?,
            specification: specification.transpose()?,
            constraint: Constraint::decode(&bytes.slice_ref(&archive.constraint))?,
            value: archive.value.read(bytes)?,
        })
    }

    fn sample() -> Self {
        Self {
            path: samples::path(),
            specification: Some(samples::specification()),
            constraint: samples::constraint(),
            value: samples::value(),
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            path: choices.path(),
            specification: choices.one_in(2).then(|| choices.specification()),
            constraint: choices.constraint(),
            value: choices.value(),
        }
    }
}

impl CommandRules for SetTopic {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        let (specification, constraint) = (self.specification.as_ref(), Some(&self.constraint));
        Target::Path(
            &self.path,
            Access::Set { value: Some(&self.value), specification, constraint },
        )
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        if self.specification.is_some() {
            session.may(PathPermission::ModifyTopic, self.path.as_str())?;
        }
        session.updates_at(&self.path)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("set {}", self.path)
    }
}

impl SetTopic {
    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { path, specification, constraint, mut value } = self;
        let target = Destination { path, specification, is_strict: true, constraint };
        let found = target.check(topics, sessions.locks(), context, Some(&mut value))?;
        let (id, created) = target.find_or_add(found, topics, sessions, context, effects)?;
        let published = publish(topics, sessions, context, effects, id, &value, false);
        // A topic that was added just now has changed, also when its first value is null.
        let unchanged = !published && !created;
        Ok(if unchanged { Outcome::Unchanged } else { Outcome::Topic { id, created } })
    }
}

/// Which topic, and how to add it if it is missing.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) path: TopicPath,
    /// Add it like this when it is missing.
    pub(super) specification: Option<Specification>,
    /// An existing topic must have the specification too. Otherwise it is only updated.
    pub(super) is_strict: bool,
    /// Must hold now.
    pub(super) constraint: Constraint,
}

impl Destination {
    /// Every reason for a rejection, in this order: a missing topic that is not to be added, an exclusive
    /// writer, the constraint, another specification, the value. Converts the value, and returns the topic if it exists.
    pub(super) fn check(
        &self,
        topics: &TopicTree,
        locks: &LockTable,
        context: &Context,
        value: Option<&mut TypedValue>,
    ) -> Result<Option<TopicId>, Rejection> {
        let there = topics.at(&self.path);
        let topic = there.filter(|topic| !topic.info().is_reference());
        let wanted = self.specification.as_ref().filter(|_| self.is_strict || there.is_none());
        if there.is_some() && topic.is_none() && wanted.is_none() {
            return Err(Rejection::ReferenceTopic);
        }
        let existing = topic.map(|topic| topic.info().specification.as_ref());
        let specification = existing.or(wanted).ok_or(Rejection::NoSuchTopic)?;
        check_writer(locks, &self.path, context.origin.session, Some(&self.constraint))?;
        check_constraint(&self.constraint, topic, locks, context)?;
        if wanted.is_some_and(|wanted| wanted != specification) {
            return Err(Rejection::ExistsMismatch);
        }
        if let Some(value) = value {
            *value = fitted(specification, value, context)?.into_owned();
        }
        Ok(topic.map(|topic| topic.info().id))
    }

    /// The topic, and whether it was added now. `found` is the result of [`check`](Self::check).
    pub(super) fn find_or_add(
        self,
        found: Option<TopicId>,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Result<(TopicId, bool), Rejection> {
        if let Some(id) = found {
            if self.is_strict && self.specification.is_some() {
                add_topic::join(topics, sessions, id, context)?;
            }
            return Ok((id, false));
        }
        let specification = self.specification.ok_or(Rejection::NoSuchTopic)?;
        Ok((add_topic::add(topics, sessions, self.path, specification, context, effects)?, true))
    }
}
