//! An operator's decision about what is in doubt in the log of a stopped voter.
//!
//! The only voter clears its doubts: whether its newest vote is there, and whether the end of its log is. No other node
//! relies on the vote, and none knows the end better. One of several voters records that it may vote without that end.

use std::path::Path;
use std::sync::Arc;

use quorate_storage::identity::IdentityFile;
use quorate_storage::inspect::{OverlayDisk, stored_commit_index};
use quorate_storage::snapshot::{Catalogue, Owner};
use quorate_storage::{
    Disk, Log, LogError, LogOptions, MemberLoss, OpenError, SnapshotEnd, Step, Tail, layout,
};

use crate::bootstrap::phase::BootstrapPhase;
use crate::cluster::Roster;
use crate::consensus::log_store::vote_after_lost_terms;
use crate::directory::data_dir::Directory;
use crate::error::StartError;
use crate::repair::accept_loss::AcceptLossError;

/// Clears the doubts, and returns whether there were any. A log with a hole is left as it is, and so is the directory of
/// a node with other voters. With `dry_run` nothing is written. The caller holds the directory's lock.
///
/// # Errors
/// [`AcceptLossError::Directory`].
pub fn clear_doubts(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    dry_run: bool,
) -> Result<bool, AcceptLossError> {
    Ok(after_trial(disk, dry_run, |disk| clear(disk, dir))?.is_some())
}

/// Lets one of several voters vote although the end of its log is damaged, once a quorum needs it. Returns what is lost,
/// or `None` if the log is not damaged. With `dry_run` nothing is written. The caller holds the directory's lock.
///
/// # Errors
/// [`AcceptLossError::Directory`], [`AcceptLossError::Loss`].
pub fn accept_damaged_end(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    dry_run: bool,
) -> Result<Option<MemberLoss>, AcceptLossError> {
    after_trial(disk, dry_run, |disk| {
        let roster = roster_of_voter(disk, dir)?.filter(|roster| roster.voters().count() > 1);
        let Some(roster) = roster else { return Ok(None) };
        let options = log_options(disk, dir, &roster);
        let snapshot = newest_snapshot(disk, dir, &roster)?;
        Ok(quorate_storage::accept_damaged_end(disk, &layout::log_dir(dir), &options, snapshot)?)
    })
}

/// The end of a member's newest intact snapshot.
fn newest_snapshot(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    roster: &Roster,
) -> Result<Option<SnapshotEnd>, StartError> {
    let owner = Owner { cluster_id: roster.cluster.0, lineage: roster.lineage.0 };
    let (catalogue, _) = Catalogue::open(Arc::clone(disk), &layout::snapshot_dir(dir), Some(owner))
        .map_err(StartError::Snapshots)?;
    let (reader, _) = catalogue.newest_verified().map_err(StartError::Snapshots)?;
    Ok(reader.map(|reader| {
        let head = reader.head();
        SnapshotEnd { index: head.index, term: head.term, chain: head.chain }
    }))
}

/// Whether a member's log opens with its entries, and without any doubt. Changes nothing.
pub(super) fn is_intact(disk: &Arc<dyn Disk>, dir: &Path, roster: &Roster) -> bool {
    let dry: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    let opened = Log::open(dry, &layout::log_dir(dir), log_options(disk, dir, roster));
    opened.is_ok_and(|(log, _, report)| {
        log.next_index() > 0 && report.hard_state_proven && report.tail == Tail::Proven
    })
}

/// Why voters with these names do not vote, and the remedy.
pub(crate) fn damage_advice(names: &str) -> String {
    format!(
        "the log of {names} is damaged and may lack acknowledged writes, so its vote does not count; start the missing \
         members, or if they are lost, stop {names} and run `quorate log repair --accept-loss DIR` on the data directory"
    )
}

/// Makes a change without writing, and then on the disk, unless it finds nothing to do or `dry_run` is set.
fn after_trial<T>(
    disk: &Arc<dyn Disk>,
    dry_run: bool,
    change: impl Fn(&Arc<dyn Disk>) -> Result<Option<T>, AcceptLossError>,
) -> Result<Option<T>, AcceptLossError> {
    let dry: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    match change(&dry)? {
        Some(_) if !dry_run => change(disk),
        tried => Ok(tried),
    }
}

/// The members as a directory has them, if it is that of a voter.
fn roster_of_voter(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<Roster>, AcceptLossError> {
    if IdentityFile::open(Arc::clone(disk), dir)?.1.is_none() {
        return Ok(None);
    }
    let directory = Directory::open(Arc::clone(disk), dir.to_owned())?;
    let BootstrapPhase::Formed { roster, .. } = directory.phase() else { return Ok(None) };
    let votes = roster.voters().any(|voter| directory.is_of(&voter.name));
    Ok(votes.then(|| roster.clone()))
}

/// The options with which a start judges the end of the log.
fn log_options(disk: &Arc<dyn Disk>, dir: &Path, roster: &Roster) -> LogOptions {
    let known_flushed = stored_commit_index(disk, dir);
    LogOptions { known_flushed, ..LogOptions::new(roster.cluster.0, roster.lineage.0) }
}

fn clear(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<()>, AcceptLossError> {
    let Some(roster) = roster_of_voter(disk, dir)? else { return Ok(None) };
    let voters: Vec<_> = roster.voters().collect();
    let [own] = voters[..] else { return Ok(None) };
    let options = log_options(disk, dir, &roster);
    let opened = Log::open(Arc::clone(disk), &layout::log_dir(dir), options);
    let (log, mut writer, report) = match opened {
        Err(OpenError::Hole(_)) => return Ok(None),
        opened => opened?,
    };
    if report.hard_state_proven && report.tail == Tail::Proven {
        return Ok(None);
    }
    let state_fault = |source| StartError::State { dir: dir.to_owned(), source };
    let refused = |error: LogError| state_fault(std::io::Error::other(error));
    if !report.hard_state_proven {
        let vote = vote_after_lost_terms(&log, own.id.0).map_err(state_fault)?;
        log.save_hard_state(vote, Box::new(|_| ())).map_err(refused)?;
        if !matches!(writer.step(None), Step::Flushed { .. }) {
            let error = std::io::Error::other("a vote cannot be written");
            return Err(state_fault(error).into());
        }
    }
    log.clear_doubts().map_err(refused)?;
    Ok(Some(()))
}
