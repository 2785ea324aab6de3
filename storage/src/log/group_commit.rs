//! The one writer: takes a group of queued changes, writes it once, flushes it once, completes it
//! in order.
//!
//! | what fails | what follows |
//! |---|---|
//! | no space, before the flush | the write is undone, the group stays first in the queue, [`Step::Full`]; each later step retries |
//! | no descriptors, memory or permission, before the flush | the same, but only [`LACKING_TRIES_MAX`] times in a row |
//! | anything in the flush, any other error | poisoned: every waiting and every later call gets the error |

use std::time::Duration;

use crate::damage::Poisoned;
use crate::disk::{DiskFault, NamedFile};
use crate::format::{put, read_u64};
use crate::log::hard_state::HardStateFile;
use crate::log::log_state::{LogState, Queued, Segment, SegmentSummary, SharedLog, State, Work};
use crate::log::placement::{Placement, with_marks};
use crate::log::visible::End;
use crate::record::{
    DURABLE_MARK_BYTES, Frame, NumberedState, Position, RecordKind, write_durable_mark,
    write_shaped_mark,
};
use crate::segment::{ActiveSegment, WriteShape};

/// How often in a row a group is retried when the process lacks a resource other than space. At the
/// retry interval of a node's writer that takes half a minute.
pub const LACKING_TRIES_MAX: u32 = 200;

/// What a [`Writer::step`] did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing was queued. `mark_owed` means that the last group is flushed but not yet marked.
    Idle {
        /// Whether [`Writer::flush_mark`] would write.
        mark_owed: bool,
    },
    /// One group is durable and its completions have run.
    Flushed {
        /// Records in it, its own mark not counted.
        records: usize,
        /// Bytes written.
        bytes: usize,
    },
    /// A durable mark was flushed without a group.
    Marked,
    /// The disk is full, or the process lacks a resource ([`DiskFault::lack`]); the group waits.
    Full(DiskFault),
    /// Nothing will be flushed any more; every waiting call has got the error. The writer's thread
    /// may end: later calls of the log are refused, so none can wait.
    Poisoned(Poisoned),
    /// The log was closed and everything queued is flushed.
    Closed,
}

/// Owns the active segment. There is one per log.
#[derive(Debug)]
pub struct Writer {
    pub(super) shared: SharedLog,
    pub(super) active: ActiveSegment,
    /// The end of the log in the order of the file, which may lag behind what readers see.
    pub(super) end: End,
    /// The newest hard state in the file.
    pub(super) hard_state: Option<NumberedState>,
    hard_state_file: HardStateFile,
    /// The group that is being flushed, or that waits for space.
    pub(super) group: Vec<Queued>,
    /// Reused from group to group.
    pub(super) buffer: Vec<u8>,
    pub(super) mark_owed: bool,
    /// Idle time after which an owed mark is flushed.
    mark_after: Duration,
    /// Consecutive attempts that failed for lack of a resource.
    lacking: u32,
    /// Bytes of the groups since the log was opened.
    pub(super) written_bytes: u64,
}

/// What recovery hands to the writer.
#[derive(Debug)]
pub(crate) struct WriterStart {
    pub(crate) active: ActiveSegment,
    pub(crate) end: End,
    pub(crate) hard_state: Option<NumberedState>,
    pub(crate) hard_state_file: HardStateFile,
}

/// The next work of the writer.
enum Duty {
    Group(Vec<Queued>),
    Retry,
    Mark,
    Idle,
    Closed,
    Poisoned(Poisoned),
}

/// Why a group was not flushed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The group can be written again.
    Full(DiskFault),
    Fatal(DiskFault),
}

impl From<DiskFault> for Failure {
    fn from(fault: DiskFault) -> Self {
        if fault.may_pass() { Self::Full(fault) } else { Self::Fatal(fault) }
    }
}

impl Writer {
    pub(crate) fn new(shared: SharedLog, start: WriterStart) -> Self {
        let WriterStart { active, end, hard_state, hard_state_file } = start;
        Self {
            mark_after: shared.options.mark_after,
            shared,
            active,
            end,
            hard_state,
            hard_state_file,
            group: Vec::new(),
            buffer: Vec::new(),
            mark_owed: false,
            lacking: 0,
            written_bytes: 0,
        }
    }

    /// Writes, flushes and completes one group, waiting up to `wait` for it; `None` returns at once
    /// when nothing is queued. A durable mark that is owed is flushed after `mark_after` of waiting.
    pub fn step(&mut self, wait: Option<Duration>) -> Step {
        match self.next_duty(wait) {
            Duty::Group(group) => {
                self.group = group;
                self.flush_group()
            }
            Duty::Retry => self.flush_group(),
            Duty::Mark => self.flush_mark(),
            Duty::Idle => Step::Idle { mark_owed: self.mark_owed },
            Duty::Closed => Step::Closed,
            Duty::Poisoned(poisoned) => self.fail(poisoned),
        }
    }

    /// Sets the idle time before a mark, to no less than `mark_after`: on a slow disk the flush of a mark would delay
    /// the next group by as long as that takes itself.
    pub fn delay_marks(&mut self, idle: Duration) {
        self.mark_after = idle.max(self.shared.options.mark_after);
    }

    /// Takes the next group and writes it, neither flushed nor completed: the next step writes the
    /// same bytes again, flushes and completes them. For simulations, in which time passes between
    /// the two. Returns false when there is nothing to wait for: the queue is empty, or the group does
    /// not fit into the segment.
    pub fn write_ahead(&mut self) -> bool {
        if !self.group.is_empty() {
            return false;
        }
        let Duty::Group(group) = self.next_duty(None) else { return false };
        self.group = group;
        let bytes: usize = self.group.iter().map(Queued::bytes).sum();
        if bytes == 0 || self.is_over(bytes) {
            return false;
        }
        if self.group.iter().any(|item| item.hard_state().is_some()) {
            // Nothing of it may be in the log before the state is in its own file.
            return true;
        }
        self.encode_group();
        // The next step would fail as well.
        self.active.file().write(&self.buffer, self.active.end()).is_ok()
    }

    /// Flushes a durable mark if one is owed. `step` does so after `mark_after`; this is for
    /// callers with a clock of their own.
    pub fn flush_mark(&mut self) -> Step {
        if !self.mark_owed {
            return Step::Idle { mark_owed: false };
        }
        if let Some(poisoned) = self.poisoned() {
            return self.fail(poisoned);
        }
        // Even if this fails: the next group begins with a mark.
        self.mark_owed = false;
        self.buffer.clear();
        write_durable_mark(&mut self.buffer, self.end.next_index, self.active.place(0));
        match self.append_buffer(1) {
            Ok(()) => {
                let mut state = self.shared.lock();
                if let Some(segment) = state.segments.get_mut(&self.active.header().segment) {
                    segment.summary.bytes = self.active.end();
                }
                Step::Marked
            }
            Err(Failure::Full(fault)) => Step::Full(fault),
            Err(Failure::Fatal(fault)) => {
                let poisoned = self.shared.poison(fault);
                self.fail(poisoned)
            }
        }
    }

    fn poisoned(&self) -> Option<Poisoned> {
        match &self.shared.lock().health {
            LogState::Poisoned(poisoned) => Some(poisoned.clone()),
            LogState::Writable | LogState::DiskFull(_) => None,
        }
    }

    fn next_duty(&self, wait: Option<Duration>) -> Duty {
        let options = &self.shared.options;
        let retrying = !self.group.is_empty();
        let patience = match wait {
            None => Duration::ZERO,
            Some(wait) if retrying => wait.min(options.full_retry_after),
            Some(wait) if self.mark_owed => wait.min(self.mark_after),
            Some(wait) => wait,
        };
        let mut state = self.shared.lock();
        let is_idle = |state: &mut State| {
            let poisoned = matches!(state.health, LogState::Poisoned(_));
            let work = !retrying && !state.queue.items.is_empty();
            !(poisoned || work || state.closed)
        };
        let timeout = self.shared.work.wait_while_for(&mut state, is_idle, patience);
        if let LogState::Poisoned(poisoned) = &state.health {
            return Duty::Poisoned(poisoned.clone());
        }
        if retrying {
            return Duty::Retry;
        }
        if !state.queue.items.is_empty() {
            return Duty::Group(state.queue.take_group(options.group_bytes_max));
        }
        let waited = wait.is_some_and(|wait| wait >= self.mark_after) && timeout.timed_out();
        match (self.mark_owed, state.closed) {
            (true, true) => Duty::Mark,
            (true, false) if waited => Duty::Mark,
            (false, true) => Duty::Closed,
            _ => Duty::Idle,
        }
    }

    fn flush_group(&mut self) -> Step {
        let flushed = match self.group.first().map(|item| &item.work) {
            Some(Work::Reset(bound)) => {
                let bound = *bound;
                self.reset(bound).map(|()| (0, 0))
            }
            _ => self.write_group(),
        };
        let is_lacking = matches!(&flushed, Err(Failure::Full(fault)) if fault.lack().is_some());
        self.lacking = if is_lacking { self.lacking + 1 } else { 0 };
        match flushed {
            Ok((records, bytes)) => {
                for item in std::mem::take(&mut self.group) {
                    if let Some(done) = item.done {
                        done(Ok(()));
                    }
                }
                Step::Flushed { records, bytes }
            }
            Err(Failure::Full(fault)) => {
                let mut state = self.shared.lock();
                // Closing a full log discards what is queued.
                let closed = state.closed || self.lacking >= LACKING_TRIES_MAX;
                if !closed {
                    state.health = LogState::DiskFull(fault.clone());
                }
                drop(state);
                if closed {
                    let poisoned = self.shared.poison(fault);
                    return self.fail(poisoned);
                }
                Step::Full(fault)
            }
            Err(Failure::Fatal(fault)) => {
                let poisoned = self.shared.poison(fault);
                self.fail(poisoned)
            }
        }
    }

    /// Completes every waiting call with the error, in order.
    fn fail(&mut self, poisoned: Poisoned) -> Step {
        let mut waiters = std::mem::take(&mut self.group);
        {
            let mut state = self.shared.lock();
            waiters.extend(state.queue.items.drain(..));
            state.queue.bytes = 0;
        }
        for item in waiters {
            if let Some(done) = item.done {
                done(Err(poisoned.clone()));
            }
        }
        Step::Poisoned(poisoned)
    }

    /// One write, one flush. Returns the number of records and bytes of the group.
    fn write_group(&mut self) -> Result<(usize, usize), Failure> {
        let bytes: usize = self.group.iter().map(Queued::bytes).sum();
        if bytes == 0 {
            self.commit(&[]);
            return Ok((0, 0));
        }
        self.save_hard_state()?;
        let buffer_bytes_max = 2 * self.shared.options.group_bytes_max;
        let Placement { begins_segment, reserved_bytes } = self.place(bytes)?;
        let encoded = if begins_segment {
            self.begin_next(reserved_bytes)?
        } else {
            self.active.reserve(reserved_bytes)?;
            let encoded = self.encode_group();
            self.append_buffer(1 + encoded.positions.len() as u64)?;
            encoded
        };
        let Encoded { positions, end, hard_state } = encoded;
        let written = self.buffer.len();
        self.written_bytes += written as u64;
        if self.buffer.capacity() > buffer_bytes_max {
            self.buffer = Vec::new();
        }
        self.end = end;
        if hard_state.is_some() {
            self.hard_state = hard_state;
        }
        self.mark_owed = true;
        self.shared.await_repair().map_err(Failure::Fatal)?;
        self.commit(&positions);
        Ok((positions.len(), written))
    }

    /// Flushes the newest hard state of the group to its own file. Those that the group begins with are complete then:
    /// a voter's answer takes one flush, and the log's record follows at once. Any other waits for the entries before
    /// it, since the engine takes its completion for theirs too.
    fn save_hard_state(&mut self) -> Result<(), Failure> {
        let Some(newest) = self.group.iter().rev().find_map(Queued::hard_state) else {
            return Ok(());
        };
        self.hard_state_file.save(&newest)?;
        for item in self.group.iter_mut().take_while(|item| item.hard_state().is_some()) {
            if let Some(done) = item.done.take() {
                done(Ok(()));
            }
        }
        Ok(())
    }

    /// Whether a group of this size has to go into the next segment.
    pub(super) fn is_over(&self, bytes: usize) -> bool {
        let end = self.active.end() + with_marks(bytes);
        !self.active.is_fresh() && end > self.shared.options.segment_bytes
    }

    /// Encodes a durable mark and the group into the buffer.
    fn encode_group(&mut self) -> Encoded {
        self.buffer.clear();
        self.buffer.resize(DURABLE_MARK_BYTES, 0);
        let encoded = encode(&self.group, self.end, &self.active, &mut self.buffer);
        let place = self.active.place(0);
        let records = self.buffer.get(DURABLE_MARK_BYTES..).unwrap_or_default();
        let shape = WriteShape::of(place.offset, records).map_or(0, WriteShape::encode);
        let mut mark = Vec::with_capacity(DURABLE_MARK_BYTES);
        write_shaped_mark(&mut mark, self.end.next_index, place, shape);
        put(&mut self.buffer, 0, &mark);
        encoded
    }

    /// Before a full disk is reported, the failed write is removed from behind the end.
    fn append_buffer(&mut self, records: u64) -> Result<(), Failure> {
        let appended = self.active.append(&self.buffer, records).map_err(Failure::from);
        if let Err(Failure::Full(_)) = &appended {
            self.active.withdraw().map_err(Failure::Fatal)?;
        }
        appended
    }

    /// Publishes to readers what is durable.
    fn commit(&mut self, positions: &[Position]) {
        let mut state = self.shared.lock();
        let mut positions = positions.iter();
        for item in &self.group {
            let Work::Frame(frame) = &item.work else { continue };
            let Some(position) = positions.next() else { break };
            if frame.kind.is_entry() {
                state.visible.written(frame.index, item.epoch, *position);
            } else if frame.kind == RecordKind::Truncate {
                state.visible.cut_written(item.epoch);
            }
        }
        if let Some(segment) = state.segments.get_mut(&self.active.header().segment) {
            segment.summary.bytes = self.active.end();
            segment.summary.next_index = self.end.next_index;
        }
        state.visible.shrink(self.shared.options.tail_bytes_max);
        state.space_found();
        if state.is_preallocation_due(&self.shared.options) {
            self.shared.ahead.notify_one();
        }
    }
}

/// The readers' view of a segment.
pub(crate) fn segment_of(active: &ActiveSegment) -> Segment {
    let header = active.header();
    let file: NamedFile = active.file().clone();
    let summary = SegmentSummary {
        id: header.segment,
        path: file.path().to_owned(),
        first_index: header.first_index,
        next_index: header.first_index,
        bytes: active.end(),
        sealed: false,
    };
    Segment { file: Some(file), summary, footer_durable: false }
}

/// A group that was encoded into a buffer.
pub(super) struct Encoded {
    /// The position that each frame will have.
    pub(super) positions: Vec<Position>,
    /// The log's end after the last.
    pub(super) end: End,
    /// The newest hard state among them.
    pub(super) hard_state: Option<NumberedState>,
}

/// Appends a group's frames to the buffer, which begins at the segment's end.
pub(super) fn encode(
    group: &[Queued],
    mut end: End,
    segment: &ActiveSegment,
    buffer: &mut Vec<u8>,
) -> Encoded {
    let mut positions = Vec::with_capacity(group.len());
    let mut hard_state = None;
    for item in group {
        let Work::Frame(frame) = &item.work else { continue };
        positions.push(segment.place(buffer.len()));
        frame.write(buffer);
        end = end_after(end, frame);
        hard_state = item.hard_state().or(hard_state);
    }
    Encoded { positions, end, hard_state }
}

fn end_after(end: End, frame: &Frame) -> End {
    match frame.kind {
        kind if kind.is_entry() => {
            End { next_index: frame.index + 1, last_term: frame.term, chain: frame.chain() }
        }
        RecordKind::Truncate => End {
            next_index: frame.index,
            last_term: frame.term,
            chain: read_u64(&frame.payload, 0).unwrap_or(end.chain),
        },
        _ => end,
    }
}
