//! The record from which a change of selections is undone.

use super::scope::{ENTRY_BYTES, Selection};

/// What one entry changed in its scope: enough to undo it, and no more.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScopeChange {
    /// The removed entries, each with its former position, in order of position.
    pub(super) dropped: Vec<(u32, Selection)>,
    /// The last entry is new.
    pub(super) appended: bool,
}

impl ScopeChange {
    /// The change with these [`parts`](Self::parts).
    #[must_use]
    pub fn of_parts(dropped: Vec<(u32, Selection)>, appended: bool) -> Self {
        Self { dropped, appended }
    }

    /// The removed entries with their former positions, and whether the last entry is new.
    #[must_use]
    pub fn parts(&self) -> (&[(u32, Selection)], bool) {
        (&self.dropped, self.appended)
    }

    /// The change that removed all of these entries.
    #[must_use]
    pub fn removal<'a>(entries: impl IntoIterator<Item = &'a Selection>) -> Self {
        Self { dropped: (0..).zip(entries.into_iter().cloned()).collect(), appended: false }
    }

    /// Estimated memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.dropped.iter().map(|(_, entry)| ENTRY_BYTES + entry.selector.bytes()).sum()
    }
}
