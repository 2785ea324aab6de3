//! What the cluster remembers of its continuous backup, so that every leader can tell whether it continues that backup.

use crate::hash::{ItemKind, item};

/// The state of a store, as a leader has last reported it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BackupRecord {
    /// A random number that is also kept in the store.
    pub store: u64,
    /// The newest entry that can be restored.
    pub entry: u64,
    /// The entry of the newest snapshot.
    pub snapshot: u64,
    /// The wall time of the report, in milliseconds since 1970.
    pub reported_ms: u64,
    /// An operator has asked for a snapshot that includes this entry.
    pub wanted_snapshot: u64,
    /// The leader has no store, or another one.
    pub is_stopped: bool,
}

impl BackupRecord {
    pub(crate) fn words(self) -> [u64; 6] {
        [
            self.store,
            self.entry,
            self.snapshot,
            self.reported_ms,
            self.wanted_snapshot,
            self.is_stopped.into(),
        ]
    }

    pub(crate) fn item(self) -> u64 {
        item(ItemKind::Backup, self.words())
    }
}
