//! Effects of a failing disk on a member, and on the cluster.

use std::time::Duration;

use quorate::domain::id::TopicId;
use quorate::domain::outcome::Outcome;
use quorate::replica::{ProposeError, Refusal};
use quorate::replication::{NodeState, NodeStatus, Role, TransferError};
use quorate::supervisor::ExitCode;
use quorate_storage::DiskOperation;
use quorate_storage::disk::{FaultyDisk, RealDisk};

use crate::test_cluster::{
    PATIENCE, TestCluster, Writer, hold_flushes, name, number, path, until, update,
};

/// Three nodes on disks that can be made to fail; a leader; a writer on a follower.
struct Scenario {
    cluster: TestCluster,
    leader: String,
    host: String,
    writer: Writer,
    topic: TopicId,
}

impl Scenario {
    async fn set() -> Self {
        let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
        for node in ["n1", "n2", "n3"] {
            let disk = FaultyDisk::new(std::sync::Arc::new(RealDisk));
            cluster.disks.insert(node.to_owned(), disk);
        }
        cluster.start_all().await;
        let leader = cluster.leader().await;
        let host = cluster.follower().await;
        let mut writer = Writer::open(cluster.node(&host), 7).await;
        let topic = writer.add_topic("kept").await;
        Self { cluster, leader, host, writer, topic }
    }

    async fn write(&mut self, numbers: std::ops::RangeInclusive<u64>) {
        for value in numbers {
            assert_eq!(self.writer.ask(&update(self.topic, value)).await.0, Outcome::Done);
        }
    }

    /// The follower that has no writer.
    fn third(&self) -> String {
        let mut nodes = self.cluster.up.keys();
        nodes.find(|node| **node != self.leader && **node != self.host).unwrap().clone()
    }

    async fn another_leads(&self) {
        let node = self.cluster.node(&self.host);
        let former = &self.leader;
        until("another leads", || node.leader().is_some_and(|name| name.as_str() != former)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_disk_is_read_only_transfers_leadership_and_recovers() {
    let mut scenario = Scenario::set().await;
    scenario.write(1..=20).await;
    let full = scenario.cluster.disks[&scenario.leader].clone();
    full.set_full(true);
    // It can still be acknowledged: two others have flushed it.
    scenario.write(21..=21).await;
    let node = scenario.cluster.node(&scenario.leader).clone();
    let mut state = node.state();
    let is_read_only = state.wait_for(|state| *state == NodeState::ReadOnly);
    tokio::time::timeout(PATIENCE, is_read_only).await.expect("it says so").unwrap();
    scenario.another_leads().await;
    // Writers at this node get the reason, and reads continue.
    let found = quorate::domain::command::Command::AddTopic(quorate::domain::command::AddTopic {
        path: path("refused"),
        specification: quorate::domain::topic::specification::Specification::plain(
            quorate::domain::topic::specification::TopicType::Int64,
        ),
    });
    let refused = node.propose(&found, PATIENCE).await;
    assert!(matches!(refused, Err(ProposeError::Refused(Refusal::DiskFull))), "{refused:?}");
    assert!(number(&node, "kept").is_some());
    // The cluster continues without it.
    scenario.write(22..=40).await;
    assert_eq!(*node.state().borrow(), NodeState::ReadOnly);
    // It cannot store that another node leads, and does not claim to lead itself.
    until("it leads no more", || !node.is_leader()).await;
    let status = node.status(PATIENCE).await;
    let leads =
        |node: &&NodeStatus| node.report.as_ref().is_some_and(|report| report.role == Role::Leader);
    let leaders: Vec<_> = status.nodes.iter().filter(leads).map(|node| node.name.clone()).collect();
    assert_eq!(leaders.len(), 1, "{status:?}");
    assert_eq!(status.leader.as_ref(), leaders.first());
    full.set_full(false);
    let is_ready = state.wait_for(|state| *state == NodeState::Ready);
    tokio::time::timeout(PATIENCE, is_ready).await.expect("it recovers").unwrap();
    scenario.write(41..=50).await;
    scenario.cluster.settle().await;
    for node in ["n1", "n2", "n3"] {
        assert_eq!(number(scenario.cluster.node(node), "kept"), Some(50), "{node}");
    }
    scenario.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_flush_fails_ends_with_70_and_nothing_is_lost() {
    let mut scenario = Scenario::set().await;
    scenario.write(1..=20).await;
    let log = scenario.cluster.dir_of(&scenario.leader).join("log");
    scenario.cluster.disks[&scenario.leader].fail_flush_in(&log, 3);
    scenario.write(21..=60).await;
    scenario.another_leads().await;
    let poisoned = scenario.cluster.up.remove(&scenario.leader).unwrap();
    let exit = tokio::time::timeout(PATIENCE, poisoned.supervisor.exit_requested()).await.unwrap();
    assert_eq!(exit.code, ExitCode::POISONED);
    assert!(exit.reason.contains("poisoned: sync of"), "{exit}");
    assert!(exit.reason.contains("os error 5"), "{exit}");
    poisoned.node.stop(Duration::from_millis(200)).await;
    drop(poisoned);
    // Its log is opened and verified again.
    scenario.cluster.start(&[&scenario.leader]).await;
    scenario.write(61..=70).await;
    scenario.cluster.settle().await;
    for node in ["n1", "n2", "n3"] {
        assert_eq!(number(scenario.cluster.node(node), "kept"), Some(70), "{node}");
    }
    scenario.cluster.stop_all().await;
}

/// A single node has no successor: it waits for space, and then answers what it had accepted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_waits_for_space_and_answers_then() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    let disk = FaultyDisk::new(std::sync::Arc::new(RealDisk));
    cluster.disks.insert("n1".to_owned(), disk.clone());
    cluster.start_all().await;
    let node = cluster.node("n1").clone();
    let mut writer = Writer::open(&node, 7).await;
    let topic = writer.add_topic("kept").await;
    writer.ask(&update(topic, 1)).await;
    disk.set_full(true);
    let request = writer.send(&update(topic, 2)).await;
    let mut state = node.state();
    let is_read_only = state.wait_for(|state| *state == NodeState::ReadOnly);
    tokio::time::timeout(PATIENCE, is_read_only).await.expect("it says so").unwrap();
    assert_eq!(writer.in_flight(), 1, "request {request} is not acknowledged");
    assert_eq!(number(&node, "kept"), Some(1));
    disk.set_full(false);
    writer.receive().await;
    assert_eq!(writer.in_flight(), 0);
    let is_ready = state.wait_for(|state| *state == NodeState::Ready);
    tokio::time::timeout(PATIENCE, is_ready).await.expect("it recovers").unwrap();
    drop((node, writer));
    cluster.stop_all().await;
    cluster.start_all().await;
    assert_eq!(number(cluster.node("n1"), "kept"), Some(2));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_finds_no_space_is_written_when_there_is_some() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    let disk = FaultyDisk::new(std::sync::Arc::new(RealDisk));
    cluster.disks.insert("n1".to_owned(), disk.clone());
    cluster.start_all().await;
    let mut writer = Writer::open(cluster.node("n1"), 7).await;
    let topic = writer.add_topic("kept").await;
    writer.ask(&update(topic, 1)).await;
    let snapshots = || {
        let files = std::fs::read_dir(cluster.dir_of("n1").join("snapshots")).unwrap().flatten();
        files.filter(|file| file.file_name().to_string_lossy().ends_with(".snapshot")).count()
    };
    disk.set_full(true);
    let opened = disk.calls(DiskOperation::Open);
    cluster.node("n1").take_snapshot().await;
    until("it was tried", || disk.calls(DiskOperation::Open) > opened).await;
    assert_eq!((snapshots(), cluster.up["n1"].supervisor.exit()), (0, None));
    disk.set_full(false);
    until("it is written", || snapshots() == 1).await;
    drop(writer);
    cluster.stop_all().await;
}

/// Its engine waits for the disk to store a vote; a stop does not wait for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_full_disk_can_be_stopped() {
    let mut scenario = Scenario::set().await;
    scenario.write(1..=5).await;
    let full = scenario.cluster.disks[&scenario.leader].clone();
    full.set_full(true);
    scenario.write(6..=6).await;
    scenario.another_leads().await;
    let running = scenario.cluster.up.remove(&scenario.leader).unwrap();
    let stop = running.node.stop(Duration::from_millis(200));
    tokio::time::timeout(PATIENCE, stop).await.expect("it ends");
    assert_eq!(running.supervisor.exit(), None, "a full disk is no fault of the node");
    drop(running);
    full.set_full(false);
    scenario.cluster.start(&[&scenario.leader]).await;
    scenario.write(7..=9).await;
    scenario.cluster.settle().await;
    assert_eq!(number(scenario.cluster.node(&scenario.leader), "kept"), Some(9));
    scenario.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_answer_heartbeats_while_they_wait_for_a_flush() {
    let mut scenario = Scenario::set().await;
    scenario.write(1..=1).await;
    let leader = scenario.cluster.node(&scenario.leader).clone();
    let term = leader.consensus_status().term;
    let held = [
        hold_flushes(scenario.cluster.node(&scenario.host)).await,
        hold_flushes(scenario.cluster.node(&scenario.third())).await,
    ];
    scenario.writer.send(&update(scenario.topic, 2)).await;
    let (mut quorum, time) = (leader.quorum(), 2 * scenario.cluster.timing.quorum_timeout);
    let is_lost = quorum.wait_for(|quorum| !quorum.is_quorate());
    assert!(tokio::time::timeout(time, is_lost).await.is_err(), "the leader has lost its quorum");
    assert_eq!(number(&leader, "kept"), Some(1), "such an answer acknowledges no entry");
    drop(held);
    scenario.write(3..=3).await;
    assert_eq!(leader.consensus_status().term, term);
    drop(leader);
    scenario.cluster.stop_all().await;
}

/// It could not be elected, and nothing is written from the transfer until an election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_transferred_to_a_member_until_it_has_caught_up() {
    let mut scenario = Scenario::set().await;
    let (leader, behind) = (scenario.cluster.node(&scenario.leader).clone(), scenario.third());
    let (term, id) = (leader.consensus_status().term, scenario.cluster.node(&behind).member().id);
    let held = hold_flushes(scenario.cluster.node(&behind)).await;
    scenario.write(1..=110).await;
    let refused = leader.hand_over(Some(id), Duration::from_secs(5)).await;
    assert_eq!(refused, Err(TransferError::Silent { successor: Some(name(&behind)) }));
    scenario.write(111..=111).await;
    assert_eq!(leader.consensus_status().term, term);
    drop(held);
    scenario.cluster.settle().await;
    let log = scenario.cluster.node(&behind).log();
    until("it has flushed everything", || log.durable() >= leader.log().durable()).await;
    assert_eq!(leader.hand_over(Some(id), PATIENCE).await, Ok(()));
    drop(leader);
    scenario.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_is_not_safe_while_another_voter_cannot_flush() {
    let mut scenario = Scenario::set().await;
    for running in scenario.cluster.up.values() {
        running.node.show_addresses("127.0.0.1:7400".parse().ok(), None, None);
    }
    let (host, third) = (scenario.cluster.node(&scenario.host).clone(), scenario.third());
    let says = |text: &str| host.stop_obstacle().is_some_and(|reason| reason.contains(text));
    until("it is safe", || host.is_safe_to_stop()).await;
    let disk = scenario.cluster.disks[&third].clone();
    disk.set_full(true);
    scenario.write(1..=1).await;
    until("the full disk counts", || says(&format!("{third} is read-only"))).await;
    disk.set_full(false);
    until("it is safe again", || host.is_safe_to_stop()).await;
    // The leader, because its state does not show it: the others acknowledge its entries.
    let leader = scenario.cluster.node(&scenario.leader).clone();
    let held = scenario.cluster.disks[&scenario.leader].hold_flush_in("log");
    scenario.writer.send(&update(scenario.topic, 2)).await;
    until("it stalls", || leader.disk_trouble().is_some()).await;
    until("the stalled flush counts", || says(&format!("; {} ", scenario.leader))).await;
    drop(held);
    until("it is safe at last", || host.is_safe_to_stop()).await;
    scenario.cluster.stop_all().await;
}
