//! Opens the vote gate of a node whose log lost its end.

use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use quorate_storage::{Log, LogError};

use super::{NodeStateWatch, POLL_INTERVAL};
use crate::bootstrap::run::{HelloExtension, change_extension};
use crate::consensus::raft_types::parts;
use crate::consensus::vote_gate::cuts_outvote;
use crate::members::directory_check::publish_log_end;
use crate::repair::doubts::damage_advice;
use crate::repair::records::fetch_log_bounds;
use crate::status::NodeState;
use quorate_domain::id::NodeId;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// Pause before another attempt to clear a log's doubts, after the disk refused it.
const CLEAR_DOUBTS_RETRY: Duration = Duration::from_secs(1);
/// Interval at which the others are asked how far their logs reach, while no node leads.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

impl NodeStateWatch {
    /// Opens the vote gate when its conditions hold, and informs the peers.
    pub(super) async fn open_gate(&self) {
        if !self.gate.is_closed() {
            return;
        }
        let mut peers = self.core.peers.mesh().watch_peers();
        let is_accepted = self.core.log_state.log.is_loss_accepted();
        loop {
            if cuts_outvote(self.voters(), self.cut_tails()) {
                tracing::warn!(
                    event = event::LOG_END_DAMAGED,
                    "too few nodes have an intact end of the log to form a quorum, so truncated ends are treated as incomplete writes"
                );
                self.gate.open();
            } else if is_accepted && !self.damaged_voters_in_the_way().is_empty() {
                tracing::warn!(
                    event = event::LOG_END_DAMAGED,
                    "a quorum needs this node, and an operator has accepted the loss of the end of its log"
                );
                self.gate.open();
            }
            tokio::select! {
                () = self.gate.opened() => break,
                () = tokio::time::sleep(ASK_INTERVAL) => {
                    self.gate.set_newest_other(self.newest_other_log().await);
                }
                changed = peers.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
        }
        // The other members' cut tails or an operator have opened it: the doubts remain until the log
        // has reached a leader's, so that the next start has them too.
        let is_early = self.gate.lacks();
        if is_early {
            self.vote_again();
            while self.gate.lacks() && !self.leads_with_committed_entry() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        if !clear_doubts(&self.core.log_state.log, &self.supervisor).await {
            return;
        }
        if !is_early {
            self.vote_again();
        }
        let mesh = self.core.peers.mesh();
        mesh.change_hello(|hello| publish_log_end(hello, &self.core.log_state.log));
        change_extension(mesh, |extension| extension.cut = false);
    }

    fn vote_again(&self) {
        tracing::info!(event = event::VOTES_AGAIN, "this node votes again");
        let quarantined = *self.core.state.borrow() == NodeState::Quarantined;
        self.core.raft.runtime_config().elect(!quarantined);
    }

    /// Whether this node leads and has committed an entry of its term: its log is then the
    /// cluster's.
    fn leads_with_committed_entry(&self) -> bool {
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.cluster_committed.as_ref().map(|id| parts(id).0);
        metrics.state.is_leader() && committed == Some(metrics.current_term)
    }

    pub(super) fn voters(&self) -> usize {
        self.core.peers.roster().voters().count()
    }

    /// Says whose damaged logs prevent an election, and what ends that.
    pub(super) fn damage_obstacle(&self) -> Option<String> {
        let roster = self.core.peers.roster();
        let damaged = self.damaged_voters_in_the_way();
        let names: Vec<String> =
            damaged.iter().filter_map(|id| roster.name(*id)).map(ToString::to_string).collect();
        (!names.is_empty()).then(|| damage_advice(&names.join(" and ")))
    }

    /// The connected voters with a damaged log, this node included, if voters are away and only these would complete a
    /// quorum.
    fn damaged_voters_in_the_way(&self) -> Vec<NodeId> {
        if self.core.leader().is_some() {
            return Vec::new();
        }
        let (peers, own) = (&self.core.peers, self.core.member.id);
        let (roster, connected) = (peers.roster(), peers.connected_voters());
        let is_here = |id: &NodeId| *id == own || connected.contains(id);
        let here: Vec<NodeId> = roster.voters().map(|voter| voter.id).filter(is_here).collect();
        // A member that repairs a hole has not opened its log. Nor had one in its first run, which has no hole.
        let has_hole = |id| {
            peers
                .hello(id)
                .is_some_and(|hello| hello.log_next.is_none() && !hello.earlier.is_empty())
        };
        let is_damaged = |id: &NodeId| match *id == own {
            true => self.gate.is_closed(),
            false => self.is_cut(*id) == Some(true) || has_hole(*id),
        };
        let damaged: Vec<NodeId> = here.iter().copied().filter(is_damaged).collect();
        let (voters, quorum) = (self.voters(), self.voters() / 2 + 1);
        let are_needed =
            (quorum..voters).contains(&here.len()) && here.len() - damaged.len() < quorum;
        if are_needed { damaged } else { Vec::new() }
    }

    /// Members known to have a cut tail, this node included.
    fn cut_tails(&self) -> usize {
        let own = self.core.member.id;
        let others = self.core.peers.connected_voters();
        1 + others.into_iter().filter(|id| *id != own && self.is_cut(*id) == Some(true)).count()
    }

    fn is_cut(&self, id: NodeId) -> Option<bool> {
        let hello = self.core.peers.hello(id)?;
        HelloExtension::decode(hello.extra).ok().map(|extension| extension.cut)
    }

    /// Term and index of the newest of the other voters' logs. `None` unless all of them are connected
    /// and none leads: then one of the intact logs has each entry that was ever committed, since fewer
    /// than a quorum are cut.
    async fn newest_other_log(&self) -> Option<(u64, u64)> {
        let (roster, own) = (self.core.peers.roster(), self.core.member.id);
        let others: Vec<NodeId> =
            roster.voters().map(|voter| voter.id).filter(|id| *id != own).collect();
        let connected = self.core.peers.connected_voters();
        let are_all_there = others.iter().all(|id| connected.contains(id));
        if self.core.leader().is_some() || !are_all_there || self.cut_tails() > self.voters() / 2 {
            return None;
        }
        let intact = others.into_iter().filter(|id| self.is_cut(*id) == Some(false));
        let asked = intact.map(|id| fetch_log_bounds(&self.core.peers, id.0));
        let mut newest = None;
        for bounds in join_all(asked).await {
            let bounds = bounds.ok().filter(|bounds| !bounds.leads)?;
            newest = newest.max(Some((bounds.last_term, bounds.next.checked_sub(1)?)));
        }
        newest
    }
}

/// Stores that the log's doubts are cleared, once the disk accepts it: until then this start, and
/// the next, keep the node out of elections. Returns false if the node stops first.
async fn clear_doubts(log: &Log, supervisor: &Supervisor) -> bool {
    let mut logged = false;
    loop {
        let settling = log.clone();
        let settled = supervisor.blocking("log doubts", move || settling.clear_doubts()).await;
        match settled {
            Ok(Ok(())) => return true,
            Ok(Err(LogError::Poisoned(_) | LogError::Closed)) | Err(_) => return false,
            Ok(Err(error)) if !std::mem::replace(&mut logged, true) => tracing::error!(
                event = event::DOUBTS_NOT_SETTLED,
                %error,
                "cannot record yet that the log is complete again; check the disk"
            ),
            Ok(Err(_)) => {}
        }
        tokio::time::sleep(CLEAR_DOUBTS_RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_storage::disk::{FaultKind, FaultyDisk, SimulatedDisk};
    use quorate_storage::{DiskOperation, LogOptions, Tail};

    use super::*;
    use quorate_runtime::clock::Clock;

    #[tokio::test(start_paused = true)]
    async fn doubts_are_cleared_once_the_disk_has_space() {
        let below = SimulatedDisk::new();
        let disk = FaultyDisk::new(Arc::new(below.clone()));
        let options = LogOptions { segment_bytes: 1 << 16, ..LogOptions::new(1, 2) };
        let open = || Log::open(Arc::new(disk.clone()), "log".as_ref(), options.clone()).unwrap();
        // Garbage after the end.
        let (log, writer, _) = open();
        let last = log.segments().pop().unwrap();
        drop((log, writer));
        let end = usize::try_from(last.bytes).unwrap();
        let mut bytes = below.bytes(&last.path).unwrap();
        bytes.resize(bytes.len().max(end + 50), 0);
        bytes[end..end + 50].fill(7);
        below.put(&last.path, bytes);
        let (log, _writer, report) = open();
        assert!(matches!(report.tail, Tail::Cut(_)), "{report:?}");
        let supervisor = Supervisor::new("test");
        for nth in 1..=3 {
            disk.fail(DiskOperation::Write, nth, FaultKind::Full);
        }
        let begun = Clock::system().now();
        assert!(clear_doubts(&log, &supervisor).await);
        assert!(Clock::system().since(begun) >= CLEAR_DOUBTS_RETRY, "it was full at first");
    }
}
