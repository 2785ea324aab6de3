//! State of an open log, behind one lock.
//!
//! [`Visible`] is the log as readers see it; [`Queue`] holds the changes that the writer has not
//! taken yet. The writer reports flushed entries through [`Visible::written`].

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::damage::Poisoned;
use crate::disk::{DiskFault, DiskOperation, Folder, NamedFile};
use crate::error::{LogError, ReadError};
use crate::log::manifest::{Bound, ManifestFile};
use crate::log::open_files::OpenFiles;
use crate::log::options::LogOptions;
use crate::log::visible::Visible;
use crate::record::{Frame, NumberedState, RecordKind};

/// Runs once on the writer's thread: with `Ok` when the change is durable, with the error when it
/// never will be. Completions run in the order of the calls; they must not block.
pub type Completion = Box<dyn FnOnce(Result<(), Poisoned>) + Send>;

/// Whether the log accepts and flushes changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogState {
    /// Yes.
    Writable,
    /// The disk is full, or the process lacks a resource, such as descriptors
    /// ([`DiskFault::lack`]). Queued changes stay queued, unacknowledged, and are retried; further
    /// calls are queued up to the queue's limit, so nothing is lost if the user stops appending.
    DiskFull(DiskFault),
    /// No, and never again in this process.
    Poisoned(Poisoned),
}

/// A segment file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentSummary {
    /// Its id: consecutive, never reused.
    pub id: u64,
    /// Its file.
    pub path: PathBuf,
    /// The log's next index when the segment was created.
    pub first_index: u64,
    /// The log's next index at its end; for the active segment so far.
    pub next_index: u64,
    /// Written bytes.
    pub bytes: u64,
    /// Whether it will never change again.
    pub sealed: bool,
}

/// Space that a log leaves free: the next snapshot needs it, and without one the log cannot be shortened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotRoom {
    /// The last entry that the newest snapshot covers. The next one may have to hold all that the log
    /// has after it.
    pub covered: Option<u64>,
    /// Bytes that the next snapshot takes besides: as much as the newest one.
    pub snapshot_bytes: u64,
    /// Bytes of older snapshots that the next one may replace; they count as free.
    pub spare: u64,
    /// Bytes to leave free for others when a whole segment is reserved.
    pub margin: u64,
    /// The disk has little space: even a write into a reserved segment is checked.
    pub is_short: bool,
}

/// A [`SnapshotRoom`], and the bytes of the segments that count for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) room: SnapshotRoom,
    /// Segments that reach past the newest snapshot.
    grown: u64,
    /// Sealed segments that the newest snapshot covers.
    pub(crate) purgeable: u64,
    /// All other segments.
    pub(crate) kept: u64,
}

impl Demand {
    /// Space that must be free before a segment of this length is reserved.
    pub(crate) fn for_segment(&self, segment_bytes: u64) -> u64 {
        let SnapshotRoom { snapshot_bytes, spare, margin, .. } = self.room;
        let parts = [segment_bytes, self.grown, snapshot_bytes.saturating_sub(spare), margin];
        parts.into_iter().fold(0, u64::saturating_add)
    }
}

/// Called for each segment that is sealed, on the writer's thread; must not block.
pub type SealListener = Arc<dyn Fn(&SegmentSummary) + Send + Sync>;

/// Shared between the handles and the writer.
pub(crate) struct Shared {
    pub(crate) folder: Folder,
    pub(crate) options: LogOptions,
    state: Mutex<State>,
    /// Notified when a change is queued, on poison and on close.
    pub(crate) work: Condvar,
    /// Locks are taken in the order `preallocated`, `manifest`, `state`.
    pub(crate) manifest: Mutex<ManifestFile>,
    pub(crate) on_seal: Mutex<Option<SealListener>>,
    /// Notified when there is work for the preallocator, on poison and on close.
    pub(crate) ahead: Condvar,
    /// The file of the next segment, if it has been created. The lock is held while that file is
    /// created, taken or replaced.
    preallocated: Mutex<Option<PreallocatedSegment>>,
}

/// The file of a future segment.
#[derive(Debug)]
pub(crate) struct PreallocatedSegment {
    pub(crate) id: u64,
    pub(crate) file: NamedFile,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl Shared {
    pub(crate) fn new(
        folder: Folder,
        options: LogOptions,
        state: State,
        manifest: ManifestFile,
    ) -> Self {
        Self {
            folder,
            options,
            state: Mutex::new(state),
            work: Condvar::new(),
            manifest: Mutex::new(manifest),
            on_seal: Mutex::new(None),
            ahead: Condvar::new(),
            preallocated: Mutex::new(None),
        }
    }

    /// A panic under the lock leaves no file registered; the next caller creates it again.
    pub(crate) fn lock_preallocated(&self) -> MutexGuard<'_, Option<PreallocatedSegment>> {
        self.preallocated.lock()
    }

    /// A panic while the lock was held leaves a state that is safe to read; the process ends on any
    /// panic of its threads anyway.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Checks that the disk has space for another segment, beside what has to stay free.
    ///
    /// # Errors
    /// A fault as of a full disk.
    pub(crate) fn check_room(&self) -> Result<(), DiskFault> {
        let Some(demand) = self.lock().demand() else { return Ok(()) };
        let needed = demand.for_segment(self.options.segment_bytes);
        let path = self.folder.path();
        match self.folder.disk().free_bytes(path) {
            Ok(free) if free < needed => {
                let full = std::io::Error::from(rustix::io::Errno::NOSPC);
                Err(DiskFault::new(DiskOperation::Allocate, path, &full))
            }
            // A disk that does not tell refuses when it is full.
            _ => Ok(()),
        }
    }

    /// Stops all acknowledgements. Later calls keep the first fault.
    pub(crate) fn poison(&self, fault: DiskFault) -> Poisoned {
        let mut state = self.lock();
        let poisoned = match &state.health {
            LogState::Poisoned(first) => first.clone(),
            _ => Poisoned { fault },
        };
        state.health = LogState::Poisoned(poisoned.clone());
        drop(state);
        self.work.notify_all();
        self.ahead.notify_all();
        poisoned
    }

    /// Flushes the active segment for a repair: what the writer has flushed at the same time counts only if this
    /// flush succeeds too.
    pub(crate) fn flush_for_repair(
        &self,
        flush: impl FnOnce() -> Result<(), DiskFault>,
    ) -> Result<(), DiskFault> {
        self.lock().repair_flushes = true;
        let flushed = flush();
        if let Err(fault) = &flushed
            && fault.is_failed_flush()
        {
            self.poison(fault.clone());
        }
        self.lock().repair_flushes = false;
        self.work.notify_all();
        flushed
    }

    /// Waits for the flush of a repair, if there is one.
    ///
    /// # Errors
    /// The fault if the log is poisoned.
    pub(crate) fn await_repair(&self) -> Result<(), DiskFault> {
        let mut state = self.lock();
        self.work.wait_while(&mut state, |state| {
            state.repair_flushes && !matches!(state.health, LogState::Poisoned(_))
        });
        match &state.health {
            LogState::Poisoned(poisoned) => Err(poisoned.fault.clone()),
            _ => Ok(()),
        }
    }
}

/// Everything behind the lock.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) visible: Visible,
    pub(crate) queue: Queue,
    pub(crate) segments: BTreeMap<u64, Segment>,
    pub(crate) files: Arc<OpenFiles>,
    pub(crate) hard_state: Option<NumberedState>,
    pub(crate) health: LogState,
    pub(crate) closed: bool,
    /// The newest segment whose file has been made ahead.
    pub(crate) preallocated: Option<u64>,
    /// A repair flushes the active segment. The system may tell it alone that writes of the writer are lost.
    pub(crate) repair_flushes: bool,
    /// What the log leaves free.
    pub(crate) room: Option<SnapshotRoom>,
}

impl State {
    /// Checks whether a change can be accepted, before it has any effect.
    pub(crate) fn admit(&self, bytes: usize, options: &LogOptions) -> Result<(), LogError> {
        if let LogState::Poisoned(poisoned) = &self.health {
            return Err(poisoned.clone().into());
        }
        if self.closed {
            return Err(LogError::Closed);
        }
        let (queued_bytes, queued_bytes_max) = (self.queue.bytes, options.queued_bytes_max);
        if queued_bytes > 0 && queued_bytes + bytes > queued_bytes_max {
            return Err(LogError::QueueFull { queued_bytes, queued_bytes_max });
        }
        Ok(())
    }
}

impl State {
    /// What the log has to leave free; none without [`SnapshotRoom`].
    pub(crate) fn demand(&self) -> Option<Demand> {
        // A reset removes every segment, and waits for the entries before it.
        let is_reset_queued =
            self.queue.items.iter().any(|item| matches!(item.work, Work::Reset(_)));
        let room = self.room.filter(|_| !is_reset_queued)?;
        let mut demand = Demand { room, grown: 0, purgeable: 0, kept: 0 };
        for Segment { summary, .. } in self.segments.values() {
            let is_covered =
                room.covered.is_some_and(|index| summary.next_index <= index.saturating_add(1));
            if !is_covered {
                demand.grown += summary.bytes;
            }
            match is_covered && summary.sealed {
                true => demand.purgeable += summary.bytes,
                false => demand.kept += summary.bytes,
            }
        }
        Some(demand)
    }

    /// The id of the segment after the active one.
    pub(crate) fn next_segment(&self) -> Option<u64> {
        self.segments.last_key_value().map(|(id, _)| id + 1)
    }

    /// The active segment is half full and the next file has not been made.
    pub(crate) fn is_preallocation_due(&self, options: &LogOptions) -> bool {
        let active = self.segments.last_key_value().map(|(_, segment)| &segment.summary);
        active.is_some_and(|active| active.bytes >= options.segment_bytes / 2)
            && self.next_segment() != self.preallocated
    }

    /// The oldest sealed segment whose footer may not be flushed yet.
    pub(crate) fn footer_pending(&self) -> Option<(u64, NamedFile)> {
        let footer_pending = |segment: &&Segment| segment.summary.sealed && !segment.footer_durable;
        let segment = self.segments.values().find(footer_pending)?;
        Some((segment.summary.id, segment.file.clone()?))
    }

    /// That footer is flushed.
    pub(crate) fn footer_durable(&mut self, id: u64) {
        if let Some(segment) = self.segments.get_mut(&id) {
            segment.footer_durable = true;
            segment.file = None;
        }
    }

    /// After a successful flush the disk is no longer full; a poisoned log stays poisoned.
    pub(crate) fn space_found(&mut self) {
        if let LogState::DiskFull(_) = self.health {
            self.health = LogState::Writable;
        }
    }
}

/// A segment file that readers may open records of.
#[derive(Debug)]
pub(crate) struct Segment {
    /// Kept open until the segment is completely flushed: the system might not report an earlier
    /// write error to a new handle. [`OpenFiles`] keeps some of the others open.
    pub(crate) file: Option<NamedFile>,
    pub(crate) summary: SegmentSummary,
    /// Sealed, and its footer has been flushed.
    pub(crate) footer_durable: bool,
}

/// A unit of work for the writer.
#[derive(Debug)]
pub(crate) enum Work {
    /// Only the completion: an append without entries.
    Nothing,
    /// A record to write.
    Frame(Frame),
    /// Start over after a snapshot.
    Reset(Bound),
}

/// Work, and the completion that waits for it.
pub(crate) struct Queued {
    pub(crate) work: Work,
    /// Epoch of [`Visible`] when it was queued.
    pub(crate) epoch: u64,
    pub(crate) done: Option<Completion>,
}

impl std::fmt::Debug for Queued {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queued").field("work", &self.work).finish_non_exhaustive()
    }
}

impl Queued {
    pub(crate) fn bytes(&self) -> usize {
        match &self.work {
            Work::Frame(frame) => frame.disk_bytes(),
            Work::Nothing | Work::Reset(_) => 0,
        }
    }

    /// The hard state that it stores, if any.
    pub(crate) fn hard_state(&self) -> Option<NumberedState> {
        match &self.work {
            Work::Frame(frame) if frame.kind == RecordKind::HardState => {
                Some(NumberedState { number: frame.index, state: frame.payload.clone() })
            }
            _ => None,
        }
    }
}

/// Changes that the writer has not taken.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub(crate) items: VecDeque<Queued>,
    pub(crate) bytes: usize,
}

impl Queue {
    pub(crate) fn push(&mut self, item: Queued) {
        self.bytes += item.bytes();
        self.items.push_back(item);
    }

    /// The next group: at most `bytes_max` bytes of frames, at least one item; a reset forms its
    /// own group.
    pub(crate) fn take_group(&mut self, bytes_max: usize) -> Vec<Queued> {
        let mut group: Vec<Queued> = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.items.front() {
            let is_reset = matches!(next.work, Work::Reset(_));
            bytes += next.bytes();
            if !group.is_empty() && (is_reset || bytes > bytes_max) {
                break;
            }
            group.extend(self.items.pop_front());
            if is_reset {
                break;
            }
        }
        self.bytes -= group.iter().map(Queued::bytes).sum::<usize>();
        group
    }
}

/// Access to a segment's records after the lock has been released.
#[derive(Debug, Clone)]
pub(crate) struct SegmentHandle {
    pub(crate) id: u64,
    /// Flushed bytes; nothing behind them is read.
    pub(crate) bytes: u64,
    /// Where the log itself holds the file open.
    file: Option<NamedFile>,
    files: Arc<OpenFiles>,
}

impl SegmentHandle {
    /// The file, opened if necessary. May block on the disk, so it must not be called under the
    /// log's lock.
    ///
    /// # Errors
    /// [`ReadError::NoSegment`] when the segment has been purged meanwhile.
    pub(crate) fn file(&self) -> Result<NamedFile, ReadError> {
        self.file.clone().map_or_else(|| self.files.get(self.id), Ok)
    }
}

impl State {
    pub(crate) fn segment(&self, id: u64) -> Result<SegmentHandle, ReadError> {
        let segment = self.segments.get(&id).ok_or(ReadError::NoSegment { segment: id })?;
        let (file, files) = (segment.file.clone(), Arc::clone(&self.files));
        Ok(SegmentHandle { id, bytes: segment.summary.bytes, file, files })
    }
}

pub(crate) type SharedLog = Arc<Shared>;

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;
    use std::sync::mpsc::{RecvTimeoutError, sync_channel};
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;
    use crate::disk::SimulatedDisk;
    use crate::{Disk, DiskOperation, Log, Record, RecordKind};

    #[test]
    fn a_group_counts_only_if_the_flush_of_a_repair_succeeds_too() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let options = LogOptions::new(1, 2);
        let (log, mut writer, _) = Log::open(disk, Path::new("log"), options).unwrap();
        let (sender, result) = sync_channel(1);
        let record = Record {
            kind: RecordKind::Commands,
            index: 0,
            term: 1,
            payload: Bytes::from_static(b"x"),
        };
        log.append(vec![record], Box::new(move |done| sender.send(done).unwrap())).unwrap();
        let fault = DiskFault {
            operation: DiskOperation::Sync,
            path: "log".into(),
            kind: io::ErrorKind::Other,
            code: None,
        };
        std::thread::scope(|scope| {
            let flushed = log.shared.flush_for_repair(|| {
                scope.spawn(|| drop(writer.step(None)));
                // The writer's own flush reports success.
                let early = result.recv_timeout(Duration::from_millis(50));
                assert_eq!(early.unwrap_err(), RecvTimeoutError::Timeout);
                assert_eq!(log.durable(), None);
                Err(fault.clone())
            });
            assert_eq!(flushed, Err(fault.clone()));
        });
        assert_eq!(result.recv().unwrap().unwrap_err().fault, fault);
        assert_eq!(log.durable(), None);
    }
}
