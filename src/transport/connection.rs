//! One authenticated connection.

#[cfg(feature = "server")]
use std::net::IpAddr;
use std::net::SocketAddr;
#[cfg(feature = "server")]
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "server")]
use quinn::crypto::rustls::HandshakeData;
#[cfg(feature = "server")]
use rustls::pki_types::CertificateDer;
#[cfg(feature = "server")]
use tokio::io::{AsyncRead, AsyncWrite};

use super::error::Closed;
use super::frame_receiver::{FrameReceiver, ReceiveHalf};
use super::frame_sender::{FrameSender, SendHalf};
#[cfg(feature = "server")]
use super::listening::{ClientCertificate, ConnectionPermit};
use super::profile::{CLIENT_RECEIVE_WINDOW_BYTES, EndpointRole};
#[cfg(feature = "simulation")]
use super::simulated;
#[cfg(feature = "websocket")]
use super::websocket::{self, Side};
#[cfg(feature = "server")]
use quorate_protocol::MQTT_ALPN;

/// Why a connection or stream was closed; the numbers belong to the layer above.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CloseCode(pub u32);

/// Limit of the reason text of a close; longer ones are cut.
const REASON_BYTES_MAX: usize = 256;

/// An established connection; clones share it. It ends when either side closes it, or when the last
/// clone and the last stream are dropped.
#[derive(Debug, Clone)]
pub struct Connection {
    inner: Inner,
    role: EndpointRole,
    /// Returned when the connection is gone.
    #[cfg(feature = "server")]
    permit: Option<Arc<ConnectionPermit>>,
}

#[derive(Debug, Clone)]
enum Inner {
    Quic(quinn::Connection),
    #[cfg(feature = "websocket")]
    WebSocket(websocket::End),
    #[cfg(feature = "simulation")]
    Simulated(simulated::End),
}

/// Network statistics of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionStats {
    /// Estimated round-trip time.
    pub rtt: Duration,
    /// Limit of bytes in flight.
    pub congestion_window_bytes: u64,
    /// Datagrams sent.
    pub packets_sent: u64,
    /// Datagrams considered lost.
    pub packets_lost: u64,
    /// How often a stream was blocked because its reader is slow.
    pub stream_stalls: u64,
}

#[cfg(feature = "websocket")]
impl ConnectionStats {
    /// Of a connection whose packets are not ours.
    fn without_packets(rtt: Duration) -> Self {
        let congestion_window_bytes = u64::MAX;
        Self { rtt, congestion_window_bytes, packets_sent: 0, packets_lost: 0, stream_stalls: 0 }
    }
}

impl Connection {
    pub(super) fn new(connection: quinn::Connection, role: EndpointRole) -> Self {
        Self {
            inner: Inner::Quic(connection),
            role,
            #[cfg(feature = "server")]
            permit: None,
        }
    }

    #[cfg(feature = "websocket")]
    pub(super) fn over_web_socket(end: websocket::End) -> Self {
        Self {
            inner: Inner::WebSocket(end),
            role: EndpointRole::Client,
            #[cfg(feature = "server")]
            permit: None,
        }
    }

    #[cfg(feature = "simulation")]
    pub(super) fn simulated(end: simulated::End, role: EndpointRole) -> Self {
        Self {
            inner: Inner::Simulated(end),
            role,
            #[cfg(feature = "server")]
            permit: None,
        }
    }

    /// The other side's current address; a client may change it.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        match &self.inner {
            Inner::Quic(connection) => connection.remote_address(),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => end.remote(),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => end.remote(),
        }
    }

    /// Opens a bidirectional stream. The other side learns of it with the first flushed byte. Waits
    /// while the other side permits no more streams. Cancel-safe.
    ///
    /// # Errors
    /// [`Closed`] if the connection is over.
    pub async fn open_bi(&self) -> Result<(FrameSender, FrameReceiver), Closed> {
        match &self.inner {
            Inner::Quic(connection) => {
                let (send, receive) = connection.open_bi().await?;
                Ok(self.framed(SendHalf::Quic(send), ReceiveHalf::Quic(receive)))
            }
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => {
                let (send, receive) = end.open(Side::Client).await?;
                Ok(self.framed(SendHalf::WebSocket(send), ReceiveHalf::WebSocket(receive)))
            }
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => {
                let (send, receive) = end.open_two_way().await?;
                Ok(self.framed(SendHalf::Simulated(send), ReceiveHalf::Simulated(receive)))
            }
        }
    }

    /// Opens a unidirectional stream. As [`open_bi`](Self::open_bi).
    ///
    /// # Errors
    /// [`Closed`] if the connection is over.
    pub async fn open_uni(&self) -> Result<FrameSender, Closed> {
        let send = match &self.inner {
            Inner::Quic(connection) => SendHalf::Quic(connection.open_uni().await?),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => SendHalf::WebSocket(end.open(Side::Node).await?.0),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => SendHalf::Simulated(end.open_one_way().await?),
        };
        Ok(FrameSender::new(send, self.role.frame_bytes_max()))
    }

    /// Waits for the other side's next bidirectional stream. Cancel-safe.
    ///
    /// # Errors
    /// [`Closed`] if the connection is over.
    pub async fn accept_bi(&self) -> Result<(FrameSender, FrameReceiver), Closed> {
        match &self.inner {
            Inner::Quic(connection) => {
                let (send, receive) = connection.accept_bi().await?;
                Ok(self.framed(SendHalf::Quic(send), ReceiveHalf::Quic(receive)))
            }
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => {
                let (send, receive) = end.accept(Side::Client).await?;
                Ok(self.framed(SendHalf::WebSocket(send), ReceiveHalf::WebSocket(receive)))
            }
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => {
                let (send, receive) = end.accept_two_way().await?;
                Ok(self.framed(SendHalf::Simulated(send), ReceiveHalf::Simulated(receive)))
            }
        }
    }

    /// Waits for the other side's next unidirectional stream. Cancel-safe.
    ///
    /// # Errors
    /// [`Closed`] if the connection is over.
    pub async fn accept_uni(&self) -> Result<FrameReceiver, Closed> {
        let receive = match &self.inner {
            Inner::Quic(connection) => ReceiveHalf::Quic(connection.accept_uni().await?),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => ReceiveHalf::WebSocket(end.accept(Side::Node).await?.1),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => ReceiveHalf::Simulated(end.accept_one_way().await?),
        };
        Ok(FrameReceiver::new(receive, self.role.frame_bytes_max()))
    }

    /// Ends the connection at once: data queued on streams is lost. The other side receives code and
    /// reason. A second close has no effect.
    pub fn close(&self, code: CloseCode, reason: &str) {
        match &self.inner {
            Inner::Quic(connection) => {
                let reason = reason.as_bytes();
                let cut = reason.get(..REASON_BYTES_MAX).unwrap_or(reason);
                connection.close(code.0.into(), cut);
            }
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => end.close(code, reason),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => {
                end.close(code, reason.get(..REASON_BYTES_MAX).unwrap_or(reason));
            }
        }
    }

    /// Waits for the end of the connection. Cancel-safe.
    pub async fn closed(&self) -> Closed {
        match &self.inner {
            Inner::Quic(connection) => connection.closed().await.into(),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => end.closed().await,
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => end.closed().await,
        }
    }

    /// Why the connection is over, if it is.
    #[must_use]
    pub fn close_reason(&self) -> Option<Closed> {
        match &self.inner {
            Inner::Quic(connection) => connection.close_reason().map(Closed::from),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => end.close_reason(),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => end.close_reason(),
        }
    }

    /// Estimated round-trip time.
    #[must_use]
    pub fn rtt(&self) -> Duration {
        match &self.inner {
            Inner::Quic(connection) => connection.rtt(),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => end.rtt(),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => end.rtt(),
        }
    }

    /// Makes the node acknowledge a packet, also while flow control blocks all streams. Returns the number of packets that
    /// have arrived so far; `None` without QUIC.
    #[must_use]
    pub fn probe_node(&self) -> Option<u64> {
        match &self.inner {
            Inner::Quic(connection) => {
                // The library has no call for a ping, but it announces a window that has grown.
                connection.set_receive_window((CLIENT_RECEIVE_WINDOW_BYTES - 1).into());
                connection.set_receive_window(CLIENT_RECEIVE_WINDOW_BYTES.into());
                Some(connection.stats().udp_rx.datagrams)
            }
            #[cfg(feature = "websocket")]
            Inner::WebSocket(_) => None,
            #[cfg(feature = "simulation")]
            Inner::Simulated(_) => None,
        }
    }

    /// The shortest round trip so far, which does not grow with the load. Without QUIC, the estimate.
    #[must_use]
    pub fn min_rtt(&self) -> Duration {
        match &self.inner {
            Inner::Quic(connection) => connection.min_rtt(),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => end.rtt(),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => end.rtt(),
        }
    }

    /// Network statistics of this connection.
    #[must_use]
    pub fn stats(&self) -> ConnectionStats {
        let connection = match &self.inner {
            Inner::Quic(connection) => connection,
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => return ConnectionStats::without_packets(end.rtt()),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => return ConnectionStats::without_packets(end.rtt()),
        };
        let stats = connection.stats();
        ConnectionStats {
            rtt: stats.path.rtt,
            congestion_window_bytes: stats.path.cwnd,
            packets_sent: stats.path.sent_packets,
            packets_lost: stats.path.lost_packets,
            stream_stalls: stats.frame_tx.stream_data_blocked,
        }
    }

    /// A number that is unique among the endpoint's open connections.
    #[must_use]
    pub fn stable_id(&self) -> usize {
        match &self.inner {
            Inner::Quic(connection) => connection.stable_id(),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => end.number(),
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => end.number(),
        }
    }

    /// Permits the other side `count` open streams of each kind. Each costs memory, so raise it only for
    /// authenticated connections.
    pub fn permit_streams(&self, count: u32) {
        match &self.inner {
            Inner::Quic(connection) => {
                connection.set_max_concurrent_bi_streams(count.into());
                connection.set_max_concurrent_uni_streams(count.into());
            }
            // Only members ask for more.
            #[cfg(feature = "websocket")]
            Inner::WebSocket(_) => {}
            #[cfg(feature = "simulation")]
            Inner::Simulated(end) => end.permit_streams(count),
        }
    }

    fn framed(&self, send: SendHalf, receive: ReceiveHalf) -> (FrameSender, FrameReceiver) {
        let bytes_max = self.role.frame_bytes_max();
        (FrameSender::new(send, bytes_max), FrameReceiver::new(receive, bytes_max))
    }
}

#[cfg(feature = "server")]
impl quorate_runtime::memory::FlowControl for Connection {
    #[cfg(feature = "websocket")]
    fn charge_to(&self, account: &quorate_runtime::memory::BufferAccount) {
        if let Inner::WebSocket(end) = &self.inner {
            end.charge_to(account);
        }
    }

    fn set_receive_window(&self, bytes: usize) {
        match &self.inner {
            Inner::Quic(connection) => {
                connection.set_receive_window(u32::try_from(bytes).unwrap_or(u32::MAX).into());
            }
            #[cfg(feature = "websocket")]
            Inner::WebSocket(end) => end.set_read_ahead(bytes),
            #[cfg(feature = "simulation")]
            Inner::Simulated(_) => {}
        }
    }
}

/// What a node needs of its clients' and peers' connections.
#[cfg(feature = "server")]
impl Connection {
    /// A client's connection over a WebSocket, which the driver runs. Its permit is that of the socket.
    #[must_use]
    pub fn accept_web_socket(
        remote: SocketAddr,
        permit: Arc<ConnectionPermit>,
    ) -> (Self, websocket::WebSocketDriver) {
        let (end, driver) = websocket::accepted(remote);
        (Self { permit: Some(permit), ..Self::over_web_socket(end) }, driver)
    }

    /// Attaches the permit that counts this connection towards the endpoint's limits.
    pub(super) fn in_slot(self, permit: ConnectionPermit) -> Self {
        Self { permit: Some(Arc::new(permit)), ..self }
    }

    /// The layer above has authenticated the other side: the connection no longer counts towards the
    /// limit of unauthenticated ones of its address.
    pub fn authenticated(&self) {
        if let Some(permit) = &self.permit {
            permit.authenticated();
        }
    }

    /// Datagrams that have arrived. None where the end of a process ends the connection too, as over TCP.
    #[must_use]
    pub fn packets_received(&self) -> Option<u64> {
        match &self.inner {
            Inner::Quic(connection) => Some(connection.stats().udp_rx.datagrams),
            #[cfg(feature = "websocket")]
            Inner::WebSocket(_) => None,
            #[cfg(feature = "simulation")]
            Inner::Simulated(_) => None,
        }
    }

    /// Makes a running client show [signs of life](Self::signs_of_life), or no longer; to be called with each heartbeat.
    /// Only a WebSocket needs it, because QUIC acknowledges every packet.
    pub fn watch(&self, is_watched: bool) {
        #[cfg(feature = "websocket")]
        if let Inner::WebSocket(end) = &self.inner {
            end.watch(is_watched);
        }
        #[cfg(not(feature = "websocket"))]
        let _ = is_watched;
    }

    /// A number that changes whenever something arrives. None while silence proves nothing.
    #[must_use]
    pub fn signs_of_life(&self) -> Option<u64> {
        #[cfg(feature = "websocket")]
        if let Inner::WebSocket(end) = &self.inner {
            return end.signs_of_life();
        }
        self.packets_received()
    }

    /// Whether the other process has ended: no packet arrives for `silence`, and its machine refuses the port. The refusal
    /// alone proves nothing, because a NAT refuses packets of an unknown flow.
    pub async fn has_remote_exited(&self, silence: Duration) -> bool {
        let before = self.packets_received();
        tokio::time::sleep(silence).await;
        let is_silent = || before.is_some() && self.packets_received() == before;
        is_silent()
            && super::quic_io::port_probe::is_closed(self.remote(), silence + self.rtt()).await
            && is_silent()
    }

    /// A peer broke the rules; this is counted against its address. After too many such faults
    /// the address is refused for a while. Not for clients, which may share their address with many others.
    pub fn penalize(&self) {
        if let Some(permit) = &self.permit {
            permit.penalize();
        }
    }

    /// The address that limits apply to: an IPv4 address or an IPv6 /64 network. `None` if
    /// many clients share the address.
    #[must_use]
    pub fn network(&self) -> Option<IpAddr> {
        let permit = self.permit.as_ref()?;
        match &self.inner {
            Inner::WebSocket(end) => permit.network_of(end.remote()),
            Inner::Quic(_) => permit.network(),
            #[cfg(feature = "simulation")]
            Inner::Simulated(_) => permit.network(),
        }
    }

    /// The DNS names in the certificate of the node at the other side. The handshake has verified the chain. Empty for a
    /// client, whose chain it may not have verified.
    #[must_use]
    pub fn certificate_names(&self) -> Vec<String> {
        #[cfg(feature = "simulation")]
        if let Inner::Simulated(end) = &self.inner {
            return end.certificate_names();
        }
        let is_of_node = self.role == EndpointRole::Peer || self.permit.is_none();
        let chain = self.chain().filter(|_| is_of_node).unwrap_or_default();
        chain.first().map(super::certificate::dns_names).unwrap_or_default()
    }

    /// The certificate that a client has shown; `None` for a node's certificate.
    #[must_use]
    pub fn client_certificate(&self) -> Option<ClientCertificate> {
        self.permit.as_ref()?.classify(&self.chain()?)
    }

    /// Whether an accepted connection is an open file.
    pub fn is_tcp(&self) -> bool {
        self.permit.as_ref().is_some_and(|permit| permit.is_tcp())
    }

    /// The permit of an incoming connection.
    pub fn permit(&self) -> Option<&ConnectionPermit> {
        self.permit.as_deref()
    }

    /// The permit of a connection whose client has chosen MQTT in the handshake.
    pub fn mqtt_permit(&self) -> Option<&ConnectionPermit> {
        let Inner::Quic(connection) = &self.inner else { return None };
        let chosen = connection.handshake_data()?.downcast::<HandshakeData>().ok()?.protocol?;
        self.permit.as_deref().filter(|_| chosen == MQTT_ALPN)
    }

    /// The other side's next bidirectional stream of QUIC, without frames; `None` if the connection is over.
    pub async fn accept_bytes(&self) -> Option<impl AsyncRead + AsyncWrite + use<>> {
        let Inner::Quic(connection) = &self.inner else { return None };
        let (send, receive) = connection.accept_bi().await.ok()?;
        Some(tokio::io::join(receive, send))
    }

    fn chain(&self) -> Option<Vec<CertificateDer<'static>>> {
        let connection = match &self.inner {
            Inner::Quic(connection) => connection,
            Inner::WebSocket(_) => return None,
            #[cfg(feature = "simulation")]
            Inner::Simulated(_) => return None,
        };
        let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        Some(*chain)
    }
}
