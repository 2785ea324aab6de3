//! Sessions with topics in the local log of their node and in the log of the cluster: failover, a lost
//! quorum, starts in the past, and requests that concern both logs.

use std::time::Duration;

use quorate::client::{
    Client, ConnectionState, ErrorCode, Event, History, Position, ReadOptions, RequestError,
    SessionControl, StartFrom, Target, Value,
};
use quorate::domain::id::SessionId;
use quorate::domain::topic::replicated::ReplicatedTopics;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::protocol::read::Fetch;

use crate::clients::switches::{add, all_but, close, fetched, next, set, three, until};
use crate::clients::{Gateways, soon};
use crate::resume::line::{Breaks, Cut, Line};
use crate::test_cluster::{TestCluster, path};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_moves_is_reset_where_nodes_differ_and_continues_elsewhere() {
    let mut cluster = three(all_but("weather")).await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n2"]).await;
    let watcher = gateways.client(&["n1", "n2"]).await;
    for client in [&writer, &watcher] {
        add(client, "weather/EWR").await;
    }
    add(&writer, "flights").await;
    set(&watcher, "weather/EWR", 1).await;
    set(&writer, "weather/EWR", 2).await;
    set(&writer, "flights", 1).await;
    let mut all = soon(watcher.subscribe("?.*//")).await.unwrap();
    let mut flights = soon(watcher.subscribe(">flights")).await.unwrap();
    let mut first = until(&mut all, "current").await;
    first.sort();
    assert_eq!(first, ["+flights", "+weather/EWR", "current", "flights=1", "weather/EWR=1"]);
    until(&mut flights, "current").await;
    let target = Target::Path(path("weather/EWR"));
    assert_eq!(&*watcher.node(), "n1");
    gateways.by_node["n1"].stop(Duration::from_secs(5)).await;
    cluster.stop("n1").await;
    // Whatever the client sends while it moves, it gets an answer.
    let sent = soon(watcher.update(&target, Value::Int64(3))).await.unwrap();
    match soon(sent).await {
        Ok(_) => set(&writer, "weather/EWR", 2).await,
        Err(RequestError::NodeLeft { .. }) => {}
        other => panic!("{other:?}"),
    }
    set(&writer, "flights", 2).await;
    let mut seen = Vec::new();
    while !["flights=2", "weather/EWR=2"].iter().all(|one| seen.iter().any(|seen| seen == one)) {
        seen.push(next(&mut all).await);
    }
    assert_eq!(&*watcher.node(), "n2");
    // The other branch continues: it is not introduced again.
    assert!(seen.contains(&"reset local".to_owned()), "{seen:?}");
    assert!(!seen.contains(&"+flights".to_owned()) && seen.contains(&"+weather/EWR".to_owned()));
    assert_eq!(
        until(&mut flights, "flights=2").await,
        ["flights=2"],
        "no reset where nothing differs"
    );
    set(&watcher, "weather/EWR", 4).await;
    assert_eq!(fetched(&writer, ">weather/EWR").await, ["weather/EWR=4"]);
    until(&mut all, "weather/EWR=4").await;
    drop((watcher, writer, gateways));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_returns_to_its_node_loses_and_repeats_no_command() {
    let cluster = three(ReplicatedTopics::only(vec![path("shared/by/all")])).await;
    let gateways = Gateways::open(&cluster);
    let other = gateways.client(&["n2"]).await;
    // Lines to the node that stall before an answer has arrived, and one that does not.
    let node = gateways.by_node["n1"].local_address();
    let line = |nth| {
        let cut = Cut { what: "acknowledged", nth, after: false };
        Line::open(&gateways.ca, node, cut, Breaks::Soon)
    };
    let lines = [line(2), line(1)];
    let config = lines[0].config_with(&[lines[1].address(), node], &gateways.authority);
    let client = soon(Client::connect(config)).await.unwrap();
    let off = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    let topic = soon(client.add_topic(&path("count"), &off)).await.unwrap().topic;
    assert!(topic.is_local());
    add(&client, "shared/by/all/nodes").await;
    assert_eq!(fetched(&other, "?.*//").await, ["shared/by/all/nodes=-"]);
    let mut events = soon(client.subscribe(">count")).await.unwrap();
    until(&mut events, "current").await;
    let target = Target::Topic(topic);
    let mut pending = Vec::new();
    for number in 1..=600 {
        pending.push(soon(client.update(&target, Value::Int64(number))).await.unwrap());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for one in pending {
        soon(one).await.unwrap();
    }
    assert!(lines.iter().any(Line::is_dead) && client.statistics().reconnects > 0);
    assert_eq!(fetched(&client, ">count").await, ["count=600"]);
    let seen = until(&mut events, "count=600").await;
    let expected: Vec<String> = (1..=600).map(|number| format!("count={number}")).collect();
    assert_eq!(seen, expected, "no value is skipped or repeated, and nothing is reset");
    let history = History { path: "count".to_owned(), ..History::default() };
    let page = soon(client.history(history, ReadOptions::default())).await.unwrap();
    assert_eq!(page.values.len(), 600, "each command was applied once");
}

/// It may have moved to this node after it was found on another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_is_not_forgotten_while_it_is_attached() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = all_but("weather");
    cluster.start_all().await;
    let (local, session) = (cluster.up["n1"].local.clone().unwrap(), SessionId(7));
    let attached = soon(local.attach(session, "")).await;
    let is_known = || local.view().session(session).is_some();
    crate::test_cluster::until("it is recorded", is_known).await;
    soon(local.forget(&[session])).await;
    assert!(is_known());
    drop(attached);
    soon(local.forget(&[session])).await;
    assert!(local.view().session(session).is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_local_log_is_purged_and_its_readers_continue_from_disk() {
    const UPDATES: usize = 120;
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = ReplicatedTopics::only(Vec::new());
    cluster.retention.snapshot_every_bytes = 2 << 20;
    cluster.retention.retain_bytes = 2 << 20;
    cluster.retention.journal_bytes = 1;
    cluster.start_all().await;
    let gateways = Gateways::open(&cluster);
    let (writer, reader) = (gateways.client(&["n1"]).await, gateways.client(&["n1"]).await);
    let off = Specification::new(TopicType::Binary, [("CONFLATION", "off")]).unwrap();
    let topic = soon(writer.add_topic(&path("large"), &off)).await.unwrap().topic;
    let mut events = soon(reader.subscribe("?large")).await.unwrap();
    let value = |number: usize| vec![number as u8; 64 * 1024];
    let local = cluster.up["n1"].local.clone().unwrap();
    for number in 0..UPDATES {
        let value = value(number);
        let sent = soon(writer.update(&Target::Topic(topic), Value::Binary(&value))).await.unwrap();
        soon(sent).await.unwrap();
    }
    let mut received = 0;
    while received < UPDATES {
        if let Some(Event::Value { value: Some(found), .. }) = soon(events.next()).await {
            assert_eq!(found, value(received), "value {received}");
            received += 1;
        }
    }
    crate::test_cluster::until("the log is purged", || local.first_entry() > (1 << 47) + 1).await;
    drop((writer, reader, events, local));
    close(gateways).await;
    cluster.stop("n1").await;
    cluster.start(&["n1"]).await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    let fetch = Fetch { selector: ">large".into(), values: Some(0), ..Fetch::default() };
    let found = soon(client.fetch(fetch, ReadOptions::default())).await.unwrap().topics;
    assert_eq!(found[0].value.as_deref(), Some(&value(UPDATES - 1)[..]));
    assert_eq!(found[0].topic, topic);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_outside_of_replication_need_no_quorum() {
    let mut cluster = three(all_but("weather")).await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    add(&client, "weather/EWR").await;
    let mut events = soon(client.subscribe("?weather//")).await.unwrap();
    until(&mut events, "current").await;
    for node in ["n2", "n3"] {
        gateways.by_node[node].stop(Duration::from_secs(5)).await;
        cluster.stop(node).await;
    }
    let mut states = client.states();
    let suspended = |state: &ConnectionState| matches!(state, ConnectionState::Suspended { .. });
    soon(states.wait_for(suspended)).await.unwrap();
    set(&client, "weather/EWR", 1).await;
    assert_eq!(until(&mut events, "weather/EWR=1").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_in_the_past_has_the_present_of_the_local_log() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = all_but("weather");
    cluster.start_all().await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n1"]).await;
    for topic in ["flights", "weather"] {
        add(&writer, topic).await;
        for value in 1..4 {
            set(&writer, topic, value).await;
        }
    }
    let from = StartFrom { lineage: None, position: Position::START };
    let client = gateways.client_with(&["n1"], |mut config| {
        config.from = Some(from);
        config
    });
    let client = client.await.unwrap();
    let mut events = soon(client.subscribe("?.*//")).await.unwrap();
    let mut seen = Vec::new();
    while !["flights=3", "weather=3", "current"]
        .iter()
        .all(|one| seen.iter().any(|seen| seen == one))
    {
        seen.push(next(&mut events).await);
    }
    let of =
        |branch: &str| -> Vec<&String> { seen.iter().filter(|one| one.contains(branch)).collect() };
    assert_eq!(of("flights"), ["+flights", "flights=1", "flights=2", "flights=3"]);
    assert_eq!(of("weather"), ["+weather", "weather=3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listeners_streams_patches_and_selections_by_others_span_both_logs() {
    let cluster = three(all_but("weather")).await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let client = gateways.client(&["n2"]).await;
    let mut notices = soon(client.listen("?.*//")).await.unwrap();
    let mut selected = soon(client.selected_by_others("?.*//")).await.unwrap();
    let json = Specification::plain(TopicType::Json);
    for topic in ["flights", "weather"] {
        soon(client.add_topic(topic, json.clone())).await.unwrap();
        let Some(Event::Added { topic: added, .. }) = soon(notices.next()).await else { panic!() };
        assert_eq!(added.path.as_str(), topic);
        // An update stream, and a change under the constraint that the version is still the same.
        let stream = soon(client.open_stream(&path(topic), None, &[])).await.unwrap();
        soon(soon(stream.set(Value::Json(b"{\"a\":1}"))).await.unwrap()).await.unwrap();
        let patch = serde_json::json!([{ "op": "add", "path": "/b", "value": 2 }]);
        soon(client.patch_json(topic, &patch)).await.unwrap();
        let late = soon(soon(stream.set(Value::Json(b"{}"))).await.unwrap()).await;
        assert_eq!(late.unwrap_err().code(), Some(ErrorCode::InvalidStream));
    }
    let select = SessionControl::Select {
        scope: Some("given".to_owned()),
        selector: "?.*//".to_owned(),
        select: true,
    };
    assert_eq!(soon(admin.control_sessions(&[client.session()], &select)).await, Ok(1));
    let mut values = Vec::new();
    while values.len() < 2 {
        if let Some(Event::Value { topic, value: Some(value), .. }) = soon(selected.next()).await {
            values.push((topic.path.to_string(), value));
        }
    }
    values.sort();
    let value = "{\"a\":1,\"b\":2}";
    assert_eq!(values, ["flights", "weather"].map(|topic| (topic.to_owned(), value.into())));
    // What a local log cannot do is refused.
    let policy = [("REMOVAL", "when no updates for 1m")];
    let removed = Specification::new(TopicType::Json, policy).unwrap();
    let refused = soon(client.add_topic("weather/JFK", removed)).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::InvalidSpecification));
    let will = client.set_will("weather", Value::Json(b"{}"), Duration::ZERO);
    assert_eq!(soon(will).await.unwrap_err().code(), Some(ErrorCode::OtherLog));
}
