//! The front for clients that speak their protocol over any stream of bytes, which is MQTT.
//!
//! QUIC and WebSocket connections arrive at other fronts, and reach this one through the trait, so that no front
//! depends on another.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::context::GatewayContext;
use quorate_domain::id::Position;
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::SubscriptionOptions;
use quorate_domain::session::record::Session;
use quorate_domain::topic::path::TopicPath;
use quorate_runtime::memory::InputGate;
use quorate_transport::{ConnectionPermit, DeviceChain};

/// The carrier of a connection's bytes.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The options of a filter that decide which messages its client receives.
#[derive(Debug, Clone, Copy)]
pub struct DeliveryOptions {
    pub qos: u8,
    pub no_local: bool,
}

/// The number of queued messages that one session waits for.
#[derive(Debug, Clone, Copy)]
pub struct QueueLength {
    pub messages: usize,
    /// Only a part of the cluster's queue was examined.
    pub is_cut: bool,
}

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

    /// Decodes the options that the front has stored with a filter.
    fn filter_options(&self, stored: SubscriptionOptions) -> DeliveryOptions;

    /// Whether a filter, as its client wrote it, matches a path.
    fn filter_matches(&self, filter: &str, path: &TopicPath) -> bool;

    /// Counts a session's queued messages after a position. This can take too long for a worker's thread.
    fn queue_length(
        &self,
        context: &GatewayContext,
        view: &Machine,
        session: &Session,
        after: Position,
    ) -> QueueLength;

    /// Gives out no more jobs, and completes when the front's workers have finished theirs or have had their time.
    fn finish_jobs(&self) -> BoxFuture<'_, ()>;

    /// Completes when the front is ready to send its clients to other nodes.
    fn before_hand_over(&self) -> BoxFuture<'_, ()>;
}
