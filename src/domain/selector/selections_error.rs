//! The reasons for which a change of selections is rejected.

use crate::limits;

/// Why an entry was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectionsError {
    /// It would be one more than the limit, which is [`limits::SELECTIONS_MAX`] except for named subscriptions.
    #[error("a session holds at most {} selections", limits::SELECTIONS_MAX)]
    TooMany,
    /// Their expressions would take more than [`limits::SELECTIONS_COMPILED_BYTES_MAX`].
    #[error("the session's selections hold too many or too large regular expressions")]
    TooComplex,
    /// A limit of the session or of its principal has been reached.
    #[error(transparent)]
    Exceeds(#[from] limits::Exceeded),
    /// Names that begin with a dollar sign are reserved; others have at most
    /// [`limits::SCOPE_BYTES_MAX`].
    #[error(
        "selection scope {scope:?} begins with $ or is longer than {} bytes",
        limits::SCOPE_BYTES_MAX
    )]
    IllegalScope {
        /// What was given, at most its first 64 characters.
        scope: String,
    },
}
