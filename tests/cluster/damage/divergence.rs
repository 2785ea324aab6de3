//! A node whose state differs from the others', planted through a snapshot with valid checksums and
//! wrong content.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::client::{Client, ClientConfig, Event, Patience, Value};
use quorate::domain::command::entry::{Payload, Proposal};
use quorate::domain::command::{AddTopic, Command, DetachSession, OpenSession};
use quorate::domain::id::{NodeId, Origin, SessionId, TopicId};
use quorate::domain::machine::Machine;
use quorate::domain::outcome::Outcome;
use quorate::domain::session::state::SessionState;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::replication::NodeState;
use quorate_storage::DiskOperation;
use quorate_storage::disk::{FaultyDisk, RealDisk};
use quorate_storage::snapshot::{Catalogue, SnapshotHead};

use super::snapshots;
use crate::clients::{Gateways, soon};
use crate::test_cluster::{PATIENCE, TestCluster, Writer, number, path, propose, until, update};

/// Entries between two comparisons.
const COMPARE_EVERY: u64 = 128;
/// A topic that exists only in the wrong state.
const PLANTED: &str = "planted";

/// Replaces the newest snapshot of a stopped node by one with an additional topic.
fn plant(dir: &Path) {
    let dir = dir.join("snapshots");
    let (catalogue, quarantined) = Catalogue::open(Arc::new(RealDisk), &dir, None).unwrap();
    assert!(quarantined.is_empty());
    let (reader, _) = catalogue.newest_verified().unwrap();
    let reader = reader.unwrap();
    let mut machine = Machine::from_records(reader.records().map(Result::unwrap)).unwrap();
    let session = SessionId(99);
    let open = Command::OpenSession(OpenSession {
        session,
        secret_hash: [1; 32],
        principal: String::new(),
        roles: Vec::new(),
        properties: BTreeMap::new(),
        reconnect_timeout_ms: 60_000,
        host: NodeId(1),
        incarnation: 1,
        seen: 0,
    });
    let specification = Specification::plain(TopicType::Int64);
    let add = Command::AddTopic(AddTopic { path: path(PLANTED), specification });
    for (sender, command) in [(SessionId::CLUSTER, open), (session, add)] {
        let mut origin = Origin { session: sender, request: 1, ..Origin::default() };
        if let Some(session) = machine.session(sender) {
            origin.epoch = session.epoch();
            origin.role_version = session.role_version();
        }
        let payload = Payload {
            log_time_ms: machine.log_time_ms(),
            wall_time_ms: 0,
            proposals: vec![Proposal { origin, command: command.encode() }],
        };
        machine.apply(reader.head().index, &payload);
    }
    assert!(machine.topic_at(&path(PLANTED)).is_some());
    let old = catalogue.newest().unwrap().id;
    let head = SnapshotHead { state_hash: machine.hash(), ..reader.head().clone() };
    catalogue.write(head, machine.to_records()).unwrap();
    std::fs::remove_file(dir.join(old.file_name())).unwrap();
}

/// Three nodes, one of them with a wrong state that is not detected yet.
struct Scenario {
    cluster: TestCluster,
    victim: String,
    /// The node of the writer, and the third node.
    home: String,
    other: String,
    writer: Writer,
    topic: TopicId,
    written: u64,
}

impl Scenario {
    async fn open() -> Self {
        let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
        cluster.timing.compare_entries = COMPARE_EVERY;
        cluster.start_all().await;
        let home = cluster.leader().await;
        let mut writer = Writer::open(cluster.node(&home), 7).await;
        let topic = writer.add_topic("kept").await;
        cluster.settle().await;
        let mut others = cluster.up.keys().filter(|node| **node != home).cloned();
        let (victim, other) = (others.next().unwrap(), others.next().unwrap());
        cluster.node(&victim).take_snapshot().await;
        let dir = cluster.dir_of(&victim);
        until("the snapshot is written", || !snapshots(&dir).is_empty()).await;
        cluster.stop(&victim).await;
        plant(&dir);
        cluster.disks.insert(victim.clone(), FaultyDisk::new(Arc::new(RealDisk)));
        cluster.start(&[&victim]).await;
        Self { cluster, victim, home, other, writer, topic, written: 0 }
    }

    async fn write(&mut self) {
        self.written += 1;
        let (outcome, _) = self.writer.ask(&update(self.topic, self.written)).await;
        assert_eq!(outcome, Outcome::Done);
    }

    async fn write_until(&mut self, entry: u64) {
        while self.cluster.node(&self.home).journal().applied_now() < entry {
            self.write().await;
        }
    }

    /// Writes until the wrong state is detected. The disk fails writes that a resync needs, until
    /// [`let_resync`](Self::let_resync).
    async fn quarantine(&mut self) {
        self.cluster.disks[&self.victim].refuse(DiskOperation::List, true);
        while !self.cluster.node(&self.victim).is_quarantined() {
            self.write().await;
        }
        let note = self.cluster.dir_of(&self.victim).join("quarantined");
        until("the quarantine is stored", || note.exists()).await;
    }

    fn let_resync(&self) {
        self.cluster.disks[&self.victim].refuse(DiskOperation::List, false);
    }

    fn state(&self) -> NodeState {
        *self.cluster.node(&self.victim).state().borrow()
    }

    /// Starts the victim, whose start does not complete before it is resynced.
    async fn start_victim(&mut self) {
        let running = self.cluster.try_start(&self.victim, self.cluster.dir_of(&self.victim)).await;
        self.cluster.up.insert(self.victim.clone(), running.unwrap());
    }

    /// The victim eventually reports that it waits for this member.
    async fn waits_for(&self, member: &str) {
        let waiting = &self.cluster.up[&self.victim].waiting;
        let mut reason = None;
        let saying = async {
            let end = format!(": {member}");
            while !reason.as_ref().is_some_and(|(reason, _): &(String, _)| reason.ends_with(&end)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
                reason = waiting.now(self.cluster.clock);
            }
        };
        let said = tokio::time::timeout(PATIENCE, saying).await;
        assert!(said.is_ok(), "it waits for {member} and says {reason:?}");
    }

    async fn resynced(&self) {
        until("it is resynced", || self.state() == NodeState::Ready).await;
        self.cluster.settle().await;
        let node = self.cluster.node(&self.victim);
        assert!(node.view().topic_at(&path(PLANTED)).is_none());
        assert_eq!(number(node, "kept"), Some(self.written));
        assert!(!self.cluster.dir_of(&self.victim).join("quarantined").exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_a_majority_does_not_share_is_quarantined_and_resynced() {
    Box::pin(quarantined_and_resynced(false)).await;
}

/// A leader also transfers leadership: it could order commands, but not answer them correctly.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_state_diverged_transfers_leadership_and_is_resynced() {
    Box::pin(quarantined_and_resynced(true)).await;
}

async fn lead_by(cluster: &TestCluster, successor: &str) {
    let node = cluster.node(successor);
    // To this one: two others could pass it to and fro for ever.
    while cluster.leader().await != successor {
        // On a busy machine the leader may have no contact with it for a moment.
        let _moved = node.hand_over(Some(node.member().id), PATIENCE).await;
    }
}

async fn quarantined_and_resynced(as_leader: bool) {
    let mut scenario = Scenario::open().await;
    if as_leader {
        lead_by(&scenario.cluster, &scenario.victim).await;
    }
    scenario.quarantine().await;
    if as_leader {
        let node = scenario.cluster.node(&scenario.victim).clone();
        until("it does not lead", || !node.is_leader()).await;
        // The others continue without it.
        scenario.write().await;
    }
    scenario.let_resync();
    scenario.resynced().await;
    // It holds the same state as the others, and so do its snapshots.
    let entry = scenario.cluster.settle().await;
    scenario.write_until(entry + COMPARE_EVERY + 20).await;
    scenario.resynced().await;
    // Commands go through it again, and as leader it expires sessions.
    let Scenario { mut cluster, victim, writer, topic, .. } = scenario;
    let mut its = Writer::open(cluster.node(&victim), 8).await;
    assert_eq!(its.ask(&update(topic, 1)).await.0, Outcome::Done);
    lead_by(&cluster, &victim).await;
    let brief = Writer::open_for(cluster.node(&victim), 9, 50).await;
    let left = Command::DetachSession(DetachSession { session: SessionId(9), epoch: 1 });
    propose(cluster.node(&victim), &left).await;
    until("the session expires", || cluster.node(&victim).view().session(SessionId(9)).is_none())
        .await;
    drop((writer, its, brief));
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.settle().await;
    cluster.stop_all().await;
}

/// It cannot be resynced for a while, and the others continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quarantined_node_detaches_its_sessions_and_gets_no_leadership() {
    let mut scenario = Scenario::open().await;
    let (victim, home) = (scenario.victim.clone(), scenario.home.clone());
    let session = SessionId(9);
    let guest = Writer::open_for(scenario.cluster.node(&victim), session.0, 60_000).await;
    scenario.quarantine().await;
    let left = Command::DetachSession(DetachSession { session, epoch: 1 });
    propose(scenario.cluster.node(&victim), &left).await;
    let node = scenario.cluster.node(&home).clone();
    until("the session is detached", || {
        matches!(node.view().session(session).unwrap().state(), SessionState::Detached { .. })
    })
    .await;
    for _ in 0..3 {
        lead_by(&scenario.cluster, &home).await;
        assert!(node.transfer_leadership(PATIENCE).await);
        // On a busy machine the former one may lead again.
        assert_ne!(scenario.cluster.leader().await, victim);
    }
    scenario.let_resync();
    scenario.resynced().await;
    drop((guest, scenario.writer));
    scenario.cluster.stop_all().await;
}

/// It starts from a snapshot of the wrong state, and no majority is up to correct it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quarantine_outlives_a_restart_until_a_majority_says_what_is_right() {
    let mut scenario = Scenario::open().await;
    scenario.quarantine().await;
    let (victim, other) = (scenario.victim.clone(), scenario.other.clone());
    scenario.cluster.stop(&victim).await;
    scenario.let_resync();
    scenario.cluster.stop(&other).await;
    scenario.start_victim().await;
    assert_eq!(scenario.state(), NodeState::Quarantined);
    scenario.waits_for(&other).await;
    // It votes, so the cluster continues; and it has not fetched a snapshot that it could not
    // verify.
    scenario.write().await;
    let files = std::fs::read_dir(scenario.cluster.dir_of(&victim).join("snapshots")).unwrap();
    assert_eq!(files.count(), 1, "the planted one alone");
    assert_eq!(scenario.state(), NodeState::Quarantined);
    scenario.cluster.start(&[&other]).await;
    scenario.resynced().await;
    drop(scenario.writer);
    scenario.cluster.stop_all().await;
}

/// The last entries are in two logs, and the node of the other one is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quarantined_node_with_the_longest_log_does_not_stop_the_cluster() {
    let mut scenario = Scenario::open().await;
    scenario.quarantine().await;
    let (victim, home, other) =
        (scenario.victim.clone(), scenario.home.clone(), scenario.other.clone());
    scenario.cluster.stop(&other).await;
    scenario.write().await;
    scenario.cluster.stop(&home).await;
    scenario.cluster.stop(&victim).await;
    scenario.let_resync();
    let starting = scenario.cluster.try_start(&other, scenario.cluster.dir_of(&other));
    let its = scenario.cluster.try_start(&victim, scenario.cluster.dir_of(&victim));
    let (others, its) = tokio::join!(starting, its);
    scenario.cluster.up.extend([(other.clone(), others.unwrap()), (victim.clone(), its.unwrap())]);
    let node = scenario.cluster.node(&other).clone();
    until("the other leads", || node.is_leader()).await;
    until("it serves", || *node.state().borrow() == NodeState::Ready).await;
    assert_eq!(number(&node, "kept"), Some(scenario.written));
    drop(node);
    scenario.waits_for(&home).await;
    scenario.cluster.start(&[&home]).await;
    scenario.resynced().await;
    drop(scenario.writer);
    scenario.cluster.stop_all().await;
}

/// A subscriber at the node has received wrong values: it moves to another node, and starts over
/// there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_leave_a_node_whose_state_is_found_wrong() {
    let mut scenario = Scenario::open().await;
    let gateways = Gateways::open(&scenario.cluster);
    let nodes = [&scenario.victim, &scenario.home, &scenario.other];
    let addresses = nodes.map(|node| gateways.by_node[node].local_address().to_string());
    // A busy machine must not make it leave the node.
    let patience = Patience {
        unanswered: 2 * PATIENCE,
        heartbeat: PATIENCE,
        dead: 2 * PATIENCE,
        attempt: PATIENCE,
        ..Patience::default()
    };
    let config = ClientConfig::new(addresses, gateways.authority.clone())
        .renew_session(false)
        .password("admin", "secret")
        .patience(patience);
    // It may not connect to the first address if another answers sooner.
    let connecting = async {
        loop {
            let client = Client::connect(config.clone()).await.unwrap();
            if *client.node() == *scenario.victim {
                break client;
            }
        }
    };
    let client = soon(connecting).await;
    let mut events = soon(client.subscribe("?.*//")).await.unwrap();
    let is_planted = |event: &Event| match event {
        Event::Subscribed { topic, .. } => topic.path.as_str() == PLANTED,
        _ => false,
    };
    while !is_planted(&soon(events.next()).await.unwrap()) {}
    scenario.quarantine().await;
    while !matches!(soon(events.next()).await.unwrap(), Event::Reset { .. }) {}
    let written = Value::Int64(77);
    soon(client.set(&path("kept"), written)).await.unwrap();
    loop {
        let event = soon(events.next()).await.unwrap();
        assert!(!is_planted(&event), "another node knows of no such topic");
        if let Event::Value { value: Some(value), .. } = event
            && value[..] == 77_i64.to_le_bytes()
        {
            break;
        }
    }
    assert_ne!(*client.node(), *scenario.victim);
    scenario.let_resync();
    until("it is resynced", || scenario.state() == NodeState::Ready).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_against_it_a_divergence_alarms_only() {
    let mut cluster = TestCluster::new(2, &["n1", "n2"]);
    cluster.timing.compare_entries = COMPARE_EVERY;
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let mut writer = Writer::open(cluster.node(&leader), 7).await;
    let topic = writer.add_topic("kept").await;
    writer.ask(&update(topic, 1)).await;
    let victim = cluster.follower().await;
    cluster.node(&victim).take_snapshot().await;
    let dir = cluster.dir_of(&victim);
    until("the snapshot is written", || !snapshots(&dir).is_empty()).await;
    drop(writer);
    cluster.stop(&victim).await;
    plant(&dir);
    cluster.start(&[&victim]).await;
    let leader = cluster.leader().await;
    let mut writer = Writer::open(cluster.node(&leader), 8).await;
    while cluster.node(&leader).journal().applied_now() < COMPARE_EVERY + 50 {
        writer.ask(&update(topic, 2)).await;
    }
    drop(writer);
    // Both have compared: the attempts end after a while, and neither is quarantined.
    let hashes = loop {
        let status = cluster.node("n1").status(PATIENCE).await;
        let hashes: Vec<_> = status.nodes.iter().filter_map(|node| node.state_hash).collect();
        if hashes.len() == 2 {
            break hashes;
        }
    };
    assert_ne!(hashes[0], hashes[1], "{hashes:?}");
    tokio::time::sleep(Duration::from_secs(1)).await;
    until("both serve", || {
        ["n1", "n2"].iter().all(|node| *cluster.node(node).state().borrow() == NodeState::Ready)
    })
    .await;
    cluster.stop_all().await;
}
