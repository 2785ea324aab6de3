//! Replication switches: branches that are replicated, and branches that stay on their node.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::sync::Arc;
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use quorate::client::{
    Client, ErrorCode, Event, EventStream, ReadLevel, ReadOptions, SessionEnded, Target, Value,
};
use quorate::config::{NodeSettings, RunFlags};
use quorate::domain::topic::replicated::ReplicatedTopics;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::protocol::read::Fetch;
use quorate::replication::{BackupExtent, BackupSource, BackupState};
use quorate::supervisor::ExitCode;
use quorate_storage::Disk;
use quorate_storage::disk::RealDisk;

use crate::clients::{Gateways, soon};
use crate::resume::line::{Breaks, Cut, Line};
use crate::test_cluster::{PATIENCE, TestCluster, Writer, name, path};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

pub(super) fn all_but(branch: &str) -> ReplicatedTopics {
    ReplicatedTopics::all_but(vec![path(branch)])
}

pub(super) async fn three(topics: ReplicatedTopics) -> TestCluster {
    let mut cluster = TestCluster::new(3, &NODES);
    cluster.switches.topics = topics;
    cluster.start_all().await;
    cluster.settle().await;
    cluster
}

/// Stops the nodes' ports for clients, which hold on to the nodes.
pub(super) async fn close(gateways: Gateways) {
    for gateway in gateways.by_node.values() {
        assert!(gateway.stop(Duration::from_secs(5)).await.is_empty());
    }
}

pub(super) async fn add(client: &Client, text: &str) {
    let plain = Specification::plain(TopicType::Int64);
    soon(client.add_topic(&path(text), &plain)).await.unwrap();
}

pub(super) async fn set(client: &Client, text: &str, value: i64) {
    soon(client.set(&path(text), Value::Int64(value))).await.unwrap();
}

/// What a client can fetch, as `path=value`.
pub(super) async fn fetched(client: &Client, selector: &str) -> Vec<String> {
    let fetch = Fetch { selector: selector.to_owned(), values: Some(0), ..Fetch::default() };
    let read = ReadOptions { level: ReadLevel::Linearizable, ..ReadOptions::default() };
    let fetched = soon(client.fetch(fetch, read)).await.unwrap();
    let number = |bytes: &[u8]| i64::from_le_bytes(bytes.try_into().unwrap());
    let topics = fetched.topics.iter();
    let text = |value: Option<i64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    topics
        .map(|topic| format!("{}={}", topic.path, text(topic.value.as_deref().map(number))))
        .collect()
}

/// The next events as text, up to `last`.
pub(super) async fn until(events: &mut EventStream, last: &str) -> Vec<String> {
    let mut seen = Vec::new();
    while seen.last().is_none_or(|seen| seen != last) {
        seen.push(next(events).await);
    }
    seen
}

/// The next event as text.
pub(super) async fn next(events: &mut EventStream) -> String {
    loop {
        let event = soon(events.next()).await.expect("the stream continues");
        return match &event {
            Event::Subscribed { topic, .. } => format!("+{}", topic.path),
            Event::Unsubscribed { topic, .. } => format!("-{}", topic.path),
            Event::Value { topic, value, .. } => {
                let value = value.as_deref().unwrap();
                format!("{}={}", topic.path, i64::from_le_bytes(value.try_into().unwrap()))
            }
            Event::Current { .. } => "current".to_owned(),
            Event::Reset { position, .. } => {
                let of = if position.index.is_local() { "local" } else { "everything" };
                format!("reset {of}")
            }
            Event::Moved { .. } => continue,
            other => panic!("{other:?}"),
        };
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_outside_of_replication_stay_on_one_node_and_outlive_it() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = all_but("weather");
    cluster.start_all().await;
    let mut values = ["flights=-".to_owned(), "weather/EWR=-".to_owned()];
    for round in 1..4 {
        let gateways = Gateways::open(&cluster);
        let client = gateways.client(&["n1"]).await;
        if round == 1 {
            add(&client, "weather/EWR").await;
            add(&client, "flights").await;
        }
        assert_eq!(fetched(&client, "?.*//").await, values);
        let mut events = soon(client.subscribe("?.*//")).await.unwrap();
        let mut first = until(&mut events, "current").await;
        first.sort();
        let known = values.iter().filter(|value| !value.ends_with('-')).cloned();
        let mut expected: Vec<String> = ["+flights", "+weather/EWR", "current"]
            .map(str::to_owned)
            .into_iter()
            .chain(known)
            .collect();
        expected.sort();
        assert_eq!(first, expected);
        set(&client, "weather/EWR", round).await;
        assert_eq!(until(&mut events, &format!("weather/EWR={round}")).await.len(), 1);
        set(&client, "flights", 10 * round).await;
        assert_eq!(until(&mut events, &format!("flights={}", 10 * round)).await.len(), 1);
        values = [format!("flights={}", 10 * round), format!("weather/EWR={round}")];
        assert_eq!(fetched(&client, "?.*//").await, values);
        assert!(cluster.node("n1").view().topic_at(&path("weather/EWR")).is_none());
        client.close().await;
        close(gateways).await;
        cluster.stop("n1").await;
        cluster.start(&["n1"]).await;
    }
}

/// Values outside of replication may differ from node to node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_outside_of_replication_has_other_values_on_each_node() {
    let mut cluster = three(all_but("weather")).await;
    let gateways = Gateways::open(&cluster);
    let mut clients = Vec::new();
    for (number, node) in (1..).zip(NODES) {
        let client = gateways.client(&[node]).await;
        add(&client, "weather/EWR").await;
        set(&client, "weather/EWR", number).await;
        // Another type at the same path, and a topic that others do not have.
        let text = Specification::plain(TopicType::String);
        let other = if number == 1 { Specification::plain(TopicType::Int64) } else { text };
        soon(client.add_topic(&path("weather/JFK"), &other)).await.unwrap();
        add(&client, &format!("weather/of/{node}")).await;
        clients.push(client);
    }
    add(&clients[0], "flights").await;
    set(&clients[1], "flights", 7).await;
    for (number, (node, client)) in (1..).zip(NODES.into_iter().zip(&clients)) {
        let read = ReadOptions { level: ReadLevel::Linearizable, ..ReadOptions::default() };
        let fetch = Fetch { selector: "?.*//".to_owned(), ..Fetch::default() };
        let all = soon(client.fetch(fetch, read)).await.unwrap().topics;
        let all: Vec<&str> = all.iter().map(|topic| topic.path.as_str()).collect();
        assert_eq!(all, ["flights", "weather/EWR", "weather/JFK", &format!("weather/of/{node}")]);
        let values = fetched(client, "#>flights////>weather/EWR").await;
        assert_eq!(values, ["flights=7".to_owned(), format!("weather/EWR={number}")]);
    }
    // A removal concerns the topics of one node, and those of the cluster.
    assert_eq!(soon(clients[0].remove("?weather//")).await, Ok(3));
    assert_eq!(fetched(&clients[1], ">weather/EWR").await, ["weather/EWR=2"]);
    assert_eq!(soon(clients[1].remove("?.*//")).await, Ok(4));
    assert_eq!(fetched(&clients[2], ">weather/EWR").await, ["weather/EWR=3"]);
    drop((clients, gateways));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_replicates_other_topics_is_refused_and_names_both() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3", "n4"]);
    cluster.switches.topics = all_but("weather");
    cluster.joining.insert("n4".to_owned(), false);
    cluster.start(&NODES).await;
    cluster.settle().await;
    for (topics, text) in [
        (ReplicatedTopics::default(), "all topics"),
        (ReplicatedTopics::only(vec![path("weather")]), r#"include = ["weather"]"#),
    ] {
        cluster.switches.topics = topics;
        let refused = Box::pin(soon(cluster.try_start("n4", cluster.dir_of("n4")))).await;
        let error = refused.err().expect("it does not join");
        let message = error.to_string();
        assert!(
            message.contains(text) && message.contains(r#"exclude = ["weather"]"#),
            "{message}"
        );
        assert!(message.contains("Use the same section on all nodes"), "{message}");
        assert_eq!(error.exit_code(), ExitCode::WRONG_CLUSTER);
    }
    cluster.switches.topics = all_but("weather");
    cluster.start(&["n4"]).await;
    cluster.settle().await;
}

/// Nobody would see topics that are replicated at the path of a local branch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_does_not_start_with_settings_that_hide_topics() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    let mut writer = Writer::open(cluster.node("n1"), 7).await;
    for topic in ["weather/today", "stock"] {
        writer.add_topic(topic).await;
    }
    cluster.stop_all().await;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let (dir, restored) = (cluster.dir_of("n1"), cluster.dir_of("restored"));
    let source = BackupSource::read(&disk, &dir, BackupExtent::WholeLog).unwrap();
    let backup: Vec<u8> = source.pieces().flat_map(Result::unwrap).collect();
    let state = BackupState::read(&mut &backup[..]).unwrap();
    state.restore(&disk, &restored, &name("n1")).await.unwrap();
    for (topics, branches) in [
        (all_but("weather"), "weather"),
        (ReplicatedTopics::only(vec![path("news")]), "stock, weather"),
    ] {
        cluster.switches.topics = topics;
        let refused = Box::pin(soon(cluster.try_start("n1", restored.clone()))).await;
        let refused = refused.err().expect("it does not start");
        let text = refused.to_string();
        assert!(text.starts_with(&format!("the backup has topics in {branches}, which")), "{text}");
        assert_eq!(refused.exit_code(), ExitCode::USAGE);
    }
    for topics in [all_but("news"), all_but("stock")] {
        let is_first = topics == all_but("news");
        cluster.switches.topics = topics;
        let started = Box::pin(soon(cluster.try_start("n1", restored.clone()))).await;
        assert_eq!(started.is_ok(), is_first, "later starts check the topics too");
        if let Ok(running) = started {
            soon(running.node.started()).await;
            assert_eq!(running.node.view().topics().len(), 2);
            running.local.unwrap().stop(PATIENCE).await;
            running.node.stop(PATIENCE).await;
        }
    }
}

/// Point 1 of the conformance list.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_1_include_and_exclude_together_are_refused_at_the_start() {
    let mut cluster = three(all_but("weather")).await;
    // The settings of the third node say both; the others continue without it.
    cluster.stop("n3").await;
    let text =
        "name = 'n3'\n[replication]\ntopics = { include = ['flights'], exclude = ['weather'] }\n";
    let refused = NodeSettings::parse(text, &cluster.dir_of("n3"), &RunFlags::default());
    let message = refused.unwrap_err().to_string();
    for word in ["replication.topics", "include", "exclude", "flights", "weather"] {
        assert!(message.contains(word), "{word} in {message}");
    }
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    add(&client, "flights").await;
    set(&client, "flights", 1).await;
}

/// Point 21 of the conformance list.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_21_a_topic_that_retains_no_value_reaches_all_subscribers_and_nobody_later() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3", "n4"]);
    cluster.switches.topics = all_but("weather");
    cluster.joining.insert("n4".to_owned(), false);
    cluster.start(&NODES).await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n1"]).await;
    let passing = [("DONT_RETAIN_VALUE", "true")];
    let passing = Specification::new(TopicType::Int64, passing).unwrap();
    soon(writer.add_topic(&path("ticks"), &passing)).await.unwrap();
    let mut clients = Vec::new();
    for node in NODES {
        let client = gateways.client(&[node]).await;
        let mut events = soon(client.subscribe(">ticks")).await.unwrap();
        assert_eq!(until(&mut events, "current").await, ["+ticks", "current"]);
        clients.push((client, events));
    }
    for value in [5, 5, 5, 6] {
        set(&writer, "ticks", value).await;
    }
    for (client, events) in &mut clients {
        let expected = ["ticks=5", "ticks=5", "ticks=5", "ticks=6"];
        assert_eq!(until(events, "ticks=6").await, expected, "equal values are published too");
        let mut later = soon(client.subscribe("?ticks")).await.unwrap();
        assert_eq!(until(&mut later, "current").await, ["+ticks", "current"]);
        assert_eq!(fetched(client, ">ticks").await, ["ticks=-"]);
    }
    cluster.start(&["n4"]).await;
    cluster.settle().await;
    assert!(cluster.node("n4").view().topic_at(&path("ticks")).unwrap().value().is_none());
}

/// The test data, loaded over one node with `exclude = ["weather"]`: topics of each node, by branch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_flights_are_on_all_nodes_and_the_other_branch_where_it_was_loaded() {
    const LINES: usize = 2_000;
    let mut cluster = three(all_but("weather")).await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n2"]).await;
    let json = Specification::plain(TopicType::Json);
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/flights-2013-01.ndjson.gz");
    let lines = BufReader::new(MultiGzDecoder::new(File::open(file).unwrap())).lines();
    let mut newest = BTreeMap::new();
    let mut pending = Vec::new();
    for line in lines.take(LINES) {
        let line: serde_json::Value = serde_json::from_str(&line.unwrap()).unwrap();
        let (topic, value) = (path(line["topic"].as_str().unwrap()), line["value"].to_string());
        if !newest.contains_key(&topic) {
            soon(client.add_topic(&topic, &json)).await.unwrap();
        }
        let target = Target::Path(topic.clone());
        pending.push(soon(client.update(&target, Value::Json(value.as_bytes()))).await.unwrap());
        newest.insert(topic, value);
    }
    for one in pending {
        soon(one).await.unwrap();
    }
    let (local, shared): (BTreeMap<_, _>, BTreeMap<_, _>) =
        newest.into_iter().partition(|(topic, _)| topic.as_str().starts_with("weather/"));
    assert!(local.len() >= 3 && shared.len() > 100);
    // Node, topics with their values in the replicated branches, in the other one.
    let nothing = BTreeMap::new();
    let table = [("n1", &shared, &nothing), ("n2", &shared, &local), ("n3", &shared, &nothing)];
    let check = async |gateways: &Gateways, nodes: &[&str]| {
        for (node, shared, local) in table.iter().filter(|(node, ..)| nodes.contains(node)) {
            let client = gateways.client(&[node]).await;
            let read = ReadOptions { level: ReadLevel::Linearizable, ..ReadOptions::default() };
            let fetch = Fetch { selector: "?.*//".into(), values: Some(0), ..Fetch::default() };
            let found = soon(client.fetch(fetch, read)).await.unwrap();
            assert!(!found.more);
            let found: BTreeMap<_, _> = found
                .topics
                .into_iter()
                .map(|one| (one.path, String::from_utf8(one.value.unwrap().to_vec()).unwrap()))
                .collect();
            let expected: BTreeMap<_, _> = shared.iter().chain(local.iter()).collect();
            assert_eq!(found.iter().collect::<BTreeMap<_, _>>(), expected, "{node}");
        }
    };
    check(&gateways, &NODES).await;
    // The leader fails; then the node with the other branch restarts.
    let leader = cluster.leader().await;
    drop(client);
    close(gateways).await;
    cluster.stop(&leader).await;
    let rest: Vec<&str> = NODES.into_iter().filter(|node| *node != leader).collect();
    cluster.leader().await;
    let gateways = Gateways::open(&cluster);
    check(&gateways, &rest).await;
    close(gateways).await;
    cluster.start(&[&leader]).await;
    cluster.restart("n2").await;
    check(&Gateways::open(&cluster), &NODES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_that_are_not_replicated_end_with_their_node() {
    let mut cluster = TestCluster::new(3, &NODES);
    cluster.switches.sessions = false;
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let node = |node: &str| gateways.by_node[node].local_address();
    // The connection breaks, and both nodes can be reached: the session continues on its own.
    let cut = Cut { what: "acknowledged", nth: 1, after: false };
    let line = Line::open(&gateways.ca, node("n1"), cut, Breaks::Soon);
    let config = line.config_with(&[node("n2"), node("n1")], &gateways.authority);
    let client = soon(Client::connect(config)).await.unwrap();
    let mut events = soon(client.subscribe(">flights")).await.unwrap();
    assert!(line.is_dead());
    assert_eq!(&*client.node(), "n1");
    add(&client, "flights").await;
    assert_eq!(next(&mut events).await, "current");
    let session = client.session();
    gateways.by_node["n1"].stop(Duration::from_secs(5)).await;
    cluster.stop("n1").await;
    let mut states = client.states();
    let ended = soon(states.wait_for(|state| state.ended().is_some())).await.unwrap().ended();
    let is_over = |code| matches!(code, ErrorCode::NoSuchSession | ErrorCode::Expired);
    match ended.as_deref() {
        Some(SessionEnded::ByCluster { code, .. }) if is_over(*code) => {}
        other => panic!("{other:?}"),
    }
    crate::test_cluster::until("the session is forgotten", || {
        cluster.node("n2").view().session(session).is_none()
    })
    .await;
    let client = gateways.client(&["n2"]).await;
    assert_eq!(fetched(&client, ">flights").await, ["flights=-"], "topics are replicated");
}
