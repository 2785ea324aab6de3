//! Backup and restore: the cluster's state in one file, and a new cluster from it.
//!
//! A backup is a snapshot file: each byte is covered by a checksum, and the state by its hash. It is
//! made from the directory of any node, which may be running. A restore creates the directory of the
//! first node of a new cluster, with new identifiers, so that it can never meet the cluster that
//! the backup was made of; other nodes join it with empty directories.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::inspect::OverlayDisk;
use quorate_storage::snapshot::{
    Owner, SnapshotError, SnapshotHead, SnapshotReader, SnapshotWriter,
};
use quorate_storage::{Disk, layout};

use crate::bootstrap::phase::BootstrapPhase;
use crate::cluster::{Roster, RosterEntry};
use crate::consensus::raft_codec::vote_bytes;
use crate::consensus::raft_types::{Leader, Membership, StoredMembership, Vote, log_id};
use crate::consensus::state_store::membership_bytes;
use crate::directory::data_dir::{Directory, random_number};
use crate::directory::marker::QUARANTINED;
use crate::directory::switches;
use crate::error::StartError;
use crate::log_state::Retention;
use crate::log_state::replay::offline::{OfflineError, OfflineReplica};
use crate::log_state::replay::replayer;
use crate::log_state::storage::{ReplicaStorage, StorageOptions, durably, restart_after};
use crate::members::committed::CommittedFile;
use crate::repair::accept_loss::members;
use quorate_domain::configuration::ClusterIdentity;
use quorate_domain::id::{ClusterId, Lineage, NodeId};
use quorate_domain::machine::Machine;
use quorate_domain::node::members::{Member, MemberRole};
use quorate_domain::node::name::NodeName;
use quorate_runtime::supervisor::Supervisor;

/// How long the threads that write the log have to end.
const WRITER_PATIENCE: Duration = Duration::from_secs(10);
/// How often the directory of a running node is opened again while its files are replaced.
const ATTEMPTS_MAX: usize = 8;

/// What a backup holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backup {
    /// The cluster that it was made of.
    pub cluster: ClusterId,
    /// The last entry of the log that it includes.
    pub entry: u64,
    /// The leader's wall clock at that entry, milliseconds since 1970.
    pub wall_time_ms: u64,
    /// Topics.
    pub topics: usize,
    /// Length of the file.
    pub bytes: u64,
}

/// Why there is no backup, or no restore. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The node's directory cannot be read.
    #[error(transparent)]
    Directory(#[from] OfflineError),
    /// Files were replaced during each attempt.
    #[error("the files in {} change too fast; try again, or stop the node first", dir.display())]
    Changing {
        /// The node's directory.
        dir: PathBuf,
    },
    /// The node has found its state to be wrong.
    #[error("the state in {} differs from the state of the other nodes; use another node's data directory", dir.display())]
    Quarantined {
        /// The node's directory.
        dir: PathBuf,
    },
    /// Nothing is known to be committed.
    #[error(
        "{} has no entries that are known to be committed; a running node records its commit index every 5 s",
        dir.display()
    )]
    NothingCommitted {
        /// The node's directory.
        dir: PathBuf,
    },
    /// The file cannot be written, or is no intact backup.
    #[error(transparent)]
    File(#[from] SnapshotError),
    /// The file has a valid format and another state than it was made from.
    #[error("{} is not a backup that can be restored", file.display())]
    State {
        /// The file.
        file: PathBuf,
        /// What is wrong.
        source: io::Error,
    },
    /// The new directory cannot be written.
    #[error(transparent)]
    NewDirectory(#[from] StartError),
    /// The disk refused.
    #[error("{} cannot be written", path.display())]
    Disk {
        /// What.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// What a backup is made from.
struct Source {
    log_state: OfflineReplica,
    /// The entry up to which the node is backed up.
    entry: u64,
    /// The state after it.
    machine: Machine,
}

/// Reads a node's directory.
fn read(disk: &Arc<dyn Disk>, dir: &Path, whole_log: bool) -> Result<Source, BackupError> {
    // What is known to be committed, before the log is opened: the log must reach that far.
    let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    let committed = CommittedFile::open(&overlay, dir);
    let log_state = OfflineReplica::open(disk, dir)?;
    // Everything that an only member has flushed is committed.
    let entry =
        if whole_log || members(disk, dir) == Some(1) || log_state.snapshot_ahead().is_some() {
            log_state.newest()
        } else {
            let known =
                committed.newest_in(&log_state.log, &log_state.catalogue).map(|known| known.index);
            if known < committed.stored_index() {
                return Err(BackupError::Changing { dir: dir.to_owned() });
            }
            known
        };
    let entry = entry.ok_or_else(|| BackupError::NothingCommitted { dir: dir.to_owned() })?;
    let machine = log_state.state_after(entry)?;
    Ok(Source { log_state, entry, machine })
}

/// Writes the newest state that a node's directory is known to have committed into a new file in
/// `folder`, which is created; returns its path. The node may be running. The state of a node that runs, or
/// was killed, is up to 5 s old. With `whole_log` everything in its log is included, committed or not.
///
/// # Errors
/// [`BackupError`].
pub fn backup(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    folder: &Path,
    whole_log: bool,
) -> Result<(Backup, PathBuf), BackupError> {
    if disk.list(dir).is_ok_and(|files| files.iter().any(|file| file == QUARANTINED)) {
        return Err(BackupError::Quarantined { dir: dir.to_owned() });
    }
    // Segments of a running node are purged and begun meanwhile.
    let mut attempts = 1;
    let Source { log_state, entry, machine } = loop {
        match read(disk, dir, whole_log) {
            Ok(source) => break source,
            Err(BackupError::Changing { .. } | BackupError::Directory(_))
                if attempts < ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            Err(error) => return Err(error),
        }
    };
    let (log, catalogue) = (&log_state.log, &log_state.catalogue);
    let of_snapshot = || {
        let kept = catalogue.list().into_iter().find(|kept| kept.id.index == entry);
        kept.map(|kept| (kept.id.term, kept.head.chain))
    };
    let of_log = || Some((log.term_at(entry)?, log.chain_at(entry).ok()?));
    let (term, chain) = of_log()
        .or_else(of_snapshot)
        .ok_or_else(|| BackupError::NothingCommitted { dir: dir.to_owned() })?;
    let head = SnapshotHead {
        lineage: log_state.owner.lineage,
        cluster_id: log_state.owner.cluster_id,
        index: entry,
        term,
        chain,
        state_hash: machine.hash(),
        meta: Bytes::new(),
    };
    let refused = |source| BackupError::Disk { path: folder.to_owned(), source };
    disk.create_dir(folder).map_err(refused)?;
    let mut writer = SnapshotWriter::create(Arc::clone(disk), folder, head)?;
    writer.extend(machine.to_records())?;
    let written = writer.finish()?;
    let backup = describe(&machine, log_state.owner.cluster_id, written.file_bytes);
    Ok((backup, folder.join(written.id.file_name())))
}

/// Creates the directory of a node called `name`, the only member of a new cluster with the state of a
/// backup. `dir` must not exist; after an error it is incomplete.
///
/// # Errors
/// [`BackupError`].
pub async fn restore(
    disk: &Arc<dyn Disk>,
    file: &Path,
    dir: &Path,
    name: &NodeName,
) -> Result<Backup, BackupError> {
    let reader = SnapshotReader::open(&**disk, file)?;
    let machine = replayer::restore(&reader);
    let machine = machine.map_err(|source| BackupError::State { file: file.to_owned(), source })?;
    let restored = describe(&machine, reader.head().cluster_id, reader.file_bytes());
    let supervisor = Supervisor::new("restore");
    let written = write_directory(disk, dir, name, reader.head(), machine, &supervisor).await;
    supervisor.stop(WRITER_PATIENCE).await;
    written.map(|()| restored)
}

async fn write_directory(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    name: &NodeName,
    head: &SnapshotHead,
    machine: Machine,
    supervisor: &Supervisor,
) -> Result<(), BackupError> {
    let mut directory = Directory::open(Arc::clone(disk), dir.to_owned())?;
    // As drawn by the founders of a cluster: 63 bits, never zero.
    let id = || random_number().map(|number| (number >> 1).max(1));
    let (cluster, lineage, node) = (ClusterId(id()?), Lineage(id()?), NodeId(id()?));
    let role = MemberRole::Voter;
    let member = Member { name: name.as_str().to_owned(), nonce: directory.nonce(), role };
    let machine = machine.into_new_cluster(ClusterIdentity { cluster, lineage }, node, member);
    let entry = RosterEntry { id: node, name: name.clone(), nonce: directory.nonce(), role };
    let roster = Roster { cluster, lineage, changed: head.index, members: vec![entry] };
    // Until the phase is stored the node would refuse this log, and after that everything is there.
    let phase = BootstrapPhase::Formed { roster, begun: true };
    let options = StorageOptions {
        disk: Arc::clone(disk),
        dir: dir.to_owned(),
        owner: Owner { cluster_id: cluster.0, lineage: lineage.0 },
        segment_bytes: Retention::default()
            .on_disk_of(disk.total_bytes(dir).unwrap_or(u64::MAX))
            .segment_bytes,
        has_begun: false,
    };
    let storage = ReplicaStorage::open(&options, supervisor).await.map_err(StartError::from)?;
    let head = SnapshotHead {
        cluster_id: cluster.0,
        lineage: lineage.0,
        state_hash: machine.hash(),
        meta: sole_voter(node, head),
        ..head.clone()
    };
    let kept = storage.catalogue.write(head, machine.to_records())?;
    let log_fault = |source| BackupError::Disk { path: layout::log_dir(dir), source };
    // The next leader's term follows this one: entries must not go back to an earlier term.
    let leader_id = Leader { term: kept.id.term, voted_for: node.0 };
    let vote = vote_bytes(&Vote { leader_id, committed: false });
    let saved = durably(|done| storage.log.save_hard_state(vote.clone(), done)).await;
    saved.map_err(log_fault)?;
    restart_after(&storage.log, &kept.head).await.map_err(log_fault)?;
    storage.log.close();
    switches::accept_any(&directory)?;
    directory.store_phase(phase, name)?;
    Ok(())
}

/// What the consensus engine finds in the snapshot: this node alone votes.
fn sole_voter(node: NodeId, head: &SnapshotHead) -> Bytes {
    let nodes = BTreeMap::from([(node.0, ())]);
    let membership = Membership::new(vec![BTreeSet::from([node.0])], nodes);
    let membership = membership.expect("the voter is one of the nodes");
    membership_bytes(&StoredMembership::new(Some(log_id(head.term, head.index)), membership))
}

fn describe(machine: &Machine, cluster: u64, bytes: u64) -> Backup {
    Backup {
        cluster: ClusterId(cluster),
        entry: machine.applied(),
        wall_time_ms: machine.wall_time_ms(),
        topics: machine.topics().len(),
        bytes,
    }
}
