//! Clears what is in doubt in the log of a stopped node that is the only voter: whether its newest vote is there, and
//! whether its end is. No other node relies on the vote, and none knows the end better.

use std::path::Path;
use std::sync::Arc;

use quorate_storage::identity::IdentityFile;
use quorate_storage::inspect::OverlayDisk;
use quorate_storage::{Disk, Log, LogError, LogOptions, OpenError, Step, Tail, layout};

use crate::bootstrap::phase::BootstrapPhase;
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
    let dry: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    let has_doubts = carry_out(&dry, dir)?;
    if dry_run || !has_doubts {
        return Ok(has_doubts);
    }
    carry_out(disk, dir)
}

fn carry_out(disk: &Arc<dyn Disk>, dir: &Path) -> Result<bool, AcceptLossError> {
    if IdentityFile::open(Arc::clone(disk), dir)?.1.is_none() {
        return Ok(false);
    }
    let directory = Directory::open(Arc::clone(disk), dir.to_owned())?;
    let BootstrapPhase::Formed { roster, .. } = directory.phase() else { return Ok(false) };
    let voters: Vec<_> = roster.voters().collect();
    let [own] = voters[..] else { return Ok(false) };
    if !directory.is_of(&own.name) {
        return Ok(false);
    }
    let options = LogOptions::new(roster.cluster.0, roster.lineage.0);
    let opened = Log::open(Arc::clone(disk), &layout::log_dir(dir), options);
    let (log, mut writer, report) = match opened {
        Err(OpenError::Hole(_)) => return Ok(false),
        opened => opened?,
    };
    if report.hard_state_proven && report.tail == Tail::Proven {
        return Ok(false);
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
    Ok(true)
}
