//! Replicas that feed replicas.

use std::fs;
use std::time::{Duration, Instant};

use quorate::client::{Client, Specification, TopicType};

use super::cluster::HostedCluster;
use super::load::Load;
use crate::harness::{say, wait};

const VALUE_BYTES: usize = 32 * 1024;

/// Starts the voters, and after them a replica for each of the `upstreams`.
fn tree(dir: &std::path::Path, voters: u8, upstreams: &[Option<u8>]) -> HostedCluster {
    let mut cluster = HostedCluster::start_first(dir, voters, voters + upstreams.len() as u8, "");
    for (node, upstream) in (voters + 1..).zip(upstreams) {
        let file = cluster.path(&format!("n{node}.toml"));
        let upstream = upstream.map(|it| format!("upstream = 'n{it}'\n")).unwrap_or_default();
        fs::write(&file, fs::read_to_string(&file).unwrap() + "role = 'replica'\n" + &upstream)
            .unwrap();
        cluster.run(node);
    }
    cluster.whole();
    cluster
}

/// Waits until all nodes have one state, and exactly these get the log from their upstreams.
fn are_fed(cluster: &HostedCluster, names: &[&str]) {
    let found = wait(Duration::from_secs(60), || {
        let status = cluster.status()?;
        let fed = status["nodes"].as_array()?.iter().filter(|node| node["fed"] == true);
        fed.map(|node| node["name"].as_str().unwrap()).eq(names.iter().copied()).then_some(())
    });
    assert!(found.is_some(), "{:#?}\n{}", cluster.status(), cluster.logs());
    cluster.whole();
}

#[test]
fn three_levels_have_no_gap_when_any_node_dies_or_any_link_is_cut() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = tree(dir.path(), 3, &[None, Some(4), Some(5)]);
    let mut updates = 0;
    // A new load for each fault, so that every level has a watcher.
    let mut under_load = |cluster: &mut HostedCluster,
                          fault: &dyn Fn(&mut HostedCluster, &Load)| {
        let load = Load::start(cluster, 6);
        fault(cluster, &load);
        are_fed(cluster, &["n5", "n6"]);
        load.proceeds(20);
        updates += load.finish();
    };
    let leader = cluster.leader();
    for node in [6, 5, 4, leader % 3 + 1, leader] {
        under_load(&mut cluster, &|cluster, load| {
            cluster.signal(node, "-KILL");
            cluster.ended(node);
            load.proceeds(50);
            keeps_up(cluster, if node == 6 { 5 } else { 6 });
            cluster.run(node);
        });
    }
    for (node, others, below) in
        [(6, &[5][..], 6), (5, &[4], 6), (4, &[1, 2, 3], 6), (6, &[1, 2, 3], 5)]
    {
        under_load(&mut cluster, &|cluster, _| {
            cluster.hosts.silence(node, others);
            others.iter().for_each(|other| cluster.hosts.silence(*other, &[node]));
            std::thread::sleep(Duration::from_millis(2_500));
            keeps_up(cluster, below);
            cluster.hosts.unsilence(node, others);
            others.iter().for_each(|other| cluster.hosts.unsilence(*other, &[node]));
        });
    }
    under_load(&mut cluster, &|cluster, _| {
        cluster.hosts.cut_off(&[4, 5, 6]);
        std::thread::sleep(Duration::from_secs(3));
        cluster.hosts.reconnect(&[4, 5, 6]);
    });
    say(&format!("{updates} updates were received on three levels of replicas"));
}

/// Waits until a node has applied what is committed now.
fn keeps_up(cluster: &HostedCluster, node: usize) {
    let mut goal = None;
    let reached = wait(Duration::from_secs(60), || {
        let status = cluster.status()?;
        let nodes = status["nodes"].as_array()?;
        let newest = nodes.iter().filter_map(|node| node["applied_index"].as_u64()).max()?;
        let goal = *goal.get_or_insert(newest);
        (nodes[node - 1]["applied_index"].as_u64()? >= goal).then_some(())
    });
    assert!(reached.is_some(), "n{node} is behind:\n{}", cluster.logs());
}

/// Writes 200 values from the host of the first node.
fn write_large_values(cluster: &HostedCluster) {
    let config = cluster.client_of(1);
    let writing = cluster.hosts.host(1).spawn(move || async {
        let client = Client::connect(config).await.unwrap();
        client.add_topic("large", Specification::plain(TopicType::String)).await.unwrap();
        for number in 0..200_u8 {
            client.set("large", &*format!("{number:VALUE_BYTES$}")).await.unwrap();
        }
    });
    writing.join().unwrap();
}

#[test]
fn a_replica_leaves_an_upstream_that_is_too_slow() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = tree(dir.path(), 1, &[None, Some(2)]);
    are_fed(&cluster, &["n3"]);
    // The values would take 50 s over this link.
    let narrow = "qdisc add dev eth0 root tbf rate 1mbit burst 16k latency 50ms".split(' ');
    let limited = cluster.hosts.host(2).command("tc").args(narrow).status().unwrap();
    assert!(limited.success(), "this test needs tc, and a kernel with the token bucket filter");
    let logged_bytes = cluster.log(3).len();
    write_large_values(&cluster);
    let since = Instant::now();
    keeps_up(&cluster, 3);
    let has_left = || cluster.log(3)[logged_bytes..].contains("Q-221").then_some(());
    assert!(wait(Duration::from_secs(30), has_left).is_some(), "{}", cluster.log(3));
    assert!(since.elapsed() < Duration::from_secs(30), "{}", cluster.logs());
}

#[test]
fn the_log_leaves_the_core_once() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = tree(dir.path(), 1, &[None, Some(2), Some(2), Some(3)]);
    are_fed(&cluster, &["n3", "n4", "n5"]);
    // On a busy machine the leader may step in for some seconds.
    let until = Instant::now() + Duration::from_secs(60);
    loop {
        let before = cluster.hosts.host(1).sent_bytes();
        write_large_values(&cluster);
        (3..=5).for_each(|node| keeps_up(&cluster, node));
        let copies =
            (cluster.hosts.host(1).sent_bytes() - before) as f64 / (200 * VALUE_BYTES) as f64;
        say(&format!("the leader has sent the values {copies:.2} times for four replicas"));
        if (1.0..1.5).contains(&copies) {
            break;
        }
        assert!(Instant::now() < until, "{}", cluster.logs());
    }
}

#[test]
fn replicas_with_wrong_upstreams_get_the_log_from_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = tree(dir.path(), 1, &[Some(3), Some(2), Some(9)]);
    Load::start(&cluster, 4).finish();
    are_fed(&cluster, &[]);
    for (node, reason) in [(2, "form a cycle"), (3, "form a cycle"), (4, "no such member")] {
        let logged =
            wait(Duration::from_secs(20), || cluster.log(node).contains(reason).then_some(()));
        assert!(logged.is_some(), "{}", cluster.log(node));
    }
}
