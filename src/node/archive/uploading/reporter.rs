//! Records how far the uploads have come: in the store's status, and in the cluster's state. Both have the same random number,
//! by which a leader notices that its `backup.url` leads somewhere else.

use std::time::Duration;

use tokio::time::Instant;

use super::service::Context;
use super::uploader::tolerate;
use crate::archive::error::UploadError;
use crate::archive::listing::History;
use crate::archive::name::HistoryId;
use crate::archive::status::{DEFAULT_NAME, Status};
use crate::archive::store::Store;
use quorate_domain::command::{Command, RecordBackup};
use quorate_domain::node::backup::BackupRecord;

/// Some stores allow one write a second to the same name.
const STATUS_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The pause after the store has refused the status, and the shortest time between two reports to the cluster.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
pub(super) const QUORUM_PATIENCE: Duration = Duration::from_millis(500);

pub(in crate::archive) struct Reporter<'a> {
    context: &'a Context,
    store: &'a Store,
    id: HistoryId,
    status: Status,
    /// The status has been read back, so its absence means that the store has changed.
    was_found: bool,
    status_due: Instant,
    report_due: Instant,
}

impl<'a> Reporter<'a> {
    pub(in crate::archive) fn resume(
        context: &'a Context,
        store: &'a Store,
        history: &History,
    ) -> Result<Self, UploadError> {
        let (record, now_ms) = (context.record(), context.clock.wall_ms());
        let drawn = quorate_runtime::entropy::number().unwrap_or(now_ms);
        let continues = |record: &BackupRecord| {
            history.periods().iter().any(|it| (it.first..=it.last).contains(&record.entry))
        };
        let mut status = history.status.clone().unwrap_or_else(|| Status {
            store: record.filter(continues).map_or(drawn, |it| it.store),
            began_ms: if history.snapshots.is_empty() { now_ms } else { history.began_ms() },
            ..Status::default()
        });
        // An outdated copy of the store has its number too.
        if record.is_some_and(|it| it.store == status.store && history.end().0 < it.entry) {
            status.store = drawn;
        }
        status.name =
            context.backup.name.as_ref().map_or(DEFAULT_NAME, |it| it.as_str()).to_owned();
        status.origin = status.origin.or_else(|| context.origin.clone());
        status.snapshots.extend(history.snapshots.iter().map(|it| it.name.last));
        let now = context.clock.now();
        let mut reporter = Self {
            context,
            store,
            id: history.id,
            status,
            was_found: false,
            status_due: now,
            report_due: now,
        };
        // This small object also shows whether the store demands checksums, before a snapshot is sent in parts.
        reporter.write()?;
        Ok(reporter)
    }

    /// The cluster's record, if it describes another store.
    pub(in crate::archive) fn other_store(&self) -> Option<BackupRecord> {
        self.context.record().filter(|it| it.store != self.status.store)
    }

    pub(in crate::archive) fn is_due(&self) -> bool {
        self.context.clock.now() >= self.status_due
    }

    /// Returns a time up to which this node has applied all committed entries, if a quorum confirms that.
    pub(in crate::archive) fn confirm(&self) -> Option<u64> {
        let (replication, now_ms) = (&self.context.replication, self.context.clock.wall_ms());
        let confirming = async {
            let entry = replication.read_index(QUORUM_PATIENCE).await.ok()?;
            replication.applied(entry, QUORUM_PATIENCE).await.then_some(now_ms)
        };
        self.store.block_on(confirming).ok()?
    }

    /// Records the newest entry and snapshot in the store. `complete_ms` was [confirmed](Self::confirm) before their upload.
    pub(in crate::archive) fn report(
        &mut self,
        entry: u64,
        snapshot: u64,
        complete_ms: Option<u64>,
    ) -> Result<(), UploadError> {
        match self
            .store
            .status(self.id)?
            .and_then(Result::ok)
            .filter(|it| it.store == self.status.store)
        {
            // A later leader has taken over.
            Some(found) if found.entry > entry && !self.context.replication.is_leader() => {
                return Ok(());
            }
            Some(_) => self.was_found = true,
            None if self.was_found => return Err(UploadError::Lost { entry }),
            None => {}
        }
        self.status.entry = entry;
        self.status.snapshots.insert(snapshot);
        self.status.complete_ms = complete_ms.unwrap_or(self.status.complete_ms);
        self.status_due = self.context.clock.now() + STATUS_INTERVAL_MIN;
        self.write()?;
        if let Some(record) = self.other_store() {
            self.store.block_on(self.context.report_other_store(record))?;
        } else if !self.context.is_finishing() {
            self.tell_cluster(entry, snapshot)?;
        }
        Ok(())
    }

    fn tell_cluster(&mut self, entry: u64, snapshot: u64) -> Result<(), UploadError> {
        let now = self.context.clock.now();
        let is_awaited = self.context.record().is_none_or(|it| {
            it.is_stopped || (it.snapshot + 1..=snapshot).contains(&it.wanted_snapshot)
        });
        if is_awaited || now >= self.report_due {
            let report = Command::RecordBackup(RecordBackup::Uploaded {
                store: self.status.store,
                entry,
                snapshot,
            });
            if self
                .store
                .block_on(self.context.replication.propose(&report, QUORUM_PATIENCE))?
                .is_ok()
            {
                self.report_due = now + REPORT_INTERVAL;
            }
        }
        Ok(())
    }

    /// Announces that the objects before a snapshot will be deleted, so that no reader takes them for lost.
    pub(in crate::archive) fn expire_before(&mut self, snapshot: u64) -> Result<(), UploadError> {
        if snapshot <= self.status.oldest {
            return Ok(());
        }
        self.status.oldest = snapshot;
        self.write()
    }

    /// A failure must not stop the upload of entries, or the deletions that free a full store.
    fn write(&mut self) -> Result<(), UploadError> {
        self.status.snapshots = self.status.snapshots.split_off(&self.status.oldest);
        let written = self.store.put_status(self.id, &self.status);
        if written.is_err() {
            self.status_due = self.context.clock.now() + REPORT_INTERVAL;
        }
        tolerate(written.map_err(UploadError::from))
    }
}
