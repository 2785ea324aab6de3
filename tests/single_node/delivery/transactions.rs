//! What a node does with transactions: their events, histories, refusals and rate.

use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ErrorCode, Event, EventStream, History, ReadLevel, RequestError,
    ScriptOptions, StartFrom, Step, TopicType, Transaction, Value,
};
use quorate::clock::Clock;
use quorate::config::settings::LimitSettings;
use quorate::domain::id::{Index, Position};
use quorate::domain::limits::READER_TRANSACTION_BYTES_MAX;

use crate::harness::{Node, soon};

fn put(path: &str, text: &str) -> Step {
    Step::set(path, Value::String(text)).or_add(TopicType::String)
}

async fn send(
    client: &Client,
    steps: impl IntoIterator<Item = Step>,
) -> Result<Index, RequestError> {
    Ok(soon(client.transact(&Transaction::from_iter(steps))).await?.index)
}

/// The values and removals up to the value of `t/end`.
async fn changes(events: &mut EventStream) -> Vec<(Position, String)> {
    let mut found = Vec::new();
    loop {
        match soon(events.next()).await.unwrap() {
            Event::Value { topic, .. } if topic.path.as_str() == "t/end" => return found,
            Event::Value { position, topic, value, .. } => {
                found.push((position, format!("{} = {value:?}", topic.path)));
            }
            Event::Unsubscribed { position, topic, .. } => {
                found.push((position, format!("{} removed", topic.path)));
            }
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_of_some_topics_learns_of_the_end_at_once() {
    let node = Node::start().await;
    let writer = node.client().await;
    let reader = node.client().await;
    let mut batches = reader.subscribe("?t//").await.unwrap().batches();
    soon(batches.next()).await.unwrap();
    let began = Clock::system().now();
    for _ in 0..20 {
        let steps = [put("t/a", "1"), put("t/b", "1"), put("other", "1")];
        let index = send(&writer, steps).await.unwrap();
        let batch = soon(batches.next()).await.unwrap();
        let values = batch.iter().filter(|event| matches!(event, Event::Value { .. }));
        assert_eq!(Vec::from_iter(values.map(|event| event.position().index)), [index; 2]);
    }
    // Waiting for a heartbeat would take two seconds each time.
    assert!(began.elapsed() < Duration::from_secs(20));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_events_from_disk_are_the_same_from_every_position() {
    let node = Node::start_behind_with(LimitSettings::default().into()).await;
    let client = node.client().await;
    let mut live = client.subscribe("?t//").await.unwrap();
    // Long values are read from the log, and short ones from its outline.
    let [x, y] = ["x", "y"].map(|letter| letter.repeat(1_000));
    let steps = [put("t/a", &x), put("t/b", &y), put("other", "1"), put("t/c", "1")];
    let first = send(&client, steps).await.unwrap();
    send(&client, [put("t/a", "never"), put("t/b", "never").if_missing()]).await.unwrap_err();
    send(&client, [Step::check("t/a").if_version(first), put("t/c", "2")]).await.unwrap();
    let steps = [put("t/c", &y), put("t/a", &x), put("t/b", "3")];
    let second = send(&client, steps).await.unwrap();
    send(&client, [put("t/c", "4"), put("t/d", "4")]).await.unwrap();
    send(&client, [Step::remove("t/d"), put("t/c", "5")]).await.unwrap();
    send(&client, [put("t/end", "")]).await.unwrap();
    let expected = changes(&mut live).await;
    assert_eq!(expected.len(), 11, "{expected:?}");

    for (seen, (position, _)) in (1..).zip(&expected) {
        let from = StartFrom { lineage: None, position: *position };
        let continuing = |mut config: ClientConfig| {
            config.continues = true;
            config.from(from)
        };
        let later = node.client_with(continuing).await;
        let mut events = later.subscribe("?t//").await.unwrap();
        // A new session is not sent the removal of a topic of which it has seen nothing.
        let is_unknown = expected.get(seen).is_some_and(|(_, next)| next == "t/d removed");
        let seen = seen + usize::from(is_unknown);
        assert_eq!(changes(&mut events).await, expected[seen..], "after {position}");
    }

    let history = History { path: "t/a".to_owned(), ..History::default() };
    let values = soon(client.history(history, ReadLevel::Local)).await.unwrap().values;
    let values = Vec::from_iter(values.iter().map(|it| (it.index, it.value.as_deref())));
    assert_eq!(values, [(first, Some(x.as_bytes())), (second, Some(x.as_bytes()))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_has_whole_batches_and_neither_skips_nor_repeats_single_events() {
    let node = Node::start().await;
    let client = node.client().await;
    let all = |text| ["t/a", "t/b", "t/c", "other"].map(|path| put(path, text));
    send(&client, all("1")).await.unwrap();
    let index = send(&client, all("2")).await.unwrap();
    send(&client, [put("t/end", "")]).await.unwrap();
    // The ordinal of the start, and the ordinals that then arrive as single events and as a batch.
    let (whole, none): (&[u32], &[u32]) = (&[0, 1, 2], &[]);
    for (ordinal, single, batched) in
        [(0, &[1, 2][..], whole), (1, &[2][..], whole), (2, none, none), (u32::MAX, none, none)]
    {
        let from = StartFrom { lineage: None, position: Position { index, ordinal } };
        let reader = node.client_with(|config: ClientConfig| config.from(from)).await;
        let found = changes(&mut reader.subscribe("?t//").await.unwrap()).await;
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.0.ordinal)), single, "from {ordinal}");

        let reader = node.client_with(|config: ClientConfig| config.from(from)).await;
        let first = first_batch(&reader, "?t//").await;
        let found = first.iter().filter(|at| at.index == index).map(|at| at.ordinal);
        assert_eq!(Vec::from_iter(found), batched, "from {ordinal}");
    }

    // A subscriber of one topic has all that it wants of the transaction.
    let from = StartFrom { lineage: None, position: Position { index, ordinal: 0 } };
    let reader = node.client_with(|config: ClientConfig| config.from(from)).await;
    assert_eq!(changes(&mut reader.subscribe("?t/(a|end)").await.unwrap()).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_repeats_a_command_that_is_too_long_to_remember() {
    let node = Node::start().await;
    let client = node.client().await;
    for copy in ["x", "y"] {
        soon(client.put_view(copy, &format!("map ?t/ to {copy}/<path(1)>"))).await.unwrap();
    }
    let all = |text| (0..200).map(move |at| put(&format!("t/{at}"), text));
    send(&client, all("1")).await.unwrap();
    // With the two views, this command has 600 events.
    let position = Position { index: send(&client, all("2")).await.unwrap(), ordinal: 0 };
    send(&client, [put("t/end", "")]).await.unwrap();
    let from = StartFrom { lineage: None, position };
    let reader = node.client_with(|config: ClientConfig| config.from(from)).await;
    assert_eq!(first_batch(&reader, "?t/(0|end)").await, [position]);
}

/// The positions of the values in the first batch that has any.
async fn first_batch(reader: &Client, selector: &str) -> Vec<Position> {
    let mut batches = reader.subscribe(selector).await.unwrap().batches();
    loop {
        let batch = soon(batches.next()).await.unwrap();
        let values = batch.iter().filter(|event| matches!(event, Event::Value { .. }));
        let positions = Vec::from_iter(values.map(Event::position));
        if !positions.is_empty() {
            return positions;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_names_its_step_and_discloses_no_value() {
    let node = Node::start().await;
    let admin = node.client().await;
    let version = send(&admin, [put("blind/a", "1"), put("secret", "1")]).await.unwrap();
    let script = r#"set roles for named sessions []
        add principal "ann" "secret" ["R"]
        set "R" path "own" permissions [READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
        set "R" path "blind" permissions [UPDATE_TOPIC]
        limit each branch below "own" to 1 topics"#;
    admin.change_security(script, ScriptOptions::default()).await.unwrap();
    let ann = node.client_with(|config| config.password("ann", "secret")).await;
    let denied = ErrorCode::PermissionDenied;
    for (failing, at, expected, part) in [
        (Step::check("secret").if_version(version), "secret", denied, "READ_TOPIC"),
        (Step::check("missing").if_missing(), "missing", denied, "READ_TOPIC"),
        (put("secret", "2"), "secret", denied, "UPDATE_TOPIC"),
        (put("missing", "2"), "missing", denied, "UPDATE_TOPIC"),
        (put("blind/a", "2").if_value("1"), "blind/a", denied, "READ_TOPIC"),
        (put("blind/new", "2"), "blind/new", denied, "MODIFY_TOPIC"),
        (Step::set("blind/new", 2), "blind/new", ErrorCode::NoSuchTopic, "MODIFY_TOPIC"),
        (Step::remove("blind/a"), "blind/a", denied, "MODIFY_TOPIC"),
        (put("own/a/b", "2"), "own/a/b", ErrorCode::QuotaExceeded, "own/a is limited"),
        (Step::set("own/b", 2).without_adding(), "own/b", ErrorCode::NoSuchTopic, "step 2 (own/b)"),
        (Step::remove("own/a"), "own/a", ErrorCode::InvalidTransaction, "step 1"),
    ] {
        let refused = send(&ann, [put("own/a", "2"), failing]).await.unwrap_err();
        let RequestError::StepRefused { code, text, step, path, .. } = &refused else {
            panic!("{refused:?}")
        };
        assert_eq!((*code, *step, &**path), (expected, 2, at));
        assert!(text.contains(part), "{text}");
    }
    let steps = [put("own/a", "2").if_missing(), put("blind/a", "2").if_version(version)];
    send(&ann, steps).await.unwrap();
    send(&ann, [Step::set("blind/a", "3")]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_cannot_probe_hidden_topics_or_fill_the_log() {
    let node = Node::start().await;
    let admin = node.client().await;
    send(&admin, [put("t/live/a", "2"), put("t/delayed/a", "1")]).await.unwrap();
    let script = r#"set roles for named sessions []
        add principal "ann" "secret" ["R"]
        set "R" path "t" permissions [READ_TOPIC]"#;
    admin.change_security(script, ScriptOptions::default()).await.unwrap();
    admin.put_branch_mapping("t/live", &[("all", "t/delayed")]).await.unwrap();
    let ann = node.client_with(|config| config.password("ann", "secret")).await;
    let long = "x".repeat(READER_TRANSACTION_BYTES_MAX);
    for (client, path, value, refusal) in [
        (&ann, "t/delayed/a", "1", None),
        (&ann, "t/live/a", "2", Some(ErrorCode::PermissionDenied)),
        (&admin, "t/live/a", "2", None),
        (&ann, "t/delayed/a", &long[200..], Some(ErrorCode::UnsatisfiedConstraint)),
        (&ann, "t/delayed/a", &long, Some(ErrorCode::ValueTooLarge)),
        (&admin, "t/delayed/a", &long, Some(ErrorCode::UnsatisfiedConstraint)),
    ] {
        let answer = send(client, [Step::check(path).if_value(value)]).await;
        assert_eq!(answer.err().map(|error| error.code().unwrap()), refusal, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_changing_step_counts_against_the_publish_rate() {
    let limits = LimitSettings { publish_rate_max: Some(10), ..LimitSettings::default() };
    let node = Node::start_with(limits.into()).await;
    let client = node.client().await;
    let began = Clock::system().now();
    for _ in 0..3 {
        send(&client, (0..10).map(|at| put(&format!("t/{at}"), "1"))).await.unwrap();
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
}
