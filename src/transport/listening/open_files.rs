//! Keeps TCP connections from taking the open files that the node needs for its log and its snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the sockets of clients.
#[derive(Debug)]
pub(super) struct OpenFiles {
    max: usize,
    open: Arc<AtomicUsize>,
}

/// Counts one socket until it is dropped.
#[derive(Debug)]
pub struct OpenFile(Arc<AtomicUsize>);

impl OpenFiles {
    pub(super) fn new(max: usize) -> Self {
        Self { max, open: Arc::default() }
    }

    pub(super) fn free(&self) -> usize {
        self.max.saturating_sub(self.open.load(Ordering::Relaxed))
    }

    pub(super) fn take(&self) -> Option<OpenFile> {
        let taken = self.open.fetch_add(1, Ordering::Relaxed);
        Some(OpenFile(Arc::clone(&self.open))).filter(|_| taken < self.max)
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
