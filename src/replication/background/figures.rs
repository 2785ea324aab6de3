//! Metrics of the node's state.

use openraft::async_runtime::WatchReceiver;

use crate::cluster::RosterEntry;
use crate::core::Core;
use crate::log_state::LogHealth;
use crate::status::{NodeState, Role};
use quorate_runtime::telemetry::metrics::{self, Figures};

impl Core {
    /// Publishes the current values.
    pub(crate) fn publish_figures(&self) {
        let report = self.rpc_server.report();
        let term = self.raft.metrics().borrow_watched().current_term;
        let (unanswered, unanswered_bytes) = self.log_state.pending.in_flight();
        let figures = Figures {
            state: report.state.as_str(),
            role: report.role.as_str(),
            term,
            last: report.last_index,
            durable: self.log_state.log.durable().unwrap_or(0),
            committed: report.committed_index,
            applied: report.applied_index,
            log_bytes: self.log_state.log.segments().iter().map(|segment| segment.bytes).sum(),
            queue_bytes: self.log_state.log.queued_bytes() as u64,
            unanswered: (unanswered as u64, unanswered_bytes as u64),
            permits: self.log_state.pending.permits_max() as u64,
            journal_bytes: self.log_state.journal.bytes() as u64,
            topics: report.topics,
            sessions: report.sessions,
        };
        let backlog = report.backlog.unwrap_or_default();
        metrics::sessions_behind(backlog.sessions_behind, backlog.oldest_behind_ms);
        metrics::logins_waiting(backlog.logins_waiting, backlog.oldest_login_ms);
        metrics::log_retained(report.retained_ms.unwrap_or(0));
        metrics::clock_offset(report.clock_offset_ms.unwrap_or(0));
        let view = self.log_state.state.view();
        let limit = view.configuration().state_limit();
        metrics::state_size(view.state_bytes(), limit.map(|limit| limit.bytes));
        metrics::peer_links_missing(self.missing_links().len());
        metrics::voters(self.peers.roster().voters().count(), self.peers.connected_voters().len());
        let states = NodeState::ALL.map(NodeState::as_str);
        let roles = Role::ALL.map(Role::as_str);
        metrics::node(&figures, &states, &roles);
        let of_local_log = self.rpc_server.local_log.get().map(LogHealth::flush_pending);
        let pending = self.health.flush_pending().max(of_local_log.unwrap_or_default());
        metrics::disk_flush_pending(pending);
        self.publish_peers();
    }

    /// For each other member: how many entries of this node's log it has not confirmed, 0 if this node does not
    /// lead; and the connection to it.
    fn publish_peers(&self) {
        let raft = self.raft.metrics();
        let confirmed = raft.borrow_watched().replication.clone();
        let next = self.log_state.log.next_index();
        let roster = self.peers.roster();
        for RosterEntry { id, name, .. } in &roster.members {
            if *id == self.member.id {
                continue;
            }
            let lag = confirmed.as_ref().map_or(0, |logs| {
                let last = logs.get(&id.0).and_then(Option::as_ref);
                next.saturating_sub(last.map_or(0, |last| last.index() + 1))
            });
            metrics::follower_lag(name.as_str(), lag);
            let round_trip = self.peers.mesh().rtt(name);
            metrics::peer_link(name.as_str(), round_trip, self.clock.wall_ms());
        }
        metrics::members(roster.members.iter().map(|member| member.name.as_str()));
    }
}
