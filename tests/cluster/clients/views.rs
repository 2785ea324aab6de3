//! Topic views: the same reference topics on all nodes.

use quorate::client::{
    Client, ErrorCode, Event, Fetch, ReadLevel, ReadOptions, RequestError, ScriptOptions, Value,
    ViewState,
};
use quorate::domain::topic::replicated::ReplicatedTopics;
use quorate::domain::topic::specification::{Specification, TopicType};

use super::{Gateways, soon};
use crate::test_cluster::{TestCluster, path, until};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

async fn set(client: &Client, at: &str, text: &str) {
    let plain = Specification::plain(TopicType::String);
    let _known = soon(client.add_topic(at, &plain)).await;
    soon(client.set(at, Value::String(text))).await.unwrap();
}

/// The topics that a selector matches, as `path=value`, on the node of a client.
async fn texts(client: &Client, selector: &str) -> Vec<String> {
    let fetch = Fetch { selector: selector.to_owned(), values: Some(0), ..Fetch::default() };
    let read = ReadOptions { level: ReadLevel::Linearizable, ..ReadOptions::default() };
    let topics = soon(client.fetch(fetch, read)).await.unwrap().topics;
    let text = |value: Option<&[u8]>| String::from_utf8(value.unwrap_or(b"-").to_vec()).unwrap();
    topics.iter().map(|topic| format!("{}={}", topic.path, text(topic.value.as_deref()))).collect()
}

fn code(refused: Result<impl std::fmt::Debug, RequestError>) -> Option<ErrorCode> {
    refused.unwrap_err().code()
}

/// Point 18 of the conformance list.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_18_a_view_makes_the_same_topics_on_all_nodes_and_clients_come_first() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let mut gateways = Gateways::open(&cluster);
    let mut clients = Vec::new();
    for node in NODES {
        clients.push(gateways.client(&[node]).await);
    }
    for number in 0..50 {
        set(&clients[0], &format!("flights/{number}"), "on time").await;
    }
    let mut events = soon(clients[2].subscribe(">status/7")).await.unwrap();
    assert_eq!(
        soon(clients[0].put_view("v", "map ?flights// to status/<path(1)>")).await,
        Ok(true)
    );
    assert_eq!(soon(clients[1].put_view("w", "map ?late// to status/<path(1)>")).await, Ok(true));
    until("the views are complete", || {
        let view = cluster.node("n2").view();
        view.views().iter().count() == 2 && view.views().iter().all(|view| view.is_complete())
    })
    .await;
    set(&clients[1], "flights/7", "late").await;
    set(&clients[1], "late/7", "from the newer view").await;
    let mut seen = Vec::new();
    while seen.last().is_none_or(|last| last != "late") {
        match soon(events.next()).await.unwrap() {
            Event::Value { value: Some(value), .. } => {
                seen.push(String::from_utf8(value.to_vec()).unwrap());
            }
            Event::Subscribed { topic, .. } => assert_eq!(topic.path.as_str(), "status/7"),
            Event::Current { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(seen, ["on time", "late"]);
    for client in &clients {
        assert_eq!(texts(client, ">status/7").await, ["status/7=late"]);
        assert_eq!(texts(client, "?status//").await.len(), 50);
        let views = soon(client.views()).await.unwrap();
        let listed: Vec<_> = views.iter().map(|view| (&*view.name, view.precedence)).collect();
        assert_eq!(listed, [("v", 1), ("w", 2)]);
        assert!(views.iter().all(|view| view.state == ViewState::Complete));
    }
    // Replaced, a view keeps its precedence.
    let json = "map ?flights// to status/<path(1)> type json";
    soon(clients[2].put_view("v", json)).await.unwrap();
    assert_eq!(texts(&clients[0], ">status/7").await, ["status/7=\"late\""]);
    // A topic that clients write comes before those of views, on all nodes.
    assert_eq!(
        code(soon(clients[0].set("status/7", "mine")).await),
        Some(ErrorCode::ReferenceTopic)
    );
    set(&clients[0], "status/7", "mine").await;
    for client in &clients {
        assert_eq!(texts(client, ">status/7").await, ["status/7=mine"]);
    }
    let explained = soon(clients[1].explain_topic("status/7")).await.unwrap();
    let wanted: Vec<_> = explained.wanted_by.iter().map(|claim| &*claim.view).collect();
    assert_eq!((explained.is_written, wanted), (true, vec!["v", "w"]));
    assert_eq!(soon(clients[1].remove("?status//")).await, Ok(1));
    assert_eq!(soon(clients[1].remove_view("v")).await, Ok(true));
    for client in &clients {
        assert_eq!(texts(client, "?status//").await, ["status/7=from the newer view"]);
    }
    cluster.settle().await;
    // A node that starts again has them from its log.
    clients.clear();
    gateways.close("n3").await;
    cluster.restart("n3").await;
    let restarted = cluster.node("n3").view();
    assert!(restarted.topic_at(&path("status/7")).unwrap().info().is_reference());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn views_need_permissions_and_are_refused_by_name() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let add = "add principal \"ann\" \"open sesame\" [\"TOPIC_CONTROL\"]\n\
               add principal \"bob\" \"open sesame\" [\"CLIENT\"]\nisolate path \"secret\"";
    soon(admin.change_security(add, ScriptOptions::default())).await.unwrap();
    let named = async |name: &str| {
        let login = |config: quorate::client::ClientConfig| config.password(name, "open sesame");
        gateways.client_with(&["n2"], login).await.unwrap()
    };
    let (ann, bob) = (named("ann").await, named("bob").await);
    for at in ["secret/x", "open/x"] {
        let plain = Specification::plain(TopicType::String);
        let added = soon(admin.add_topic(at, &plain)).await;
        assert_eq!(added.is_ok(), at == "open/x");
    }
    let legal = "map ?open// to copy/<path(1)>";
    assert_eq!(code(soon(bob.put_view("v", legal)).await), Some(ErrorCode::PermissionDenied));
    assert_eq!(code(soon(bob.views()).await), Some(ErrorCode::PermissionDenied));
    let hidden = "map ?secret// to copy/<path(1)>";
    assert_eq!(code(soon(ann.put_view("v", hidden)).await), Some(ErrorCode::PermissionDenied));
    assert_eq!(code(soon(ann.try_view(hidden, 1)).await), Some(ErrorCode::PermissionDenied));
    let wrong = soon(ann.put_view("v", "map ?open// to copy/<paths(1)>")).await.unwrap_err();
    assert_eq!(wrong.code(), Some(ErrorCode::InvalidView));
    assert!(wrong.to_string().contains("at byte 21: expected path, scalar or expand"), "{wrong}");
    let tried = soon(ann.try_view(legal, 10)).await.unwrap();
    assert_eq!((tried.sources, tried.references, &*tried.topics[0].path), (1, 1, "copy/x"));
    assert!(soon(ann.views()).await.unwrap().is_empty(), "a trial changes nothing");
    soon(ann.put_view("v", legal)).await.unwrap();
    assert_eq!(soon(ann.remove_view("w")).await, Ok(false));
    // The other node may not have applied that yet.
    cluster.settle().await;
    let views = soon(admin.views()).await.unwrap();
    assert_eq!((&*views[0].principal, views[0].references), ("ann", 1));
    let explained = soon(ann.explain_topic("open/x")).await.unwrap();
    assert!(explained.made[0].topics[0].is_there, "{explained:?}");
    let hidden = soon(ann.explain_topic("secret/x")).await;
    assert_eq!(code(hidden), Some(ErrorCode::PermissionDenied));
}

/// Point 19 of the conformance list, as far as it is built: topics outside of replication differ from node to node, and
/// views of them are refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_19_topics_outside_of_replication_differ_and_have_no_views_yet() {
    let mut cluster = TestCluster::new(3, &NODES);
    cluster.switches.topics = ReplicatedTopics::all_but(vec![path("local")]);
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let mut clients = Vec::new();
    for node in NODES {
        let client = gateways.client(&[node]).await;
        set(&client, "local/x", node).await;
        clients.push(client);
    }
    for refused in ["map ?local// to copy/<path(1)>", "map ?shared// to local/<path(1)>"] {
        let refused = soon(clients[0].put_view("v", refused)).await;
        assert_eq!(code(refused), Some(ErrorCode::OtherLog));
    }
    soon(clients[0].put_view("v", "map ?shared// to copy/<path(1)>")).await.unwrap();
    set(&clients[1], "shared/x", "equal").await;
    for (client, node) in clients.iter().zip(NODES) {
        let expected = ["copy/x=equal".to_owned(), format!("local/x={node}")];
        assert_eq!(texts(client, "#?copy//////?local//").await, expected);
    }
}
