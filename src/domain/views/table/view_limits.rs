//! The limits of views that tests cannot reach in a short time, and so replace.

use crate::limits;

/// Not part of the state hash or of snapshots: every node has the default, whose constants say what
/// each limit counts.
#[derive(Debug, Clone, Copy)]
pub(in crate::views) struct ViewLimits {
    pub(super) references_of_view: usize,
    pub(super) references: usize,
    pub(in crate::views) reference_bytes: usize,
    pub(super) waiting_bytes: usize,
    pub(super) backlog: usize,
    pub(in crate::views) command_work: usize,
    pub(super) entry_work: usize,
    pub(super) remembered_bytes: usize,
    /// Comparisons that are made again for each change of a topic, since a search for their result
    /// takes as long.
    pub(in crate::views) few_comparisons: usize,
}

impl Default for ViewLimits {
    fn default() -> Self {
        Self {
            references_of_view: limits::VIEW_REFERENCES_MAX,
            references: limits::REFERENCES_MAX,
            reference_bytes: limits::REFERENCES_BYTES_MAX,
            waiting_bytes: limits::VIEWS_WAITING_BYTES_MAX,
            backlog: limits::VIEWS_BACKLOG_MAX,
            command_work: limits::VIEW_WORK_MAX,
            entry_work: limits::VIEW_ENTRY_WORK_MAX,
            remembered_bytes: limits::VIEWS_REMEMBERED_BYTES_MAX,
            few_comparisons: 16,
        }
    }
}

#[cfg(any(test, feature = "fuzzing"))]
impl ViewLimits {
    /// Low enough that tests reach them, and that commands leave work to later ones.
    pub(super) const LOW: Self = Self {
        references_of_view: 2_000,
        references: 3_000,
        reference_bytes: 640 * 1024,
        waiting_bytes: 256 * 1024,
        backlog: 1_000,
        command_work: 30,
        entry_work: 1_000,
        remembered_bytes: 32 * 1024,
        few_comparisons: 1,
    };
}
