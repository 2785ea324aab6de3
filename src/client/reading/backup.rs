//! Downloads a backup of the cluster.

use bytes::Bytes;

use super::pick;
use crate::Client;
use crate::error::RequestError;
use quorate_protocol::read::snapshots::{BackupOffset, BackupSummary};
use quorate_protocol::read::{Answer, Level, Query};

impl Client {
    /// Begins a backup that contains every write that was acknowledged to any client before this call. Read its file with
    /// [`backup_part`](Self::backup_part). An unfinished backup of this session ends. Requires the permission
    /// `CREATE_BACKUP`, and is recorded in the audit trail.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn begin_backup(&self) -> Result<BackupSummary, RequestError> {
        // The node makes this read linearizable at every level.
        self.ask(Query::BeginBackup, Level::Local, pick!(Answer::BackupBegun(begun) => begun)).await
    }

    /// Returns the next part of a backup's file, or `None` at its end. `offset` is the number of bytes received so far.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. With the code [`Forgotten`](crate::ErrorCode::Forgotten), the node
    /// no longer holds the backup, for example because the session has moved. Begin a new one then.
    pub async fn backup_part(
        &self,
        backup: &BackupSummary,
        offset: u64,
    ) -> Result<Option<Bytes>, RequestError> {
        let query = Query::BackupPart(BackupOffset { entry: backup.entry, offset });
        let part =
            self.ask(query, Level::Stale, pick!(Answer::BackupPart { bytes } => bytes)).await?;
        Ok(Some(part).filter(|part| !part.is_empty()))
    }
}
