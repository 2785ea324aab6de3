//! Damage to a member's disk: torn ends, holes, a missing log, a copied directory.

mod copies;
mod divergence;
mod history;
mod index;
mod loss;
mod repair;
mod snapshot_repair;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate::domain::id::TopicId;
use quorate::domain::node::members::MemberRole;
use quorate::replication::StartError;
use quorate::supervisor::ExitCode;
use quorate_storage::disk::{Disk, RealDisk};
use quorate_storage::identity::IdentityFile;
use quorate_storage::inspect::{Severity, verify};
use quorate_storage::segment::HEADER_BYTES;
use quorate_storage::{Log, LogOptions, Tail};

use crate::test_cluster::{TestCluster, Writer, number, until, update};

fn disk() -> Arc<dyn Disk> {
    Arc::new(RealDisk)
}

/// The segments of a node's log, oldest first.
fn segments(dir: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(dir.join("log")).unwrap().flatten().map(|file| file.path());
    let mut files: Vec<PathBuf> =
        files.filter(|path| path.extension().is_some_and(|suffix| suffix == "seg")).collect();
    files.sort();
    files
}

/// The complete snapshots of a node.
fn snapshots(dir: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(dir.join("snapshots")).unwrap().flatten();
    files
        .map(|file| file.path())
        .filter(|path| path.to_string_lossy().ends_with(".snapshot"))
        .collect()
}

/// The active segment of a stopped node: the newest file of its log that holds records.
fn active_segment(log: &Path) -> PathBuf {
    let mut files: Vec<PathBuf> = std::fs::read_dir(log)
        .unwrap()
        .flatten()
        .map(|file| file.path())
        .filter(|path| path.is_file() && path.to_string_lossy().ends_with(".seg"))
        .collect();
    files.sort();
    files.pop().unwrap()
}

/// The end of the written part of a segment; only zeros follow.
fn written_end(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1
}

/// A byte of the payload of an entry in the second half of a segment: damage to marks can be
/// repaired without a peer.
fn in_an_entry(bytes: &[u8]) -> usize {
    let middle = written_end(bytes) / 2;
    let mut at = HEADER_BYTES;
    loop {
        let view = quorate_storage::record::decode(&bytes[at..]).unwrap().unwrap();
        if at > middle && view.kind.is_entry() && !view.payload.is_empty() {
            return at + view.disk_bytes() - view.payload.len();
        }
        at += view.disk_bytes();
    }
}

/// Leaves garbage after the end of the log. No sector is missing, so it may have been an acknowledged write.
pub(crate) fn tear(log: &Path) {
    let path = active_segment(log);
    let mut bytes = std::fs::read(&path).unwrap();
    let end = written_end(&bytes);
    bytes.resize(bytes.len().max(end + 64), 0);
    bytes[end..end + 64].fill(0xab);
    std::fs::write(&path, bytes).unwrap();
}

/// Flips one bit of a file in place: a process that has it open reads the change.
fn flip(path: &Path, place: impl FnOnce(&[u8]) -> usize) {
    use std::os::unix::fs::FileExt;
    let bytes = std::fs::read(path).unwrap();
    let at = place(&bytes);
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[bytes[at] ^ 0x10], at as u64).unwrap();
    file.sync_all().unwrap();
}

/// Opens the log of a stopped node, whose end is intact.
fn open_log(dir: &Path) -> Log {
    let (log, tail) = open_log_with_tail(dir);
    assert_eq!(tail, Tail::Proven);
    log
}

fn open_log_with_tail(dir: &Path) -> (Log, Tail) {
    let identity = IdentityFile::open(disk(), dir).unwrap().1.unwrap();
    let options = LogOptions::new(identity.cluster_id, identity.lineage);
    let (log, _writer, report) = Log::open(disk(), &dir.join("log"), options).unwrap();
    (log, report.tail)
}

/// The logs of all stopped nodes agree: they have one end, and so the same entries.
fn assert_one_history(cluster: &TestCluster, nodes: &[&str]) {
    let logs: Vec<Log> = nodes.iter().map(|node| open_log(&cluster.dir_of(node))).collect();
    let last = logs.iter().map(Log::next_index).min().unwrap() - 1;
    let chains: Vec<u64> = logs.iter().map(|log| log.chain_at(last).unwrap()).collect();
    assert!(chains.iter().all(|chain| *chain == chains[0]), "{chains:x?} at {last}");
    for node in nodes {
        let verification = verify(&disk(), &cluster.dir_of(node)).unwrap();
        let damage: Vec<_> = verification
            .findings
            .iter()
            .filter(|finding| finding.severity == Severity::Damage)
            .collect();
        assert!(damage.is_empty(), "{node}: {damage:?}");
    }
}

async fn three_with_a_value() -> (TestCluster, Writer, TopicId) {
    let cluster = TestCluster::three().await;
    let leader = cluster.leader().await;
    let mut writer = Writer::open(cluster.node(&leader), 7).await;
    let topic = writer.add_topic("kept").await;
    for value in 1..=20 {
        writer.ask(&update(topic, value)).await;
    }
    cluster.settle().await;
    (cluster, writer, topic)
}

/// Three nodes with small segments, and this many updates of one topic.
async fn three_with(updates: u64, change: impl FnOnce(&mut TestCluster)) -> (TestCluster, TopicId) {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.retention.segment_bytes = 4 << 10;
    change(&mut cluster);
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let mut writer = Writer::open(cluster.node(&leader), 7).await;
    let topic = writer.add_topic("kept").await;
    write(&mut writer, topic, 1..=updates).await;
    cluster.settle().await;
    (cluster, topic)
}

/// Sends updates with many in flight.
async fn write(writer: &mut Writer, topic: TopicId, values: std::ops::RangeInclusive<u64>) {
    for value in values {
        writer.send(&update(topic, value)).await;
        while writer.in_flight() > 4 {
            writer.receive().await;
        }
    }
    while writer.in_flight() > 0 {
        writer.receive().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_tail_catches_up_before_it_votes_again() {
    let (mut cluster, _writer, _topic) = three_with_a_value().await;
    let torn = cluster.follower().await;
    cluster.stop(&torn).await;
    tear(&cluster.dir_of(&torn).join("log"));
    cluster.start(&[&torn]).await;
    cluster.settle().await;
    assert_eq!(number(cluster.node(&torn), "kept"), Some(20));
    // It counts again: with one of the others down it completes the quorum.
    let away = cluster.follower().await;
    let away = if away == torn { cluster.leader().await } else { away };
    cluster.stop(&away).await;
    let rest: Vec<String> = cluster.up.keys().cloned().collect();
    let node = cluster.node(&rest[0]).clone();
    let mut its = Writer::open(&node, 9).await;
    its.add_topic("after").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_power_cut_torn_tails_form_a_quorum_again() {
    let (mut cluster, _writer, _topic) = three_with_a_value().await;
    cluster.stop_all().await;
    for node in ["n1", "n2", "n3"] {
        tear(&cluster.dir_of(node).join("log"));
    }
    cluster.start_all().await;
    cluster.settle().await;
    for node in ["n1", "n2", "n3"] {
        assert_eq!(number(cluster.node(node), "kept"), Some(20));
    }
    for node in ["n1", "n2", "n3"] {
        cluster.restart(node).await;
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_cuts_a_torn_tail_and_serves() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    let mut writer = Writer::open(cluster.node("n1"), 7).await;
    let topic = writer.add_topic("kept").await;
    writer.ask(&update(topic, 3)).await;
    cluster.stop_all().await;
    tear(&cluster.dir_of("n1").join("log"));
    cluster.start_all().await;
    assert_eq!(number(cluster.node("n1"), "kept"), Some(3));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_log_is_gone_joins_anew_and_one_without_identity_does_not_start() {
    let (mut cluster, _writer, _topic) = three_with_a_value().await;
    let before = cluster.node("n2").member().id;
    cluster.stop("n2").await;
    std::fs::remove_dir_all(cluster.dir_of("n2").join("log")).unwrap();
    cluster.start(&["n2"]).await;
    assert_ne!(cluster.node("n2").member().id, before, "an identifier is never used again");
    let roles = || {
        let machine = cluster.node("n1").view();
        let members = machine.configuration().members();
        (members.len(), members.named("n2").map(|(_, member)| member.role))
    };
    until("it votes again", || roles() == (3, Some(MemberRole::Voter))).await;
    cluster.settle().await;
    assert_eq!(number(cluster.node("n2"), "kept"), Some(20));

    cluster.stop("n3").await;
    for file in std::fs::read_dir(cluster.dir_of("n3")).unwrap().flatten() {
        if file.file_name().to_string_lossy().starts_with("identity") {
            std::fs::remove_file(file.path()).unwrap();
        }
    }
    let refused = cluster.try_start("n3", cluster.dir_of("n3")).await;
    let Err(error) = refused else { panic!("a member without its identity has started") };
    assert!(matches!(error, StartError::IdentityMissing { .. }), "{error}");
    assert_eq!(error.exit_code(), ExitCode::DAMAGED, "{error}");
    cluster.stop_all().await;
}

/// Two of three have lost their logs: joining anew needs a quorum of others, which there is not. What is left
/// stays in place: the logs may come back, as when a volume was not mounted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_set_aside_while_the_other_members_are_no_quorum() {
    let (mut cluster, _writer, _topic) = three_with_a_value().await;
    cluster.stop_all().await;
    for node in ["n2", "n3"] {
        std::fs::remove_dir_all(cluster.dir_of(node).join("log")).unwrap();
    }
    let time = Duration::from_secs(4);
    let intact = cluster.try_start("n1", cluster.dir_of("n1")).await.unwrap();
    let starts = ["n2", "n3"].map(|node| cluster.waits_at_start(node, time));
    assert_eq!(futures::future::join_all(starts).await, [true; 2]);
    cluster.up.insert("n1".to_owned(), intact);
    cluster.stop("n1").await;
    for node in ["n2", "n3"] {
        assert!(!cluster.dir_of(node).join("former-member-1").exists());
        assert!(
            cluster.dir_of(node).join("identity.a").exists()
                || cluster.dir_of(node).join("identity.b").exists()
        );
    }
}
