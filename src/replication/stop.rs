//! Graceful stop of replication.

use std::time::Duration;

use futures::future::join;
use quorate_storage::LogState;

use super::core::Core;
use super::status::NodeState;
use crate::log_state::pending::AdmissionState;
use quorate_runtime::telemetry::event;

/// Interval at which the progress of a stop is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a stop waits for the new leader. Once the successor has the request, its election does not
/// need this node.
const TRANSFER_PATIENCE: Duration = Duration::from_millis(200);
/// How long tasks have to end after the signal. They wait for this node's disk only.
const TASK_PATIENCE: Duration = Duration::from_secs(5);

impl Core {
    /// See [`Replication::reaches_quorum`](super::Replication::reaches_quorum).
    pub(super) fn reaches_quorum(&self) -> bool {
        let (roster, own) = (self.peers.roster(), self.peers.own());
        let votes = roster.voters().any(|voter| voter.id == own);
        let reached = self.peers.connected_voters().len() + usize::from(votes);
        self.quorum.is_quorate() && reached > roster.voters().count() / 2
    }

    /// See [`Replication::stop`](super::Replication::stop).
    pub(super) async fn stop(&self, patience: Duration) {
        let is_quarantined = *self.state.borrow() == NodeState::Quarantined;
        let first = self.state.send_if_modified(|state| {
            let first = !matches!(*state, NodeState::Draining | NodeState::Stopped);
            if first {
                *state = NodeState::Draining;
            }
            first
        });
        if !first {
            return;
        }
        tracing::info!(event = event::NODE_STOPPING, "replication drains");
        self.log_state.pending.set_admission_state(AdmissionState::Closing);
        let answered = async {
            // Without a quorum nothing will be answered.
            while self.log_state.pending.unanswered() > 0 && self.reaches_quorum() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        // Clients send what is still unanswered again, to another node.
        let _late = tokio::time::timeout(patience, answered).await;
        let way = self.peers.longest_round_trip() * 4;
        self.transfer_leadership(TRANSFER_PATIENCE + way).await;
        if !is_quarantined {
            Box::pin(self.log_state.write_snapshot_if_shrunk()).await;
        }
        self.groups.consensus.signal_stop();
        self.log_state.pending.set_admission_state(AdmissionState::Stopped);
        self.stop_consensus().await;
        self.index.close();
        self.log_state.log.close();
        let disconnected = async {
            self.peers.mesh().stop().await;
            self.groups.mesh.stop(TASK_PATIENCE).await
        };
        join(self.groups.storage.stop(TASK_PATIENCE), disconnected).await;
        self.state.send_replace(NodeState::Stopped);
        tracing::info!(event = event::NODE_STOPPED, "replication has stopped");
    }

    /// Ends the engine, and the tasks that use it.
    async fn stop_consensus(&self) {
        let engine = async {
            // Fails only if the engine's task has already ended.
            let _gone = tokio::time::timeout(TASK_PATIENCE, self.raft.shutdown()).await;
        };
        let tasks = self.groups.consensus.stop(TASK_PATIENCE);
        if !matches!(self.log_state.log.state(), LogState::DiskFull(_)) {
            tasks.await;
            return engine.await;
        }
        // Closing the log ends the engine's wait for space, and with it the engine. The first call that waits for that end
        // must not be cancelled, or the library panics in all later ones: so it is this one, and none of the tasks'.
        let closing = async {
            self.log_state.log.close();
            tasks.await
        };
        join(engine, closing).await;
    }
}
