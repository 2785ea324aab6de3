//! Snapshots that an operator requests.
//!
//! A request only notes the entry that a snapshot has to include. The task that takes all other snapshots of the log writes
//! it, so requests at the same time share one snapshot.

use std::time::Duration;

use quorate_storage::snapshot::Kept;
use quorate_storage::{Log, Record, RecordKind};

use crate::log_state::{AppliedLog, LogHealth};
use quorate_domain::command::Command;
use quorate_domain::command::entry::commands_of;

/// Interval at which a request checks whether its snapshot is written.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A snapshot with more log after it than this is never up to date.
const UNCHANGED_BYTES_MAX: usize = 64 << 10;

/// The snapshot that satisfies a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestedSnapshot {
    /// The last entry that it includes.
    pub entry: u64,
    /// Length of its file.
    pub bytes: u64,
    /// False if the newest snapshot was up to date.
    pub is_new: bool,
}

impl RequestedSnapshot {
    fn of(kept: &Kept, is_new: bool) -> Self {
        Self { entry: kept.id.index, bytes: kept.file_bytes, is_new }
    }
}

impl AppliedLog {
    /// Returns once there is a snapshot of what has been applied. Has no time limit, and is cancel-safe: the snapshot is
    /// written all the same.
    pub(crate) async fn request_snapshot(&self, health: &LogHealth) -> RequestedSnapshot {
        let applied = self.state.last().map_or(0, |last| last.index);
        if let Some(newest) = self.catalogue.newest()
            && self.is_up_to_date(newest.id.index, applied).await
        {
            return RequestedSnapshot::of(&newest, false);
        }
        self.state.lock().request_snapshot(applied);
        health.wake_upkeep();
        loop {
            if let Some(kept) = self.catalogue.newest().filter(|kept| kept.id.index >= applied) {
                return RequestedSnapshot::of(&kept, true);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether nothing but a few logins has happened since a snapshot. Each run of the command line is one.
    async fn is_up_to_date(&self, snapshot: u64, applied: u64) -> bool {
        if snapshot >= applied {
            return true;
        }
        if self.state.size().has_shrunk() {
            return false;
        }
        let log = self.log.clone();
        let reading = move || has_only_logins(&log, snapshot, applied);
        self.supervisor.blocking("snapshot request", reading).await.unwrap_or(false)
    }
}

/// Whether the entries after `snapshot`, up to `last`, are few and only open and end sessions.
fn has_only_logins(log: &Log, snapshot: u64, last: u64) -> bool {
    let Ok(records) = log.read(snapshot + 1..last + 1, UNCHANGED_BYTES_MAX) else { return false };
    let is_logins = |record: &Record| {
        let is_login = |command: &[u8]| {
            matches!(
                Command::decode(record.payload.slice_ref(command)),
                Ok(Command::OpenSession(_) | Command::DetachSession(_) | Command::CloseSession(_))
            )
        };
        record.kind == RecordKind::Commands && commands_of(&record.payload).all(is_login)
    };
    records.last().is_some_and(|record| record.index == last) && records.iter().all(is_logins)
}
