//! Reports how large a state this node can hold, and logs when the state reaches the cluster's limit.

use super::{ClusterDuties, PATIENCE, POLL_INTERVAL};
use quorate_domain::command::{Command, SetCapacity};
use quorate_domain::configuration::Configuration;
use quorate_domain::limits::VALUE_BYTES_MAX;
use quorate_domain::node::capacity::StateLimit;
use quorate_domain::node::members::MemberRole;
use quorate_runtime::telemetry::event;

impl ClusterDuties {
    /// Proposes this node's capacity once, if the cluster has recorded another one.
    pub(super) async fn report_capacity(&self) {
        let (node, Some(planned)) = (self.core.member.id, self.state_bytes) else { return };
        let due = {
            let view = self.core.log_state.state.view();
            let configuration = view.configuration();
            let is_member = configuration.members().get(node).is_some();
            let budget = self.core.log_state.journal.outline().budget();
            let recorded = configuration.capacities().of(node);
            budget.capacity_due(planned, view.state_bytes(), recorded).filter(|_| is_member)
        };
        if let Some(state_bytes) = due {
            let command = Command::SetCapacity(SetCapacity { node, state_bytes });
            let _tried_again = self.core.log_state.propose(&command, PATIENCE).await;
        }
    }

    /// Keeps the report up to date, since the connections change, and logs changes of the usage.
    pub(super) async fn follow_capacity(&self) {
        let Some(capacity_bytes) = self.state_bytes else { return };
        let (mut was_full, mut was_too_small) = (false, false);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.report_capacity().await;
            let view = self.core.log_state.state.view();
            let Some(limit) = view.configuration().state_limit() else { continue };
            let (state_bytes, limit_bytes) = (view.state_bytes(), limit.bytes);
            // Sessions are refused when they have 7/8 of the room.
            let kept_free = view.sessions().usage().bytes as u64 / 7;
            let is_full = is_full(was_full, state_bytes + kept_free, limit);
            match (std::mem::replace(&mut was_full, is_full), is_full) {
                (false, true) => tracing::warn!(
                    event = event::STATE_FULL,
                    limited_by = limiting_voters(view.configuration(), limit),
                    state_bytes,
                    limit_bytes,
                    "the state has reached the cluster's limit, so new topics, larger values or new sessions are refused: \
                     remove topics, close sessions, or give every voter more memory for the state and its connections"
                ),
                (true, false) => tracing::info!(
                    event = event::STATE_HAS_ROOM,
                    state_bytes,
                    limit_bytes,
                    "the state is well below the cluster's limit again"
                ),
                _ => {}
            }
            // Only a replica can be smaller than the limit for good. It is warned when the state comes near its capacity.
            let is_too_small = capacity_bytes < limit_bytes && state_bytes > capacity_bytes / 2;
            if is_too_small && !std::mem::replace(&mut was_too_small, true) {
                tracing::warn!(
                    event = event::STATE_LIMIT_TOO_HIGH,
                    state_bytes,
                    capacity_bytes,
                    limit_bytes,
                    "the cluster's state may grow beyond what this node can hold: give the node more memory"
                );
            }
        }
    }
}

/// The names of the voters that have reported the least capacity.
fn limiting_voters(configuration: &Configuration, limit: StateLimit) -> String {
    let limiting = configuration.members().iter().filter(|(node, member)| {
        member.role == MemberRole::Voter
            && configuration.capacities().of(*node) == Some(limit.bytes)
    });
    limiting.map(|(_, member)| member.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// A state is full when a large value no longer fits, and stays so until a quarter of the limit is free.
fn is_full(was_full: bool, state_bytes: u64, limit: StateLimit) -> bool {
    match was_full {
        true => state_bytes > limit.bytes / 4 * 3,
        false => {
            state_bytes + limit.reserve_bytes().min(VALUE_BYTES_MAX as u64) > limit.topics_bytes()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_near_its_limit_is_not_logged_again_and_again() {
        let limit = StateLimit { bytes: 1_600 };
        let mut full = false;
        let seen = [1_300, 1_450, 1_300, 1_450, 1_100, 1_300].map(|bytes| {
            full = is_full(full, bytes, limit);
            full
        });
        assert_eq!(seen, [false, true, true, true, false, false]);
    }
}
