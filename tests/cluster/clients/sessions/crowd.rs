//! Sessions outlast their reconnect timeout while their clients wait for the cluster.

use std::time::Duration;

use futures::future::join_all;
use quorate::domain::command::{Command, MoveSession, OpenSession};
use quorate::domain::id::SessionId;

use crate::clients::soon;
use crate::test_cluster::{TestCluster, until};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sessions_of_a_failed_node_stay_while_their_clients_return() {
    let mut cluster = TestCluster::new(3, &NODES);
    cluster.start_all().await;
    cluster.settle().await;
    let mut followers = NODES.into_iter().filter(|it| !cluster.node(it).is_leader());
    let (failing, other) = (followers.next().unwrap(), followers.next().unwrap());
    let other = cluster.node(other).clone();
    let propose = async |command| {
        let (outcome, _) = soon(other.propose(&command, Duration::from_secs(60))).await.unwrap();
        assert!(!outcome.is_rejected(), "{outcome:?}");
    };
    let (host, incarnation) = {
        let member = cluster.node(failing).member();
        (member.id, member.incarnation)
    };
    let open = |id| OpenSession {
        reconnect_timeout_ms: 500,
        ..OpenSession::plain(SessionId(id), host, incarnation)
    };
    join_all((1..=22).map(|id| propose(Command::OpenSession(open(id))))).await;
    let resume = |id| {
        propose(Command::MoveSession(MoveSession {
            session: SessionId(id),
            secret_hash: [0; 32],
            next_secret_hash: [1; 32],
            from_epoch: Some(1),
            host: other.member().id,
            incarnation: other.member().incarnation,
        }))
    };
    let absent = || other.view().sessions().usage().detached;

    let waiting = other.waiting_clients().login();
    cluster.stop(failing).await;
    until("the clients are lost", || absent() == 22).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    join_all((1..=20).map(resume)).await;
    // The login must hold the other sessions until the leader has applied these returns too.
    cluster.settle().await;
    drop(waiting);
    tokio::time::sleep(Duration::from_secs(1)).await;
    resume(21).await;
    until("the session of the dead client expires", || absent() == 0).await;
    assert_eq!(other.view().sessions().len(), 21);
}
