//! Attacks on the port for browsers.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::{WebSocketStream, client_async};

use super::attacks::strike;
use super::victim::Target;

/// What is sent at once.
const PIECE_BYTES: usize = 64 * 1024;
const GIBIBYTE: usize = 1024 * 1024 * 1024;
/// Before the next attempt of an attacker that the node refuses at once.
const PAUSE: Duration = Duration::from_millis(5);
/// How long a node may take nothing of what is sent until the attacker begins anew.
const PATIENCE: Duration = Duration::from_secs(1);

/// The first bytes of WebSocket frames: a text, the first fragment of one, a further fragment that is not the last, a ping.
const TEXT: u8 = 0x81;
const FIRST_FRAGMENT: u8 = 0x01;
const FRAGMENT: u8 = 0x00;
const PING: u8 = 0x89;

/// A session over WebSocket.
type Socket = WebSocketStream<TcpStream>;

/// The first lines of a request of the administrator.
fn head(target: &Target, first: &str) -> String {
    let credentials = BASE64.encode(format!("admin:{}", target.password));
    format!("{first} HTTP/1.1\r\nHost: {}\r\nAuthorization: Basic {credentials}\r\n", target.web)
}

/// Sends a request, followed by so many bytes in equal pieces, until the node has closed the connection. Gives what it
/// answered.
async fn send(target: &Target, head: &str, piece: &[u8], bytes: usize) -> String {
    let mut answer = Vec::new();
    if let Ok(stream) = TcpStream::connect(target.web).await {
        let (mut reader, mut writer) = stream.into_split();
        let sending = async {
            let mut left = bytes.div_ceil(PIECE_BYTES);
            let mut sent = writer.write_all(head.as_bytes()).await;
            while sent.is_ok() && left > 0 {
                sent = writer.write_all(piece).await;
                left -= 1;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            _ = reader.read_to_end(&mut answer) => {}
            () = sending => {}
        }
    }
    if answer.is_empty() {
        tokio::time::sleep(PAUSE).await;
    }
    String::from_utf8_lossy(&answer).into_owned()
}

/// Heads of requests, a byte at a time, on as many connections as the node accepts.
pub(super) async fn slow_heads(target: &Target, count: &AtomicU64) {
    const OPENED_AT_ONCE: usize = 16;
    let mut tick = tokio::time::interval(Duration::from_millis(100));
    let mut open = Vec::new();
    loop {
        tick.tick().await;
        for _ in 0..OPENED_AT_ONCE {
            open.extend(TcpStream::connect(target.web).await);
        }
        open.retain(|stream| stream.try_write(b"x").is_ok());
        strike(count);
    }
}

/// Heads that do not end.
pub(super) async fn long_heads(target: &Target, count: &AtomicU64) {
    let head = format!("{}X-Long: ", head(target, "GET /v1/nodes"));
    let piece = vec![b'x'; PIECE_BYTES];
    loop {
        send(target, &head, &piece, GIBIBYTE).await;
        strike(count);
    }
}

/// Bodies of a gibibyte: a value, and a line of many updates.
pub(super) async fn bodies(target: &Target, count: &AtomicU64) {
    let piece = vec![b'1'; PIECE_BYTES];
    let requests = ["PUT /v1/topics/big?type=binary", "POST /v1/updates"];
    for request in requests.into_iter().cycle() {
        let head = format!("{}Content-Length: {GIBIBYTE}\r\n\r\n", head(target, request));
        send(target, &head, &piece, GIBIBYTE).await;
        strike(count);
    }
}

/// Opens a WebSocket and sends a hello with these credentials; none: the node has refused it.
async fn open(target: &Target, credentials: Value) -> Option<Socket> {
    let mut request = format!("ws://{}/v1/ws", target.web).into_client_request().unwrap();
    request.headers_mut().insert("Sec-WebSocket-Protocol", "quorate.json.1".parse().unwrap());
    let stream = TcpStream::connect(target.web).await.ok()?;
    let (mut socket, _) = client_async(request, stream).await.ok()?;
    let hello = json!({ "version": 1, "reconnect_timeout_ms": 0, "credentials": credentials });
    socket.send(Message::text(json!({ "hello": hello }).to_string())).await.ok()?;
    let answer = socket.next().await?.ok()?;
    answer.to_text().is_ok_and(|line| line.starts_with("{\"welcome\"")).then_some(socket)
}

/// A session of the administrator, as soon as the node opens one.
async fn session(target: &Target) -> Socket {
    let credentials = json!({ "password": { "principal": "admin", "password": target.password } });
    loop {
        if let Some(socket) = open(target, credentials.clone()).await {
            return socket;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A frame as a client sends it: its first byte, and text that the mask does not change.
fn frame(first: u8, text: &[u8]) -> Vec<u8> {
    /// The length follows in eight bytes.
    const LONG: u8 = 0xff;
    let length = (text.len() as u64).to_be_bytes();
    match u8::try_from(text.len()) {
        Ok(short @ ..=125) => [&[first, 0x80 | short][..], &[0; 4], text].concat(),
        _ => [&[first, LONG][..], &length, &[0; 4], text].concat(),
    }
}

/// Sends the same frames until the node takes no more.
async fn flood(mut socket: Socket, frames: &[u8], count: &AtomicU64) {
    let stream = socket.get_mut();
    while let Ok(Ok(())) = tokio::time::timeout(PATIENCE, stream.write_all(frames)).await {
        strike(count);
    }
}

/// Messages in fragments without end: with text, and empty ones.
pub(super) async fn fragments(target: &Target, count: &AtomicU64) {
    let kinds = [frame(FRAGMENT, &vec![b' '; PIECE_BYTES]), frame(FRAGMENT, b"").repeat(10_000)];
    for frames in kinds.iter().cycle() {
        let mut socket = session(target).await;
        if socket.get_mut().write_all(&frame(FIRST_FRAGMENT, b" ")).await.is_ok() {
            flood(socket, frames, count).await;
        }
    }
}

/// Pings whose answers are not read, and short messages between them.
pub(super) async fn pings(target: &Target, count: &AtomicU64) {
    let frames = [frame(PING, &[0; 125]).repeat(500), frame(TEXT, b"\n")].concat();
    loop {
        flood(session(target).await, &frames, count).await;
    }
}

/// Text that is not UTF-8.
pub(super) async fn invalid_text(target: &Target, count: &AtomicU64) {
    let invalid = frame(TEXT, b"{\"goodbye\":\"\xff\"}");
    loop {
        let mut socket = session(target).await;
        let _ = socket.get_mut().write_all(&invalid).await;
        while let Some(Ok(_)) = socket.next().await {}
        strike(count);
    }
}

/// Requests that a page of another origin has sent, as many as its connection takes.
pub(super) async fn other_origins(target: &Target, count: &AtomicU64) {
    let request = head(target, "GET /v1/topics?select=?.*//");
    let request = format!("{request}Origin: https://evil.example\r\n\r\n");
    let mut answer = vec![0; 4 * 1024];
    loop {
        tokio::time::sleep(PAUSE).await;
        let Ok(mut stream) = TcpStream::connect(target.web).await else { continue };
        while stream.write_all(request.as_bytes()).await.is_ok()
            && stream.read(&mut answer).await.is_ok_and(|bytes| bytes > 0)
        {
            strike(count);
        }
    }
}

/// A ticket that was used already, for sessions and event streams.
pub(super) async fn used_tickets(target: &Target, count: &AtomicU64) {
    let draw = format!("{}Connection: close\r\n\r\n", head(target, "POST /v1/tickets"));
    let drawn = send(target, &draw, b"", 0).await;
    let body = drawn.split("\r\n\r\n").nth(1).and_then(|body| serde_json::from_str(body).ok());
    // The principal may have drawn too many.
    let drawn: Value = body.unwrap_or_else(|| json!({ "ticket": "0".repeat(64) }));
    let ticket = drawn["ticket"].as_str().unwrap_or_default();
    let listen = format!(
        "GET /v1/events?select=a&ticket={ticket} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n",
        target.web
    );
    loop {
        let _opened_at_most_once = open(target, json!({ "ticket": ticket })).await;
        send(target, &listen, b"", 0).await;
        strike(count);
    }
}

/// Event streams of all topics that are opened and never read.
pub(super) async fn unread_events(target: &Target, count: &AtomicU64) {
    /// As many as a principal may have.
    const STREAMS: usize = 16;
    let request = format!("{}\r\n", head(target, "GET /v1/events?select=?.*//"));
    let mut open = Vec::new();
    while open.len() < STREAMS {
        let socket = TcpSocket::new_v4().unwrap();
        // The system reads as little as it can for a program that does not.
        socket.set_recv_buffer_size(4 * 1024).unwrap();
        let Ok(mut stream) = socket.connect(target.web).await else { continue };
        if stream.write_all(request.as_bytes()).await.is_ok() {
            open.push(stream);
            strike(count);
        }
    }
    std::future::pending().await
}
