//! The read barrier of linearizable reads: a quorum confirms the leader (ReadIndex); leases are not
//! trusted.

use std::time::Duration;

use crate::core::Core;
use crate::error::ReadError;
use crate::members::peer_rpc;
use crate::proposing::proposer::{LeaderRoute, leader_route, route_changed};

/// Pause before another attempt, when no leader is known or it could not confirm.
const RETRY: Duration = Duration::from_millis(10);
/// Time limit of one request to the leader.
const ASK_PATIENCE: Duration = Duration::from_millis(500);

impl Core {
    /// See [`Replication::read_index`](crate::Replication::read_index).
    pub(crate) async fn read_index(&self, patience: Duration) -> Result<u64, ReadError> {
        if !self.quorum.is_quorate() {
            return Err(ReadError::Inquorate);
        }
        let confirmed = async {
            loop {
                let (entry, route) = self.confirmed().await;
                tokio::select! {
                    biased;
                    applied = self.applied(entry) => return applied,
                    // The next leader's log may end before that entry.
                    () = route_changed(&self.raft, route) => {}
                }
            }
        };
        let waited = tokio::time::timeout(patience, confirmed).await;
        waited.map_err(|_| ReadError::Deadline { waited: patience })
    }

    /// Waits until this entry is applied, and returns the newest applied one.
    async fn applied(&self, entry: u64) -> u64 {
        let mut applied = self.log_state.journal.applied();
        // The guard is dropped before any await: it may not change threads.
        let reached = applied.wait_for(|now| *now >= entry).await.map(|now| *now);
        match reached {
            Ok(now) => now,
            // The journal lives as long as the node.
            Err(_) => std::future::pending().await,
        }
    }

    /// Repeats the request until a leader confirms; returns the read index and the route to that leader.
    async fn confirmed(&self) -> (u64, LeaderRoute) {
        loop {
            let route = leader_route(&self.raft);
            let answer = match route {
                LeaderRoute::Lead { .. } => self.rpc_server.read_index().await,
                LeaderRoute::Forward { leader, .. } => {
                    peer_rpc::read_index(&self.peers, leader, ASK_PATIENCE).await.ok()
                }
                LeaderRoute::Unknown => None,
            };
            if let Some(entry) = answer {
                return (entry, route);
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}
