//! Limits of a log, and the cluster that it belongs to.

use std::time::Duration;

/// Limits and identity of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// Seeds the chain; a log of another cluster is refused.
    pub cluster_id: u64,
    /// Written into new segments.
    pub lineage: u64,
    /// A segment is sealed when the next group would make it longer than this.
    pub segment_bytes: u64,
    /// Bytes that one write and one flush cover; a longer record forms its own group.
    pub group_bytes_max: usize,
    /// Bytes that may wait for the writer; beyond it [`LogError::QueueFull`](crate::LogError::QueueFull).
    pub queued_bytes_max: usize,
    /// Bytes of the newest entries kept in memory for readers. Unflushed entries are kept even
    /// beyond it.
    pub tail_bytes_max: usize,
    /// After this time without work a separate durable mark is flushed.
    pub mark_after: Duration,
    /// Wait before the writer retries on a full disk.
    pub full_retry_after: Duration,
    /// An entry that the caller knows to have been flushed. An end of the log that lacks it is damaged, and not torn.
    pub known_flushed: Option<u64>,
}

impl LogOptions {
    /// The defaults for a cluster.
    pub fn new(cluster_id: u64, lineage: u64) -> Self {
        Self {
            cluster_id,
            lineage,
            segment_bytes: 64 << 20,
            group_bytes_max: 1 << 20,
            queued_bytes_max: 64 << 20,
            tail_bytes_max: 16 << 20,
            mark_after: Duration::from_millis(10),
            full_retry_after: Duration::from_millis(200),
            known_flushed: None,
        }
    }
}
