//! One step of a transaction: its stored form and the permissions that it needs.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::CommandError;
use super::archive::{SpecificationV1, ValueV1};
use crate::constraint::Constraint;
use crate::security::authorizer::{Authorizer, Denied, may_add};
use crate::security::permission::PathPermission;
use crate::security::rights::Rights;
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;
use crate::topic::value::TypedValue;
use crate::work_queue::Receipt;

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    pub path: TopicPath,
    /// Must hold in the state before the transaction.
    pub constraint: Constraint,
    pub action: StepAction,
}

/// What a step does with its topic.
#[derive(Debug, Clone, PartialEq)]
pub enum StepAction {
    /// Changes nothing.
    Check,
    /// Publishes a value, even if the topic has it already.
    Set {
        /// A missing topic is added with it. If it has properties, an existing topic must have the same.
        specification: Option<Specification>,
        value: TypedValue,
    },
    /// As `Set`, but an existing topic keeps its own specification.
    SetOrAdd { specification: Specification, value: TypedValue },
    /// Removes the topic if it exists.
    Remove,
    /// Sends a message to the subscribers of the path, which needs no topic.
    Publish { value: TypedValue, headers: Headers },
    /// Finishes a job. The path of the step is the text of the receipt, and names no topic.
    Done(Receipt),
}

/// Pairs steps with their numbers, which count from 1.
pub fn numbered<T>(steps: impl IntoIterator<Item = T>) -> impl Iterator<Item = (u16, T)> {
    (1..=u16::MAX).zip(steps)
}

impl Step {
    /// Whether it does more than check its topic.
    #[must_use]
    pub fn is_write(&self) -> bool {
        !matches!(self.action, StepAction::Check | StepAction::Done(_))
    }

    /// The receipt of the job that it finishes.
    #[must_use]
    pub fn receipt(&self) -> Option<&Receipt> {
        if let StepAction::Done(receipt) = &self.action { Some(receipt) } else { None }
    }

    pub(crate) fn is_message(&self) -> bool {
        matches!(self.action, StepAction::Publish { .. })
    }

    /// The value that it stores if the transaction succeeds.
    #[must_use]
    pub fn value(&self) -> Option<&TypedValue> {
        match &self.action {
            StepAction::Set { value, .. } | StepAction::SetOrAdd { value, .. } => Some(value),
            StepAction::Check
            | StepAction::Remove
            | StepAction::Publish { .. }
            | StepAction::Done(_) => None,
        }
    }

    /// The specification of the topic that it may add.
    #[must_use]
    pub fn specification(&self) -> Option<&Specification> {
        match &self.action {
            StepAction::Set { specification, .. } => specification.as_ref(),
            StepAction::SetOrAdd { specification, .. } => Some(specification),
            StepAction::Check
            | StepAction::Remove
            | StepAction::Publish { .. }
            | StepAction::Done(_) => None,
        }
    }

    /// The removal policy of the topic that it may add.
    #[must_use]
    pub fn policy(&self) -> Option<&str> {
        self.specification()?.removal()
    }

    /// Its specification if the topic is missing, or if an existing topic must have it too.
    pub(crate) fn required_specification(&self, topics: &TopicTree) -> Option<&Specification> {
        let has_properties = |it: &Specification| it.property_texts().next().is_some();
        let is_strict = matches!(self.action, StepAction::Set { .. });
        self.specification()
            .filter(|it| is_strict && has_properties(it) || topics.at(&self.path).is_none())
    }

    pub(crate) fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        match self.action {
            StepAction::Done(_) => Ok(()),
            StepAction::Check => session.may(PathPermission::ReadTopic, self.path.as_str()),
            StepAction::Set { .. } => {
                // In this order, so that a session without permissions does not learn whether the topic exists.
                session.updates_at(&self.path)?;
                match self.required_specification(session.topics) {
                    Some(_) => session.may(PathPermission::ModifyTopic, self.path.as_str()),
                    None => Ok(()),
                }
            }
            StepAction::SetOrAdd { .. } => session.sets_or_adds(&self.path, &self.constraint),
            StepAction::Publish { .. } => session.updates_at(&self.path),
            StepAction::Remove => session.removes_at(&self.path),
        }
    }

    /// Whether these rights decide about it, whichever topic is at its path when it is applied.
    pub(super) fn is_decided(&self, rights: &Rights) -> bool {
        let may = |permission| rights.may(permission, self.path.as_str());
        match &self.action {
            StepAction::Check | StepAction::Done(_) => true,
            StepAction::Set { specification, .. } => {
                may(PathPermission::UpdateTopic)
                    && (specification.is_none() || may(PathPermission::ModifyTopic))
            }
            StepAction::SetOrAdd { .. } => {
                may(PathPermission::UpdateTopic) && may_add(rights, &self.path, &self.constraint)
            }
            StepAction::Publish { .. } => may(PathPermission::UpdateTopic),
            StepAction::Remove => may(PathPermission::ModifyTopic),
        }
    }

    pub(crate) fn describe(&self) -> String {
        let verb = match self.action {
            StepAction::Check => "check",
            StepAction::Done(_) => "finish the job",
            StepAction::Set { .. } | StepAction::SetOrAdd { .. } => "set",
            StepAction::Remove => "remove",
            StepAction::Publish { .. } => "publish to",
        };
        format!("{verb} {}", self.path)
    }
}

#[derive(Archive, Serialize)]
pub(crate) struct StepV1 {
    path: String,
    constraint: Vec<u8>,
    action: ActionV1,
}

#[derive(Archive, Serialize)]
pub(crate) enum ActionV1 {
    Check,
    Set(Option<SpecificationV1>, ValueV1),
    Remove,
    /// From feature level 8 on. It is smaller than `Set`, so the stored size of a step stays the same.
    Publish(ValueV1, Vec<u8>),
    Done,
    /// From feature level 9 on. It is smaller than `Set` too.
    SetOrAdd(SpecificationV1, ValueV1),
}

impl StepV1 {
    pub(crate) fn of(Step { path, constraint, action }: &Step) -> Self {
        let action = match action {
            StepAction::Check => ActionV1::Check,
            StepAction::Done(_) => ActionV1::Done,
            StepAction::Set { specification, value } => {
                ActionV1::Set(specification.as_ref().map(SpecificationV1::of), ValueV1::of(value))
            }
            StepAction::SetOrAdd { specification, value } => {
                ActionV1::SetOrAdd(SpecificationV1::of(specification), ValueV1::of(value))
            }
            StepAction::Remove => ActionV1::Remove,
            StepAction::Publish { value, headers } => {
                ActionV1::Publish(ValueV1::of(value), headers.as_bytes().to_vec())
            }
        };
        Self { path: path.to_string(), constraint: constraint.encode().to_vec(), action }
    }
}

impl ArchivedStepV1 {
    /// The step, whose value is a slice of the archive's bytes.
    pub(crate) fn read(&self, bytes: &Bytes) -> Result<Step, CommandError> {
        let action = match &self.action {
            ArchivedActionV1::Check => StepAction::Check,
            ArchivedActionV1::Done => {
                StepAction::Done(self.path.parse().map_err(|_| CommandError::Malformed)?)
            }
            ArchivedActionV1::Set(specification, value) => StepAction::Set {
                specification: specification.as_ref().map(|it| it.read()).transpose()?,
                value: value.read(bytes)?,
            },
            ArchivedActionV1::SetOrAdd(specification, value) => StepAction::SetOrAdd {
                specification: specification.read()?,
                value: value.read(bytes)?,
            },
            ArchivedActionV1::Remove => StepAction::Remove,
            ArchivedActionV1::Publish(value, headers) => StepAction::Publish {
                value: value.read(bytes)?,
                headers: Headers::from_bytes(headers).map_err(|_| CommandError::Malformed)?,
            },
        };
        let constraint = Constraint::decode(&bytes.slice_ref(&self.constraint))?;
        Ok(Step { path: TopicPath::parse(&self.path)?, constraint, action })
    }
}
