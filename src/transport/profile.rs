//! The two endpoint roles and their QUIC parameters.
//!
//! Measured in the lab: memory is allocated per *permitted* stream, so the numbers stay small where
//! there are many connections; the windows are limits, not allocations. `send_window` protects a server
//! from a client that grants gigabytes and reads nothing.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::frame::PAYLOAD_BYTES_MAX;
use quorate_protocol::{ALPN, PEER_ALPN};

/// Whether an endpoint serves clients or peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointRole {
    /// Between a client and a node.
    Client,
    /// Between two nodes.
    Peer,
}

/// Streams that a client may open towards a node, of each kind: the control stream, and one more, so
/// that the node can refuse it with an error code.
pub const CLIENT_STREAMS_MAX: u32 = 2;
/// Limit of Initial packets that wait to be accepted; further ones are dropped, and QUIC sends them
/// again.
pub const INITIAL_PACKETS_MAX: usize = 4_096;
/// Limit of bytes that are buffered for one connection that is not accepted yet, beyond its first
/// packet.
pub const UNACCEPTED_BYTES_MAX: u64 = 64 * 1024;
/// Limit of these bytes over all such connections.
pub const UNACCEPTED_TOTAL_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Streams of one kind that a node may open towards a client; each bulk reply takes one.
pub const SERVER_STREAMS_MAX: u32 = 16;
/// Streams that a peer may open, of each kind: lanes and calls.
pub const PEER_STREAMS_MAX: u32 = 256;

/// Unread bytes of one stream between client and node: the backlog of a slow reader.
pub const CLIENT_STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// Unread bytes of a whole connection at a client. Replies must arrive while all other streams are unread, and the QUIC
/// library withholds up to an eighth of the window before it renews the credit.
pub const CLIENT_RECEIVE_WINDOW_BYTES: u32 = (SERVER_STREAMS_MAX + 4) * CLIENT_STREAM_WINDOW_BYTES;
/// Unacknowledged bytes that a node keeps for one client.
pub const CLIENT_SEND_WINDOW_BYTES: u64 = 512 * 1024;
/// Unread bytes of one stream between peers.
pub const PEER_STREAM_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Unread bytes of a whole connection between peers.
pub const PEER_RECEIVE_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// Unacknowledged bytes kept for one peer: more than one stream can take, or heartbeats would wait for a snapshot.
pub const PEER_SEND_WINDOW_BYTES: u64 = 24 * 1024 * 1024;

/// The longest packet, as UDP payload. Probes find out how long packets may be on a path, between the
/// 1,200 bytes that every path carries and this. A byte costs half as much in packets of 6,000 as in
/// those of 1,452. Longer packets fail, since the library passes ten at a time to the kernel, which
/// takes 64 KiB (measured in the lab). Probes up to this size take a third of the processor time of a connect, so a
/// node allows its clients less: `client.packet_bytes`.
pub const PACKET_BYTES_MAX: u16 = 6_000;
/// A probe that would gain less is not sent, so that a few of them suffice.
const PACKET_BYTES_STEP: u16 = 96;

/// When a silent client's connection ends. Clients detect a dead *server* by other means, in seconds.
pub const CLIENT_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest that a client may ask for.
pub const CLIENT_IDLE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Pings of a client in its idle timeout, so that lost ones do no harm. Never sent by the server: with 10,000 sessions
/// each ping costs.
pub(super) const CLIENT_KEEP_ALIVES: u32 = 3;
/// When a silent peer's connection ends.
pub const PEER_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Sent by both peers.
pub const PEER_KEEP_ALIVE: Duration = Duration::from_millis(250);

/// Bytes that a new connection to a peer may have in flight before the first acknowledgement. A follower that
/// becomes the leader sends its first entries over a connection that has carried next to nothing; QUIC's 14
/// KB would delay them by several round trips. This is what a fast network holds in flight: 10 Gbit/s for
/// 0.2 ms.
const PEER_INITIAL_WINDOW_BYTES: u64 = 256 * 1024;

/// Packets that a peer may leave unacknowledged for the next one that it sends anyway. With QUIC's one, a commit notice
/// and the next append cost a packet back. Many would slow down a connection whose window is small after losses.
const PEER_UNACKNOWLEDGED_PACKETS: u32 = 3;

/// Peers are on the same network or a near one: a lost handshake packet is sent again after 300 ms
/// rather than after a second.
const PEER_INITIAL_RTT: Duration = Duration::from_millis(100);
/// A client sends the first packet of a handshake again after three times this, then after twice as long each
/// time: a node may just be starting. Over a slow network a few packets are sent in vain.
const CLIENT_INITIAL_RTT: Duration = Duration::from_millis(33);
/// Time limit of an unanswered handshake, on either side.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Kind and body of one frame between peers: a megabyte of entries with its headers.
pub const PEER_FRAME_BYTES_MAX: usize = 2 * 1024 * 1024;

impl EndpointRole {
    /// The protocol's name in the TLS handshake (ALPN); it contains the version.
    #[must_use]
    pub fn alpn(self) -> &'static [u8] {
        match self {
            Self::Client => ALPN,
            Self::Peer => PEER_ALPN,
        }
    }

    /// Value of the label in metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
        }
    }

    /// Kind and body of the longest frame for this role.
    #[must_use]
    pub fn frame_bytes_max(self) -> usize {
        match self {
            Self::Client => PAYLOAD_BYTES_MAX,
            Self::Peer => PEER_FRAME_BYTES_MAX,
        }
    }

    /// Parameters of the listening side, whose packets have at most `packet_bytes`.
    #[cfg(feature = "server")]
    pub(super) fn server_parameters(self, packet_bytes: u16) -> Arc<quinn::TransportConfig> {
        let mut config = self.common(packet_bytes);
        match self {
            Self::Client => {
                config.receive_window((quorate_runtime::memory::NARROW_WINDOW_BYTES as u32).into());
                config.max_concurrent_bidi_streams(CLIENT_STREAMS_MAX.into());
                config.max_concurrent_uni_streams(CLIENT_STREAMS_MAX.into());
            }
            Self::Peer => peer_streams(&mut config),
        }
        Arc::new(config)
    }

    /// Parameters of the dialling side. The connection of a client ends when the server has received nothing from it for
    /// `silence`, within the limits; QUIC takes the shorter time of both sides.
    pub(super) fn client_parameters(self, silence: Duration) -> Arc<quinn::TransportConfig> {
        let mut config = self.common(PACKET_BYTES_MAX);
        match self {
            Self::Client => {
                let silence = silence.clamp(CLIENT_IDLE_TIMEOUT_MIN, CLIENT_IDLE_TIMEOUT);
                // Out of range only above 2^62 ms.
                config.max_idle_timeout(silence.try_into().ok());
                config.keep_alive_interval(Some(silence / CLIENT_KEEP_ALIVES));
                config.initial_rtt(CLIENT_INITIAL_RTT);
                config.max_concurrent_bidi_streams(SERVER_STREAMS_MAX.into());
                config.max_concurrent_uni_streams(SERVER_STREAMS_MAX.into());
            }
            Self::Peer => peer_streams(&mut config),
        }
        Arc::new(config)
    }

    fn common(self, packet_bytes: u16) -> quinn::TransportConfig {
        let mut config = quinn::TransportConfig::default();
        // Datagrams are neither sent nor accepted.
        config.datagram_receive_buffer_size(None);
        let (stream, receive, send, idle) = match self {
            Self::Client => (
                CLIENT_STREAM_WINDOW_BYTES,
                CLIENT_RECEIVE_WINDOW_BYTES,
                CLIENT_SEND_WINDOW_BYTES,
                CLIENT_IDLE_TIMEOUT,
            ),
            Self::Peer => (
                PEER_STREAM_WINDOW_BYTES,
                PEER_RECEIVE_WINDOW_BYTES,
                PEER_SEND_WINDOW_BYTES,
                PEER_IDLE_TIMEOUT,
            ),
        };
        config.stream_receive_window(stream.into());
        config.receive_window(receive.into());
        config.send_window(send);
        let mut discovery = quinn::MtuDiscoveryConfig::default();
        discovery.upper_bound(packet_bytes).minimum_change(PACKET_BYTES_STEP);
        config.mtu_discovery_config(Some(discovery));
        // Out of range only above 2^62 ms.
        config.max_idle_timeout(idle.try_into().ok());
        config
    }
}

fn peer_streams(config: &mut quinn::TransportConfig) {
    config.keep_alive_interval(Some(PEER_KEEP_ALIVE));
    config.initial_rtt(PEER_INITIAL_RTT);
    let mut acknowledgements = quinn::AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(PEER_UNACKNOWLEDGED_PACKETS.into());
    config.ack_frequency_config(Some(acknowledgements));
    let mut congestion = quinn::congestion::CubicConfig::default();
    congestion.initial_window(PEER_INITIAL_WINDOW_BYTES);
    config.congestion_controller_factory(Arc::new(congestion));
    config.max_concurrent_bidi_streams(PEER_STREAMS_MAX.into());
    config.max_concurrent_uni_streams(PEER_STREAMS_MAX.into());
}
