//! The leader brings consensus in line with the members that the log records: it adds nodes as
//! learners, promotes them once they have caught up, and removes those that leave. One step at a
//! time, each derived from the state alone, so that any later leader continues where one stopped.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::core::Core;
use crate::log_state::state::EntryId;
use crate::members::contacts;
use quorate_domain::command::{Command, NodeStarted, SetMemberRole};
use quorate_domain::id::NodeId;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::{MemberRole, Members};
use quorate_domain::outcome::Outcome;
use quorate_runtime::telemetry::event;

/// A node has caught up, and may vote, when it lacks at most this many entries of the leader's log.
const CAUGHT_UP_ENTRIES: u64 = 256;
/// Checks whose end of the log is kept: 3 s, for round trips of up to half of that.
const CHECKS_KEPT: usize = 16;
/// How long one step may take before it is tried again.
const STEP_PATIENCE: Duration = Duration::from_secs(5);

/// The next index of a leader's log at its last checks. Under load a distant node never confirms the present one.
#[derive(Debug, Default)]
pub(crate) struct LogGrowth(VecDeque<(Instant, u64)>);

impl LogGrowth {
    fn note(&mut self, now: Instant, next_index: u64) {
        self.0.push_front((now, next_index));
        self.0.truncate(CHECKS_KEPT);
    }

    /// At the newest check that is so old, or else at the oldest.
    fn next_index_before(&self, now: Instant, age: Duration) -> u64 {
        let check = self.0.iter().find(|(at, _)| *at + age <= now).or_else(|| self.0.back());
        check.map_or(0, |(_, next_index)| *next_index)
    }
}

/// What consensus knows of the members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Consensus {
    own: u64,
    voters: BTreeSet<u64>,
    /// Voters and learners.
    nodes: BTreeSet<u64>,
    /// Entries that each node lacks, as far as it has answered this leader, without those that may be on their way.
    lacking: BTreeMap<u64, u64>,
    /// The nodes that answer this leader now, itself included.
    live: BTreeSet<u64>,
    /// An earlier change of the voters was interrupted between its two halves.
    is_interrupted: bool,
}

impl Consensus {
    /// Whether most of the voters would answer if they were changed so. Otherwise the change would
    /// stop all writes until others return.
    fn would_have_quorum(&self, with: Option<u64>, without: Option<u64>) -> bool {
        let kept = self.voters.iter().copied().filter(|voter| Some(*voter) != without);
        let voters: BTreeSet<u64> = kept.chain(with).collect();
        voters.intersection(&self.live).count() > voters.len() / 2
    }
}

/// The next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The second half of a change of the voters.
    Complete,
    /// The node receives the log from now on.
    AddLearner(u64),
    /// It has caught up: it votes from now on.
    Promote(u64),
    /// It receives nothing any more.
    Remove(u64),
    /// This node leaves: another one has to lead first.
    TransferLeadership,
    /// Consensus has done what the log records: it records that.
    Record(NodeId, Option<MemberRole>),
}

/// What is to be done first so that consensus has the members that are recorded.
fn next_step(members: &Members, consensus: &Consensus) -> Option<Step> {
    if consensus.is_interrupted {
        return Some(Step::Complete);
    }
    let known = |node: &u64| members.get(NodeId(*node)).is_some();
    let forgotten = consensus.nodes.iter().find(|node| !known(node) && **node != consensus.own);
    let forgotten = forgotten.map(|node| Step::Remove(*node));
    members.iter().find_map(|(id, member)| step_of(id, member.role, consensus)).or(forgotten)
}

fn step_of(id: NodeId, role: MemberRole, consensus: &Consensus) -> Option<Step> {
    let node = id.0;
    let (votes, is_there) = (consensus.voters.contains(&node), consensus.nodes.contains(&node));
    let has_caught_up = || {
        let few = consensus.lacking.get(&node).is_some_and(|few| *few <= CAUGHT_UP_ENTRIES);
        few && consensus.live.contains(&node) && consensus.would_have_quorum(Some(node), None)
    };
    let can_do_without = || !votes || consensus.would_have_quorum(None, Some(node));
    match role {
        MemberRole::Leaving if !is_there => Some(Step::Record(id, None)),
        MemberRole::Leaving if node == consensus.own => Some(Step::TransferLeadership),
        MemberRole::Leaving => can_do_without().then_some(Step::Remove(node)),
        _ if !is_there => Some(Step::AddLearner(node)),
        MemberRole::Joining if votes => Some(Step::Record(id, Some(MemberRole::Voter))),
        MemberRole::Joining | MemberRole::Voter if !votes => {
            has_caught_up().then_some(Step::Promote(node))
        }
        MemberRole::Joining | MemberRole::Voter | MemberRole::Replica => None,
    }
}

/// Whether a leader of `term` may change the members. The library only waits until an entry of that term is committed. Until
/// it is applied too, the members of the state may be older than the members of consensus, and a step would undo a change.
fn has_applied_own_term(applied: Option<EntryId>, term: u64) -> bool {
    applied.is_some_and(|last| last.term >= term)
}

impl Core {
    /// Takes the next step, if there is one and this node leads. What fails is tried again at the
    /// next check.
    pub(crate) async fn align_members(&self, growth: &mut LogGrowth) {
        let members = self.log_state.state.view().configuration().members().clone();
        let Some(step) = self.consensus(growth).and_then(|known| next_step(&members, &known))
        else {
            return;
        };
        let taken = tokio::time::timeout(STEP_PATIENCE, self.take(step)).await;
        match taken {
            Ok(Ok(())) => {
                tracing::info!(event = event::MEMBERS_CHANGED, ?step, "the membership is changing");
            }
            Ok(Err(reason)) => {
                tracing::debug!(?step, reason, "the membership change is not possible yet")
            }
            Err(_) => tracing::debug!(?step, "the membership change timed out"),
        }
    }

    /// `None` until this leader has applied an entry of its term, and so all that was committed.
    fn consensus(&self, growth: &mut LogGrowth) -> Option<Consensus> {
        let applied = self.log_state.state.last();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !has_applied_own_term(applied, metrics.current_term) {
            return None;
        }
        let membership = metrics.membership_config.membership();
        let now = self.clock.now();
        growth.note(now, metrics.last_log_index.map_or(0, |index| index + 1));
        let confirmed = metrics.replication.iter().flatten();
        let lacking = confirmed.filter_map(|(node, last)| {
            let next = growth.next_index_before(now, self.peers.round_trip(*node) * 2);
            Some((*node, next.saturating_sub(last.as_ref()?.index() + 1)))
        });
        Some(Consensus {
            own: metrics.id,
            voters: membership.voter_ids().collect(),
            nodes: membership.nodes().map(|(node, ())| *node).collect(),
            lacking: lacking.collect(),
            live: contacts::live(&metrics, &self.peers).into_iter().chain([metrics.id]).collect(),
            is_interrupted: membership.get_joint_config().len() > 1,
        })
    }

    /// Detaches all sessions of a node, and refuses commands that it has sent before.
    async fn end_sessions_on(&self, node: NodeId) -> Result<(), String> {
        let last = Command::NodeStarted(NodeStarted {
            node,
            incarnation: u64::MAX,
            feature_level: FeatureLevel::OLDEST,
        });
        loop {
            let done = self.log_state.propose(&last, STEP_PATIENCE).await;
            match done.map_err(|error| error.to_string())? {
                (Outcome::Sessions { more: true, .. }, _) => {}
                _ => return Ok(()),
            }
        }
    }

    async fn take(&self, step: Step) -> Result<(), String> {
        let change = |members, retain| async move {
            let changed = self.raft.change_membership(members, retain).await;
            changed.map(|_| ()).map_err(|error| error.to_string())
        };
        match step {
            Step::AddLearner(node) => {
                let added = self.raft.add_learner(node, (), false).await;
                added.map(|_| ()).map_err(|error| error.to_string())
            }
            Step::Complete => change(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await,
            Step::Promote(node) => change(ChangeMembers::AddVoterIds([node].into()), true).await,
            Step::Remove(node) => {
                let votes = self.raft.voter_ids().any(|voter| voter == node);
                let nodes = [node].into();
                match votes {
                    true => change(ChangeMembers::RemoveVoters(nodes), false).await,
                    false => change(ChangeMembers::RemoveNodes(nodes), false).await,
                }
            }
            Step::TransferLeadership => match self.transfer_leadership(STEP_PATIENCE).await {
                true => Ok(()),
                false => Err("no other member can lead".to_owned()),
            },
            Step::Record(node, role) => {
                if role.is_none() {
                    self.end_sessions_on(node).await?;
                }
                let command = Command::SetMemberRole(SetMemberRole { node, role, asked_by: None });
                let recorded = self.log_state.propose(&command, STEP_PATIENCE).await;
                recorded.map(|_| ()).map_err(|error| error.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::node::members::Member;

    fn members(roles: &[(u64, MemberRole)]) -> Members {
        let member = |(node, role): &(u64, MemberRole)| {
            (NodeId(*node), Member { name: format!("n{node}"), nonce: *node, role: *role })
        };
        Members::of(1, roles.iter().map(member))
    }

    fn consensus(voters: &[u64], learners: &[u64], lacking: &[(u64, u64)]) -> Consensus {
        let nodes = voters.iter().chain(learners).copied().collect();
        let (voters, lacking) =
            (voters.iter().copied().collect(), lacking.iter().copied().collect());
        let live: BTreeSet<u64> = [1, 2].into();
        Consensus { own: 1, voters, nodes, lacking, live, is_interrupted: false }
    }

    #[test]
    fn a_leader_takes_no_step_before_it_has_applied_an_entry_of_its_term() {
        assert!(!has_applied_own_term(None, 1));
        assert!(!has_applied_own_term(Some(EntryId { term: 4, index: 900 }), 5));
        assert!(has_applied_own_term(Some(EntryId { term: 5, index: 901 }), 5));
    }

    #[test]
    fn each_difference_has_its_step() {
        use MemberRole::{Joining, Leaving, Replica, Voter};
        let few = CAUGHT_UP_ENTRIES;
        let step = |role, voters: &[u64], learners: &[u64], lacking: &[(u64, u64)]| {
            next_step(&members(&[(1, Voter), (2, role)]), &consensus(voters, learners, lacking))
        };
        assert_eq!(step(Voter, &[1, 2], &[], &[]), None);
        assert_eq!(step(Joining, &[1], &[], &[]), Some(Step::AddLearner(2)));
        assert_eq!(step(Joining, &[1], &[2], &[]), None, "it has not answered");
        assert_eq!(step(Joining, &[1], &[2], &[(2, few + 1)]), None, "it lags behind");
        assert_eq!(step(Joining, &[1], &[2], &[(2, few)]), Some(Step::Promote(2)));
        let recorded = Step::Record(NodeId(2), Some(Voter));
        assert_eq!(step(Joining, &[1, 2], &[], &[]), Some(recorded));
        assert_eq!(step(Replica, &[1], &[2], &[(2, 0)]), None);
        assert_eq!(step(Leaving, &[1, 2], &[], &[]), Some(Step::Remove(2)));
        assert_eq!(step(Leaving, &[1], &[2], &[]), Some(Step::Remove(2)));
        assert_eq!(step(Leaving, &[1], &[], &[]), Some(Step::Record(NodeId(2), None)));
        let is_away = |mut consensus: Consensus| {
            consensus.live.remove(&2);
            consensus
        };
        let joins = members(&[(1, Voter), (2, Joining)]);
        let caught_up = is_away(consensus(&[1], &[2], &[(2, 0)]));
        assert_eq!(next_step(&joins, &caught_up), None, "it has died since");
        let third_leaves = members(&[(1, Voter), (2, Voter), (3, Leaving)]);
        let two_of_three = is_away(consensus(&[1, 2, 3], &[], &[]));
        assert_eq!(next_step(&third_leaves, &two_of_three), None, "the rest has no quorum");
        let interrupted = Consensus { is_interrupted: true, ..consensus(&[1], &[2], &[]) };
        assert_eq!(next_step(&joins, &interrupted), Some(Step::Complete));
        let leaves = members(&[(1, Leaving), (2, Voter)]);
        let both = consensus(&[1, 2], &[], &[]);
        assert_eq!(next_step(&leaves, &both), Some(Step::TransferLeadership));
        let one = members(&[(1, Voter)]);
        assert_eq!(next_step(&one, &both), Some(Step::Remove(2)), "it is no member any more");
    }
}
