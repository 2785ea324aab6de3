//! A second front over the session service: newline-delimited JSON over a pipe in memory. It is the proof
//! that sessions and delivery depend on no protocol: it names no frame, no transport and no encoding of
//! the native one.
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use std::collections::BTreeMap;
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use quorate::clock::Clock;
use quorate::domain::id::{Index, Lineage, Position, SessionId};
use quorate::domain::topic::specification::TopicType;
use quorate::gateway::Gateway;
use quorate::gateway::delivery::event_source::{Delivery, EventSource};
use quorate::gateway::delivery::item::{Encoding, Item, Slot};
use quorate::gateway::delivery::write_buffer::WriteBuffer;
use quorate::gateway::session::open::{ClientAddress, Front, Opened};
use quorate::gateway::session::service::{End, RequestedCommand, Response, SessionEvent};
use quorate::protocol::VERSION;
use quorate::protocol::command::ClientCommand;
use quorate::protocol::handshake::{Credentials, Hello, Resume};
use quorate::protocol::topic::{WireSpecification, WireValue};
use quorate::supervisor::Supervisor;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, Lines, ReadHalf};
use tokio::sync::mpsc;

use crate::harness::{Node, soon};
use quorate::gateway::context::admission::ConnectionKind;

const JSON: Encoding = Encoding::new(Slot::Json, put);
const FRONT: Front =
    Front { kind: ConnectionKind::OtherSession, encoding: JSON, message_bytes_max: 64 * 1024 };

/// An item as one line.
fn put(buffer: &mut BytesMut, item: &Item<'_>) {
    let text =
        |value: Option<&[u8]>| value.map(|value| String::from_utf8_lossy(value).into_owned());
    let at = |position: Position| json!([position.index.0, position.ordinal]);
    let line = match *item {
        Item::Begin { after, .. } => json!({ "events_after": at(after) }),
        Item::Value { position, topic, value, .. } => {
            json!({ "at": at(position), "topic": topic.0, "value": text(value) })
        }
        Item::Subscribed { position, topic, .. } => {
            json!({ "at": at(position), "topic": topic.id.0, "subscribed": topic.path.as_str() })
        }
        Item::Current { topic, value, .. } => {
            json!({ "topic": topic.id.0, "subscribed": topic.path.as_str(), "value": text(value) })
        }
        Item::CurrentEnd { count } => json!({ "current_values": count }),
        Item::Progress { position } => json!({ "progress": at(position) }),
        ref other => json!({ "other": format!("{other:?}") }),
    };
    buffer.extend_from_slice(format!("{line}\n").as_bytes());
}

/// Serves one client until the pipe ends.
async fn serve(gateway: &Gateway, pipe: DuplexStream) {
    let (reader, mut writer) = tokio::io::split(pipe);
    let mut lines = BufReader::new(reader).lines();
    let first = lines.next_line().await.unwrap().unwrap();
    let client =
        ClientAddress { remote: "127.0.0.1:1".parse().unwrap(), network: None, certificate: None };
    let opened = gateway.open_session(client, &hello(&first), FRONT).await;
    let Opened { mut session, mut inbox, welcome } = match opened {
        Ok(opened) => opened,
        Err(refusal) => {
            let line = format!("{}\n", json!({ "refused": refusal.text }));
            return writer.write_all(line.as_bytes()).await.unwrap();
        }
    };
    let secret: Vec<u8> = welcome.secret.to_vec();
    let welcome = json!({ "session": welcome.session.0, "secret": secret,
        "lineage": welcome.lineage.0, "last_request": welcome.last_request });
    let mut out = BytesMut::from(format!("{welcome}\n").as_bytes());
    // The next events are taken when the pipe has taken the last ones.
    let (sender, mut events) = mpsc::channel(1);
    let (clock, tasks) = (Clock::system(), Supervisor::new("json front"));
    let mut responses = Vec::new();
    session.begin(&mut responses);
    let end = loop {
        for response in responses.drain(..) {
            respond(response, &tasks, &sender, &mut out);
        }
        if writer.write_all(&out.split()).await.is_err() {
            break End::Lost;
        }
        let awaits_answers = !inbox.is_draining() || session.awaits_answers();
        let handled = tokio::select! {
            event = inbox.next(awaits_answers, true) => {
                session.handle(event, clock.now(), &mut responses)
            }
            line = lines.next_line() => match line {
                Ok(Some(line)) => {
                    let handled = session.handle(request(&line), clock.now(), &mut responses);
                    session.submit(&mut responses);
                    handled
                }
                _ => Err(End::Lost),
            },
            Some(bytes) = events.recv() => {
                let bytes: Bytes = bytes;
                out.extend_from_slice(&bytes);
                Ok(())
            }
        };
        if let Err(end) = handled {
            break end;
        }
    };
    drop(inbox);
    let _ = session.end(end);
}

fn respond(
    response: Response,
    tasks: &Supervisor,
    events: &mpsc::Sender<Bytes>,
    out: &mut BytesMut,
) {
    let line = match response {
        Response::Events(source) => {
            tasks.spawn("events", send_events(source, events.clone()));
            return;
        }
        Response::Acknowledged { request, index, .. } | Response::Reply { request, index, .. } => {
            json!({ "answered": request, "index": index.0 })
        }
        other => json!({ "other": format!("{other:?}") }),
    };
    out.extend_from_slice(format!("{line}\n").as_bytes());
}

/// Events and initial values, on the one pipe.
async fn send_events(mut source: Box<EventSource>, sender: mpsc::Sender<Bytes>) {
    let mut closed = pin!({
        let sender = sender.clone();
        async move { sender.closed().await }
    });
    loop {
        let chunks = tokio::select! {
            () = &mut closed => return,
            delivery = source.next() => match delivery {
                Delivery::Events(chunks) => chunks,
                Delivery::InitialValues(mut order, _permit) => {
                    let mut values = WriteBuffer::new(JSON);
                    while !order.write(&mut values).unwrap() {}
                    values.take()
                }
            },
        };
        for chunk in chunks {
            let _ = sender.send(chunk).await;
        }
    }
}

fn hello(line: &str) -> Hello {
    let asked: Value = serde_json::from_str(line).unwrap();
    let number = |name: &str| asked[name].as_u64().unwrap();
    let resume = asked.get("session").map(|session| Resume {
        session: SessionId(session.as_u64().unwrap()),
        secret: serde_json::from_value(asked["secret"].clone()).unwrap(),
        lineage: Lineage(number("lineage")),
        position: Some(Position {
            index: Index(number("index")),
            ordinal: number("ordinal") as u32,
        }),
        initial_missing: false,
        seen: None,
        replaying: false,
        selected_by_others: None,
        local: None,
    });
    let credentials = match asked["password"].as_str() {
        Some(password) => {
            Credentials::Password { principal: "admin".to_owned(), password: password.to_owned() }
        }
        None => Credentials::Anonymous,
    };
    let client = "json".to_owned();
    let (reconnect_timeout_ms, properties) = (None, BTreeMap::new());
    let (version, beat_ms) = (VERSION, 0);
    Hello {
        version,
        client,
        credentials,
        resume,
        reconnect_timeout_ms,
        properties,
        beat_ms,
        from: None,
        features: None,
    }
}

fn request(line: &str) -> SessionEvent {
    let asked: Value = serde_json::from_str(line).unwrap();
    let text = |name: &str| asked[name].as_str().map(ToOwned::to_owned);
    let command = match text("select") {
        Some(selector) => ClientCommand::Select { scope: String::new(), selector, select: true },
        None => {
            let topic_type = TopicType::String.code();
            ClientCommand::SetTopic {
                add: None,
                path: text("set").unwrap(),
                specification: Some(WireSpecification { topic_type, properties: BTreeMap::new() }),
                constraint: Vec::new(),
                value: WireValue { value_type: topic_type, bytes: text("value").map(Bytes::from) },
            }
        }
    };
    let request = asked["request"].as_u64().unwrap();
    SessionEvent::Request { request, command: RequestedCommand::Other(Box::new(command)) }
}

/// The client's end of a pipe.
struct Client {
    lines: Lines<BufReader<ReadHalf<DuplexStream>>>,
    writer: tokio::io::WriteHalf<DuplexStream>,
}

impl Client {
    fn new(pipe: DuplexStream) -> Self {
        let (reader, writer) = tokio::io::split(pipe);
        Self { lines: BufReader::new(reader).lines(), writer }
    }

    async fn send(&mut self, message: &Value) {
        self.writer.write_all(format!("{message}\n").as_bytes()).await.unwrap();
    }

    /// The next line with this field.
    async fn next_with(&mut self, field: &str) -> Value {
        loop {
            let line = soon(self.lines.next_line()).await.unwrap().expect("the node sends more");
            let message: Value = serde_json::from_str(&line).unwrap();
            if message.get(field).is_some() {
                return message;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_front_of_another_protocol_opens_sets_selects_receives_and_resumes() {
    let node = Node::start().await;
    let (pipe, end) = tokio::io::duplex(4_096);
    let mut client = Client::new(pipe);
    let first = async {
        client.send(&json!({ "password": "secret" })).await;
        let welcome = client.next_with("session").await;
        client.send(&json!({ "request": 1, "set": "a/b", "value": "one" })).await;
        assert_eq!(client.next_with("answered").await["answered"], 1);
        client.send(&json!({ "request": 2, "select": "?a//" })).await;
        let initial = client.next_with("subscribed").await;
        assert_eq!(
            (initial["subscribed"].as_str(), initial["value"].as_str()),
            (Some("a/b"), Some("one"))
        );
        client.send(&json!({ "request": 3, "set": "a/b", "value": "two" })).await;
        let update = client.next_with("at").await;
        assert_eq!((&update["value"], &update["topic"]), (&json!("two"), &initial["topic"]));
        drop(client);
        (welcome, update)
    };
    let ((welcome, update), ()) = tokio::join!(first, serve(&node.gateway, end));

    // A value that comes while no client is connected is not lost.
    let other = node.client().await;
    soon(other.set(&crate::harness::path("a/b"), quorate::client::Value::String("three")))
        .await
        .unwrap();
    let (pipe, end) = tokio::io::duplex(4_096);
    let mut client = Client::new(pipe);
    let second = async {
        client
            .send(&json!({ "session": welcome["session"], "secret": welcome["secret"],
                "lineage": welcome["lineage"], "index": update["at"][0], "ordinal": update["at"][1] }))
            .await;
        assert_eq!(client.next_with("session").await["last_request"], 3);
        assert_eq!(client.next_with("value").await["value"], "three");
        drop(client);
    };
    tokio::join!(second, serve(&node.gateway, end));
}

/// As on a busy worker, entries are applied between any two polls of the event source. Progress shows that it has joined.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_joins_the_fan_out_while_entries_keep_coming() {
    const POLLS: usize = 12;
    let node = Node::start().await;
    let publisher = node.client().await;
    soon(publisher.add_topic("busy", TopicType::String)).await.unwrap();
    // A session with a rate stays with the journal, where its waiting values are replaced by newer ones.
    for (selector, entries, rate) in
        [(">quiet", 1, None), (">quiet", 70, None), (">busy", 1, None), (">busy", 1, Some("20"))]
    {
        let remote = "127.0.0.1:1".parse().unwrap();
        let client = ClientAddress { remote, network: None, certificate: None };
        let mut hello = hello(r#"{ "password": "secret" }"#);
        hello.properties.extend(rate.map(|it| ("$EventsPerSecond".to_owned(), it.to_owned())));
        let Opened { mut session, mut inbox, .. } =
            node.gateway.open_session(client, &hello, FRONT).await.unwrap();
        let (clock, mut responses) = (Clock::system(), Vec::new());
        session.begin(&mut responses);
        let select = request(&json!({ "request": 1, "select": selector }).to_string());
        assert!(session.handle(select, clock.now(), &mut responses).is_ok());
        session.submit(&mut responses);
        let source = loop {
            match responses.pop() {
                Some(Response::Events(source)) => break source,
                Some(_) => {}
                None => {
                    let event = soon(inbox.next(true, true)).await;
                    assert!(session.handle(event, clock.now(), &mut responses).is_ok());
                }
            }
        };
        let (sender, mut chunks) = mpsc::channel(1_000);
        let (mut sending, mut sent) = (Box::pin(send_events(source, sender)), String::new());
        for number in 0..POLLS {
            for entry in 0..entries {
                let value = format!("{selector} {number}.{entry}");
                soon(publisher.set("busy", quorate::client::Value::String(&value))).await.unwrap();
            }
            assert!((&mut sending).now_or_never().is_none());
            while let Ok(chunk) = chunks.try_recv() {
                sent.push_str(&String::from_utf8_lossy(&chunk));
            }
        }
        assert_eq!(sent.contains("progress"), rate.is_none(), "{selector}, {rate:?}: {sent}");
        for number in (0..POLLS / 2).filter(|_| rate.is_none()) {
            let count = sent.matches(&format!("{selector} {number}.")).count();
            assert_eq!(count, usize::from(selector == ">busy"), "{sent}");
        }
    }
}
