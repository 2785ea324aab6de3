//! Listening endpoints: accepting connections, and the limits that protect a node from its clients.
//!
//! | file | limits |
//! |---|---|
//! | `initial_packets.rs` | the rate of Initial packets that reach the QUIC library |
//! | `packet_queue.rs` | the queue in which they wait, fair between networks |
//! | `connection_limits.rs` | the number of connections |
//! | `open_files.rs` | the files that TCP connections take |
//! | `address_limits.rs` | unauthenticated connections and faults of one address |
//! | `shared_port.rs` | the datagrams that wait to pass from one worker's socket to another |
//! | `link_port.rs` | the datagrams that wait to pass from a call link's socket to the mesh's socket |

mod address_limits;
mod client_verifier;
mod connection_ids;
mod connection_limits;
mod datagrams;
mod device_certificate;
mod initial_packets;
mod link_port;
mod open_files;
mod packet_queue;
mod proxies;
mod server_tls;
mod shared_port;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use quinn::crypto::HmacKey;
use ring::hmac;
use tokio::runtime::Handle;

use self::address_limits::AddressState;
#[cfg(test)]
pub(super) use self::address_limits::PENALTY;
pub use self::client_verifier::{ClientCertificate, ClientVerifier, DeviceRules};
use self::connection_ids::ConnectionIds;
pub(super) use self::connection_limits::ConnectionLimits;
pub use self::connection_limits::{ConnectionPermit, EndpointLimits, QueuedConnection};
pub use self::device_certificate::{Device, DeviceChain, DeviceRefusal, check_device_authority};
use self::initial_packets::InitialPacketLimiter;
pub use self::link_port::{LinkDialer, LinkPath, LinkPort};
pub use self::open_files::OpenFile;
pub use self::proxies::{ForwardedHeader, TrustedProxies};
pub use self::server_tls::ServerTls;
use self::shared_port::SOCKETS_MAX;
pub(super) use self::shared_port::SharedPort;
use super::connection::Connection;
use super::endpoint::{Endpoint, IdleSocket, Inner, bind, unbound};
use super::error::{AcceptError, BindError, Closed};
use super::profile::{EndpointRole, HANDSHAKE_TIMEOUT};
use super::quic_io::SocketLayer as _;
#[cfg(feature = "simulation")]
use super::simulated;
use quorate_runtime::telemetry::metrics;

/// TLS alerts about bad, untrusted or missing certificates (RFC 8446 §6).
const CERTIFICATE_ALERTS: [u8; 7] = [42, 43, 44, 45, 46, 48, 116];

/// Connections of a port from which on all its sockets receive. A message between two clients of one worker wakes no other
/// thread.
const SPREAD_FROM: usize = 8;

/// A secret that is kept over restarts: with it a restarted node can inform the peers of its former
/// connections at once that these are gone (stateless reset).
#[derive(Clone)]
pub struct ResetKey([u8; 32]);

impl ResetKey {
    /// Restores a persisted key.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The bytes to persist.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; 32] {
        self.0
    }
}

impl fmt::Debug for ResetKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ResetKey(secret)")
    }
}

impl Endpoint {
    /// Listens on `address` (port 0 for any free one) and can dial from the same socket. Needs a
    /// runtime.
    ///
    /// # Errors
    /// [`BindError`] if the address cannot be bound.
    pub fn listen(
        address: SocketAddr,
        tls: &ServerTls,
        reset_key: &ResetKey,
        limits: EndpointLimits,
    ) -> Result<Self, BindError> {
        Self::listen_on(&[], address, tls, reset_key, limits)
    }

    /// As [`listen`](Self::listen), with one of its [`sockets`](Self::sockets) on each of the `runtimes`, in their order,
    /// and 256 at most. Without any it has one, on the current runtime.
    ///
    /// # Errors
    /// [`BindError`] if the address cannot be bound.
    pub fn listen_on(
        runtimes: &[Handle],
        address: SocketAddr,
        tls: &ServerTls,
        reset_key: &ResetKey,
        limits: EndpointLimits,
    ) -> Result<Self, BindError> {
        let (role, packet_bytes) = (tls.role(), limits.packet_bytes_max);
        let mut connection_limits = ConnectionLimits::new(limits);
        connection_limits.verifier = tls.client_verifier();
        let connection_limits = Arc::new(connection_limits);
        #[cfg(feature = "simulation")]
        if let Some(network) = simulated::Network::current() {
            let mut endpoint = Self::simulated(&network, address, role, Some(tls.names()))?;
            endpoint.connection_limits = connection_limits;
            return Ok(endpoint);
        }
        let (first, address) = bind(address, role)?;
        let others = (1..runtimes.len().min(SOCKETS_MAX)).map(|_| unbound(address));
        let enter = |number: u8| runtimes.get(usize::from(number)).map(Handle::enter);
        let (mut descriptors, mut sockets) = (Vec::new(), Vec::new());
        for (socket, number) in std::iter::once(Ok(first)).chain(others).zip(0..=u8::MAX) {
            let (socket, _entered) = (socket?, enter(number));
            let descriptor = socket.try_clone();
            descriptors.push(descriptor.map_err(|source| BindError::Socket { address, source })?);
            sockets.push(IdleSocket::new(socket, address, role)?);
        }
        let key = connection_id_key(reset_key);
        let mut inner: Vec<_> = sockets.iter_mut().map(|idle| &mut idle.socket).collect();
        let port = SharedPort::join(address, key, descriptors, &mut inner);
        let start = |(mut idle, number): (IdleSocket, u8)| -> Result<Self, BindError> {
            let _entered = enter(number);
            let (limits, ids) = (Arc::clone(&connection_limits), ConnectionIds::new(key, number));
            idle.socket = InitialPacketLimiter::new(idle.socket, role, limits, ids).into_socket();
            let server = Some(tls.config(packet_bytes));
            let mut endpoint =
                idle.start(endpoint_config(reset_key, number), server, packet_bytes)?;
            endpoint.connection_limits = Arc::clone(&connection_limits);
            endpoint.port.clone_from(&port);
            Ok(endpoint)
        };
        let mut endpoints = sockets.into_iter().zip(0..=u8::MAX).map(start);
        let mut first = endpoints.next().expect("the bound socket is the first")?;
        first.others = endpoints.collect::<Result<_, _>>()?;
        Ok(first)
    }

    /// Incoming connections that are not closed yet, half-open ones included.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.connection_limits.connections.load(Ordering::Relaxed)
    }

    /// Waits for the next connection attempt that the limits allow; `None` once the endpoint is closed.
    /// Refusals are counted and not returned. Cancel-safe. The caller runs the handshake in a separate
    /// task, so that a slow client delays no others.
    pub async fn accept(&self) -> Option<Accepting> {
        loop {
            let (incoming, address_state) = match &self.inner {
                Inner::Quic(endpoint) => {
                    let incoming = endpoint.accept().await?;
                    let address_state =
                        self.connection_limits.quic_state(incoming.remote_address());
                    let half_open = self.connection_limits.half_open.load(Ordering::Relaxed);
                    let asked = half_open >= self.connection_limits.limits.unvalidated_max
                        || address_state == AddressState::AtLimit;
                    // Connections count against an address only once it has been validated, as it may be
                    // forged.
                    if asked && address_state != AddressState::Blocked && incoming.may_retry() {
                        metrics::address_validation_asked(self.role.label());
                        // Fails only where a retry is not allowed, which was checked.
                        let _ = incoming.retry();
                        continue;
                    }
                    (Incoming::Quic(Box::new(incoming)), address_state)
                }
                #[cfg(feature = "simulation")]
                Inner::Simulated(socket) => {
                    (Incoming::Simulated(socket.accept().await?), AddressState::Allowed)
                }
            };
            let permit = match address_state {
                AddressState::Allowed => self.connection_limits.permit(incoming.remote()),
                AddressState::AtLimit | AddressState::Blocked => None,
            };
            let Some(permit) = permit else {
                metrics::connection_refused(self.role.label());
                // A client that gets no answer sends its first packet again, so it is only delayed.
                let is_delayed =
                    address_state == AddressState::AtLimit && self.role == EndpointRole::Client;
                if !is_delayed
                    && self
                        .connection_limits
                        .address_limits()
                        .may_log_refusal(self.connection_limits.clock.now())
                {
                    incoming.refuse();
                } else {
                    incoming.ignore();
                }
                continue;
            };
            if let Some(port) = self.port.as_ref().filter(|_| self.connections() >= SPREAD_FROM) {
                port.bind_all();
            }
            return Some(Accepting { incoming, role: self.role, permit });
        }
    }

    /// A permit for a client's connection over TCP, which counts towards the limits of this endpoint like its
    /// own connections. `None`: the node or the address has as many as it may; see [`enqueue`](Self::enqueue).
    #[must_use]
    pub fn permit(&self, remote: SocketAddr) -> Option<ConnectionPermit> {
        self.connection_limits.tcp_permit(remote)
    }

    /// A permit for a TCP connection whose proxy has not named the client yet. It counts for no address. `None`: the node
    /// is full.
    #[must_use]
    pub fn permit_for_proxy(&self) -> Option<ConnectionPermit> {
        self.connection_limits.proxy_permit()
    }

    /// A file for a refused TCP connection that stays open for a moment. `None` if files are scarce.
    #[must_use]
    pub fn spare_file(&self) -> Option<OpenFile> {
        self.connection_limits.spare_file()
    }

    /// The proxies that may name their clients.
    #[must_use]
    pub fn trusted_proxies(&self) -> &TrustedProxies {
        &self.connection_limits.limits.trusted_proxies
    }

    /// Lets a port for clients ask for certificates while these rules trust devices. A port for peers ignores them.
    pub fn follow(&self, rules: Weak<dyn DeviceRules>) {
        if let Some(verifier) = &self.connection_limits.verifier {
            verifier.follow(rules);
        }
    }

    /// Whether an address has half of the unauthenticated connections that it may have.
    #[must_use]
    pub fn is_half_full(&self, remote: SocketAddr) -> bool {
        self.connection_limits.is_half_full(remote)
    }

    /// Lets a connection over TCP wait for its permit. `None`: the node is full, or too many connections wait and `make_room` has
    /// not closed one of them. It gets the network, and the number of its waiting connections.
    #[must_use]
    pub fn enqueue(
        &self,
        remote: SocketAddr,
        make_room: impl FnOnce(IpAddr, usize) -> bool,
    ) -> Option<QueuedConnection> {
        self.connection_limits.enqueue(remote, make_room)
    }

    /// The network of a client that limits apply to, as [`Connection::network`].
    #[must_use]
    pub fn network(&self, remote: SocketAddr) -> Option<IpAddr> {
        self.connection_limits.network(remote)
    }

    /// Accepts no more connections; open ones are not affected.
    pub fn stop_listening(&self) {
        for one in self.sockets() {
            match &one.inner {
                Inner::Quic(endpoint) => endpoint.set_server_config(None),
                #[cfg(feature = "simulation")]
                Inner::Simulated(socket) => socket.stop_listening(),
            }
        }
    }
}

/// A handshake that has not been run yet.
#[derive(Debug)]
pub struct Accepting {
    incoming: Incoming,
    role: EndpointRole,
    permit: ConnectionPermit,
}

#[derive(Debug)]
enum Incoming {
    Quic(Box<quinn::Incoming>),
    #[cfg(feature = "simulation")]
    Simulated(simulated::Incoming),
}

impl Incoming {
    fn remote(&self) -> SocketAddr {
        match self {
            Self::Quic(incoming) => incoming.remote_address(),
            #[cfg(feature = "simulation")]
            Self::Simulated(incoming) => incoming.remote(),
        }
    }

    fn refuse(self) {
        match self {
            Self::Quic(incoming) => incoming.refuse(),
            #[cfg(feature = "simulation")]
            Self::Simulated(incoming) => incoming.refuse(),
        }
    }

    /// Drops the attempt without an answer.
    fn ignore(self) {
        match self {
            Self::Quic(incoming) => incoming.ignore(),
            #[cfg(feature = "simulation")]
            Self::Simulated(incoming) => incoming.refuse(),
        }
    }

    async fn complete(self, role: EndpointRole) -> Result<Connection, Closed> {
        match self {
            Self::Quic(incoming) => Ok(Connection::new((*incoming).await?, role)),
            #[cfg(feature = "simulation")]
            Self::Simulated(incoming) => {
                Ok(Connection::simulated(incoming.complete().await?, role))
            }
        }
    }
}

impl Accepting {
    /// The client's address; it may be forged until the handshake is done.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        self.incoming.remote()
    }

    /// Refuses the connection.
    pub fn refuse(self) {
        metrics::connection_refused(self.role.label());
        self.incoming.refuse();
    }

    /// Runs the handshake.
    ///
    /// # Errors
    /// [`AcceptError`]; `TimedOut` after five seconds.
    pub async fn complete(self) -> Result<Connection, AcceptError> {
        self.complete_unless(|_| Box::pin(std::future::pending())).await
    }

    /// Runs the handshake beside `gives_up`, which can use the connection's permit meanwhile.
    ///
    /// # Errors
    /// As [`Self::complete`]; also `TimedOut` if `gives_up` completes first.
    pub async fn complete_unless(
        self,
        gives_up: impl FnOnce(&ConnectionPermit) -> BoxFuture<'_, ()>,
    ) -> Result<Connection, AcceptError> {
        let Self { incoming, role, mut permit } = self;
        let address = incoming.remote();
        let handshake = Box::pin(incoming.complete(role));
        let completed = tokio::select! {
            biased;
            completed = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake) => completed.ok(),
            () = gives_up(&permit) => None,
        };
        let result = match completed {
            Some(Ok(connection)) => {
                permit.handshake_done();
                Ok(connection.in_slot(permit))
            }
            Some(Err(source)) => {
                // A peer that gets as far as certificates has a validated address.
                if role == EndpointRole::Peer
                    && matches!(source, Closed::Tls { alert, .. } if CERTIFICATE_ALERTS.contains(&alert))
                {
                    permit.penalize();
                }
                Err(AcceptError::Handshake { address, source })
            }
            None => Err(AcceptError::TimedOut { address }),
        };
        match &result {
            Ok(_) => metrics::connection_accepted(role.label()),
            Err(_) => metrics::handshake_failed(role.label()),
        }
        result
    }
}

fn endpoint_config(key: &ResetKey, socket: u8) -> quinn::EndpointConfig {
    let reset_key: Arc<dyn HmacKey> = Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &key.0));
    let mut config = quinn::EndpointConfig::new(reset_key);
    let key = connection_id_key(key);
    config.cid_generator(move || Box::new(ConnectionIds::new(key, socket)));
    config
}

/// By default the key of the connection ids is drawn per process; a restarted node would then not
/// recognize older ids and never send a reset for them.
fn connection_id_key(key: &ResetKey) -> u64 {
    let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), b"connection ids");
    derived.as_ref().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}
