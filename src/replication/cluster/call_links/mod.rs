//! Call links: connections between the workers of two members, for the requests of clients. A worker drives its links
//! itself, so a call on a link wakes no other thread on either node.
//!
//! A link only makes calls faster. Its first call opens it in the background, and the mesh carries every call for which
//! no link is ready. A link lives no longer than the mesh's connection to its member, which has checked the member's hello.
//!
//! Opening, on a stream of [`Lane::CallLink`] and the link's own socket:
//!
//! ```text
//! caller                             called member
//!   OPEN worker (u16)    ── mesh ──►
//!                        ◄─ mesh ───   TOKEN token (u128)
//!   probe with the token ── UDP ───►   binds a socket for the probe's path
//!                        ◄─ mesh ───   READY
//!   QUIC with mutual TLS ── link ──►
//!                        ◄─ link ───   READY, on the stream that then carries all calls
//! ```
//!
//! If a link breaks while calls wait, the caller sends `RESUME token` on a new stream of that lane, which takes the place
//! of the link's stream. So these calls are neither lost nor run twice.

mod called;
mod caller;
mod resumable;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Interval, MissedTickBehavior};

use self::caller::Link;
pub(super) use self::caller::Reply;
use self::resumable::Halves;
use super::calls::Handlers;
use super::lanes::{Lane, Lanes};
use super::peers::Peers;
use quorate_domain::id::NodeId;
use quorate_runtime::supervisor::Supervisor;
use quorate_transport::tls::node_name_in;
use quorate_transport::{CloseCode, Connection, LinkPort};

/// Links that a node opens, and links that it accepts. Each has a socket.
const CALL_LINKS_MAX: usize = 64;
/// Links that a node opens at once. Each takes a stream of the mesh meanwhile.
const OPENING_MAX: usize = 4;
/// Calls on one link that have no reply yet, cancelled ones included.
const LINK_CALLS_MAX: usize = 128;
/// The longest request on a link. A longer one would delay the calls behind it.
const LINK_REQUEST_BYTES_MAX: usize = 16 * 1024;
/// A link without calls is closed after this time.
pub(super) const IDLE_TIME: Duration = Duration::from_secs(30);
/// Between two checks of a link.
const TICK: Duration = Duration::from_millis(250);

/// Kinds of frames that open a link.
const OPEN: u8 = 1;
const TOKEN: u8 = 2;
const READY: u8 = 3;
const RESUME: u8 = 4;
/// Kinds of messages on a link. Every `CALL` gets one reply, `ANSWER` or `NO_ANSWER`, even after a `CANCEL`.
const CALL: u8 = 5;
const CANCEL: u8 = 6;
const ANSWER: u8 = 7;
const NO_ANSWER: u8 = 8;

/// The caller has closed the link, and waits for no reply.
const FINISHED: CloseCode = CloseCode(1);

/// The call links of a node, in both directions.
pub(super) struct CallLinks {
    peers: Peers,
    handlers: Handlers,
    /// Unset on a node that has no links.
    setup: OnceLock<Setup>,
    /// By worker and member: the links that are open, are being opened, or have just failed to open.
    outgoing: Mutex<BTreeMap<(usize, NodeId), Arc<Link>>>,
    /// By member and token: where an accepted link receives the stream that resumes it.
    incoming: Mutex<BTreeMap<(NodeId, u128), mpsc::Sender<Halves>>>,
    outgoing_places: Arc<Semaphore>,
    incoming_places: Arc<Semaphore>,
    opening: Semaphore,
}

struct Setup {
    workers: Supervisor,
    port: LinkPort,
    idle_time: Duration,
}

impl CallLinks {
    /// Without links until [`start`](Self::start).
    pub(super) fn new(peers: Peers, handlers: Handlers) -> Self {
        Self {
            peers,
            handlers,
            setup: OnceLock::new(),
            outgoing: Mutex::default(),
            incoming: Mutex::default(),
            outgoing_places: Arc::new(Semaphore::new(CALL_LINKS_MAX)),
            incoming_places: Arc::new(Semaphore::new(CALL_LINKS_MAX)),
            opening: Semaphore::new(OPENING_MAX),
        }
    }

    /// Serves the lane on which members open and resume links.
    pub(super) fn register(self: &Arc<Self>, lanes: &mut Lanes) {
        let links = Arc::clone(self);
        lanes.register(Lane::CallLink, move |stream| called::receive(Arc::clone(&links), stream));
    }

    /// Opens and accepts links on these workers, if the peer port can have links. Only the first call has an effect.
    pub(super) fn start(&self, workers: &Supervisor, idle_time: Duration) {
        if let Some(port) = self.peers.mesh().link_port() {
            let setup = Setup { workers: workers.clone(), port: port.clone(), idle_time };
            let _first_counts = self.setup.set(setup);
        }
    }

    /// Calls a member on the link of the current worker, or returns the request at once.
    pub(super) async fn call(
        self: &Arc<Self>,
        member: NodeId,
        request: Bytes,
        patience: Duration,
    ) -> Reply {
        if request.len() > LINK_REQUEST_BYTES_MAX {
            return Reply::Unsent(request);
        }
        match self.link_to(member) {
            Some(link) => link.call(request, patience).await,
            None => Reply::Unsent(request),
        }
    }

    /// The current worker's link to a member. If there is none, it starts to open one.
    fn link_to(self: &Arc<Self>, member: NodeId) -> Option<Arc<Link>> {
        let workers = &self.setup.get()?.workers;
        let (connection, _) = self.peers.connection(member)?;
        let worker = workers.current_worker(0);
        let known = self.outgoing().get(&(worker, member)).map(Arc::clone);
        if let Some(link) = known.filter(|link| link.connection == connection) {
            return Some(link);
        }
        let place = Arc::clone(&self.outgoing_places).try_acquire_owned().ok()?;
        let (link, requests) = Link::new(worker, member, connection);
        self.outgoing().insert((worker, member), Arc::clone(&link));
        let task = caller::run(Arc::clone(self), link, requests, place);
        workers.on_worker(worker, || workers.spawn_until_stop("call link", task));
        None
    }

    /// Lets the next call open another link, unless one has replaced this link already.
    fn forget(&self, link: &Arc<Link>) {
        let (mut outgoing, key) = (self.outgoing(), (link.worker, link.member));
        if outgoing.get(&key).is_some_and(|known| Arc::ptr_eq(known, link)) {
            outgoing.remove(&key);
        }
    }

    /// Whether the other node is still a member, and the mesh still has the connection of this number to it.
    fn is_current(&self, member: NodeId, connection: u64) -> bool {
        self.peers.connection(member).is_some_and(|(number, _)| number == connection)
    }

    /// Whether the certificate at the other end of a link is the member's.
    fn is_certified(&self, link: &Connection, member: NodeId) -> bool {
        let name = node_name_in(&link.certificate_names());
        name.and_then(|name| self.peers.roster().id(&name)) == Some(member)
    }

    fn outgoing(&self) -> MutexGuard<'_, BTreeMap<(usize, NodeId), Arc<Link>>> {
        self.outgoing.lock()
    }

    fn incoming(&self) -> MutexGuard<'_, BTreeMap<(NodeId, u128), mpsc::Sender<Halves>>> {
        self.incoming.lock()
    }
}

/// Time is counted in ticks, and missed ones are not made up for: a pause of this worker is no fault of the link.
fn ticks() -> Interval {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

fn token_in(body: &[u8]) -> Option<u128> {
    body.try_into().ok().map(u128::from_le_bytes)
}
