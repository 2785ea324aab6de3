//! Errors, grouped by operation.

use std::path::PathBuf;

use crate::damage::{Hole, Poisoned};
use crate::disk::DiskFault;
use crate::record::{Damage, Position, RecordKind};

/// Why the log refused a change. A refused call has no effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// A flush failed earlier; reopen the log.
    #[error(transparent)]
    Poisoned(#[from] Poisoned),
    /// The queue in front of the disk is full: the disk is slower than the caller, or full.
    #[error("{queued_bytes} bytes are queued, the limit is {queued_bytes_max}")]
    QueueFull {
        /// Bytes queued now.
        queued_bytes: usize,
        /// The limit.
        queued_bytes_max: usize,
    },
    /// A payload above the format's limit.
    #[error("a payload of {bytes} bytes is over the limit of {bytes_max}")]
    PayloadTooLarge {
        /// Bytes given.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// Entries must follow each other without a gap.
    #[error("entry {found} does not follow: the next index is {expected}")]
    NotConsecutive {
        /// The next index.
        expected: u64,
        /// The index given.
        found: u64,
    },
    /// An entry's term is lower than its predecessor's.
    #[error("entry {index} has term {found}, but the previous entry has term {last}")]
    TermWentBack {
        /// The entry.
        index: u64,
        /// The predecessor's term.
        last: u64,
        /// The term given.
        found: u64,
    },
    /// Only entries can be appended; marks have separate calls.
    #[error("a record of kind {kind:?} is not an entry")]
    NotAnEntry {
        /// The kind given.
        kind: RecordKind,
    },
    /// The index is not in the log.
    #[error("index {index} is outside of the log, which holds {first}..{next}")]
    OutsideOfLog {
        /// The index given.
        index: u64,
        /// The first index held.
        first: u64,
        /// One past the last index held.
        next: u64,
    },
    /// Reading an older record, which the change needs, failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The disk is full, or the process lacks a resource ([`DiskFault::lack`]); nothing changed.
    #[error("the log cannot be changed now: {0}")]
    DiskFull(DiskFault),
    /// [`crate::Log::close`] was called.
    #[error("the log is closed")]
    Closed,
}

/// Why a record cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Below the purge point or past the end.
    #[error("index {index} is outside of the log, which holds {first}..{next}")]
    OutsideOfLog {
        /// The index asked for.
        index: u64,
        /// The first index held.
        first: u64,
        /// One past the last index held.
        next: u64,
    },
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskFault),
    /// The bytes are not those that were written. They are never returned.
    #[error("damaged record in segment {segment} at offset {offset}: {damage}")]
    Damaged {
        /// The segment's id.
        segment: u64,
        /// Offset of the record in bytes.
        offset: u64,
        /// What is wrong.
        damage: Damage,
    },
    /// The segment has been purged, or never existed.
    #[error("there is no segment {segment}")]
    NoSegment {
        /// The segment's id.
        segment: u64,
    },
}

impl ReadError {
    /// Damage of the record at a position.
    pub(crate) fn damaged(position: Position, damage: Damage) -> Self {
        Self::Damaged { segment: position.segment, offset: position.offset, damage }
    }
}

/// Why a log cannot be opened. The files are unchanged, except that interrupted purges are
/// finished.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskFault),
    /// Data that was known to be on disk is damaged or missing. Nothing is cut off.
    #[error(transparent)]
    Hole(#[from] Hole),
    /// Both copies of a mirrored file are damaged, or both are missing although the log has other
    /// files.
    #[error("{} and its copy are damaged or missing", path.display())]
    CopiesDamaged {
        /// The first copy.
        path: PathBuf,
    },
    /// A file of another cluster.
    #[error("{} belongs to cluster {found:016x}, not to {expected:016x}", path.display())]
    OtherCluster {
        /// The file.
        path: PathBuf,
        /// The cluster that the options name.
        expected: u64,
        /// The cluster that the file names.
        found: u64,
    },
    /// A file of a later format.
    #[error("{} has format version {found}, but this binary supports only versions up to {known}", path.display())]
    UnknownFormat {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u16,
        /// The newest version known.
        known: u16,
    },
}
