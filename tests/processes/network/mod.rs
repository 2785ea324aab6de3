//! Real nodes, each on a host of its own, whose networks fail under load.

mod certificates;
mod cluster;
mod edge;
mod hosts;
mod load;

use std::fs;
use std::io::Read as _;
use std::process::Stdio;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use quorate::client::{
    Client, ClientConfig, Fetch, Patience, ReadLevel, SessionlessReader, Specification, TopicType,
};

use serde_json::Value;

use self::cluster::HostedCluster;
use self::hosts::address;
use self::load::{Load, TOPIC};
use crate::harness::{Owned, Workload, is_full, say, wait};

/// How long a debug build on two busy cores may stop acknowledging while another leader is elected.
const GAP_MAX: Duration = Duration::from_secs(5);

#[test]
fn a_minority_that_is_cut_off_serves_nothing_and_the_majority_continues() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = HostedCluster::start(dir.path(), 5, "");
    let load = Load::start(&cluster, 5);
    let leader = cluster.leader();
    let minority = [leader, leader % 5 + 1];
    let (cut_off, is_cut_off) = mpsc::channel();
    let (connected, is_connected) = mpsc::channel();
    let time = Duration::from_secs(if is_full() { 60 } else { 6 });
    let config = cluster.client_of(leader);
    // On the leader's host: cut off together with it.
    let client = cluster.hosts.host(leader).spawn(move || async move {
        let patience = Patience { request: Duration::from_secs(1), ..config.patience };
        let client = Client::connect(config.clone().patience(patience)).await.unwrap();
        let topic = Specification::plain(TopicType::Int64);
        client.add_topic("cut/off", topic).await.unwrap();
        connected.send(()).unwrap();
        is_cut_off.recv().unwrap();
        is_refused_without_a_quorum(&client, config, time).await;
        client
    });
    is_connected.recv().unwrap();
    let since = Instant::now();
    cluster.hosts.cut_off(&minority);
    cut_off.send(()).unwrap();
    drop(client.join().unwrap());
    let gap = load.longest_gap(since);
    say(&format!("n{leader} led and was cut off for {time:?}: no update for {gap:?}"));
    assert!(gap < GAP_MAX, "{gap:?}\n{}", cluster.logs());
    cluster.hosts.reconnect(&minority);
    cluster.whole();
    say(&format!("{} updates were received by five watchers", load.finish()));
}

/// A client of a node without a quorum can write nothing, and read only what is marked as stale.
async fn is_refused_without_a_quorum(client: &Client, config: ClientConfig, time: Duration) {
    let end = Instant::now() + time;
    // The node may take this long to notice.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let fetch = Fetch { selector: TOPIC.to_owned(), values: Some(0), ..Fetch::default() };
    let reader = SessionlessReader::new(config).unwrap();
    let mut age = Duration::ZERO;
    while Instant::now() < end {
        client.set("cut/off", 1_i64).await.unwrap_err();
        for level in [ReadLevel::Linearizable, ReadLevel::Local] {
            client.fetch(fetch.clone(), level).await.unwrap_err();
        }
        let stale = reader.fetch(fetch.clone()).await.unwrap();
        assert!(stale.freshness.stale && stale.freshness.age > age, "{:?}", stale.freshness);
        assert_eq!(stale.topics.len(), 1);
        age = stale.freshness.age;
    }
}

/// Causes a fault and ends it; is given the leader and the two followers.
type Fault<'a> = &'a dyn Fn(u8, [u8; 2]);

#[test]
fn no_fault_of_the_network_loses_an_update() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = HostedCluster::start(dir.path(), 3, "");
    let load = Load::start(&cluster, 3);
    let pause = |tenths: u64| std::thread::sleep(Duration::from_millis(tenths * 100));
    let hosts = &cluster.hosts;
    let faults: [(&str, Fault<'_>); 6] = [
        ("the leader is cut off", &|leader, _| {
            hosts.cut_off(&[leader]);
            pause(20);
            hosts.reconnect(&[leader]);
        }),
        ("nothing that the leader sends arrives", &|leader, others| {
            hosts.silence(leader, &others);
            pause(20);
            hosts.unsilence(leader, &others);
        }),
        ("nothing arrives at a follower", &|leader, [follower, other]| {
            [leader, other].iter().for_each(|from| hosts.silence(*from, &[follower]));
            pause(20);
            [leader, other].iter().for_each(|from| hosts.unsilence(*from, &[follower]));
        }),
        ("the leader and a follower do not reach each other", &|leader, [follower, _]| {
            hosts.silence(leader, &[follower]);
            hosts.silence(follower, &[leader]);
            pause(20);
            hosts.unsilence(leader, &[follower]);
            hosts.unsilence(follower, &[leader]);
        }),
        ("a follower comes and goes", &|_, [follower, _]| {
            for _ in 0..5 {
                hosts.cut_off(&[follower]);
                pause(3);
                hosts.reconnect(&[follower]);
                pause(3);
            }
        }),
        ("the leader is suspended", &|leader, _| {
            cluster.signal(leader, "-STOP");
            pause(20);
            cluster.signal(leader, "-CONT");
        }),
    ];
    for (name, fault) in faults {
        let leader = cluster.leader();
        let since = Instant::now();
        fault(leader, [leader % 3 + 1, (leader + 1) % 3 + 1]);
        load.proceeds(20);
        let gap = load.longest_gap(since);
        say(&format!("{name}: no update for {gap:?}"));
        assert!(gap < GAP_MAX, "{name}: {gap:?}\n{}", cluster.logs());
        cluster.whole();
    }
    say(&format!("{} updates were received by three watchers", load.finish()));
}

#[test]
fn a_node_that_is_cut_off_exits_if_its_settings_say_so() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "on_quorum_loss = \"shutdown\"";
    let mut cluster = HostedCluster::start(dir.path(), 3, settings);
    let load = Load::start(&cluster, 3);
    let node = cluster.leader();
    cluster.hosts.cut_off(&[node]);
    assert_eq!(cluster.ended(node), Some(75), "{}", cluster.logs());
    load.proceeds(20);
    cluster.hosts.reconnect(&[node]);
    cluster.run(node);
    cluster.whole();
    load.finish();
}

/// One node becomes three, five and three again, while numbers and flights are written.
#[test]
fn a_cluster_grows_and_shrinks_under_load() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = HostedCluster::start_first(dir.path(), 1, 5, "");
    let load = Load::start(&cluster, 1);
    let workload = Workload::flights(dir.path(), 12_000);
    let rate = if is_full() { "4000" } else { "500" };
    let mut loading = cluster.command(&["topics", "load", "--json", "--rate", rate]);
    let loading = loading.arg(&workload.file).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut loading = Owned(loading.spawn().unwrap());
    let since = Instant::now();
    for (node, members) in [(2, 2), (3, 3), (4, 4), (5, 5)] {
        cluster.run(node);
        cluster.has_members(members);
    }
    let leader = cluster.leader();
    for (node, members) in [(leader, 4), (leader % 5 + 1, 3)] {
        let removed =
            cluster.command(&["cluster", "remove", &format!("n{node}")]).output().unwrap();
        assert!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
        assert_eq!(cluster.ended(node), Some(0), "{}", cluster.logs());
        cluster.has_members(members);
    }
    let gap = load.longest_gap(since);
    say(&format!("one node, three, five and three: no update for {gap:?}"));
    assert!(gap < GAP_MAX, "{gap:?}\n{}", cluster.logs());
    let mut text = String::new();
    loading.0.stdout.take().unwrap().read_to_string(&mut text).unwrap();
    assert!(loading.0.wait().unwrap().success(), "{text}\n{}", cluster.logs());
    say(&text);
    let report: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!(report["acknowledged"], workload.updates);
    say(&format!("{} updates were received by the watcher", load.finish()));
}

/// In some clusters a name exists only once its node is ready, which it is only once it has found the others.
#[test]
fn nodes_wait_until_their_names_can_be_resolved() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = HostedCluster::prepare(dir.path(), 3, 3, "");
    let names = cluster.path("names");
    fs::write(&names, "127.0.0.1 localhost\n").unwrap();
    cluster.hosts.read_names_from(&names);
    for node in 1..=3 {
        let by_name = "seeds = [\"n1.test:7401\", \"n2.test:7401\", \"n3.test:7401\"]";
        cluster.replace_seeds(node, by_name);
        cluster.run(node);
    }
    let waits = |node| cluster.log(node).contains("founders connected").then_some(());
    for node in 1..=3 {
        assert!(wait(Duration::from_secs(30), || waits(node)).is_some(), "{}", cluster.logs());
    }
    let line = |node| format!("{} n{node}.test\n", address(node));
    fs::write(&names, (1..=3).map(line).collect::<String>()).unwrap();
    cluster.whole();
}

/// Every node is restarted as soon as that is safe. Nobody takes one for dead, and no session ends.
#[test]
fn a_rolling_restart_costs_no_session_and_no_member() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "dead_member_timeout = \"60s\"";
    let mut cluster = HostedCluster::start(dir.path(), 3, settings);
    let load = Load::start(&cluster, 3);
    let since = Instant::now();
    for _ in 0..if is_full() { 5 } else { 1 } {
        for node in 1..=3 {
            let address = format!("http://{}:7402/safe-to-stop", address(node));
            let is_safe = || {
                let mut curl = cluster.hosts.clients.command("curl");
                let asked = curl.args(["-sf", &address]).stdout(Stdio::null()).status();
                asked.unwrap().success().then_some(())
            };
            assert!(wait(Duration::from_secs(30), is_safe).is_some(), "{}", cluster.logs());
            cluster.signal(node, "-TERM");
            assert_eq!(cluster.ended(node), Some(0), "{}", cluster.logs());
            cluster.run(node);
            cluster.whole();
        }
    }
    say(&format!("rolling restart: no update for {:?}", load.longest_gap(since)));
    say(&format!("{} updates were received by three watchers", load.finish()));
}

#[test]
fn nodes_find_each_other_by_multicast() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = HostedCluster::prepare(dir.path(), 3, 3, "");
    for node in 1..=3 {
        cluster.replace_seeds(node, "multicast = \"test\"");
        cluster.run(node);
    }
    cluster.whole();
}
