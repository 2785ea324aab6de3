//! What follows when the state has shrunk: a snapshot, and the release of the journal's events.
//!
//! A start loads the newest snapshot and applies the log after it, so it needs the memory of the largest state since that
//! snapshot, however little is left.

use std::time::Duration;

use tokio::time::Instant;

use crate::log_state::AppliedLog;

/// The state has shrunk if it has lost at least this part of its peak,
const SHRUNK_PART_MIN: u64 = 4;
/// and at least this.
const SHRUNK_BYTES_MIN: u64 = 32 << 20;
/// A large removal takes many entries. It counts as finished when the state has lost no more than [`SETTLED_BYTES_MAX`] in
/// this time.
const SETTLING_TIME: Duration = Duration::from_secs(2);
const SETTLED_BYTES_MAX: u64 = 1 << 20;
/// Least time between two snapshots for this reason: a workload may fill and empty a branch all day.
const SHRUNK_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(300);
/// The time that subscribers have for the events of a large removal. Afterwards they read them from the log.
const RELEASE_DELAY: Duration = Duration::from_secs(30);

/// The memory of the state, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StateSize {
    pub(crate) now: u64,
    /// The most since the newest snapshot.
    pub(crate) peak: u64,
}

impl StateSize {
    /// Whether a start would need much less memory after another snapshot.
    pub(crate) fn has_shrunk(self) -> bool {
        self.peak.saturating_sub(self.now) >= SHRUNK_BYTES_MIN.max(self.peak / SHRUNK_PART_MIN)
    }
}

/// The largest sizes of the state, in bytes.
#[derive(Debug, Default)]
pub(super) struct Peak {
    since_snapshot: u64,
    /// Since the state was cloned for a snapshot, which may take long or fail.
    since_clone: u64,
}

impl Peak {
    /// For a state that has been loaded from a snapshot.
    pub(super) fn of(bytes: u64) -> Self {
        Self { since_snapshot: bytes, since_clone: bytes }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.since_snapshot
    }

    pub(super) fn record(&mut self, bytes: u64) {
        self.since_snapshot = self.since_snapshot.max(bytes);
        self.since_clone = self.since_clone.max(bytes);
    }

    pub(super) fn snapshot_begins(&mut self, bytes: u64) {
        self.since_clone = bytes;
    }

    pub(super) fn snapshot_is_written(&mut self) {
        self.since_snapshot = self.since_clone;
    }
}

/// Chooses the moment for the snapshot of a state that has shrunk.
#[derive(Debug, Default)]
pub(crate) struct Shrinkage {
    /// Since when the state has had about this size.
    settling: Option<(Instant, u64)>,
    /// When a snapshot became due last, and the entry of the newest snapshot then.
    due: Option<(Instant, Option<u64>)>,
}

impl Shrinkage {
    /// Whether a snapshot is due. It stays due until `newest`, the entry of the newest snapshot, changes.
    pub(crate) fn is_due(&mut self, size: StateSize, newest: Option<u64>, now: Instant) -> bool {
        if !size.has_shrunk() {
            self.settling = None;
            return false;
        }
        if let Some((at, newest_then)) = self.due
            && now < at + SHRUNK_SNAPSHOT_INTERVAL
        {
            return newest == newest_then;
        }
        self.settling.take_if(|(_, bytes)| bytes.saturating_sub(size.now) > SETTLED_BYTES_MAX);
        let (since, _) = *self.settling.get_or_insert((now, size.now));
        if now < since + SETTLING_TIME {
            return false;
        }
        (self.due, self.settling) = (Some((now, newest)), None);
        true
    }
}

/// Empties the journal after a removal that has left it larger than the state. Only newer events displace older ones, so
/// an idle node would keep the values of removed topics for ever. The same holds for the entries that the log has in memory.
#[derive(Debug, Default)]
pub(crate) struct JournalRelease {
    /// The largest size of the state since the last step of a removal, in bytes.
    peak: u64,
    /// When that step was noticed, and the applied entry then.
    removal: Option<(Instant, u64)>,
}

impl JournalRelease {
    /// Called at intervals that are short against [`RELEASE_DELAY`].
    pub(crate) fn poll(&mut self, log_state: &AppliedLog, now: Instant) {
        let (journal, state_bytes) = (&log_state.journal, log_state.state.size().now);
        if let Some(entry) = self.due(state_bytes, journal.applied_now(), now)
            && journal.bytes() as u64 > state_bytes
        {
            journal.release_upto(entry);
            log_state.log.release_cache();
        }
    }

    /// The last entry of a large removal, once, when its subscribers have had their time.
    fn due(&mut self, state_bytes: u64, applied: u64, now: Instant) -> Option<u64> {
        self.peak = self.peak.max(state_bytes);
        let continues = self.removal.is_some_and(|(at, _)| now < at + SETTLING_TIME)
            && self.peak - state_bytes > SETTLED_BYTES_MAX;
        if continues || (StateSize { now: state_bytes, peak: self.peak }).has_shrunk() {
            (self.peak, self.removal) = (state_bytes, Some((now, applied)));
        }
        self.removal.take_if(|(at, _)| now >= *at + RELEASE_DELAY).map(|(_, entry)| entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    fn mebibytes(now: u64, peak: u64) -> StateSize {
        StateSize { now: now << 20, peak: peak << 20 }
    }

    #[test]
    fn the_journal_is_released_once_and_well_after_the_last_step_of_a_large_removal() {
        let (mut release, began) = (JournalRelease::default(), Clock::system().now());
        // The entry that is applied has the number of the second.
        let mut due = |second, mebibytes: u64| {
            release.due(mebibytes << 20, second, began + Duration::from_secs(second))
        };
        assert_eq!([due(0, 400), due(1, 380), due(100, 380)], [None; 3]);
        assert_eq!([due(101, 30), due(102, 10), due(110, 5), due(131, 5)], [None; 4]);
        assert_eq!([due(132, 5), due(200, 5)], [Some(102), None]);
    }

    #[test]
    fn only_a_large_part_of_a_large_state_counts() {
        for (now, peak, has_shrunk) in
            [(0, 31, false), (0, 32, true), (751, 1_000, false), (750, 1_000, true), (9, 5, false)]
        {
            assert_eq!(mebibytes(now, peak).has_shrunk(), has_shrunk, "{now} of {peak}");
        }
    }

    #[test]
    fn a_peak_is_forgotten_only_once_a_later_state_is_written() {
        let mut peak = Peak::of(10);
        peak.record(300);
        peak.snapshot_begins(5);
        peak.record(40);
        peak.record(7);
        assert_eq!(peak.bytes(), 300);
        peak.snapshot_is_written();
        assert_eq!(peak.bytes(), 40);
    }

    #[test]
    fn the_snapshot_waits_for_the_end_of_a_removal() {
        let (mut shrinkage, began) = (Shrinkage::default(), Clock::system().now());
        let left = |second: u64| mebibytes(1_000_u64.saturating_sub(100 * second), 1_000);
        let mut is_due = |second: &u64| {
            shrinkage.is_due(left(*second), None, began + Duration::from_secs(*second))
        };
        assert_eq!((0..15).filter(&mut is_due).collect::<Vec<_>>(), [12, 13, 14]);
    }

    #[test]
    fn a_branch_that_is_filled_and_emptied_all_the_time_causes_few_snapshots() {
        let (mut shrinkage, began) = (Shrinkage::default(), Clock::system().now());
        let (mut peak, mut snapshots) = (0, 0);
        for second in 0..3_600 {
            let bytes = if second % 10 < 5 { 100 } else { 1 };
            peak = bytes.max(peak);
            let now = began + Duration::from_secs(second);
            if shrinkage.is_due(mebibytes(bytes, peak), Some(snapshots), now) {
                (peak, snapshots) = (bytes, snapshots + 1);
            }
        }
        assert_eq!(snapshots, 12, "for 360 removals");
    }
}
