//! The TCP stream of one client, which ends when nothing moves on it.

pub(crate) mod idle;
pub(crate) mod request_memory;
pub(crate) mod turns;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::client_stream::idle::{IdleStream, Outcome, Watcher};
use crate::client_stream::turns::UserTurns;
use crate::problem::Problem;
use quorate_domain::id::SessionId;
use quorate_domain::limits::{ClientClass, Limit};
use quorate_gateway::context::GatewayContext;
use quorate_gateway::context::admission::{ConnectionKind, ConnectionSlot};
use quorate_gateway::tcp::{MeteredStream, REFUSED_PAUSE};
use quorate_protocol::ErrorCode;
use quorate_runtime::clock::Clock;
use quorate_runtime::memory::{LARGE_BYTES, SocketAccount};
use quorate_runtime::supervisor::Placement;
use quorate_transport::ConnectionPermit;

/// A connection on which no byte moves in either direction for so long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Large bodies of requests that one connection of HTTP/2 has in memory.
pub(super) const BODIES_MAX: usize = Limit::LargeBodies.fixed();
/// From so many bytes on a body is large.
const LARGE_BODY_BYTES: u64 = 64 * 1024;
/// The memory of an HTTP/2 connection until it is counted, and the input buffer of an HTTP/1 connection after a large body.
const LIBRARY_BYTES: u64 = 48 * 1024;

/// What the node knows of a client's connection. Handlers find it among the extensions of a request.
#[derive(Debug)]
pub(super) struct ClientConnection {
    permit: Arc<ConnectionPermit>,
    has_ended: AtomicBool,
    /// How often bytes have moved on it.
    moves: AtomicU64,
    /// When the client last broke a limit or a rule.
    refused_at: Mutex<Option<Instant>>,
    bodies: Arc<Semaphore>,
    /// The one request whose memory is part of the cost of the connection.
    free_request: Arc<Semaphore>,
    request_places: Arc<Semaphore>,
    request_line: Arc<Semaphore>,
    /// The client may read nothing of the answer before it has sent everything, however long that takes.
    reads_last: AtomicBool,
    is_http2: AtomicBool,
    has_had_request: AtomicBool,
    /// Each request that the node works on holds a clone.
    at_work: Arc<()>,
    /// Counts it for the principal of its first request.
    slot: OnceLock<ConnectionSlot>,
    /// The session of its latest request that had one.
    session: Mutex<Option<SessionId>>,
    gives_way: Arc<Notify>,
    retired: Notify,
    /// A request uses these unless it has others among its extensions.
    pub(super) turns: UserTurns,
    _placement: Placement,
}

impl ClientConnection {
    /// A connection that has just been accepted.
    pub(super) fn new(permit: ConnectionPermit) -> Self {
        let bodies = Arc::new(Semaphore::new(BODIES_MAX));
        let (has_ended, moves) = (AtomicBool::new(false), AtomicU64::new(0));
        Self {
            permit: Arc::new(permit),
            has_ended,
            moves,
            refused_at: Mutex::default(),
            bodies,
            free_request: Arc::new(Semaphore::new(1)),
            request_places: Arc::new(Semaphore::new(request_memory::PLACES)),
            request_line: Arc::new(Semaphore::new(request_memory::LINE_BYTES)),
            reads_last: AtomicBool::new(false),
            is_http2: AtomicBool::new(false),
            has_had_request: AtomicBool::new(false),
            at_work: Arc::default(),
            slot: OnceLock::new(),
            session: Mutex::default(),
            gives_way: Arc::default(),
            retired: Notify::new(),
            turns: UserTurns::default(),
            _placement: Placement::default(),
        }
    }

    /// The connection counts towards the load of this worker.
    pub(super) fn placed(self, placement: Placement) -> Self {
        Self { _placement: placement, ..self }
    }

    /// The socket of a reverse proxy carries the requests of many clients at once, so none of them is charged for it.
    pub(super) fn begin_http2(&self, gateway: &GatewayContext, proxy: Option<IpAddr>) {
        self.is_http2.store(true, Ordering::Relaxed);
        self.permit.socket().keep(LIBRARY_BYTES);
        if let Some(address) = proxy {
            self.charge_socket(gateway, &address.to_string(), ClientClass::Backend);
        }
    }

    /// Records the body of an HTTP/1 request. A buffer that has grown for it never shrinks.
    pub(super) fn expect_body(&self, bytes_max: Option<u64>) {
        if bytes_max.is_none_or(|bytes| bytes >= LARGE_BYTES as u64) {
            self.permit.socket().keep(LIBRARY_BYTES);
        }
    }

    fn charge_socket(&self, gateway: &GatewayContext, principal: &str, class: ClientClass) {
        let gives_way = Arc::clone(&self.gives_way);
        let account =
            gateway.buffers.account(principal.into(), class, move || gives_way.notify_one());
        self.permit.socket().charge_to(&account);
    }

    /// The account of the socket, if the present request is the only one that uses it.
    pub(super) fn own_socket(&self) -> Option<SocketAccount> {
        (!self.is_http2.load(Ordering::Relaxed)).then(|| self.permit.socket().clone())
    }

    /// A request has begun. `reads_last`: its client may read nothing of the answer before it has sent everything. That holds
    /// until the next request: the answer may wait in the socket long after its last part was written.
    pub(super) fn begin_request(&self, reads_last: bool) {
        self.reads_last.store(reads_last, Ordering::Relaxed);
        self.has_had_request.store(true, Ordering::Relaxed);
    }

    /// Whether a timeout is a fault of the client, rather than the end of an idle connection.
    pub(super) fn awaits_first_request(&self) -> bool {
        !self.has_had_request.load(Ordering::Relaxed)
    }

    /// Counts a request that the node works on, until the result is dropped.
    pub(super) fn begin_work(&self) -> Arc<()> {
        Arc::clone(&self.at_work)
    }

    /// Whether the node works on no request, so that only the client can move the connection on.
    pub(super) fn awaits_client(&self) -> bool {
        Arc::strong_count(&self.at_work) == 1
    }

    /// What counts the connection towards the limits, for a front that puts another one on it.
    pub(super) fn permit(&self) -> Arc<ConnectionPermit> {
        Arc::clone(&self.permit)
    }

    /// Counts the connection for the principal of a session, because it stays open between requests.
    ///
    /// # Errors
    /// [`Problem`]: the principal or the node has too many connections.
    pub(super) fn count_for(
        &self,
        gateway: &GatewayContext,
        session: SessionId,
    ) -> Result<(), Problem> {
        *self.session() = Some(session);
        let (is_first, is_http2) =
            (self.slot.get().is_none(), self.is_http2.load(Ordering::Relaxed));
        // A proxy reuses a connection for one client after the other.
        let changes_hands = !is_http2 && self.permit.network().is_none();
        if !is_first && !changes_hands {
            return Ok(());
        }
        let view = gateway.replication.shared_view();
        // A session can end at any moment, and its connection must count all the same.
        let (principal, roles) =
            view.session(session).map(|it| (it.principal(), it.roles())).unwrap_or_default();
        if changes_hands || self.permit.socket().get().is_none() {
            self.charge_socket(gateway, principal, gateway.entitlement(principal, roles).class);
        }
        if is_first {
            let kind = match is_http2 {
                true => ConnectionKind::ParallelRequests,
                false => ConnectionKind::Requests,
            };
            let slot =
                gateway.take_http_slot(principal, roles, kind, self.permit.network().is_none());
            let slot = slot.inspect_err(|_| self.refuse())?;
            if is_http2 {
                self.permit.socket().keep(0);
            }
            let gives_way = Arc::clone(&self.gives_way);
            self.slot.get_or_init(|| slot).ends_by(gateway, move || gives_way.notify_one());
        }
        Ok(())
    }

    /// Whether the session of the connection has ended, as after a revocation, and no later request has had another one. The
    /// connection of a proxy serves other clients too.
    pub(super) fn is_orphaned(&self, gateway: &GatewayContext) -> bool {
        let session = self.session().filter(|_| self.permit.network().is_some());
        session.is_some_and(|id| gateway.replication.shared_view().session(id).is_none())
    }

    fn session(&self) -> MutexGuard<'_, Option<SessionId>> {
        self.session.lock()
    }

    /// Completes when the node needs the memory of the connection.
    pub(super) async fn gives_way(&self) {
        self.gives_way.notified().await;
    }

    /// Ends the connection once its open requests are answered.
    pub(super) fn retire(&self) {
        self.retired.notify_one();
    }

    pub(super) async fn retired(&self) {
        self.retired.notified().await;
    }

    /// The right to have a body in memory; none is needed for a small one. It is not waited for: what is not read
    /// of one body keeps the others back.
    ///
    /// # Errors
    /// [`Problem`]: the client sends too many at once.
    pub(super) fn take_body(&self, body: &Body) -> Result<Option<OwnedSemaphorePermit>, Problem> {
        if body.size_hint().upper().is_some_and(|most| most < LARGE_BODY_BYTES) {
            return Ok(None);
        }
        Arc::clone(&self.bodies)
            .try_acquire_owned()
            .map(Some)
            .map_err(|_| Problem::by_limit(ErrorCode::TooManyRequests, Limit::LargeBodies))
    }

    /// The client has a session: the connection does not count towards the limits for unknown ones any more, unless it is
    /// in the pause after a refusal. Long answers say so again with each part: over HTTP/2 another request may have been
    /// refused, and for hours no further one may come.
    pub(super) fn authenticated(&self) {
        if self.pause_left().is_none() {
            self.permit.authenticated();
        }
    }

    /// The client broke a limit or a rule, and nothing more is read of it for [`REFUSED_PAUSE`]: otherwise it would begin
    /// again at once. Meanwhile the connection counts towards the limits of its address, also if its client has a session:
    /// a principal could have thousands of such connections.
    pub(super) fn refuse(&self) {
        *self.refused_at() = Some(Clock::system().now());
        self.permit.refused();
        self.permit.socket().set_refused(true);
    }

    /// Waits before the refusal of one request. The socket is the first to give way meanwhile.
    pub(super) async fn delay_refusal(&self, gateway: &GatewayContext) {
        let pause = gateway.delay_refusal(Some(&self.permit));
        let Some(socket) = self.own_socket() else { return pause.await };
        socket.set_refused(true);
        pause.await;
        socket.set_refused(self.is_refused());
    }

    /// The client broke a limit or a rule.
    pub(super) fn is_refused(&self) -> bool {
        self.refused_at().is_some()
    }

    /// What is left of the pause after a refusal. There is none while the neighbours may need the login slot.
    pub(super) fn pause_left(&self) -> Option<Duration> {
        let refused_at = (*self.refused_at())?;
        let left = REFUSED_PAUSE.saturating_sub(Clock::system().since(refused_at));
        (!left.is_zero() && !self.permit.is_in_the_way()).then_some(left)
    }

    /// What a new request has to wait. Over the connection of a proxy it may be that of another client.
    pub(super) fn request_pause(&self) -> Option<Duration> {
        self.pause_left().filter(|_| self.permit.network().is_some())
    }

    fn refused_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.refused_at.lock()
    }

    /// The client sends nothing more. Over TLS its end may come before that of TCP.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    /// The client has closed the connection, or it is broken.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Completes when nothing has moved for [`IDLE_TIMEOUT`], or up to twice as long. [`IdleStream`] notices that only
    /// while it is read or written: a request may wait with an unread body long after its client has left.
    pub(super) async fn stalled(&self) {
        let mut known = None;
        loop {
            let moves = self.moves.load(Ordering::Relaxed);
            if known.replace(moves) == Some(moves) {
                return;
            }
            tokio::time::sleep(IDLE_TIMEOUT).await;
        }
    }
}

/// The watcher of a client's stream. It holds the connection's permit.
pub(super) struct ClientWatcher {
    connection: Arc<ClientConnection>,
    /// The system waits as long as it does by default until what was written is taken.
    is_patient: bool,
}

impl ClientWatcher {
    /// The stream of a client; its timer begins now.
    pub(super) fn watch(
        stream: MeteredStream,
        connection: Arc<ClientConnection>,
    ) -> IdleStream<Self> {
        let watcher = Self { connection, is_patient: false };
        watcher.limit_unread(&stream);
        IdleStream::new(stream, watcher)
    }

    /// Without a limit the system waits a quarter of an hour for a client that is gone: an event stream sends little, and its
    /// socket takes all of it. But the limit also ends the connection of a client that sends for longer and reads afterwards.
    fn limit_unread(&self, stream: &MeteredStream) {
        #[cfg(target_os = "linux")]
        {
            let limit_ms = if self.is_patient { 0 } else { IDLE_TIMEOUT.as_millis() as u32 };
            let _later = stream
                .configure(|it| Ok(rustix::net::sockopt::set_tcp_user_timeout(it, limit_ms)?));
        }
        #[cfg(not(target_os = "linux"))]
        let _has_no_limit = stream;
    }
}

impl Watcher for ClientWatcher {
    type Stream = MeteredStream;

    // The stream is dropped at once, or after the pause of a refusal.
    const SENDS_SHUTDOWN: bool = false;

    fn idle_timeout(&self) -> Duration {
        IDLE_TIMEOUT
    }

    fn observe(&mut self, stream: &MeteredStream, outcome: Outcome) {
        let is_patient = self.connection.reads_last.load(Ordering::Relaxed);
        if is_patient != self.is_patient {
            self.is_patient = is_patient;
            self.limit_unread(stream);
        }
        if matches!(outcome, Outcome::Moved | Outcome::Closed) {
            self.connection.moves.fetch_add(1, Ordering::Relaxed);
        }
        if matches!(outcome, Outcome::Closed | Outcome::TimedOut) {
            self.connection.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::node::name::NodeName;
    use quorate_transport::certificate::{make_ca, make_node};
    use quorate_transport::profile::EndpointRole;
    use quorate_transport::tls::{Identity, ServerTls};
    use quorate_transport::{Endpoint, EndpointLimits, ResetKey};

    #[tokio::test(start_paused = true)]
    async fn clients_behind_a_proxy_do_not_wait_for_each_other() {
        let ca = make_ca("test").unwrap();
        let shown = make_node(&ca, &NodeName::parse("n1").unwrap(), &[]).unwrap();
        let identity = Identity::from_pem(&shown.certificate, &shown.key).unwrap();
        let tls = ServerTls::for_clients(&identity, None).unwrap();
        let proxies = vec!["127.0.0.1/32".parse().unwrap()];
        let limits = EndpointLimits { proxies, ..EndpointLimits::default() };
        let (any, key) = ("127.0.0.1:0".parse().unwrap(), ResetKey::from_bytes([1; 32]));
        let endpoint = Endpoint::listen(any, &tls, &key, limits).unwrap();
        for (address, waits) in [("127.0.0.1:1", false), ("127.0.0.2:1", true)] {
            let permit = endpoint.permit(address.parse().unwrap()).unwrap();
            let connection = ClientConnection::new(permit);
            connection.refuse();
            assert_eq!(connection.request_pause().is_some(), waits, "{address}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_is_not_read_ends_too_when_nothing_moves() {
        let any = "127.0.0.1:0".parse().unwrap();
        let endpoint = Endpoint::dial_only(any, EndpointRole::Client).unwrap();
        let permit = endpoint.permit("127.0.0.1:1".parse().unwrap()).unwrap();
        let connection = ClientConnection::new(permit);
        let clock = Clock::system();
        let moving = async {
            for _ in 0..10 {
                tokio::time::sleep(IDLE_TIMEOUT / 2).await;
                connection.moves.fetch_add(1, Ordering::Relaxed);
            }
            clock.now()
        };
        let (last, ended) = tokio::join!(moving, async {
            connection.stalled().await;
            clock.now()
        });
        let still = ended.saturating_duration_since(last);
        assert!((IDLE_TIMEOUT..3 * IDLE_TIMEOUT).contains(&still), "{still:?}");
    }
}
