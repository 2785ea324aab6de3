//! The room that the limit of the state leaves to views.

use super::ViewTable;
use crate::limits::{SMALL_TOPIC_BYTES_MAX, VALUE_BYTES_MAX};
use crate::node::capacity::StateLimit;

/// A full view continues only when there is room for the largest topic. Otherwise it would start over for ever.
const CONTINUES_WITH_BYTES: u64 = (VALUE_BYTES_MAX + 64 * 1024) as u64;

/// It follows from the rest of the state, so it is not part of the state hash or of snapshots.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Room {
    limit: Option<StateLimit>,
    sessions_bytes: u64,
    /// Less than a tenth of the room for topics is free.
    pub(super) is_crowded: bool,
}

impl ViewTable {
    /// Records the limit of the state, and the estimated memory of its other parts.
    pub(crate) fn set_room(
        &mut self,
        limit: Option<StateLimit>,
        sessions_bytes: u64,
        topics_bytes: usize,
    ) {
        let bytes = sessions_bytes + (topics_bytes + self.bytes()) as u64;
        let is_crowded = limit.map(StateLimit::topics_bytes).is_some_and(|bytes_max| {
            bytes + (bytes_max / 10).max(CONTINUES_WITH_BYTES) > bytes_max
        });
        self.room = Room { limit, sessions_bytes, is_crowded };
    }

    /// Whether the state has room for a reference topic whose value gets `after` bytes, beside topics of `topics_bytes`. It has a
    /// value of `before` bytes, or does not exist yet.
    pub(in crate::views) fn state_has_room(
        &self,
        topics_bytes: usize,
        before: impl FnOnce() -> Option<usize>,
        after: usize,
    ) -> bool {
        let Some(limit) = self.room.limit else { return true };
        let bytes = self.room.sessions_bytes + (topics_bytes + self.bytes() + after) as u64;
        bytes <= limit.topics_bytes()
            || before().is_some_and(|before| {
                let bytes_max = match after <= SMALL_TOPIC_BYTES_MAX {
                    true => limit.bytes,
                    false => limit.topics_bytes(),
                };
                after <= before || bytes.saturating_sub(before as u64) <= bytes_max
            })
    }
}
