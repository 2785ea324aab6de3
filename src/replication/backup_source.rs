//! The state that a backup is made from: that of a running node, or that in a node's directory.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::inspect::OverlayDisk;
use quorate_storage::snapshot::{self, FormatError, Owner, SnapshotHead};
use quorate_storage::{Disk, Log};
use tokio::sync::mpsc;

use crate::backup::BackupError;
use crate::directory::marker::QUARANTINED;
use crate::handle::Replication;
use crate::log_state::replay::offline::OfflineReplica;
use crate::members::committed::CommittedFile;
use crate::repair::accept_loss::members;
use quorate_domain::machine::Machine;
use quorate_protocol::read::snapshots::{BACKUP_PART_BYTES_MAX, BackupSummary};
use quorate_runtime::supervisor::{SpawnError, Supervisor};

/// How often the directory of a running node is opened again while its files are replaced.
const ATTEMPTS_MAX: usize = 8;
/// Parts that are encoded before they are asked for.
const PARTS_AHEAD: usize = 2;
/// The pause between two looks at the flushed end of the log.
const DURABLE_POLL: Duration = Duration::from_millis(5);

/// The consecutive parts of a backup file. The channel closes after the last one.
pub type BackupParts = mpsc::Receiver<Result<Bytes, FormatError>>;

/// How much of the log in a directory a backup includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupExtent {
    /// The entries that the directory records as committed. A running node updates that record every 5 s.
    Recorded,
    /// At least the entries up to this result of [`Replication::flushed_read_index`].
    Confirmed(u64),
    /// All entries, committed or not.
    WholeLog,
}

/// A state with its place in the log.
#[derive(Debug)]
pub struct BackupSource {
    head: SnapshotHead,
    machine: Machine,
    lacks_messages: bool,
}

impl BackupSource {
    /// Reads the directory of a node, which may be running. Blocks, and changes nothing.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn read(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        extent: BackupExtent,
    ) -> Result<Self, BackupError> {
        if disk.list(dir).is_ok_and(|files| files.iter().any(|file| file == QUARANTINED)) {
            return Err(BackupError::Quarantined { dir: dir.to_owned() });
        }
        // Segments of a running node are purged and begun meanwhile.
        for _ in 1..ATTEMPTS_MAX {
            match Self::read_once(disk, dir, extent) {
                Err(BackupError::Changing { .. } | BackupError::Directory(_)) => {}
                read => return read,
            }
        }
        Self::read_once(disk, dir, extent)
    }

    fn read_once(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        extent: BackupExtent,
    ) -> Result<Self, BackupError> {
        let changing = || BackupError::Changing { dir: dir.to_owned() };
        // What is known to be committed, before the log is opened: the log must reach that far.
        let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
        let committed = CommittedFile::open(&overlay, dir);
        let replica = OfflineReplica::open(disk, dir)?;
        let (log, catalogue) = (&replica.log, &replica.catalogue);
        // Everything that an only member has flushed is committed.
        let mut entry = if extent == BackupExtent::WholeLog
            || members(disk, dir) == Some(1)
            || replica.snapshot_ahead().is_some()
        {
            replica.newest()
        } else {
            let known = committed.newest_in(log, catalogue).map(|known| known.index);
            if known < committed.stored_index() {
                return Err(changing());
            }
            // Only a snapshot vouches for these entries, and any number of acknowledged writes may follow it.
            if extent == BackupExtent::Recorded
                && committed.stored_index().is_none()
                && let Some(entry) = known.filter(|_| known < replica.newest())
            {
                return Err(BackupError::Unrecorded { dir: dir.to_owned(), entry });
            }
            known
        };
        if let BackupExtent::Confirmed(confirmed) = extent {
            entry = entry.max(Some(confirmed));
        }
        let entry = entry.ok_or_else(|| BackupError::NothingCommitted { dir: dir.to_owned() })?;
        let (machine, is_complete) = replica.state_with_messages(entry)?;
        let of_snapshot = || {
            let kept = catalogue.list().into_iter().find(|kept| kept.id.index == entry);
            kept.map(|kept| (kept.id.term, kept.head.chain))
        };
        let place = term_and_chain(log, entry).or_else(of_snapshot).ok_or_else(changing)?;
        Ok(Self { lacks_messages: !is_complete, ..Self::new(replica.owner, machine, place) })
    }

    fn new(
        Owner { cluster_id, lineage }: Owner,
        machine: Machine,
        (term, chain): (u64, u64),
    ) -> Self {
        let (index, state_hash, meta) = (machine.applied(), machine.hash(), Bytes::new());
        Self {
            head: SnapshotHead { lineage, cluster_id, index, term, chain, state_hash, meta },
            machine,
            lacks_messages: false,
        }
    }

    /// Adds the messages for persistent sessions that only the log has yet.
    pub async fn add_recent_messages(&mut self, replication: &Replication) {
        self.lacks_messages = !replication.queue_recent(&mut self.machine).await;
        self.head.state_hash = self.machine.hash();
    }

    /// Whether persistent sessions may wait for messages from a part of the log that the node does not have.
    #[must_use]
    pub fn lacks_messages(&self) -> bool {
        self.lacks_messages
    }

    /// The state.
    #[must_use]
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// What the backup holds.
    #[must_use]
    pub fn summary(&self) -> BackupSummary {
        let (wall_time_ms, topics) = (self.machine.wall_time_ms(), self.machine.topics().len());
        BackupSummary { entry: self.head.index, wall_time_ms, topics: topics as u64 }
    }

    /// The bytes of the backup file, in pieces that are encoded when they are asked for.
    pub fn pieces(&self) -> impl Iterator<Item = Result<Bytes, FormatError>> {
        snapshot::encode(&self.head, self.machine.to_records())
    }

    /// Encodes the file on a separate thread, in parts of at most [`BACKUP_PART_BYTES_MAX`]. The thread frees the state
    /// and ends after the last part, or when the receiver is dropped.
    ///
    /// # Errors
    /// [`SpawnError`].
    pub fn into_parts(self, supervisor: &Supervisor) -> Result<BackupParts, SpawnError> {
        let (sender, parts) = mpsc::channel(PARTS_AHEAD);
        supervisor.spawn_thread("backup", move |_| {
            let _abandoned = self.pieces().try_for_each(|piece| match piece {
                Ok(piece) => (piece.chunks(BACKUP_PART_BYTES_MAX))
                    .try_for_each(|part| sender.blocking_send(Ok(piece.slice_ref(part)))),
                Err(error) => sender.blocking_send(Err(error)),
            });
            // Freeing a large state takes long, and the receiver must not wait for that.
            drop(sender);
        })?;
        Ok(parts)
    }
}

impl Replication {
    /// The newest applied state; `None` while a snapshot of another node replaces the log. May read the disk.
    #[must_use]
    pub fn backup_source(&self) -> Option<BackupSource> {
        let (machine, member) = (self.view(), self.member());
        let place = term_and_chain(self.log(), machine.applied())?;
        let owner = Owner { cluster_id: member.cluster.0, lineage: member.lineage.0 };
        Some(BackupSource::new(owner, machine, place))
    }

    /// As [`read_index`](Self::read_index), but also waits until the entry is in this node's directory. `None` without a
    /// quorum, or when `patience` runs out.
    pub async fn flushed_read_index(&self, patience: Duration) -> Option<u64> {
        let flushed = async {
            let entry = self.read_index(patience).await.ok()?;
            while self.log().durable() < Some(entry) {
                tokio::time::sleep(DURABLE_POLL).await;
            }
            Some(entry)
        };
        tokio::time::timeout(patience, flushed).await.ok()?
    }
}

fn term_and_chain(log: &Log, entry: u64) -> Option<(u64, u64)> {
    Some((log.term_at(entry)?, log.chain_at(entry).ok()?))
}
