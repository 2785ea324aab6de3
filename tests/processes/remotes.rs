//! Links to a remote server under load: the nodes of both clusters are killed while values are written.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, History, HistoryStart, Patience, Pending, ReadOptions, RemoteServer,
    Specification, Target, TopicPath, TopicType, Value,
};

use super::harness::{Cluster, wait};
use super::lone_node::{LoneNode, Running};

/// Topics of the source. Each number is written to the first and then to the second.
const TOPICS: [&str; 2] = ["a/1", "a/2"];
/// Their copies.
const COPIES: [&str; 2] = ["remote/paris/a/1", "remote/paris/a/2"];
/// Long enough for a node that starts again on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// Numbers that are written at once, and the pause after them.
const BURST: i64 = 10;
const PAUSE: Duration = Duration::from_millis(100);
/// How often the leader of a cluster is killed.
const LEADERS_KILLED: usize = 4;
/// Values that are copied between two kills.
const COPIED: i64 = 60;

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.expect("it happens in time")
}

fn patient() -> Patience {
    Patience { connect: PATIENCE, request: PATIENCE, ..Patience::default() }
}

async fn client(node: &Running) -> Client {
    node.client(patient()).await
}

/// Gives a node of the target, by its directory, the files that a link to the source needs.
fn give_credentials(node: &Path, source: &LoneNode) {
    let folder = node.join("remotes");
    fs::create_dir(&folder).unwrap();
    fs::copy(source.dir.join("tls/ca.pem"), folder.join("paris.pem")).unwrap();
    fs::write(folder.join("paris.password"), "secret").unwrap();
    fs::set_permissions(folder.join("paris.password"), Permissions::from_mode(0o600)).unwrap();
}

/// Adds the topics at the source, and waits until the target follows them.
async fn begin(writer: &Client, source: &Running, target: &Client) {
    let off = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    for topic in TOPICS {
        writer.add_topic(topic, &off).await.unwrap();
    }
    let remote = RemoteServer {
        name: "paris".to_owned(),
        addresses: vec![source.door("client")],
        selector: "?a/".to_owned(),
        branch: "remote/paris".to_owned(),
        principal: "admin".to_owned(),
        credentials: "paris".to_owned(),
    };
    assert_eq!(target.put_remote(remote).await, Ok(true));
    // Before that, a link begins with the present value.
    soon(async {
        while target.remotes().await.unwrap()[0].position.is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

/// From its next start on, a node listens for clients where it does now.
fn keep_address(dir: &Path, node: &Running) {
    let file = dir.join("node.toml");
    let text = fs::read_to_string(&file).unwrap();
    // The first address is that for clients.
    fs::write(&file, text.replacen("127.0.0.1:0", &node.door("client"), 1)).unwrap();
}

/// Kills a node: it hands nothing over and flushes nothing. Then starts it again.
fn kill(node: &LoneNode, mut running: Running) -> Running {
    running.assert_running();
    assert!(running.signal("-KILL"), "{}", running.log());
    assert!(!running.ends().success());
    node.start(&[]).serves()
}

/// Kills the node that leads the cluster, and so runs the link. Then waits until all nodes are there: the next kill must
/// not end the quorum.
fn kill_leader(cluster: &Cluster) {
    let leader = cluster.leader();
    let pid = || fs::read_to_string(cluster.dir.join(&leader).join("pid")).ok();
    let killed = pid();
    cluster.kill(&leader);
    let returned = wait(PATIENCE, || {
        let is_whole = || cluster.status().is_some_and(|status| status["quorum"]["live"] == 3);
        (pid() != killed && is_whole()).then_some(())
    });
    assert!(returned.is_some(), "{leader} did not come back\n{}", cluster.logs());
}

/// Sets the topics to 1, 2, 3 … until it is to end; the last number, when all have been acknowledged.
async fn write(client: Client, is_over: Arc<AtomicBool>) -> i64 {
    let topics = TOPICS.map(|topic| Target::Path(TopicPath::parse(topic).unwrap()));
    let (mut pending, mut last): (Vec<Pending>, i64) = (Vec::new(), 0);
    while !is_over.load(Ordering::Relaxed) {
        for _ in 0..BURST {
            last += 1;
            for topic in &topics {
                pending.push(client.update(topic, Value::Int64(last)).await.unwrap());
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    for one in pending {
        one.await.unwrap();
    }
    last
}

/// Waits until the copies have reached a number; the one that they have then.
async fn copied(client: &Client, number: i64) -> i64 {
    soon(async {
        loop {
            // An error while a node is gone. The last copy is set after the others.
            let copy = client.get(COPIES[1]).await.ok().flatten();
            match copy.as_ref().and_then(|copy| copy.as_value()) {
                Some(Value::Int64(found)) if found >= number => return found,
                _ => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    })
    .await
}

/// Every number that a copy has had, from a node's log.
async fn history(client: &Client, copy: &str) -> Vec<i64> {
    let (mut numbers, mut from) = (Vec::new(), None);
    loop {
        let history = History { path: copy.to_owned(), from, ..History::default() };
        let Ok(page) = client.history(history, ReadOptions::default()).await else {
            // The index is being built.
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        assert_eq!(page.purged_before, None);
        let number = |value: &[u8]| i64::from_le_bytes(value.try_into().unwrap());
        numbers.extend(page.values.iter().map(|one| number(one.value.as_deref().unwrap())));
        match page.next {
            Some(next) => from = Some(HistoryStart::Command(next)),
            None => return numbers,
        }
    }
}

/// Each copy has had every number up to the last one, once and in order, without a new start of the link.
async fn verify(client: &Client, last: i64) {
    copied(client, last).await;
    for copy in COPIES {
        let numbers = soon(history(client, copy)).await;
        assert_eq!(numbers, (1..=last).collect::<Vec<_>>(), "{copy}");
    }
    assert_eq!(client.remotes().await.unwrap()[0].resets, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_value_is_copied_once_while_both_nodes_are_killed() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [here, there] = dirs.each_ref().map(|dir| LoneNode::new(dir.path(), dir.path()));
    let (mut target, mut source) = (here.start(&[]).serves(), there.start(&[]).serves());
    keep_address(dirs[1].path(), &source);
    give_credentials(&here.dir, &there);
    let writer = client(&source).await;
    begin(&writer, &source, &client(&target).await).await;

    let is_over = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn(write(writer, Arc::clone(&is_over)));
    let mut newest = 0;
    for kills_source in [false, true, false, true] {
        newest = copied(&client(&target).await, newest + COPIED).await;
        match kills_source {
            true => source = kill(&there, source),
            false => target = kill(&here, target),
        }
    }
    let reader = client(&target).await;
    copied(&reader, newest + COPIED).await;
    is_over.store(true, Ordering::Relaxed);
    let last = soon(writing).await.unwrap();
    verify(&reader, last).await;
    drop(reader);
    target.stop();
    source.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_value_is_copied_once_while_the_leaders_of_the_target_are_killed() {
    let dir = tempfile::tempdir().unwrap();
    let target = Cluster::start(dir.path(), &[]);
    let there = LoneNode::new(dir.path(), dir.path());
    let source = there.start(&[]).serves();
    for node in ["n1", "n2", "n3"] {
        give_credentials(&target.dir.join(node), &there);
    }
    let config =
        ClientConfig::from_profile(target.dir.join("client.toml")).unwrap().renew_session(false);
    let reader = Client::connect(config.patience(patient())).await.unwrap();
    let writer = client(&source).await;
    begin(&writer, &source, &reader).await;

    let is_over = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn(write(writer, Arc::clone(&is_over)));
    for _ in 0..LEADERS_KILLED {
        // The link of the present leader copies.
        let now = copied(&reader, 1).await;
        copied(&reader, now + COPIED).await;
        kill_leader(&target);
    }
    is_over.store(true, Ordering::Relaxed);
    let last = soon(writing).await.unwrap();
    verify(&reader, last).await;
    reader.close().await;
    target.converge();
    // First the link, which would wait for the source.
    drop(target);
    source.stop();
}
