//! How much of the log and how many snapshots are kept, as pure functions.

use std::ops::Range;
use std::time::Duration;

use quorate_storage::SegmentSummary;

use crate::log_state::journal::RING_BYTES_DEFAULT;

/// A snapshot is due after this many times its own size of log: writing snapshots adds at most a
/// quarter to what is written, and a start reads little more than the state. The idea is that of
/// Redis' `auto-aof-rewrite-percentage`.
const LOG_PER_SNAPSHOT: u64 = 4;
/// Minimum of log between snapshots, however small the state is,
const SNAPSHOT_EVERY_BYTES_MIN: u64 = 128 << 20;
/// and the same in segments, since growth is measured in whole ones.
const SNAPSHOT_EVERY_SEGMENTS_MIN: u64 = 2;

/// Snapshots that stay as long as the log after them are this part of `retain_bytes` apart, or less.
const LASTING_PER_RETENTION: u64 = 4;
/// A snapshot below this length is not worth removing early.
const INTERIM_BYTES_MIN: u64 = 1 << 20;

/// What is kept on disk and in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Length of a log segment.
    pub segment_bytes: u64,
    /// Upper limit of the log that grows between two snapshots; a small state is written sooner.
    pub snapshot_every_bytes: u64,
    /// Log below the newest snapshot is kept up to this length…
    pub retain_bytes: u64,
    /// … and up to this age, whichever is reached first.
    pub retain_age: Duration,
    /// The log and the snapshots are searched for damage this often.
    pub scrub_interval: Duration,
    /// Recent events kept in memory.
    pub journal_bytes: usize,
    /// The largest state that the node can hold; with `None` it reports no capacity.
    pub state_bytes: Option<u64>,
    /// Whether topics that messages have added stay although they never had a value.
    pub keeps_unset_topics: bool,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            snapshot_every_bytes: 2 << 30,
            retain_bytes: 2 << 30,
            retain_age: Duration::from_secs(24 * 3600),
            scrub_interval: Duration::from_secs(24 * 3600),
            journal_bytes: RING_BYTES_DEFAULT,
            state_bytes: None,
            keeps_unset_topics: false,
        }
    }
}

/// A file of the log takes at most this part of its disk: the node has up to four that are not full,
const DISK_PER_SEGMENT: u64 = 32;
/// and at least this, which a command of the largest size fits into.
const SEGMENT_BYTES_MIN: u64 = 2 << 20;

impl Retention {
    /// The same for a disk of this size.
    #[must_use]
    pub fn on_disk_of(self, bytes: u64) -> Self {
        let segment_bytes_max = (bytes / DISK_PER_SEGMENT).max(SEGMENT_BYTES_MIN);
        Self { segment_bytes: self.segment_bytes.min(segment_bytes_max), ..self }
    }
}

/// When a segment ended, by the wall clock of that moment. A time in the future came from a wrong
/// clock; the end of the following segments counts then, or the log would be kept until that time.
pub(crate) fn ended_at(
    segments: &[SegmentSummary],
    segment: &SegmentSummary,
    now_ms: u64,
    wall_ms_of: impl Fn(&SegmentSummary) -> Option<u64>,
) -> Option<u64> {
    let from = segments.iter().skip_while(|other| other.id < segment.id);
    from.filter_map(wall_ms_of).find(|wall_ms| *wall_ms <= now_ms)
}

/// What decides whether a snapshot is due.
#[derive(Debug)]
pub(crate) struct SnapshotInputs {
    /// Entry of the newest snapshot.
    pub(crate) newest: Option<u64>,
    pub(crate) applied: Option<u64>,
    pub(crate) log: Range<u64>,
    /// Bytes of log that the newest snapshot does not cover.
    pub(crate) grown: u64,
    /// Bytes after which the next one is due.
    pub(crate) every: u64,
    /// End of the log when the node started.
    pub(crate) at_start: u64,
}

impl SnapshotInputs {
    /// Whether a snapshot is due; `presses` if there is another reason than the length of the log.
    pub(crate) fn is_due(&self, presses: bool) -> bool {
        // Without a snapshot that the log continues from, no lagging node could catch up here.
        let uncovered = self.log.start > self.newest.map_or(0, |index| index + 1);
        let is_long = presses || self.grown >= self.every;
        (uncovered || is_long && self.is_started()) && self.applied > self.newest
    }

    /// Whether the log found at the start is applied. That is done at full speed; a snapshot halfway would
    /// delay the start and serve no purpose. Entries that were cut since are not waited for.
    pub(crate) fn is_started(&self) -> bool {
        self.applied.map_or(0, |index| index + 1) >= self.at_start.min(self.log.end)
    }
}

/// Bytes of log after which the next snapshot is due, by the size of the newest.
pub(crate) fn snapshot_every(retention: &Retention, newest_bytes: Option<u64>) -> u64 {
    let by_size = newest_bytes.unwrap_or(0).saturating_mul(LOG_PER_SNAPSHOT);
    let by_segments = retention.segment_bytes.saturating_mul(SNAPSHOT_EVERY_SEGMENTS_MIN);
    by_size.max(by_segments).max(SNAPSHOT_EVERY_BYTES_MIN).min(retention.snapshot_every_bytes)
}

/// Bytes of the segments that reach past `snapshot`.
pub(crate) fn log_bytes_after(segments: &[SegmentSummary], snapshot: Option<u64>) -> u64 {
    let behind = |segment: &&SegmentSummary| {
        snapshot.is_none_or(|index| segment.next_index > index.saturating_add(1))
    };
    segments.iter().filter(behind).map(|segment| segment.bytes).sum()
}

/// Which snapshots stay as long as the log after them.
///
/// Past events can be read only from the oldest snapshot on, so *lasting* snapshots have to be spread over the log, at the
/// distance of [`snapshot_every`]. The *interim* snapshots between them serve only the next start, and would fill the disk.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Spacing {
    /// Entries of the interim snapshots, oldest first.
    pub(crate) interim: Vec<u64>,
    /// The newest snapshot is an interim one, and the next lasting one is due.
    pub(crate) is_lasting_due: bool,
}

impl Spacing {
    /// `snapshots` are the entries and lengths of those that the log continues from, oldest first.
    pub(crate) fn of(
        snapshots: impl IntoIterator<Item = (u64, u64)>,
        segments: &[SegmentSummary],
        applied: Option<u64>,
        retention: &Retention,
    ) -> Self {
        // In whole segments, so a snapshot that `is_lasting_due` causes is always far enough from the one before.
        let distance = |from: u64, to: u64| -> u64 {
            let is_between = |segment: &&SegmentSummary| {
                segment.next_index > from.saturating_add(1) && segment.first_index <= to
            };
            segments.iter().filter(is_between).map(|segment| segment.bytes).sum()
        };
        let gap_max = retention.retain_bytes / LASTING_PER_RETENTION;
        let mut spacing = Self::default();
        // Its entry, and the length of log after which the next one is due.
        let mut lasting: Option<(u64, u64)> = None;
        for (entry, bytes) in snapshots {
            let near = lasting.filter(|(from, every)| {
                bytes >= INTERIM_BYTES_MIN && distance(*from, entry) < gap_max.min(*every)
            });
            spacing.is_lasting_due =
                near.zip(applied).is_some_and(|((from, every), to)| distance(from, to) >= every);
            match near {
                Some(_) => spacing.interim.push(entry),
                None => lasting = Some((entry, snapshot_every(retention, Some(bytes)))),
            }
        }
        spacing
    }
}

/// What is kept of the log that a snapshot covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Keep {
    /// This length, unless it is old.
    pub(crate) bytes: u64,
    /// Everything after this entry, however old and long it is.
    pub(crate) after: Option<u64>,
    /// Bytes that are to be freed, whatever the rest says.
    pub(crate) wanted: u64,
}

/// The last entry to purge: whole sealed segments that the snapshot at `newest` covers, oldest
/// first, until one is to be kept.
pub(crate) fn purge_upto(
    segments: &[SegmentSummary],
    newest: u64,
    keep: Keep,
    is_old: impl Fn(&SegmentSummary) -> bool,
) -> Option<u64> {
    let mut kept: u64 = segments.iter().map(|segment| segment.bytes).sum();
    let (mut freed, mut upto) = (0, None);
    for segment in segments {
        let covered = segment.sealed && segment.next_index <= newest.saturating_add(1);
        kept = kept.saturating_sub(segment.bytes);
        let is_held = keep.after.is_some_and(|after| segment.next_index > after.saturating_add(1));
        let is_needed = is_held || (kept < keep.bytes && !is_old(segment));
        if !covered || (is_needed && freed >= keep.wanted) {
            break;
        }
        freed += segment.bytes;
        upto = segment.next_index.checked_sub(1);
    }
    upto
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments() -> Vec<SegmentSummary> {
        (0..4)
            .map(|id| SegmentSummary {
                id,
                path: format!("{id}").into(),
                first_index: id * 10,
                next_index: id * 10 + 10,
                bytes: 100,
                sealed: id < 3,
            })
            .collect()
    }

    #[test]
    fn none_is_due_while_a_start_replays_the_log() {
        let usual = || SnapshotInputs {
            newest: Some(9),
            applied: Some(39),
            log: 0..40,
            grown: 300,
            every: 300,
            at_start: 40,
        };
        assert!(usual().is_due(false));
        assert!(!SnapshotInputs { grown: 299, ..usual() }.is_due(false));
        assert!(SnapshotInputs { grown: 299, ..usual() }.is_due(true), "for its space");
        assert!(
            !SnapshotInputs { applied: Some(38), ..usual() }.is_due(true),
            "one entry is still missing"
        );
        assert!(!SnapshotInputs { applied: None, ..usual() }.is_due(false));
        // A new leader has cut the end of the log found at the start.
        assert!(SnapshotInputs { applied: Some(34), log: 0..35, ..usual() }.is_due(false));
        assert!(
            !SnapshotInputs { applied: Some(9), log: 0..10, ..usual() }.is_due(false),
            "nothing is new"
        );
        // The log does not continue from the newest snapshot: a new one cannot wait.
        assert!(
            SnapshotInputs { applied: Some(20), log: 11..40, grown: 0, ..usual() }.is_due(false)
        );
        assert!(
            !SnapshotInputs { applied: Some(20), log: 10..40, grown: 0, ..usual() }.is_due(false)
        );
    }

    #[test]
    fn a_time_in_the_future_keeps_no_segment() {
        let segments = segments();
        let stamps = [Some(5_000), None, Some(100), Some(200)];
        let ended = |number: usize, now_ms| {
            let stamp = |segment: &SegmentSummary| stamps[segment.id as usize];
            ended_at(&segments, &segments[number], now_ms, stamp)
        };
        assert_eq!(
            [0, 1, 2, 3].map(|number| ended(number, 300)),
            [Some(100), Some(100), Some(100), Some(200)]
        );
        assert_eq!(ended(0, 6_000), Some(5_000));
        assert_eq!(ended(0, 50), None, "every clock was wrong: the length decides");
    }

    #[test]
    fn growth_counts_what_a_snapshot_does_not_cover() {
        assert_eq!(log_bytes_after(&segments(), None), 400);
        assert_eq!(log_bytes_after(&segments(), Some(9)), 300);
        assert_eq!(log_bytes_after(&segments(), Some(8)), 400);
        assert_eq!(log_bytes_after(&segments(), Some(39)), 0);
    }

    #[test]
    fn snapshots_of_a_small_state_come_sooner_and_never_later_than_asked_for() {
        const MIB: u64 = 1 << 20;
        let retention = |segment_bytes, snapshot_every_bytes| Retention {
            segment_bytes,
            snapshot_every_bytes,
            ..Retention::default()
        };
        let usual = retention(64 * MIB, 512 * MIB);
        for (newest, every) in [
            (None, 128 * MIB),
            (Some(2 * MIB), 128 * MIB),
            (Some(100 * MIB), 400 * MIB),
            (Some(150 * MIB), 512 * MIB),
            (Some(u64::MAX), 512 * MIB),
        ] {
            assert_eq!(snapshot_every(&usual, newest), every, "{newest:?}");
        }
        assert_eq!(snapshot_every(&retention(200 * MIB, 512 * MIB), None), 400 * MIB);
        assert_eq!(snapshot_every(&retention(MIB, MIB), None), MIB);
    }

    #[test]
    fn interim_snapshots_neither_pile_up_nor_delay_the_lasting_ones() {
        const MIB: u64 = 1 << 20;
        // Each segment has one entry, and a snapshot of 200 MiB is taken after every third.
        let segment = |id| SegmentSummary {
            id,
            path: format!("{id}").into(),
            first_index: id,
            next_index: id + 1,
            bytes: 64 * MIB,
            sealed: true,
        };
        let left = |retain_bytes, bytes| {
            let retention =
                Retention { retain_bytes, snapshot_every_bytes: 512 * MIB, ..Retention::default() };
            let mut kept: Vec<u64> = Vec::new();
            for applied in 0..=26_u64 {
                let segments: Vec<_> = (0..=applied).map(segment).collect();
                let spacing = |kept: &[u64]| {
                    let snapshots = kept.iter().map(|entry| (*entry, bytes));
                    Spacing::of(snapshots, &segments, Some(applied), &retention)
                };
                if applied.is_multiple_of(3) || spacing(&kept).is_lasting_due {
                    kept.push(applied);
                }
                let Spacing { interim, is_lasting_due } = spacing(&kept);
                assert!(!is_lasting_due, "{kept:?}");
                kept.retain(|entry| !interim.contains(entry) || *entry + 3 > applied);
            }
            kept
        };
        assert_eq!(left(2_048 * MIB, 200 * MIB), [0, 8, 16, 24]);
        assert_eq!(left(1_024 * MIB, 200 * MIB), [0, 6, 12, 18, 24], "a short log has them closer");
        assert_eq!(left(2_048 * MIB, MIB - 1).len(), 9, "small ones all stay");
    }

    #[test]
    fn the_files_of_a_log_fit_its_disk() {
        const MIB: u64 = 1 << 20;
        for (disk, segment) in
            [(64 * MIB, 2 * MIB), (1 << 30, 32 * MIB), (2 << 30, 64 * MIB), (u64::MAX, 64 * MIB)]
        {
            assert_eq!(Retention::default().on_disk_of(disk).segment_bytes, segment);
        }
        let small = Retention { segment_bytes: MIB, ..Retention::default() };
        assert_eq!(small.on_disk_of(64 * MIB), small);
    }

    #[test]
    fn only_whole_covered_segments_go_and_retention_keeps_them() {
        let young = |_: &SegmentSummary| false;
        let old = |_: &SegmentSummary| true;
        let keep = |bytes| Keep { bytes, after: None, wanted: 0 };
        // 300 bytes remain after the first segment, 200 after the second.
        assert_eq!(purge_upto(&segments(), 35, keep(0), young), Some(29));
        assert_eq!(purge_upto(&segments(), 15, keep(0), young), Some(9));
        assert_eq!(purge_upto(&segments(), 8, keep(0), young), None);
        assert_eq!(purge_upto(&segments(), 35, keep(200), young), Some(19));
        assert_eq!(purge_upto(&segments(), 35, keep(301), young), None);
        // Age purges what the length would keep; the active segment is kept whatever its age.
        assert_eq!(purge_upto(&segments(), 99, keep(1_000), old), Some(29));
        // What a member needs is kept whatever its age, and nothing is kept from a full disk.
        let held = |wanted| Keep { bytes: 0, after: Some(14), wanted };
        assert_eq!(purge_upto(&segments(), 99, held(0), old), Some(9));
        assert_eq!(purge_upto(&segments(), 99, held(101), young), Some(19));
        assert_eq!(purge_upto(&segments(), 99, held(u64::MAX), young), Some(29));
        assert_eq!(purge_upto(&segments(), 15, held(u64::MAX), young), Some(9));
    }
}
