//! Whether a log can be written now.
//!
//! A log that has no space is not reported as full while [`Upkeep`](super::snapshot_and_purge_plan::Upkeep) makes some: its changes wait
//! instead of being refused. The replicated and the local log of a node usually share a disk, so the upkeep of both counts.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use quorate_storage::{Lack, Log, LogState};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::log_state::storage::measured_disk::Flushes;
use quorate_runtime::clock::Clock;

/// A longer flush counts as stalled: the node reports that it is not ready.
const FLUSH_PATIENCE: Duration = Duration::from_secs(4);
/// A log that has written nothing for this long for lack of space is full, whatever could be removed.
const SHORTENING_PATIENCE: Duration = Duration::from_secs(10);
/// Time from the last removal until the log is written again: readers still hold the removed files, and the writer
/// retries at intervals.
const RELEASE_PATIENCE: Duration = Duration::from_secs(1);

/// Why a node cannot write its log at the moment. It is temporary, or the node exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DiskTrouble {
    /// There is no space.
    #[error("read-only: the disk is full")]
    Full,
    /// The process lacks a resource.
    #[error("read-only: {lack}")]
    Lacking {
        /// What.
        lack: Lack,
    },
    /// A flush has been in progress for seconds.
    #[error("the disk does not answer: a flush does not return")]
    Stalled,
}

/// The result of one check of a log's space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SpaceCheck {
    /// Free space that the log needs for its next snapshot, in bytes.
    pub(crate) needed: u64,
    /// Length of its newest snapshot.
    pub(crate) snapshot_bytes: u64,
    /// The log waits for space.
    pub(crate) is_full: bool,
    /// Files of the log can be removed, at once or after a snapshot.
    pub(crate) can_be_shortened: bool,
}

/// The checks of one log's space, as its upkeep reports them.
#[derive(Debug, Default)]
struct SpaceReports {
    outlook: Mutex<Outlook>,
    /// Requests a check before the next regular one.
    wanted: Notify,
}

#[derive(Debug, Clone, Copy, Default)]
struct Outlook {
    newest: SpaceCheck,
    checked_at: Option<Instant>,
    /// When the space of the last removal can be written at the latest.
    released_by: Option<Instant>,
}

impl SpaceReports {
    fn outlook(&self) -> Outlook {
        *self.outlook.lock()
    }
}

impl Outlook {
    /// Whether this log may yet free space for a log that has had none since `full_since`. What a check has found is being
    /// removed until the next check, which comes late on a slow disk.
    fn may_free_space(&self, full_since: Instant, now: Instant) -> bool {
        self.checked_at < Some(full_since)
            || self.newest.can_be_shortened
            || Some(now) < self.released_by
    }

    fn after(self, check: SpaceCheck, now: Instant) -> Self {
        let released_by = match (self.newest.can_be_shortened, check.can_be_shortened) {
            (_, true) => Some(now + RELEASE_PATIENCE),
            // A removal that took long may have ended only just now.
            (true, false) => self.released_by.max(Some(now + RELEASE_PATIENCE / 2)),
            (false, false) => self.released_by,
        };
        Self { newest: check, checked_at: Some(now), released_by }
    }
}

/// A time in which the log has had no space and has written nothing.
#[derive(Debug, Clone, Copy)]
struct Standstill {
    since: Instant,
    durable: Option<u64>,
}

/// The health of one log; clones share it.
#[derive(Debug, Clone)]
pub struct LogHealth {
    log: Log,
    flushes: Flushes,
    clock: Clock,
    standstill: Arc<Mutex<Option<Standstill>>>,
    space: Arc<SpaceReports>,
    /// Those of the node's other log, if it is on the same disk.
    other_space: Arc<OnceLock<Arc<SpaceReports>>>,
}

impl LogHealth {
    pub(crate) fn new(log: Log, flushes: Flushes, clock: Clock) -> Self {
        let (standstill, space, other_space) = Default::default();
        Self { log, flushes, clock, standstill, space, other_space }
    }

    /// Declares that both logs are on one disk: each frees space for the other. Only the first call has an effect.
    pub fn share_disk_with(&self, other: &Self) {
        self.other_space.get_or_init(|| Arc::clone(&other.space));
        other.other_space.get_or_init(|| Arc::clone(&self.space));
    }

    /// What keeps the log from being written, if anything does.
    #[must_use]
    pub fn trouble(&self) -> Option<DiskTrouble> {
        match self.flush_pending() >= FLUSH_PATIENCE {
            true => Some(DiskTrouble::Stalled),
            false => self.lacks(),
        }
    }

    /// What the log waits for before it can write, but for a flush.
    pub(crate) fn lacks(&self) -> Option<DiskTrouble> {
        let mut standstill = self.standstill.lock();
        let LogState::DiskFull(fault) = self.log.state() else {
            *standstill = None;
            return None;
        };
        if let Some(lack) = fault.lack() {
            return Some(DiskTrouble::Lacking { lack });
        }
        let (now, durable) = (self.clock.now(), self.log.durable());
        standstill.take_if(|standstill| standstill.durable != durable);
        let Standstill { since, .. } = *standstill.get_or_insert_with(|| {
            self.on_this_disk().for_each(|space| space.wanted.notify_one());
            Standstill { since: now, durable }
        });
        let is_waited_for = now < since + SHORTENING_PATIENCE
            && self.on_this_disk().any(|space| space.outlook().may_free_space(since, now));
        (!is_waited_for).then_some(DiskTrouble::Full)
    }

    fn on_this_disk(&self) -> impl Iterator<Item = &Arc<SpaceReports>> {
        std::iter::once(&self.space).chain(self.other_space.get())
    }

    /// Records a check of this log's space.
    pub(crate) fn report_space(&self, check: SpaceCheck) {
        let mut outlook = self.space.outlook.lock();
        *outlook = outlook.after(check, self.clock.now());
    }

    /// The newest check of the other log on this disk; the default if there is none.
    pub(crate) fn space_of_other_log(&self) -> SpaceCheck {
        self.other_space.get().map(|space| space.outlook().newest).unwrap_or_default()
    }

    /// Has this log checked before the next regular check.
    pub(crate) fn wake_upkeep(&self) {
        self.space.wanted.notify_one();
    }

    /// Returns when a log on this disk has run out of space, or after [`wake_upkeep`](Self::wake_upkeep). Cancel-safe; for
    /// one task.
    pub(crate) async fn space_is_wanted(&self) {
        self.space.wanted.notified().await;
    }

    /// For how long a flush of the log has been under way.
    pub(crate) fn flush_pending(&self) -> Duration {
        self.flushes.since().map_or(Duration::ZERO, |since| self.clock.since(since))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use futures::FutureExt;
    use quorate_storage::disk::SimulatedDisk;
    use quorate_storage::{LogOptions, Record, RecordKind, Step, Writer};
    use tokio::time::advance;

    use super::*;

    const NOTHING: SpaceCheck =
        SpaceCheck { needed: 0, snapshot_bytes: 0, is_full: true, can_be_shortened: false };
    const SOMETHING: SpaceCheck = SpaceCheck { can_be_shortened: true, ..NOTHING };
    const SEGMENT_BYTES: usize = 4_096;

    struct Fixture {
        disk: SimulatedDisk,
        writer: Writer,
        health: LogHealth,
    }

    impl Fixture {
        fn new() -> Self {
            let disk = SimulatedDisk::new();
            let options =
                LogOptions { segment_bytes: SEGMENT_BYTES as u64, ..LogOptions::new(1, 2) };
            let (log, writer, _) =
                Log::open(Arc::new(disk.clone()), Path::new("log"), options).unwrap();
            Self { disk, writer, health: LogHealth::new(log, Flushes::default(), Clock::system()) }
        }

        /// Appends an entry for which there is no space.
        fn fill(&mut self) {
            self.disk.set_full(true);
            let (index, payload) = (self.health.log.next_index(), vec![1; 2 * SEGMENT_BYTES]);
            let record = Record {
                kind: RecordKind::Commands,
                index,
                term: 1,
                payload: Bytes::from(payload),
            };
            self.health.log.append(vec![record], Box::new(drop)).unwrap();
            assert!(matches!(self.writer.step(None), Step::Full(_)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_is_full_only_once_a_later_check_finds_nothing_to_remove() {
        let mut log = Fixture::new();
        log.health.report_space(NOTHING);
        advance(Duration::from_millis(400)).await;
        log.fill();
        assert_eq!(log.health.lacks(), None, "segments may have been sealed since the check");
        assert!(log.health.space_is_wanted().now_or_never().is_some());
        log.health.report_space(NOTHING);
        assert_eq!(log.health.lacks(), Some(DiskTrouble::Full));
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_is_not_full_between_the_last_purge_and_the_next_try_of_its_writer() {
        let mut log = Fixture::new();
        log.fill();
        assert_eq!(log.health.lacks(), None);
        log.health.report_space(SOMETHING);
        advance(Duration::from_millis(50)).await;
        log.health.report_space(NOTHING);
        assert_eq!(log.health.lacks(), None);
        advance(RELEASE_PATIENCE).await;
        assert_eq!(log.health.lacks(), Some(DiskTrouble::Full));
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_waits_for_the_other_one_on_its_disk_but_not_for_ever() {
        let (mut log, other) = (Fixture::new(), Fixture::new());
        log.health.share_disk_with(&other.health);
        log.fill();
        for _ in 0..SHORTENING_PATIENCE.as_secs() {
            assert_eq!(log.health.lacks(), None);
            advance(Duration::from_secs(1)).await;
            log.health.report_space(NOTHING);
            other.health.report_space(SOMETHING);
        }
        assert!(other.health.space_is_wanted().now_or_never().is_some());
        assert_eq!(other.health.space_of_other_log(), NOTHING);
        assert_eq!(log.health.lacks(), Some(DiskTrouble::Full));
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_that_is_written_between_two_looks_is_not_full() {
        let mut log = Fixture::new();
        for _ in 0..2 * SHORTENING_PATIENCE.as_secs() {
            log.fill();
            log.health.report_space(SOMETHING);
            assert_eq!(log.health.lacks(), None);
            advance(Duration::from_secs(1)).await;
            log.disk.set_full(false);
            assert!(matches!(log.writer.step(None), Step::Flushed { .. }));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_is_not_full_while_a_slow_disk_removes_what_was_found() {
        let mut log = Fixture::new();
        log.fill();
        assert_eq!(log.health.lacks(), None);
        log.health.report_space(SOMETHING);
        advance(3 * RELEASE_PATIENCE).await;
        assert_eq!(log.health.lacks(), None);
        log.health.report_space(NOTHING);
        assert_eq!(log.health.lacks(), None, "the writer has not tried again yet");
        advance(RELEASE_PATIENCE).await;
        assert_eq!(log.health.lacks(), Some(DiskTrouble::Full));
    }
}
