//! The front for clients that speak their protocol over any stream of bytes, which is MQTT.
//!
//! QUIC and WebSocket connections arrive at other fronts, and reach this one through the trait, so that no front
//! depends on another.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use quorate_runtime::memory::InputGate;
use quorate_transport::{ConnectionPermit, DeviceChain};

/// The carrier of a connection's bytes.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A front to which other fronts hand streams. The gateway's context owns it, so it holds the context weakly.
pub trait StreamFront: Debug + Send + Sync {
    /// Serves one client until its connection ends. `device` is the certificate that it has shown.
    fn serve(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        gate: InputGate,
        remote: SocketAddr,
        device: Option<DeviceChain>,
        permit: &ConnectionPermit,
    ) -> BoxFuture<'_, ()>;

    /// The size of the largest packet that a client may send.
    fn packet_bytes_max(&self) -> usize;

    /// Completes when the front is ready to send its clients to other nodes.
    fn before_hand_over(&self) -> BoxFuture<'_, ()>;
}
