//! The limits and parts that all connections of this node share.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::delivery::interest::Interest;
use crate::delivery::journal_cursor::branch_index::BranchIndex;
use crate::delivery::log_delivery::LogDelivery;
use crate::delivery::scheduling_delay::SchedulingDelay;
use crate::flapping::Flapping;
use crate::log::Log;
use crate::metrics::NodeFigures;
use crate::permits::Permits;
use crate::routing::Router;
use crate::session::calls::pending::PendingCalls;
use crate::session::credentials::password::Passwords;
use crate::session::credentials::refusal_audit::Refusals;
use crate::session::credentials::rights_cache::RightsCache;
use crate::session::credentials::secret::NoEntropy;
use crate::session::refusal::OpenRefused;
use crate::session::registry::Registry;
use crate::stream_front::StreamFront;
use quorate_domain::machine::Machine;
use quorate_domain::session::record::Session;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::{NODES_MAX, NodeAddress};
use quorate_protocol::read::authentication::{CredentialsVerdict, ShownCredentials};
use quorate_replication::local::LocalLog;
use quorate_replication::{DrainPlan, Replication};
use quorate_runtime::clock::Clock;
use quorate_runtime::config::settings::{LimitSettings, MqttSettings};
use quorate_runtime::rate_limit::{AddressRateLimiters, Quota};
use quorate_runtime::supervisor::Supervisor;

/// Limits for the clients of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayLimits {
    /// The section `[limits]` of the node's settings. The other limits have no setting.
    pub configured: LimitSettings,
    /// The section `[mqtt]`.
    pub mqtt: MqttSettings,
    /// The setting `client.rebalance`.
    pub rebalance: bool,
    /// Handshakes under way, from the client's first message to the welcome; 1,024. No address has
    /// more than an eighth of those that are free.
    pub handshakes_max: usize,
    /// Time for a handshake, the opening or moving of the session included; 10 s.
    pub handshake_timeout: Duration,
    /// From the opening of a connection for browsers, or the end of an answer on it, until the head of the next
    /// request is complete. So it also ends connections without requests. The body of a log-in has as long; 20 s.
    pub head_timeout: Duration,
    /// Time for a browser or script to send a value, or a line of many values, and to read the next 16 KiB of a
    /// large answer over HTTP/2; 60 s.
    pub body_timeout: Duration,
    /// A client that grants no stream for what it has asked for, or reads nothing of it, for so long is
    /// disconnected, since what is to be sent is kept in memory; 30 s.
    pub bulk_timeout: Duration,
    /// Bulk streams that are written at once, over all sessions; 64. One that its client does not read
    /// does not count.
    pub bulk_streams: usize,
    /// Fetches of all sessions whose rows wait to be sent on bulk streams, each of 1 MiB at most; 1,024.
    pub fetches_unsent: usize,
}

impl From<LimitSettings> for GatewayLimits {
    fn from(configured: LimitSettings) -> Self {
        Self { configured, ..Self::default() }
    }
}

impl Default for GatewayLimits {
    fn default() -> Self {
        Self {
            configured: LimitSettings::default(),
            mqtt: MqttSettings::default(),
            rebalance: true,
            handshakes_max: 1_024,
            handshake_timeout: Duration::from_secs(10),
            head_timeout: Duration::from_secs(20),
            body_timeout: Duration::from_secs(60),
            bulk_timeout: Duration::from_secs(30),
            bulk_streams: 64,
            fetches_unsent: 1_024,
        }
    }
}

/// Attempts of one address with what is no longer valid: sessions, tokens, tickets, cookies and certificates; one more is
/// an offence. Thousands of clients behind one address may have been disconnected until it expired.
const EXPIRED: Quota = Quota { count: 4_096, per_s: 64 };
/// Reads of one session that may be unanswered.
pub const READS_MAX: usize = 64;
/// Fetches of one session that are evaluated, or whose rows wait to be sent; further ones wait.
pub(super) const FETCHES_UNSENT_MAX: usize = 4;
/// The longest that a request to another client may take.
pub(super) const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// The longest that a read may take; its deadline may be shorter.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a client that has its last message to close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two heartbeats to a session with subscriptions.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(2);
/// The shortest interval that a client may ask for instead.
pub(super) const HEARTBEAT_MIN: Duration = Duration::from_millis(250);
/// The longest interval that a client may ask for.
pub const HEARTBEAT_MAX: Duration = Duration::from_secs(60);

/// The logs whose topics a gateway serves.
#[derive(Debug, Clone)]
pub struct Logs {
    /// That of the cluster. It has the sessions too.
    pub replication: Replication,
    /// That of the node, if not all topics are replicated.
    pub local: Option<LocalLog>,
}

impl From<Replication> for Logs {
    fn from(replication: Replication) -> Self {
        Self { replication, local: None }
    }
}

/// The parts that all connections of this node share.
#[derive(Debug)]
pub struct GatewayContext {
    /// The cluster's log, with its state and journal.
    pub replication: Replication,
    cluster_delivery: Arc<LogDelivery>,
    /// `None` if all topics are replicated.
    node_delivery: Option<Arc<LogDelivery>>,
    /// Of the cluster's log, from the first session on that needs it.
    pub(super) branch_index: OnceLock<Arc<BranchIndex>>,
    /// Spawns every task of the gateway.
    pub supervisor: Supervisor,
    pub clock: Clock,
    /// Sessions that are connected to this node.
    pub registry: Arc<Registry>,
    pub(super) passwords: Arc<Passwords>,
    /// Refused credentials that wait to be recorded in the audit trail.
    pub(super) refusals: Refusals,
    /// Credentials on which clients of this node have to decide.
    pub(super) pending_credentials: PendingCalls<ShownCredentials, CredentialsVerdict>,
    /// Chooses among the handlers of a path.
    pub(super) router: Router,
    pub(super) figures: NodeFigures,
    /// The node's settings as JSON, once they are known.
    pub(super) settings: OnceLock<String>,
    /// Set when the node is to be drained.
    pub(super) drain: watch::Sender<Option<DrainPlan>>,
    /// Starts the task that spreads sessions over the members.
    pub(super) rebalancing: Once,
    pub rights: RightsCache,
    /// How long event sources wait to run.
    pub(super) scheduling_delay: SchedulingDelay,
    /// Attempts with expired credentials or sessions, by address.
    expired: Mutex<AddressRateLimiters>,
    pub flapping: Flapping,
    /// Set when the node begins to hand its clients over.
    pub is_leaving: AtomicBool,
    /// Serves MQTT on streams that other fronts accept. The node installs it when it starts.
    pub stream_front: OnceLock<Arc<dyn StreamFront>>,
    pub limits: GatewayLimits,
    pub permits: Permits,
    /// Every node that a client may try.
    pub(super) nodes: watch::Receiver<Vec<NodeAddress>>,
    /// Numbers connections in log lines.
    pub connections: AtomicU64,
    /// When the node last lost its quorum, in microseconds of the gateway's run; zero while it sees one.
    quorum_lost_us: AtomicU64,
    started: Instant,
    /// When the connections of a stopping node end at the latest.
    stops_by: OnceLock<Instant>,
}

impl GatewayContext {
    /// For a node whose journal is read from here on. `parent` is the node's group; the gateway has its own.
    ///
    /// # Errors
    /// [`NoEntropy`].
    pub(super) fn new(
        Logs { replication, local }: Logs,
        parent: &Supervisor,
        clock: Clock,
        nodes: watch::Receiver<Vec<NodeAddress>>,
        limits: GatewayLimits,
    ) -> Result<Self, NoEntropy> {
        let workers = parent.worker_count();
        let cluster_delivery = Arc::new(LogDelivery::of_replicated(replication.clone(), workers));
        let node_delivery = local.map(|local| Arc::new(LogDelivery::of_local(local, workers)));
        let node = replication.member().id;
        let registry = Arc::new(Registry::new(node, limits.configured.connections as usize));
        let figures = NodeFigures::new(replication.clone(), parent.clone(), clock);
        Ok(Self {
            replication,
            cluster_delivery,
            node_delivery,
            branch_index: OnceLock::new(),
            supervisor: parent.group("gateway"),
            clock,
            registry,
            passwords: Arc::new(Passwords::new(clock)?),
            refusals: Refusals::default(),
            pending_credentials: PendingCalls::default(),
            router: Router::new(node),
            figures,
            settings: OnceLock::new(),
            drain: watch::Sender::new(None),
            rebalancing: Once::new(),
            rights: RightsCache::default(),
            scheduling_delay: SchedulingDelay::default(),
            expired: Mutex::new(AddressRateLimiters::new(EXPIRED)),
            flapping: Flapping::default(),
            is_leaving: AtomicBool::new(false),
            stream_front: OnceLock::new(),
            permits: Permits::new(&limits),
            limits,
            nodes,
            connections: AtomicU64::new(0),
            quorum_lost_us: AtomicU64::new(0),
            started: clock.now(),
            stops_by: OnceLock::new(),
        })
    }

    /// The state, journal and fan-outs of a log. A node without a local log has all topics in the cluster's.
    #[must_use]
    pub(super) fn delivery(&self, log: Log) -> &Arc<LogDelivery> {
        match (log, &self.node_delivery) {
            (Log::Node, Some(delivery)) => delivery,
            _ => &self.cluster_delivery,
        }
    }

    /// The node's local log; `None` if all topics are replicated.
    #[must_use]
    pub(super) fn local(&self) -> Option<&LocalLog> {
        self.node_delivery.as_ref()?.local()
    }

    /// The topics that a session receives in this state of the replicated log.
    #[must_use]
    pub fn interest_of(&self, view: &Machine, session: &Session) -> Interest {
        let tree = self.registry.tree_of(view, session);
        Interest::of(session).readable_by(&self.rights.of(view, session)).in_tree(tree)
    }

    /// Sets when connections end at the latest; to be called before the gateway's stop signal.
    pub(super) fn stop_by(&self, latest: Instant) {
        let _first_counts = self.stops_by.set(latest);
    }

    /// When the connections of this node, which is stopping, end at the latest.
    #[must_use]
    pub fn stops_by(&self) -> Instant {
        self.stops_by.get().copied().unwrap_or_else(|| self.clock.now())
    }

    /// Completes when a client that has its last message has had the time to close the connection. Clients
    /// of a stopping node have less.
    pub async fn close_timeout(&self) {
        let mut stop = self.supervisor.stop_signal();
        let stopping = async {
            stop.stopped().await;
            tokio::time::sleep_until(self.stops_by()).await;
        };
        tokio::select! {
            () = tokio::time::sleep(CLOSE_TIMEOUT) => {}
            () = stopping => {}
        }
    }

    /// Waits before a client that broke a limit or a rule may go on. A node that stops does not wait for that.
    pub async fn pause(&self, time: Duration) {
        let mut stop = self.supervisor.stop_signal();
        tokio::select! {
            () = tokio::time::sleep(time) => {}
            () = stop.stopped() => {}
        }
    }

    /// Records an attempt with what is no longer valid; true if its address made too many.
    fn too_many_expired(&self, from: Option<IpAddr>) -> bool {
        let mut expired = self.expired.lock().unwrap_or_else(PoisonError::into_inner);
        from.is_some_and(|from| !expired.record(from, self.clock.now()))
    }

    /// Counts a refusal against the address of a client. `guessed` and `penalize` do that on its connection.
    pub fn count_refusal(
        &self,
        refusal: &OpenRefused,
        from: Option<IpAddr>,
        guessed: impl FnOnce(),
        penalize: impl FnOnce(),
    ) {
        if refusal.is_guess {
            guessed();
        }
        if self.is_fault(refusal, from) {
            penalize();
        }
    }

    /// Whether a refusal counts against the client's address. A client of another version, or whose session or credentials
    /// have expired, behaves correctly, and may be one of thousands.
    fn is_fault(&self, refusal: &OpenRefused, from: Option<IpAddr>) -> bool {
        match refusal.code {
            ErrorCode::NoSuchSession | ErrorCode::AnonymousRefused => self.too_many_expired(from),
            ErrorCode::BadCredentials if !refusal.is_guess => self.too_many_expired(from),
            ErrorCode::FrameTooLong
            | ErrorCode::UnknownKind
            | ErrorCode::Malformed
            | ErrorCode::UnexpectedMessage
            | ErrorCode::TooManyRequests
            | ErrorCode::BadCredentials
            | ErrorCode::WrongSecret
            | ErrorCode::HelloTimeout => true,
            _ => false,
        }
    }

    /// Microseconds since the gateway began, never zero.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        let run = self.clock.since(self.started).as_micros();
        u64::try_from(run).unwrap_or(u64::MAX).max(1)
    }

    /// The node sees a quorum from now on, or has lost it.
    pub(super) fn note_quorum(&self, quorate: bool) {
        let lost_us = if quorate { 0 } else { self.now_us() };
        self.quorum_lost_us.store(lost_us, Ordering::Relaxed);
    }

    /// Milliseconds since the node was last sure to be current; zero while it sees the quorum.
    #[must_use]
    pub(super) fn age_ms(&self) -> u64 {
        match self.quorum_lost_us.load(Ordering::Relaxed) {
            0 => 0,
            lost_us => self.now_us().saturating_sub(lost_us) / 1_000,
        }
    }

    /// Every node that a client may try, as many as a message names.
    #[must_use]
    pub fn node_addresses(&self) -> Vec<NodeAddress> {
        self.nodes.borrow().iter().take(NODES_MAX).cloned().collect()
    }
}
