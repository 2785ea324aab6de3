//! Cluster bootstrap over real connections, also from few seeds, and nodes that are refused.

use std::time::Duration;

use quorate::replication::StartError;
use quorate::supervisor::ExitCode;

use crate::test_cluster::{PATIENCE, TestCluster, Writer, number, until, update};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_form_a_cluster_and_commit_through_every_node() {
    let mut cluster = TestCluster::three().await;
    let members: Vec<_> = cluster.up.values().map(|up| up.node.member().clone()).collect();
    assert!(members.iter().all(|one| one.cluster == members[0].cluster));
    for (place, node) in ["n1", "n2", "n3"].into_iter().enumerate() {
        let mut writer = Writer::open(cluster.node(node), 100 + place as u64).await;
        let topic = writer.add_topic(node).await;
        writer.ask(&update(topic, 5)).await;
    }
    cluster.settle().await;
    for node in ["n1", "n2", "n3"] {
        for topic in ["n1", "n2", "n3"] {
            assert_eq!(number(cluster.node(node), topic), Some(5));
        }
    }
    let status = cluster.node("n2").status(PATIENCE).await;
    assert_eq!((status.voters, status.needed, status.live), (3, 2, 3));
    assert_eq!(status.cluster_id, members[0].cluster);
    let hashes: Vec<_> = status.nodes.iter().map(|node| node.state_hash.unwrap()).collect();
    assert!(status.hash_index.is_some() && hashes.iter().all(|hash| *hash == hashes[0]));
    assert_eq!(
        status.nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>(),
        ["n1", "n2", "n3"]
    );
    assert!(status.leader.is_some());
    let read = cluster.node(&cluster.follower().await).read_index(PATIENCE).await.unwrap();
    assert!(read >= status.hash_index.unwrap());
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_directory_does_not_replace_a_member() {
    let mut cluster = TestCluster::three().await;
    cluster.stop("n3").await;
    // Its name belongs to a member with another directory: it waits until that one is removed.
    let joining = cluster.try_start("n3", cluster.dir_of("other"));
    assert!(tokio::time::timeout(Duration::from_secs(3), joining).await.is_err());
    let machine = cluster.node("n1").view();
    assert_eq!(machine.configuration().members().len(), 3);
    cluster.stop_all().await;
}

/// Point 2 of the conformance list.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_2_a_second_node_of_a_name_is_refused_and_the_first_is_named() {
    let mut cluster = TestCluster::three().await;
    let first = cluster.node("n3").peer_address();
    let joining = cluster.try_start_elsewhere("n3", cluster.dir_of("other"));
    let joined = tokio::time::timeout(PATIENCE, Box::pin(joining)).await.expect("it ends");
    let error = joined.err().expect("it does not join");
    assert_eq!(error.exit_code(), ExitCode::WRONG_CLUSTER);
    assert!(error.to_string().contains(&format!("n3 at {first}")), "{error}");
    assert_eq!(cluster.up["n3"].supervisor.exit(), None);
    Writer::open(cluster.node("n3"), 7).await.add_topic("after").await;
    assert_eq!(cluster.node("n1").status(PATIENCE).await.live, 3);
    cluster.stop_all().await;
}

/// All nodes stop, one loses its disk, and that one starts first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_node_that_starts_first_creates_no_second_cluster() {
    let mut cluster = TestCluster::three().await;
    let before = cluster.node("n2").member().cluster;
    cluster.stop_all().await;
    std::fs::remove_dir_all(cluster.dir_of("n1")).unwrap();
    let starting = cluster.try_start("n1", cluster.dir_of("n1"));
    let others = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let starts = ["n2", "n3"].map(|node| cluster.try_start(node, cluster.dir_of(node)));
        let started = futures::future::join_all(starts).await;
        let nodes: Vec<_> = started.into_iter().map(Result::unwrap).collect();
        until("the two have a leader", || nodes[0].node.leader().is_some()).await;
        // The emptied one waits until its former self is removed.
        tokio::time::sleep(Duration::from_secs(2)).await;
        nodes
    };
    let nodes = tokio::select! {
        _ = starting => panic!("n1 has started as if it were another node"),
        nodes = others => nodes,
    };
    assert_eq!(nodes[0].node.member().cluster, before);
    for running in nodes {
        running.node.stop(Duration::from_millis(200)).await;
    }
}

/// A leader that starts again finds nothing to repair and nothing to send.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_restarts_without_new_entries_continues() {
    let mut cluster = TestCluster::three().await;
    for _ in 0..3 {
        let leader = cluster.leader().await;
        cluster.restart(&leader).await;
    }
    let leader = cluster.leader().await;
    Writer::open(cluster.node(&leader), 7).await.add_topic("after").await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_another_cluster_is_rejected_with_78() {
    let mut theirs = TestCluster::three().await;
    theirs.stop_all().await;
    let mut ours = TestCluster::three().await;
    ours.stop("n3").await;
    // With our authority and our seeds, but with the directory of another cluster.
    let other = ours.try_start("n3", theirs.dir_of("n3")).await.unwrap();
    let exit = tokio::time::timeout(PATIENCE, other.supervisor.exit_requested()).await.unwrap();
    assert_eq!(exit.code, ExitCode::WRONG_CLUSTER, "{exit}");
    other.node.stop(Duration::from_millis(100)).await;
    drop(other);
    assert!(ours.up.values().all(|up| up.supervisor.exit().is_none()));
    ours.start(&["n3"]).await;
    ours.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_under_another_name_is_refused() {
    let mut cluster = TestCluster::three().await;
    cluster.stop_all().await;
    let refused = cluster.try_start("n4", cluster.dir_of("n3")).await;
    let Err(error) = refused else { panic!("a node has taken another's directory") };
    assert!(matches!(error, StartError::AnothersDirectory { .. }), "{error}");
    assert!(error.to_string().contains("the directory of n3, not of n4"), "{error}");
    assert_eq!(error.exit_code(), ExitCode::WRONG_CLUSTER);
}

/// Forms a cluster whose nodes know only these seeds, then restarts each node in turn, and finally
/// starts all but the first again after a full stop.
async fn survives_any_death(seeds: [&[&str]; 3]) {
    let mut cluster = TestCluster::new(3, &NODES);
    for (node, seeds) in NODES.iter().zip(seeds) {
        let seeds = seeds.iter().map(|seed| (*seed).to_owned()).collect();
        cluster.seeds.insert((*node).to_owned(), seeds);
    }
    cluster.start_all().await;
    let status = cluster.node("n1").status(PATIENCE).await;
    assert_eq!((status.live, status.missing_links), (3, vec![]));
    for (round, victim) in NODES.into_iter().enumerate() {
        cluster.stop(victim).await;
        let host = if victim == "n1" { "n2" } else { "n1" };
        let mut writer = Writer::open(cluster.node(host), 100 + round as u64).await;
        let topic = writer.add_topic(victim).await;
        writer.ask(&update(topic, round as u64)).await;
        cluster.start(&[victim]).await;
    }
    cluster.settle().await;
    cluster.stop_all().await;
    // The node that all seeds point to stays down: addresses are remembered.
    cluster.start(&["n2", "n3"]).await;
    let mut writer = Writer::open(cluster.node("n2"), 200).await;
    let topic = writer.add_topic("late").await;
    writer.ask(&update(topic, 9)).await;
    until("n3 has it", || number(cluster.node("n3"), "late") == Some(9)).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_seed_for_all() {
    Box::pin(survives_any_death([&["n1"], &["n1"], &["n1"]])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ring_of_seeds() {
    Box::pin(survives_any_death([&["n2"], &["n3"], &["n1"]])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_of_seeds() {
    Box::pin(survives_any_death([&[], &["n1"], &["n2"]])).await;
}
