//! One machine of the cluster: its disk, and the node that runs on it while it is powered on.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use argon2::Params;
use quorate::clock::Clock;
use quorate::config::RunFlags;
use quorate::config::settings::{ClusterSettings, LogSettings, NodeRole, NodeSettings};
use quorate::domain::node::address::NodeAddress;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::node::name::NodeName;
use quorate::domain::topic::path::TopicPath;
use quorate::domain::topic::replicated::ReplicatedTopics;
use quorate::gateway::Gateway;
use quorate::node::{Environment, Network, Node as QuorateNode, SimulatedNode};
use quorate::peer::{Authority, Identity};
use quorate::replication::{BootstrapSettings, Replication};
use quorate::simulated_host::Host;
use quorate::supervisor::{Exit, ExitCode, Supervisor};
use quorate::transport::certificate::{Pem, make_ca, make_node};
use quorate_storage::disk::{Disk, SimulatedDisk};
use quorate_storage::index::{IndexLocation, MemoryStore};
use quorate_storage::inspect::{Severity, inspect, verify};
use tokio::io::DuplexStream;
use tokio::sync::watch;

use super::Pace;
use super::disks::{Disks, Mounted, SMALL_DISK_BYTES};
use super::names::{NameServer, host_name_of};
use crate::history::{Happening, Node, Recorder};
use crate::workload::LOCAL_BRANCH;

/// The ports of every node for clients and for peers.
pub(crate) const CLIENT_PORT: u16 = 7_400;
const PEER_PORT: u16 = 7_401;
/// Nodes of the largest cluster.
pub(crate) const NODES_MAX: u8 = 5;
/// The password of all clients; set at the bootstrap.
pub(crate) const ADMIN_PASSWORD: &str = "simulated";
/// The node's directory on its machine's disk.
pub(crate) const DIRECTORY: &str = "node";
/// Most that a wall clock is wrong by: three days.
const WALL_OFF_MS: u64 = 3 * 24 * 3_600_000;
/// Bytes of recent events in a node's memory.
const JOURNAL_BYTES: u64 = 32 << 10;

/// A machine of the cluster, on or off.
pub(crate) struct Machine {
    pub(crate) node: Node,
    pub(crate) disk: SimulatedDisk,
    /// The disk of its local log, if that is another one.
    local_disk: Option<SimulatedDisk>,
    index: MemoryStore,
    /// Number of its current start.
    pub(crate) life: u32,
    /// A flush of its disk was made to fail: the node may exit.
    pub(crate) disk_failed: bool,
    /// The state of its log's end.
    pub(crate) tail: Tail,
    /// Bytes of its disk were damaged while it ran, and have not been repaired yet.
    pub(crate) is_rotten: bool,
    /// Changes its settings from those of the plan.
    pub(crate) configure: fn(&mut ClusterSettings),
    /// With one, it knows the other nodes by their host names.
    pub(crate) names: Option<NameServer>,
    /// The clock of its newest start.
    pub(crate) clock: Clock,
    /// How far its wall clock is ahead, also after the next start.
    pub(crate) clock_error_ms: i64,
    /// Speed of its clock, in hundredths: its timeouts are longer or shorter.
    speed: u32,
    power: Option<Powered>,
}

/// The seeds in the nodes' settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seeds {
    /// All.
    All,
    /// The first one.
    First,
    /// The next one, and for the last node the first.
    Ring,
    /// The previous one.
    Chain,
}

impl Seeds {
    /// Whether `node` has `other` among its seeds; each has itself.
    fn includes(self, node: u8, other: u8, nodes: u8) -> bool {
        node == other
            || match self {
                Self::All => true,
                Self::First => other == 1,
                Self::Ring => other == node % nodes + 1,
                Self::Chain => other + 1 == node,
            }
    }
}

/// The end of a machine's log, after the faults so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tail {
    /// Everything that was flushed is there.
    Sound,
    /// After a power loss: until the node has reached this entry it may treat its tail as cut.
    Torn(u64),
    /// Flushed bytes are damaged, until the node has reached this entry again.
    Damaged(u64),
}

impl Tail {
    /// After a power loss, when the newest entry of any node was this one.
    pub(crate) fn torn(self, newest: u64) -> Self {
        match self {
            Self::Damaged(_) => Self::Damaged(newest),
            Self::Sound | Self::Torn(_) => Self::Torn(newest),
        }
    }

    /// After the node has committed this entry.
    pub(crate) fn after(self, committed: u64) -> Self {
        match self {
            Self::Torn(newest) | Self::Damaged(newest) if committed >= newest => Self::Sound,
            other => other,
        }
    }
}

/// What exists while the machine is powered on.
struct Powered {
    host: Host,
    /// Of the task that starts and stops the node.
    process: Supervisor,
    /// Asks the node to stop gracefully.
    stop: watch::Sender<bool>,
    running: Arc<Mutex<Option<Running>>>,
    /// Known before the node serves.
    replication: watch::Receiver<Option<Replication>>,
    /// Why the node exited, if it did.
    ended: watch::Receiver<Option<Exit>>,
}

/// A node that is stopping gracefully.
type Stopping = Pin<Box<dyn Future<Output = ()>>>;

/// A node that serves.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) replication: Replication,
    gateway: Gateway,
}

/// Settings that all machines of a cluster share.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
#[derive(Debug, Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) nodes: u8,
    /// The first nodes form the cluster, and the others join it.
    pub(crate) founders: u8,
    pub(crate) clock: Clock,
    /// The wall clock of a node is wrong by up to three days, by another time after each start.
    pub(crate) wall_jumps: bool,
    pub(crate) pace: Pace,
    /// Logs are purged and snapshots are taken within seconds.
    pub(crate) small_retention: bool,
    /// No entry is purged.
    pub(crate) keeps_log: bool,
    /// Entries in one request to a follower.
    pub(crate) request_entries: u64,
    /// A planted fault: votes and answers to heartbeats are given up before slow ones can arrive.
    pub(crate) are_deadlines_short: bool,
    pub(crate) seeds: Seeds,
    /// The founders run an older version, of this feature level, until they are started again.
    pub(crate) older_level: Option<FeatureLevel>,
    /// A branch of the topics is not replicated.
    pub(crate) local_branch: bool,
    pub(crate) workers: u32,
    pub(crate) disks: Disks,
    /// The state limit, if it is not the default.
    pub(crate) state_bytes: Option<u64>,
    /// The node that joins as a replica.
    pub(crate) replica: Option<Node>,
}

/// Small, so that within a minute segments are sealed, snapshots are taken and logs are purged.
const MINUTE_RETENTION: LogSettings = LogSettings {
    segment_bytes: 64 << 10,
    snapshot_bytes: 256 << 10,
    retain_bytes: 512 << 10,
    retain_age: Duration::from_secs(20),
    scrub_interval: Duration::from_secs(30),
};

/// So small that a node which is down for some seconds needs a snapshot.
const SMALL_RETENTION: LogSettings = LogSettings {
    segment_bytes: 8 << 10,
    snapshot_bytes: 16 << 10,
    retain_bytes: 16 << 10,
    retain_age: Duration::from_secs(2),
    scrub_interval: Duration::from_secs(10),
};

/// Everything is retained: only the lack of space causes snapshots and purges.
const WHOLE_RETENTION: LogSettings = LogSettings {
    snapshot_bytes: 1 << 30,
    retain_bytes: 1 << 30,
    retain_age: Duration::from_secs(3_600),
    ..SMALL_RETENTION
};

/// Sets the timeouts of a node whose clock runs at this speed, in hundredths.
fn set_timing(cluster: &mut ClusterSettings, speed: u32) {
    for timeout in [
        &mut cluster.heartbeat,
        &mut cluster.election_min,
        &mut cluster.election_max,
        &mut cluster.quorum_timeout,
        &mut cluster.node_lost_timeout,
    ] {
        *timeout = *timeout * 100 / speed;
    }
}

/// Every start of a node clears its cache of verified passwords, and a run has dozens.
fn cheap_password_cost() -> Params {
    Params::new(Params::MIN_M_COST, Params::MIN_T_COST, Params::MIN_P_COST, None).unwrap()
}

/// The address of a node.
pub(crate) fn address_of(node: Node) -> IpAddr {
    [10, 0, 0, node.0].into()
}

/// The address of a node for its clients.
pub(crate) fn client_address_of(node: Node) -> String {
    SocketAddr::new(address_of(node), CLIENT_PORT).to_string()
}

/// The certificate authority of all simulated clusters of this process, and the nodes'
/// certificates.
struct Certificates {
    ca: Pem,
    nodes: Vec<Pem>,
}

fn certificates() -> &'static Certificates {
    static CERTIFICATES: OnceLock<Certificates> = OnceLock::new();
    CERTIFICATES.get_or_init(|| {
        let ca = make_ca("simulation").unwrap();
        let nodes = (1..=NODES_MAX).map(|k| make_node(&ca, &name_of(Node(k)), &[]).unwrap());
        Certificates { nodes: nodes.collect(), ca }
    })
}

/// The authority that clients trust.
pub(crate) fn authority() -> Authority {
    Authority::from_pem(&certificates().ca.certificate).unwrap()
}

fn name_of(node: Node) -> NodeName {
    NodeName::parse(&node.to_string()).unwrap()
}

impl Machine {
    pub(crate) fn new(node: Node, speed: u32, disks: Disks) -> Self {
        let (disk, index) = (SimulatedDisk::new(), MemoryStore::new());
        if disks == Disks::Small {
            disk.set_bytes(SMALL_DISK_BYTES);
        }
        let local_disk = (disks == Disks::LocalApart).then(SimulatedDisk::new);
        local_disk.iter().for_each(|disk| disk.set_bytes(SMALL_DISK_BYTES));
        let tail = Tail::Sound;
        Self {
            node,
            disk,
            local_disk,
            index,
            life: 0,
            disk_failed: false,
            tail,
            is_rotten: false,
            configure: |_| {},
            names: None,
            clock: Clock::starting_at(0),
            clock_error_ms: 0,
            speed,
            power: None,
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.power.is_some()
    }

    /// The node, if it serves and is not stopping.
    pub(crate) fn running(&self) -> Option<Running> {
        let power = self.power.as_ref()?;
        let running = power.running.lock().unwrap_or_else(PoisonError::into_inner).clone();
        running.filter(|node| !node.replication.has_stopped())
    }

    /// The node's replication, even if the node does not serve yet.
    pub(crate) fn replication(&self) -> Option<Replication> {
        self.power.as_ref()?.replication.borrow().clone().filter(|node| !node.has_stopped())
    }

    /// The term in which the node leads, even if it does not serve yet.
    pub(crate) fn led_term(&self) -> Option<u64> {
        let status = self.replication()?.consensus_status();
        status.leads.then_some(status.term)
    }

    /// Lets the node serve a client of MQTT; the stream is closed if it does not run.
    pub(crate) fn serve_mqtt(&self, stream: DuplexStream, remote: SocketAddr) {
        if let Some((running, host)) = self.running().zip(self.host()) {
            host.enter(|| running.gateway.serve_stream(Box::new(stream), remote));
        }
    }

    pub(crate) fn host(&self) -> Option<&Host> {
        self.power.as_ref().map(|power| &power.host)
    }

    /// Why the node exited, if it did.
    pub(crate) fn ended(&self) -> Option<Exit> {
        let power = self.power.as_ref()?;
        power.ended.borrow().clone().or_else(|| power.process.exit())
    }

    fn disks(&self) -> impl Iterator<Item = &SimulatedDisk> {
        std::iter::once(&self.disk).chain(&self.local_disk)
    }

    /// Fills the disk of its local log, or else its only one; or frees it again.
    pub(crate) fn set_full(&self, is_full: bool) {
        self.local_disk.as_ref().unwrap_or(&self.disk).set_full(is_full);
    }

    /// Replaces the disk and the index of this machine, which is off.
    pub(crate) fn exchange(
        &mut self,
        disk: SimulatedDisk,
        index: MemoryStore,
    ) -> (SimulatedDisk, MemoryStore) {
        assert!(!self.is_on(), "{} is on", self.node);
        (std::mem::replace(&mut self.disk, disk), std::mem::replace(&mut self.index, index))
    }

    /// Whether the next start will find the node's directory damaged.
    pub(crate) fn finds_damage(&self) -> bool {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        !inspect(&disk, DIRECTORY.as_ref()).is_ok_and(|found| found.is_sound())
    }

    /// Whether anything in the node's directory is damaged, running or not.
    pub(crate) fn has_damage(&self) -> bool {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        !verify(&disk, DIRECTORY.as_ref()).is_ok_and(|found| {
            found.findings.iter().all(|finding| finding.severity != Severity::Damage)
        })
    }

    /// Makes its wall clock jump, so that it is ahead by this much.
    pub(crate) fn set_clock_error(&mut self, error_ms: i64) {
        self.clock_error_ms = error_ms;
        self.clock.set_machine_error(error_ms);
    }

    /// Powers the machine on: the node starts.
    pub(crate) fn start(&mut self, plan: Plan, recorder: &Recorder) {
        assert!(!self.is_on(), "{} is on", self.node);
        self.disk_failed = false;
        self.life += 1;
        let clock = if plan.wall_jumps { self.wrong_clock(plan.clock) } else { plan.clock };
        self.clock = clock.for_node();
        self.clock.set_machine_error(self.clock_error_ms);
        let host = Host::new(self.node.to_string(), address_of(self.node));
        host.set_step_time(plan.pace.flush.0, plan.pace.flush.1);
        self.names.iter().for_each(|names| names.serve(&host));
        recorder.happened(Happening::Started { node: self.node, life: self.life });
        let (slot, replication) = watch::channel(None);
        let (settings, environment) = (self.settings(plan), self.environment(plan, slot));
        let (stop, mut stopped) = watch::channel(false);
        let (ending, ended) = watch::channel(None);
        let running: Arc<Mutex<Option<Running>>> = Arc::default();
        let serving = Arc::clone(&running);
        let process = Supervisor::new(self.node.to_string());
        host.enter(|| {
            process.spawn("process", async move {
                let mut stopping = std::pin::pin!(async move {
                    if stopped.wait_for(|stop| *stop).await.is_err() {
                        std::future::pending::<()>().await;
                    }
                });
                let started = tokio::select! {
                    started = QuorateNode::start(settings, environment) => started,
                    // Like the program, which drops a start that is interrupted.
                    () = &mut stopping => {
                        let reason = "stopped at the start".to_owned();
                        ending.send_replace(Some(Exit { code: ExitCode::DONE, reason }));
                        return;
                    }
                };
                let exit = match started {
                    Ok(node) => {
                        let (replication, gateway) =
                            (node.replication().clone(), node.gateway().clone());
                        *serving.lock().unwrap_or_else(PoisonError::into_inner) =
                            Some(Running { replication, gateway });
                        Box::pin(node.run_until_stopped(stopping)).await
                    }
                    Err(error) => {
                        let causes = std::iter::successors(
                            Some(&error as &dyn std::error::Error),
                            |error| error.source(),
                        );
                        let causes: Vec<_> = causes.map(ToString::to_string).collect();
                        Exit { code: error.exit_code(), reason: causes.join(": ") }
                    }
                };
                ending.send_replace(Some(exit));
            });
        });
        self.power = Some(Powered { host, process, stop, running, replication, ended });
    }

    /// Cuts the power. `seed` decides which of the unflushed bytes are on the disk.
    pub(crate) fn crash(&mut self, seed: u64) {
        if let Some(power) = self.power.take() {
            power.host.lose_power();
        }
        self.disks().for_each(|disk| disk.crash(seed));
        self.index.crash();
    }

    /// Kills the process; the disk keeps everything, flushed or not.
    pub(crate) fn kill(&mut self) {
        if let Some(power) = self.power.take() {
            power.host.lose_power();
        }
        self.disks().for_each(SimulatedDisk::kill_process);
    }

    /// Starts a graceful stop. Once the returned stop has completed, call
    /// [`stopped`](Self::stopped).
    pub(crate) fn begin_stop(&mut self) -> Option<(Host, Stopping)> {
        let Powered { host, stop, mut ended, .. } = self.power.take()?;
        // A paused node could not stop.
        host.resume();
        stop.send_replace(true);
        let stopping = async move {
            // The process's task lives until it has an exit.
            let _gone = ended.wait_for(Option::is_some).await.is_err();
        };
        Some((host, Box::pin(stopping)))
    }

    /// The node has stopped: its process ends.
    pub(crate) fn stopped(&mut self, host: &Host) {
        host.lose_power();
        self.disks().for_each(SimulatedDisk::kill_process);
    }

    fn settings(&self, plan: Plan) -> NodeSettings {
        let text = format!("name = '{}'\ndir = '{DIRECTORY}'", self.node);
        let parsed = NodeSettings::parse(&text, Path::new("node.toml"), &RunFlags::default());
        let mut settings = parsed.unwrap();
        let seed = |k| match self.names {
            Some(_) => {
                NodeAddress::parse(&format!("{}:{PEER_PORT}", host_name_of(Node(k)))).unwrap()
            }
            None => {
                NodeAddress::from_socket(SocketAddr::new(address_of(Node(k)), PEER_PORT)).unwrap()
            }
        };
        settings.peer.advertise = self.names.is_some().then(|| seed(self.node.0));
        settings.dir = DIRECTORY.into();
        settings.client.listen = SocketAddr::new(address_of(self.node), CLIENT_PORT);
        settings.peer.listen = SocketAddr::new(address_of(self.node), PEER_PORT);
        settings.cluster.seeds = (1..=plan.nodes)
            .filter(|other| plan.seeds.includes(self.node.0, *other, plan.nodes))
            .map(seed)
            .collect();
        let is_founder = self.node.0 <= plan.founders;
        if let Some(level) = self.older_level(plan) {
            settings.cluster.feature_level = u32::from(level.0);
        }
        settings.cluster.expect = if is_founder { u32::from(plan.founders) } else { 0 };
        set_timing(&mut settings.cluster, self.speed);
        settings.log = match plan.disks {
            Disks::Small => WHOLE_RETENTION,
            _ if plan.keeps_log => WHOLE_RETENTION,
            _ if plan.small_retention => SMALL_RETENTION,
            _ => MINUTE_RETENTION,
        };
        settings.node.workers = Some(plan.workers);
        settings.limits.journal_bytes = JOURNAL_BYTES;
        // A seed must not depend on the machine that runs it.
        settings.limits.memory_bytes = Some(2 << 30);
        settings.limits.state_bytes = plan.state_bytes;
        if plan.replica == Some(self.node) {
            settings.cluster.role = NodeRole::Replica;
        }
        if plan.local_branch {
            let branch = TopicPath::parse(LOCAL_BRANCH).unwrap();
            settings.replication.topics = ReplicatedTopics::all_but(vec![branch]);
        }
        (self.configure)(&mut settings.cluster);
        settings.warnings.clear();
        settings
    }

    /// The feature level of its version, if that is an older one.
    fn older_level(&self, plan: Plan) -> Option<FeatureLevel> {
        plan.older_level.filter(|_| self.node.0 <= plan.founders && self.life == 1)
    }

    /// A clock that is wrong by another time in each life of each machine.
    fn wrong_clock(&self, clock: Clock) -> Clock {
        let number = u64::from(self.life) * u64::from(NODES_MAX + 1) + u64::from(self.node.0);
        let off_ms = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) % (2 * WALL_OFF_MS);
        Clock::starting_at(clock.wall_ms() + off_ms - WALL_OFF_MS)
    }

    fn environment(
        &self,
        plan: Plan,
        replication: watch::Sender<Option<Replication>>,
    ) -> Environment {
        let certificates = certificates();
        let own = &certificates.nodes[usize::from(self.node.0) - 1];
        let node = SimulatedNode {
            identity: Identity::from_pem(&own.certificate, &own.key).unwrap(),
            authority: authority(),
            bootstrap: BootstrapSettings {
                admin_password: Some(ADMIN_PASSWORD.to_owned()),
                password_cost: cheap_password_cost(),
                anonymous: true,
            },
            request_entries: plan.request_entries,
            are_deadlines_short: plan.are_deadlines_short,
            replication,
        };
        let root = self.disk.clone();
        Environment {
            disk: match self.local_disk.clone() {
                Some(local) => Arc::new(Mounted { root, local }),
                None => Arc::new(root),
            },
            clock: self.clock,
            network: Network::Simulated(Box::new(node)),
            index: IndexLocation::Memory(self.index.clone()),
        }
    }
}
