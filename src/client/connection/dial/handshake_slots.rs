//! Limits the QUIC handshakes that the clients of one runtime run with one node at the same time.
//!
//! When a node fails, thousands of clients in one process may dial at once. The other nodes admit only 128 unauthenticated
//! connections of one address, and the process would spend its CPU time on handshakes that time out.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Half of what a node usually admits, which leaves room for the connections that await their welcome.
const HANDSHAKES_PER_NODE_MAX: usize = 64;

/// The runtime, the local address and the node. A runtime that is not being run cannot hold up the clients of another one.
type Route = (Id, IpAddr, SocketAddr);

/// The routes with handshakes in progress.
static SLOTS: Mutex<Vec<(Route, Weak<Slots>)>> = Mutex::new(Vec::new());

#[derive(Debug)]
struct Slots {
    free: Arc<Semaphore>,
    is_answering: AtomicBool,
}

/// The turn for one handshake, which lasts until this is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    _permit: OwnedSemaphorePermit,
    /// Many other clients are dialling the node, so its answers are slow.
    pub(super) has_waited: bool,
    slots: Arc<Slots>,
}

impl Slot {
    /// Whether the last handshake of the present crowd with this node has succeeded.
    pub(super) fn is_answering(&self) -> bool {
        self.slots.is_answering.load(Ordering::Relaxed)
    }

    pub(super) fn set_answering(&self, is_answering: bool) {
        self.slots.is_answering.store(is_answering, Ordering::Relaxed);
    }
}

/// Waits for the turn to dial a node. `None` if it has not come within `patience`.
pub(super) async fn take(from: IpAddr, to: SocketAddr, patience: Duration) -> Option<Slot> {
    let slots = slots_of((Handle::current().id(), from, to));
    if let Ok(permit) = Arc::clone(&slots.free).try_acquire_owned() {
        return Some(Slot { _permit: permit, has_waited: false, slots });
    }
    let permit =
        tokio::time::timeout(patience, Arc::clone(&slots.free).acquire_owned()).await.ok()?.ok()?;
    Some(Slot { _permit: permit, has_waited: true, slots })
}

fn slots_of(route: Route) -> Arc<Slots> {
    let mut all = SLOTS.lock();
    let mut known = all.iter().filter(|(other, _)| *other == route);
    if let Some(slots) = known.find_map(|(_, slots)| slots.upgrade()) {
        return slots;
    }
    all.retain(|(_, slots)| slots.strong_count() > 0);
    let slots = Arc::new(Slots {
        free: Arc::new(Semaphore::new(HANDSHAKES_PER_NODE_MAX)),
        is_answering: AtomicBool::new(false),
    });
    all.push((route, Arc::downgrade(&slots)));
    slots
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn further_handshakes_wait_and_a_silent_node_delays_no_other() {
        let own = IpAddr::from(Ipv4Addr::LOCALHOST);
        let dial = |port| take(own, SocketAddr::new(own, port), Duration::from_secs(3));
        let mut running = join_all((0..HANDSHAKES_PER_NODE_MAX).map(|_| dial(1))).await;
        assert!(running.iter().all(Option::is_some));
        assert!(dial(1).await.is_none());
        assert!(!dial(2).await.unwrap().has_waited);
        let (next, ()) = tokio::join!(dial(1), async { drop(running.pop()) });
        assert!(next.unwrap().has_waited);
    }
}
