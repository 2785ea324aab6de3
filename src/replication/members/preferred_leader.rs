//! `cluster.prefer_leader`: a leader without that setting hands over to a voter that has it.
//!
//! The voter must have been fit for a whole minute under this leader. So the leader changes at most once a minute for this
//! reason, and never to a node that keeps failing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::proposing::proposer::leader_route;
use quorate_domain::id::NodeId;
use quorate_runtime::telemetry::event;

const FIT_TIME: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes this node's preference, or follows that of the others for as long as the node runs.
pub(crate) async fn run(core: Arc<Core>, prefers_to_lead: bool) {
    if prefers_to_lead {
        return core.peers.mesh().change_hello(|hello| hello.prefers_to_lead = true);
    }
    let (mut route, mut fit_since) = (leader_route(&core.raft), BTreeMap::new());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if std::mem::replace(&mut route, leader_route(&core.raft)) != route || !core.is_leader() {
            fit_since.clear();
            continue;
        }
        let now = core.clock.now();
        let since = |voter: NodeId| (voter, fit_since.get(&voter).copied().unwrap_or(now));
        fit_since = core.preferred_successors().into_iter().map(since).collect();
        let Some((&voter, _)) = fit_since.iter().find(|(_, since)| now >= **since + FIT_TIME)
        else {
            continue;
        };
        if core.rpc_server.hand_over(voter.0).await.is_some() {
            let name = core.peers.roster().name(voter).map(ToString::to_string).unwrap_or_default();
            let reason = format!("{name} has cluster.prefer_leader");
            tracing::info!(event = event::HANDED_OVER, reason, "leadership is being transferred");
            fit_since.clear();
        }
    }
}
