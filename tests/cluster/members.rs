//! Members that come and go.

use std::time::Duration;

use futures::future::join;
use quorate::client::ErrorCode;
use quorate::domain::command::{AddMember, Command, NodeStarted, SetMemberRole};
use quorate::domain::id::NodeId;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::node::members::MemberRole;
use quorate::domain::outcome::Outcome;
use quorate::replication::{NodeState, TransferError};
use quorate::supervisor::ExitCode;

use crate::clients::{Gateways, pause, soon};
use crate::test_cluster::{
    PATIENCE, TestCluster, Writer, hold_flushes, name, number, propose, until, update,
};

/// A cluster of `founders`; `others` are to join it.
async fn cluster_of(founders: &[&str], others: &[&str]) -> TestCluster {
    let all: Vec<&str> = founders.iter().chain(others).copied().collect();
    let mut cluster = TestCluster::new(founders.len(), &all);
    for node in others {
        cluster.joining.insert((*node).to_owned(), false);
    }
    cluster.start(founders).await;
    cluster
}

/// The role of a member as a node has it.
fn role(cluster: &TestCluster, on: &str, member: &str) -> Option<MemberRole> {
    let machine = cluster.node(on).view();
    machine.configuration().members().named(member).map(|(_, member)| member.role)
}

async fn has_role(cluster: &TestCluster, on: &str, member: &str, expected: Option<MemberRole>) {
    until(&format!("{member} is {expected:?}"), || role(cluster, on, member) == expected).await;
}

async fn remove(cluster: &TestCluster, on: &str, member: &str) {
    let machine = cluster.node(on).view();
    let node: NodeId = machine.configuration().members().named(member).unwrap().0;
    let role = Some(MemberRole::Leaving);
    let leave = Command::SetMemberRole(SetMemberRole { node, role, asked_by: None });
    let (outcome, _) = propose(cluster.node(on), &leave).await;
    assert_eq!(outcome, Outcome::Done);
}

/// Removes a member and waits until its process has been asked to end.
async fn remove_live(cluster: &mut TestCluster, on: &str, member: &str) {
    remove(cluster, on, member).await;
    let removed = cluster.up.remove(member).unwrap();
    let exit = tokio::time::timeout(PATIENCE, removed.supervisor.exit_requested()).await.unwrap();
    assert_eq!(exit.code, ExitCode::DONE, "{exit}");
    removed.node.stop(Duration::from_millis(200)).await;
    has_role(cluster, on, member, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_from_one_to_three_and_shrinks_to_one_under_writes() {
    let mut cluster = cluster_of(&["n1"], &["n2", "n3"]).await;
    let mut writer = Writer::open(cluster.node("n1"), 7).await;
    let topic = writer.add_topic("counter").await;
    let mut value = 0;
    for node in ["n2", "n3"] {
        cluster.start(&[node]).await;
        while role(&cluster, "n1", node) != Some(MemberRole::Voter) {
            value += 1;
            writer.ask(&update(topic, value)).await;
        }
    }
    cluster.settle().await;
    let status = cluster.node("n3").status(PATIENCE).await;
    assert_eq!((status.voters, status.needed, status.live), (3, 2, 3));
    assert_eq!(status.missing_links, vec![]);
    // Any of the three may die now.
    let other = if cluster.leader().await == "n2" { "n3" } else { "n2" };
    cluster.stop(other).await;
    value += 1;
    writer.ask(&update(topic, value)).await;
    cluster.start(&[other]).await;
    for node in ["n3", "n2"] {
        remove_live(&mut cluster, "n1", node).await;
        value += 1;
        writer.ask(&update(topic, value)).await;
    }
    assert_eq!(cluster.node("n1").status(PATIENCE).await.voters, 1);
    assert!(writer.answered.iter().all(|one| !matches!(one.outcome, Outcome::Rejected(_))));
    cluster.restart("n1").await;
    assert_eq!(number(cluster.node("n1"), "counter"), Some(value));
    cluster.stop_all().await;
}

/// A node that is to join is there before the cluster, under the lowest name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founders_do_not_count_a_node_that_joins() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3", "n4"]);
    cluster.joining.insert("n1".to_owned(), false);
    cluster.start(&["n1", "n2", "n3", "n4"]).await;
    has_role(&cluster, "n2", "n1", Some(MemberRole::Voter)).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_leaves_hands_over_first() {
    let mut cluster = cluster_of(&["n1", "n2", "n3"], &[]).await;
    let leader = cluster.leader().await;
    let other = cluster.follower().await;
    remove_live(&mut cluster, &other, &leader).await;
    let mut writer = Writer::open(cluster.node(&other), 7).await;
    writer.add_topic("after").await;
    assert_eq!(cluster.node(&other).status(PATIENCE).await.voters, 2);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_that_returns_joins_anew() {
    let mut cluster = cluster_of(&["n1", "n2", "n3"], &[]).await;
    let before = cluster.node("n3").member().id;
    cluster.stop("n3").await;
    // Removed while it is away: it has to learn it.
    remove(&cluster, "n1", "n3").await;
    // A member that still lists it would admit it, and the refusal would then end its run. The list by which a member admits
    // peers follows the applied state a moment later, and the status shows that list.
    for member in ["n1", "n2"] {
        let has_forgotten = async {
            while cluster.node(member).status(PATIENCE).await.nodes.len() > 2 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        soon(Box::pin(has_forgotten)).await;
    }
    let mut writer = Writer::open(cluster.node("n1"), 7).await;
    let topic = writer.add_topic("meanwhile").await;
    writer.ask(&update(topic, 5)).await;
    cluster.start(&["n3"]).await;
    has_role(&cluster, "n1", "n3", Some(MemberRole::Voter)).await;
    assert_ne!(cluster.node("n3").member().id, before, "identifiers are never used again");
    cluster.settle().await;
    assert_eq!(number(cluster.node("n3"), "meanwhile"), Some(5));
    let aside = cluster.dir_of("n3").join("former-member-1/log");
    assert!(std::fs::read_dir(aside).unwrap().count() > 0, "its former log is kept");
    cluster.stop_all().await;
}

/// A disk is replaced: the node starts with an empty directory, and waits until its former self is
/// removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_new_disk_is_replaced() {
    let mut cluster = cluster_of(&["n1", "n2", "n3"], &[]).await;
    cluster.stop("n3").await;
    std::fs::remove_dir_all(cluster.dir_of("n3")).unwrap();
    let joining = async {
        // It asks for its name from now on.
        tokio::time::sleep(Duration::from_millis(500)).await;
        remove(&cluster, "n1", "n3").await;
    };
    let starting = cluster.try_start("n3", cluster.dir_of("n3"));
    let both = Box::pin(async { tokio::join!(starting, joining) });
    let (started, ()) = tokio::time::timeout(PATIENCE, both).await.unwrap();
    cluster.up.insert("n3".to_owned(), started.unwrap());
    has_role(&cluster, "n1", "n3", Some(MemberRole::Voter)).await;
    cluster.settle().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_receives_everything_and_never_votes() {
    let mut cluster = cluster_of(&["n1"], &["n2"]).await;
    cluster.joining.insert("n2".to_owned(), true);
    cluster.start(&["n2"]).await;
    let mut writer = Writer::open(cluster.node("n2"), 7).await;
    let topic = writer.add_topic("through-the-replica").await;
    writer.ask(&update(topic, 3)).await;
    cluster.settle().await;
    assert_eq!(number(cluster.node("n2"), "through-the-replica"), Some(3));
    assert_eq!(role(&cluster, "n1", "n2"), Some(MemberRole::Replica));
    assert_eq!(cluster.node("n1").status(PATIENCE).await.voters, 1);
    // The voter needs it for nothing.
    cluster.stop("n2").await;
    let mut writer = Writer::open(cluster.node("n1"), 8).await;
    writer.add_topic("alone").await;
    cluster.start(&["n2"]).await;
    cluster.settle().await;
    cluster.stop_all().await;
}

/// A member was down while others joined, and finds a leader that it has never heard of.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_learns_of_those_that_joined_while_it_was_away() {
    let mut cluster = cluster_of(&["n1", "n2", "n3"], &["n4", "n5"]).await;
    cluster.stop("n3").await;
    for node in ["n4", "n5"] {
        cluster.start(&[node]).await;
        has_role(&cluster, "n1", node, Some(MemberRole::Voter)).await;
    }
    for node in ["n1", "n2"] {
        remove_live(&mut cluster, "n4", node).await;
    }
    let mut writer = Writer::open(cluster.node("n5"), 7).await;
    let topic = writer.add_topic("unknown").await;
    writer.ask(&update(topic, 9)).await;
    cluster.start(&["n3"]).await;
    until("it has caught up", || number(cluster.node("n3"), "unknown") == Some(9)).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_members_are_removed_down_to_three_voters_if_the_operator_allows_it() {
    let mut cluster = TestCluster::new(5, &["n1", "n2", "n3", "n4", "n5"]);
    cluster.timing.dead_member_timeout = Some(Duration::from_secs(1));
    cluster.start_all().await;
    for node in ["n5", "n4"] {
        cluster.stop(node).await;
        has_role(&cluster, "n1", node, None).await;
    }
    assert_eq!(cluster.node("n1").status(PATIENCE).await.voters, 3);
    cluster.stop("n3").await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(
        role(&cluster, "n1", "n3"),
        Some(MemberRole::Voter),
        "two are no quorum without one"
    );
    cluster.start(&["n3", "n4"]).await;
    has_role(&cluster, "n1", "n4", Some(MemberRole::Voter)).await;
    cluster.stop_all().await;
}

/// Waits until clients are served by all of these nodes.
async fn serve(cluster: &TestCluster, nodes: &[&str]) {
    let is_ready = |node: &&str| *cluster.node(node).state().borrow() == NodeState::Ready;
    until("the nodes serve", || nodes.iter().all(is_ready)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_member_takes_the_request_to_drain_one() {
    let cluster = TestCluster::three().await;
    serve(&cluster, &["n1", "n2", "n3"]).await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    for node in ["n2", "n1"] {
        soon(client.drain_member(node)).await.unwrap();
        soon(gateways.by_node[node].drain_requested()).await;
    }
    // The others still serve the clients that they hand over.
    let refused = soon(client.drain_member("n3")).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::MemberNeeded));
    let refused = soon(client.drain_member("n4")).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::NoSuchMember));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_operators_do_not_drain_the_last_two_nodes_at_once() {
    let cluster = cluster_of(&["n1", "n2"], &[]).await;
    serve(&cluster, &["n1", "n2"]).await;
    let gateways = Gateways::open(&cluster);
    let (one, other) = (gateways.client(&["n1"]).await, gateways.client(&["n2"]).await);
    let drained = soon(join(one.drain_member("n1"), other.drain_member("n2"))).await;
    assert!(!matches!(drained, (Ok(()), Ok(()))), "{drained:?}");
    // Without the other operator it succeeds, unless it has.
    let again = soon(one.drain_member("n1")).await;
    assert_eq!(again.is_ok(), drained.1.is_err(), "{drained:?}, {again:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_that_serves_clients_is_not_drained() {
    let cluster = cluster_of(&["n1"], &[]).await;
    serve(&cluster, &["n1"]).await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    let refused = soon(client.drain_member("n1")).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::MemberNeeded));
}

/// The process of a healthy node stands still until the others have removed it: `quorate run` starts it again then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_removed_for_its_silence_is_to_start_again_and_joins_anew() {
    let names = ["n1", "n2", "n3", "n4"];
    let mut cluster = TestCluster::new(4, &names);
    cluster.timing.dead_member_timeout = Some(Duration::from_secs(1));
    cluster.start_all().await;
    if cluster.leader().await == "n4" {
        let n1 = cluster.node("n1");
        n1.hand_over(Some(n1.member().id), PATIENCE).await.unwrap();
    }
    let own = cluster.restart_apart("n4").await;
    let before = cluster.node("n4").member().id;
    let paused = pause(&own).await;
    has_role(&cluster, "n1", "n4", None).await;
    drop(paused);
    let removed = cluster.up.remove("n4").unwrap();
    let exit = soon(removed.supervisor.exit_requested()).await;
    assert_eq!(exit.code, ExitCode::REMOVED, "{exit}");
    soon(Box::pin(removed.node.stop(Duration::from_millis(200)))).await;
    drop(removed);
    cluster.start(&["n4"]).await;
    has_role(&cluster, "n1", "n4", Some(MemberRole::Voter)).await;
    assert_ne!(cluster.node("n4").member().id, before);
    cluster.stop_all().await;
    own.shutdown_background();
}

/// A silent node can still receive its removal, so the exit code must not depend on whether it has seen that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_sees_its_removal_joins_anew_unless_an_operator_asked_for_it() {
    let names = ["n1", "n2", "n3"];
    let mut cluster = TestCluster::new(3, &names);
    cluster.timing.dead_member_timeout = Some(Duration::from_secs(3_600));
    cluster.start_all().await;
    serve(&cluster, &names).await;
    let gateways = Gateways::open(&cluster);
    let operator = gateways.client(&["n1"]).await;
    soon(operator.remove_member("n3")).await.unwrap();
    let exit = soon(cluster.up["n3"].supervisor.exit_requested()).await;
    assert_eq!(exit.code, ExitCode::DONE, "{exit}");
    has_role(&cluster, "n1", "n3", None).await;
    // The command that a leader proposes for a dead member.
    remove(&cluster, "n1", "n2").await;
    let exit = soon(cluster.up["n2"].supervisor.exit_requested()).await;
    assert_eq!(exit.code, ExitCode::REMOVED, "{exit}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_knows_that_the_leader_wants_more_voters() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.timing.quorum = Some(3);
    cluster.start_all().await;
    serve(&cluster, &["n1", "n2", "n3"]).await;
    // The settings of the leader count.
    let lost = cluster.follower().await;
    cluster.stop(&lost).await;
    let states = |cluster: &TestCluster, wanted| {
        cluster.up.values().all(|running| *running.node.state().borrow() == wanted)
    };
    until("nobody serves", || states(&cluster, NodeState::Inquorate)).await;
    for running in cluster.up.values() {
        let status = running.node.status(PATIENCE).await;
        assert_eq!((status.voters, status.needed, status.live), (3, 3, 2));
        assert!(!running.node.is_safe_to_stop());
        until("it says what is missing", || {
            let waits_for = running.waiting.now(cluster.clock).map(|(reason, _)| reason);
            waits_for.is_some_and(|reason| reason.ends_with("a quorum needs 3"))
        })
        .await;
    }
    cluster.start(&[&lost]).await;
    until("all serve", || states(&cluster, NodeState::Ready)).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_cannot_lead_is_refused_at_once() {
    let mut cluster = cluster_of(&["n1", "n2", "n3"], &["n4"]).await;
    cluster.joining.insert("n4".to_owned(), true);
    cluster.start(&["n4"]).await;
    has_role(&cluster, "n4", "n4", Some(MemberRole::Replica)).await;
    let leader = cluster.leader().await;
    let away = ["n1", "n2", "n3"].into_iter().find(|node| *node != leader).unwrap();
    let [replica, dead] = ["n4", away].map(|node| cluster.node(node).member().id);
    cluster.stop(away).await;
    for node in [&*leader, "n4"] {
        let refused = cluster.node(node).hand_over(Some(replica), PATIENCE).await;
        let (successor, role) = (name("n4"), MemberRole::Replica);
        assert_eq!(refused, Err(TransferError::NoVoter { successor, role }));
        let asked = cluster.node(node).hand_over(Some(dead), PATIENCE);
        let refused = tokio::time::timeout(Duration::from_secs(5), asked).await;
        let successor = Some(name(away));
        assert_eq!(refused.unwrap(), Err(TransferError::Silent { successor }));
    }
    cluster.stop_all().await;
    let mut cluster = cluster_of(&["n1"], &[]).await;
    let refused = cluster.node("n1").hand_over(None, PATIENCE).await;
    assert_eq!(refused, Err(TransferError::OnlyVoter));
    cluster.stop_all().await;
}

/// A node shows its address for clients when its start conditions hold.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_is_not_safe_while_another_member_is_catching_up() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let has_started = |name: &str| {
        cluster.node(name).show_addresses("127.0.0.1:7400".parse().ok(), None, None);
    };
    let first = cluster.node("n1");
    has_started("n2");
    until("n1 knows it", || first.client_addresses().len() == 1).await;
    assert!(!first.is_safe_to_stop());
    has_started("n3");
    until("it is safe", || first.is_safe_to_stop()).await;
}

/// The entry that raises the level precedes the one that records the node, and is applied after the node has asked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_outdated_while_it_joins_leaves_no_member_behind() {
    let mut cluster = TestCluster::new(1, &["n1", "n2"]);
    cluster.joining.insert("n2".to_owned(), false);
    cluster.feature_levels =
        ["n1", "n2"].map(|node| (node.to_owned(), FeatureLevel::SERVED)).into();
    cluster.start(&["n1"]).await;
    // The level stays until this member has started with a newer one too.
    let add = AddMember { name: "last".to_owned(), nonce: 7, replica: true };
    propose(cluster.node("n1"), &Command::AddMember(add)).await;
    cluster.feature_levels.remove("n1");
    cluster.restart("n1").await;
    let n1 = cluster.node("n1");
    let level = || n1.view().configuration().feature_level();
    assert_eq!(level(), FeatureLevel::SERVED);
    let node = n1.view().configuration().members().named("last").unwrap().0;
    let feature_level = FeatureLevel::NEWEST;
    let upgraded = Command::NodeStarted(NodeStarted { node, incarnation: 1, feature_level });

    let held = hold_flushes(n1).await;
    let unanswered = async |count| {
        until("it is proposed", || n1.consensus_status().unanswered >= count).await;
    };
    let joining = async {
        unanswered(1).await;
        cluster.try_start("n2", cluster.dir_of("n2")).await.map(|_| ())
    };
    let recording = async {
        unanswered(2).await;
        drop(held);
        until("both are applied", || n1.consensus_status().unanswered == 0).await;
        assert_eq!(level(), FeatureLevel::NEWEST);
        has_role(&cluster, "n1", "n2", None).await;
    };
    tokio::select! {
        joined = Box::pin(joining) => panic!("n2 has not been kept waiting: {joined:?}"),
        _ = Box::pin(join(propose(n1, &upgraded), recording)) => {}
    }
    cluster.stop_all().await;
}
