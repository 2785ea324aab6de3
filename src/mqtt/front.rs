//! The state that all MQTT connections of a node share.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::connection::arrivals::Arrivals;
use super::connection::flapping::Flapping;
use super::connection::grouping::Grouping;
use super::connection::running_jobs::RunningJobs;
use super::handshake::PACKET_BYTES_MAX;
use super::outgoing::advances::Advances;
use super::outgoing::{RETAINED_PER_TURN, queue};
use super::server_reference;
use crate::names;
use crate::outgoing::subscriptions::restored;
use crate::socket::Socket;
use quorate_domain::id::Position;
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::SubscriptionOptions;
use quorate_domain::session::record::Session;
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::Gateway;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::session::open::handover;
use quorate_gateway::session::service::PublishRates;
use quorate_gateway::stream_front::{DeliveryOptions, QueueLength, Stream, StreamFront};
use quorate_runtime::memory::InputGate;
use quorate_runtime::rate_limit::{Quota, RateLimiters};
use quorate_transport::{ConnectionPermit, DeviceChain};

/// The MQTT front of a node.
#[derive(Debug)]
pub struct MqttFront {
    /// Weak, because the gateway owns the front.
    gateway: Weak<GatewayContext>,
    pub(super) flapping: Flapping,
    pub(super) grouping: Grouping,
    pub(super) arrivals: Arc<Arrivals>,
    pub(super) advances: Arc<Advances>,
    pub(super) running_jobs: RunningJobs,
    /// Messages by principal, if `mqtt.publish_rate_max` is set.
    pub(super) publish_rates: PublishRates,
    pub(super) publish_rate_max: Option<u32>,
    /// Turns of retained messages by principal.
    pub(super) retained_turns: Mutex<RateLimiters<Arc<str>>>,
    /// The advertised addresses of other members, without TLS and with it. Set when the node hands its clients over.
    pub(super) server_references: OnceLock<[Vec<String>; 2]>,
}

impl MqttFront {
    /// Lets a gateway serve MQTT over QUIC and WebSocket. TCP also needs an [`MqttListener`](super::MqttListener).
    ///
    /// # Panics
    /// If the gateway already has the front.
    pub fn install(gateway: &Gateway) -> Arc<Self> {
        let context = gateway.context();
        let settings = &context.limits.mqtt;
        let limiters = |per_s| Mutex::new(RateLimiters::new(Quota { count: per_s, per_s }));
        let front = Arc::new(Self {
            gateway: Arc::downgrade(context),
            flapping: Flapping::default(),
            grouping: Grouping::default(),
            arrivals: Arc::default(),
            advances: Advances::start(context),
            running_jobs: RunningJobs::default(),
            publish_rates: PublishRates::default(),
            publish_rate_max: settings.publish_rate_max,
            retained_turns: limiters(settings.retained_rate_max.div_ceil(RETAINED_PER_TURN)),
            server_references: OnceLock::new(),
        });
        context.stream_front.set(Arc::<Self>::clone(&front)).expect("a node installs one front");
        server_reference::serve_members(context);
        handover::serve_members(context);
        queue::start(context);
        front
    }
}

impl StreamFront for MqttFront {
    fn serve(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        gate: InputGate,
        remote: SocketAddr,
        device: Option<DeviceChain>,
        permit: &ConnectionPermit,
    ) -> BoxFuture<'_, ()> {
        async move {
            let Some(context) = self.gateway.upgrade() else { return };
            let mut socket = Box::new(Socket::new(stream, None));
            socket.gate = gate;
            super::serve(&context, &self, socket, remote, device, permit).await;
        }
        .boxed()
    }

    fn packet_bytes_max(&self) -> usize {
        PACKET_BYTES_MAX
    }

    fn filter_options(&self, stored: SubscriptionOptions) -> DeliveryOptions {
        let options = restored(stored.of_front);
        DeliveryOptions { qos: options.qos as u8, no_local: options.no_local }
    }

    fn filter_matches(&self, filter: &str, path: &TopicPath) -> bool {
        let both = names::without_share(filter).zip(names::name_of(path.as_str()));
        both.is_some_and(|(filter, name)| names::matches(filter, &name))
    }

    fn queue_length(
        &self,
        context: &GatewayContext,
        view: &Machine,
        session: &Session,
        after: Position,
    ) -> QueueLength {
        queue::length(context, view, session, after)
    }

    fn finish_jobs(&self) -> BoxFuture<'_, ()> {
        self.running_jobs.finish().boxed()
    }

    fn before_hand_over(&self) -> BoxFuture<'_, ()> {
        async move {
            let Some(context) = self.gateway.upgrade() else { return };
            server_reference::collect(&context, self).await;
        }
        .boxed()
    }
}
