//! Accepts a data loss on a single node: it continues without the lost entries, in a new lineage.
//!
//! The order ensures that after a crash the node either still refuses to start, or is done: first
//! everything is tried without writing; then the snapshot that the state begins from is written for
//! the new lineage, then the identity takes that lineage, and only then the log is cut. If entries are lost, a snapshot
//! of the remaining state with a much higher number is written before the identity too. The next start continues after it.

use bytes::Bytes;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::disk::Folder;
use quorate_storage::identity::IdentityFile;
use quorate_storage::inspect::OverlayDisk;
use quorate_storage::snapshot::{Catalogue, Kept, SnapshotHead, SnapshotReader};
use quorate_storage::{
    Diagnosis, Disk, LogOptions, Loss, LossError, OpenError, SnapshotEnd, layout, survey,
};

use crate::backup::sole_voter;
use crate::bootstrap::phase::BootstrapPhase;
use crate::cluster::Roster;
use crate::directory::data_dir::{Directory, random_number};
use crate::directory::marker::LINEAGE_OVER;
use crate::entry_beyond;
use crate::error::StartError;
use crate::log_state::replay::offline::{OfflineError, OfflineReplica};
use crate::repair::doubts::is_intact;
use quorate_domain::id::{ClusterId, Lineage};
use quorate_domain::machine::Machine;
use quorate_runtime::clock::Clock;
use quorate_storage::snapshot::Owner;

/// Result of an accepted loss.
#[derive(Debug)]
pub struct AcceptedLoss {
    /// The new lineage.
    pub lineage: Lineage,
    /// The last entry of the snapshot that the state begins from, if there is one.
    pub snapshot: Option<u64>,
    /// What is lost, what is kept, and where the damaged files are.
    pub loss: Loss,
}

/// Why a loss cannot be accepted. Nothing has changed, or a repeated call continues.
#[derive(Debug, thiserror::Error)]
pub enum AcceptLossError {
    /// The folder belongs to no formed cluster.
    #[error("{} is not the directory of a node that belongs to a cluster", dir.display())]
    NotAMember {
        /// The node's directory.
        dir: PathBuf,
    },
    /// Its peers have what it lost.
    #[error(
        "{} belongs to a cluster of {members} nodes: start it, and it is repaired from the others",
        dir.display()
    )]
    HasPeers {
        /// The node's directory.
        dir: PathBuf,
        /// How many.
        members: usize,
    },
    /// The remaining log does not reach down to any intact snapshot.
    #[error(
        "nothing can be kept: the log would begin at entry {first}, and the newest intact snapshot \
         ends at {}",
        snapshot.map_or_else(|| "none".to_owned(), |index| index.to_string())
    )]
    StateLost {
        /// The first remaining entry.
        first: u64,
        /// The last entry of the snapshot.
        snapshot: Option<u64>,
    },
    /// Neither log nor snapshot remains.
    #[error(transparent)]
    Loss(#[from] LossError),
    /// The directory cannot be used.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// A snapshot cannot be written for the new lineage.
    #[error("the snapshot cannot be written again")]
    Snapshot(#[source] io::Error),
}

impl From<OpenError> for AcceptLossError {
    fn from(error: OpenError) -> Self {
        Self::Directory(error.into())
    }
}

/// Makes a stopped single node startable without its lost entries. `None` when its log has no hole.
/// With `dry_run` nothing is written. The caller holds the directory's lock.
///
/// # Errors
/// [`AcceptLossError`].
pub fn accept_loss(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    dry_run: bool,
) -> Result<Option<AcceptedLoss>, AcceptLossError> {
    let dry: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    let Some(tried) = carry_out(&dry, dir, None)? else { return Ok(None) };
    if dry_run {
        return Ok(Some(tried));
    }
    let is_lossy = tried.loss.parts.iter().any(|part| !part.lost.is_empty());
    let remaining = is_lossy.then(|| renumbered_state(&dry, dir)).transpose();
    let remaining =
        remaining.map_err(|error| AcceptLossError::Snapshot(io::Error::other(error)))?;
    drop(dry);
    carry_out(disk, dir, remaining)
}

/// The newest state of a directory, at an entry that the lost part of its log cannot have reached.
fn renumbered_state(
    disk: &Arc<dyn Disk>,
    dir: &Path,
) -> Result<(SnapshotHead, Machine), OfflineError> {
    let replica = OfflineReplica::open(disk, dir)?;
    let last = replica.newest().unwrap_or(0);
    // Messages that the log lacks are part of the accepted loss.
    let (mut machine, _) = replica.state_with_messages(last)?;
    let now_ms = Clock::system().wall_ms();
    let index = entry_beyond(last, machine.wall_time_ms(), now_ms);
    machine.skip_to(index, now_ms, format!("accept the loss of the entries after {last}"));
    let term = replica.log.term_at(last).or_else(|| Some(replica.catalogue.newest()?.id.term));
    let Owner { cluster_id, lineage } = replica.owner;
    let head = SnapshotHead {
        cluster_id,
        lineage,
        index,
        term: term.unwrap_or(0),
        chain: lineage,
        state_hash: machine.hash(),
        meta: Bytes::new(),
    };
    Ok((head, machine))
}

/// Number of members of the cluster that a directory belongs to; `None` when it belongs to none,
/// or cannot be read. Changes nothing.
pub fn members(disk: &Arc<dyn Disk>, dir: &Path) -> Option<usize> {
    let dry: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    let (_, identity) = IdentityFile::open(dry, dir).ok()?;
    match BootstrapPhase::take(&mut identity?.extra).ok()? {
        BootstrapPhase::Formed { roster, .. } => Some(roster.members.len()),
        _ => None,
    }
}

fn carry_out(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    remaining: Option<(SnapshotHead, Machine)>,
) -> Result<Option<AcceptedLoss>, AcceptLossError> {
    let not_a_member = || AcceptLossError::NotAMember { dir: dir.to_owned() };
    if IdentityFile::open(Arc::clone(disk), dir)?.1.is_none() {
        return Err(not_a_member());
    }
    let mut directory = Directory::open(Arc::clone(disk), dir.to_owned())?;
    let BootstrapPhase::Formed { roster, begun } = directory.phase().clone() else {
        return Err(not_a_member());
    };
    let [founder] = &roster.members[..] else {
        if is_intact(disk, dir, &roster) {
            return Ok(None);
        }
        let members = roster.members.len();
        return Err(AcceptLossError::HasPeers { dir: dir.to_owned(), members });
    };
    let name = founder.name.clone();
    let log_dir = layout::log_dir(dir);
    let old = LogOptions::new(roster.cluster.0, roster.lineage.0);
    if survey(Arc::clone(disk), &log_dir, &old)? == Diagnosis::Sound {
        return Ok(None);
    }
    let lineage = roster.lineage.successor(random_number()?, &[]);
    let kept = renew_snapshot(disk, dir, roster.cluster, lineage)?;
    // A log that has lost even the bootstrap of its cluster has to repeat it.
    if let Some((head, mut machine)) =
        remaining.filter(|(_, it)| it.configuration().identity().is_some())
    {
        machine.begin_lineage(lineage);
        let head = SnapshotHead {
            lineage: lineage.0,
            state_hash: machine.hash(),
            meta: sole_voter(founder.id, &head),
            ..head
        };
        let (catalogue, _) = Catalogue::open(Arc::clone(disk), &layout::snapshot_dir(dir), None)
            .map_err(StartError::Snapshots)?;
        catalogue
            .write(head, machine.to_records())
            .map_err(|error| AcceptLossError::Snapshot(io::Error::other(error)))?;
    }
    let roster = Roster { lineage, changed: 0, ..roster };
    let options = LogOptions::new(roster.cluster.0, lineage.0);
    // The cluster begins the new lineage when the node starts.
    let folder = Folder::existing(Arc::clone(disk), dir);
    folder.replace(LINEAGE_OVER, &[]).map_err(StartError::from)?;
    folder.sync().map_err(StartError::from)?;
    directory.store_phase(BootstrapPhase::Formed { roster, begun }, &name)?;
    let end = kept.as_ref().map(|kept| SnapshotEnd {
        index: kept.id.index,
        term: kept.id.term,
        chain: kept.head.chain,
    });
    let loss = quorate_storage::accept_loss(disk, &log_dir, &options, end)?;
    let snapshot = kept.map(|kept| kept.id.index);
    let next = snapshot.map_or(0, |index| index + 1);
    if loss.kept.start > next || (loss.kept.is_empty() && snapshot.is_none()) {
        return Err(AcceptLossError::StateLost { first: loss.kept.start, snapshot });
    }
    Ok(Some(AcceptedLoss { lineage, snapshot, loss }))
}

/// Writes the newest intact snapshot, of any lineage, again for the new one.
fn renew_snapshot(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    cluster: ClusterId,
    lineage: Lineage,
) -> Result<Option<Kept>, AcceptLossError> {
    let refused = |error| AcceptLossError::Directory(StartError::Snapshots(error));
    let dir = layout::snapshot_dir(dir);
    let (catalogue, _) = Catalogue::open(Arc::clone(disk), &dir, None).map_err(refused)?;
    let (reader, _) = catalogue.newest_verified().map_err(refused)?;
    let Some(reader) = reader.filter(|found| found.head().cluster_id == cluster.0) else {
        return Ok(None);
    };
    let renewed = copy(&catalogue, &reader, lineage).map_err(AcceptLossError::Snapshot)?;
    Ok(Some(renewed))
}

fn copy(catalogue: &Catalogue, reader: &SnapshotReader, lineage: Lineage) -> io::Result<Kept> {
    let head = SnapshotHead { lineage: lineage.0, ..reader.head().clone() };
    let mut writer = catalogue.begin(head).map_err(io::Error::other)?;
    for record in reader.records() {
        let record = record.map_err(io::Error::other)?;
        writer.extend([record]).map_err(io::Error::other)?;
    }
    catalogue.finish(writer).map_err(io::Error::other)
}
