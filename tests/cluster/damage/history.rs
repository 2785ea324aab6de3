//! A majority that was restored to an older state and has continued from there: what the third
//! member knows to be committed is quarantined, never cut silently, and never mixed with later
//! entries.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::client::{Event, LockScope};
use quorate::domain::id::Index;
use quorate::replication::NodeState;
use quorate::supervisor::ExitCode;

use super::copies::copy;
use crate::clients::{Gateways, soon};
use crate::test_cluster::{PATIENCE, TestCluster, Writer, number, until, update};

/// Folders of committed entries that a node has quarantined.
fn quarantined(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).unwrap().flatten().map(|found| found.path());
    let is_quarantined = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        path.is_dir() && name.starts_with("committed.")
    };
    paths.filter(is_quarantined).collect()
}

fn segments_in(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).unwrap().flatten().map(|file| file.path()).collect()
}

/// The fencing token that the next holder of a lock gets at a node.
async fn fencing_token(cluster: &TestCluster, node: &str) -> Index {
    let gateways = Gateways::open(cluster);
    let client = gateways.client(&[node]).await;
    let token = soon(client.lock("l", LockScope::Session)).await.unwrap().sequence();
    client.close().await;
    for gateway in gateways.by_node.values() {
        gateway.stop(PATIENCE).await;
    }
    token
}

/// Starts a node whose committed entries the others lack. If they do not answer within a second, as on a busy machine, the
/// node finds the loss only while it runs. It exits then, and is started again, as a service manager would do.
async fn rejoin(cluster: &mut TestCluster, node: &str) {
    for _ in 0..5 {
        let running = cluster.try_start(node, cluster.dir_of(node)).await.unwrap();
        let exit = soon(async {
            tokio::select! {
                _ = running.node.started() => None,
                exit = running.supervisor.exit_requested() => Some(exit),
            }
        });
        let Some(exit) = exit.await else {
            cluster.up.insert(node.to_owned(), running);
            return;
        };
        assert_eq!(exit.code, ExitCode::POISONED, "{exit}");
        running.node.stop(Duration::ZERO).await;
        running.supervisor.stop(PATIENCE).await;
    }
    panic!("{node} exits at every start");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_entries_that_the_others_have_lost_are_quarantined() {
    let mut cluster = TestCluster::three().await;
    let mut writer = Writer::open(cluster.node("n1"), 7).await;
    let topic = writer.add_topic("t").await;
    writer.ask(&update(topic, 1)).await;
    cluster.settle().await;
    cluster.stop_all().await;
    let older = ["n2", "n3"]
        .map(|node| copy(&cluster.dir_of(node), cluster.dir_of(&format!("{node}-older"))));

    // Entries that only n1 will have.
    cluster.start_all().await;
    let mut writer = Writer::open(cluster.node("n1"), 8).await;
    for value in 2..=60 {
        writer.ask(&update(topic, value)).await;
    }
    let lost_token = fencing_token(&cluster, "n1").await;
    let last = cluster.settle().await;
    cluster.stop_all().await;

    for (node, older) in ["n2", "n3"].into_iter().zip(older) {
        std::fs::remove_dir_all(cluster.dir_of(node)).unwrap();
        copy(&older, cluster.dir_of(node));
    }
    // Otherwise it would refuse them as older states.
    for file in ["peers.a", "peers.b"] {
        std::fs::remove_file(cluster.dir_of("n1").join(file)).unwrap();
    }
    cluster.start(&["n2", "n3"]).await;
    let mut writer = Writer::open(cluster.node("n2"), 9).await;
    for value in 1_001..=1_010 {
        writer.ask(&update(topic, value)).await;
    }
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n2"]).await;
    let mut events = soon(client.subscribe(">t")).await.unwrap();
    let is_value = |event: &Event| matches!(event, Event::Value { .. });
    while !is_value(&soon(events.next()).await.unwrap()) {}
    let before = cluster.node("n2").lineage();
    rejoin(&mut cluster, "n1").await;
    cluster.settle().await;
    // Positions of the lost entries are invalid, and a client that continues from one starts over.
    let lineage = cluster.node("n1").lineage();
    assert_ne!(lineage, before);
    let begun = loop {
        if let Event::Reset { lineage, .. } = soon(events.next()).await.unwrap() {
            break lineage;
        }
    };
    assert_eq!(begun, lineage);
    while !is_value(&soon(events.next()).await.unwrap()) {}
    drop((events, client));
    for gateway in gateways.by_node.values() {
        gateway.stop(PATIENCE).await;
    }
    drop(gateways);
    let n1 = cluster.node("n1");
    until("n1 is ready", || *n1.state().borrow() == NodeState::Ready).await;
    assert_eq!(number(n1, "t"), Some(1_010));
    let token = fencing_token(&cluster, "n1").await;
    assert!(n1.view().applied() < lost_token.entry(), "the log has not passed the lost entries");
    assert!(token > lost_token, "{token} follows {lost_token}");
    let copies = quarantined(&cluster.dir_of("n1"));
    assert_eq!(copies.len(), 1, "{copies:?}");
    // The end of a session or a change of the leader may have added entries before the stop.
    let name = copies[0].file_name().unwrap().to_string_lossy();
    let until_entry: u64 = name.split(['-', '.']).nth(2).unwrap().parse().unwrap();
    assert!(until_entry >= last, "{name} ends before {last}");
    assert!(!segments_in(&copies[0]).is_empty(), "the lost entries are kept");
    // It counts for a quorum again, and its next start finds no error.
    cluster.stop("n3").await;
    writer.ask(&update(topic, 1_011)).await;
    cluster.start(&["n3"]).await;
    cluster.stop("n1").await;
    cluster.start(&["n1"]).await;
    cluster.settle().await;
    assert_eq!(number(cluster.node("n1"), "t"), Some(1_011));
    assert_eq!(cluster.node("n1").lineage(), lineage, "it is begun once");
    assert!(fencing_token(&cluster, "n1").await > token);
    assert_eq!(quarantined(&cluster.dir_of("n1")), copies);
    cluster.stop_all().await;
}
