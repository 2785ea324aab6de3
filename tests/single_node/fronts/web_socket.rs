//! The port for browsers: sessions over WebSocket, and which pages may open one.
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::{SinkExt, StreamExt};
use quorate::client::{ErrorCode, TopicType, Value as TopicValue};
use quorate::domain::command::{Command, SetCapacity};
use quorate::gateway::{Gateway, WebListener};
use quorate::protocol::handshake::NodeAddress;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::harness::{Node, PATIENCE, path, soon};

const PROTOCOL: &str = "quorate.json.1";

/// Opens the port for browsers of a node.
pub(super) async fn serve_web(node: &Node) -> (Gateway, SocketAddr) {
    let listener = WebListener::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
    let address = listener.local_address();
    let (name, own) = ("n1".to_owned(), format!("http://{address}"));
    let (_, nodes) = watch::channel(vec![NodeAddress { name, address: own }]);
    listener.serve(&node.gateway, nodes, Vec::new());
    (node.gateway.clone(), address)
}

/// Asks for a WebSocket with these headers.
pub(super) async fn upgrade(
    address: SocketAddr,
    headers: &[(&'static str, &str)],
) -> Result<WebSocketStream<TcpStream>, Error> {
    let mut request = format!("ws://{address}/v1/ws").into_client_request().unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    let stream = TcpStream::connect(address).await.unwrap();
    soon(client_async(request, stream)).await.map(|(socket, _)| socket)
}

/// A page that speaks the protocol.
pub(super) struct Page {
    pub(super) socket: WebSocketStream<TcpStream>,
    lines: VecDeque<Value>,
    /// It has asked for raw values, so the node sends it no text.
    is_binary: bool,
}

impl Page {
    pub(super) async fn open(address: SocketAddr) -> Self {
        let socket = upgrade(address, &[("Sec-WebSocket-Protocol", PROTOCOL)]).await.unwrap();
        Self { socket, lines: VecDeque::new(), is_binary: false }
    }

    /// The administrator's page, after its welcome.
    pub(super) async fn log_in(address: SocketAddr, resume: Option<Value>) -> (Self, Value) {
        Self::log_in_with(address, resume.map(|resume| ("resume", resume))).await
    }

    /// The same with a further field in the hello.
    async fn log_in_with(address: SocketAddr, field: Option<(&str, Value)>) -> (Self, Value) {
        let mut page = Self::open(address).await;
        let credentials = json!({ "password": { "principal": "admin", "password": "secret" } });
        let mut hello = json!({ "version": 1, "client": "test", "credentials": credentials });
        if let Some((name, value)) = field {
            hello[name] = value;
        }
        page.is_binary = hello["features"].as_u64().is_some_and(|it| it & 4096 != 0);
        page.send(&[json!({ "hello": hello })]).await;
        let welcome = page.next_with("welcome").await["welcome"].take();
        (page, welcome)
    }

    /// Sends lines in one message.
    pub(super) async fn send(&mut self, lines: &[Value]) {
        let text: Vec<String> = lines.iter().map(ToString::to_string).collect();
        soon(self.socket.send(Message::text(text.join("\n")))).await.unwrap();
    }

    /// Sends a line in a binary message, with `value` as a raw value in place of each `"@"`.
    async fn send_raw(&mut self, line: &Value, value: &[u8]) {
        let raw = [&[0xff][..], &(value.len() as u32).to_be_bytes(), value].concat();
        let line = line.to_string();
        let parts: Vec<_> = line.split(r#""@""#).map(str::as_bytes).collect();
        soon(self.socket.send(Message::binary(parts.join(&raw[..])))).await.unwrap();
    }

    /// The next line; none: the node has closed the connection.
    pub(super) async fn next(&mut self) -> Option<Value> {
        while self.lines.is_empty() {
            match soon(self.socket.next()).await? {
                Ok(Message::Text(text)) => {
                    assert!(!self.is_binary && text.ends_with('\n'), "{text}");
                    self.lines.extend(text.lines().map(|line| serde_json::from_str(line).unwrap()));
                }
                Ok(Message::Binary(bytes)) => {
                    assert!(self.is_binary, "{bytes:?}");
                    self.lines.extend(lines_with_raw_values(&bytes));
                }
                Ok(Message::Close(_)) | Err(_) => return None,
                Ok(_) => {}
            }
        }
        self.lines.pop_front()
    }

    /// The next line with this field.
    pub(super) async fn next_with(&mut self, field: &str) -> Value {
        loop {
            let line = self.next().await.expect("the node sends more");
            if line.get(field).is_some() {
                return line;
            }
        }
    }
}

/// How [`Page`] shows a raw value.
fn raw(value: &[u8]) -> Value {
    json!({ "raw": BASE64.encode(value) })
}

fn lines_with_raw_values(mut bytes: &[u8]) -> Vec<Value> {
    let mut text = Vec::new();
    while let Some(at) = bytes.iter().position(|byte| *byte == 0xff) {
        let (length, rest) = bytes[at + 1..].split_first_chunk().expect("a value has a length");
        let (value, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
        text.extend([&bytes[..at], raw(value).to_string().as_bytes()].concat());
        bytes = rest;
    }
    text.extend(bytes);
    let lines = serde_json::Deserializer::from_slice(&text).into_iter();
    lines.map(|line| line.expect("a line is JSON")).collect()
}

/// A node whose state is at its limit for topics. The topics below `filler` fill it.
pub(super) async fn full_node() -> Node {
    let node = Node::start().await;
    let capacity = SetCapacity { node: node.replication.member().id, state_bytes: 256 << 10 };
    node.replication.propose(&Command::SetCapacity(capacity), PATIENCE).await.unwrap();
    let client = node.client().await;
    let mut paths = (0..).map(|number| format!("filler/{number}"));
    let small: Vec<String> = paths.by_ref().take(8).collect();
    for path in &small {
        soon(client.add_topic(path.as_str(), TopicType::Binary)).await.unwrap();
    }
    for bytes in [50_000, 3_000] {
        for path in paths.by_ref().take(100) {
            let added = async {
                client.add_topic(path.as_str(), TopicType::Binary).await?;
                client.set(path.as_str(), TopicValue::Binary(&vec![7; bytes])).await
            };
            if let Err(error) = soon(added).await {
                assert_eq!(error.code(), Some(ErrorCode::StateLimit));
                break;
            }
        }
    }
    // Small values can use the reserve. They take the rest, and what this session will free.
    for path in &small {
        soon(client.set(path.as_str(), TopicValue::Binary(&[7; 1_000]))).await.unwrap();
    }
    client.close().await;
    node
}

/// What a browser is sent for this address.
async fn get(address: SocketAddr, target: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {target} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    soon(stream.read_to_string(&mut answer)).await.unwrap();
    answer
}

fn set(request: u64, value: &str) -> Value {
    let (specification, value) = (json!({ "type": "string" }), json!({ "string": value }));
    let fields = json!({ "path": "a/b", "specification": specification, "value": value });
    json!({ "n": request, "command": { "set_topic": fields } })
}

fn select(request: u64) -> Value {
    json!({ "n": request, "command": { "select": { "selector": "?a//", "select": true } } })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_selects_and_continues_on_another_connection() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let (mut page, welcome) = Page::log_in(address, None).await;
    assert_eq!(welcome["nodes"][0]["address"], format!("http://{address}"));
    page.send(&[set(1, "one"), select(2)]).await;
    assert_eq!(page.next_with("n").await["reply"]["topic"]["created"], true);
    // The initial values are between their announcement and the next event.
    let announced = page.next_with("initial").await;
    assert_eq!(announced["initial"]["request"], 2);
    let item = page.next_with("item").await;
    assert_eq!((&item["item"]["path"], &item["v"]), (&json!("a/b"), &json!("one")));
    assert_eq!(page.next_with("bulk_end").await["bulk_end"]["count"], 1);
    page.send(&[set(3, "two")]).await;
    let update = page.next_with("v").await;
    assert_eq!((&update["v"], &update["t"]), (&json!("two"), &item["item"]["t"]));

    // The connection breaks, and a value comes meanwhile.
    drop(page);
    let other = node.client().await;
    soon(other.set(&path("a/b"), TopicValue::String("three"))).await.unwrap();
    let resume = json!({
        "session": welcome["session"], "secret": welcome["secret"], "lineage": welcome["lineage"],
        "position": update["p"], "initial_missing": false,
    });
    let (mut page, again) = Page::log_in(address, Some(resume)).await;
    assert_eq!((&again["session"], &again["last_request"]), (&welcome["session"], &json!(3)));
    assert_eq!(page.next_with("v").await["v"], "three");
    page.send(&[json!({ "goodbye": true })]).await;
    assert_eq!(page.next_with("close").await["close"]["code"], 0);
    assert_eq!(page.next().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_that_handles_nothing_is_sent_no_more_than_a_mebibyte() {
    const VALUE_BYTES: usize = 64 * 1024;
    const VALUES: usize = 40;
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let (mut page, _) = Page::log_in(address, None).await;
    page.send(&[set(1, ""), select(2)]).await;
    page.next_with("bulk_end").await;
    let other = node.client().await;
    let value = |number: usize| format!("{number}{}", "x".repeat(VALUE_BYTES));
    for number in 1..=VALUES {
        soon(other.set(&path("a/b"), TopicValue::String(&value(number)))).await.unwrap();
    }
    // What the node sends without a sign of the page: a mebibyte, and what was on its way.
    let mut newest = Value::Null;
    for _ in 0..16 {
        newest = page.next_with("v").await;
    }
    page.send(&[json!({ "r": 1, "read": { "query": "ping" } })]).await;
    let mut more = 0;
    loop {
        let line = page.next().await.unwrap();
        more += usize::from(line.get("v").is_some());
        if line["r"] == 1 {
            break;
        }
    }
    assert!(more <= 4, "{more} further values");
    // It has handled them, and receives the rest.
    let last = json!(value(VALUES));
    while newest["v"] != last {
        page.send(&[json!({ "seen": newest["p"] })]).await;
        newest = page.next_with("v").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_not_understood_is_answered_under_its_number_or_ends_the_connection() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let (mut page, _) = Page::log_in(address, None).await;
    page.send(&[
        json!({ "n": 1, "command": { "fly": {} } }),
        json!({ "r": 7, "read": { "query": "everything" } }),
        set(2, "x"),
    ])
    .await;
    let (mut refused, mut answered) = (Value::Null, Value::Null);
    while refused.is_null() || answered.is_null() {
        let line = page.next().await.unwrap();
        match (line["n"].as_u64(), line["r"].as_u64()) {
            (Some(1), _) => refused = line,
            (_, Some(7)) => answered = line,
            _ => {}
        }
    }
    assert_eq!(refused["refused"]["code"], 110, "{refused}");
    assert_eq!(answered["reply"]["answer"]["refused"]["code"], 103, "{answered}");
    page.send(&[json!({ "nothing": true })]).await;
    assert_eq!(page.next_with("close").await["close"]["code"], 103);

    let mut page = Page::open(address).await;
    page.send(&[set(1, "x")]).await;
    let refused = page.next_with("refused").await;
    assert_eq!(refused["refused"]["code"], 104, "{refused}");
    assert_eq!(page.next().await, None);

    // Nobody fills the node's memory before it is known.
    let mut page = Page::open(address).await;
    page.send(&[json!({ "hello": { "version": 1, "client": "x".repeat(256 * 1024) } })]).await;
    assert_eq!(page.next_with("refused").await["refused"]["code"], 103);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn binary_values_travel_as_bytes_only_for_a_page_that_asks() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let features = Some(("features", json!(4096 + 256 + 8)));
    let (mut writer, welcome) = Page::log_in_with(address, features.clone()).await;
    let (mut reader, _) = Page::log_in_with(address, features).await;
    let (mut plain, plain_welcome) = Page::log_in(address, None).await;
    assert_eq!((&welcome["features"], plain_welcome.get("features")), (&json!(4096), None));
    let set = |request: u64, value: Value| {
        let fields = json!({ "path": "a/b", "add": {}, "value": value });
        json!({ "n": request, "command": { "set_topic": fields } })
    };
    let binary = json!({ "binary": "@" });
    let mut value: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    writer.send_raw(&set(1, binary.clone()), &value).await;
    assert_eq!(writer.next_with("n").await["reply"]["topic"]["created"], true);

    let fetch = json!({ "fetch": { "selector": ">a/b", "values": 0 } });
    for (page, form) in [(&mut reader, raw(&value)), (&mut plain, json!(BASE64.encode(&value)))] {
        page.send(&[json!({ "r": 1, "read": { "query": fetch } })]).await;
        assert!(page.next_with("r").await["reply"]["answer"]["rows"]["rows"][0]["value"] == form);
        page.send(&[select(1)]).await;
        assert!(page.next_with("item").await["v"] == form);
    }

    value.reverse();
    writer.send_raw(&set(2, binary.clone()), &value).await;
    assert!(reader.next_with("v").await["v"] == raw(&value));
    assert!(plain.next_with("v").await["v"] == BASE64.encode(&value));

    // A session gets whole values until it has caught up with the log.
    let mut request = 2;
    let delta = loop {
        request += 1;
        assert!(request < 50, "no value arrives as a delta");
        value[50_000..52_000].fill(request as u8);
        writer.send_raw(&set(request, binary.clone()), &value).await;
        let mut event = reader.next_with("t").await;
        if let Value::Array(parts) = event["d"].take()
            && request > 3
        {
            break parts;
        }
    };
    assert!(delta == [json!([0, 50_000]), raw(&value[50_000..52_000]), json!([52_000, 48_000])]);

    let handler = json!({ "register_handler": { "purpose": "requests", "path": "echo" } });
    reader.send(&[json!({ "n": 2, "command": handler })]).await;
    while reader.next_with("ok").await["ok"][0] != 2 {}
    let query = json!({ "request": { "path": "echo", "value": binary } });
    writer.send_raw(&json!({ "r": 1, "read": { "query": query } }), &value).await;
    let call = reader.next_with("call").await;
    assert!(call["asked"]["request"]["value"]["binary"] == raw(&value));
    let answer = json!({ "call": call["call"], "answer": { "value": binary } });
    reader.send_raw(&answer, &value[1..]).await;
    let reply = writer.next_with("r").await;
    assert!(reply["reply"]["answer"]["response"]["binary"] == raw(&value[1..]));

    writer.send_raw(&set(request + 1, json!({ "string": "@" })), b"text").await;
    let refused = writer.next_with("refused").await;
    assert_eq!(refused["n"], request + 1, "{refused}");
    assert!(refused.to_string().contains("only as a binary value"), "{refused}");
    soon(writer.socket.send(Message::binary(&b"{\"n\":\xff\0\0\x04\0}\n"[..]))).await.unwrap();
    assert_eq!(writer.next_with("close").await["close"]["code"], 103);
    plain.send_raw(&set(2, binary), b"bytes").await;
    assert_eq!(plain.next_with("close").await["close"]["code"], 103);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_pages_and_protocols_are_refused() {
    let node = Node::start().await;
    let (gateway, address) = serve_web(&node).await;
    let protocol = ("Sec-WebSocket-Protocol", PROTOCOL);
    let own = format!("http://{address}");
    assert!(upgrade(address, &[protocol, ("Origin", &own)]).await.is_ok());
    for (headers, status) in [
        (&[protocol, ("Origin", "https://evil.example")][..], 403),
        (&[("Sec-WebSocket-Protocol", "other.1")][..], 400),
        (&[][..], 400),
    ] {
        let refused = upgrade(address, headers).await;
        let Err(Error::Http(answer)) = refused else { panic!("{headers:?}: {refused:?}") };
        assert_eq!(answer.status(), status, "{headers:?}");
    }
    let nodes = get(address, "/v1/nodes").await;
    assert!(nodes.starts_with("HTTP/1.1 200"), "{nodes}");
    assert!(nodes.ends_with(&format!(r#"[{{"name":"n1","web":"{own}"}}]"#)), "{nodes}");
    assert!(get(address, "/").await.contains("content-security-policy: default-src 'none'"));

    // A node that stops says so, and closes its port.
    let (mut page, _) = Page::log_in(address, None).await;
    let (left, closed) =
        tokio::join!(gateway.stop(Duration::from_secs(5)), page.next_with("close"));
    assert_eq!((left, &closed["close"]["code"]), (Vec::new(), &json!(505)));
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_is_refused_at_the_state_limit_and_continues_after_a_removal() {
    let node = full_node().await;
    let (_gateway, address) = serve_web(&node).await;
    let (mut page, _) = Page::log_in(address, None).await;
    page.send(&[set(1, "one")]).await;
    let answer = page.next_with("n").await;
    assert_eq!(answer["refused"]["code"], 515, "{answer}");
    page.send(&[select(2)]).await;
    page.next_with("bulk_end").await;
    soon(node.client().await.remove("?filler//")).await.unwrap();
    page.send(&[set(3, "two")]).await;
    assert_eq!(page.next_with("v").await["v"], "two");
}
