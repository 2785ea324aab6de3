//! The public interface of the log.
//!
//! [`Log`] is a handle that can be cloned. It never writes to disk: changes are queued in order,
//! are readable at once, and are made durable by the one [`crate::Writer`], whose `step` runs on a
//! separate thread.

use std::ops::Range;

use bytes::Bytes;
use parking_lot::MutexGuard;

use crate::damage::Poisoned;
use crate::disk::DiskFault;
use crate::error::{LogError, ReadError};
use crate::log::hard_state::STATE_BYTES_MAX;
use crate::log::log_state::{
    Completion, LogState, Queued, SealListener, SegmentSummary, SharedLog, SnapshotRoom, State,
    Work,
};
use crate::log::manifest::{Bound, Manifest};
use crate::log::read_span::ReadSpan;
use crate::log::rotation::SegmentPreallocator;
use crate::log::visible::End;
use crate::record::{Frame, NumberedState, PAYLOAD_BYTES_MAX, Record, RecordKind, chain_seed};
use crate::segment::{Located, file_name};

/// A handle to the log; clones are the same log.
#[derive(Debug, Clone)]
pub struct Log {
    pub(crate) shared: SharedLog,
}

impl Log {
    /// Appends entries with consecutive indices that follow the last one. Readable when this
    /// returns; `done` runs when all of them are durable. Either all are accepted or none.
    pub fn append(&self, records: Vec<Record>, done: Completion) -> Result<(), LogError> {
        let mut state = self.shared.lock();
        let bytes = records.iter().map(Record::disk_bytes).sum();
        state.admit(bytes, &self.shared.options)?;
        check_entries(&state.visible.end, &records)?;
        let State { visible, queue, .. } = &mut *state;
        let epoch = visible.epoch();
        let mut done = Some(done);
        let mut left = records.len();
        if records.is_empty() {
            queue.push(Queued { work: Work::Nothing, epoch, done: done.take() });
        }
        for record in records {
            let frame = Frame::new(record.clone(), visible.end.chain);
            visible.push(record, frame.chain(), self.shared.options.tail_bytes_max);
            left -= 1;
            let done = if left == 0 { done.take() } else { None };
            queue.push(Queued { work: Work::Frame(frame), epoch, done });
        }
        drop(state);
        self.shared.work.notify_all();
        Ok(())
    }

    /// Saves the newest hard state (at most [`STATE_BYTES_MAX`]) in the same order as entries.
    pub fn save_hard_state(&self, hard_state: Bytes, done: Completion) -> Result<(), LogError> {
        let (bytes, bytes_max) = (hard_state.len(), STATE_BYTES_MAX);
        if bytes > bytes_max {
            return Err(LogError::PayloadTooLarge { bytes, bytes_max });
        }
        let mut state = self.shared.lock();
        state.admit(bytes, &self.shared.options)?;
        let number = state.hard_state.as_ref().map_or(0, |newest| newest.number) + 1;
        state.hard_state = Some(NumberedState { number, state: hard_state.clone() });
        let record =
            Record { kind: RecordKind::HardState, index: number, term: 0, payload: hard_state };
        self.queue_mark(state, record, done);
        Ok(())
    }

    /// The newest hard state given to [`Self::save_hard_state`], in this process or before.
    pub fn hard_state(&self) -> Option<Bytes> {
        self.shared.lock().hard_state.as_ref().map(|newest| newest.state.clone())
    }

    /// Removes every entry after `last_kept`; `None` removes all. Purged entries cannot be removed.
    /// Readers see the change at once; `done` runs when a crash cannot bring the entries back.
    pub fn truncate_after(&self, last_kept: Option<u64>, done: Completion) -> Result<(), LogError> {
        let mut state = self.shared.lock();
        state.admit(0, &self.shared.options)?;
        let visible = &state.visible;
        let (first, next) = (visible.first_index(), visible.end.next_index);
        let next_index = last_kept.map_or(first, |index| index.saturating_add(1));
        if next_index < first || next_index > next {
            let index = last_kept.unwrap_or(0);
            return Err(LogError::OutsideOfLog { index, first, next });
        }
        if next_index == next {
            let epoch = visible.epoch();
            state.queue.push(Queued { work: Work::Nothing, epoch, done: Some(done) });
            drop(state);
            self.shared.work.notify_all();
            return Ok(());
        }
        let end = match next_index.checked_sub(1) {
            None => {
                End { next_index, last_term: 0, chain: chain_seed(self.shared.options.cluster_id) }
            }
            Some(last) => {
                let last_term = visible.term_at(last).ok_or_else(|| visible.outside(last))?;
                let chain = match visible.chain_in_memory(last) {
                    Some(chain) => chain,
                    // Rare (a conflict that reaches far back), so readers may wait for it.
                    None => self.entry_on_disk(&state, last)?.chain(),
                };
                End { next_index, last_term, chain }
            }
        };
        state.visible.truncate(end);
        let payload = Bytes::copy_from_slice(&end.chain.to_le_bytes());
        let (kind, index, term) = (RecordKind::Truncate, next_index, end.last_term);
        self.queue_mark(state, Record { kind, index, term, payload }, done);
        Ok(())
    }

    /// Drops the whole log and starts after `index`, where a snapshot that is already durable ends.
    /// `index` may be past the log's end or below it.
    pub fn reset_to(
        &self,
        index: u64,
        term: u64,
        chain: u64,
        done: Completion,
    ) -> Result<(), LogError> {
        let mut state = self.shared.lock();
        state.admit(0, &self.shared.options)?;
        let bound = Bound { index, term, chain };
        state.visible.reset(bound);
        let epoch = state.visible.epoch();
        state.queue.push(Queued { work: Work::Reset(bound), epoch, done: Some(done) });
        drop(state);
        self.shared.work.notify_all();
        Ok(())
    }

    /// Removes entries up to and including `upto`, which must be durable. Whole segments below it
    /// are removed from disk. Blocks for the flush of the purge point; has no effect if `upto` is
    /// already purged.
    pub fn purge(&self, upto: u64) -> Result<(), LogError> {
        // Read before the lock is taken, since appends wait for that lock.
        let chain_there = self.chain_at(upto);
        let mut manifest = self.shared.manifest.lock();
        let (bound, first_segment) = {
            let state = self.shared.lock();
            if let LogState::Poisoned(poisoned) = &state.health {
                return Err(poisoned.clone().into());
            }
            let visible = &state.visible;
            if visible.purged.is_some_and(|bound| bound.index >= upto) {
                return Ok(());
            }
            if upto >= visible.durable_next {
                let next = visible.durable_next;
                return Err(LogError::OutsideOfLog {
                    index: upto,
                    first: visible.first_index(),
                    next,
                });
            }
            let term = visible.term_at(upto).ok_or_else(|| visible.outside(upto))?;
            let chain = match visible.chain_in_memory(upto) {
                Some(chain) => chain,
                None => chain_there?,
            };
            // A segment that was created when the log ended at or before `upto` holds every later
            // entry, or one of its successors does.
            let kept = state.segments.values().rev().map(|segment| &segment.summary);
            let first = kept.into_iter().find(|summary| summary.first_index <= upto + 1);
            (Bound { index: upto, term, chain }, first.map(|summary| summary.id))
        };
        let Some(current) = manifest.current() else { return Err(LogError::Closed) };
        let first_segment = first_segment.unwrap_or(current.first_segment);
        let changed = current.with_purged(first_segment, bound);
        manifest.save(changed).map_err(|fault| self.not_saved(fault))?;
        let removed = {
            let mut state = self.shared.lock();
            if state.visible.purged.is_none_or(|purged| purged.index < upto) {
                state.visible.purge(bound);
            }
            state.files.forget_before(first_segment);
            let kept = state.segments.split_off(&first_segment);
            std::mem::replace(&mut state.segments, kept)
        };
        // The purge is done; a file that cannot be removed now is removed at the next opening.
        for id in removed.into_keys() {
            if let Err(fault) = self.shared.folder.remove(&file_name(id)) {
                tracing::warn!(segment = id, %fault, "a purged segment could not be removed");
            }
        }
        Ok(())
    }

    /// The entries of `range` that exist, at most about `bytes_max` bytes, at least one.
    ///
    /// Fails when the range's start is outside of the log; an empty range returns nothing.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Record>, ReadError> {
        let mut records = Vec::new();
        let mut bytes_left = bytes_max;
        let mut at = range.start;
        while at < range.end && (bytes_left > 0 || records.is_empty()) {
            let piece = {
                let state = self.shared.lock();
                let visible = &state.visible;
                if at < visible.first_index() || at >= visible.end.next_index {
                    // Only the start must exist; the result ends where the log ends.
                    return if records.is_empty() { Err(visible.outside(at)) } else { Ok(records) };
                }
                if at >= visible.tail_first() {
                    visible.read_tail(at, range.end, &mut bytes_left, &mut records);
                    return Ok(records);
                }
                ReadSpan::find(&state, at, range.end.min(visible.tail_first()))?
            };
            let walked = piece.walk(at, bytes_left, |located| {
                let bytes = located.record.disk_bytes();
                if bytes > bytes_left && !records.is_empty() {
                    bytes_left = 0;
                    return false;
                }
                bytes_left = bytes_left.saturating_sub(bytes);
                records.push(located.record);
                bytes_left > 0
            });
            if !was_purged(&walked) {
                walked?;
                at = piece.end;
            }
        }
        Ok(records)
    }

    /// As [`Self::read`], with the chain before the first returned entry, by which a receiver can
    /// verify that the entries belong to this log.
    pub fn read_chained(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<(u64, Vec<Record>), ReadError> {
        let chain = match range.start.checked_sub(1) {
            Some(before) => self.chain_at(before)?,
            None => chain_seed(self.shared.options.cluster_id),
        };
        Ok((chain, self.read(range, bytes_max)?))
    }

    /// Whether the entries from `index` on can be read without the disk at the moment.
    #[must_use]
    pub fn is_in_memory(&self, index: u64) -> bool {
        index >= self.shared.lock().visible.tail_first()
    }

    /// The term of an entry, or of the last purged one.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.shared.lock().visible.term_at(index)
    }

    /// The chain after an entry, or after the last purged one.
    pub fn chain_at(&self, index: u64) -> Result<u64, ReadError> {
        if let Some(chain) = self.shared.lock().visible.chain_in_memory(index) {
            return Ok(chain);
        }
        Ok(self.located(index)?.chain())
    }

    /// A durable entry as it is on disk, with its position.
    pub fn located(&self, index: u64) -> Result<Located, ReadError> {
        loop {
            let span = ReadSpan::find(&self.shared.lock(), index, index.saturating_add(1))?;
            let entry = span.entry(index);
            if !was_purged(&entry) {
                return entry;
            }
        }
    }

    /// The lowest index that can be read; in an empty log the next one.
    pub fn first_index(&self) -> u64 {
        self.shared.lock().visible.first_index()
    }

    /// The index that the next entry will have.
    pub fn next_index(&self) -> u64 {
        self.shared.lock().visible.end.next_index
    }

    /// Index and term of the last entry, or of the last purged one when the log is empty.
    pub fn last(&self) -> Option<(u64, u64)> {
        let state = self.shared.lock();
        let End { next_index, last_term, .. } = state.visible.end;
        next_index.checked_sub(1).map(|index| (index, last_term))
    }

    /// Index and term of the last purged entry.
    pub fn purged(&self) -> Option<(u64, u64)> {
        self.shared.lock().visible.purged.map(|bound| (bound.index, bound.term))
    }

    /// The highest index up to which everything in the log is flushed.
    pub fn durable(&self) -> Option<u64> {
        self.shared.lock().visible.durable_next.checked_sub(1)
    }

    /// Whether the log takes and flushes changes.
    pub fn state(&self) -> LogState {
        self.shared.lock().health.clone()
    }

    /// The poison, if there is one.
    pub fn poisoned(&self) -> Option<Poisoned> {
        match &self.shared.lock().health {
            LogState::Poisoned(poisoned) => Some(poisoned.clone()),
            LogState::Writable | LogState::DiskFull(_) => None,
        }
    }

    /// Drops the durable entries from memory. Readers find them on disk, and later entries are cached as before.
    pub fn release_cache(&self) {
        self.shared.lock().visible.shrink(0);
    }

    /// Bytes queued for the writer.
    pub fn queued_bytes(&self) -> usize {
        self.shared.lock().queue.bytes
    }

    /// The segments on disk, oldest first; the last one is active.
    pub fn segments(&self) -> Vec<SegmentSummary> {
        self.shared.lock().segments.values().map(|segment| segment.summary.clone()).collect()
    }

    /// Sets the listener for sealed segments; replaces an earlier one.
    pub fn on_seal(&self, listener: SealListener) {
        *self.shared.on_seal.lock() = Some(listener);
    }

    /// Clears the doubts that opening recorded, once they are resolved (the log has reached a
    /// leader's commit index, or the node is the only one): later openings no longer report them.
    pub fn clear_doubts(&self) -> Result<(), LogError> {
        let mut manifest = self.shared.manifest.lock();
        let Some(current) = manifest.current() else { return Err(LogError::Closed) };
        manifest.save(current.without_doubts()).map_err(|fault| self.not_saved(fault))
    }

    /// Whether the end of the log is in doubt, and an operator has accepted the loss.
    pub fn is_loss_accepted(&self) -> bool {
        self.manifest().and_then(|manifest| manifest.cut).is_some_and(|cut| cut.is_accepted)
    }

    pub(crate) fn manifest(&self) -> Option<Manifest> {
        self.shared.manifest.lock().current()
    }

    /// Sets what the log leaves free, from now on. As long as a write would leave less, the log reports a
    /// full disk.
    pub fn leave_room(&self, room: Option<SnapshotRoom>) {
        self.shared.lock().room = room;
    }

    /// Stops counting [`SnapshotRoom::spare`] as free: those snapshots are about to be removed.
    pub fn forget_spare_room(&self) {
        if let Some(room) = &mut self.shared.lock().room {
            room.spare = 0;
        }
    }

    /// Refuses further changes; the writer flushes what is queued and then returns
    /// [`crate::Step::Closed`].
    pub fn close(&self) {
        self.shared.lock().closed = true;
        self.shared.work.notify_all();
        self.shared.ahead.notify_all();
    }

    /// Creates a worker for what the writer need not wait for; see [`SegmentPreallocator`].
    pub fn preallocator(&self) -> SegmentPreallocator {
        SegmentPreallocator::new(SharedLog::clone(&self.shared))
    }

    fn queue_mark(&self, mut state: MutexGuard<'_, State>, record: Record, done: Completion) {
        let epoch = state.visible.epoch();
        let work = Work::Frame(Frame::new(record, 0));
        state.queue.push(Queued { work, epoch, done: Some(done) });
        drop(state);
        self.shared.work.notify_all();
    }

    fn entry_on_disk(&self, state: &State, index: u64) -> Result<Located, ReadError> {
        ReadSpan::find(state, index, index + 1)?.entry(index)
    }

    /// The error for a manifest that could not be saved: poisons the log unless the cause is
    /// temporary.
    fn not_saved(&self, fault: DiskFault) -> LogError {
        if fault.may_pass() {
            LogError::DiskFull(fault)
        } else {
            LogError::Poisoned(self.shared.poison(fault))
        }
    }
}

/// Whether the entries were purged after they were located: the read has to be repeated.
fn was_purged<T>(read: &Result<T, ReadError>) -> bool {
    matches!(read, Err(ReadError::NoSegment { .. }))
}

fn check_entries(end: &End, records: &[Record]) -> Result<(), LogError> {
    let (mut next_index, mut last_term) = (end.next_index, end.last_term);
    for record in records {
        let (bytes, bytes_max) = (record.payload.len(), PAYLOAD_BYTES_MAX);
        if !record.kind.is_entry() {
            return Err(LogError::NotAnEntry { kind: record.kind });
        }
        if bytes > bytes_max {
            return Err(LogError::PayloadTooLarge { bytes, bytes_max });
        }
        if record.index != next_index {
            return Err(LogError::NotConsecutive { expected: next_index, found: record.index });
        }
        if record.term < last_term {
            let Record { index, term: found, .. } = *record;
            return Err(LogError::TermWentBack { index, last: last_term, found });
        }
        (next_index, last_term) = (next_index + 1, record.term);
    }
    Ok(())
}
