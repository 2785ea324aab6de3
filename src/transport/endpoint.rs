//! A UDP socket with QUIC on it, and dialling from it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::Runtime as _;
use socket2::{Domain, Protocol, Socket, Type};

use super::connection::{CloseCode, Connection};
use super::error::{BindError, Closed, ConnectError};
#[cfg(feature = "server")]
use super::listening::{ConnectionLimits, SharedPort};
use super::profile::{EndpointRole, PACKET_BYTES_MAX};
use super::quic_io::{
    QuicRuntime, ReceiveFault, Receiving, SizedSocket, SocketLayer as _, SteadySocket,
};
#[cfg(feature = "simulation")]
use super::simulated;
use super::tls::ClientTls;
use quorate_runtime::telemetry::event;

/// Buffer size requested from the kernel for each direction of a socket; with its default of some 200
/// KiB one bulk packet in a hundred was lost.
const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// The only supported version of QUIC.
pub(super) const QUIC_VERSION: u32 = 1;

/// Socket buffer sizes that the kernel granted, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketBuffers {
    /// For incoming datagrams.
    pub receive: usize,
    /// For outgoing datagrams.
    pub send: usize,
}

/// A UDP socket that connections share; clones share it too.
#[derive(Debug, Clone)]
pub struct Endpoint {
    pub(super) inner: Inner,
    local: SocketAddr,
    buffers: SocketBuffers,
    #[cfg(feature = "server")]
    pub(super) role: EndpointRole,
    receiving: Arc<Receiving>,
    #[cfg(feature = "server")]
    pub(super) connection_limits: Arc<ConnectionLimits>,
    /// `None` if it is the only socket of its port.
    #[cfg(feature = "server")]
    pub(super) port: Option<Arc<SharedPort>>,
    /// The endpoints of the port's other sockets, if this is the first.
    pub(super) others: Arc<[Self]>,
}

#[derive(Debug, Clone)]
pub(super) enum Inner {
    Quic(quinn::Endpoint),
    #[cfg(feature = "simulation")]
    Simulated(simulated::Socket),
}

/// A socket on which no QUIC endpoint runs yet.
pub(super) struct IdleSocket {
    pub(super) socket: Arc<dyn quinn::AsyncUdpSocket>,
    receiving: Arc<Receiving>,
    address: SocketAddr,
    buffers: SocketBuffers,
    role: EndpointRole,
}

impl IdleSocket {
    /// Registers a socket with the current runtime. `address` is the one that it has, or will have.
    pub(super) fn new(
        socket: Socket,
        address: SocketAddr,
        role: EndpointRole,
    ) -> Result<Self, BindError> {
        let buffers = granted_buffers(&socket);
        let socket = QuicRuntime::default()
            .wrap_udp_socket(socket.into())
            .map_err(|source| BindError::Socket { address, source })?;
        let receiving = Arc::default();
        let socket = SteadySocket::new(socket, role, Arc::clone(&receiving)).into_socket();
        Ok(Self { socket, receiving, address, buffers, role })
    }

    /// Starts a QUIC endpoint; with `server` it accepts connections. The other side sends no packet that is longer than
    /// `packet_bytes`.
    pub(super) fn start(
        self,
        mut config: quinn::EndpointConfig,
        server: Option<quinn::ServerConfig>,
        packet_bytes: u16,
    ) -> Result<Endpoint, BindError> {
        let Self { socket, receiving, address, buffers, .. } = self;
        let unusable = |source| BindError::Socket { address, source };
        config.max_udp_payload_size(packet_bytes).map_err(|_| unusable(packet_size()))?;
        config.supported_versions(vec![QUIC_VERSION]);
        let socket = SizedSocket::new(socket, packet_bytes).into_socket();
        let runtime = Arc::new(QuicRuntime::for_endpoint(self.role));
        let inner = quinn::Endpoint::new_with_abstract_socket(config, server, socket, runtime)
            .map_err(unusable)?;
        Ok(Endpoint {
            inner: Inner::Quic(inner),
            local: address,
            buffers,
            #[cfg(feature = "server")]
            role: self.role,
            receiving,
            #[cfg(feature = "server")]
            connection_limits: Arc::default(),
            #[cfg(feature = "server")]
            port: None,
            others: Arc::default(),
        })
    }
}

impl Endpoint {
    /// A socket that only dials; bind `0.0.0.0:0` or `[::]:0` (which reaches both families). Needs
    /// a runtime.
    ///
    /// # Errors
    /// [`BindError`] if the address cannot be bound.
    pub fn dial_only(address: SocketAddr, role: EndpointRole) -> Result<Self, BindError> {
        #[cfg(feature = "simulation")]
        if let Some(network) = simulated::Network::current() {
            return Self::simulated(&network, address, role, None);
        }
        let (socket, local) = bind(address, role)?;
        IdleSocket::new(socket, local, role)?.start(
            quinn::EndpointConfig::default(),
            None,
            PACKET_BYTES_MAX,
        )
    }

    /// A new socket that only dials, at the same IP address and on a port that the system chooses. It is not logged,
    /// since a client opens one after another while its nodes are down.
    ///
    /// # Errors
    /// [`BindError`] if the system refuses it.
    pub fn on_another_port(&self, role: EndpointRole) -> Result<Self, BindError> {
        let mut address = self.local;
        address.set_port(0);
        #[cfg(feature = "simulation")]
        if let Some(network) = simulated::Network::current() {
            return Self::simulated(&network, address, role, None);
        }
        let (socket, local) = bind_silently(address)?;
        let config = quinn::EndpointConfig::default();
        IdleSocket::new(socket, local, role)?.start(config, None, PACKET_BYTES_MAX)
    }

    /// An endpoint on a simulated network; `names`: those in the certificate of a listening one.
    #[cfg(feature = "simulation")]
    pub(super) fn simulated(
        network: &simulated::Network,
        address: SocketAddr,
        role: EndpointRole,
        names: Option<Vec<String>>,
    ) -> Result<Self, BindError> {
        let taken = || BindError::Bind { address, source: io::ErrorKind::AddrInUse.into() };
        let socket = simulated::Socket::bind(network, address, role, names).ok_or_else(taken)?;
        Ok(Self {
            local: socket.address(),
            inner: Inner::Simulated(socket),
            buffers: SocketBuffers { receive: 0, send: 0 },
            role,
            receiving: Arc::default(),
            #[cfg(feature = "server")]
            connection_limits: Arc::default(),
            #[cfg(feature = "server")]
            port: None,
            others: Arc::default(),
        })
    }

    /// The address that it is bound to.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local
    }

    /// This endpoint, and those of the port's other sockets. Each accepts its own connections.
    pub fn sockets(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.others.iter())
    }

    /// The socket buffer sizes that the kernel granted, of the 4 MiB requested for each direction.
    #[must_use]
    pub fn socket_buffers(&self) -> SocketBuffers {
        self.buffers
    }

    /// The current receive fault, if any: the endpoint is cut off until it passes.
    #[must_use]
    pub fn receive_fault(&self) -> Option<ReceiveFault> {
        self.sockets().find_map(|socket| socket.receiving.fault())
    }

    /// Dials `address` and verifies that its certificate is for `server_name`.
    ///
    /// # Errors
    /// [`ConnectError`]; `TimedOut` after `patience`.
    pub async fn connect(
        &self,
        address: SocketAddr,
        server_name: &str,
        tls: &ClientTls,
        patience: Duration,
    ) -> Result<Connection, ConnectError> {
        use quinn::ConnectError as E;
        let endpoint = match &self.inner {
            Inner::Quic(endpoint) => endpoint,
            #[cfg(feature = "simulation")]
            Inner::Simulated(socket) => {
                let dialed = socket
                    .dial(address, tls.role(), tls.names(), server_name)
                    .ok_or(ConnectError::EndpointClosed)?;
                return match tokio::time::timeout(patience, dialed.established()).await {
                    Ok(Ok(end)) => Ok(Connection::simulated(end, tls.role())),
                    Ok(Err(source)) => Err(ConnectError::Handshake { address, source }),
                    Err(_) => Err(ConnectError::TimedOut { address }),
                };
            }
        };
        let connecting =
            endpoint.connect_with(tls.config(), address, server_name).map_err(|e| match e {
                E::EndpointStopping => ConnectError::EndpointClosed,
                E::InvalidServerName(name) => ConnectError::ServerName { name },
                E::CidsExhausted
                | E::InvalidRemoteAddress(_)
                | E::NoDefaultClientConfig
                | E::UnsupportedVersion => ConnectError::Address { address },
            })?;
        match tokio::time::timeout(patience, connecting).await {
            Ok(Ok(connection)) => Ok(Connection::new(connection, tls.role())),
            Ok(Err(error)) => Err(ConnectError::Handshake { address, source: Closed::from(error) }),
            Err(_) => Err(ConnectError::TimedOut { address }),
        }
    }

    /// Closes every connection with code and reason and accepts no more.
    pub fn close(&self, code: CloseCode, reason: &str) {
        for one in self.sockets() {
            match &one.inner {
                Inner::Quic(endpoint) => endpoint.close(code.0.into(), reason.as_bytes()),
                #[cfg(feature = "simulation")]
                Inner::Simulated(socket) => socket.close(code, reason),
            }
        }
    }

    /// Waits until the close frames of all closed connections have been sent.
    pub async fn drained(&self) {
        for one in self.sockets() {
            match &one.inner {
                Inner::Quic(endpoint) => endpoint.wait_idle().await,
                #[cfg(feature = "simulation")]
                Inner::Simulated(socket) => socket.drained().await,
            }
        }
    }
}

/// A socket for the family of `address`, not bound yet.
pub(super) fn unbound(address: SocketAddr) -> Result<Socket, BindError> {
    let unusable = |source| BindError::Socket { address, source };
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))
        .map_err(unusable)?;
    if address.is_ipv6() {
        // One socket for both families; where the system forbids it, IPv6 alone is used.
        let _ = socket.set_only_v6(false);
    }
    // The kernel reduces these to its limits; what it granted is logged.
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER_BYTES);
    Ok(socket)
}

/// A bound socket and its address, in which port 0 is replaced by the one that the system has chosen.
pub(super) fn bind(
    address: SocketAddr,
    role: EndpointRole,
) -> Result<(Socket, SocketAddr), BindError> {
    let (socket, local) = bind_silently(address)?;
    let buffers = granted_buffers(&socket);
    tracing::info!(
        event = event::SOCKET_BOUND,
        %local,
        ?role,
        asked_bytes = SOCKET_BUFFER_BYTES,
        receive_bytes = buffers.receive,
        send_bytes = buffers.send,
        "UDP socket bound"
    );
    Ok((socket, local))
}

fn bind_silently(address: SocketAddr) -> Result<(Socket, SocketAddr), BindError> {
    let socket = unbound(address)?;
    socket.bind(&address.into()).map_err(|source| BindError::Bind { address, source })?;
    let local = socket.local_addr().map_err(|source| BindError::Socket { address, source })?;
    Ok((socket, local.as_socket().unwrap_or(address)))
}

fn granted_buffers(socket: &Socket) -> SocketBuffers {
    SocketBuffers {
        receive: granted(socket.recv_buffer_size().unwrap_or(0)),
        send: granted(socket.send_buffer_size().unwrap_or(0)),
    }
}

/// Linux reports twice what it grants, the other half being its own bookkeeping.
fn granted(reported: usize) -> usize {
    if cfg!(target_os = "linux") { reported / 2 } else { reported }
}

/// The library refuses sizes under 1,200, and so do the settings.
fn packet_size() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the packet size is out of range")
}
