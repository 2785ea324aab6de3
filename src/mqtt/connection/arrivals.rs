//! The earliest time at which a CONNECT can have arrived, and the sessions that the cluster had then.
//!
//! The kernel keeps accepting connections while the process does not run, as in a suspended virtual machine. A CONNECT that is
//! read afterwards looks new, although its client may have given up long ago. Clients with TLS or WebSocket cannot send CONNECT
//! before the node has answered.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use quorate_domain::session::table::SessionTable;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::session::open::by_client_id::Arrival;
use quorate_gateway::tcp::ABANDONED_AFTER;

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// A longer time between two ticks is a suspension.
const GAP_MAX: Duration = Duration::from_secs(2);
/// The time that a node gets after a suspension to read the connections that have waited.
const BACKLOG_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Arrivals(Mutex<Option<Tick>>);

/// The last time at which no connection had waited for long.
#[derive(Debug)]
struct Tick {
    at: Instant,
    sessions: Weak<SessionTable>,
}

impl Arrivals {
    pub(crate) async fn watch(self: Arc<Self>, context: Arc<GatewayContext>) {
        loop {
            let at = context.clock.now();
            let sessions = context.replication.hold_sessions();
            *self.lock() = Some(Tick { at, sessions });
            let mut due = at + TICK_INTERVAL;
            while context.clock.now() < due {
                let since = context.clock.now();
                tokio::time::sleep(TICK_INTERVAL).await;
                if context.clock.since(since) > GAP_MAX {
                    due = context.clock.now() + BACKLOG_TIME;
                }
            }
        }
    }

    /// The arrival of a CONNECT that is read now.
    pub(crate) fn of(&self, context: &GatewayContext, client_id: &str) -> Arrival {
        let now = context.clock.now();
        if let Some(tick) = self.lock().as_ref().filter(|tick| now > tick.at + GAP_MAX)
            && let Some(sessions) = tick.sessions.upgrade()
        {
            return Arrival::new(&sessions, client_id, now);
        }
        Arrival::new(context.replication.shared_view().sessions(), client_id, now + ABANDONED_AFTER)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Tick>> {
        self.0.lock()
    }
}
