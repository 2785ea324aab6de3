//! Disconnects the clients whose credentials have expired, and whose sessions wait for them to log in again. The leader
//! closes all other sessions whose credentials have expired.
//!
//! It is the host's task because only the host knows whether such a client is in the middle of a login.

use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs for as long as the node does.
pub(crate) async fn run(context: Arc<GatewayContext>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        context.registry.disconnect_expired(context.clock.wall_ms(), || context.replication.view());
    }
}
