//! Every writing call of every front counts towards the publish rate.
//!
//! The commands come from the samples of the protocol, so a new command is checked unless it is listed in [`FREE`].
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use futures::future::join_all;
use quorate::client::{Client, ScriptOptions};
use quorate::clock::Clock;
use quorate::domain::id::StreamId;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::protocol::handshake::{Credentials, Hello};
use quorate::protocol::record::{Target, put_record};
use quorate::protocol::{ClientMessage, ServerMessage};
use serde_json::{Value, json};

use crate::fronts::mqtt::device::{Device, FIVE, Login, serve_mqtt};
use crate::fronts::web_rest::Web;
use crate::fronts::web_socket::Page;
use crate::harness::{Counter, Node, path, soon};
use crate::hostile::{Raw, command};

const SAMPLES: &str = include_str!("../../../fixtures/protocol/messages.json.txt");
/// The commands that the manual exempts.
const FREE: [&str; 10] = [
    "open_topic",
    "select",
    "listen",
    "unlisten",
    "register_handler",
    "unregister_handler",
    "acquire_lock",
    "release_lock",
    "set_will",
    "take_jobs",
];
/// The second call exceeds the rate, unless the machine needs a second for the first.
const ATTEMPTS_MAX: u64 = 10;
/// At one write per second, the last of these calls begins after two seconds or more.
const CALLS: u64 = 4;
const LEAST_TIME: Duration = Duration::from_millis(1_800);

const HTTP: [(&str, &str); 11] = [
    ("PUT /v1/topics/http/a", "1"),
    ("POST /v1/topics/http/message", "1"),
    ("PUT /v1/topics/series", "1"),
    ("DELETE /v1/topics/http/none", ""),
    ("DELETE /v1/topics?select=http/none", ""),
    ("POST /v1/updates", r#"{"path":"http/b","value":1}"#),
    ("POST /v1/updates", r#"{"path":"http/c","value":1,"key":"k"}"#),
    ("POST /v1/transactions", r#"{"steps":[{"set":"http/d","value":1}]}"#),
    ("POST /v1/transactions", r#"{"steps":[{"publish":"http/e","value":1}]}"#),
    ("POST /v1/transactions", r#"{"steps":[{"remove":"http/f"}]}"#),
    ("POST /v1/transactions", r#"{"steps":[{"check":"http/g","ifMissing":true}]}"#),
];
/// The flags of a PUBLISH with QoS 0, 1 and 2, of a retained one, and of one that clears a retained message.
const MQTT: [(u8, &str); 5] = [(0, "1"), (2, "1"), (4, "1"), (3, "1"), (3, "")];

/// A client of a principal of its own, and the call that it repeats.
enum Caller {
    /// A line of the JSON protocol without its number, in its native form.
    Native(Raw, Value),
    Record(Raw, Target),
    Json(Page, Value),
    Http(Web, String, (&'static str, &'static str)),
    Mqtt(Device, (u8, &'static str)),
}

impl Caller {
    /// Makes the call with this number, and waits until the node has handled it.
    async fn call(&mut self, number: u64) {
        match self {
            Self::Native(raw, line) => {
                let message = match line.get("command") {
                    Some(asked) => {
                        command(number, &serde_json::from_str(&asked.to_string()).unwrap())
                    }
                    None => {
                        let read = Ok(serde_json::from_str(&line["read"].to_string()).unwrap());
                        ClientMessage::Read { correlation: number, read }
                    }
                };
                ask(raw, &message).await;
            }
            Self::Record(raw, target) => {
                let mut record = BytesMut::new();
                put_record(&mut record, target, TopicType::Json as u8, Some(b"1".as_slice()));
                ask(raw, &ClientMessage::Update { request: number, record: record.freeze() }).await;
            }
            Self::Json(page, line) => {
                let key = if line.get("command").is_some() { "n" } else { "r" };
                line[key] = json!(number);
                page.send(std::slice::from_ref(line)).await;
                loop {
                    let answer = page.next().await.unwrap();
                    if answer.get(key).or_else(|| answer.get("ok")).is_some() {
                        break;
                    }
                }
            }
            Self::Http(web, header, (request, body)) => {
                let headers = [header.as_str(), "Content-Type: application/json"];
                web.ask_with(request, &headers, body).await;
            }
            Self::Mqtt(device, (flags, payload)) => {
                let name = format!("mqtt/{flags}/{}", payload.len());
                device.send(&device.message(*flags, number as u16, &name, &[], payload)).await;
                if *flags == 0 {
                    device.send(b"\xc0\0").await;
                }
                device.next().await.unwrap();
            }
        }
    }
}

async fn ask(raw: &mut Raw, message: &ClientMessage) {
    raw.send(message).await;
    raw.until(|it| {
        matches!(
            it,
            ServerMessage::Acknowledged(_)
                | ServerMessage::Reply { .. }
                | ServerMessage::ReadReply { .. }
        )
    })
    .await;
}

/// The writing commands and queries of the protocol. A remote server gets the node's own address.
fn writing_lines(own: SocketAddr) -> Vec<Value> {
    let samples = SAMPLES.replace("10.0.0.1:7400", &own.to_string());
    let commands =
        samples.lines().filter_map(|line| line.strip_prefix("command-")?.split_once(' '));
    // This sample has an invalid constraint. Other samples have the same command.
    let commands = commands.filter(|(name, _)| *name != "set-topic");
    let commands =
        commands.map(|(_, line)| serde_json::from_str::<Value>(line).unwrap()["command"].take());
    let writing = commands.filter(|it| FREE.iter().all(|free| it.get(free).is_none()));
    // None of them changes the rules, which would make the other callers repeat their commands.
    let queries = [
        json!({ "set_anonymous": false }),
        json!({ "set_password": { "principal": "nobody", "password": "" } }),
        json!({ "change_security": { "id": "1", "script": "", "replaces": false, "check": true } }),
        json!({ "add_token": { "principal": "nobody", "valid_ms": 1 } }),
        json!({ "revoke_logins": { "principal": "corp:ann", "action": "forget" } }),
    ];
    let reads = queries.into_iter().map(|query| json!({ "read": { "query": query } }));
    writing.map(|it| json!({ "command": it })).chain(reads).collect()
}

/// Adds principals with the password `secret`, of which each may write once a second. Returns their names and tokens.
async fn limited_principals(node: &Node, admin: &Client, count: usize) -> Vec<(String, String)> {
    let hash = node.replication.view().configuration().password("admin").unwrap().to_owned();
    let names: Vec<String> = (0..count).map(|number| format!("p{number}")).collect();
    let mut script = "limit each identity with role \"SLOW\" to 1 writes per second\n".to_owned();
    for name in &names {
        script += &format!("add principal {name:?} hash {hash:?} [\"ADMINISTRATOR\" \"SLOW\"]\n");
    }
    soon(admin.change_security(&script, ScriptOptions::default())).await.unwrap();
    let mut principals = Vec::new();
    for name in names {
        let token = soon(admin.add_token(&name, Duration::from_secs(600))).await.unwrap().token;
        principals.push((name, token));
    }
    principals
}

async fn native(node: &Node, token: String) -> Raw {
    let mut raw = Raw::connect(node).await;
    raw.welcome(&Hello { credentials: Credentials::Token(token), ..node.hello() }).await;
    raw
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_writing_call_of_every_front_counts() {
    let node = Node::start().await;
    let (admin, web, mqtt) = (node.client().await, Web::of(&node).await, serve_mqtt(&node).await);
    let topic = soon(admin.add_topic("records", TopicType::Json)).await.unwrap().topic;
    let series = Specification::new(
        TopicType::Json,
        [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 10")],
    );
    soon(admin.add_topic("series", &series.unwrap())).await.unwrap();
    let lines = writing_lines(node.address());
    assert!(lines.len() > 25, "{lines:?}");
    let targets =
        [Target::Topic(topic), Target::Stream(topic, StreamId(1)), Target::Path(path("records"))];
    let count = 2 * lines.len() + targets.len() + HTTP.len() + MQTT.len();
    let mut principals = limited_principals(&node, &admin, count).await;
    let mut principal = || principals.pop().unwrap();

    let mut table = Vec::new();
    for line in lines {
        table.push((
            format!("native {line}"),
            Caller::Native(native(&node, principal().1).await, line.clone()),
        ));
        let mut page = Page::open(web.0).await;
        page.send(&[
            json!({ "hello": { "version": 1, "credentials": { "token": principal().1 } } }),
        ])
        .await;
        page.next_with("welcome").await;
        table.push((format!("JSON {line}"), Caller::Json(page, line)));
    }
    for target in targets {
        table.push((
            format!("record {target:?}"),
            Caller::Record(native(&node, principal().1).await, target),
        ));
    }
    for call in HTTP {
        let header = format!("Authorization: Bearer {}", principal().1);
        table.push((format!("HTTP {call:?}"), Caller::Http(web, header, call)));
    }
    for call in MQTT {
        let device = Device::connect(mqtt, Login { user: &principal().0, ..FIVE }).await;
        table.push((format!("MQTT {call:?}"), Caller::Mqtt(device, call)));
    }

    // One caller at a time, so that the metric shows whose call was counted. A slow machine could feign a delay.
    let limited = Counter::of("quorate_publish_rate_limited_total", "");
    let (mut counted, mut escaped) = (Vec::new(), Vec::new());
    for (name, mut caller) in table {
        let (before, mut number) = (limited.now(), 0);
        while limited.now() <= before && number < ATTEMPTS_MAX {
            number += 1;
            caller.call(number).await;
        }
        match limited.now() > before {
            true => counted.push((name, caller, number)),
            false => escaped.push(name),
        }
    }
    assert!(escaped.is_empty(), "not counted: {escaped:#?}");
    let delays = counted.into_iter().map(async |(name, mut caller, last)| {
        let began = Clock::system().now();
        for number in 1..=CALLS {
            caller.call(last + number).await;
        }
        assert!(began.elapsed() >= LEAST_TIME, "not delayed: {name}");
    });
    join_all(delays).await;
}
