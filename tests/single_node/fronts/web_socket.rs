//! The port for browsers: sessions over WebSocket, and which pages may open one.
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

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
}

impl Page {
    pub(super) async fn open(address: SocketAddr) -> Self {
        let socket = upgrade(address, &[("Sec-WebSocket-Protocol", PROTOCOL)]).await.unwrap();
        Self { socket, lines: VecDeque::new() }
    }

    /// The administrator's page, after its welcome.
    pub(super) async fn log_in(address: SocketAddr, resume: Option<Value>) -> (Self, Value) {
        let mut page = Self::open(address).await;
        let credentials = json!({ "password": { "principal": "admin", "password": "secret" } });
        let mut hello = json!({ "version": 1, "client": "test", "credentials": credentials });
        if let Some(resume) = resume {
            hello["resume"] = resume;
        }
        page.send(&[json!({ "hello": hello })]).await;
        let welcome = page.next_with("welcome").await["welcome"].take();
        (page, welcome)
    }

    /// Sends lines in one message.
    pub(super) async fn send(&mut self, lines: &[Value]) {
        let text: Vec<String> = lines.iter().map(ToString::to_string).collect();
        soon(self.socket.send(Message::text(text.join("\n")))).await.unwrap();
    }

    /// The next line; none: the node has closed the connection.
    pub(super) async fn next(&mut self) -> Option<Value> {
        while self.lines.is_empty() {
            match soon(self.socket.next()).await? {
                Ok(Message::Text(text)) => {
                    assert!(text.ends_with('\n'), "{text}");
                    self.lines.extend(text.lines().map(|line| serde_json::from_str(line).unwrap()));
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
