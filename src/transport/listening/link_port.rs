//! Further sockets on the peer port, each for one *call link*: a connection that a worker drives on its own thread.
//!
//! The dialling node sends a *probe* with a token from a new socket to the peer port. The probe shows both addresses of
//! its path as this node sees them, also behind address translation and on a wildcard address. This node then binds a
//! socket to the same port (`SO_REUSEPORT`) and connects it to the probe's source, so the kernel delivers the datagrams
//! of that path to it.
//!
//! The port's first socket is bound without that option, so a port that another node uses is refused. Between its bind
//! and its connect, a link's socket can receive datagrams of any sender. It hands those over to the first socket.

use std::collections::BTreeMap;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::{Mutex, MutexGuard};
use quinn::AsyncUdpSocket;
use quinn::udp::RecvMeta;
use socket2::Socket;
use tokio::sync::{mpsc, oneshot};

use super::connection_ids::{ConnectionIds, destination_id};
use super::datagrams::{self, QueuedPacket};
use super::initial_packets::InitialPacketLimiter;
use super::{
    ConnectionLimits, EndpointLimits, ResetKey, ServerTls, connection_id_key, endpoint_config,
};
use crate::endpoint::{Endpoint, IdleSocket, bind, unbound};
use crate::error::BindError;
use crate::profile::{EndpointRole, PACKET_BYTES_MAX};
use crate::quic_io::SocketLayer;

/// A probe consists of these bytes and its token.
const PROBE: &[u8] = b"\0quorate call link\0";
/// Datagrams that wait for the first socket; further ones are dropped, and QUIC sends their content again.
const HANDED_OVER_MAX: usize = 1_024;

/// A peer port that can have sockets for call links; clones share it.
#[derive(Debug, Clone)]
pub struct LinkPort(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    address: SocketAddr,
    tls: ServerTls,
    /// The connection ids of the first socket.
    ids: ConnectionIds,
    /// Those that wait for a probe, by its token.
    expected: Mutex<BTreeMap<u128, oneshot::Sender<LinkPath>>>,
    to_first: mpsc::Sender<QueuedPacket>,
}

/// The addresses of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkPath {
    /// Where it came from.
    pub remote: SocketAddr,
    /// Where it arrived.
    local: SocketAddr,
}

impl Endpoint {
    /// As [`listen`](Self::listen), for the peer port. There is no [`LinkPort`] on a simulated network, or if the system
    /// cannot share a port.
    ///
    /// # Errors
    /// [`BindError`] if the address cannot be bound.
    pub fn listen_with_links(
        address: SocketAddr,
        tls: &ServerTls,
        reset_key: &ResetKey,
        limits: EndpointLimits,
    ) -> Result<(Self, Option<LinkPort>), BindError> {
        #[cfg(feature = "simulation")]
        if crate::simulated::Network::current().is_some() {
            return Ok((Self::listen(address, tls, reset_key, limits)?, None));
        }
        let (role, packet_bytes) = (tls.role(), limits.packet_bytes_max);
        let (socket, address) = bind(address, role)?;
        // Other systems have other rules for choosing among the sockets of a port.
        let is_shared = cfg!(target_os = "linux") && socket.set_reuse_port(true).is_ok();
        let key = connection_id_key(reset_key);
        let (to_first, inbox) = mpsc::channel(HANDED_OVER_MAX);
        let port = Arc::new(Shared {
            address,
            tls: tls.clone(),
            ids: ConnectionIds::new(key, 0),
            expected: Mutex::default(),
            to_first,
        });
        let mut idle = IdleSocket::new(socket, address, role)?;
        let first =
            FirstSocket { socket: idle.socket, port: Arc::clone(&port), inbox: Mutex::new(inbox) };
        let (limits, ids) = (Arc::new(ConnectionLimits::new(limits)), ConnectionIds::new(key, 0));
        idle.socket =
            InitialPacketLimiter::new(first.into_socket(), role, Arc::clone(&limits), ids)
                .into_socket();
        let server = Some(tls.config(packet_bytes));
        let mut endpoint = idle.start(endpoint_config(reset_key, 0), server, packet_bytes)?;
        endpoint.connection_limits = limits;
        Ok((endpoint, is_shared.then_some(LinkPort(port))))
    }
}

impl LinkPort {
    /// Receives the path of the first probe with this token that arrives after this call.
    #[must_use]
    pub fn await_probe(&self, token: u128) -> oneshot::Receiver<LinkPath> {
        let (sender, path) = oneshot::channel();
        let mut expected = self.0.expected();
        expected.retain(|_, waiting| !waiting.is_closed());
        expected.insert(token, sender);
        path
    }

    /// An endpoint on the current runtime that accepts connections on this path alone, with the TLS settings of the port.
    ///
    /// # Errors
    /// [`BindError`] if the system refuses the socket.
    pub fn listen(&self, path: LinkPath) -> Result<Endpoint, BindError> {
        let socket = self.bind_beside(path.local)?;
        self.listen_on(socket, path)
    }

    fn bind_beside(&self, address: SocketAddr) -> Result<Socket, BindError> {
        let socket = unbound(self.0.address)?;
        socket.set_reuse_port(true).map_err(|source| BindError::Socket { address, source })?;
        socket.bind(&address.into()).map_err(|source| BindError::Bind { address, source })?;
        Ok(socket)
    }

    fn listen_on(&self, socket: Socket, path: LinkPath) -> Result<Endpoint, BindError> {
        let LinkPath { remote, local: address } = path;
        socket.connect(&remote.into()).map_err(|source| BindError::Socket { address, source })?;
        let mut idle = IdleSocket::new(socket, address, EndpointRole::Peer)?;
        idle.socket =
            LinkSocket { socket: idle.socket, remote, port: Arc::clone(&self.0) }.into_socket();
        let server = Some(self.0.tls.config(PACKET_BYTES_MAX));
        idle.start(quinn::EndpointConfig::default(), server, PACKET_BYTES_MAX)
    }

    /// A socket for dialling a link, at the IP address of this port and on a port that the system chooses.
    ///
    /// # Errors
    /// [`BindError`] if the system refuses it.
    pub fn dialer(&self) -> Result<LinkDialer, BindError> {
        let mut address = self.0.address;
        address.set_port(0);
        let unusable = |source| BindError::Socket { address, source };
        let socket = unbound(address)?;
        socket.set_nonblocking(true).map_err(unusable)?;
        socket.bind(&address.into()).map_err(|source| BindError::Bind { address, source })?;
        let address = socket.local_addr().map_err(unusable)?.as_socket().unwrap_or(address);
        Ok(LinkDialer { socket, address })
    }
}

/// The socket of a link's dialling side, before QUIC runs on it.
#[derive(Debug)]
pub struct LinkDialer {
    socket: Socket,
    address: SocketAddr,
}

impl LinkDialer {
    /// Sends one probe to a peer port. It may be lost.
    pub fn probe(&self, token: u128, remote: SocketAddr) {
        let probe = [PROBE, token.to_le_bytes().as_slice()].concat();
        let _lost = self.socket.send_to(&probe, &remote.into());
    }

    /// Starts an endpoint that only dials, on the current runtime.
    ///
    /// # Errors
    /// [`BindError`] if the runtime refuses the socket.
    pub fn start(self) -> Result<Endpoint, BindError> {
        let idle = IdleSocket::new(self.socket, self.address, EndpointRole::Peer)?;
        idle.start(quinn::EndpointConfig::default(), None, PACKET_BYTES_MAX)
    }
}

impl Shared {
    fn expected(&self) -> MutexGuard<'_, BTreeMap<u128, oneshot::Sender<LinkPath>>> {
        self.expected.lock()
    }

    /// Whether a datagram is a probe. One that is expected is reported.
    fn takes_probe(&self, meta: RecvMeta, datagram: &[u8]) -> bool {
        let token = datagram.strip_prefix(PROBE).and_then(|token| token.try_into().ok());
        let Some(token) = token.map(u128::from_le_bytes) else { return false };
        let waiting = self.expected().remove(&token);
        if let Some(waiting) = waiting {
            let _late = waiting.send(LinkPath { remote: meta.addr, local: self.reached_at(meta) });
        }
        true
    }

    /// The address to which a datagram was sent, in the family of the port.
    fn reached_at(&self, meta: RecvMeta) -> SocketAddr {
        // A link-local address needs its interface, which the sender's address has.
        let mut local = if self.address.ip().is_unspecified() { meta.addr } else { self.address };
        local.set_port(self.address.port());
        local.set_ip(match meta.dst_ip {
            Some(IpAddr::V4(ip)) if self.address.is_ipv6() => ip.to_ipv6_mapped().into(),
            Some(ip) => ip,
            None => self.address.ip(),
        });
        local
    }
}

/// The socket of the mesh: it takes out probes, and adds the datagrams that were handed over.
#[derive(Debug)]
struct FirstSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    port: Arc<Shared>,
    /// Used by the receiving task only.
    inbox: Mutex<mpsc::Receiver<QueuedPacket>>,
}

impl SocketLayer for FirstSocket {
    fn inner(&self) -> &Arc<dyn AsyncUdpSocket> {
        &self.socket
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut inbox = self.inbox.lock();
        let received = if let (Some(buffer), Some(meta)) = (buffers.first_mut(), metas.first_mut())
            && let Poll::Ready(Some(packet)) = inbox.poll_recv(context)
        {
            packet.write_to(buffer, meta);
            1
        } else {
            ready!(self.socket.poll_recv(context, buffers, metas))?
        };
        let keeps = |meta: RecvMeta, datagram: &[u8]| !self.port.takes_probe(meta, datagram);
        Poll::Ready(Ok(datagrams::retain(received, buffers, metas, keeps)))
    }
}

/// The socket of a link's accepting side: it hands over every datagram that is not of its link.
#[derive(Debug)]
struct LinkSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    remote: SocketAddr,
    port: Arc<Shared>,
}

impl LinkSocket {
    fn keeps(&self, meta: RecvMeta, datagram: &[u8]) -> bool {
        // Address translation can give the link's source address to a connection of the mesh.
        let is_of_mesh = destination_id(datagram).is_some_and(|id| self.port.ids.is_own(id));
        if meta.addr == self.remote && !is_of_mesh {
            return true;
        }
        if datagram.len() <= usize::from(PACKET_BYTES_MAX)
            && let Ok(place) = self.port.to_first.try_reserve()
        {
            place.send(QueuedPacket::new(meta, datagram));
        }
        false
    }
}

impl SocketLayer for LinkSocket {
    fn inner(&self) -> &Arc<dyn AsyncUdpSocket> {
        &self.socket
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let received = ready!(self.socket.poll_recv(context, buffers, metas))?;
        let keeps = |meta: RecvMeta, datagram: &[u8]| self.keeps(meta, datagram);
        Poll::Ready(Ok(datagrams::retain(received, buffers, metas, keeps)))
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::certificate::{make_ca, make_node};
    use crate::tls::{Authority, Identity};
    use quorate_model::node::name::NodeName;

    fn listen(address: SocketAddr) -> Result<(Endpoint, Option<LinkPort>), BindError> {
        let ca = make_ca("test").unwrap();
        let pem = make_node(&ca, &NodeName::parse("n1").unwrap(), &[]).unwrap();
        let identity = Identity::from_pem(&pem.certificate, &pem.key).unwrap();
        let authority = Authority::from_pem(&ca.certificate).unwrap();
        let tls = ServerTls::for_peers(&identity, &authority).unwrap();
        let key = ResetKey::from_bytes([1; 32]);
        Endpoint::listen_with_links(address, &tls, &key, EndpointLimits::default())
    }

    #[tokio::test]
    async fn a_second_node_is_refused_the_port() {
        let (first, _port) = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        assert!(matches!(listen(first.local_address()), Err(BindError::Bind { .. })));
    }

    #[tokio::test]
    async fn datagrams_that_arrive_before_a_socket_is_connected_reach_the_first_socket() {
        let (first, port) = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let (local, port) = (first.local_address(), port.unwrap());
        let (socket, dialer) = (port.bind_beside(local).unwrap(), port.dialer().unwrap());
        // The kernel spreads senders over both sockets, and only the first one reports probes.
        let send = |token| {
            let (path, sender) = (port.await_probe(token), port.dialer().unwrap());
            sender.probe(token, local);
            (path, sender)
        };
        let sent: Vec<_> = (0..32).map(send).collect();
        let _link = port.listen_on(socket, LinkPath { remote: dialer.address, local }).unwrap();
        for (path, sender) in sent {
            let path = tokio::time::timeout(Duration::from_secs(20), path).await.unwrap();
            assert_eq!(path.unwrap(), LinkPath { remote: sender.address, local });
        }
    }
}
