//! The topics that a command names, and what it does to them.
//!
//! The choice of the log, the protection of remote branches, the index of the log and the history
//! of a topic all ask [`Command::target`](super::Command::target).

use crate::apply::apply_remote::RemoteChange;
use crate::command::step::Step;
use crate::constraint::Constraint;
use crate::id::TopicId;
use crate::topic::path::TopicPath;
use crate::topic::specification::Specification;
use crate::topic::value::TypedValue;

/// The topics that a command names, to look them up, write or remove them.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    /// No topic, and no check for branches of remote servers. Topics may change all the same, by a view or a removal
    /// policy. Debug builds assert that such a command of sessions writes none itself.
    Nothing,
    /// The topic with this identifier is set to this value.
    Id(TopicId, &'a TypedValue),
    /// The topic at this path, which may not exist.
    Path(&'a TopicPath, Access<'a>),
    /// The topics that match this selector are removed.
    Selector(&'a str),
    /// The link to a remote server changes its copies.
    Copies(&'a [RemoteChange]),
    /// A transaction checks, sets or removes the topic of each step.
    Steps(&'a [Step]),
}

/// The action of a command on the topic at a path.
#[derive(Debug, Clone, Copy)]
pub enum Access<'a> {
    /// Asks for its identifier, for later updates.
    LookUp,
    /// Adds it without a value.
    Add(&'a Specification),
    /// Sets it, or opens an update stream.
    Set {
        /// `None` for a patch, and if a stream is opened without a first value.
        value: Option<&'a TypedValue>,
        /// That of a topic that it may add. A plain [`SetOrAdd`](super::SetOrAdd) names none.
        specification: Option<&'a Specification>,
        /// `None` if this kind of command cannot have one.
        constraint: Option<&'a Constraint>,
    },
    /// Appends an event to a time series.
    Append(&'a TypedValue),
    /// Edits an event of a time series.
    Edit(&'a TypedValue),
    /// Adds older events to a time series, without publishing them.
    Prepend,
    /// Leaves a will, which sets the topic after the session has ended.
    LeaveWill,
    /// Sets it to the will of a session that has ended.
    PublishWill(&'a TypedValue),
}

impl<'a> Access<'a> {
    /// The value that the command publishes if it succeeds, before it is converted to the topic's type. A topic's history
    /// and the index need a case of their own for a command that computes its value, as a patch does.
    #[must_use]
    pub fn value(self) -> Option<&'a TypedValue> {
        match self {
            Self::Set { value, .. } => value,
            Self::Append(value) | Self::Edit(value) | Self::PublishWill(value) => Some(value),
            Self::LookUp | Self::Add(_) | Self::Prepend | Self::LeaveWill => None,
        }
    }

    /// The specification of the topic that the command may add.
    #[must_use]
    pub fn specification(self) -> Option<&'a Specification> {
        match self {
            Self::Add(specification) => Some(specification),
            Self::Set { specification, .. } => specification,
            Self::LookUp
            | Self::Append(_)
            | Self::Edit(_)
            | Self::Prepend
            | Self::LeaveWill
            | Self::PublishWill(_) => None,
        }
    }

    /// The constraint on which the command depends.
    #[must_use]
    pub fn constraint(self) -> Option<&'a Constraint> {
        match self {
            Self::Set { constraint, .. } => constraint,
            Self::LookUp
            | Self::Add(_)
            | Self::Append(_)
            | Self::Edit(_)
            | Self::Prepend
            | Self::LeaveWill
            | Self::PublishWill(_) => None,
        }
    }
}
