//! The kinds of damage of a log: a hole, a cut end, a torn write, a failed flush.

use std::path::PathBuf;

use crate::disk::DiskFault;
use crate::record::Damage;

/// Damaged or missing data in the log that is known to have been flushed. It is never cut off.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "hole in segment {segment} ({}) at offset {offset}, the first unreadable entry is {index}: {damage}",
    path.display()
)]
pub struct Hole {
    /// The segment's id.
    pub segment: u64,
    /// Its file.
    pub path: PathBuf,
    /// Offset of the damage in bytes.
    pub offset: u64,
    /// The first index that cannot be read.
    pub index: u64,
    /// What is wrong there.
    pub damage: Damage,
}

/// The damaged end of the log that was cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cut {
    /// The first index that may be lost; the entry may never have existed.
    pub from_index: u64,
    /// The segment.
    pub segment: u64,
    /// Offset of the damage in bytes.
    pub offset: u64,
    /// An operator has accepted that acknowledged entries may be lost with it.
    pub is_accepted: bool,
}

/// A write that had reached the disk only in part, and was cut off. Unless the disk has lost a flushed sector, it was
/// never acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TornWrite {
    /// The index after the last entry that is kept.
    pub from_index: u64,
    /// The segment.
    pub segment: u64,
    /// Offset of the first unreadable byte.
    pub offset: u64,
}

/// The first fault that made the log unable to acknowledge anything.
///
/// When `fdatasync` fails, the kernel may drop the dirty pages and report success the next time, so
/// this process can no longer prove that data in flight is on disk. The log keeps the first fault,
/// and answers every waiting and every later change with it. Only reopening the log, which rewrites
/// what it can read past the last durable mark, ends this state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the log is poisoned: {fault}")]
pub struct Poisoned {
    /// What failed.
    pub fault: DiskFault,
}
