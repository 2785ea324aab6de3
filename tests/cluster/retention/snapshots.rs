//! Snapshots that an operator requests, and snapshots of a state that has shrunk.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use quorate::client::{Client, ErrorCode, Value};
use quorate::domain::topic::replicated::ReplicatedTopics;
use quorate::domain::topic::specification::TopicType;

use crate::clients::{Gateways, soon};
use crate::test_cluster::{TestCluster, path, until};

/// Their sum is enough for a removal to count as large.
const TOPICS: usize = 34;
const VALUE_BYTES: usize = 1_000_000;

/// The entries and sizes of the snapshots below a folder, oldest first.
fn snapshots(dir: &Path) -> Vec<(u64, u64)> {
    let files = std::fs::read_dir(dir.join("snapshots")).unwrap().flatten();
    let mut found: Vec<(u64, u64)> = files
        .filter_map(|file| {
            let name = file.file_name().into_string().ok()?;
            let (entry, _) = name.strip_suffix(".snapshot")?.split_once('-')?;
            Some((entry.parse().ok()?, file.metadata().ok()?.len()))
        })
        .collect();
    found.sort_unstable();
    found
}

/// Whether a start would load a small snapshot that includes the entry.
fn starts_after(dir: &Path, entry: u64) -> bool {
    snapshots(dir).last().is_some_and(|(last, bytes)| *last > entry && *bytes < 100_000)
}

/// Fills a branch and removes it. Returns the entry of the last value.
async fn fill_and_remove(client: &Client, branch: &str) -> u64 {
    let (value, mut entry) = (vec![7; VALUE_BYTES], 0);
    for number in 0..TOPICS {
        let topic = format!("{branch}/{number}");
        soon(client.add_topic(topic.as_str(), TopicType::Binary)).await.unwrap();
        let set = soon(client.set(topic.as_str(), Value::Binary(&value))).await.unwrap();
        entry = set.index.entry();
    }
    assert_eq!(soon(client.remove(&format!("?{branch}//"))).await.unwrap(), TOPICS as u64);
    entry
}

async fn one_with_a_local_log() -> TestCluster {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = ReplicatedTopics::all_but(vec![path("local")]);
    cluster.start_all().await;
    cluster.settle().await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_logs_take_a_snapshot_after_a_large_removal_or_else_at_the_stop() {
    let mut cluster = one_with_a_local_log().await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    let logs = [("shared", cluster.dir_of("n1")), ("local", cluster.dir_of("n1").join("local"))];
    for (branch, dir) in &logs {
        let entry = fill_and_remove(&client, branch).await;
        until("there is a snapshot without the topics", || starts_after(dir, entry)).await;
    }
    // So soon after the first one, only the stop takes another snapshot.
    let mut entries = Vec::new();
    for (branch, _) in &logs {
        entries.push(fill_and_remove(&client, branch).await);
    }
    soon(client.close()).await;
    gateways.by_node["n1"].stop(Duration::from_secs(5)).await;
    cluster.stop_all().await;
    for ((branch, dir), entry) in logs.iter().zip(entries) {
        assert!(starts_after(dir, entry), "{branch}: {:?} after {entry}", snapshots(dir));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_writes_a_snapshot_on_request_and_one_that_is_away_is_named() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    soon(client.add_topic("a", TopicType::Int64)).await.unwrap();
    let entry = soon(client.set("a", Value::Int64(1))).await.unwrap().index.entry();
    let members = soon(client.take_snapshots(None)).await.unwrap();
    assert_eq!(members.iter().map(|one| &*one.node).collect::<Vec<_>>(), ["n1", "n2", "n3"]);
    for member in members {
        let snapshot = member.snapshot.unwrap_or_else(|| panic!("{member:?}"));
        assert!(snapshot.is_new && snapshot.entry >= entry, "{member:?}");
        assert_eq!(snapshots(&cluster.dir_of(&member.node)), [(snapshot.entry, snapshot.bytes)]);
    }
    let refused = soon(client.take_snapshots(Some("n4"))).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::NoSuchMember));
    gateways.by_node["n3"].stop(Duration::from_secs(5)).await;
    cluster.stop("n3").await;
    let members = soon(client.take_snapshots(Some("n3"))).await.unwrap();
    let failures: Vec<_> = members.iter().map(|one| one.failure.as_ref().unwrap().code).collect();
    assert_eq!(failures, [ErrorCode::MemberUnreachable.number()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_requests_share_one_snapshot_until_something_changes() {
    let cluster = one_with_a_local_log().await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    let take = async |client: &Client| {
        let member = soon(client.take_snapshots(None)).await.unwrap().remove(0);
        (member.snapshot.unwrap(), member.local.unwrap())
    };
    for topic in ["shared", "local"] {
        soon(client.add_topic(topic, TopicType::Int64)).await.unwrap();
    }
    let (first, first_local) = join_all([(); 8].map(|()| take(&client))).await[0];
    // A node that has just started may add an entry between the requests.
    let written = snapshots(&cluster.dir_of("n1"));
    assert!(written.len() <= 2 && written.contains(&(first.entry, first.bytes)), "{written:?}");
    // A login is no change.
    soon(async { while take(&gateways.client(&["n1"]).await).await.0.is_new {} }).await;
    soon(client.set("local", Value::Int64(1))).await.unwrap();
    let (_, local) = take(&client).await;
    assert!(local.is_new && local.entry > first_local.entry, "{local:?}");
    soon(client.set("shared", Value::Int64(1))).await.unwrap();
    let (shared, local) = take(&client).await;
    assert!(shared.is_new && !local.is_new && shared.entry > first.entry, "{shared:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_large_snapshots_in_quick_succession_the_oldest_and_the_newest_two_stay() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    let mut entries = Vec::new();
    for round in 0..5_u8 {
        for topic in ["a", "b"] {
            if round == 0 {
                soon(client.add_topic(topic, TopicType::Binary)).await.unwrap();
            }
            let value = vec![round; VALUE_BYTES];
            soon(client.set(topic, Value::Binary(&value))).await.unwrap();
        }
        let member = soon(client.take_snapshots(None)).await.unwrap().remove(0);
        entries.push(member.snapshot.unwrap().entry);
    }
    let (dir, wanted) = (cluster.dir_of("n1"), [entries[0], entries[3], entries[4]]);
    let is_thinned = || snapshots(&dir).into_iter().map(|(entry, _)| entry).eq(wanted);
    until("the snapshots in between are removed", is_thinned).await;
}
