//! QUIC endpoints, TLS, and streams of frames. This is the interface to the network, and the only
//! folder that names the QUIC library. Where UDP is blocked, `websocket/` carries the streams of
//! clients.
//!
//! Owns sockets, handshakes, the parameters of both endpoint roles (clients, peers) and the framing of
//! streams. It does not know the content of frames, the identity of peers or when to dial. No type of
//! the library leaves this folder, so that a simulated network can replace it behind [`Endpoint`],
//! [`Connection`], [`FrameSender`] and [`FrameReceiver`].
#![cfg_attr(
    not(feature = "simulation"),
    expect(clippy::infallible_destructuring_match, reason = "the other network is a feature")
)]

mod authority;
#[cfg(feature = "server")]
pub mod certificate;
mod connection;
mod endpoint;
mod error;
mod frame_receiver;
mod frame_sender;
#[cfg(feature = "server")]
mod listening;
pub mod profile;
mod quic_io;
#[cfg(feature = "simulation")]
pub mod simulated;
pub mod tls;
#[cfg(feature = "websocket")]
pub mod websocket;

#[cfg(all(test, feature = "server"))]
mod tests;

pub use connection::{CloseCode, Connection, ConnectionStats};
pub use endpoint::{Endpoint, SocketBuffers};
pub use error::{AcceptError, BindError, Closed, ConnectError, ReceiveError, SendError, TlsError};
pub use frame_receiver::{Frame, FrameReceiver};
pub use frame_sender::{ABANDONED, FrameSender, Priority, QUEUED_BYTES_MAX};
#[cfg(feature = "server")]
pub use listening::{
    Accepting, ClientCertificate, ClientVerifier, ConnectionPermit, Device, DeviceChain,
    DeviceRefusal, DeviceRules, EndpointLimits, ForwardedHeader, LinkDialer, LinkPath, LinkPort,
    OpenFile, QueuedConnection, ResetKey, TrustedProxies, check_device_authority,
};
pub use quic_io::{ReceiveFault, write_promptly};
