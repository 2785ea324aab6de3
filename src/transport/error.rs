//! Errors of endpoints, connections and streams.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use super::connection::CloseCode;
use quorate_model::node::name::NodeName;
use quorate_protocol::frame::FrameError;

/// Why a connection has ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Closed {
    /// This side closed it, or its endpoint.
    #[error("closed by this side")]
    Here,
    /// The other side closed it and gave a reason.
    #[error("closed by the other side with code {}: {reason}", code.0)]
    There {
        /// The other side's code; its meaning belongs to the layer above.
        code: CloseCode,
        /// The other side's text, at most some hundred bytes.
        reason: String,
    },
    /// Nothing was received for longer than the idle timeout.
    #[error("nothing was received within the idle timeout")]
    TimedOut,
    /// The other side does not know the connection: it has restarted.
    #[error("the other side restarted")]
    Restarted,
    /// The other side accepts no connection now.
    #[error("refused by the other side")]
    Refused,
    /// TLS failed: certificate, protocol name (ALPN) or version; the alert is TLS's number.
    #[error("TLS failed with alert {alert}: {reason}")]
    Tls {
        /// The alert of RFC 8446 §6, such as 48 unknown authority, 116 certificate required, 120
        /// no application protocol.
        alert: u8,
        /// The library's message.
        reason: String,
    },
    /// A QUIC protocol violation, by either side.
    #[error("QUIC error {code:#x}: {reason}")]
    Protocol {
        /// The transport error code of RFC 9000 §20.1.
        code: u64,
        /// The library's message.
        reason: String,
    },
    /// A WebSocket broke without a close message, or the other side broke its rules.
    #[error("WebSocket error {code}: {reason}")]
    WebSocket {
        /// The close code of RFC 6455 §7.4.1 that says so.
        code: u16,
        /// What is wrong.
        reason: String,
    },
}

impl From<quinn::ConnectionError> for Closed {
    fn from(error: quinn::ConnectionError) -> Self {
        use quinn::ConnectionError as E;
        match error {
            E::LocallyClosed => Self::Here,
            E::TimedOut => Self::TimedOut,
            E::Reset => Self::Restarted,
            E::ApplicationClosed(close) => Self::There {
                code: CloseCode(u32::try_from(close.error_code.into_inner()).unwrap_or(u32::MAX)),
                reason: String::from_utf8_lossy(&close.reason).into_owned(),
            },
            E::ConnectionClosed(close) => Self::from_transport_code(
                close.error_code,
                String::from_utf8_lossy(&close.reason).into_owned(),
            ),
            E::TransportError(error) => Self::from_transport_code(error.code, error.reason),
            E::VersionMismatch => {
                Self::Protocol { code: 0, reason: "no common QUIC version".to_owned() }
            }
            E::CidsExhausted => {
                Self::Protocol { code: 0, reason: "no connection id is left".to_owned() }
            }
        }
    }
}

/// Transport codes 0x100 to 0x1ff carry a TLS alert in their low byte.
const TLS_ALERTS: std::ops::RangeInclusive<u64> = 0x100..=0x1ff;
/// The transport error code of a server that refuses a connection.
const CONNECTION_REFUSED: u64 = 0x02;

impl Closed {
    /// Value of the label in metrics.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Here => "closed_here",
            Self::There { .. } => "closed_there",
            Self::TimedOut => "timed_out",
            Self::Restarted => "restarted",
            Self::Refused => "refused",
            Self::Tls { .. } => "tls",
            Self::Protocol { .. } => "protocol",
            Self::WebSocket { .. } => "web_socket",
        }
    }

    fn from_transport_code(code: impl Into<u64>, reason: String) -> Self {
        let code = code.into();
        if code == CONNECTION_REFUSED {
            Self::Refused
        } else if TLS_ALERTS.contains(&code) {
            Self::Tls { alert: (code & 0xff) as u8, reason }
        } else {
            Self::Protocol { code, reason }
        }
    }
}

/// Why an endpoint could not be created.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address cannot be bound: in use, not local, or not allowed.
    #[error("cannot listen on UDP {address}")]
    Bind {
        /// The requested address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The socket is open, but not usable.
    #[error("cannot set up the UDP socket on {address}")]
    Socket {
        /// The requested address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
}

/// Why a connection could not be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The handshake did not end in time.
    #[error("no answer from {address} in time")]
    TimedOut {
        /// The dialled address.
        address: SocketAddr,
    },
    /// The name to verify the certificate against is not a server name.
    #[error("{name:?} is not a server name")]
    ServerName {
        /// The given name.
        name: String,
    },
    /// This endpoint is closed.
    #[error("this endpoint is closed")]
    EndpointClosed,
    /// The address cannot be reached from this endpoint, such as IPv6 from an IPv4 socket.
    #[error("{address} cannot be reached from this endpoint")]
    Address {
        /// The dialled address.
        address: SocketAddr,
    },
    /// The handshake failed, or the other side refused.
    #[error("the handshake with {address} failed")]
    Handshake {
        /// The dialled address.
        address: SocketAddr,
        /// Why.
        source: Closed,
    },
}

/// Why an incoming connection was not established.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AcceptError {
    /// The handshake did not end in time.
    #[error("the handshake from {address} did not end in time")]
    TimedOut {
        /// The client's address.
        address: SocketAddr,
    },
    /// The handshake failed.
    #[error("the handshake from {address} failed")]
    Handshake {
        /// The client's address.
        address: SocketAddr,
        /// Why.
        source: Closed,
    },
}

/// Why bytes could not be sent on a stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// A frame over the stream's limit; nothing of it was queued.
    #[error("a frame of {bytes} bytes is over the limit of {bytes_max}")]
    TooLong {
        /// Kind and body.
        bytes: usize,
        /// The stream's limit.
        bytes_max: usize,
    },
    /// Too many bytes are queued and not flushed; nothing of this frame was queued.
    #[error("{bytes} bytes wait to be flushed, the limit is {bytes_max}")]
    Full {
        /// Bytes queued.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The other side asked to stop sending on this stream.
    #[error("the other side stopped the stream with code {}", code.0)]
    Stopped {
        /// The other side's code.
        code: CloseCode,
    },
    /// This side has finished or reset the stream.
    #[error("the stream was finished by this side")]
    Finished,
    /// The connection is over.
    #[error("the connection is closed")]
    Closed(#[from] Closed),
}

/// Why a stream yields no further frame. A clean end is not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReceiveError {
    /// A frame of length zero or over the stream's limit, or one cut off by the end of the stream.
    #[error("the stream contains an invalid frame")]
    Frame(#[from] FrameError),
    /// The other side reset the stream.
    #[error("the other side reset the stream with code {}", code.0)]
    Reset {
        /// The other side's code.
        code: CloseCode,
    },
    /// This side has stopped the stream.
    #[error("the stream was stopped by this side")]
    Stopped,
    /// The connection is over.
    #[error("the connection is closed")]
    Closed(#[from] Closed),
}

/// Errors of certificates, keys or the TLS configuration made from them.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file could not be written.
    #[error("cannot write {}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file without a valid PEM block of the expected kind.
    #[error("{} contains no usable {wanted} in PEM format", path.display())]
    Pem {
        /// The file.
        path: PathBuf,
        /// `certificate` or `private key`.
        wanted: &'static str,
    },
    /// The certificate authority's file is not usable.
    #[error("the certificate authority is not usable")]
    Authority {
        /// The library's error.
        source: rustls::Error,
    },
    /// The certificate and its key do not match or are not usable.
    #[error("{} is not the key of {}", key.display(), certificate.display())]
    Unmatched {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
        /// The library's error.
        source: rustls::Error,
    },
    /// The library does not support TLS 1.3.
    #[error("TLS 1.3 is not available")]
    Versions {
        /// The library's error.
        source: rustls::Error,
    },
    /// The certificate is for another node, or for none.
    #[error("the certificate is not for the node {name}: it names {}", found.join(", "))]
    WrongNode {
        /// The node that it should be for.
        name: NodeName,
        /// The DNS names in it.
        found: Vec<String>,
    },
    /// The authority did not sign the certificate, or not for both ends of a connection.
    #[error("the certificate is not valid for the configured CA")]
    Untrusted {
        /// The library's error.
        source: rustls::Error,
    },
    /// The verifier of client certificates could not be created.
    #[error("the certificate authority cannot verify clients: {reason}")]
    Verifier {
        /// The library's message.
        reason: String,
    },
    /// A certificate could not be created.
    #[error("the certificate could not be created: {reason}")]
    Make {
        /// The library's message.
        reason: String,
    },
    /// A name that is not valid in a certificate.
    #[error("{name:?} is not valid in a certificate")]
    Name {
        /// The given name.
        name: String,
    },
    /// The TLS settings allow no cipher suite for QUIC.
    #[error("the TLS settings have no cipher suite that QUIC can use")]
    NoCipherSuite,
}
