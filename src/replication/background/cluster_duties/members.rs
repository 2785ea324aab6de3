//! Members that the leader has no contact with: their sessions are detached, and dead ones are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::{ClusterDuties, PATIENCE, POLL_INTERVAL};
use crate::core::Core;
use crate::members::contacts::{self, LIVE_WITHIN};
use quorate_domain::command::{Command, NodeLost, SetMemberRole};
use quorate_domain::id::NodeId;
use quorate_domain::node::members::MemberRole;
use quorate_domain::outcome::Outcome;
use quorate_domain::session::record::Session;
use quorate_runtime::telemetry::event;

/// Longer pauses between two checks mean that the process was suspended. A proposal may delay a check.
const CHECKED_WITHIN: Duration = Duration::from_secs(30);
/// Voters that remain when dead ones are removed: two would lose their quorum with either.
const VOTERS_KEPT: usize = 3;

/// Since when a leader has had no contact with each node, by its own checks.
#[derive(Debug, Default)]
pub(super) struct Silences {
    since: BTreeMap<NodeId, Instant>,
    checked: Option<Instant>,
}

impl Silences {
    /// Takes in the nodes that are silent now. If the last check was long ago, this process was suspended: what
    /// it has not received meanwhile says nothing of the others.
    fn note(&mut self, now: Instant, silent: &[NodeId]) {
        let before = self.checked.replace(now);
        if before.is_some_and(|before| now.saturating_duration_since(before) > CHECKED_WITHIN) {
            self.since.clear();
        }
        self.since.retain(|node, _| silent.contains(node));
        for node in silent {
            self.since.entry(*node).or_insert(now);
        }
    }

    /// For how long a node has been silent.
    fn last(&self, node: NodeId, now: Instant) -> Duration {
        let since = self.since.get(&node);
        since.map_or(Duration::ZERO, |since| now.saturating_duration_since(*since))
    }
}

impl ClusterDuties {
    /// Detaches the sessions of nodes that a leader has not had contact with for too long. They must have been `silent` at
    /// the check before too: right after this process was paused, or was elected again, all nodes seem to be.
    pub(super) async fn detach_lost_nodes(&self, silent: &mut Vec<NodeId>) {
        let before = std::mem::replace(silent, self.silent_for(self.node_lost_timeout));
        for node in silent.iter().filter(|node| before.contains(node)) {
            self.detach_sessions_of(*node).await;
        }
    }

    /// Detaches the sessions of a node that is lost, one page at a time. What was not
    /// applied is proposed again at the next check.
    async fn detach_sessions_of(&self, node: NodeId) {
        // The command names one run; a node that was lost soon after its start may still have
        // sessions of earlier runs.
        let machine = self.core.log_state.state.view();
        let runs: BTreeSet<u64> =
            machine.sessions_hosted_by(node).map(Session::incarnation).collect();
        for incarnation in runs {
            tracing::warn!(event = event::NODE_LOST, %node, incarnation, "a node is lost: its sessions are detached");
            let command = Command::NodeLost(NodeLost { node, incarnation });
            while let Some(Outcome::Sessions { more: true, .. }) = self.decide(&command).await {}
        }
    }

    /// The nodes that this leader has had no contact with for so long.
    fn silent_for(&self, time: Duration) -> Vec<NodeId> {
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let silences = contacts::silences(&metrics, &self.core.peers).into_iter();
        silences.filter(|(_, silence)| *silence > time).map(|(id, _)| NodeId(id)).collect()
    }

    /// Removes a member that is gone for good, as the settings allow: one at a time, and while no other
    /// change is under way.
    pub(super) async fn remove_dead_member(&self, silences: &mut Silences) {
        let Some(timeout) = self.dead_member_timeout else { return };
        let now = self.clock.now();
        silences.note(now, &self.silent_for(LIVE_WITHIN));
        let members = self.core.log_state.state.view().configuration().members().clone();
        let is_dead = |id: &NodeId| silences.last(*id, now) >= timeout;
        let is_changing = |id: &NodeId, role| match role {
            MemberRole::Leaving => true,
            // One that died before it voted is no change any more.
            MemberRole::Joining => !is_dead(id),
            MemberRole::Voter | MemberRole::Replica => false,
        };
        if members.iter().any(|(id, member)| is_changing(&id, member.role)) {
            return;
        }
        let voters = members.iter().filter(|(_, member)| member.role == MemberRole::Voter).count();
        let may_go = |role| role != MemberRole::Voter || voters > VOTERS_KEPT;
        let dead = members.iter().find(|(id, member)| is_dead(id) && may_go(member.role));
        let Some((node, member)) = dead else { return };
        let (name, seconds) = (&member.name, timeout.as_secs());
        tracing::warn!(event = event::MEMBER_DEAD, name, %node, seconds, "a dead member is removed");
        let role = Some(MemberRole::Leaving);
        let leave = Command::SetMemberRole(SetMemberRole { node, role, asked_by: None });
        // What was not applied is proposed again at the next check.
        let _outcome = self.decide(&leave).await;
    }
}

impl Core {
    /// Detaches the sessions that the log still assigns to this run of the node.
    pub(crate) async fn detach_own_sessions(&self) {
        let (node, incarnation) = (self.member.id, self.member.incarnation);
        let command = Command::NodeLost(NodeLost { node, incarnation });
        while self.log_state.state.view().sessions_hosted_by(node).next().is_some() {
            if self.log_state.propose(&command, PATIENCE).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any moment will do")]
    fn silence_is_counted_by_checks_and_not_while_the_process_was_suspended() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let (quiet, lively) = (NodeId(1), NodeId(2));
        let mut silences = Silences::default();
        for time in 0..40 {
            let silent = if time % 9 == 0 { vec![quiet, lively] } else { vec![quiet] };
            silences.note(start + time * second, &silent);
        }
        assert_eq!(silences.last(quiet, start + 40 * second), 40 * second);
        assert_eq!(silences.last(lively, start + 40 * second), Duration::ZERO);
        // After an hour's pause all contacts are old.
        silences.note(start + 3_600 * second, &[quiet, lively]);
        assert_eq!(silences.last(quiet, start + 3_601 * second), second);
    }
}
