//! Sessions that are changed, watched and ended from another node than their own.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::client::{
    Client, ErrorCode, ReadLevel, RequestError, SessionChange, SessionChanged, SessionControl,
    SessionEvent, SessionId, SessionWatch, Value,
};
use quorate::domain::topic::specification::{Specification, TopicType};

use crate::clients::{Gateways, soon};
use crate::test_cluster::TestCluster;

const TEAM: &str = "Team is 'blue'";

fn team(name: &str) -> SessionControl {
    let set = [("Team".to_owned(), name.to_owned())].into();
    SessionControl::Change(SessionChange { set, ..SessionChange::default() })
}

/// The next event of each session but those that only say that it has disconnected.
async fn next_of_each(
    watch: &mut SessionWatch,
    sessions: &[SessionId],
) -> BTreeMap<SessionId, SessionEvent> {
    let mut found = BTreeMap::new();
    while found.len() < sessions.len() {
        let event = soon(watch.next()).await.unwrap();
        if event.change != SessionChanged::Disconnected {
            let former = found.insert(event.session.session, event.clone());
            assert_eq!(former, None, "{event:?}");
        }
    }
    assert!(found.keys().all(|session| sessions.contains(session)));
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_are_controlled_from_any_node_and_followed_over_a_failover() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1", "n3"]).await;
    let watcher = gateways.client(&["n3", "n1"]).await;
    let (stays, moves) = (gateways.client(&["n1"]).await, gateways.client(&["n2", "n1"]).await);
    let sessions = [stays.session(), moves.session()];
    assert_eq!(soon(admin.control_sessions(&sessions, &team("blue"))).await.unwrap(), 2);
    assert_eq!(soon(admin.control_sessions(&sessions, &team("blue"))).await.unwrap(), 0);

    // The watcher's node may not have applied that yet.
    cluster.settle().await;
    // What exists comes first, and no event that it shows already.
    let (listed, mut watch) = soon(watcher.watch_sessions(TEAM)).await.unwrap();
    let mut listed: Vec<_> = listed.into_iter().map(|session| session.info.session).collect();
    listed.sort_unstable();
    let mut wanted = sessions;
    wanted.sort_unstable();
    assert_eq!(listed, wanted);
    let left = gateways.by_node["n2"].stop(Duration::from_secs(5)).await;
    assert!(left.is_empty(), "{left:?}");
    let events = next_of_each(&mut watch, &[moves.session()]).await;
    let event = &events[&moves.session()];
    assert_eq!(event.change, SessionChanged::FailedOver("n2".to_owned()));
    assert_eq!((event.session.node.as_str(), event.session.epoch), ("n1", 2));
    assert_eq!(event.session.properties["Team"], "blue");
    cluster.stop("n2").await;

    // A session that no longer matches is reported once more.
    let found = soon(admin.sessions_where(TEAM)).await.unwrap();
    assert_eq!(soon(admin.control_sessions(&found, &team("red"))).await.unwrap(), 2);
    for event in next_of_each(&mut watch, &sessions).await.into_values() {
        let SessionChanged::Changed(former) = event.change else { panic!("{event:?}") };
        assert_eq!((former.values["Team"].as_str(), former.new.len()), ("blue", 0));
        assert_eq!(event.session.properties["Team"], "red");
    }
    let red = soon(watcher.sessions_where("Team is 'red'")).await.unwrap();
    assert_eq!(soon(watcher.control_sessions(&red, &SessionControl::Close)).await.unwrap(), 2);
    let ended = soon(watcher.control_sessions(&red, &SessionControl::Close)).await.unwrap();
    assert_eq!(ended, 0, "they have ended");
    for client in [stays, moves] {
        let mut states = client.states();
        let ended = soon(states.wait_for(|state| state.ended().is_some())).await.unwrap().ended();
        assert!(ended.unwrap().to_string().contains("closed by a controller"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_has_the_rights_of_its_present_roles() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let client = gateways.client(&["n2"]).await;
    let roles = |add: &str, remove: &str| {
        SessionControl::Change(SessionChange {
            add_roles: vec![add.to_owned()],
            remove_roles: vec![remove.to_owned()],
            ..SessionChange::default()
        })
    };
    let control = async |control: SessionControl| {
        let changed = soon(admin.control_sessions(&[client.session()], &control)).await.unwrap();
        assert_eq!(changed, 1);
    };
    soon(client.add_topic("rights", TopicType::Int64)).await.unwrap();
    control(roles("ANONYMOUS", "ADMINISTRATOR")).await;
    let may_write = async |client: &Client| loop {
        match soon(client.set("rights", Value::Int64(1))).await {
            // Checked against the former roles, and void.
            Err(RequestError::Refused { code: ErrorCode::StaleRoles, .. }) => {}
            written => return written,
        }
    };
    // The node of the session learns of the change when it has applied it.
    let denied = async {
        while refusal_of(&may_write(&client).await) != Some(ErrorCode::PermissionDenied) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    soon(denied).await;
    let denied = Some(ErrorCode::PermissionDenied);
    // What its principal owns is an exception.
    let owner = Specification::new(TopicType::Int64, [("OWNER", "$Principal is 'admin'")]).unwrap();
    soon(admin.add_topic("owned", &owner)).await.unwrap();
    // Its node knows the topic then.
    soon(client.ping(ReadLevel::Linearizable)).await.unwrap();
    soon(client.set("owned", Value::Int64(1))).await.unwrap();
    assert_eq!(refusal_of(&soon(client.remove("?owned//")).await), denied);
    assert_eq!(soon(client.remove(">owned")).await.unwrap(), 1);
    assert_eq!(refusal_of(&soon(client.set("owned", Value::Int64(1))).await), denied);
    assert_eq!(refusal_of(&soon(client.sessions_where("all")).await), denied);
    let close = soon(client.control_sessions(&[admin.session()], &SessionControl::Close)).await;
    assert_eq!(refusal_of(&close), denied);

    control(roles("TOPIC_CONTROL", "ANONYMOUS")).await;
    let allowed = async {
        while may_write(&client).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    soon(allowed).await;
    assert_eq!(soon(client.session_info()).await.unwrap().roles, ["TOPIC_CONTROL"]);

    // What is not legal is refused with its reason, and nothing is changed.
    let fixed = SessionChange { remove: vec!["$Principal".to_owned()], ..SessionChange::default() };
    let refused = admin.control_sessions(&[client.session()], &SessionControl::Change(fixed)).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::InvalidSessionChange));
    assert!(refused.to_string().contains("$Principal is set by the cluster"), "{refused}");
    let refused = admin.sessions_where("Team is").await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::InvalidFilter));
}

/// Point 9 of the conformance list: of all sessions by a filter, however many of them change their nodes meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_9_sessions_of_all_nodes_are_closed_from_one_and_counted_exactly() {
    const SESSIONS: usize = 30;
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let mut clients = Vec::new();
    for number in 0..SESSIONS {
        let nodes = [["n1", "n2"], ["n2", "n3"], ["n3", "n1"]][number % 3];
        clients.push(gateways.client(&nodes).await);
    }
    let (one, three) = (gateways.client(&["n1"]).await, gateways.client(&["n3"]).await);
    let ids: Vec<SessionId> = clients.iter().map(Client::session).collect();
    let mark = async |admin: &Client, round: u64| {
        let found = soon(admin.sessions_where("not has Admin")).await.unwrap();
        let found: Vec<_> = found.into_iter().filter(|id| ids.contains(id)).collect();
        assert_eq!(found.len(), SESSIONS);
        soon(admin.control_sessions(&found, &team(&round.to_string()))).await.unwrap()
    };
    let stopping = gateways.by_node["n2"].stop(Duration::from_secs(5));
    let marking = async {
        for round in 0..20 {
            let admin = if round % 2 == 0 { &one } else { &three };
            assert_eq!(mark(admin, round).await, SESSIONS as u64, "round {round}");
        }
    };
    let (left, ()) = tokio::join!(stopping, marking);
    assert!(left.is_empty(), "{left:?}");
    cluster.stop("n2").await;
    assert_eq!(mark(&one, 99).await, SESSIONS as u64);
    let closed = soon(three.control_sessions(&ids, &SessionControl::Close)).await.unwrap();
    assert_eq!(closed, SESSIONS as u64);
    for client in &clients {
        let mut states = client.states();
        soon(states.wait_for(|state| state.ended().is_some())).await.unwrap();
    }
}

fn refusal_of<T>(result: &Result<T, RequestError>) -> Option<ErrorCode> {
    result.as_ref().err().and_then(RequestError::code)
}
