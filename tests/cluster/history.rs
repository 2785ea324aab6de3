//! Events that have left memory, read from disk.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate::domain::command::step::{Step, StepAction};
use quorate::domain::command::{
    Command, PatchTopic, RemoveTopics, SetByPath, SetTopic, Transact, Update,
};
use quorate::domain::constraint::Constraint;
use quorate::domain::effect::Effect;
use quorate::domain::id::{Index, Position, SessionId, TopicId};
use quorate::domain::outcome::Outcome;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::domain::topic::value::TypedValue;
use quorate::replica::{
    HistoryError, HistoryFrom, HistoryPage, HistoryRequest, JournalReader, PastValue, Read,
    Subject, explain,
};
use quorate::replication::Replication;
use quorate_storage::Disk;
use quorate_storage::disk::RealDisk;

use crate::test_cluster::{PATIENCE, TestCluster, Writer, path, until, update};

/// Reads everything after a position: the values of the topic, in order. `None` when it is gone.
async fn values(
    node: &Replication,
    reader: &mut JournalReader,
    from: Position,
) -> Option<Vec<u64>> {
    let (mut position, mut values) = (from, Vec::new());
    let until = node.journal().applied_now();
    loop {
        match reader.after(position, 7).await {
            Read::Blocks(blocks) => {
                let from = position;
                for event in blocks.iter().flat_map(|block| block.after(from).to_vec()) {
                    assert!(event.position > position, "{event:?} after {position}");
                    position = event.position;
                    if let Effect::Value { value: Some(value), .. } = event.effect {
                        values.push(u64::from_be_bytes(value[..].try_into().unwrap()));
                    }
                }
            }
            Read::CaughtUp => return Some(values),
            Read::Gone { .. } => return None,
        }
        assert!(position.index.entry() <= until + 1_000);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_ring_has_dropped_is_read_from_disk_exactly() {
    const UPDATES: u64 = 600;
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.retention.journal_bytes = 16 << 10;
    cluster.retention.segment_bytes = 64 << 10;
    cluster.start_all().await;
    let node = cluster.node("n1").clone();
    let mut writer = Writer::open(&node, 7).await;
    let topic = writer.add_topic("indexed").await;
    let mut middle = Position::START;
    for value in 1..=UPDATES {
        let (_, index) = writer.ask(&update(topic, value)).await;
        if value == UPDATES / 2 {
            middle = Position { index, ordinal: 0 };
        }
    }
    assert!(matches!(node.journal().after(Position::START, 1), Read::Gone { .. }));
    assert!(node.remembers(Position::START) && node.remembers(middle));
    let mut reader = node.journal_reader();
    let all: Vec<u64> = (1..=UPDATES).collect();
    assert_eq!(values(&node, &mut reader, Position::START).await.unwrap(), all);
    // Back to an earlier position, and a second reader at the same time.
    assert_eq!(values(&node, &mut reader, middle).await.unwrap(), all[(UPDATES / 2) as usize..]);
    let mut other = node.journal_reader();
    assert_eq!(values(&node, &mut other, Position::START).await.unwrap(), all);
    assert_eq!(node.applied_again(), 0, "the outline covers all of it");
    // Every handle keeps the peer port open.
    drop((node, reader, other, writer));
    cluster.stop_all().await;

    // The same after a restart.
    cluster.start_all().await;
    let node = cluster.node("n1").clone();
    // Without the outline, as for entries before the snapshot from which a node has started.
    node.journal().forget_outline();
    let mut reader = node.journal_reader();
    assert_eq!(values(&node, &mut reader, Position::START).await.unwrap(), all);
    assert!(node.applied_again() > 0);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_purged_is_gone_and_the_rest_is_read_from_a_snapshot() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.retention.journal_bytes = 16 << 10;
    cluster.retention.segment_bytes = 64 << 10;
    cluster.retention.snapshot_every_bytes = 128 << 10;
    cluster.retention.retain_bytes = 128 << 10;
    cluster.start_all().await;
    let node = cluster.node("n1").clone();
    let mut writer = Writer::open(&node, 7).await;
    let topic = writer.add_topic("indexed").await;
    let mut sent = Vec::new();
    // The oldest snapshot may be very recent at the purge, so further values push it out of the ring.
    let mut after_purge = 0;
    while after_purge <= 200 {
        after_purge += usize::from(!node.remembers(Position::START));
        let value = sent.len() as u64 + 1;
        let (_, index) = writer.ask(&update(topic, value)).await;
        sent.push(Position { index, ordinal: 0 });
        assert!(value < 20_000, "nothing is purged");
    }
    node.journal().forget_outline();
    let mut reader = node.journal_reader();
    assert_eq!(values(&node, &mut reader, Position::START).await, None);
    // From the first position that is still available, nothing is missing.
    let first = sent.iter().position(|position| node.remembers(*position)).unwrap();
    let rest = values(&node, &mut reader, sent[first]).await.unwrap();
    assert_eq!(rest, (first as u64 + 2..=sent.len() as u64).collect::<Vec<_>>());
    assert!(rest.len() > 200, "the reader went to disk: {} values", rest.len());
    cluster.stop_all().await;
}

/// Ten values of a topic from its first one on.
fn of_topic(node: &Replication, name: &str) -> HistoryRequest {
    let view = node.view();
    let topic = view.topic_at(&path(name)).unwrap().info().clone();
    let last_entry = view.applied();
    HistoryRequest { topic, last_entry, from: None, newest_first: false, limit: 10 }
}

/// A history of the topic `recorded` from its first or newest value, page by page.
async fn history(
    node: &Replication,
    newest_first: bool,
    limit: usize,
) -> Result<Vec<(Index, u64)>, HistoryError> {
    let mut request = HistoryRequest { newest_first, limit, ..of_topic(node, "recorded") };
    let mut values = Vec::new();
    loop {
        let page = page(node, &request).await?;
        assert!(page.values.len() <= limit);
        for PastValue { index, wall_time_ms, value, .. } in page.values {
            assert!(wall_time_ms > 1_600_000_000_000);
            values.push((index, u64::from_be_bytes(value.unwrap()[..].try_into().unwrap())));
        }
        match page.next {
            Some(next) => request.from = Some(HistoryFrom::Command(next)),
            None => return Ok(values),
        }
    }
}

/// One page, as soon as the index has caught up.
async fn page(node: &Replication, request: &HistoryRequest) -> Result<HistoryPage, HistoryError> {
    let reading = async {
        loop {
            match node.topic_history(request.clone()).await {
                Err(HistoryError::NotReady) => {
                    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                }
                found => return found,
            }
        }
    };
    tokio::time::timeout(PATIENCE, reading).await.expect("the index catches up")
}

/// Sets the topics that are given a value, and checks the others.
fn transaction(steps: [(&str, Option<u64>); 2]) -> Command {
    let steps = steps.map(|(at, value)| {
        let action = match value.map(|value| update(TopicId(0), value)) {
            Some(Command::Update(Update { value, .. })) => {
                StepAction::Set { specification: None, value }
            }
            _ => StepAction::Check,
        };
        Step { path: path(at), constraint: Constraint::unconstrained(), action }
    });
    Command::Transact(Transact::new(steps.into()).unwrap())
}

/// Sets the topic in every way, with values and commands that change nothing between. Returns the
/// values with the commands that set them.
async fn write_history(writer: &mut Writer, topic: TopicId, count: u64) -> Vec<(Index, u64)> {
    let other = writer.add_topic("other").await;
    let mut expected = Vec::new();
    for value in 1..=count {
        let typed = |value: u64| match update(topic, value) {
            Command::Update(Update { value, .. }) => value,
            _ => unreachable!("an update"),
        };
        let command = match value % 4 {
            0 => Command::SetByPath(SetByPath { path: path("recorded"), value: typed(value) }),
            1 => update(topic, value),
            2 => transaction([("other", Some(0)), ("recorded", Some(value))]),
            _ => Command::SetTopic(SetTopic {
                path: path("recorded"),
                specification: None,
                constraint: Constraint::unconstrained(),
                value: typed(value),
            }),
        };
        let (outcome, index) = writer.ask(&command).await;
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
        expected.push((index, value));
        // An equal value, one of another type, and another topic's.
        assert_eq!(writer.ask(&update(topic, value)).await.0, Outcome::Unchanged);
        let text = TypedValue { value_type: TopicType::String, bytes: Some("text".into()) };
        let refused = Command::Update(Update { topic, stream: None, value: text });
        assert!(matches!(writer.ask(&refused).await.0, Outcome::Rejected(_)));
        writer.ask(&update(other, value)).await;
        if value % 4 == 2 {
            let refused = transaction([("recorded", Some(0)), ("missing", Some(0))]);
            assert!(writer.ask(&refused).await.0.is_rejected());
            writer.ask(&transaction([("recorded", None), ("other", Some(0))])).await;
        }
    }
    expected
}

fn reversed(values: &[(Index, u64)]) -> Vec<(Index, u64)> {
    values.iter().rev().copied().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_history_of_a_topic_is_the_same_on_all_nodes() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.retention.segment_bytes = 16 << 10;
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let mut writer = Writer::open(cluster.node(&leader), 7).await;
    let topic = writer.add_topic("recorded").await;
    let expected = write_history(&mut writer, topic, 150).await;
    drop(writer);
    cluster.settle().await;
    for running in cluster.up.values() {
        let node = &running.node;
        for limit in [7, 1_000] {
            assert_eq!(history(node, false, limit).await.unwrap(), expected);
            assert_eq!(history(node, true, limit).await.unwrap(), reversed(&expected));
        }
        until("segments are indexed", || node.index().segments().len() > 2).await;
        assert_eq!(history(node, false, 7).await.unwrap(), expected);
        assert_eq!(history(node, true, 7).await.unwrap(), reversed(&expected));
    }
    // From a position and from a time, in both directions; the value there is included.
    let node = cluster.node(&leader);
    let (middle, _) = expected[70];
    let from = Some(HistoryFrom::Command(middle));
    let mut request = HistoryRequest { from, limit: 5, ..of_topic(node, "recorded") };
    let indexes = |page: HistoryPage| page.values.iter().map(|v| v.index).collect::<Vec<_>>();
    let after: Vec<Index> = expected[70..75].iter().map(|(index, _)| *index).collect();
    let first = page(node, &request).await.unwrap();
    request.from = Some(HistoryFrom::WallTime(first.values[0].wall_time_ms));
    assert_eq!(indexes(first), after);
    let since = indexes(page(node, &request).await.unwrap());
    assert!(since[0] <= middle && since[0] >= expected[60].0, "{since:?}");
    request.from = Some(HistoryFrom::Command(middle));
    request.newest_first = true;
    let before: Vec<Index> = expected[66..=70].iter().rev().map(|(index, _)| *index).collect();
    assert_eq!(indexes(page(node, &request).await.unwrap()), before);
    cluster.stop_all().await;
}

/// Sets, patches and repeats the JSON topic `recorded` with many commands in an entry. Returns the values that it has had.
async fn write_burst(writer: &mut Writer, numbers: Range<u64>) -> Vec<(Index, Bytes)> {
    let json = |number: u64| TypedValue {
        value_type: TopicType::Json,
        bytes: Some(format!("[{number}]").into()),
    };
    let set = |at, number| {
        let specification = Some(Specification::plain(TopicType::Json));
        let (path, constraint, value) = (path(at), Constraint::unconstrained(), json(number));
        Command::SetTopic(SetTopic { path, specification, constraint, value })
    };
    let mut effective = Vec::new();
    for number in numbers {
        let constraint = Constraint::unconstrained();
        let command = match number % 3 {
            0 => set("recorded", number),
            1 => {
                let patch = format!(r#"[{{"op":"replace","path":"/0","value":{number}}}]"#).into();
                Command::PatchTopic(PatchTopic { path: path("recorded"), constraint, patch })
            }
            _ => {
                let action = StepAction::Set { specification: None, value: json(number) };
                let step = Step { path: path("recorded"), constraint, action };
                Command::Transact(Transact::new(vec![step]).unwrap())
            }
        };
        effective.push((writer.send(&command).await, json(number).bytes.unwrap()));
        writer.send(&set("recorded", number)).await;
        writer.send(&set("other", number)).await;
    }
    while writer.in_flight() > 0 {
        writer.receive().await;
    }
    let index_of = |request: u64| writer.answered[request as usize - 1].index;
    effective.into_iter().map(|(request, value)| (index_of(request), value)).collect()
}

/// Reads the history of `recorded` in both directions, in short pages and in a long one.
async fn assert_history(node: &Replication, expected: &[(Index, Bytes)]) {
    for (newest_first, limit) in [(true, 7), (false, 7), (true, 1_000), (false, 1_000)] {
        let mut request = HistoryRequest { newest_first, limit, ..of_topic(node, "recorded") };
        let mut values = Vec::new();
        loop {
            let page = page(node, &request).await.unwrap();
            values.extend(page.values.into_iter().map(|past| (past.index, past.value.unwrap())));
            let Some(next) = page.next else { break };
            request.from = Some(HistoryFrom::Command(next));
        }
        if newest_first {
            values.reverse();
        }
        assert_eq!(values, expected, "newest first: {newest_first}, limit: {limit}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kept_postings_give_the_same_history_as_a_first_scan() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.retention.segment_bytes = 64 << 10;
    cluster.start_all().await;
    let mut writer = Writer::open(cluster.node("n1"), 7).await;
    let mut expected = Vec::new();
    // Only n1 reads between the writes, so it keeps postings while segments are sealed and the topic is replaced.
    for round in 0..20 {
        if round % 8 == 7 {
            let removal = RemoveTopics { selector: ">recorded".into(), from: None };
            writer.ask(&Command::RemoveTopics(removal)).await;
            expected.clear();
        }
        expected.extend(write_burst(&mut writer, round * 30..(round + 1) * 30).await);
        assert_history(cluster.node("n1"), &expected).await;
    }
    drop(writer);
    cluster.settle().await;
    assert_history(cluster.node("n2"), &expected).await;
    until("a segment is indexed", || !cluster.node("n1").index().segments().is_empty()).await;
    assert_history(cluster.node("n1"), &expected).await;
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.settle().await;
    assert_history(cluster.node("n1"), &expected).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_survives_a_restart_and_the_loss_of_the_index() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.index_on_disk = true;
    cluster.retention.segment_bytes = 32 << 10;
    cluster.start_all().await;
    let mut writer = Writer::open(cluster.node("n1"), 7).await;
    let topic = writer.add_topic("recorded").await;
    let expected = write_history(&mut writer, topic, 150).await;
    drop(writer);
    for is_lost in [false, true] {
        assert_eq!(history(cluster.node("n1"), false, 50).await.unwrap(), expected);
        cluster.stop_all().await;
        if is_lost {
            std::fs::remove_dir_all(cluster.dir_of("n1").join("index")).unwrap();
        }
        cluster.start_all().await;
        assert_eq!(history(cluster.node("n1"), true, 50).await.unwrap(), reversed(&expected));
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purged_part_of_a_history_is_refused_by_name() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.retention.segment_bytes = 64 << 10;
    cluster.retention.snapshot_every_bytes = 128 << 10;
    cluster.retention.retain_bytes = 128 << 10;
    cluster.start_all().await;
    let node = cluster.node("n1").clone();
    let mut writer = Writer::open(&node, 7).await;
    let topic = writer.add_topic("recorded").await;
    let mut expected = Vec::new();
    while node.log().first_index() == 0 {
        let value = expected.len() as u64 + 1;
        expected.push((writer.ask(&update(topic, value)).await.1, value));
        assert!(value < 20_000, "nothing is purged");
    }
    let from = Some(HistoryFrom::Command(expected[0].0));
    let mut request = HistoryRequest { from, ..of_topic(&node, "recorded") };
    let Err(HistoryError::Purged { first }) = page(&node, &request).await else {
        panic!("the first value is purged");
    };
    assert!(first > expected[0].0);
    request.from = None;
    assert_eq!(page(&node, &request).await.unwrap().purged_before, Some(first));
    let kept: Vec<_> = expected.iter().copied().filter(|(index, _)| *index >= first).collect();
    assert!(kept.len() > 100);
    assert_eq!(history(&node, false, 100).await.unwrap(), kept);
    assert_eq!(history(&node, true, 100).await.unwrap(), reversed(&kept));
    drop((node, writer));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_reads_a_bounded_part_of_the_log() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    // Nothing is indexed before a segment is full.
    cluster.retention.segment_bytes = 256 << 20;
    cluster.start_all().await;
    let node = cluster.node("n1").clone();
    let mut writer = Writer::open(&node, 7).await;
    let specification = Specification::plain(TopicType::Binary);
    for (name, newest_first) in [("forward", false), ("backward", true)] {
        let topic = writer.add_topic(name).await;
        writer.ask(&update(topic, 1)).await;
        for fill in 0..40 {
            let bytes = Some(vec![fill; 1 << 20].into());
            let value = TypedValue { value_type: TopicType::Binary, bytes };
            let (path, specification) = (path("large"), Some(specification.clone()));
            let constraint = Constraint::unconstrained();
            writer
                .ask(&Command::SetTopic(SetTopic { path, specification, constraint, value }))
                .await;
        }
        // The second reader does not scan the entries again.
        for expected in [3..=6, 1..=1] {
            let mut request = HistoryRequest { newest_first, ..of_topic(&node, name) };
            let (mut pages, mut values) = (0, 0);
            loop {
                let page = page(&node, &request).await.unwrap();
                (pages, values) = (pages + 1, values + page.values.len());
                let Some(next) = page.next else { break };
                request.from = Some(HistoryFrom::Command(next));
            }
            assert_eq!(values, 1);
            assert!(expected.contains(&pages), "{pages} pages for 40 MiB");
        }
    }
    // The other topic was added with a value: back in time from before that there is none.
    let from = Some(HistoryFrom::Command(Index::new(0, 0)));
    let before = HistoryRequest { from, newest_first: true, ..of_topic(&node, "large") };
    assert_eq!(page(&node, &before).await.unwrap().values, []);
    drop((node, writer));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_explains_a_topic_and_a_session() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    let node = cluster.node("n1").clone();
    let mut writer = Writer::open(&node, 7).await;
    let mut other = Writer::open(&node, 8).await;
    let topic = writer.add_topic("recorded").await;
    let unrelated = other.add_topic("other").await;
    writer.ask(&update(topic, 1)).await;
    other.ask(&update(topic, 1)).await;
    other.ask(&update(unrelated, 5)).await;
    let value = TypedValue { value_type: TopicType::String, bytes: Some("text".into()) };
    other.ask(&Command::SetByPath(SetByPath { path: path("recorded"), value })).await;
    writer
        .ask(&Command::RemoveTopics(RemoveTopics { selector: ">recorded".into(), from: None }))
        .await;
    let added_again = writer.add_topic("recorded").await;
    writer.ask(&transaction([("other", None), ("recorded", Some(2))])).await;
    writer.ask(&transaction([("recorded", None), ("missing", Some(2))])).await;
    drop((node, writer, other));
    cluster.stop_all().await;

    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let lines = |subject: &Subject| {
        let mut lines = Vec::new();
        let first = explain(&disk, &cluster.dir_of("n1"), subject, |explained| {
            assert!(explained.wall_time_ms > 1_600_000_000_000);
            lines.push((explained.session.0, explained.command, explained.outcome));
            true
        });
        assert_eq!(first.unwrap(), 0);
        lines
    };
    let line = |session, command: &str, outcome: &str| (session, command.into(), outcome.into());
    let of_topic = lines(&Subject::Topic(path("recorded")));
    assert_eq!(
        of_topic,
        [
            line(7, "add recorded", &format!("added as int64 {topic}")),
            line(7, "set recorded", "value of 8 bytes"),
            line(8, "set recorded", "unchanged"),
            line(8, "set recorded", "refused: the value does not match the topic's type"),
            line(7, "remove >recorded", "removed"),
            line(7, "add recorded", &format!("added as int64 {added_again}")),
            line(7, "transaction (check other, set recorded)", "value of 8 bytes"),
            line(
                7,
                "transaction (check recorded, set missing)",
                "refused at step 2: no such topic"
            ),
        ]
    );
    let of_session = lines(&Subject::Session(SessionId(8)));
    let commands: Vec<&str> = of_session.iter().map(|(_, command, _)| &command[..]).collect();
    assert_eq!(
        commands,
        ["open the session", "add other", "set recorded", "set other", "set recorded"]
    );
    assert!(of_session[0].2.starts_with("opened on node"), "{of_session:?}");
}
