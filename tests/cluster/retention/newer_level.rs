//! A node that was rolled back too late, and learns of the raised feature level from a snapshot.

use quorate::domain::node::feature_level::FeatureLevel;
use quorate::supervisor::ExitCode;

use super::fill;
use crate::test_cluster::{TestCluster, Writer, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_received_snapshot_of_a_higher_level_asks_for_a_newer_version() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.retention.segment_bytes = 1 << 20;
    cluster.retention.snapshot_every_bytes = 1 << 20;
    cluster.retention.retain_bytes = 0;
    cluster.feature_levels.insert("n1".to_owned(), FeatureLevel::SERVED);
    cluster.start_all().await;
    let level = |cluster: &TestCluster| cluster.node("n2").view().configuration().feature_level();
    until("all have reported their level", || level(&cluster) == FeatureLevel::SERVED).await;
    cluster.settle().await;
    let behind = cluster.node("n3").log().next_index();
    cluster.stop("n3").await;
    cluster.feature_levels.clear();
    cluster.restart("n1").await;
    until("the level has risen", || level(&cluster) == FeatureLevel::NEWEST).await;
    let leader = cluster.leader().await;
    fill(&mut Writer::open(cluster.node(&leader), 7).await, 100).await;
    let has_purged = |node: &&str| cluster.node(node).log().first_index() > behind + 1;
    until("both others have purged", || ["n1", "n2"].iter().all(has_purged)).await;

    cluster.feature_levels.insert("n3".to_owned(), FeatureLevel::SERVED);
    let running = cluster.try_start("n3", cluster.dir_of("n3")).await.unwrap();
    until("the node ends", || running.supervisor.exit().is_some()).await;
    let exit = running.supervisor.exit().unwrap();
    assert_eq!(exit.code, ExitCode::WRONG_CLUSTER, "{exit}");
    assert!(exit.reason.contains("the snapshot from the cluster"), "{exit}");
}
