//! Serves clients: their sessions, whatever the protocol, and the fronts that speak one.
//!
//! A front turns bytes into requests; the session turns them into commands for the log, and the answers of
//! the local apply into responses. Events come from the journal: a fan-out task on each worker pushes them
//! to its live sessions, and those that catch up read the journal. Nothing here decides what a command does.
//!
//! ```text
//!  front    native: frames over QUIC      bytes ⇄ requests, responses, items
//!           web: JSON over HTTP
//!           mqtt: its packets over TCP
//!  ─────────────────────────────────────────────────────────────────────────
//!  service  session: requests ─► checks ─► SessionProposer ─► log ─► answers
//!           delivery: journal ─► fan-out ─► session queues ─► event sources
//! ```
//!
//! `session` and `delivery` name no front, no transport and no frame, so that another protocol needs a front
//! only.
//!
//! The tasks of a connection run on the worker that its listener chose. Each worker has a listener with its own socket,
//! and fan-outs; all other tasks run on the first worker.
//!
//! | task | how many | ends with |
//! |---|---|---|
//! | listener | one per worker, and one per TCP port: see `quorate-web` and `quorate-mqtt` | the gateway |
//! | fan-out | one per log and worker | the gateway |
//! | local sessions | one, if there is a local log | the gateway |
//! | branch index | one, from the first lasting session of MQTT on; another reads the past | the gateway |
//! | orphan reaper | one | the gateway |
//! | key updates, expired logins | one each | the gateway |
//! | issuer keys, revocation | per read of an issuer's keys, and per revocation | its work |
//! | rebalance | one, once a node with many sessions has taken one over | the gateway |
//! | client: handshake, then connection | per connection | its connection |
//! | event writer | per session with events | its connection |
//! | bulk stream, read, request to another client | as many as the limits allow | its work, or its connection |
//! | password rehash | one, while imported hashes wait to be replaced | its work, or the gateway |
//! | password in its queue, password | per password that is checked, as many as the limits allow | its work |
//! | detach | per session whose end is to be recorded | its work, or the gateway |
//! | missing topics | per selection that may need a handler, as many as the limits allow | its work, or the gateway |

mod certificates;
pub mod context;
pub mod delivery;
pub mod diagnosis;
mod drain;
mod log;
mod metrics;
pub mod native;
pub mod permits;
pub mod queues;
mod routing;
pub mod session;
pub mod stream_front;
pub mod tcp;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::log::Log;
use crate::session::credentials::external;
use crate::session::open::{ClientAddress, Front, Opened};
use crate::session::refusal::OpenRefused;
use crate::stream_front::Stream;
use quorate_protocol::handshake::{Hello, NodeAddress};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{Supervisor, Task};
use quorate_runtime::telemetry::event;
use quorate_transport::Endpoint;

pub use context::{GatewayLimits, Logs};
pub use metrics::NodeFigures;
pub use native::encode::NATIVE;
pub use native::starting::refuse_clients;
pub use session::credentials::NoEntropy;
pub use session::local_log::session_rights;
pub use session::request::{node_status_json, status_json, waiting_json};
pub use tcp::ListenError;

/// What another node needs to take over a session, and at most for all of them.
const HAND_OVER_TIME: Duration = Duration::from_millis(5);
const HAND_OVER_MAX: Duration = Duration::from_secs(5);

/// The last part of a stop's time: tasks whose connections have ended end in it.
const TASK_TIME: Duration = Duration::from_millis(50);

/// The gateway of a running node; clones are the same one.
#[derive(Debug, Clone)]
pub struct Gateway {
    context: Arc<context::GatewayContext>,
    endpoint: Endpoint,
    /// Accept on TCP ports.
    listeners: Arc<Mutex<Vec<Task>>>,
    supervisor: Supervisor,
}

impl Gateway {
    /// Opens for clients on `endpoint`. `supervisor` is the parent of the gateway's own group;
    /// `nodes` are the addresses that clients may try.
    ///
    /// # Errors
    /// [`NoEntropy`]: the operating system gave no random bytes.
    pub fn start(
        endpoint: Endpoint,
        logs: impl Into<Logs>,
        supervisor: &Supervisor,
        clock: Clock,
        nodes: watch::Receiver<Vec<NodeAddress>>,
    ) -> Result<Self, NoEntropy> {
        let limits = GatewayLimits::default();
        Self::start_with(endpoint, logs, supervisor, clock, nodes, limits)
    }

    /// As [`start`](Self::start), with other limits.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn start_with(
        endpoint: Endpoint,
        logs: impl Into<Logs>,
        supervisor: &Supervisor,
        clock: Clock,
        nodes: watch::Receiver<Vec<NodeAddress>>,
        limits: GatewayLimits,
    ) -> Result<Self, NoEntropy> {
        let context = context::GatewayContext::new(logs.into(), supervisor, clock, nodes, limits)?;
        let context = Arc::new(context);
        let supervisor = context.supervisor.clone();
        endpoint.follow(Arc::<context::GatewayContext>::downgrade(&context));
        session::credentials::control_handler::serve_members(&context);
        session::credentials::password::sharing::start(&context);
        session::calls::deliver::serve_members(&context);
        metrics::members::serve_members(&context);
        drain::serve_members(&context);
        session::request::cluster::snapshots::serve_members(&context);
        external::key_updates::serve_members(&context);
        let stop = || supervisor.stop_signal();
        let fan_out = |log| {
            for worker in 0..supervisor.worker_count() {
                let run = delivery::fanout::task::run(Arc::clone(&context), log, worker, stop());
                supervisor.on_worker(worker, || supervisor.spawn("fan-out", run));
            }
        };
        fan_out(Log::Cluster);
        if let Some(local) = context.local() {
            fan_out(Log::Node);
            let (context, local) = (Arc::clone(&context), local.clone());
            supervisor
                .spawn("local sessions", session::local_log::forget_ended(context, local, stop()));
        }
        supervisor
            .spawn("orphan reaper", session::orphan_reaper::run(Arc::clone(&context), stop()));
        supervisor.spawn(
            "refusals",
            session::credentials::refusal_audit::run(Arc::clone(&context), stop()),
        );
        supervisor
            .spawn_until_stop("key updates", external::key_updates::run(Arc::clone(&context)));
        supervisor
            .spawn_until_stop("closed rules", diagnosis::closed_rules::run(Arc::clone(&context)));
        supervisor.spawn_until_stop("expired logins", external::expiry::run(Arc::clone(&context)));
        let postponed = session::calls::missing_topics::send_postponed(Arc::clone(&context));
        supervisor.spawn_until_stop("postponed notifications", postponed);
        for (worker, socket) in endpoint.sockets().enumerate() {
            let run = native::listener::run(Arc::clone(&context), socket.clone(), worker, stop());
            supervisor.on_worker(worker, || supervisor.spawn("client listener", run));
        }
        tracing::info!(
            event = event::CLIENTS_WELCOME,
            address = %endpoint.local_address(),
            "the listener for clients is open"
        );
        Ok(Self { context, endpoint, listeners: Arc::default(), supervisor })
    }

    /// The parts that all fronts share.
    #[must_use]
    pub fn context(&self) -> &Arc<context::GatewayContext> {
        &self.context
    }

    /// The client port, whose limits count the connections of all fronts.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Takes the task with which a front accepts connections, and ends it when the gateway stops listening.
    pub fn add_listener(&self, accepting: Task) {
        self.listeners.lock().push(accepting);
    }

    /// Hands one client to the stream front, as a listener would. The simulated network has no TCP.
    pub fn serve_stream(&self, stream: Box<dyn Stream>, remote: SocketAddr) {
        let front = self.context.stream_front.get().cloned();
        let Some((front, permit)) = front.zip(self.endpoint.permit(remote)) else { return };
        self.supervisor.spawn("MQTT client", async move {
            front
                .serve(stream, quorate_runtime::memory::InputGate::default(), remote, None, &permit)
                .await;
        });
    }

    /// The address on which clients connect.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.endpoint.local_address()
    }

    /// Opens or resumes a session for a front that the caller provides.
    ///
    /// # Errors
    /// [`OpenRefused`] says why, and when to try again.
    pub async fn open_session(
        &self,
        client: ClientAddress,
        hello: &Hello,
        front: Front,
    ) -> Result<Opened, OpenRefused> {
        let deadline = self.context.clock.now() + self.context.limits.handshake_timeout;
        session::open::open(&self.context, client, hello, front, deadline).await
    }

    /// Sessions that are connected here.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.context.registry.len()
    }

    /// The metrics of this node, with what its collectors count.
    #[must_use]
    pub fn figures(&self) -> NodeFigures {
        self.context.monitoring.figures.clone()
    }

    /// Lets operators read the settings of this node, a JSON object. Only the first call has an effect.
    pub fn show_settings(&self, json: String) {
        let _first_counts = self.context.monitoring.settings.set(json);
    }

    /// Completes when an operator wants this node drained, whichever node takes the request.
    pub async fn drain_requested(&self) {
        let mut drain = self.context.shutdown.drain.subscribe();
        // Its sender is here.
        let _plan = drain.wait_for(Option::is_some).await;
    }

    /// Tells the other members that this node is about to be drained.
    pub fn announce_drain(&self) {
        self.context.shutdown.drain.send_replace(Some(self.context.replication.plan_drain()));
    }

    /// Asks every client to use another node, and serves them until they do, for at most `patience`, and longer if there are
    /// many. Asks nobody where no other node could serve them. MQTT workers first finish their jobs.
    pub async fn hand_over(&self, patience: Duration) {
        if !self.context.replication.reaches_quorum() {
            return;
        }
        let front = self.context.stream_front.get();
        let moving = async {
            if self.context.nodes.borrow().len() <= 1 {
                return;
            }
            self.stop_listening();
            if let Some(front) = front {
                front.before_hand_over().await;
            }
            let count = u32::try_from(self.sessions()).unwrap_or(u32::MAX);
            let patience = HAND_OVER_TIME.saturating_mul(count).clamp(patience, HAND_OVER_MAX);
            let leaving = self.context.registry.leave(patience / 2);
            let _left = tokio::time::timeout(patience, leaving).await;
        };
        tokio::join!(moving, OptionFuture::from(front.map(|it| it.finish_jobs())));
    }

    /// Answers the commands in flight that can be answered, asks every client to use another node and waits
    /// for their connections to end, for at most `patience`. Returns the names of tasks that are still
    /// running then.
    pub async fn stop(&self, patience: Duration) -> Vec<String> {
        self.stop_listening();
        self.context
            .shutdown
            .stop_by(self.context.clock.now() + patience.saturating_sub(TASK_TIME));
        let left = self.supervisor.stop(patience).await;
        tracing::info!(event = event::CLIENTS_CLOSED, "the listener for clients is closed");
        left
    }

    /// Accepts no more connections; open ones are not affected.
    fn stop_listening(&self) {
        self.context.shutdown.leave();
        self.endpoint.stop_listening();
        self.listeners.lock().iter().for_each(Task::abort);
    }
}
