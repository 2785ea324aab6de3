//! A change of the rules that reaches more sessions than one command can.

use std::time::Duration;

use futures::StreamExt as _;
use quorate::client::{ErrorCode, ScriptOptions};
use quorate::domain::command::{Command, DetachSession, OpenSession};
use quorate::domain::id::SessionId;
use quorate::domain::machine::Machine;
use quorate::domain::outcome::Outcome;

use crate::clients::{Gateways, soon};
use crate::test_cluster::{TestCluster, propose, until};

const CONNECTED: u64 = 2_500;
const ABSENT: u64 = 5_500;
const ADDITION: &str = r#"set "NEW" default path permissions [READ_TOPIC]
assign roles "fleet" ["NEW" "OLD"]"#;
const RENAMING: &str = r#"set "OLD" default path permissions []
set "NEW" default path permissions [READ_TOPIC]
assign roles "fleet" ["NEW"]"#;

/// The sessions that have exactly this role: those that are connected, and all.
fn count(view: &Machine, role: &str) -> [u64; 2] {
    let all = || view.sessions().iter().filter(|it| it.roles() == [role]);
    [all().filter(|it| it.detached_at_ms().is_none()).count() as u64, all().count() as u64]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connected_sessions_have_new_roles_at_the_answer_and_another_leader_does_the_rest() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let mut gateways = Gateways::open(&cluster);
    let follower = cluster.follower().await;
    let (node, client) = (cluster.node(&follower).clone(), gateways.client(&[&follower]).await);
    let apply = |script| soon(client.change_security(script, ScriptOptions::default()));
    apply(r#"add principal "fleet" "secret" ["OLD"]"#).await.unwrap();
    let visit = |id| {
        let (node, session) = (&node, SessionId(id));
        let open = Command::OpenSession(OpenSession {
            principal: "fleet".to_owned(),
            roles: vec!["OLD".to_owned()],
            reconnect_timeout_ms: 3_600_000,
            seen: node.view().applied(),
            ..OpenSession::plain(session, node.member().id, node.member().incarnation)
        });
        async move {
            assert_eq!(propose(node, &open).await.0, Outcome::Session { epoch: 1 });
            if id <= ABSENT {
                propose(node, &Command::DetachSession(DetachSession { session, epoch: 1 })).await;
            }
        }
    };
    futures::stream::iter(1..=CONNECTED + ABSENT).for_each_concurrent(256, visit).await;

    apply(r#"assign roles "fleet" ["NEW"]"#).await.unwrap();
    assert_eq!(count(&node.view(), "OLD")[0], 0);
    // The load may have made this node the leader, and a handle would keep its port from the next run.
    drop(node);
    let leader = cluster.leader().await;
    gateways.close(&leader).await;
    cluster.stop(&leader).await;
    cluster.start(&[&leader]).await;
    for up in cluster.up.values() {
        let is_complete = || {
            let view = up.node.view();
            view.sessions().pending_changes() == 0 && count(&view, "NEW")[1] == CONNECTED + ABSENT
        };
        until("all sessions have the new role", is_complete).await;
    }
    cluster.settle().await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_that_would_interrupt_readers_is_refused_and_its_two_halves_are_not() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    // The leader would detach the fleet if the load kept its host from answering for two seconds.
    cluster.timing.node_lost_timeout = Duration::from_secs(60);
    cluster.start_all().await;
    cluster.settle().await;
    let mut gateways = Gateways::open(&cluster);
    let follower = cluster.follower().await;
    let (node, client) = (cluster.node(&follower).clone(), gateways.client(&[&follower]).await);
    // A gateway would detach the sessions of its node that have no connection.
    let other = cluster.up.keys().find(|name| **name != follower).unwrap().clone();
    gateways.close(&other).await;
    let host = cluster.node(&other).clone();
    let apply = |script| soon(client.change_security(script, ScriptOptions::default()));
    apply(r#"add principal "fleet" "secret" ["OLD"]"#).await.unwrap();
    apply(r#"set "OLD" default path permissions [READ_TOPIC]"#).await.unwrap();
    let connect = |id| {
        let node = &node;
        let open = Command::OpenSession(OpenSession {
            principal: "fleet".to_owned(),
            roles: vec!["OLD".to_owned()],
            seen: node.view().applied(),
            ..OpenSession::plain(SessionId(id), host.member().id, host.member().incarnation)
        });
        async move { assert_eq!(propose(node, &open).await.0, Outcome::Session { epoch: 1 }) }
    };
    futures::stream::iter(1..=CONNECTED).for_each_concurrent(256, connect).await;
    until("the fleet is connected", || count(&node.view(), "OLD")[0] == CONNECTED).await;

    let refusal = apply(RENAMING).await.unwrap_err();
    assert_eq!(refusal.code(), Some(ErrorCode::InvalidScript));
    assert!(refusal.to_string().contains("withdraw the old permissions in the next"), "{refusal}");
    assert_eq!(count(&node.view(), "OLD")[0], CONNECTED);
    apply(ADDITION).await.unwrap();
    apply(RENAMING).await.unwrap();
    assert_eq!(count(&node.view(), "NEW")[0], CONNECTED);
    cluster.settle().await;
    cluster.stop_all().await;
}
