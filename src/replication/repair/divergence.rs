//! Checks that all nodes hold the same state, by comparing hashes every 1,024 entries.
//!
//! A node whose state differs from that of a majority is quarantined, also across restarts: it
//! serves nothing and continues to vote until it is resynced ([`StateResync`]). Where no majority
//! holds one state, no node is known to be wrong: an alarm is all.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;

use crate::cluster::Peers;
use crate::log_state::Journal;
use crate::log_state::journal::MILESTONE_EVERY;
use crate::log_state::state::AppliedState;
use crate::members::peer_rpc;
use crate::repair::state_resync::StateResync;
use crate::status::NodeState;
use quorate_runtime::supervisor::StopSignal;
use quorate_runtime::telemetry::event;

/// Attempts to get a peer's hash: it may not have applied the entry yet.
const TRIES: u32 = 20;
/// Pause between two attempts.
const RETRY: Duration = Duration::from_millis(250);
/// Time limit of one request.
const ASK_PATIENCE: Duration = Duration::from_millis(500);

/// Result of comparing the hashes of one entry, for this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No known hash differs.
    Agreed,
    /// A majority of all voters holds another hash: this node is wrong.
    Wrong,
    /// Hashes differ and no majority is against this node.
    Undecided,
}

/// Judges this node's hash among those of `voters` nodes; `others` are the hashes that are known.
pub(crate) fn judge(own: u64, others: &[u64], voters: usize) -> Verdict {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for hash in others {
        *counts.entry(*hash).or_default() += 1;
    }
    let majority = voters / 2 + 1;
    if counts.keys().all(|hash| *hash == own) {
        Verdict::Agreed
    } else if counts.iter().any(|(hash, count)| *hash != own && *count >= majority) {
        Verdict::Wrong
    } else {
        Verdict::Undecided
    }
}

/// The comparing task.
#[derive(Debug)]
pub(crate) struct Comparison {
    pub(crate) applied: AppliedState,
    pub(crate) journal: Journal,
    pub(crate) peers: Peers,
    pub(crate) resync: StateResync,
    /// Entries between two comparisons.
    pub(crate) every: u64,
    /// Whether this node's state is known to be wrong.
    pub(crate) diverged: watch::Sender<bool>,
    /// The node's state, which changes after `diverged`.
    pub(crate) state: watch::Receiver<NodeState>,
}

impl Comparison {
    /// Runs until `stop`.
    pub(crate) async fn run(self, mut stop: StopSignal) {
        tokio::select! {
            () = stop.stopped() => {}
            () = self.watch() => {}
        }
    }

    async fn watch(&self) {
        // An earlier run has found the divergence.
        if *self.diverged.borrow() {
            self.resync(0).await;
        }
        let every = self.every.max(1);
        let mut applied = match every.is_multiple_of(MILESTONE_EVERY) {
            true => self.journal.milestones(),
            false => self.journal.applied(),
        };
        let mut next = (self.journal.applied_now() / every + 1) * every;
        loop {
            let Ok(now) = applied.wait_for(|now| *now >= next).await.map(|now| *now) else {
                return std::future::pending().await;
            };
            // Of entries that were passed at once only the newest multiple is compared.
            let entry = now / every * every;
            next = entry + every;
            // An installed snapshot may have skipped the entry: nothing to compare.
            let Some(own) = self.applied.hash_at(entry) else { continue };
            match self.compare(entry, own).await {
                Verdict::Agreed => {}
                Verdict::Undecided => tracing::error!(
                    event = event::STATE_DIVERGED,
                    entry,
                    hash = format_args!("{own:016x}"),
                    "the state hashes differ, and no majority of the nodes agrees on one"
                ),
                Verdict::Wrong => {
                    tracing::error!(
                        event = event::STATE_DIVERGED,
                        entry,
                        hash = format_args!("{own:016x}"),
                        "this node's state differs from the state of the majority"
                    );
                    self.diverged.send_replace(true);
                    self.quarantined().await;
                    self.resync(entry).await;
                }
            }
        }
    }

    /// Ends the quarantine once the state is correct.
    async fn resync(&self, entry: u64) {
        self.resync.resync(entry).await;
        self.diverged.send_replace(false);
    }

    /// Waits until the node has stopped serving: a faster resync would hide that it has served a
    /// wrong state.
    async fn quarantined(&self) {
        let mut state = self.state.clone();
        let serves = |state: &NodeState| {
            !matches!(
                state,
                NodeState::Quarantined
                    | NodeState::Poisoned
                    | NodeState::Draining
                    | NodeState::Stopped
            )
        };
        // Fails only when the node is gone.
        let _gone = state.wait_for(|state| !serves(state)).await;
    }

    async fn compare(&self, entry: u64, own: u64) -> Verdict {
        let roster = self.peers.roster();
        let (voters, this) = (roster.voters().count(), self.peers.own());
        let mut missing: Vec<u64> =
            roster.voters().map(|voter| voter.id.0).filter(|id| *id != this.0).collect();
        let mut others = Vec::new();
        for _ in 0..TRIES {
            let mut still_missing = Vec::new();
            for member in missing {
                match peer_rpc::hash_at(&self.peers, member, entry, ASK_PATIENCE).await {
                    Ok(hash) => others.push(hash),
                    Err(_) => still_missing.push(member),
                }
            }
            missing = still_missing;
            let verdict = judge(own, &others, voters);
            if missing.is_empty() || verdict == Verdict::Wrong {
                return verdict;
            }
            tokio::time::sleep(RETRY).await;
        }
        judge(own, &others, voters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_all_voters_decides() {
        for (others, voters, expected) in [
            (&[][..], 1, Verdict::Agreed),
            (&[1, 1], 3, Verdict::Agreed),
            (&[2, 2], 3, Verdict::Wrong),
            (&[1, 2], 3, Verdict::Undecided),
            (&[2], 3, Verdict::Undecided),
            (&[2], 2, Verdict::Undecided),
            (&[2, 2, 1, 1], 5, Verdict::Undecided),
            (&[2, 2, 2, 1], 5, Verdict::Wrong),
            (&[2, 3, 4, 5], 5, Verdict::Undecided),
        ] {
            assert_eq!(judge(1, others, voters), expected, "{others:?} of {voters}");
        }
    }
}
