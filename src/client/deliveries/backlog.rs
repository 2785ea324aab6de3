//! The bytes of the unread events of all local streams together.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

use super::event_queue::CHUNK_BYTES_MAX;

#[derive(Debug)]
pub(crate) struct Backlog {
    bytes: AtomicUsize,
    /// Above this, the client stops reading events. Above half of it, stalled streams are compacted.
    bytes_max: usize,
    grown: Notify,
    relieved: Notify,
}

impl Backlog {
    /// A backlog with room for so many full chunks.
    pub(crate) fn of_chunks(chunks: usize) -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            bytes_max: chunks.max(1).saturating_mul(CHUNK_BYTES_MAX),
            grown: Notify::new(),
            relieved: Notify::new(),
        }
    }

    pub(super) fn add(&self, bytes: usize) {
        if self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > self.bytes_max / 2 {
            self.grown.notify_one();
        }
    }

    pub(super) fn remove(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > self.bytes_max && before - bytes <= self.bytes_max {
            self.relieved.notify_one();
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.bytes_max
    }

    pub(crate) async fn until_not_full(&self) {
        while self.is_full() {
            self.relieved.notified().await;
        }
    }

    pub(super) async fn until_half_full(&self) {
        while self.bytes.load(Ordering::Relaxed) <= self.bytes_max / 2 {
            self.grown.notified().await;
        }
    }
}
