//! A cluster for tests: nodes in folders of a temporary directory, writers, waiting for conditions.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use quorate::clock::Clock;
use quorate::domain::command::{AddTopic, Command, OpenSession, Update};
use quorate::domain::id::{Index, NodeId, SessionId, TopicId};
use quorate::domain::machine::Answered;
use quorate::domain::node::address::NodeAddress;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::node::name::NodeName;
use quorate::domain::outcome::Outcome;
use quorate::domain::topic::path::TopicPath;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::domain::topic::value::TypedValue;
use quorate::gateway::session_rights;
use quorate::local::{LocalLog, LocalLogSettings};
use quorate::peer::{Authority, Identity};
use quorate::replica::{ProposeError, Retention, SessionProposer};
use quorate::replication::{
    BootstrapSettings, Formation, NodeState, PeerSettings, Replication, ReplicationSettings,
    StartError, Switches, Timing, Waiting,
};
use quorate::supervisor::Supervisor;
use quorate::transport::certificate::{Pem, make_ca, make_node};
use quorate_storage::disk::{FaultyDisk, RealDisk};
use quorate_storage::index::{IndexLocation, MemoryStore};
use quorate_test_support::ports::ReservedPort;
use tokio::runtime::{self, Runtime};
use tokio::sync::{mpsc, oneshot};

/// Time limit of a single request or step.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
/// Time limit of a start or a condition, which may need thousands of unoptimised commands on a busy machine.
const CONDITION_PATIENCE: Duration = Duration::from_secs(90);

/// A running node.
pub(crate) struct Running {
    pub(crate) node: Replication,
    pub(crate) supervisor: Supervisor,
    pub(crate) waiting: Waiting,
    /// If not all topics are replicated.
    pub(crate) local: Option<LocalLog>,
}

/// A cluster's folders, certificates and ports, and its running nodes.
pub(crate) struct TestCluster {
    dir: tempfile::TempDir,
    pub(crate) ca: Pem,
    ports: BTreeMap<String, ReservedPort>,
    expect: usize,
    /// Nodes that only join: as a replica or not.
    pub(crate) joining: BTreeMap<String, bool>,
    pub(crate) retention: Retention,
    pub(crate) timing: Timing,
    /// Index by sled in each node's folder, like the product; in memory otherwise.
    pub(crate) index_on_disk: bool,
    /// The index of every node, for a test that makes it fail.
    index_store: Option<MemoryStore>,
    /// Disks of nodes with a simulated one; the real one otherwise.
    pub(crate) disks: BTreeMap<String, FaultyDisk>,
    pub(crate) clock: Clock,
    /// The seeds in a node's settings; all nodes where there is no entry.
    pub(crate) seeds: BTreeMap<String, Vec<String>>,
    /// Of nodes that are pinned to a lower level.
    pub(crate) feature_levels: BTreeMap<String, FeatureLevel>,
    /// What is replicated.
    pub(crate) switches: Switches,
    pub(crate) up: BTreeMap<String, Running>,
}

pub(crate) fn name(text: &str) -> NodeName {
    NodeName::parse(text).unwrap()
}

/// With the timeouts of production, unoptimised nodes on a busy machine would replace a leader that is only slow.
fn patient_timing() -> Timing {
    Timing {
        election_min: Duration::from_millis(500),
        election_max: Duration::from_secs(1),
        quorum_timeout: Duration::from_secs(2),
        ..Timing::default()
    }
}

impl TestCluster {
    /// Folders and ports for these nodes; none is started.
    pub(crate) fn new(expect: usize, names: &[&str]) -> Self {
        let ports = names.iter().map(|name| ((*name).to_owned(), ReservedPort::take())).collect();
        Self {
            dir: tempfile::tempdir().unwrap(),
            ca: make_ca("test").unwrap(),
            ports,
            expect,
            joining: BTreeMap::new(),
            retention: Retention { segment_bytes: 1 << 20, ..Retention::default() },
            timing: patient_timing(),
            index_on_disk: false,
            index_store: None,
            disks: BTreeMap::new(),
            clock: Clock::system(),
            seeds: BTreeMap::new(),
            feature_levels: BTreeMap::new(),
            switches: Switches::default(),
            up: BTreeMap::new(),
        }
    }

    fn index_of(&self, dir: &Path) -> IndexLocation {
        if self.index_on_disk {
            IndexLocation::Folder(dir.join("index"))
        } else {
            IndexLocation::Memory(self.index_store.clone().unwrap_or_default())
        }
    }

    /// The index of the only node, in memory, so that it can be made to fail.
    pub(crate) fn index_in_memory(&mut self) -> MemoryStore {
        self.index_store.get_or_insert_with(MemoryStore::new).clone()
    }

    /// Three running nodes that have formed a cluster.
    pub(crate) async fn three() -> Self {
        let mut cluster = Self::new(3, &["n1", "n2", "n3"]);
        cluster.start_all().await;
        cluster
    }

    pub(crate) fn dir_of(&self, node: &str) -> PathBuf {
        self.dir.path().join(node)
    }

    fn address(&self, node: &str) -> SocketAddr {
        self.ports.get(node).map_or_else(|| ([127, 0, 0, 1], 0).into(), ReservedPort::address)
    }

    fn settings(&self, node: &str, dir: &Path) -> ReplicationSettings {
        let certificate = make_node(&self.ca, &name(node), &[]).unwrap();
        let seed = |name: &String| NodeAddress::from_socket(self.address(name)).unwrap();
        ReplicationSettings {
            name: name(node),
            dir: dir.to_owned(),
            disk: match self.disks.get(node) {
                Some(disk) => Arc::new(disk.clone()),
                None => Arc::new(RealDisk),
            },
            index: self.index_of(dir),
            feature_level: self.feature_levels.get(node).copied().unwrap_or(FeatureLevel::NEWEST),
            switches: self.switches.clone(),
            formation: match self.joining.get(node) {
                Some(replica) => Formation { expect: None, replica: *replica },
                None => Formation::of(self.expect),
            },
            peer: PeerSettings {
                listen: self.address(node),
                multicast: None,
                upstream: None,
                advertise: None,
                seeds: match self.seeds.get(node) {
                    Some(seeds) => seeds.iter().map(seed).collect(),
                    None => self.ports.keys().map(seed).collect(),
                },
                identity: Identity::from_pem(&certificate.certificate, &certificate.key).unwrap(),
                authority: Authority::from_pem(&self.ca.certificate).unwrap(),
            },
            timing: self.timing,
            retention: self.retention,
            bootstrap: BootstrapSettings {
                admin_password: Some("secret".to_owned()),
                anonymous: true,
                ..BootstrapSettings::default()
            },
            permits: quorate::replica::PERMITS,
            waiting: Waiting::default(),
        }
    }

    /// Starts a node in a folder; returns the result.
    pub(crate) async fn try_start(&self, node: &str, dir: PathBuf) -> Result<Running, StartError> {
        // The socket of a stopped node is closed by a separate task.
        let address = self.address(node);
        until(&format!("the port of {node} is free"), || UdpSocket::bind(address).is_ok()).await;
        self.run(node, self.settings(node, &dir)).await
    }

    /// As [`try_start`](Self::try_start), at another port, as on another machine.
    pub(crate) async fn try_start_elsewhere(
        &self,
        node: &str,
        dir: PathBuf,
    ) -> Result<Running, StartError> {
        let mut settings = self.settings(node, &dir);
        settings.peer.listen.set_port(0);
        self.run(node, settings).await
    }

    /// Whether a node is still starting after this time. It is stopped then.
    pub(crate) async fn waits_at_start(&self, node: &str, time: Duration) -> bool {
        let address = self.address(node);
        until("the port is free", || UdpSocket::bind(address).is_ok()).await;
        let supervisor = Supervisor::new(node.to_owned());
        let settings = self.settings(node, &self.dir_of(node));
        let starting = Replication::start(settings, &supervisor, self.clock);
        let is_waiting = tokio::time::timeout(time, starting).await.is_err();
        supervisor.stop(PATIENCE).await;
        is_waiting
    }

    async fn run(&self, node: &str, settings: ReplicationSettings) -> Result<Running, StartError> {
        let supervisor = Supervisor::new(node.to_owned());
        let waiting = settings.waiting.clone();
        let local = (!settings.switches.topics.is_all()).then(|| LocalLogSettings {
            dir: settings.dir.clone(),
            member: NodeId(0),
            disk: Arc::clone(&settings.disk),
            index: IndexLocation::Memory(MemoryStore::new()),
            replicated: settings.switches.topics.clone(),
            feature_level: settings.feature_level,
            retention: settings.retention,
            permits: settings.permits,
        });
        let node = Replication::start(settings, &supervisor, self.clock).await?;
        let local = match local {
            Some(settings) => {
                let settings = LocalLogSettings { member: node.member().id, ..settings };
                let opening =
                    LocalLog::open(settings, session_rights(&node), &supervisor, self.clock);
                let local = opening.await.unwrap();
                node.has_local_log(local.health().clone());
                Some(local)
            }
            None => None,
        };
        Ok(Running { node, supervisor, waiting, local })
    }

    /// Starts these nodes together and waits until each has started.
    pub(crate) async fn start(&mut self, nodes: &[&str]) {
        let starts = nodes.iter().map(|node| self.try_start(node, self.dir_of(node)));
        let started = tokio::time::timeout(CONDITION_PATIENCE, futures::future::join_all(starts));
        let started = started.await.expect("the nodes find each other");
        for (node, running) in nodes.iter().zip(started) {
            self.up.insert((*node).to_owned(), running.unwrap());
        }
        for node in nodes {
            let started =
                tokio::time::timeout(CONDITION_PATIENCE, self.up[*node].node.started()).await;
            started.unwrap_or_else(|_| panic!("{node} starts"));
        }
    }

    pub(crate) async fn start_all(&mut self) {
        let nodes: Vec<String> = self.ports.keys().cloned().collect();
        let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
        self.start(&nodes).await;
        // A node refuses sessions for a moment after its start, and not every client tries again. Some tests keep a node unready.
        for running in self.up.values() {
            let mut state = running.node.state();
            let ready = state.wait_for(|state| *state == NodeState::Ready);
            drop(tokio::time::timeout(Duration::from_secs(3), ready).await);
        }
    }

    /// Stops a node gracefully.
    pub(crate) async fn stop(&mut self, node: &str) {
        let running = self.up.remove(node).unwrap();
        if let Some(local) = &running.local {
            local.stop(PATIENCE).await;
        }
        running.node.stop(Duration::from_millis(200)).await;
        assert_eq!(running.supervisor.exit(), None, "{node} stopped gracefully");
    }

    /// Stops a node and starts it again in a separate runtime, so that it can be paused or ended as a whole.
    pub(crate) async fn restart_apart(&mut self, node: &str) -> Runtime {
        self.stop(node).await;
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let running = {
            let mut start = std::pin::pin!(self.try_start(node, self.dir_of(node)));
            let polled = std::future::poll_fn(|context| {
                // Tasks spawned under this guard run there.
                let _entered = runtime.enter();
                start.as_mut().poll(context)
            });
            polled.await.unwrap()
        };
        // A little later than it has started: until then it refuses sessions, and not every client tries again.
        let state = running.node.state();
        until(&format!("{node} is ready"), || *state.borrow() == NodeState::Ready).await;
        self.up.insert(node.to_owned(), running);
        runtime
    }

    /// Stops a node and starts it again: the others check its log again.
    pub(crate) async fn restart(&mut self, node: &str) {
        self.stop(node).await;
        self.start(&[node]).await;
        self.settle().await;
    }

    pub(crate) async fn stop_all(&mut self) {
        while let Some(node) = self.up.keys().next().cloned() {
            self.stop(&node).await;
        }
    }

    pub(crate) fn node(&self, node: &str) -> &Replication {
        &self.up[node].node
    }

    /// The leader's name, once all running nodes agree on it and it runs.
    pub(crate) async fn leader(&self) -> String {
        let mut leader = None;
        until("the nodes agree on a leader", || {
            let named: Vec<_> = self.up.values().map(|running| running.node.leader()).collect();
            leader = named[0].clone();
            named.iter().all(|one| *one == leader)
                && leader.as_ref().is_some_and(|name| self.up.contains_key(name.as_str()))
        })
        .await;
        leader.unwrap().as_str().to_owned()
    }

    /// A running node that does not lead.
    pub(crate) async fn follower(&self) -> String {
        let leader = self.leader().await;
        self.up.keys().find(|name| **name != leader).unwrap().clone()
    }

    /// Waits until all running nodes have applied the same entry, hold the same state there, and have
    /// its events in their journals, which come after the state.
    pub(crate) async fn settle(&self) -> u64 {
        let mut entry = 0;
        until("the nodes hold one state", || {
            let states: Vec<(u64, u64)> = self
                .up
                .values()
                .map(|running| running.node.view())
                .map(|machine| (machine.applied(), machine.hash()))
                .collect();
            entry = states[0].0;
            let applied_alike = states.iter().all(|(applied, _)| *applied == entry);
            if applied_alike {
                assert!(states.iter().all(|state| *state == states[0]), "hashes: {states:?}");
            }
            let events_of = |running: &Running| running.node.journal().applied_now() >= entry;
            applied_alike && self.up.values().all(events_of)
        })
        .await;
        entry
    }

    /// Waits until every running node has a snapshot of the last entry. None follows until more is written.
    pub(crate) async fn snapshot_all(&self) {
        let taken = async {
            loop {
                let newest = format!("{:020}-", self.settle().await);
                let has_newest = |node: &String| {
                    let files = std::fs::read_dir(self.dir_of(node).join("snapshots"));
                    let mut files = files.into_iter().flatten().flatten();
                    files.any(|file| {
                        let name = file.file_name().to_string_lossy().into_owned();
                        name.starts_with(&newest) && name.ends_with(".snapshot")
                    })
                };
                if self.up.keys().all(has_newest) {
                    return;
                }
                for running in self.up.values() {
                    running.node.take_snapshot().await;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(CONDITION_PATIENCE, taken)
            .await
            .expect("a snapshot of all that there is");
    }
}

/// Waits for a condition, up to [`CONDITION_PATIENCE`].
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(CONDITION_PATIENCE, waiting)
        .await
        .unwrap_or_else(|_| panic!("never: {what}"));
}

/// The node's log flushes nothing until the result is dropped, as on a slow disk: its writer waits in a completion.
pub(crate) async fn hold_flushes(node: &Replication) -> SyncSender<()> {
    let ((release, held), (begun, begins)) = (sync_channel(1), oneshot::channel());
    let wait = Box::new(move |_| {
        let _ = begun.send(());
        let _ = held.recv();
    });
    node.log().append(Vec::new(), wait).unwrap();
    tokio::time::timeout(PATIENCE, begins).await.expect("the writer takes it").unwrap();
    release
}

pub(crate) fn path(text: &str) -> TopicPath {
    TopicPath::parse(text).unwrap()
}

/// Proposes a command of the cluster itself, again as long as it is refused: a node may be without a quorum for a moment
/// after a leader has stopped.
pub(crate) async fn propose(node: &Replication, command: &Command) -> (Outcome, Index) {
    let proposing = async {
        loop {
            match node.propose(command, PATIENCE).await {
                Err(ProposeError::Refused(_)) => {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                answered => return answered.unwrap(),
            }
        }
    };
    tokio::time::timeout(PATIENCE, proposing).await.expect("the command is taken")
}

/// A session on one node that writes numbered commands.
pub(crate) struct Writer {
    proposer: SessionProposer,
    answers: mpsc::Receiver<Vec<Answered>>,
    next: u64,
    pub(crate) answered: Vec<Answered>,
}

impl Writer {
    /// Opens a session of this id.
    pub(crate) async fn open(node: &Replication, id: u64) -> Self {
        Self::open_for(node, id, 60_000).await
    }

    /// Opens a session that survives the loss of its host for this many milliseconds of log time.
    pub(crate) async fn open_for(node: &Replication, id: u64, reconnect_timeout_ms: u64) -> Self {
        let session = SessionId(id);
        let open = Command::OpenSession(OpenSession {
            roles: vec!["ADMINISTRATOR".to_owned()],
            reconnect_timeout_ms,
            ..OpenSession::plain(session, node.member().id, node.member().incarnation)
        });
        let (outcome, _) = propose(node, &open).await;
        let Outcome::Session { epoch, .. } = outcome else { panic!("{outcome:?}") };
        Self::attach(node, session, epoch, 1)
    }

    /// Continues a session at `next`.
    pub(crate) fn attach(node: &Replication, session: SessionId, epoch: u32, next: u64) -> Self {
        let role_version = node.view().session(session).unwrap().role_version();
        let (proposer, answers) = node.attach(session, epoch, role_version);
        Self { proposer, answers, next, answered: Vec::new() }
    }

    /// Sends one command; returns its number.
    pub(crate) async fn send(&mut self, command: &Command) -> u64 {
        let request = self.next;
        let answered_below = self.answered.last().map_or(1, |last| last.origin.request + 1);
        let bytes = command.encode();
        let sending = async {
            while self.proposer.submit(request, answered_below, bytes.clone()).is_err() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(PATIENCE, sending).await.expect("the command is taken");
        self.next += 1;
        request
    }

    /// Unanswered commands.
    pub(crate) fn in_flight(&self) -> usize {
        (self.next - 1) as usize - self.answered.len()
    }

    /// Receives one batch of answers, which must be the next ones in order.
    pub(crate) async fn receive(&mut self) {
        let batch = tokio::time::timeout(PATIENCE, self.answers.recv()).await;
        for answered in batch.expect("an answer comes").expect("the session is attached") {
            let expected = self.answered.last().map_or(1, |last| last.origin.request + 1);
            assert_eq!(answered.origin.request, expected, "answers come in order, each once");
            if let Some(last) = self.answered.last() {
                assert!(answered.index > last.index, "{answered:?} after {last:?}");
            }
            self.answered.push(answered);
        }
    }

    /// Sends one command and waits for its answer.
    pub(crate) async fn ask(&mut self, command: &Command) -> (Outcome, Index) {
        let request = self.send(command).await;
        while self.answered.last().is_none_or(|last| last.origin.request < request) {
            self.receive().await;
        }
        let last = self.answered.last().unwrap();
        (last.outcome.clone(), last.index)
    }

    /// Adds a topic of int64 values.
    pub(crate) async fn add_topic(&mut self, text: &str) -> TopicId {
        let specification = Specification::plain(TopicType::Int64);
        let (outcome, _) =
            self.ask(&Command::AddTopic(AddTopic { path: path(text), specification })).await;
        match outcome {
            Outcome::Topic { id, .. } => id,
            other => panic!("{other:?}"),
        }
    }
}

/// Sets a topic to a number.
pub(crate) fn update(topic: TopicId, number: u64) -> Command {
    let bytes = Some(Bytes::copy_from_slice(&number.to_be_bytes()));
    Command::Update(Update {
        topic,
        stream: None,
        value: TypedValue { value_type: TopicType::Int64, bytes },
    })
}

/// The value of a topic on a node.
pub(crate) fn number(node: &Replication, text: &str) -> Option<u64> {
    let machine = node.view();
    let value = machine.topic_at(&path(text))?.value()?.clone();
    Some(u64::from_be_bytes(value[..].try_into().ok()?))
}
