//! Points of the conformance list that no other test of clients covers. Where the cluster deliberately does better than the
//! list asks for, the test says so.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ErrorCode, Event, EventStream, Fetch, PathBound, ReadLevel,
    ScriptOptions, SessionChanged, SessionId, Target, UnsubscribeReason, UpdateStream, Value,
};
use quorate::domain::topic::specification::{Specification, TopicType};

use super::{Gateways, soon};
use crate::resume::line::{Breaks, Cut, Line};
use crate::test_cluster::{TestCluster, path, until};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The next value. Until then the topic stays subscribed, and nothing is lost.
async fn next_number(events: &mut EventStream) -> i64 {
    loop {
        match soon(events.next()).await.expect("the stream continues") {
            Event::Value { value: Some(value), .. } => {
                return i64::from_le_bytes(value[..].try_into().unwrap());
            }
            event @ (Event::Unsubscribed { .. } | Event::Reset { .. }) => panic!("{event:?}"),
            _ => {}
        }
    }
}

/// Stops a node; its sessions continue on others.
async fn stop(cluster: &mut TestCluster, gateways: &Gateways, node: &str) {
    gateways.by_node[node].stop(Duration::from_secs(5)).await;
    cluster.stop(node).await;
}

/// Point 6. Events continue on the next node: no value is sent again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_6_a_session_fails_over_without_a_new_log_in_and_others_see_it() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n3"]).await;
    let ann = "add principal \"ann\" \"secret\" [\"TOPIC_CONTROL\"]";
    soon(admin.change_security(ann, ScriptOptions::default())).await.unwrap();
    soon(admin.add_topic("x", TopicType::Int64)).await.unwrap();
    soon(admin.set("x", Value::Int64(1))).await.unwrap();
    cluster.settle().await;
    let log_in = |config: ClientConfig| config.password("ann", "secret");
    let client = gateways.client_with(&["n2", "n1"], log_in).await.unwrap();
    let mut events = soon(client.subscribe(">x")).await.unwrap();
    assert_eq!(next_number(&mut events).await, 1);
    // Nobody can log in with the former password any more.
    soon(admin.set_password("ann", "another")).await.unwrap();
    let (listed, mut watch) = soon(admin.watch_sessions("$Principal is 'ann'")).await.unwrap();
    assert_eq!(listed.len(), 1);

    stop(&mut cluster, &gateways, "n2").await;
    let event = loop {
        let event = soon(watch.next()).await.unwrap();
        if matches!(event.change, SessionChanged::FailedOver(_)) {
            break event;
        }
    };
    assert_eq!(event.change, SessionChanged::FailedOver("n2".to_owned()));
    assert_eq!((event.session.session, &*event.session.node), (client.session(), "n1"));
    let moved = soon(admin.sessions_where("$Principal is 'ann' and $ServerName is 'n1'")).await;
    assert_eq!(moved.unwrap(), [client.session()]);
    soon(admin.set("x", Value::Int64(2))).await.unwrap();
    assert_eq!(next_number(&mut events).await, 2);
}

/// Point 7. No buffer limits what a client may miss while it is away: the node reads it from the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_7_a_session_that_returns_to_its_node_receives_every_event_once() {
    /// More than the queue of a session holds.
    const COUNT: i64 = 6_000;
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n1"]).await;
    let off = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    let target = Target::Topic(soon(writer.add_topic("count", off)).await.unwrap().topic);
    // The first log-in at a node takes longer, and a client tries its next address then.
    soon(gateways.client(&["n2"]).await.close()).await;
    // A line to the node that stalls before the third value has arrived, and one that does not.
    let node = gateways.by_node["n2"].local_address();
    let cut = Cut { what: "value", nth: 3, after: false };
    let line = Line::open(&gateways.ca, node, cut, Breaks::Soon);
    let config = line.config_with(&[node], &gateways.authority);
    let client = soon(Client::connect(config)).await.unwrap();
    let mut events = soon(client.subscribe(">count")).await.unwrap();
    while !matches!(soon(events.next()).await, Some(Event::Current { .. })) {}

    let mut pending = Vec::new();
    for number in 1..=COUNT {
        pending.push(soon(writer.update(&target, Value::Int64(number))).await.unwrap());
    }
    for one in pending {
        soon(one).await.unwrap();
    }
    for expected in 1..=COUNT {
        assert_eq!(next_number(&mut events).await, expected);
    }
    assert!(line.is_dead() && client.statistics().reconnects > 0);
    assert_eq!(&*client.node(), "n2");
}

/// Point 10.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_10_a_session_filter_means_the_same_on_all_nodes_and_all_its_errors_are_listed() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let mut clients = Vec::new();
    for (node, team, floor) in [("n1", "blue", "1"), ("n2", "red", "2"), ("n3", "Blue", "2")] {
        let place = |mut config: ClientConfig| {
            config.properties.insert("Team".to_owned(), team.to_owned());
            config.properties.insert("Floor".to_owned(), floor.to_owned());
            config
        };
        clients.push(gateways.client_with(&[node], place).await.unwrap());
    }
    for node in NODES {
        let admin = gateways.client(&[node]).await;
        let cases: [(&str, &[usize]); 4] = [
            ("Team is 'blue' or Team is 'red' and Floor is '2'", &[0, 1]),
            ("(Team is 'blue' or Team is 'red') and Floor is '2'", &[1]),
            ("Team IS 'Blue' AND NOT Floor EQ '1'", &[2]),
            ("team is 'blue'", &[]),
        ];
        for (filter, expected) in cases {
            let found = soon(admin.sessions_where(filter)).await.unwrap();
            let found: BTreeSet<SessionId> = found.into_iter().collect();
            let expected: BTreeSet<SessionId> =
                expected.iter().map(|number| clients[*number].session()).collect();
            assert_eq!(found, expected, "{filter} on {node}");
        }
        let refused = soon(admin.sessions_where("Team is blue and Floor ne 2")).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::InvalidFilter));
        let text = refused.to_string();
        assert!(text.contains("at byte 8") && text.contains("at byte 26"), "{text}");
    }
}

/// Point 14.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_14_of_two_update_streams_from_different_nodes_the_newer_one_writes() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let (one, other) = (gateways.client(&["n1"]).await, gateways.client(&["n3"]).await);
    let set = async |stream: &UpdateStream, number: i64| {
        let sent = soon(stream.set(Value::Int64(number))).await.unwrap();
        soon(sent).await.err().and_then(|error| error.code())
    };
    let (at, plain) = (path("x"), Specification::plain(TopicType::Int64));
    let older = soon(one.open_stream(&at, Some(&plain), &[])).await.unwrap();
    assert_eq!(set(&older, 1).await, None);
    let newer = soon(other.open_stream(&at, Some(&plain), &[])).await.unwrap();
    assert!(older.created() && !newer.created());
    assert_eq!(set(&older, 2).await, Some(ErrorCode::InvalidStream));
    assert_eq!(set(&newer, 3).await, None);
}

/// Point 16.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_16_a_subscriber_on_any_node_keeps_a_topic_also_while_it_fails_over() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n1"]).await;
    let subscriber = gateways.client(&["n2", "n3"]).await;
    let _events = soon(subscriber.subscribe(">watched")).await.unwrap();
    let policy = [("REMOVAL", "when subscriptions < 1 for 2s")];
    let specification = Specification::new(TopicType::Int64, policy).unwrap();
    soon(writer.add_topic("watched", specification.clone())).await.unwrap();
    let node = cluster.node("n1").clone();
    let is_there = |at: &str| node.view().topic_at(&path(at)).is_some();
    // Another topic with the same policy shows that it has been applied.
    let is_applied = async |unwatched: &str| {
        soon(writer.add_topic(unwatched, specification.clone())).await.unwrap();
        until("a topic without subscribers is removed", || !is_there(unwatched)).await;
    };
    is_applied("before").await;
    assert!(is_there("watched"));
    stop(&mut cluster, &gateways, "n2").await;
    is_applied("after").await;
    assert!(is_there("watched"));
    soon(subscriber.close()).await;
    until("its last subscriber has ended", || !is_there("watched")).await;
}

/// Point 17.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_17_a_topic_outlives_the_failover_of_its_session_and_not_the_end() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let owner = gateways.client(&["n2", "n3"]).await;
    let policy = [("REMOVAL", "when this session closes")];
    let specification = Specification::new(TopicType::Int64, policy).unwrap();
    soon(owner.add_topic("own", specification.clone())).await.unwrap();
    stop(&mut cluster, &gateways, "n2").await;
    soon(owner.ping(ReadLevel::Linearizable)).await.unwrap();
    assert_eq!(&*owner.node(), "n3");
    let node = cluster.node("n1").clone();
    let is_there = |at: &str| node.view().topic_at(&path(at)).is_some();
    // The topics of sessions that have ended show that the policies have been applied, more than once.
    for ended in ["one", "other"] {
        let client = gateways.client(&["n1"]).await;
        soon(client.add_topic(ended, specification.clone())).await.unwrap();
        soon(client.close()).await;
        until("the topic of an ended session is removed", || !is_there(ended)).await;
        assert!(is_there("own"));
    }
    soon(owner.close()).await;
    until("the topic is removed", || !is_there("own")).await;
}

/// Point 22. A client that reads slowly is not closed where no value may be left out: it receives them from the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_22_a_slow_client_receives_every_value_or_is_unsubscribed_until_it_fails_over() {
    /// More than the client, the connection and the session's queue hold together.
    const COUNT: u64 = 6_000;
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n1"]).await;
    let mut targets = Vec::new();
    for (at, conflation) in [("kept", "off"), ("dropped", "unsubscribe")] {
        // Differences would fit into the buffers.
        let properties = [("CONFLATION", conflation), ("PUBLISH_VALUES_ONLY", "true")];
        let specification = Specification::new(TopicType::Binary, properties).unwrap();
        let added = soon(writer.add_topic(at, specification)).await.unwrap();
        targets.push(Target::Topic(added.topic));
    }
    let little = |mut config: ClientConfig| {
        config.event_batches = 1;
        config
    };
    let slow = gateways.client_with(&["n2", "n3"], little).await.unwrap();
    let mut events = soon(slow.subscribe("?.*//")).await.unwrap();
    while !matches!(soon(events.next()).await, Some(Event::Current { .. })) {}

    let (mut pending, mut value) = (Vec::new(), [0_u8; 1024]);
    for number in 1..=COUNT {
        value[..8].copy_from_slice(&number.to_le_bytes());
        for target in &targets {
            pending.push(soon(writer.update(target, Value::Binary(&value))).await.unwrap());
        }
    }
    for one in pending {
        soon(one).await.unwrap();
    }
    // Only now it reads.
    let (mut last, mut unsubscribed) = (0, None);
    while last < COUNT || unsubscribed.is_none() {
        match soon(events.next()).await.expect("the session continues") {
            Event::Value { topic, value: Some(value), .. } if topic.path.as_str() == "kept" => {
                let number = u64::from_le_bytes(value[..8].try_into().unwrap());
                assert_eq!(number, last + 1);
                last = number;
            }
            Event::Unsubscribed { topic, reason, .. } => {
                unsubscribed = Some((topic.path.to_string(), reason));
            }
            Event::Reset { reason, .. } => panic!("{reason:?}"),
            _ => {}
        }
    }
    assert_eq!(unsubscribed, Some(("dropped".to_owned(), UnsubscribeReason::BackPressure)));

    stop(&mut cluster, &gateways, "n2").await;
    let is_back = |event: &Event| {
        let topic = event.topic().map(|topic| topic.path.as_str());
        matches!(event, Event::Subscribed { .. }) && topic == Some("dropped")
    };
    while !is_back(&soon(events.next()).await.expect("the session continues")) {}
}

/// Point 23.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_23_a_topic_is_subscribed_until_it_is_deselected_in_all_scopes() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n1"]).await;
    soon(writer.add_topic("x", TopicType::Int64)).await.unwrap();
    let client = gateways.client(&["n2", "n3"]).await;
    // It selects nothing itself.
    let mut events = soon(client.selected_by_others(">x")).await.unwrap();
    for scope in ["one", "other"] {
        soon(client.select(scope, ">x")).await.unwrap();
    }
    soon(client.deselect("one", ">x")).await.unwrap();
    soon(writer.set("x", Value::Int64(1))).await.unwrap();
    assert_eq!(next_number(&mut events).await, 1);
    // The next node has the same scopes.
    stop(&mut cluster, &gateways, "n2").await;
    soon(client.deselect("one", ">x")).await.unwrap();
    soon(writer.set("x", Value::Int64(2))).await.unwrap();
    assert_eq!(next_number(&mut events).await, 2);
    soon(client.deselect("other", ">x")).await.unwrap();
    loop {
        match soon(events.next()).await.expect("the stream continues") {
            Event::Unsubscribed { reason, .. } => {
                assert_eq!(reason, UnsubscribeReason::Requested);
                break;
            }
            Event::Value { value, .. } => panic!("{value:?}"),
            _ => {}
        }
    }
    let refused = soon(client.select("$mine", ">x")).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::InvalidScope));
}

/// Point 24.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_24_the_pages_of_a_fetch_have_every_topic_once_and_a_limited_size() {
    const TOPICS: usize = 100;
    const PAGE_BYTES: usize = 4 * 1024;
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let (writer, reader) = (gateways.client(&["n1"]).await, gateways.client(&["n3"]).await);
    let paths: Vec<String> = (0..TOPICS).map(|number| format!("a/{number:03}")).collect();
    let adds = paths.iter().map(|path| writer.add_topic(path.as_str(), TopicType::Binary));
    soon(futures::future::try_join_all(adds)).await.unwrap();
    let value = [7_u8; 256];
    let sets = paths.iter().map(|path| writer.set(path.as_str(), Value::Binary(&value)));
    soon(futures::future::try_join_all(sets)).await.unwrap();

    let (mut seen, mut pages, mut from) = (Vec::<String>::new(), 0, None);
    loop {
        let fetch = Fetch {
            selector: "?a//".to_owned(),
            values: Some(0),
            bytes_max: Some(PAGE_BYTES as u32),
            from: from.take(),
            ..Fetch::default()
        };
        let page = soon(reader.fetch(fetch, ReadLevel::Linearizable)).await.unwrap();
        let bytes = page.topics.iter().map(|topic| topic.value.as_ref().unwrap().len());
        assert!(bytes.sum::<usize>() <= PAGE_BYTES);
        seen.extend(page.topics.iter().map(|topic| topic.path.to_string()));
        pages += 1;
        if !page.more {
            break;
        }
        from = seen.last().map(|last| PathBound { path: last.clone(), inclusive: false });
    }
    assert_eq!(seen, paths);
    assert!(pages > TOPICS * value.len() / PAGE_BYTES, "{pages}");
}
