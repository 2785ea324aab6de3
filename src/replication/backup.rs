//! Backup and restore: the cluster's state in one file, and a new cluster from it.
//!
//! A backup is a snapshot file: each byte is covered by a checksum, and the state by its hash. It is
//! made from the state of any node (`backup_source.rs`). A restore creates the directory of the
//! first node of a new cluster, with new identifiers, so that it can never meet the cluster that
//! the backup was made of; other nodes join it with empty directories.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::snapshot::{
    Owner, SnapshotError, SnapshotFault, SnapshotHead, SnapshotStream,
};
use quorate_storage::{Disk, layout};

use crate::bootstrap::phase::BootstrapPhase;
use crate::cluster::{Roster, RosterEntry};
use crate::consensus::raft_codec::vote_bytes;
use crate::consensus::raft_types::{Leader, Membership, StoredMembership, Vote, log_id};
use crate::consensus::state_store::membership_bytes;
use crate::directory::data_dir::{Directory, random_number};
use crate::directory::switches;
use crate::entry_beyond;
use crate::error::StartError;
use crate::log_state::replay::offline::OfflineError;
use crate::log_state::replay::replayer;
use crate::log_state::storage::{ReplicaStorage, StorageOptions, durably, restart_after};
use crate::log_state::{Outdated, Retention};
use crate::recent_messages;
use quorate_domain::configuration::ClusterIdentity;
use quorate_domain::id::{ClusterId, Lineage, NodeId};
use quorate_domain::machine::Machine;
use quorate_domain::node::members::{Member, MemberRole};
use quorate_domain::node::name::NodeName;
use quorate_domain::session::messaging::queue::QueuedMessage;
use quorate_runtime::clock::{Clock, wall_time_text};
use quorate_runtime::supervisor::Supervisor;

/// How long the threads that write the log have to end.
const WRITER_PATIENCE: Duration = Duration::from_secs(10);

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
    /// The state hash that the cluster had after that entry.
    pub state_hash: u64,
}

/// A state that was read from a backup, and its place in the log of the cluster that it was made of.
#[derive(Debug, Clone)]
pub struct BackupState {
    /// Describes the last entry that the machine has applied.
    pub head: SnapshotHead,
    /// The state.
    pub machine: Machine,
    /// The bytes that were read.
    pub bytes: u64,
    /// A restored log continues beyond this entry too, which other parts of a continuous backup may have reached.
    pub used_entry: u64,
    /// The lineage of the restored cluster, once it is chosen.
    lineage: Option<Lineage>,
    /// All messages that the queue of the state lacks, if the snapshot has carried them.
    pub messages: Option<Vec<QueuedMessage>>,
}

impl BackupState {
    /// Reads a backup to its end, and checks every byte and the state hash.
    ///
    /// # Errors
    /// The error of `source`, or one of the kind [`io::ErrorKind::InvalidData`] if the backup is damaged. A backup of a
    /// newer version is not damaged, and [`Outdated::is_in`] recognises its error.
    pub fn read(source: &mut dyn io::Read) -> io::Result<Self> {
        let damaged = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let mut stream = SnapshotStream::open(source).map_err(|fault| match fault {
            SnapshotFault::Disk(error) => error,
            SnapshotFault::Format(error) => damaged(io::Error::other(error)),
        })?;
        let head = stream.head().clone();
        let mut is_unreadable = false;
        let mut records = stream.by_ref().map(|record| {
            is_unreadable = matches!(record, Err(SnapshotFault::Disk(_)));
            record.map_err(io::Error::other)
        });
        let read = recent_messages::take(&head, &mut records)
            .and_then(|messages| Ok((messages, replayer::restore_records(&head, &mut records)?)));
        let (messages, machine) = read.map_err(|error| {
            if is_unreadable || Outdated::is_in(&error) { error } else { damaged(error) }
        })?;
        Ok(Self {
            head,
            machine,
            messages,
            bytes: stream.bytes_read(),
            used_entry: 0,
            lineage: None,
        })
    }

    /// What it holds.
    #[must_use]
    pub fn describe(&self) -> Backup {
        describe(&self.machine, self.head.cluster_id, self.bytes)
    }

    /// Chooses the lineage of the restored cluster. `relatives` are the lineages that the same clients may have used, newest first.
    ///
    /// # Errors
    /// [`BackupError`] if the system has no random numbers.
    pub fn choose_lineage(&mut self, relatives: &[Lineage]) -> Result<Lineage, BackupError> {
        Ok(*self.lineage.insert(Lineage(self.head.lineage).successor(random_id()?, relatives)))
    }

    /// Creates the directory of a node called `name`, the only member of a new cluster with this state. `dir` must not exist;
    /// after an error it is incomplete.
    ///
    /// # Errors
    /// [`BackupError`].
    pub async fn restore(
        mut self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        name: &NodeName,
    ) -> Result<Backup, BackupError> {
        let restored = self.describe();
        let supervisor = Supervisor::new("restore");
        let lineage = self.lineage.map_or_else(|| self.choose_lineage(&[]), Ok)?;
        let Self { mut head, mut machine, used_entry, messages, .. } = self;
        machine.queue_recent(messages.unwrap_or_default());
        let Backup { cluster, entry, wall_time_ms, .. } = restored;
        let now_ms = Clock::system().wall_ms();
        head.index = entry_beyond(entry, wall_time_ms, now_ms).max(used_entry);
        let reason = format!(
            "restore cluster {cluster} after entry {entry}, {}",
            wall_time_text(wall_time_ms)
        );
        machine.skip_to(head.index, now_ms, reason);
        let written =
            Box::pin(write_directory(disk, dir, name, &head, machine, lineage, &supervisor)).await;
        supervisor.stop(WRITER_PATIENCE).await;
        written.map(|()| restored)
    }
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
        "{} has no entries that are known to be committed; back up the running cluster, or pass --whole-log to include all entries",
        dir.display()
    )]
    NothingCommitted {
        /// The node's directory.
        dir: PathBuf,
    },
    /// The directory has no record of its commit index, as in the first format.
    #[error(
        "{} does not record which entries after entry {entry} are committed, so the backup could lack acknowledged writes; \
         back up the running cluster, or pass --whole-log to include all entries",
        dir.display()
    )]
    Unrecorded { dir: PathBuf, entry: u64 },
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

/// As drawn by the founders of a cluster: 63 bits, never zero.
fn random_id() -> Result<u64, StartError> {
    random_number().map(|number| (number >> 1).max(1))
}

async fn write_directory(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    name: &NodeName,
    head: &SnapshotHead,
    machine: Machine,
    lineage: Lineage,
    supervisor: &Supervisor,
) -> Result<(), BackupError> {
    let mut directory = Directory::open(Arc::clone(disk), dir.to_owned())?;
    let (cluster, node) = (ClusterId(random_id()?), NodeId(random_id()?));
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
pub(crate) fn sole_voter(node: NodeId, head: &SnapshotHead) -> Bytes {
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
        state_hash: machine.hash(),
    }
}
