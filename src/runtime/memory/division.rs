//! Divides the memory that the state and the connections leave, so that all parts can be full at the same time. Pure.
//!
//! The journal gives way first, because its events are on disk too. Large messages follow, because they can wait.

use super::{BASE_BYTES, BUFFER_BYTES_LOW, MIB, MemoryPlan, SHARE_BYTES_MIN};
use crate::config::settings::LimitSettings;

/// A message that has arrived is copied twice on its way to the log.
const COPIES: u64 = 3;
/// The largest reservation has to fit beside the reserve.
const BUFFER_BYTES_MIN: u64 = 20 * MIB;
/// The fan-out needs room for the entries that are applied between two of its turns.
const JOURNAL_BYTES_MIN: u64 = 8 * MIB;

/// The present estimates of a node.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub state_bytes: u64,
    pub connection_bytes: u64,
    pub reader_bytes: u64,
}

/// The present limits of the parts that can give way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Division {
    pub journal_bytes: u64,
    pub buffer_bytes: u64,
    /// The limit of readers, where it is lower than planned.
    pub reader_bytes: u64,
}

impl MemoryPlan {
    /// What the settings promise counts as present even on a node that is too small for it.
    #[must_use]
    pub fn divide(&self, limits: &LimitSettings, usage: Usage) -> Division {
        let total = self.total_bytes.max(self.needed_bytes(limits));
        let spare = total.saturating_sub(BASE_BYTES + usage.state_bytes + usage.connection_bytes);
        let free = spare.saturating_sub(usage.reader_bytes);
        let for_journal = free.saturating_sub(COPIES * BUFFER_BYTES_LOW);
        let journal_bytes = for_journal.max(JOURNAL_BYTES_MIN).min(limits.journal_bytes);
        Division {
            journal_bytes,
            buffer_bytes: (free.saturating_sub(journal_bytes) / COPIES).max(BUFFER_BYTES_MIN),
            reader_bytes: spare.saturating_sub(limits.journal_bytes).max(SHARE_BYTES_MIN),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_fit_together_whatever_end_users_take() {
        let limits = LimitSettings::default();
        for (total, quarters) in
            [512, 1_024, 8_192].into_iter().flat_map(|mib| (0..25).map(move |it| (mib * MIB, it)))
        {
            let plan = MemoryPlan::within(total, &limits);
            let state_bytes = plan.state_bytes * (quarters / 5) / 4;
            let connection_bytes =
                plan.end_user_connection_bytes(state_bytes, limits.journal_bytes) * (quarters % 5)
                    / 4;
            let mut usage = Usage { state_bytes, connection_bytes, reader_bytes: 0 };
            usage.reader_bytes = plan.divide(&limits, usage).reader_bytes;
            let Division { journal_bytes, buffer_bytes, reader_bytes } =
                plan.divide(&limits, usage);
            let sum = state_bytes
                + connection_bytes
                + reader_bytes
                + journal_bytes
                + COPIES * buffer_bytes;
            // The least amounts of the three parts exceed the journal's share by 20 MiB, which the base has to cover.
            assert!(sum <= total - BASE_BYTES + 20 * MIB, "{total}: {usage:?}");
        }
    }

    #[test]
    fn nothing_gives_way_while_there_is_room() {
        let limits = LimitSettings::default();
        let plan = MemoryPlan::within(2_048 * MIB, &limits);
        let usage =
            Usage { state_bytes: plan.state_bytes, connection_bytes: 100 * MIB, reader_bytes: 0 };
        let division = plan.divide(&limits, usage);
        assert_eq!(
            (division.journal_bytes, division.buffer_bytes / MIB),
            (limits.journal_bytes, 165)
        );
        assert!(division.reader_bytes >= plan.reader_bytes);
    }
}
