//! Transfers the leadership: to a named member for an operator, or to the best one when this node cannot lead on.

use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;

use super::peer_rpc;
use crate::cluster::PeerFault;
use crate::core::Core;
use crate::error::TransferError;
use crate::proposing::proposer::{LeaderRoute, leader_route};
use crate::status::NodeState;
use quorate_domain::id::NodeId;
use quorate_domain::node::members::MemberRole;
use quorate_domain::node::name::NodeName;

/// Interval at which the progress of a transfer is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Time limit of the members' reports before a successor is chosen.
const STATE_PATIENCE: Duration = Duration::from_millis(200);
/// A leader that refuses so often in a row, at intervals of [`STATE_PATIENCE`], has no contact with the successor.
/// Right after an election it may not have had any yet.
const REFUSALS_MAX: u32 = 5;

impl Core {
    /// See [`Replication::transfer_leadership`](crate::Replication::transfer_leadership).
    pub(crate) async fn transfer_leadership(&self, patience: Duration) -> bool {
        if !self.is_leader() {
            return true;
        }
        let moved = async {
            // A member that does not answer leaves time for the transfer to another.
            let (_, successor) = self.successor(STATE_PATIENCE.min(patience / 2)).await?;
            self.raft.trigger().transfer_leader(successor).await.ok()?;
            while self.is_leader() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Some(())
        };
        matches!(tokio::time::timeout(patience, moved).await, Ok(Some(())))
    }

    /// Transfers the leadership if another voter serves.
    pub(crate) async fn yield_to_serving_voter(&self, patience: Duration) {
        if let Some((true, _)) = self.successor(STATE_PATIENCE).await {
            self.transfer_leadership(patience).await;
        }
    }

    /// See [`Replication::hand_over`](crate::Replication::hand_over).
    pub(crate) async fn hand_over(
        &self,
        to: Option<NodeId>,
        patience: Duration,
    ) -> Result<(), TransferError> {
        self.check_successor(to)?;
        let wanted = to.map_or(0, |node| node.0);
        let (mut first, mut refusals) = (None, 0);
        let moving = async {
            loop {
                let leader = match leader_route(&self.raft) {
                    LeaderRoute::Lead { .. } => Some(self.member.id.0),
                    LeaderRoute::Forward { leader, .. } => Some(leader),
                    LeaderRoute::Unknown => None,
                };
                let moved = leader.is_some_and(|leader| *first.get_or_insert(leader) != leader);
                if (wanted == 0 && moved) || leader == Some(wanted) {
                    return Ok(());
                }
                // Whether it has worked shows in who leads next.
                let is_refused = match leader {
                    Some(leader) if leader == self.member.id.0 => {
                        self.rpc_server.hand_over(wanted).await.is_none()
                    }
                    Some(leader) => {
                        let patience = STATE_PATIENCE;
                        let asked = peer_rpc::hand_over(&self.peers, leader, wanted, patience);
                        asked.await == Err(PeerFault::Closed)
                    }
                    None => false,
                };
                refusals = if is_refused { refusals + 1 } else { 0 };
                if refusals == REFUSALS_MAX {
                    return Err(TransferError::Silent { successor: self.name_of(to) });
                }
                tokio::time::sleep(STATE_PATIENCE).await;
            }
        };
        let late = |_| TransferError::Deadline;
        tokio::time::timeout(patience, moving).await.map_err(late)?
    }

    /// Refuses a successor that does not vote.
    fn check_successor(&self, to: Option<NodeId>) -> Result<(), TransferError> {
        let roster = self.peers.roster();
        let named = to.and_then(|to| roster.members.iter().find(|member| member.id == to));
        match named {
            Some(member) if member.role != MemberRole::Voter => {
                let (successor, role) = (member.name.clone(), member.role);
                Err(TransferError::NoVoter { successor, role })
            }
            None if to.is_none() && roster.voters().count() < 2 => Err(TransferError::OnlyVoter),
            Some(_) | None => Ok(()),
        }
    }

    fn name_of(&self, node: Option<NodeId>) -> Option<NodeName> {
        self.peers.roster().name(node?).cloned()
    }

    /// The connected member with the longest log, preferably one that serves: a member whose state
    /// is wrong would transfer leadership again. Among these, a current one with `cluster.prefer_leader` comes first.
    /// The flag says whether it serves.
    async fn successor(&self, patience: Duration) -> Option<(bool, u64)> {
        let matched: Vec<(u64, Option<u64>)> = {
            let roster = self.peers.roster();
            let voters = roster.members.iter().filter(|member| member.role == MemberRole::Voter);
            let connected = self.peers.connected();
            let able: Vec<u64> = voters
                .map(|voter| voter.id)
                .filter(|id| connected.contains(id))
                .map(|id| id.0)
                .collect();
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let logs = metrics.replication.as_ref()?.iter();
            let near = logs.filter(|(id, _)| able.contains(id));
            near.map(|(id, log)| (*id, log.as_ref().map(|id| id.index()))).collect()
        };
        let preferred = &self.preferred_successors();
        let judged = matched.into_iter().map(|(id, log)| async move {
            let report = peer_rpc::report(&self.peers, id, patience).await;
            let serves = report.is_ok_and(|report| report.state == NodeState::Ready);
            (serves, serves && preferred.contains(&NodeId(id)), log, id)
        });
        join_all(judged).await.into_iter().max().map(|(serves, _, _, id)| (serves, id))
    }
}
