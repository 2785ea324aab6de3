//! Nodes of two versions in one cluster: the level rises when all have been upgraded, and a cluster below the served level waits.

use quorate::client::ErrorCode;
use quorate::domain::command::entry::Payload;
use quorate::domain::command::{Command, SetMemberRole};
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::node::members::MemberRole;
use quorate::domain::topic::specification::TopicType;
use quorate::replication::NodeState;
use quorate::supervisor::ExitCode;
use quorate_storage::RecordKind;

use super::{Gateways, soon};
use crate::test_cluster::{PATIENCE, TestCluster, Writer, path, propose, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_node_by_node_ends_with_the_new_feature_level() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.feature_levels.insert("n1".to_owned(), FeatureLevel::SERVED);
    cluster.start_all().await;
    let mut gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n2"]).await;
    soon(client.add_topic("a", TopicType::String)).await.unwrap();
    let again = async || soon(client.set("a", "one")).await;
    again().await.unwrap();
    assert_eq!(cluster.node("n2").view().configuration().feature_level(), FeatureLevel::SERVED);

    // A gateway holds its node's port.
    gateways.by_node.remove("n1").unwrap().stop(PATIENCE).await;
    cluster.feature_levels.clear();
    cluster.restart("n1").await;
    let level = || cluster.node("n2").view().configuration().feature_level();
    until("the cluster has the new level", || level() == FeatureLevel::NEWEST).await;
    again().await.unwrap();

    // The older version cannot read the log any more.
    cluster.stop("n1").await;
    cluster.feature_levels.insert("n1".to_owned(), FeatureLevel::SERVED);
    match cluster.try_start("n1", cluster.dir_of("n1")).await {
        Err(error) => assert_eq!(error.exit_code(), ExitCode::WRONG_CLUSTER, "{error}"),
        Ok(running) => {
            until("the node ends", || running.supervisor.exit().is_some()).await;
            let exit = running.supervisor.exit().unwrap();
            assert_eq!(exit.code, ExitCode::WRONG_CLUSTER, "{exit}");
            assert!(exit.reason.contains("start a newer version"), "{exit}");
        }
    }
    again().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_upgrade_check_names_a_missing_member() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.feature_levels.insert("n1".to_owned(), FeatureLevel::SERVED);
    cluster.start_all().await;
    let level = || cluster.node("n2").view().configuration().feature_level();
    until("the cluster has the older level", || level() == FeatureLevel::SERVED).await;
    let mut gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n2"]).await;
    let check = async |level| {
        let report: serde_json::Value =
            serde_json::from_str(&soon(client.upgrade_check(level)).await.unwrap()).unwrap();
        let findings = report["findings"].as_array().unwrap().iter();
        let found =
            findings.map(|it| format!("{} {}", it["kind"], it["examples"]).replace('"', ""));
        (report["safe"] == true, found.collect::<Vec<_>>())
    };
    assert_eq!(check(None).await, (true, vec![]));
    for unknown in [7, FeatureLevel::NEWEST.0 + 1] {
        let refused = soon(client.upgrade_check(Some(unknown))).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::FeatureLevel));
    }

    gateways.close("n3").await;
    cluster.stop("n3").await;
    assert_eq!(check(None).await, (false, vec!["member_unreachable [n3]".to_owned()]));
}

/// Two members of a cluster at level 7, which stores the topic `a`, run this version. The third is away.
async fn waiting_for_n3() -> TestCluster {
    let nodes = ["n1", "n2", "n3"];
    let mut cluster = TestCluster::new(3, &nodes);
    cluster.feature_levels = nodes.map(|node| (node.to_owned(), FeatureLevel(7))).into();
    cluster.start(&nodes).await;
    Writer::open_for(cluster.node("n1"), 7, 1).await.add_topic("a").await;
    cluster.stop_all().await;
    cluster.feature_levels.clear();
    cluster.start(&["n1", "n2"]).await;
    for node in ["n1", "n2"] {
        assert_eq!(
            cluster.node(node).awaited_level().unwrap(),
            "the rise from feature level 7 to 8: start n3 with this version, or, for a member that will not return, run \
             `quorate cluster remove n3`"
        );
        assert_eq!(*cluster.node(node).state().borrow(), NodeState::CatchingUp);
        assert_eq!(cluster.node(node).view().sessions().len(), 1, "no session expires meanwhile");
    }
    cluster
}

async fn serves_its_topic(cluster: &TestCluster) {
    let n1 = cluster.node("n1");
    until("n1 serves", || *n1.state().borrow() == NodeState::Ready).await;
    assert_eq!(n1.view().configuration().feature_level(), FeatureLevel::NEWEST);
    assert!(n1.view().topic_at(&path("a")).is_some());
    let gateways = Gateways::open(cluster);
    soon(gateways.client(&["n1"]).await.set("a", 1_i64)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_cluster_serves_when_its_last_member_has_started() {
    let mut cluster = Box::pin(waiting_for_n3()).await;
    let n1 = cluster.node("n1").clone();
    let (held_ms, held) = (n1.view().log_time_ms(), n1.view().applied());
    cluster.start(&["n3"]).await;
    serves_its_topic(&cluster).await;
    assert_eq!(held_ms, 0, "log time has not advanced below the served level");
    let rise = n1.log().read(held + 1..n1.log().next_index(), usize::MAX).unwrap();
    let rise = rise.into_iter().find(|it| it.kind == RecordKind::Commands).unwrap();
    assert_eq!(Payload::decode(rise.payload).unwrap().log_time_ms, 0, "the wait expires nothing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_cluster_serves_when_its_missing_member_is_removed() {
    let cluster = Box::pin(waiting_for_n3()).await;
    let node = cluster.node("n1").view().configuration().members().named("n3").unwrap().0;
    let remove = SetMemberRole { node, role: Some(MemberRole::Leaving), asked_by: None };
    propose(cluster.node("n1"), &Command::SetMemberRole(remove)).await;
    serves_its_topic(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_newest_level_from_its_bootstrap_on() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.start_all().await;
    let log = cluster.node("n1").log();
    let records = log.read(log.first_index()..log.next_index(), usize::MAX).unwrap();
    let payloads = records.into_iter().filter(|it| it.kind == RecordKind::Commands);
    let proposals = payloads.flat_map(|it| Payload::decode(it.payload).unwrap().proposals);
    let level = proposals
        .filter_map(|it| match Command::decode(it.command) {
            Ok(Command::BootstrapCluster(bootstrap)) => Some(bootstrap.feature_level),
            _ => None,
        })
        .next();
    assert_eq!(level, Some(FeatureLevel::NEWEST));
}
