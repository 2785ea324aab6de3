//! When a log needs another snapshot, and what is removed: by its settings, by the time that a start would take, and by the
//! space on its disk.
//!
//! The log leaves as much space free as the next snapshot may take, since without one it cannot be
//! shortened. If there is less, entries that the newest snapshot covers are purged first, whatever the
//! settings would keep; then another snapshot is taken. Two logs on one disk both leave what the larger of them needs.
//!
//! The snapshot before the newest one is removed last, when a log or a snapshot waits for its space. Until then it holds
//! the room for the next snapshot, which other programs could take if it were free. The files of the outline
//! leave the same space free as the log, are purged with it, and are all removed together with that snapshot.

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::snapshot::{Catalogue, CatalogueError, Kept};
use quorate_storage::{Log, RecordKind, SegmentSummary, SnapshotRoom};

use crate::log_state::log_health::SpaceCheck;
use crate::log_state::replay::outline::{OutlineRoom, files_bytes_max};
use crate::log_state::retention::{
    Keep, SnapshotInputs, Spacing, ended_at, log_bytes_after, purge_upto, snapshot_every,
};
use crate::log_state::shrinkage::Shrinkage;
use crate::log_state::snapshots::{log_quarantined, waits_for_space};
use crate::log_state::{AppliedLog, LogHealth, Retention};
use quorate_domain::command::entry::wall_time_of;
use quorate_runtime::clock::{Clock, milliseconds};
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;
use quorate_runtime::telemetry::repeated::Repeated;

/// Interval at which the length of the log is checked, and the same while space is short.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// The newest snapshot, and the one before it in case the newest is damaged.
const SNAPSHOTS_KEPT_MIN: usize = 2;
/// Segments that the log may begin while a snapshot is written because of the space.
const SEGMENTS_AHEAD: u64 = 3;
/// A snapshot because of the space frees at least this part of its size, unless the disk is full.
const GAIN_PART_MIN: u64 = 4;
/// Space that even a log with little of it leaves to the node's other files, and to its next start. It is less on a
/// disk of which this would be a large part.
const OTHER_FILES_BYTES: u64 = 256 << 10;

/// Decides for one log.
#[derive(Debug, Clone)]
pub(crate) struct Upkeep {
    pub(crate) log: Log,
    pub(crate) health: LogHealth,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) retention: Retention,
    pub(crate) clock: Clock,
    pub(crate) supervisor: Supervisor,
    /// End of the log when the node started.
    pub(crate) at_start: u64,
}

/// What is to be done now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The newest applied entry.
    pub(crate) applied: Option<u64>,
    /// Entry of the newest snapshot.
    pub(crate) newest: Option<u64>,
    pub(crate) snapshot_is_due: bool,
    /// The log cannot be written before space is freed.
    pub(crate) waits_for_space: bool,
    /// The last entry to purge.
    pub(crate) purge_upto: Option<u64>,
    /// How many snapshots are kept at least.
    pub(crate) snapshots_min: usize,
    /// When to look again.
    pub(crate) after: Duration,
}

/// The space on the disk, and what takes it, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Space {
    free: u64,
    /// Free space that the next snapshot needs, and the log while it is written.
    needed: u64,
    /// Segments that the newest snapshot covers.
    covered: u64,
    /// Snapshots before the newest one.
    older: u64,
}

impl Space {
    fn missing(&self) -> u64 {
        self.needed.saturating_sub(self.free)
    }

    /// Whether only another snapshot can free enough.
    fn needs_snapshot(&self) -> bool {
        self.missing() > self.covered.saturating_add(self.older)
    }

    /// Bytes of log that a snapshot at `applied` would free. A log that `waits` ends its active segment once a snapshot
    /// covers all of it, which is the last resort.
    fn gain(
        &self,
        segments: &[SegmentSummary],
        newest: Option<u64>,
        applied: Option<u64>,
        waits: bool,
    ) -> u64 {
        let sealed = sealed_bytes_upto(segments, applied).saturating_sub(self.covered);
        let is_last_resort = waits && self.covered == 0 && self.free.max(self.older) > 0;
        let active = segments.last().filter(|active| {
            is_last_resort && ends_by(active, applied) && !ends_by(active, newest)
        });
        sealed + active.map_or(0, |active| active.bytes)
    }
}

/// The segments of a log, without sealed ones that end where the log begins. An opening leaves such a segment when it
/// carries all its entries over to a new one. Only a purge of later entries removes it, so a plan that counted on its space
/// would wait for ever instead of taking the snapshot that this purge needs.
fn unpurged_segments(log: &Log) -> Vec<SegmentSummary> {
    let (first, mut segments) = (log.first_index(), log.segments());
    segments.retain(|segment| !segment.sealed || segment.next_index > first);
    segments
}

/// Whether a segment has no entry after `last`.
fn ends_by(segment: &SegmentSummary, last: Option<u64>) -> bool {
    last.is_some_and(|index| segment.next_index <= index + 1)
}

/// Bytes of the sealed segments that have no entry after `last`.
fn sealed_bytes_upto(segments: &[SegmentSummary], last: Option<u64>) -> u64 {
    let whole = segments.iter().filter(|segment| segment.sealed && ends_by(segment, last));
    whole.map(|segment| segment.bytes).sum()
}

impl Upkeep {
    /// Looks at the log and its state, and tells the log and the outline what to leave free. Entries after `held` are kept for a member
    /// that needs them, unless there is no space.
    pub(crate) fn plan(
        &self,
        log_state: &AppliedLog,
        shrinkage: &mut Shrinkage,
        held: Option<u64>,
    ) -> Plan {
        let snapshots = self.catalogue.list();
        let newest_bytes = snapshots.first().map(|kept| kept.file_bytes);
        let newest = snapshots.first().map(|kept| kept.id.index);
        let applied = log_state.state.last().map(|last| last.index);
        let segments = unpurged_segments(&self.log);
        let segment_bytes = self.retention.segment_bytes;
        let grown = log_bytes_after(&segments, newest);
        let waits = waits_for_space(&self.log);
        let other_log = self.health.space_of_other_log();
        let is_full = waits || other_log.is_full;
        let inputs = SnapshotInputs {
            newest,
            applied,
            log: self.log.first_index()..self.log.next_index(),
            grown,
            every: snapshot_every(&self.retention, newest_bytes),
            at_start: self.at_start,
        };
        let snapshot_bytes = newest_bytes.unwrap_or(0);
        let margin = self.catalogue.free_min().saturating_add(2 * segment_bytes);
        let parts = [snapshot_bytes, margin, grown, SEGMENTS_AHEAD * segment_bytes];
        let needed = parts.into_iter().fold(0, u64::saturating_add);
        let space = Space {
            free: self.catalogue.free_bytes().unwrap_or(u64::MAX),
            needed: needed.max(other_log.needed),
            covered: sealed_bytes_upto(&segments, newest),
            older: snapshots.iter().skip(1).map(|kept| kept.file_bytes).sum(),
        };
        let gain = space.gain(&segments, newest, applied, waits);
        let keeps_one = is_full && space.missing() > space.covered;
        let outline = log_state.journal.outline();
        let outline_bytes = if keeps_one { outline.files_bytes() } else { 0 };
        let log_bytes = log_bytes_after(&segments, None).max(self.retention.retain_bytes);
        outline.keep_within(OutlineRoom {
            first_entry: inputs.log.start,
            bytes_max: if keeps_one { 0 } else { files_bytes_max(log_bytes) },
            free_min: match is_full {
                true => u64::MAX,
                false => space.needed.saturating_sub(SEGMENTS_AHEAD * segment_bytes),
            },
        });
        let removable = space.covered.saturating_add(space.older).saturating_add(outline_bytes);
        let can_be_shortened = removable > 0 || (gain > 0 && space.free > snapshot_bytes);
        let check = SpaceCheck { needed, snapshot_bytes, is_full: waits, can_be_shortened };
        self.health.report_space(check);
        let is_worth_it = gain > 0 && (is_full || gain >= snapshot_bytes / GAIN_PART_MIN);
        let presses = (is_full || space.needs_snapshot()) && is_worth_it;
        let has_shrunk = inputs.is_started()
            && shrinkage.is_due(log_state.state.size(), newest, self.clock.now());
        let is_requested = log_state.state.lock().requested_snapshot > newest;
        let is_lasting_due = self.spacing(&snapshots, &segments, applied).is_lasting_due;
        // A quick start is not worth the log that would be purged to make room for its snapshot.
        let speeds_start = space.missing() == 0 && log_state.start_needs_snapshot(snapshot_bytes);
        let snapshot_is_due =
            inputs.is_due(presses || has_shrunk || is_requested || is_lasting_due || speeds_start);
        let is_spare_taken = keeps_one || snapshot_is_due || log_state.is_writing_snapshot();
        let other_files = OTHER_FILES_BYTES.min(self.catalogue.free_min());
        let room = SnapshotRoom {
            covered: newest,
            snapshot_bytes: snapshot_bytes.max(other_log.snapshot_bytes) + other_files,
            spare: snapshots.get(1).filter(|_| !is_spare_taken).map_or(0, |kept| kept.file_bytes),
            margin,
            is_short: space.missing() > 0,
        };
        // Without a snapshot the space would help nobody, and a vote may be what the log has to write.
        self.log.leave_room(inputs.is_started().then_some(room));
        let wanted = match space.missing() {
            _ if is_full => u64::MAX,
            0 => 0,
            // In steps, so that not every new segment needs a purge.
            missing => missing.saturating_add(SEGMENTS_AHEAD * segment_bytes),
        };
        let keep = Keep { bytes: self.retention.retain_bytes, after: held, wanted };
        Plan {
            applied,
            newest,
            snapshot_is_due,
            waits_for_space: waits,
            purge_upto: newest.and_then(|newest| self.last_to_purge(&segments, newest, keep)),
            snapshots_min: if keeps_one { 1 } else { SNAPSHOTS_KEPT_MIN },
            after: match space.free < space.needed.saturating_mul(2) {
                true => SHORT_INTERVAL,
                false => POLL_INTERVAL,
            },
        }
    }

    /// Which of `snapshots`, newest first, are interim ones.
    fn spacing(
        &self,
        snapshots: &[Kept],
        segments: &[SegmentSummary],
        applied: Option<u64>,
    ) -> Spacing {
        let first = self.log.first_index();
        let snapshots = snapshots.iter().rev().map(|kept| (kept.id.index, kept.file_bytes));
        let useful = snapshots.filter(|(entry, _)| entry.saturating_add(1) >= first);
        Spacing::of(useful, segments, applied, &self.retention)
    }

    /// The last entry that the snapshot at `newest` covers and that neither `keep` nor its age retains.
    fn last_to_purge(&self, segments: &[SegmentSummary], newest: u64, keep: Keep) -> Option<u64> {
        let now_ms = self.clock.wall_ms();
        let oldest_ms = now_ms.saturating_sub(milliseconds(self.retention.retain_age));
        let is_old = |segment: &SegmentSummary| {
            let ended = ended_at(segments, segment, now_ms, |segment| self.wall_ms_of(segment));
            self.clock.is_compared() && ended.is_some_and(|ended_ms| ended_ms < oldest_ms)
        };
        purge_upto(segments, newest, keep, is_old).filter(|upto| *upto >= self.log.first_index())
    }

    /// Whether the newest snapshot ends at `newest` and is intact: the log that it covers is removed for good.
    pub(crate) async fn is_whole(&self, newest: u64, logged: &mut Repeated) -> bool {
        let catalogue = Arc::clone(&self.catalogue);
        let looking = move || whole_newest(&catalogue, newest);
        match self.supervisor.blocking("snapshot check", looking).await {
            Ok(Ok(is_whole)) => is_whole,
            Ok(Err(error)) => {
                if logged.is_new(&error) {
                    tracing::warn!(event = event::SNAPSHOTS_NOT_PRUNED, %error, "the newest snapshot cannot be read: the log is not purged");
                }
                false
            }
            Err(_) => false,
        }
    }

    /// Removes the interim snapshots that are not among the newest.
    async fn thin(&self, logged: &mut Repeated) {
        let list = self.catalogue.list();
        if list.len() <= SNAPSHOTS_KEPT_MIN {
            return;
        }
        let interim = self.spacing(&list, &self.log.segments(), None).interim;
        let older = list.iter().skip(SNAPSHOTS_KEPT_MIN).map(|kept| kept.id);
        let unwanted: Vec<_> = older.filter(|id| interim.contains(&id.index)).collect();
        if unwanted.is_empty() {
            return;
        }
        let catalogue = Arc::clone(&self.catalogue);
        let thinning = move || catalogue.thin(&unwanted, SNAPSHOTS_KEPT_MIN);
        match self.supervisor.blocking("snapshot prune", thinning).await {
            Ok(Ok(damaged)) => log_quarantined(&damaged),
            Ok(Err(error)) if logged.is_new(&error) => log_not_pruned(&error),
            Ok(Err(_)) | Err(_) => {}
        }
    }

    /// Removes old snapshots. The lasting ones are kept as long as the log after them, to replay from.
    pub(crate) async fn prune(&self, snapshots_min: usize, logged: &mut Repeated) {
        self.thin(logged).await;
        let first = self.log.first_index();
        let list = self.catalogue.list();
        let useful = list.iter().filter(|kept| kept.id.index.saturating_add(1) >= first).count();
        let keep = if snapshots_min == 1 { 1 } else { useful.max(snapshots_min) };
        if list.len() <= keep {
            return;
        }
        let catalogue = Arc::clone(&self.catalogue);
        let pruned = self.supervisor.blocking("snapshot prune", move || catalogue.prune(keep));
        if let Ok(Err(error)) = pruned.await
            && logged.is_new(&error)
        {
            log_not_pruned(&error);
        }
    }

    /// Approximate wall time of a segment's end: that of its last entry, or `None` if that is not
    /// an entry of commands.
    fn wall_ms_of(&self, segment: &SegmentSummary) -> Option<u64> {
        let last = segment.next_index.checked_sub(1)?;
        let records = self.log.read(last..segment.next_index, 1).ok()?;
        let record = records.first().filter(|record| record.kind == RecordKind::Commands)?;
        wall_time_of(&record.payload)
    }
}

fn log_not_pruned(error: &CatalogueError) {
    tracing::warn!(event = event::SNAPSHOTS_NOT_PRUNED, %error, "old snapshots could not be removed");
}

/// Logs each purge once it is done.
#[derive(Debug)]
pub(crate) struct PurgeLog {
    name: &'static str,
    first: u64,
}

impl PurgeLog {
    /// `name` says which log.
    pub(crate) fn new(name: &'static str, log: &Log) -> Self {
        Self { name, first: log.first_index() }
    }

    /// Compares the log's beginning with that of the last call.
    pub(crate) fn update(&mut self, log: &Log, snapshot: Option<u64>) {
        let first = log.first_index();
        if std::mem::replace(&mut self.first, first) < first {
            let upto = first.saturating_sub(1);
            tracing::info!(event = event::LOG_PURGED, upto, snapshot, "{} is purged", self.name);
        }
    }
}

/// Whether the newest snapshot ends at `index` and is intact. It is read once after it was written;
/// a damaged one is quarantined.
fn whole_newest(catalogue: &Catalogue, index: u64) -> Result<bool, CatalogueError> {
    let Some(newest) = catalogue.newest().filter(|newest| newest.id.index == index) else {
        return Ok(false);
    };
    if newest.verified {
        return Ok(true);
    }
    let damaged = catalogue.check(newest.id)?;
    log_quarantined(damaged.as_slice());
    Ok(damaged.is_none())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use quorate_storage::disk::SimulatedDisk;
    use quorate_storage::snapshot::SnapshotHead;
    use quorate_storage::{LogOptions, Record};

    use super::*;

    #[test]
    fn the_log_is_not_purged_by_a_snapshot_that_cannot_be_read_again() {
        let disk = SimulatedDisk::new();
        let dir = Path::new("snapshots");
        let (catalogue, _) = Catalogue::open(Arc::new(disk.clone()), dir, None).unwrap();
        let head = |index| SnapshotHead {
            lineage: 1,
            cluster_id: 2,
            index,
            term: 1,
            chain: 0,
            state_hash: 0,
            meta: Bytes::new(),
        };
        for index in [10, 20] {
            catalogue.write(head(index), [Bytes::from_static(b"state")]).unwrap();
        }
        let path = dir.join(catalogue.newest().unwrap().id.file_name());
        let mut bytes = disk.bytes(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        disk.put(&path, bytes);
        assert!(!whole_newest(&catalogue, 20).unwrap());
        assert_eq!(catalogue.newest().unwrap().id.index, 10, "the damaged one is quarantined");
        assert!(!whole_newest(&catalogue, 20).unwrap());
        assert!(whole_newest(&catalogue, 10).unwrap());
        assert!(catalogue.newest().unwrap().verified);
    }

    #[test]
    fn a_log_that_waits_gets_a_snapshot_after_a_kill_at_the_beginning_of_a_segment() {
        let disk = Arc::new(SimulatedDisk::new());
        let open = || {
            let options = LogOptions { segment_bytes: 4_096, ..LogOptions::new(1, 2) };
            Log::open(disk.clone(), Path::new("log"), options).unwrap()
        };
        let (log, mut writer, _) = open();
        for index in 0..2 {
            let payload = Bytes::from(vec![1; 3_000]);
            let record = Record { kind: RecordKind::Commands, index, term: 1, payload };
            log.append(vec![record], Box::new(drop)).unwrap();
            writer.step(None);
        }
        log.purge(0).unwrap();
        // No durable mark follows the only entry of the last segment.
        drop((log, writer));
        let (log, _writer, _) = open();
        let ranges: Vec<_> =
            log.segments().iter().map(|it| it.first_index..it.next_index).collect();
        assert_eq!(ranges, [1..1, 1..2]);

        let (segments, newest) = (unpurged_segments(&log), Some(0));
        let covered = sealed_bytes_upto(&segments, newest);
        let space = Space { free: 1, needed: u64::MAX, covered, older: 0 };
        assert!(space.gain(&segments, newest, Some(1), true) >= 3_000);
    }
}
