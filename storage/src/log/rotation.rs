//! Rotation to the next segment, and the work that is done ahead of it and afterwards.
//!
//! The head of the next segment and the group that no longer fits take one write and one flush, in a
//! file with a temporary name. A second flush makes the file's final name durable, so a rotation costs
//! the writer one flush more than any other group. The [`SegmentPreallocator`] does two things for
//! which the writer need not wait: it creates the next file and reserves its space once the active
//! segment is half full, and it flushes the footer of the previous segment. Without it the writer
//! creates the file, and footers are not flushed: opening writes a missing one again.

use std::time::Duration;

use crate::damage::Poisoned;
use crate::disk::{DiskFault, NamedFile};
use crate::log::group_commit::{Encoded, Failure, Writer, encode, segment_of};
use crate::log::log_state::{LogState, PreallocatedSegment, SharedLog, State};
use crate::log::manifest::Bound;
use crate::log::visible::End;
use crate::segment::{
    ActiveSegment, CarriedTail, Head, SegmentHeader, discard_file, file_name, make_file,
};

impl Writer {
    /// Begins the next segment with the current group, in a file with at least `reserved_bytes` reserved. Can be
    /// repeated after a full disk.
    pub(super) fn begin_next(&mut self, reserved_bytes: u64) -> Result<Encoded, Failure> {
        let shared = SharedLog::clone(&self.shared);
        let mut preallocated = shared.lock_preallocated();
        let header = self.next_header(self.end, self.active.end());
        let file = preallocated
            .take()
            .filter(|preallocated| preallocated.id == header.segment)
            .map(|preallocated| preallocated.file);
        let (next, encoded) = self
            .write_next(header, file, reserved_bytes)
            .inspect_err(|_| discard_file(&shared.folder, header.segment))?;
        // The new segment with the group in it is part of the log now: the write must not be
        // repeated.
        self.switch_to(next).map_err(Failure::Fatal)?;
        // Not earlier: until now the preallocator would have used the same id.
        drop(preallocated);
        Ok(encoded)
    }

    /// Writes and flushes head and group under the temporary name, and publishes the segment.
    fn write_next(
        &mut self,
        header: SegmentHeader,
        file: Option<NamedFile>,
        reserved_bytes: u64,
    ) -> Result<(ActiveSegment, Encoded), DiskFault> {
        let head = Head::new(&header, self.hard_state.as_ref(), &CarriedTail::default());
        let (bytes, records) = head.into_parts();
        let segment_bytes = self.shared.options.segment_bytes;
        let (file, allocated) = match file {
            Some(file) => (file, segment_bytes),
            None => {
                let allocated = segment_bytes.min(bytes.len() as u64 + reserved_bytes);
                (make_file(&self.shared.folder, header.segment, allocated)?, allocated)
            }
        };
        let mut next = ActiveSegment::begin(header, file, allocated);
        self.buffer.clear();
        self.buffer.extend_from_slice(&bytes);
        let encoded = encode(&self.group, self.end, &next, &mut self.buffer);
        next.append(&self.buffer, records + encoded.positions.len() as u64)?;
        next.publish(&self.shared.folder)?;
        Ok((next, encoded))
    }

    fn next_header(&self, end: End, previous_end: u64) -> SegmentHeader {
        SegmentHeader {
            segment: self.active.header().segment + 1,
            cluster_id: self.shared.options.cluster_id,
            lineage: self.shared.options.lineage,
            first_index: end.next_index,
            previous_term: end.last_term,
            chain: end.chain,
            previous_end,
        }
    }

    /// Continues in a published segment, and seals the previous one.
    fn switch_to(&mut self, next: ActiveSegment) -> Result<(), DiskFault> {
        let successor = segment_of(&next);
        let mut before = std::mem::replace(&mut self.active, next);
        let End { next_index, last_term, .. } = self.end;
        match before.seal(next_index, last_term) {
            // A footer that could not be written for a temporary reason is written at the next
            // opening.
            Err(fault) if !fault.may_pass() => return Err(fault),
            _ => {}
        }
        let summary = {
            let mut state = self.shared.lock();
            state.segments.insert(successor.summary.id, successor);
            state.segments.get_mut(&before.header().segment).map(|segment| {
                segment.summary.sealed = true;
                segment.summary.bytes = before.end();
                segment.summary.next_index = next_index;
                segment.summary.clone()
            })
        };
        self.shared.ahead.notify_one();
        let listener = self.shared.on_seal.lock().clone();
        if let Some((listener, summary)) = listener.zip(summary) {
            listener(&summary);
        }
        Ok(())
    }

    /// Starts a new first segment after a snapshot. Because of the order of the steps, a crash
    /// leaves either the old log or the new one: the segment is durable under its temporary name
    /// before the manifest refers to it, and opening gives it its final name.
    pub(super) fn reset(&mut self, bound: Bound) -> Result<(), Failure> {
        let Bound { index, term, chain } = bound;
        let end = End { next_index: index + 1, last_term: term, chain };
        let header = self.next_header(end, 0);
        let shared = SharedLog::clone(&self.shared);
        // The new first segment uses the same temporary name; the lock is held until that is
        // renamed.
        let mut preallocated = shared.lock_preallocated();
        *preallocated = None;
        let head = Head::new(&header, self.hard_state.as_ref(), &CarriedTail::default());
        let next = ActiveSegment::prepare(&shared.folder, header, &head)?;
        // The manifest may refer only to files that survive a crash.
        shared.folder.sync()?;
        {
            let mut manifest = shared.manifest.lock();
            if let Some(current) = manifest.current() {
                // From here on a retry could damage the file that the manifest refers to.
                let changed = current.with_purged(header.segment, bound);
                manifest.save(changed).map_err(Failure::Fatal)?;
            }
            self.start_over(next).map_err(Failure::Fatal)?;
        }
        drop(preallocated);
        self.end = end;
        self.mark_owed = false;
        let removed = {
            let mut state = self.shared.lock();
            if let Some(item) = self.group.first() {
                state.visible.cut_written(item.epoch);
            }
            state.space_found();
            state.files.forget_before(header.segment);
            let kept = state.segments.split_off(&header.segment);
            std::mem::replace(&mut state.segments, kept)
        };
        for id in removed.into_keys() {
            if let Err(fault) = self.shared.folder.remove(&file_name(id)) {
                tracing::warn!(segment = id, %fault, "a dropped segment could not be removed");
            }
        }
        Ok(())
    }

    /// Continues in the first segment of a log that was reset.
    fn start_over(&mut self, mut next: ActiveSegment) -> Result<(), DiskFault> {
        next.publish(&self.shared.folder)?;
        let segment = segment_of(&next);
        self.shared.lock().segments.insert(next.header().segment, segment);
        self.active = next;
        Ok(())
    }
}

/// What a [`SegmentPreallocator::step`] did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Preparation {
    /// There is nothing to prepare.
    Idle,
    /// The file of the next segment was created, with its space reserved.
    Prepared {
        /// The id that the segment will have.
        segment: u64,
    },
    /// The footer of a sealed segment is flushed.
    FooterFlushed {
        /// The segment's id.
        segment: u64,
    },
    /// There is no space for the next file. The writer tries again when it needs the file.
    Full(DiskFault),
    /// Nothing will be flushed any more.
    Poisoned(Poisoned),
    /// The log was closed.
    Closed,
}

enum Task {
    Prepare,
    FlushFooter(u64, NamedFile),
}

/// Does the work for which the writer need not wait, on a separate thread. A log works without one,
/// and with several.
#[derive(Debug)]
pub struct SegmentPreallocator {
    shared: SharedLog,
}

impl SegmentPreallocator {
    pub(crate) fn new(shared: SharedLog) -> Self {
        Self { shared }
    }

    /// Does one task, waiting up to `wait` for it; `None` returns at once when there is none.
    pub fn step(&mut self, wait: Option<Duration>) -> Preparation {
        let shared = &self.shared;
        let task = {
            let patience = wait.unwrap_or(Duration::ZERO);
            let due = |state: &State| {
                state.is_preallocation_due(&shared.options) || state.footer_pending().is_some()
            };
            let is_idle = |state: &mut State| {
                !(due(state) || state.closed || matches!(state.health, LogState::Poisoned(_)))
            };
            let mut state = shared.lock();
            shared.ahead.wait_while_for(&mut state, is_idle, patience);
            if let LogState::Poisoned(poisoned) = &state.health {
                return Preparation::Poisoned(poisoned.clone());
            }
            // The file first: the writer may need it soon.
            match state.footer_pending() {
                _ if state.is_preallocation_due(&shared.options) && !state.closed => Task::Prepare,
                Some((id, file)) => Task::FlushFooter(id, file),
                None if state.closed => return Preparation::Closed,
                None => return Preparation::Idle,
            }
        };
        let done = match task {
            Task::Prepare => self.prepare(),
            Task::FlushFooter(id, file) => file.sync().map(|()| {
                shared.lock().footer_durable(id);
                Preparation::FooterFlushed { segment: id }
            }),
        };
        done.unwrap_or_else(|fault| match Failure::from(fault) {
            Failure::Full(fault) => Preparation::Full(fault),
            Failure::Fatal(fault) => Preparation::Poisoned(shared.poison(fault)),
        })
    }

    fn prepare(&self) -> Result<Preparation, DiskFault> {
        let shared = &self.shared;
        let mut preallocated = shared.lock_preallocated();
        let id = {
            let state = shared.lock();
            // The writer may have rotated meanwhile.
            match state.next_segment() {
                Some(id) if state.is_preallocation_due(&shared.options) => id,
                _ => return Ok(Preparation::Idle),
            }
        };
        shared.check_room()?;
        let file = make_file(&shared.folder, id, shared.options.segment_bytes)?;
        // Once the allocation is committed in the file system's journal, the writer's flush has
        // less to write.
        file.sync().inspect_err(|_| discard_file(&shared.folder, id))?;
        *preallocated = Some(PreallocatedSegment { id, file });
        shared.lock().preallocated = Some(id);
        Ok(Preparation::Prepared { segment: id })
    }
}
