//! The limits and parts that all connections of this node share.

pub mod admission;
mod balance;
mod credentials;
pub(crate) mod fair_semaphore;
pub mod file_plan;
pub(crate) mod heartbeats;
mod limits;
pub mod memory_claim;
pub mod set_aside;
mod shedding;
mod shutdown;
mod uptime;
mod worker_load;
mod worker_turns;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use tokio::sync::watch;

use self::admission::Admission;
use self::balance::Balance;
pub use self::credentials::Credentials;
pub(crate) use self::limits::{
    FETCHES_UNSENT_MAX, HEARTBEAT, HEARTBEAT_MIN, READ_TIMEOUT, REQUEST_TIMEOUT_MAX,
};
pub use self::limits::{GatewayLimits, HEARTBEAT_MAX, READS_MAX};
pub use self::shutdown::Shutdown;
pub use self::uptime::Uptime;
use self::worker_load::WorkerLoad;
pub use self::worker_turns::Turns;
use self::worker_turns::WorkerTurns;
use crate::delivery::held_state::keeper::HeldStates;
use crate::delivery::held_state::{HeldState, Need};
use crate::delivery::interest::Interest;
use crate::delivery::log_delivery::LogDelivery;
use crate::delivery::scheduling_delay::SchedulingDelay;
use crate::log::Log;
use crate::metrics::NodeFigures;
use crate::permits::Permits;
use crate::queues::IdleWorkers;
use crate::routing::Router;
use crate::session::calls::missing_topics::Postponed;
use crate::session::calls::pending::PendingCalls;
use crate::session::credentials::secret::NoEntropy;
use crate::session::registry::Registry;
use crate::stream_front::StreamFront;
use crate::tcp::{SocketMemory, StalledLogins};
use quorate_domain::machine::Machine;
use quorate_domain::session::record::Session;
use quorate_protocol::handshake::{NODES_MAX, NodeAddress};
use quorate_protocol::read::authentication::{CredentialsVerdict, ShownCredentials};
use quorate_replication::local::LocalLog;
use quorate_replication::{ReaderBudget, Replication};
use quorate_runtime::clock::Clock;
use quorate_runtime::memory::{Buffers, MemoryPlan};
use quorate_runtime::supervisor::Supervisor;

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
    pub(crate) deliveries: Deliveries,
    /// Sessions that are connected to this node.
    pub registry: Arc<Registry>,
    pub credentials: Credentials,
    pub(crate) calls: Calls,
    pub(crate) idle_workers: IdleWorkers,
    pub(crate) monitoring: Monitoring,
    /// Serves MQTT on streams that other fronts accept. The node installs it when it starts.
    pub stream_front: OnceLock<Arc<dyn StreamFront>>,
    /// Every node that a client may try.
    pub(crate) nodes: watch::Receiver<Vec<NodeAddress>>,
    /// Numbers connections in log lines.
    pub connections: AtomicU64,
    pub limits: GatewayLimits,
    pub permits: Permits,
    admission: Arc<Admission>,
    worker_turns: Vec<Arc<WorkerTurns>>,
    /// The memory for large messages in transit.
    pub buffers: Arc<Buffers>,
    pub(crate) sockets: Arc<SocketMemory>,
    pub(crate) stalled_logins: StalledLogins,
    /// Spawns every task of the gateway.
    pub supervisor: Supervisor,
    pub clock: Clock,
    pub uptime: Uptime,
    pub shutdown: Shutdown,
}

/// The sources of the events that sessions receive.
#[derive(Debug)]
pub(crate) struct Deliveries {
    cluster: Arc<LogDelivery>,
    /// `None` if all topics are replicated.
    node: Option<Arc<LogDelivery>>,
    /// How long event sources wait to run.
    pub(crate) scheduling_delay: SchedulingDelay,
    /// Whether heartbeats can be sent on time.
    load: Arc<WorkerLoad>,
    /// The memory of the readers of both logs.
    budget: ReaderBudget,
    held_states: Arc<HeldStates>,
}

/// The state of the calls that this node makes to handlers.
#[derive(Debug)]
pub(crate) struct Calls {
    /// Chooses among the handlers of a path.
    pub(crate) router: Router,
    /// Credentials on which clients of this node have to decide.
    pub(crate) pending_credentials: PendingCalls<ShownCredentials, CredentialsVerdict>,
    pub(crate) postponed: Postponed,
}

/// The facts about this node that operators can read.
#[derive(Debug)]
pub(crate) struct Monitoring {
    pub(crate) figures: NodeFigures,
    /// The node's settings as JSON, once they are known.
    pub(crate) settings: OnceLock<String>,
}

impl GatewayContext {
    /// For a node whose journal is read from here on. `parent` is the node's group; the gateway has its own.
    ///
    /// # Errors
    /// [`NoEntropy`].
    pub(crate) fn new(
        Logs { replication, local }: Logs,
        parent: &Supervisor,
        clock: Clock,
        nodes: watch::Receiver<Vec<NodeAddress>>,
        limits: GatewayLimits,
    ) -> Result<Self, NoEntropy> {
        let workers = parent.worker_count();
        let credentials = Credentials::new(clock, workers)?;
        let supervisor = parent.group("gateway");
        let cluster = Arc::new(LogDelivery::of_replicated(replication.clone(), workers, clock));
        let node = local.map(|local| Arc::new(LogDelivery::of_local(local, workers, clock)));
        let plan = MemoryPlan::of(&limits.configured);
        let budget = ReaderBudget::new(plan.reader_bytes, plan.state_bytes);
        let admission = Admission::new(&limits.configured, plan, limits.files);
        let logs: Vec<_> = [&cluster].into_iter().chain(&node).cloned().collect();
        let sockets = Arc::<SocketMemory>::default();
        let balance = Arc::new(Balance {
            plan,
            limits: limits.configured,
            budget: budget.clone(),
            admission: Arc::clone(&admission),
            sockets: Arc::clone(&sockets),
        });
        supervisor.spawn_until_stop(
            "memory balance",
            Arc::clone(&balance).keep(replication.clone(), logs.clone()),
        );
        let buffers = Buffers::new(clock, move || balance.division().buffer_bytes);
        supervisor.spawn_until_stop("buffers", Arc::clone(&buffers).review());
        let deliveries = Deliveries {
            cluster,
            node,
            held_states: HeldStates::start(&budget, logs, &supervisor, clock),
            budget,
            load: Arc::default(),
            scheduling_delay: SchedulingDelay::default(),
        };
        let node = replication.member().id;
        let registry = Arc::new(Registry::new(node));
        let figures = NodeFigures::new(replication.clone(), parent.clone(), clock);
        Ok(Self {
            replication,
            deliveries,
            registry,
            credentials,
            calls: Calls {
                router: Router::new(node),
                pending_credentials: PendingCalls::default(),
                postponed: Postponed::default(),
            },
            idle_workers: IdleWorkers::default(),
            monitoring: Monitoring { figures, settings: OnceLock::new() },
            stream_front: OnceLock::new(),
            nodes,
            connections: AtomicU64::new(0),
            permits: Permits::new(&limits),
            admission,
            worker_turns: (0..workers).map(|_| WorkerTurns::new(&supervisor, clock)).collect(),
            buffers,
            sockets,
            stalled_logins: StalledLogins::default(),
            limits,
            shutdown: Shutdown::new(supervisor.clone(), clock),
            supervisor,
            clock,
            uptime: Uptime::new(clock),
        })
    }

    /// The state, journal and fan-outs of a log. A node without a local log has all topics in the cluster's.
    #[must_use]
    pub(crate) fn delivery(&self, log: Log) -> &Arc<LogDelivery> {
        match (log, &self.deliveries.node) {
            (Log::Node, Some(delivery)) => delivery,
            _ => &self.deliveries.cluster,
        }
    }

    /// Keeps the newest state of a log for a client that has to start over without it.
    #[must_use]
    pub(crate) fn hold(&self, log: Log, view: Machine) -> HeldState {
        self.deliveries.held_states.hold(self.delivery(log), view, Need::Exact, self.clock.now())
    }

    /// Keeps the newest state of the cluster's log for a client that can continue on a newer one.
    #[must_use]
    pub fn hold_while_cheap(&self) -> HeldState {
        let Deliveries { cluster, held_states, .. } = &self.deliveries;
        held_states.hold(cluster, cluster.view(), Need::Preferred, self.clock.now())
    }

    /// The load of the workers, for a session that has just connected.
    pub(crate) fn watch_load(&self) -> Arc<WorkerLoad> {
        let (load, registry) = (&self.deliveries.load, Arc::clone(&self.registry));
        load.watch(&self.supervisor, self.clock, move || registry.len());
        Arc::clone(load)
    }

    /// The limit and the usage of the memory for readers.
    #[must_use]
    pub fn reader_budget(&self) -> &ReaderBudget {
        &self.deliveries.budget
    }

    /// The node's local log; `None` if all topics are replicated.
    #[must_use]
    pub(crate) fn local(&self) -> Option<&LocalLog> {
        self.deliveries.node.as_ref()?.local()
    }

    /// The topics that a session receives in this state of the replicated log.
    #[must_use]
    pub fn interest_of(&self, view: &Machine, session: &Session) -> Interest {
        let tree = self.registry.tree_of(view, session);
        Interest::of(session).readable_by(&self.credentials.rights.of(view, session)).in_tree(tree)
    }

    /// Every node that a client may try, as many as a message names.
    #[must_use]
    pub fn node_addresses(&self) -> Vec<NodeAddress> {
        self.nodes.borrow().iter().take(NODES_MAX).cloned().collect()
    }
}
