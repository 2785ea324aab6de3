//! Requests from a client on any node to clients on any other, over failovers.

mod failovers;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ErrorCode, HandlerOptions, HandlerPurpose, RequestError, RequestHandler,
    RequestOptions, Response, SessionChange, SessionControl, SessionId, TopicType, Value,
};
use quorate::clock::Clock;
use quorate::domain::command::{Command, RegisterHandler};
use quorate::domain::outcome::Outcome;
use quorate::domain::session::handlers::HandlerKind;
use quorate::domain::session::state::SessionState;
use quorate::supervisor::Supervisor;

use super::{Gateways, pause, soon};
use crate::test_cluster::{PATIENCE, TestCluster, Writer, path, until};

/// Answers each request with this name and the text that it asks.
fn answer(supervisor: &Supervisor, name: &'static str, mut requests: RequestHandler) {
    supervisor.spawn("handler", async move {
        while let Some(request) = requests.next().await {
            let Some(Value::String(text)) = request.value() else {
                request.reject("no text");
                continue;
            };
            let text = format!("{name} {text}");
            request.respond(text.as_str());
        }
    });
}

async fn handle(supervisor: &Supervisor, client: &Client, name: &'static str, path: &str) {
    let requests = soon(client.handle_requests(path, HandlerOptions::default())).await.unwrap();
    answer(supervisor, name, requests);
}

/// The answer as text, or the code of the error.
async fn ask(client: &Client, path: &str) -> Result<String, ErrorCode> {
    text_of(soon(client.request(path, "?")).await)
}

fn text_of(answer: Result<Response, RequestError>) -> Result<String, ErrorCode> {
    match answer {
        Ok(answer) => match answer.as_value() {
            Some(Value::String(text)) => Ok(text.to_owned()),
            other => panic!("{other:?}"),
        },
        Err(RequestError::Refused { code, .. }) => Err(code),
        Err(other) => panic!("{other}"),
    }
}

/// Point 11 of the reference: a handler on one node serves requests that are sent on another, and one on the sender's node
/// comes first; but a more specific path counts more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_11_a_handler_on_one_node_serves_requests_that_are_sent_on_another() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let sender = gateways.client(&["n1"]).await;
    let (second, third) = (gateways.client(&["n2"]).await, gateways.client(&["n3"]).await);
    let supervisor = Supervisor::new("handlers");
    assert_eq!(ask(&sender, "prices/gold").await, Err(ErrorCode::NoHandler));

    handle(&supervisor, &second, "second", "prices").await;
    cluster.settle().await;
    assert_eq!(ask(&sender, "prices/gold").await, Ok("second ?".to_owned()));
    assert_eq!(ask(&sender, "price").await, Err(ErrorCode::NoHandler));

    let local = gateways.client(&["n1"]).await;
    handle(&supervisor, &local, "local", "prices").await;
    cluster.settle().await;
    for _ in 0..10 {
        assert_eq!(ask(&sender, "prices/gold").await, Ok("local ?".to_owned()));
    }
    handle(&supervisor, &third, "third", "prices/gold").await;
    cluster.settle().await;
    assert_eq!(ask(&sender, "prices/gold/spot").await, Ok("third ?".to_owned()));
    assert_eq!(ask(&sender, "prices/silver").await, Ok("local ?".to_owned()));

    // The handler is gone: the next one takes its place.
    third.close().await;
    local.close().await;
    // The cluster closes a session a moment after its client has.
    let handlers = || cluster.node("n1").view().sessions().handlers().len();
    until("two handlers are gone", || handlers() == 1).await;
    assert_eq!(ask(&sender, "prices/gold/spot").await, Ok("second ?".to_owned()));
    second.close().await;
    until("no handler is left", || handlers() == 0).await;
    assert_eq!(ask(&sender, "prices/gold").await, Err(ErrorCode::NoHandler));
    assert!(supervisor.stop(PATIENCE).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_ends_with_an_answer_or_a_named_error() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let sender = gateways.client(&["n1"]).await;
    for node in ["n1", "n2"] {
        let handler = gateways.client(&[node]).await;
        let (properties, value_type) = (vec!["$Principal".to_owned()], Some(TopicType::String));
        let options = HandlerOptions { properties, value_type };
        let mut requests = soon(handler.handle_requests("t", options)).await.unwrap();
        let twice = soon(handler.handle_requests("t", HandlerOptions::default())).await;
        assert_eq!(twice.unwrap_err().code(), Some(ErrorCode::HandlerExists));
        cluster.settle().await;
        let supervisor = Supervisor::new("handler");
        let (held, mut holds) = tokio::sync::mpsc::channel(8);
        supervisor.spawn("handler", async move {
            while let Some(request) = requests.next().await {
                assert_eq!(request.properties()["$Principal"], "admin");
                match request.path() {
                    "t/rejects" => request.reject("not today"),
                    "t/drops" => drop(request),
                    "t/number" => request.respond(7),
                    "t/large" => request.respond("x".repeat(1_048_577).as_str()),
                    // No JSON value is cut short.
                    "t/wrong" => request.respond(Value::Json(b"{")),
                    _ => held.send(request).await.unwrap(),
                }
            }
        });
        for (path, value, code) in [
            ("t/rejects", Value::String("?"), ErrorCode::RequestRejected),
            ("t/drops", Value::String("?"), ErrorCode::RequestRejected),
            ("t/wrong", Value::String("?"), ErrorCode::RequestRejected),
            ("t/large", Value::String("?"), ErrorCode::RequestRejected),
            ("t/number", Value::String("?"), ErrorCode::IncompatibleType),
            ("t", Value::Int64(1), ErrorCode::IncompatibleType),
            ("t", Value::Json(b"{"), ErrorCode::IncompatibleValue),
            ("t/holds", Value::String("?"), ErrorCode::RequestTimeout),
            ("u", Value::String("?"), ErrorCode::NoHandler),
        ] {
            // The others are answered, however long that takes on a busy machine.
            let is_held = code == ErrorCode::RequestTimeout;
            let options = RequestOptions {
                timeout: is_held.then_some(Duration::from_millis(300)),
                response_type: Some(TopicType::String),
                ..RequestOptions::default()
            };
            let began = Clock::system().now();
            let refused = soon(sender.request_with(path, value, options)).await.unwrap_err();
            assert_eq!(refused.code(), Some(code), "{node} {path}: {refused}");
            assert!(Clock::system().since(began) < Duration::from_secs(8), "{path}");
        }
        // An answer that comes too late reaches nobody.
        soon(holds.recv()).await.unwrap().respond("late");
        let value = soon(sender.request("t/number", "?")).await.unwrap();
        assert_eq!((value.as_value(), value.as_json::<u8>()), (Some(Value::Int64(7)), Ok(7)));

        // The handler's client goes while it works.
        let asking = sender.request("t/holds", "?");
        let closing = async {
            let held = soon(holds.recv()).await.unwrap();
            handler.close().await;
            held
        };
        let (lost, _held) = tokio::join!(soon(asking), closing);
        assert_eq!(lost.unwrap_err().code(), Some(ErrorCode::RequestLost), "{node}");
        cluster.settle().await;
        assert!(supervisor.stop(PATIENCE).await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_reach_one_session_or_all_that_a_filter_selects() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let mut gateways = Gateways::open(&cluster);
    let sender = gateways.client(&["n1"]).await;
    let supervisor = Supervisor::new("sessions");
    let team = |name: &str| {
        let name = name.to_owned();
        move |mut config: ClientConfig| {
            config.properties.insert("Team".to_owned(), name);
            config
        }
    };
    let mut blue = BTreeMap::new();
    for (number, node) in ["n1", "n2", "n3", "n1", "n2", "n3"].into_iter().enumerate() {
        let client = gateways.client_with(&[node], team("blue")).await.unwrap();
        if number < 5 {
            let name = ["one", "two", "three", "four", "five"][number];
            answer(&supervisor, name, client.session_requests("status", None).unwrap());
        }
        blue.insert(client.session(), (number, client));
    }
    let _red = gateways.client_with(&["n3"], team("red")).await.unwrap();
    cluster.settle().await;

    let options = RequestOptions::default();
    for (session, (number, _)) in &blue {
        let answered = soon(sender.request_session(*session, "status/now", "?", options)).await;
        let expected = match number {
            5 => Err(ErrorCode::NoRequestStream),
            number => Ok(format!("{} ?", ["one", "two", "three", "four", "five"][*number])),
        };
        assert_eq!(text_of(answered), expected);
    }
    let nobody = soon(sender.request_session(SessionId(5), "status", "?", options)).await;
    assert_eq!(text_of(nobody), Err(ErrorCode::NoSuchSession));

    let filter = "Team is 'blue'";
    let mut answers = soon(sender.request_sessions(filter, "status", "?", options)).await.unwrap();
    assert_eq!(answers.selected(), 6);
    let mut answered = BTreeMap::new();
    while let Some((session, answer)) = soon(answers.next()).await {
        assert!(answered.insert(session, text_of(answer)).is_none());
    }
    assert!(answered.keys().eq(blue.keys()));
    assert_eq!(answered.values().filter(|answer| answer.is_ok()).count(), 5);
    let mut none = soon(sender.request_sessions("has Nothing", "a", "?", options)).await.unwrap();
    assert_eq!((none.selected(), soon(none.next()).await.is_none()), (0, true));
    let illegal = soon(sender.request_sessions("(", "a", "?", options)).await.unwrap_err();
    assert_eq!(illegal.code(), Some(ErrorCode::InvalidFilter));

    // A session whose client is away is not selected, and says so when it is asked.
    gateways.by_node.remove("n3").unwrap().stop(Duration::from_secs(1)).await;
    cluster.stop("n3").await;
    let away = blue.iter().find(|(_, (number, _))| *number == 2).map(|(session, _)| *session);
    let away = away.unwrap();
    let are_away = || {
        let views = ["n1", "n2"].map(|node| cluster.node(node).view());
        views.iter().all(|view| {
            let states = blue.keys().filter_map(|session| view.session(*session));
            states.filter(|session| session.state() == SessionState::Active).count() == 4
        })
    };
    until("the cluster notices the loss", are_away).await;
    let refused = soon(sender.request_session(away, "status", "?", options)).await;
    assert_eq!(text_of(refused), Err(ErrorCode::NotConnected));
    let answers = soon(sender.request_sessions(filter, "status", "?", options)).await.unwrap();
    assert_eq!(answers.selected(), 4);
}

/// Point 12 of the reference: a subscriber on one node, a handler on another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_12_a_handler_on_one_node_learns_of_topics_that_are_missing_on_another() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let subscriber = gateways.client(&["n1"]).await;
    let (near, far) = (gateways.client(&["n2"]).await, gateways.client(&["n3"]).await);
    let properties = || vec!["$Principal".to_owned(), "$ServerName".to_owned()];
    let mut plant = soon(near.missing_topics("plant", properties())).await.unwrap();
    let mut seventh = soon(far.missing_topics("plant/7", Vec::new())).await.unwrap();
    soon(near.add_topic("plant/3/state", TopicType::String)).await.unwrap();
    cluster.settle().await;

    // The handler of the longest branch adds what is missing, and the subscription takes effect.
    let mut events = soon(subscriber.subscribe("?plant/7/.*")).await.unwrap();
    let missing = soon(seventh.next()).await.unwrap();
    assert_eq!((&*missing.selector, &*missing.prefix), ("?plant/7/.*", "plant/7"));
    assert_eq!((missing.session, &*missing.node), (subscriber.session(), "n1"));
    assert!(missing.properties.is_empty());
    soon(far.add_topic("plant/7/state", TopicType::String)).await.unwrap();
    while soon(events.next()).await.unwrap().topic().is_none() {}

    // Not for a fetch, for what exists, outside of the branch, and for a deselection.
    soon(subscriber.get("plant/9")).await.unwrap();
    let _exists = soon(subscriber.subscribe("?plant//")).await.unwrap();
    let _outside = soon(subscriber.subscribe("plants")).await.unwrap();
    soon(subscriber.deselect("s", ">plant/9")).await.unwrap();
    soon(subscriber.select("s", "#>plant/8////>plant/9/x")).await.unwrap();
    for prefix in ["plant/8", "plant/9/x"] {
        let missing = soon(plant.next()).await.unwrap();
        assert_eq!((&*missing.selector, &*missing.prefix), ("#>plant/8////>plant/9/x", prefix));
        let expected = [("$Principal", "admin"), ("$ServerName", "n1")];
        let found = missing.properties.iter().map(|(key, value)| (&**key, &**value));
        assert!(found.eq(expected), "{missing:?}");
    }

    // What others select for a session counts too.
    let (scope, selector) = (Some("s".to_owned()), ">plant/5".to_owned());
    let select = SessionControl::Select { scope, selector, select: true };
    soon(far.control_sessions(&[subscriber.session()], &select)).await.unwrap();
    let missing = soon(plant.next()).await.unwrap();
    assert_eq!((&*missing.prefix, missing.session), ("plant/5", subscriber.session()));

    // Without the one, the other is notified.
    drop(seventh);
    far.close().await;
    let handlers = || cluster.node("n1").view().sessions().handlers().len();
    until("its handler is gone", || handlers() == 1).await;
    cluster.settle().await;
    soon(subscriber.select("s", ">plant/7/none")).await.unwrap();
    assert_eq!(soon(plant.next()).await.unwrap().prefix, "plant/7/none");
    let (handlers, next) = soon(near.handlers(None)).await.unwrap();
    assert_eq!((handlers.len(), next), (1, None));
    assert_eq!(handlers[0].key.purpose, HandlerPurpose::MissingTopics);
    assert_eq!((&*handlers[0].key.path, &*handlers[0].node), ("plant", "n2"));
}

/// A session sends more requests than it may have unanswered, and their calls and replies fill several batches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_many_concurrent_requests_gets_its_answer() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let supervisor = Supervisor::new("handler");
    let handler = gateways.client(&["n1"]).await;
    handle(&supervisor, &handler, "echo", "t").await;
    cluster.settle().await;
    let others = [gateways.client(&["n1"]).await, gateways.client(&["n2"]).await];
    // The handler's session also waits for its own answers.
    for sender in others.iter().chain([&handler]) {
        let all = (0..200).map(|number| async move {
            let text = format!("{number} {}", "x".repeat(number % 3 * 6_000));
            let answer = text_of(sender.request("t", text.as_str()).await);
            assert!(answer == Ok(format!("echo {text}")), "request {number}: {:?}", answer.err());
        });
        soon(futures::future::join_all(all)).await;
    }
    handler.close().await;
    assert!(supervisor.stop(PATIENCE).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_wait_are_bounded() {
    const LARGE: usize = 32 * 1024;
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    let gateways = Gateways::open(&cluster);
    let handler = gateways.client(&["n1"]).await;
    let mut requests = soon(handler.handle_requests("t", HandlerOptions::default())).await.unwrap();
    let supervisor = Supervisor::new("handler");
    let held = Arc::<Mutex<Vec<_>>>::default();
    let holds = Arc::clone(&held);
    supervisor.spawn("handler", async move {
        while let Some(request) = requests.next().await {
            holds.lock().unwrap().push(request);
        }
    });
    let mut senders = Vec::new();
    for _ in 0..5 {
        senders.push(gateways.client(&["n1"]).await);
    }
    let timeout = Some(Duration::from_secs(3));
    let options = RequestOptions { timeout, ..RequestOptions::default() };
    let send = |text: &'static str| {
        let all = senders.iter().flat_map(|sender| (0..60).map(move |_| sender));
        let all = all.map(|sender| async move {
            text_of(sender.request_with("t", text, options).await).unwrap_err()
        });
        futures::future::join_all(all)
    };
    let count = |ended: &[ErrorCode], code| ended.iter().filter(|one| **one == code).count();
    let ended = soon(send("?")).await;
    assert_eq!(count(&ended, ErrorCode::HandlerBusy), 300 - 256);
    assert_eq!(count(&ended, ErrorCode::RequestTimeout), 256);
    assert_eq!(std::mem::take(&mut *held.lock().unwrap()).len(), 256);

    // Large requests are limited by their bytes, and not by the address that these clients share.
    let large: &str = Box::leak("x".repeat(LARGE).into_boxed_str());
    let ended = soon(send(large)).await;
    assert_eq!(count(&ended, ErrorCode::RequestTimeout), 256);
    handler.close().await;
    assert!(supervisor.stop(PATIENCE).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_receives_the_properties_that_it_wants_and_that_fit() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    let gateways = Gateways::open(&cluster);
    let handler = gateways.client(&["n1"]).await;
    let supervisor = Supervisor::new("handlers");
    for (path, wanted) in [("own", "*"), ("fixed", "$*"), ("one", "k1"), ("none", "other")] {
        let options = HandlerOptions { properties: vec![wanted.to_owned()], value_type: None };
        let mut requests = soon(handler.handle_requests(path, options)).await.unwrap();
        supervisor.spawn("handler", async move {
            while let Some(request) = requests.next().await {
                let keys: Vec<_> = request.properties().keys().map(String::as_str).collect();
                let keys = keys.join(" ");
                request.respond(keys.as_str());
            }
        });
    }
    let with = |bytes: usize| {
        move |mut config: ClientConfig| {
            let value = "x".repeat(bytes);
            config.properties.extend((1..=20).map(|key| (format!("k{key}"), value.clone())));
            config
        }
    };
    let small = gateways.client_with(&["n1"], with(10)).await.unwrap();
    let own = ask(&small, "own").await.unwrap();
    assert_eq!(own.split(' ').count(), 20, "{own}");
    let fixed = ask(&small, "fixed").await.unwrap();
    assert!(fixed.contains("$Principal") && fixed.contains("$ServerName") && !fixed.contains("k1"));
    assert_eq!(ask(&small, "one").await, Ok("k1".to_owned()));
    assert_eq!(ask(&small, "none").await, Ok(String::new()));
    let large = gateways.client_with(&["n1"], with(3_000)).await.unwrap();
    assert_eq!(ask(&large, "own").await, Err(ErrorCode::TooMany));
    assert_eq!(ask(&large, "one").await, Ok("k1".to_owned()));
    handler.close().await;
    assert!(supervisor.stop(PATIENCE).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_waits_is_refused_when_the_right_to_send_it_is_revoked() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    let gateways = Gateways::open(&cluster);
    let (admin, sender) = (gateways.client(&["n1"]).await, gateways.client(&["n1"]).await);
    // A session that is connected as far as the cluster knows: requests wait until its node has the connection.
    let mut absent = Writer::open(cluster.node("n1"), 7).await;
    let (kind, path, properties) = (HandlerKind::Requests, path("t"), Vec::new());
    let register = Command::RegisterHandler(RegisterHandler { kind, path, properties });
    assert_eq!(absent.ask(&register).await.0, Outcome::Done);
    let revoking = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        let remove_roles = ["ADMINISTRATOR", "CLIENT"].map(str::to_owned).to_vec();
        let change = SessionChange { remove_roles, ..SessionChange::default() };
        soon(admin.control_sessions(&[sender.session()], &SessionControl::Change(change))).await
    };
    let options = RequestOptions::default();
    let (by_handler, by_session, revoked) = tokio::join!(
        ask(&sender, "t"),
        soon(sender.request_session(SessionId(7), "status", "?", options)),
        revoking,
    );
    assert_eq!(revoked, Ok(1));
    assert_eq!(by_handler, Err(ErrorCode::PermissionDenied));
    assert_eq!(text_of(by_session), Err(ErrorCode::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_is_found_by_a_node_that_has_not_applied_its_registration() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    // Longer than the pause: the node loses neither the quorum nor its sessions.
    cluster.timing.quorum_timeout = PATIENCE;
    cluster.timing.node_lost_timeout = PATIENCE;
    cluster.start_all().await;
    let behind = cluster.follower().await;
    let own = cluster.restart_apart(&behind).await;
    cluster.settle().await;
    // Its gateway continues while the node applies nothing.
    let gateways = Gateways::open(&cluster);
    let other = cluster.up.keys().find(|node| **node != behind).unwrap();
    let (sender, handler) = (gateways.client(&[&behind]).await, gateways.client(&[other]).await);
    let supervisor = Supervisor::new("handler");

    let release = pause(&own).await;
    let requests = soon(handler.handle_requests("new", HandlerOptions::default())).await.unwrap();
    answer(&supervisor, "found", requests);
    let releasing = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        drop(release);
    };
    let (answered, ()) = tokio::join!(ask(&sender, "new"), releasing);
    assert_eq!(answered.as_deref(), Ok("found ?"));
    drop((gateways, cluster));
    own.shutdown_background();
}
