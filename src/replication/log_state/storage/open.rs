//! Opens the files of a log state: the log and the snapshots, and the threads that write the log.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::Tail;
use quorate_storage::snapshot::{Catalogue, Owner};
use quorate_storage::{
    Disk, Log, LogOptions, OpenReport, Preparation, SegmentPreallocator, Step, Writer, shorten,
};

use crate::log_state::error::StorageError;
use crate::log_state::replay::outline;
use crate::log_state::snapshots::log_quarantined;
use crate::log_state::storage::measured_disk::{Flushes, MeasuredDisk};
use quorate_runtime::supervisor::{Exit, ExitCode, Next, StopSignal, Supervisor, Waiting};
use quorate_runtime::telemetry::event;

/// How long the log writer waits for work before it checks whether to stop.
const WRITER_WAIT: Duration = Duration::from_millis(100);
/// Idle time before a durable mark on a slow disk, in flushes and at most: a client's next write arrives after the
/// followers' flush, and would wait for that of the mark.
const FLUSHES_BEFORE_MARK: u32 = 2;
const MARK_AFTER_MAX: Duration = Duration::from_secs(1);
/// How long the writer pauses while the disk is full.
const FULL_PAUSE: Duration = Duration::from_millis(50);
/// Where the writer may not wait: the interval at which it first checks for work, the longest one, as it grows while
/// there is none, and the checks without any before it flushes the pending mark.
const IDLE_PAUSE: Duration = Duration::from_millis(1);
const IDLE_PAUSE_MAX: Duration = Duration::from_millis(8);
const IDLE_STEPS_BEFORE_MARK: u32 = 6;
/// Where the preallocator may not wait: the interval at which it checks for work.
const PREPARE_PAUSE: Duration = Duration::from_millis(20);
/// How long the preallocator pauses while the disk is full: the writer has priority.
const PREPARE_AGAIN: Duration = Duration::from_millis(500);

/// With less free space than this many segments take, a log is purged before it is opened.
const SEGMENTS_FREE_MIN: u64 = 4;

/// Where and how the files of a log state are opened.
#[derive(Debug, Clone)]
pub(crate) struct StorageOptions {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    /// The log that the files must belong to.
    pub(crate) owner: Owner,
    /// Length of a log segment.
    pub(crate) segment_bytes: u64,
    /// The log has had an entry: an empty one is a lost one.
    pub(crate) has_begun: bool,
}

impl StorageOptions {
    pub(crate) fn log_options(&self) -> LogOptions {
        let mut options = LogOptions::new(self.owner.cluster_id, self.owner.lineage);
        options.segment_bytes = self.segment_bytes;
        options
    }

    /// Purges what a snapshot covers if the start may not find the space that it needs: otherwise only a running node
    /// purges. Reads the whole log.
    pub(crate) fn make_room(&self) {
        let (log_dir, snapshot_dir) = (self.dir.join("log"), self.dir.join("snapshots"));
        let needed = SEGMENTS_FREE_MIN * self.segment_bytes;
        if self.disk.free_bytes(&log_dir).is_ok_and(|free| free < needed)
            && let Some(upto) = shorten(&self.disk, &log_dir, &snapshot_dir, self.log_options())
        {
            tracing::info!(
                event = event::LOG_PURGED,
                upto,
                "the log was purged to free enough disk space to start"
            );
        }
    }

    /// Removes the outline and all snapshots but the newest intact one, for the next attempt to open the log on a full disk.
    fn keep_one_snapshot(&self) {
        outline::remove_files(&*self.disk, &self.dir);
        let dir = self.dir.join("snapshots");
        // If this fails, the start waits for other space.
        let Ok((catalogue, damaged)) =
            Catalogue::open(Arc::clone(&self.disk), &dir, Some(self.owner))
        else {
            return;
        };
        log_quarantined(&damaged);
        if catalogue.list().len() > 1
            && let Ok((_, damaged)) = catalogue.prune(1)
        {
            log_quarantined(&damaged);
        }
    }
}

/// The open files of a log state.
#[derive(Debug)]
pub(crate) struct ReplicaStorage {
    pub(crate) log: Log,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) owner: Owner,
    /// The end of the log was damaged and cut.
    pub(crate) cut: bool,
    /// The newest vote may be lost; only with [`Vote::OfNoConsequence`].
    pub(crate) is_vote_unproven: bool,
    /// The log has no entry.
    pub(crate) is_empty: bool,
    /// The flushes of the log.
    pub(crate) flushes: Flushes,
}

/// Whether others rely on the newest vote in the log: that its node does not vote twice in a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Vote {
    /// They do: without it the log is not opened.
    Counts,
    /// There is no other voter, or the node does not vote.
    OfNoConsequence,
}

impl ReplicaStorage {
    /// Opens log and snapshots, and starts the threads that write in the group `supervisor`.
    pub(crate) async fn open(
        options: &StorageOptions,
        supervisor: &Supervisor,
    ) -> Result<Self, StorageError> {
        Self::open_with(options, Vote::Counts, None, supervisor).await
    }

    /// As [`open`](Self::open), where the newest vote may be of no consequence, and an entry may be
    /// [known to be flushed](LogOptions::known_flushed).
    pub(crate) async fn open_with(
        options: &StorageOptions,
        vote: Vote,
        known_flushed: Option<u64>,
        supervisor: &Supervisor,
    ) -> Result<Self, StorageError> {
        let StorageOptions { dir, owner, has_begun, .. } = options;
        let disk = Arc::clone(&options.disk);
        // Reads the log and flushes the carried-over tail: too slow for a runtime thread.
        let flushes = Flushes::default();
        let log_disk = MeasuredDisk::new(Arc::clone(&disk), flushes.clone());
        let measured = StorageOptions { disk: Arc::new(log_disk), ..options.clone() };
        let open_log = move || {
            measured.make_room();
            let log_options = LogOptions { known_flushed, ..measured.log_options() };
            let log_dir = measured.dir.join("log");
            let opened = Log::open(Arc::clone(&measured.disk), &log_dir, log_options);
            opened.map_err(StorageError::from).inspect_err(|error| {
                if error.is_disk_full() {
                    measured.keep_one_snapshot();
                }
            })
        };
        let opened = supervisor.blocking("log open", open_log).await;
        let (log, writer, report) = opened.map_err(|_| StorageError::Stopped)??;
        log_report(&report, dir);
        let is_vote_unproven = !report.hard_state_proven;
        if is_vote_unproven && vote == Vote::Counts {
            return Err(StorageError::VoteUnproven { dir: dir.clone() });
        }
        let is_empty = log.last().is_none();
        if *has_begun && is_empty {
            return Err(StorageError::LogMissing { dir: dir.clone() });
        }
        let (catalogue, quarantined) = Catalogue::open(disk, &dir.join("snapshots"), Some(*owner))?;
        log_quarantined(&quarantined);
        let mut driver = WriterDriver::new(writer, flushes.clone(), supervisor.clone());
        let write = move |stop: &StopSignal, waiting| driver.step(stop, waiting);
        supervisor.spawn_steps("log writer", write)?;
        let mut preallocator = log.preallocator();
        let prepare = move |stop: &StopSignal, waiting| prepare(&mut preallocator, stop, waiting);
        supervisor.spawn_steps("log preallocator", prepare)?;
        let cut = matches!(report.tail, Tail::Cut(_));
        let catalogue = Arc::new(catalogue);
        Ok(Self { log, catalogue, owner: *owner, cut, is_vote_unproven, is_empty, flushes })
    }
}

fn log_report(report: &OpenReport, dir: &Path) {
    tracing::info!(
        event = event::LOG_OPENED,
        dir = %dir.display(),
        records = report.records,
        bytes = report.bytes,
        segments = report.segments,
        "the log is open"
    );
    if let Some(torn) = &report.torn {
        tracing::warn!(
            event = event::LOG_TAIL_CUT,
            from_index = torn.from_index,
            segment = torn.segment,
            offset = torn.offset,
            "the last write to the log was torn, as by a power failure, and was truncated"
        );
    }
    if let Tail::Cut(cut) = &report.tail {
        tracing::warn!(
            event = event::LOG_END_DAMAGED,
            from_index = cut.from_index,
            segment = cut.segment,
            offset = cut.offset,
            "the end of the log was damaged after the last entry known to be durable, and was truncated"
        );
    }
}

/// The writer's work: group after group until the log is closed, or nothing can be flushed. A stop
/// without a close, as after a failed start, ends it between two groups.
#[derive(Debug)]
pub(crate) struct WriterDriver {
    writer: Writer,
    flushes: Flushes,
    supervisor: Supervisor,
    is_full: bool,
    /// Consecutive steps that found nothing to do and were not allowed to wait.
    idle: u32,
    /// A group is written and not flushed: only where the writer may not wait, so that simulated
    /// time passes between the two.
    is_written: bool,
}

impl WriterDriver {
    pub(crate) fn new(writer: Writer, flushes: Flushes, supervisor: Supervisor) -> Self {
        Self { writer, flushes, supervisor, is_full: false, idle: 0, is_written: false }
    }

    pub(crate) fn step(&mut self, stop: &StopSignal, waiting: Waiting) -> Next {
        let was_written = std::mem::take(&mut self.is_written);
        if waiting == Waiting::Forbidden && !was_written && self.writer.write_ahead() {
            self.is_written = true;
            return Next::Again;
        }
        let mark_after = (self.flushes.usual() * FLUSHES_BEFORE_MARK).min(MARK_AFTER_MAX);
        self.writer.delay_marks(mark_after);
        let wait = (waiting == Waiting::Allowed).then_some(WRITER_WAIT.max(mark_after));
        let mut step = self.writer.step(wait);
        if let (Step::Idle { mark_owed }, Waiting::Forbidden) = (&step, waiting) {
            self.idle += 1;
            if *mark_owed && self.idle >= IDLE_STEPS_BEFORE_MARK {
                step = self.writer.flush_mark();
            }
        } else {
            self.idle = 0;
        }
        match step {
            Step::Idle { .. } | Step::Full(_) if stop.is_stopped() => Next::Done,
            Step::Idle { .. } => {
                Next::Idle(IDLE_PAUSE.saturating_mul(1 + self.idle / 2).min(IDLE_PAUSE_MAX))
            }
            Step::Flushed { .. } => {
                if std::mem::take(&mut self.is_full) {
                    tracing::info!(event = event::DISK_RECOVERED, "the disk has space again");
                }
                // The flush has already taken its time.
                if was_written { Next::Pause(Duration::ZERO) } else { Next::Again }
            }
            Step::Marked => Next::Again,
            Step::Full(fault) => {
                if !std::mem::replace(&mut self.is_full, true) {
                    match fault.lack() {
                        None => {
                            tracing::warn!(event = event::DISK_FULL, %fault, "the disk is full")
                        }
                        Some(lack) => {
                            tracing::warn!(event = event::PROCESS_LACKS, %fault, "{lack}");
                        }
                    }
                }
                Next::Pause(FULL_PAUSE)
            }
            Step::Poisoned(poisoned) if self.is_full && poisoned.fault.is_full() => {
                // Closed before there was space: the waiting appends were never acknowledged.
                tracing::warn!(event = event::DISK_FULL, %poisoned, "closed with a full disk");
                Next::Done
            }
            Step::Poisoned(poisoned) => {
                let is_deleted = poisoned.fault.kind == ErrorKind::NotFound;
                let (code, reason) = if is_deleted {
                    let text = format!("the node's files were deleted while it ran: {poisoned}");
                    (ExitCode::DAMAGED, text)
                } else {
                    (ExitCode::POISONED, poisoned.to_string())
                };
                // The exit is requested before the waiting appends are informed: there may be no
                // receiver any more.
                self.supervisor.request_exit(Exit { code, reason });
                tracing::error!(event = event::STORAGE_POISONED, %poisoned, "a flush failed");
                Next::Done
            }
            Step::Closed => Next::Done,
        }
    }
}

/// The preallocator's work. The writer finds and reports errors of the disk.
fn prepare(preallocator: &mut SegmentPreallocator, stop: &StopSignal, waiting: Waiting) -> Next {
    match preallocator.step((waiting == Waiting::Allowed).then_some(WRITER_WAIT)) {
        Preparation::Idle | Preparation::Full(_) if stop.is_stopped() => Next::Done,
        Preparation::Idle => Next::Idle(PREPARE_PAUSE),
        Preparation::Prepared { .. } | Preparation::FooterFlushed { .. } => Next::Again,
        Preparation::Full(_) => Next::Pause(PREPARE_AGAIN),
        Preparation::Poisoned(_) | Preparation::Closed => Next::Done,
    }
}
