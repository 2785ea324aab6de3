//! Space that is set aside so that the local log can be opened on a full disk.
//!
//! After a kill, opening copies the newest records into a new segment. The node serves nothing before that, not even
//! replicated topics.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use quorate_storage::Disk;
use quorate_storage::disk::{Folder, OpenMode};

use crate::log_state::storage::when_there_is_space;

const NAME: &str = "reserve";
/// Twice the records of one flush.
const BYTES_MAX: u64 = 2 << 20;
/// It is made only while so many times its size is free.
const FREE_TIMES_MIN: u64 = 4;

/// An allocated file without content.
pub(super) struct Reserve {
    folder: Folder,
    bytes: u64,
    is_kept: bool,
    /// The bytes that this start has released.
    spent: u64,
}

impl Reserve {
    pub(super) fn of(disk: &Arc<dyn Disk>, dir: &Path, segment_bytes: u64) -> Self {
        let folder = Folder::existing(Arc::clone(disk), dir);
        Self { folder, bytes: BYTES_MAX.min(segment_bytes), is_kept: false, spent: 0 }
    }

    /// Makes the file unless this run has done so, or space is short. The next call repeats a failed attempt.
    pub(super) fn keep(&mut self) {
        let has_room = |free| free >= FREE_TIMES_MIN * self.bytes;
        if self.is_kept || !self.folder.disk().free_bytes(self.folder.path()).is_ok_and(has_room) {
            return;
        }
        let file = self.folder.file(NAME, OpenMode::Replace);
        self.is_kept = file.and_then(|file| file.allocate(self.bytes)).is_ok();
    }

    /// Takes back what the start has not used, because the disk may still be full at the next start.
    pub(super) fn reclaim(&self) {
        if self.spent > 0
            && let Ok(free) = self.folder.disk().free_bytes(self.folder.path())
            && let Ok(file) = self.folder.file(NAME, OpenMode::Replace)
        {
            // `keep` repeats a failed attempt once there is space.
            let _short = file.allocate(self.spent.min(free));
        }
    }

    /// Repeats a step of the start that finds the disk full: at once in the space of the reserve, later when there is more.
    pub(super) async fn spend_on<T, E: Display, F: Future<Output = Result<T, E>>>(
        &mut self,
        is_disk_full: impl Fn(&E) -> bool,
        mut step: impl FnMut() -> F,
    ) -> Result<T, E> {
        match step().await {
            Err(error) if is_disk_full(&error) => {}
            result => return result,
        }
        let file = self.folder.file(NAME, OpenMode::Read);
        self.spent += file.and_then(|file| file.size()).unwrap_or(0);
        // Without it the start waits for space.
        let _left = self.folder.remove(NAME);
        when_there_is_space(is_disk_full, step).await
    }
}
