//! Continues the changes of the rules that have not reached all sessions.

use std::time::Duration;

use super::{ClusterDuties, PATIENCE};
use quorate_domain::command::{Command, FollowRules};
use quorate_domain::outcome::Outcome;

/// Interval at which the leader looks whether changes are pending.
const RULES_INTERVAL: Duration = Duration::from_millis(50);
/// The longest pause between two pages. A page may have been slow because of the disk or the network.
const PAUSE_MAX: Duration = Duration::from_millis(200);

impl ClusterDuties {
    /// Proposes one page after the other, while this node leads.
    pub(super) async fn follow_rules(&self) {
        let (page, state) =
            (Command::FollowRules(FollowRules::default()), &self.core.log_state.state);
        loop {
            tokio::time::sleep(RULES_INTERVAL).await;
            while self.core.is_leader()
                && self.core.quorum.is_quorate()
                && state.shared_view().sessions().pending_changes() > 0
            {
                let began = self.clock.now();
                let proposed = self.core.log_state.propose(&page, PATIENCE).await;
                if !matches!(proposed, Ok((Outcome::Sessions { more: true, .. }, _))) {
                    break;
                }
                // The pause leaves half of the time to the clients' writes, and to the workers that follow the page.
                tokio::time::sleep(self.clock.since(began).min(PAUSE_MAX)).await;
            }
        }
    }
}
