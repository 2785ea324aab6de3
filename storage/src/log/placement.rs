//! Where the next group is written, and whether the disk has the space for it.
//!
//! A log can only be shortened after a snapshot, so it never takes the space that its next snapshot needs
//! ([`SnapshotRoom`]). The first row that applies decides:
//!
//! | the disk has space for | the group |
//! |---|---|
//! | another segment, the snapshot and a margin | goes into a segment that is reserved in full |
//! | the group and the snapshot | goes into a segment that exists; if that is not reserved, only the group is |
//! | the same after a purge of the whole log | begins a segment, so that the previous one can be purged |
//! | less | waits, and the log frees the space that it has reserved |
//!
//! With little space the log therefore alternates with its snapshots, one short segment at a time.

use crate::disk::{DiskFault, DiskOperation};
use crate::log::group_commit::{Failure, Writer};
use crate::log::log_state::{Queued, SnapshotRoom, Work};
use crate::record::{DURABLE_MARK_BYTES, RecordKind};
use crate::segment::{FOOTER_BYTES, discard_file};

/// The first bytes after an opening are written whatever the snapshot needs: a node has to record its start before it
/// serves reads. At most this part of a segment,
const START_PART_MAX: u64 = 4;
/// and no more than this.
const START_BYTES_MAX: u64 = 64 << 10;
/// A segment is begun early only with space for this part of it: each one costs a snapshot.
const SEGMENT_PART_MIN: u64 = 4;

/// Where a group is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Placement {
    /// It is the first group of the next segment.
    pub(super) begins_segment: bool,
    /// The length of that segment's file that is reserved before the write.
    pub(super) reserved_bytes: u64,
}

/// The bytes of a group with the marks and the footer that may come with it.
pub(super) fn with_marks(group_bytes: usize) -> u64 {
    (2 * DURABLE_MARK_BYTES + FOOTER_BYTES + group_bytes) as u64
}

impl Writer {
    /// Places the current group, which has this size.
    pub(super) fn place(&mut self, group_bytes: usize) -> Result<Placement, Failure> {
        let segment_bytes = self.shared.options.segment_bytes;
        let is_over = self.is_over(group_bytes);
        let whole = Placement { begins_segment: is_over, reserved_bytes: segment_bytes };
        let is_reserved = !is_over && self.active.allocated() >= segment_bytes;
        if is_reserved && !self.shared.lock().room.is_some_and(|room| room.is_short) {
            return Ok(whole);
        }
        let folder = &self.shared.folder;
        // A disk that does not report its space refuses when it is full.
        let Ok(free) = folder.disk().free_bytes(folder.path()) else { return Ok(whole) };
        let has_next = self.shared.lock_preallocated().is_some();
        let is_allocated = is_reserved || (is_over && has_next);
        let bytes = with_marks(group_bytes);
        let Some(demand) = self.shared.lock().demand() else {
            let is_whole = is_allocated || free >= segment_bytes;
            return Ok(if is_whole { whole } else { self.only(bytes, is_over) });
        };
        if !is_reserved && free >= demand.for_segment(segment_bytes) {
            return Ok(whole);
        }
        let SnapshotRoom { snapshot_bytes, spare, .. } = demand.room;
        let unwritten = self.active.allocated().saturating_sub(self.active.end());
        let next_file = if has_next { segment_bytes } else { 0 };
        let parts = [free, spare, demand.purgeable, unwritten, next_file];
        let available = parts.into_iter().fold(0, u64::saturating_add);
        // The group takes its space twice: in the log, and in the snapshot.
        let needed = |log_bytes: u64| snapshot_bytes.saturating_add(log_bytes);
        let fits = available >= needed(demand.kept + 2 * bytes);
        // If others have taken so much that no snapshot fits, waiting would preserve nothing.
        if is_allocated && (fits || available < snapshot_bytes) {
            return Ok(whole);
        }
        if fits && !is_over {
            return Ok(self.only(bytes, false));
        }
        let after_purge = available.saturating_add(demand.kept);
        if (is_over || self.end.next_index > self.active.header().first_index)
            && demand.room.covered.is_some_and(|index| index + 1 >= self.end.next_index)
            && after_purge >= needed((2 * bytes).max(segment_bytes / SEGMENT_PART_MIN))
        {
            self.free_reserved()?;
            return Ok(self.only(bytes, true));
        }
        if self.is_exempt(bytes) {
            return Ok(self.only(bytes, is_over));
        }
        self.free_reserved()?;
        let full = std::io::Error::from(rustix::io::Errno::NOSPC);
        Err(DiskFault::new(DiskOperation::Allocate, self.shared.folder.path(), &full).into())
    }

    /// A placement that reserves only these bytes.
    fn only(&self, bytes: u64, begins_segment: bool) -> Placement {
        let offset = if begins_segment { 0 } else { self.active.end() };
        Placement { begins_segment, reserved_bytes: offset + bytes }
    }

    /// Whether the group belongs to the start, or has no commands. Without an election nothing is applied, and so no
    /// snapshot could be taken.
    fn is_exempt(&self, bytes: u64) -> bool {
        let start_bytes = (self.shared.options.segment_bytes / START_PART_MAX).min(START_BYTES_MAX);
        let is_commands = |item: &Queued| matches!(&item.work, Work::Frame(frame) if frame.kind == RecordKind::Commands);
        self.written_bytes + bytes <= start_bytes || !self.group.iter().any(is_commands)
    }

    /// Frees the rest of the active segment, and the file of the next one.
    fn free_reserved(&mut self) -> Result<(), Failure> {
        let mut preallocated = self.shared.lock_preallocated();
        if let Some(id) = preallocated.take().map(|next| next.id) {
            discard_file(&self.shared.folder, id);
        }
        drop(preallocated);
        self.active.withdraw().map_err(Failure::Fatal)
    }
}
