//! The errors of decoding a command.

use crate::constraint::ConstraintError;
use crate::outcome::Rejection;
use crate::topic::path::PathError;
use crate::topic::specification::SpecificationError;
use crate::topic::update_options::OptionsError;
use crate::topic::value::FlagsError;

/// Bytes that are not a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// It ends before its fixed fields do.
    #[error("the command is cut short")]
    Short,
    /// A kind that this version does not know.
    #[error("command kind {kind} is not known")]
    Kind { kind: u8 },
    /// An archive of a kind or version that this version does not know.
    #[error("archived command kind {kind} version {version} is not known")]
    Archive { kind: u16, version: u16 },
    /// An archive that does not pass its checks.
    #[error("the archived command is malformed")]
    Malformed,
    /// Bits that must be zero are not, or a null value has bytes.
    #[error("the command's flags {flags:#04x} are not legal here")]
    Flags { flags: u8 },
    /// No such value type.
    #[error("value type {code} is not known")]
    ValueType { code: u8 },
    /// No such close reason.
    #[error("close reason {code} is not known")]
    CloseReason { code: u8 },
    /// Bytes after the end of a command of fixed length.
    #[error("{bytes} bytes follow the command")]
    Trailing { bytes: usize },
    /// The options of an update are not legal.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// The path is not UTF-8.
    #[error("the path is not UTF-8")]
    PathEncoding,
    /// The path is not legal.
    #[error(transparent)]
    Path(#[from] PathError),
    /// The specification is not legal.
    #[error(transparent)]
    Specification(#[from] SpecificationError),
    /// The constraint is not legal.
    #[error(transparent)]
    Constraint(#[from] ConstraintError),
}

impl CommandError {
    /// The rejection that the client gets.
    #[must_use]
    pub fn rejection(&self) -> Rejection {
        match self {
            Self::PathEncoding | Self::Path(_) => Rejection::InvalidPath,
            Self::Specification(_) => Rejection::InvalidSpecification,
            Self::Constraint(_) => Rejection::InvalidConstraint,
            Self::Short
            | Self::Kind { .. }
            | Self::Archive { .. }
            | Self::Malformed
            | Self::Flags { .. }
            | Self::ValueType { .. }
            | Self::CloseReason { .. }
            | Self::Options(_)
            | Self::Trailing { .. } => Rejection::Undecodable,
        }
    }

    pub(super) fn of_flags(error: FlagsError) -> Self {
        match error {
            FlagsError::Illegal { flags } => Self::Flags { flags },
            FlagsError::ValueType { code } => Self::ValueType { code },
        }
    }
}
