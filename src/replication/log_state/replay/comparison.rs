//! Compares the logs of two directories.

use std::path::Path;
use std::sync::Arc;

use quorate_storage::Disk;

use super::offline::{OfflineError, OfflineReplica};

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogDifference {
    /// All entries that both logs have are the same.
    None {
        /// The first of them.
        first: u64,
        /// The last.
        last: u64,
    },
    /// They differ from an entry on. Entries that were never committed may do so until the nodes
    /// meet.
    From {
        /// The first that differs.
        entry: u64,
        /// Its term in each log.
        terms: (u64, u64),
    },
    /// Neither log reaches the other.
    NothingInCommon,
}

/// Finds the first entry in which the logs of two directories differ.
pub fn compare_logs(
    disk: &Arc<dyn Disk>,
    one: &Path,
    other: &Path,
) -> Result<LogDifference, OfflineError> {
    compare(&OfflineReplica::open(disk, one)?, &OfflineReplica::open(disk, other)?)
}

/// Finds the first entry in which two logs differ. The chain of an entry covers everything before it,
/// so that a few comparisons are enough.
fn compare(one: &OfflineReplica, other: &OfflineReplica) -> Result<LogDifference, OfflineError> {
    let (one, other) = (&one.log, &other.log);
    let first = one.first_index().max(other.first_index());
    let end = one.next_index().min(other.next_index());
    if first >= end {
        return Ok(LogDifference::NothingInCommon);
    }
    let is_same = |entry| Ok::<_, OfflineError>(one.chain_at(entry)? == other.chain_at(entry)?);
    if is_same(end - 1)? {
        return Ok(LogDifference::None { first, last: end - 1 });
    }
    let (mut low, mut high) = (first, end - 1);
    while low < high {
        let middle = low + (high - low) / 2;
        if is_same(middle)? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    let term = |log: &quorate_storage::Log| log.term_at(low).unwrap_or(0);
    Ok(LogDifference::From { entry: low, terms: (term(one), term(other)) })
}
