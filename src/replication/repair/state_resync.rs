//! Replaces a diverged state by one that a majority holds.
//!
//! The log is authoritative and equal everywhere; only the state that this node derived from it is
//! wrong. So a peer's snapshot is loaded separately, this node's log is applied to it up to the
//! present, and when a majority of the others holds the result, it replaces the state. Consensus is
//! not involved: entries, votes and acknowledgements stay as they are.
//!
//! Nothing is fetched before a majority says which state is correct, and a fetched snapshot is kept
//! for the next attempt: however long the others are absent, at most one snapshot is stored here.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::index::Index;
use quorate_storage::snapshot::{CatalogueError, SnapshotId, TransferError};
use tokio::sync::watch;

use crate::cluster::Peers;
use crate::consensus::snapshot_transfer::{Received, SnapshotRefused, fetch_snapshot};
use crate::directory::marker::Marker;
use crate::log_state::AppliedLog;
use crate::log_state::replay::journal_reader::History;
use crate::log_state::replay::replayer::{ReplayError, Replayer};
use crate::log_state::state::LANDMARK_EVERY;
use crate::repair::witnesses::{Majority, NoMajority, majority_after};
use quorate_runtime::supervisor::{Supervisor, offload};
use quorate_runtime::telemetry::event;

/// Pause between two attempts. It doubles with each that has fetched a snapshot, up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long this node may take to reach the entry of a peer's snapshot.
const REACH_PATIENCE: Duration = Duration::from_secs(30);

/// What a resync needs.
#[derive(Debug)]
pub(crate) struct StateResync {
    pub(crate) log_state: AppliedLog,
    pub(crate) peers: Peers,
    pub(crate) history: History,
    pub(crate) index: Index,
    pub(crate) supervisor: Supervisor,
    pub(crate) note: Marker,
    /// Why the resync does not progress, while that is so.
    pub(crate) obstacle: watch::Sender<Option<String>>,
}

/// Why an attempt has not resynced the state.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(transparent)]
    Unknown(#[from] NoMajority),
    #[error("no snapshot of another member was received: {0}")]
    Snapshot(#[from] SnapshotRefused),
    #[error("this node has not reached the entry of another member's snapshot")]
    Behind,
    #[error("the state cannot be rebuilt: {0}")]
    Replayer(#[from] ReplayError),
    #[error("the rebuilt state also differs from the state of the majority")]
    StillWrong,
}

impl From<CatalogueError> for Obstacle {
    fn from(error: CatalogueError) -> Self {
        Self::Replayer(ReplayError::Read(io::Error::other(error)))
    }
}

/// A state rebuilt from a peer's snapshot and this node's log.
struct Rebuilt {
    received: Received,
    replayer: Replayer,
    /// Entry and hash: after the newest entry, and after the newest landmark on the way.
    hashes: Vec<(u64, u64)>,
}

impl StateResync {
    /// Replaces the state, which was found wrong at `entry` or earlier, without a time limit. When
    /// this returns a majority holds the same state.
    pub(crate) async fn resync(&self, entry: u64) {
        #[cfg(feature = "otlp")]
        let _span = quorate_runtime::telemetry::traces::operation("repair state");
        let (mut from, mut pause) = (entry, PAUSE_MIN);
        let (mut is_noted, mut logged) = (false, false);
        loop {
            is_noted = is_noted || self.is_noted().await;
            let obstacle = match self.attempt(from).await {
                Ok((at, snapshot)) => {
                    tracing::warn!(
                        event = event::STATE_RESYNCED,
                        entry = at,
                        snapshot = snapshot.index,
                        "the state matches the majority again"
                    );
                    break;
                }
                Err(obstacle) => obstacle,
            };
            pause = match obstacle {
                Obstacle::Unknown(_) => PAUSE_MIN,
                _ => (2 * pause).min(PAUSE_MAX),
            };
            if matches!(obstacle, Obstacle::StillWrong) && !std::mem::replace(&mut logged, true) {
                tracing::error!(event = event::STATE_DIVERGED, entry = from, "{obstacle}");
                // This node may have diverged again during the replay. Increased once: a member has
                // to write a snapshot for it.
                from = self.log_state.journal.applied_now();
            }
            self.obstacle.send_replace(Some(obstacle.to_string()));
            tokio::time::sleep(pause).await;
        }
        if let Err(error) = self.note.remove().await {
            tracing::warn!(
                event = event::STATE_RESYNCED,
                %error,
                "the marker of the quarantine could not be removed: the next start resyncs the state again"
            );
        }
        self.obstacle.send_replace(None);
    }

    /// Stores the quarantine, so that a restart knows of it.
    async fn is_noted(&self) -> bool {
        let made = self.note.make().await;
        if let Err(error) = &made {
            tracing::error!(
                event = event::STATE_DIVERGED,
                %error,
                "cannot store the quarantine marker yet, so a restart would end the quarantine"
            );
        }
        made.is_ok()
    }

    /// The entry at which the correct state replaced the wrong one, and the snapshot it was made
    /// from.
    async fn attempt(&self, from: u64) -> Result<(u64, SnapshotId), Obstacle> {
        let applied = self.log_state.journal.applied_now();
        let landmark = applied / LANDMARK_EVERY * LANDMARK_EVERY;
        let (_, right) = self.right_after(vec![applied, landmark]).await?;
        // This node's log has to continue from it.
        let from = from.max(self.log_state.log.first_index().saturating_sub(1));
        let mut obstacle = Obstacle::Unknown(NoMajority::Undecided);
        for member in right.members {
            match self.resync_from(member, from).await {
                Ok(resynced) => return Ok(resynced),
                Err(error) => obstacle = error,
            }
        }
        Err(obstacle)
    }

    /// What a majority holds after one of these entries, the first for which that is known.
    async fn right_after(&self, entries: Vec<u64>) -> Result<(u64, Majority), NoMajority> {
        let mut unknown = None;
        for entry in entries {
            match majority_after(&self.peers, entry).await {
                Ok(majority) => return Ok((entry, majority)),
                // A member may have dropped the hash of this entry.
                Err(error) => _ = unknown.get_or_insert(error),
            }
        }
        Err(unknown.unwrap_or(NoMajority::Undecided))
    }

    async fn resync_from(&self, member: u64, from: u64) -> Result<(u64, SnapshotId), Obstacle> {
        let received = fetch_snapshot(&self.peers, &self.log_state.catalogue, member, from).await?;
        let id = received.id();
        // Entries are still applied to the wrong state; the correct one begins no later than that.
        let mut applied = self.log_state.journal.applied();
        let reached = applied.wait_for(|now| *now >= id.index);
        if !matches!(tokio::time::timeout(REACH_PATIENCE, reached).await, Ok(Ok(_))) {
            return Err(Obstacle::Behind);
        }
        let rebuilt = self.rebuild(received).await?;
        let entries = rebuilt.hashes.iter().map(|(entry, _)| *entry).collect();
        let (entry, right) = self.right_after(entries).await?;
        if !rebuilt.hashes.contains(&(entry, right.hash)) {
            return Err(Obstacle::StillWrong);
        }
        rebuilt.received.accept(&self.log_state.catalogue, &self.supervisor).await?;
        let at = self.install(id, rebuilt.replayer).await?;
        // The index comes first, because histories keep what they have learned from it.
        self.index.invalidate("it has rows of a state that diverged");
        offload(|| self.history.forget_all());
        Ok((at, id))
    }

    /// Applies this node's log to a snapshot, up to the present.
    async fn rebuild(&self, received: Received) -> Result<Rebuilt, Obstacle> {
        let (state, log) = (self.log_state.state.clone(), self.log_state.log.clone());
        let catalogue = Arc::clone(&self.log_state.catalogue);
        let remaking = move || {
            let reader = match &received {
                Received::Listed(kept) => catalogue.reader(kept.id)?,
                Received::Unlisted(partial) => {
                    let examined = catalogue.examine(partial);
                    examined.map_err(|error: TransferError| SnapshotRefused::from(error))?
                }
            };
            let mut replayer = Replayer::of_snapshot(&log, &catalogue, &reader)?;
            let mut landmark = None;
            loop {
                let last = state.last().map_or(0, |last| last.index);
                if replayer.next() > last {
                    let hashes = [(last, replayer.hash())].into_iter().chain(landmark).collect();
                    return Ok::<_, Obstacle>(Rebuilt { received, replayer, hashes });
                }
                let next_landmark = replayer.next().next_multiple_of(LANDMARK_EVERY);
                replayer.step(last.min(next_landmark) + 1, |_, _, _| true)?;
                if replayer.next() == next_landmark + 1 {
                    landmark = Some((next_landmark, replayer.hash()));
                }
            }
        };
        let rebuilt = self.supervisor.blocking("state resync", remaking).await;
        rebuilt.map_err(|lost| ReplayError::Read(io::Error::other(lost)))?
    }

    /// Replaces the wrong state by the correct one, after its snapshots were removed; returns the
    /// entry at which it does.
    async fn install(&self, id: SnapshotId, mut replayer: Replayer) -> Result<u64, Obstacle> {
        let (state, journal) = (self.log_state.state.clone(), self.log_state.journal.clone());
        let catalogue = Arc::clone(&self.log_state.catalogue);
        let installing = move || {
            catalogue.keep_only(id)?;
            loop {
                let target = state.last().map_or(0, |last| last.index);
                while replayer.next() <= target {
                    replayer.step(target + 1, |_, _, _| true)?;
                }
                let mut state = state.lock();
                let last = state.last.as_ref().map_or(0, |last| last.index);
                // Nothing was applied since, and earlier events are in the journal.
                if replayer.next() == last + 1 && journal.applied_now() == last {
                    // It is freed without the lock, which the replication thread needs.
                    let wrong = state.machine.clone();
                    state.resync(replayer.into_machine());
                    journal.outline().clear();
                    journal.reset(last);
                    drop(state);
                    drop(wrong);
                    journal.outline().flush();
                    // A snapshot of the wrong state may have been completed meanwhile.
                    catalogue.keep_only(id)?;
                    return Ok::<_, Obstacle>(last);
                }
                drop(state);
                // Another thread is between the two.
                std::thread::yield_now();
            }
        };
        let installed = self.supervisor.blocking("state resync", installing).await;
        installed.map_err(|lost| ReplayError::Read(io::Error::other(lost)))?
    }
}
