//! Ends the leases, backoffs and delays of jobs.

use super::{ClusterDuties, PATIENCE, POLL_INTERVAL};
use quorate_domain::command::{AdvanceQueues, Command};
use quorate_domain::outcome::Outcome;

impl ClusterDuties {
    pub(super) async fn follow_queues(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // Jobs that become due meanwhile wait for the next round, so that they share a command.
            let wall_ms = self.clock.wall_ms();
            let Some(log_ms) = self.core.log_time.now_ms() else { continue };
            while self.core.log_state.state.view().queues().due(log_ms, wall_ms).next().is_some() {
                let proposed = self
                    .core
                    .log_state
                    .propose(&Command::AdvanceQueues(AdvanceQueues), PATIENCE)
                    .await;
                if !matches!(proposed, Ok((Outcome::Done, _))) {
                    break;
                }
            }
        }
    }
}
