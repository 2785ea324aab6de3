//! The age of the oldest entry that the log retains. It shows how long a client may stay away without losing events.

use std::sync::Arc;

use parking_lot::Mutex;

use quorate_storage::{Log, RecordKind};

use quorate_domain::command::entry::wall_time_of;

/// Only entries of commands have a time. So many entries are searched for the first one.
const SEARCHED_ENTRIES: u64 = 64;
const SEARCHED_BYTES: usize = 64 * 1024;

/// The first entry of the log and its wall time, in milliseconds; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct OldestEntry(Arc<Mutex<Option<(u64, u64)>>>);

impl OldestEntry {
    /// Reads the time again if the log has been purged. Blocks on the disk.
    pub(crate) fn update(&self, log: &Log) {
        let first = log.first_index();
        if self.get().is_some_and(|(entry, _)| entry == first) {
            return;
        }
        let end = log.next_index().min(first.saturating_add(SEARCHED_ENTRIES));
        let records = log.read(first..end, SEARCHED_BYTES).unwrap_or_default();
        let mut commands = records.iter().filter(|record| record.kind == RecordKind::Commands);
        let wall_ms = commands.find_map(|record| wall_time_of(&record.payload));
        *self.0.lock() = wall_ms.map(|ms| (first, ms));
    }

    /// Its age at a wall time; 0 while the log has no commands.
    pub(crate) fn age_ms(&self, now_ms: u64) -> u64 {
        self.get().map_or(0, |(_, wall_ms)| now_ms.saturating_sub(wall_ms))
    }

    fn get(&self) -> Option<(u64, u64)> {
        *self.0.lock()
    }
}
