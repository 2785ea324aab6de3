//! Clients that ask and do not take what they asked for: what is kept for them is bounded.

mod backups;
pub(crate) mod budget;

use std::time::Duration;

use bytes::BytesMut;
use quorate::client::{Client, Event, Value};
use quorate::domain::id::Position;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::gateway::GatewayLimits;
use quorate::protocol::command::ClientCommand;
use quorate::protocol::handshake::{Hello, ResetReason, Resume, Verdict};
use quorate::protocol::read::{Answer, Fetch, Level, Query, Read};
use quorate::protocol::server_message::{Acknowledged, Acknowledgement, Reply};
use quorate::protocol::{ClientMessage, ErrorCode, ServerMessage};

use crate::harness::{Counter, Node, PATIENCE, path, resume_of, soon};
use crate::hostile::{Raw, command};

/// Commands that are sent before their answers are read.
const WINDOW: u64 = 256;

/// Sends the commands of these numbers and reads their answers; how many were refused since too many were open.
async fn send_all(raw: &mut Raw, start: u64, end: u64, of: impl Fn(u64) -> ClientCommand) -> u64 {
    let mut refused = 0;
    for first in (start..=end).step_by(WINDOW as usize) {
        let mut frames = BytesMut::new();
        let last = (first + WINDOW - 1).min(end);
        for request in first..=last {
            command(request, &of(request)).put(&mut frames);
        }
        ClientMessage::AckedBelow { below: first }.put(&mut frames);
        raw.send_bytes(frames.freeze()).await;
        let mut answered = 0;
        while answered < last - first + 1 {
            match raw.next().await.expect("the session goes on") {
                ServerMessage::Acknowledged(entries) => {
                    for entry in entries {
                        answered += match entry {
                            Acknowledgement::Run { count, .. } => u64::from(count),
                            Acknowledgement::One {
                                result: Acknowledged::Refused(code), ..
                            } => {
                                panic!("{code}")
                            }
                            Acknowledgement::One { .. } => 1,
                        };
                    }
                }
                ServerMessage::Reply { reply: Reply::Refused { code, .. }, .. } => {
                    assert_eq!(code, ErrorCode::TooManyRequests.number());
                    (answered, refused) = (answered + 1, refused + 1);
                }
                _ => {}
            }
        }
    }
    refused
}

fn select(selector: String, select: bool) -> ClientCommand {
    ClientCommand::Select { scope: String::new(), selector, select }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_of_selections_that_are_not_read_keep_a_few_states_and_end_in_refusals() {
    let node = Node::start().await;
    let writer = node.client().await;
    let plain = Specification::plain(TopicType::Int64);
    writer.add_topic(&path("a"), &plain).await.unwrap();
    let off = Specification::new(TopicType::Binary, [("CONFLATION", "off")]).unwrap();
    writer.add_topic(&path("big"), &off).await.unwrap();
    let held = Counter::of("quorate_states_held", "");
    let mut raw = Raw::connect(&node).await;
    raw.welcome(&node.hello()).await;
    // It never reads the event stream, which is full from here on.
    assert_eq!(send_all(&mut raw, 1, 1, |_| select(">big".to_owned(), true)).await, 0);
    for number in 0..10 {
        writer.set(&path("big"), Value::Binary(&vec![number; 60 * 1024])).await.unwrap();
    }
    let toggle = |request| select(">a".to_owned(), request % 2 == 1);
    let refused = send_all(&mut raw, 2, 4_100, toggle).await;
    assert!(refused < 10, "{refused} were refused");
    assert_eq!(send_all(&mut raw, 4_101, 4_140, toggle).await, 40);
    assert!(held.now() < 200.0, "{} states are held", held.now());
    assert!(raw.is_open());
    writer.set(&path("a"), Value::Int64(1)).await.unwrap();
    writer.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_are_not_taken_count_as_reads_that_wait() {
    const READS: u64 = 2_000;
    let node = Node::start().await;
    let writer = node.client().await;
    let plain = Specification::plain(TopicType::Binary);
    writer.add_topic(&path("big"), &plain).await.unwrap();
    writer.set(&path("big"), Value::Binary(&vec![7; 100 * 1024])).await.unwrap();
    let mut raw = Raw::connect(&node).await;
    raw.welcome(&node.hello()).await;
    // Streams of initial values, none of which it takes, until it grants no more.
    for number in 1..=20 {
        writer.add_topic(&path(&format!("t/{number}")), &plain).await.unwrap();
        let selected = send_all(&mut raw, number, number, |_| select(format!(">t/{number}"), true));
        assert_eq!(selected.await, 0);
    }
    let query =
        || Query::Fetch(Fetch { selector: ">big".to_owned(), values: Some(0), ..Fetch::default() });
    let (mut on_streams, mut refused) = (0, 0);
    for first in (0..READS).step_by(100) {
        let mut frames = BytesMut::new();
        for correlation in first..first + 100 {
            let (level, deadline_ms) = (Level::Local, Some(50));
            let read = Read { level, at_least: None, deadline_ms, query: query() };
            ClientMessage::Read { correlation, read: Ok(read) }.put(&mut frames);
        }
        raw.send_bytes(frames.freeze()).await;
        for _ in 0..100 {
            let reply = raw.until(|message| matches!(message, ServerMessage::ReadReply { .. }));
            let ServerMessage::ReadReply { reply, .. } = reply.await else { unreachable!() };
            match reply.answer {
                Answer::Bulk { .. } => on_streams += 1,
                Answer::Refused { code, .. } => {
                    let code = ErrorCode::from(code);
                    assert!(
                        matches!(code, ErrorCode::TooManyRequests | ErrorCode::Deadline),
                        "{code}"
                    );
                    refused += 1;
                }
                other => panic!("{other:?}"),
            }
        }
    }
    assert!((1..=4).contains(&on_streams), "the rows of {on_streams} answers are kept");
    assert_eq!(on_streams + refused, READS);
    writer.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_grants_no_stream_loses_its_connection_in_time() {
    let bulk_timeout = Duration::from_millis(200);
    let node = Node::start_with(GatewayLimits { bulk_timeout, ..GatewayLimits::default() }).await;
    let writer = node.client().await;
    let mut raw = Raw::connect(&node).await;
    raw.welcome(&node.hello()).await;
    let mut request = 0;
    while raw.is_open() {
        request += 1;
        let topic = format!("t/{request}");
        writer.add_topic(&path(&topic), &Specification::plain(TopicType::Int64)).await.unwrap();
        raw.send(&raw.select(request, &format!(">{topic}"))).await;
        // None once the connection has ended.
        while let Some(message) = raw.next().await {
            if matches!(message, ServerMessage::Acknowledged(_)) {
                break;
            }
        }
    }
    assert_eq!(raw.close_code().await, ErrorCode::TooManyRequests);
    writer.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resume_after_too_many_unfinished_changes_starts_over() {
    const CHANGES: u64 = 700;
    let node = Node::start().await;
    let mut raw = Raw::connect(&node).await;
    let welcome = raw.welcome(&node.hello()).await;
    let position = Position::end_of_entry(node.replication.view().applied());
    // Each time another long path, and nothing again.
    let change = |request: u64| {
        let selector = format!(">{}/{}", request.div_ceil(2), "x".repeat(900));
        select(selector, request % 2 == 1)
    };
    assert_eq!(send_all(&mut raw, 1, CHANGES, change).await, 0);
    raw.cut();
    let resume = Resume { position: Some(position), initial_missing: true, ..resume_of(&welcome) };
    let mut raw = Raw::connect(&node).await;
    let welcome = raw.welcome(&Hello { resume: Some(resume), ..node.hello() }).await;
    let Verdict::Reset { reason, .. } = welcome.verdict else { panic!("{:?}", welcome.verdict) };
    assert_eq!(reason, ResetReason::SelectionsChanged);
}

/// Topics below `big/` whose values no stream takes that is not read.
async fn add_big_topics(writer: &Client) {
    let plain = Specification::plain(TopicType::Binary);
    for number in 0..8 {
        let topic = path(&format!("big/{number}"));
        writer.add_topic(&topic, &plain).await.unwrap();
        writer.set(&topic, Value::Binary(&vec![number; 100 * 1024])).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_read_no_bulk_stream_hold_up_nobody() {
    // One is written at a time, and nobody loses the connection while this runs.
    let bulk_timeout = 10 * PATIENCE;
    let limits = GatewayLimits { bulk_streams: 1, bulk_timeout, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    let writer = node.client().await;
    add_big_topics(&writer).await;
    let mut unread = Vec::new();
    for _ in 0..3 {
        let mut raw = Raw::connect(&node).await;
        raw.welcome(&node.hello()).await;
        raw.send(&raw.select(1, "?big/")).await;
        raw.until(|message| matches!(message, ServerMessage::Acknowledged(_))).await;
        unread.push(raw);
    }
    for _ in 0..2 {
        let reader = node.client().await;
        let mut events = soon(reader.subscribe("?big/")).await.unwrap();
        while !matches!(soon(events.next()).await.unwrap(), Event::Current { .. }) {}
        reader.close().await;
    }
    assert!(unread.iter().all(Raw::is_open));
    writer.close().await;
}

/// What a fetch of these topics and their values is answered.
async fn fetch(raw: &mut Raw, selector: &str) -> Answer {
    let fetch = Fetch { selector: selector.to_owned(), values: Some(0), ..Fetch::default() };
    let (level, query) = (Level::Local, Query::Fetch(fetch));
    let read = Read { level, at_least: None, deadline_ms: None, query };
    raw.send(&ClientMessage::Read { correlation: 1, read: Ok(read) }).await;
    let reply = raw.until(|message| matches!(message, ServerMessage::ReadReply { .. })).await;
    let ServerMessage::ReadReply { reply, .. } = reply else { unreachable!() };
    reply.answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_of_all_sessions_that_are_not_read_are_bounded() {
    let limits = GatewayLimits { fetches_unsent: 1, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    let writer = node.client().await;
    add_big_topics(&writer).await;
    let (mut unread, mut other) = (Raw::connect(&node).await, Raw::connect(&node).await);
    unread.welcome(&node.hello()).await;
    other.welcome(&node.hello()).await;
    let first = fetch(&mut unread, "?big/").await;
    assert!(matches!(first, Answer::Bulk { .. }), "{first:?}");
    let Answer::Refused { code, retry_ms, .. } = fetch(&mut other, "?big/").await else {
        panic!("more rows are kept than may be")
    };
    assert_eq!(code, ErrorCode::TooManyRequests.number());
    assert!(retry_ms.is_some());
    // What the answer itself holds is not kept.
    let small = fetch(&mut other, "?none/").await;
    assert!(matches!(small, Answer::Rows { .. }), "{small:?}");
    // The rows go with the connection.
    unread.cut();
    let room = async { while !matches!(fetch(&mut other, "?big/").await, Answer::Bulk { .. }) {} };
    soon(room).await;
    writer.close().await;
}
