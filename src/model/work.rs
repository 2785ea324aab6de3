//! The work that one command may still do. Every node counts the same, so outcomes may depend on it.

use crate::limits::COMMAND_WORK_MAX;

/// The work that is left to a command, in the units of [`COMMAND_WORK_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Work {
    /// None: there is no limit.
    left: Option<usize>,
}

impl Work {
    /// What each command begins with.
    pub const OF_COMMAND: Self = Self { left: Some(COMMAND_WORK_MAX) };
    /// For work outside of a command, and for commands of feature levels that had no limit.
    pub const UNLIMITED: Self = Self { left: None };

    /// Whether there is a limit.
    #[must_use]
    pub fn is_limited(self) -> bool {
        self.left.is_some()
    }

    /// Subtracts the work of a step before it is taken. If less is left, nothing is subtracted and the result is false.
    #[must_use]
    pub fn spend(&mut self, work: impl FnOnce() -> usize) -> bool {
        let Some(left) = &mut self.left else { return true };
        left.checked_sub(work()).inspect(|rest| *left = *rest).is_some()
    }

    /// As [`Self::spend`], but a step that is refused ends the work: all later ones are refused without being estimated.
    #[must_use]
    pub fn spend_or_end(&mut self, work: impl FnOnce() -> usize) -> bool {
        let is_granted = self.left != Some(0) && self.spend(work);
        if !is_granted {
            self.left = Some(0);
        }
        is_granted
    }
}
