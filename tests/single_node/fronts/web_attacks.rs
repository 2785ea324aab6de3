//! Attacks on the port for browsers: each ends at a limit, with a named refusal.

use std::net::SocketAddr;
use std::time::Duration;

use futures::{SinkExt, StreamExt};
use quorate::client::Value;
use quorate::clock::Clock;
use quorate::config::settings::LimitSettings;
use quorate::gateway::{GatewayLimits, WebListener};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::watch;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

use super::web_rest::{self, ADMIN, Web};
use super::web_socket::{Page, serve_web, upgrade};
use crate::harness::{Counter, Node, PATIENCE, path, soon};

/// What is sent at once.
const PIECE_BYTES: usize = 64 * 1024;
/// More than the buffers of a connection hold, with those of the system.
const ENDLESS_BYTES: usize = 32 * 1024 * 1024;
/// How long a connection remains open after the refusal of what its client sent.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// The first two bytes of a fragment that is neither the first nor the last of its message and has no text, of a ping with
/// 125 bytes, and of a message with one byte. A mask of four bytes follows.
const EMPTY: [u8; 2] = [0x00, 0x80];
const PING: [u8; 2] = [0x89, 0xfd];
const ONE_BYTE: [u8; 2] = [0x81, 0x81];

/// A frame as a client sends it. Its mask changes nothing.
fn frame(head: [u8; 2], payload: &[u8]) -> Vec<u8> {
    [&head[..], &[0; 4], payload].concat()
}

/// A frame of a text message.
fn fragment(data: Data, text: impl Into<Vec<u8>>, is_last: bool) -> Message {
    Message::Frame(Frame::message(text.into(), OpCode::Data(data), is_last))
}

/// Everything that the node sends until it has closed the connection.
async fn answer(reader: &mut OwnedReadHalf) -> String {
    let mut answer = Vec::new();
    // The node does not read what else was sent, so that the system may reset the connection after the answer.
    let _is_reset = soon(reader.read_to_end(&mut answer)).await;
    String::from_utf8(answer).unwrap()
}

/// Sends a request whose body has a gibibyte, until the node closes the connection. Gives its answer, and how much of
/// the body was sent.
async fn pour(address: SocketAddr, head: &str) -> (String, usize) {
    const BODY_BYTES: usize = 1024 * 1024 * 1024;
    let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
    let head = format!("{head}\r\nHost: {address}\r\nContent-Length: {BODY_BYTES}\r\n\r\n");
    writer.write_all(head.as_bytes()).await.unwrap();
    let piece = vec![b'1'; PIECE_BYTES];
    let mut sent = 0;
    let pouring = async {
        while sent < BODY_BYTES && writer.write_all(&piece).await.is_ok() {
            sent += PIECE_BYTES;
        }
        std::future::pending::<()>().await;
    };
    let answer = tokio::select! {
        answer = answer(&mut reader) => answer,
        () = pouring => unreachable!("it waits for the answer"),
    };
    (answer, sent)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_head_that_does_not_end_ends_the_connection() {
    let head_timeout = Duration::from_secs(2);
    let node = Node::start_with(GatewayLimits { head_timeout, ..GatewayLimits::default() }).await;
    let Web(address) = Web::of(&node).await;
    let refused = Counter::of("quorate_web_requests_failed_total", "status=\"431\"");
    let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
    let (clock, head) = (Clock::system(), format!("GET /{}", "x".repeat(16 * 1024)));
    let sent = clock.now();
    writer.write_all(head.as_bytes()).await.unwrap();
    let answered = answer(&mut reader).await;
    assert!(answered.starts_with("HTTP/1.1 431"), "{answered}");
    assert!(clock.since(sent) >= REFUSED_PAUSE, "its client can begin again at once");
    refused.rises_by(1.0).await;

    // Byte by byte, none of which gives it more time.
    let timed_out = Counter::of("quorate_handshakes_failed_total", "edge=\"client\"");
    let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
    writer.write_all(b"GET /").await.unwrap();
    let trickling = async {
        while writer.write_all(b"x").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        answered = answer(&mut reader) => assert_eq!(answered, ""),
        () = trickling => unreachable!("it waits for the end"),
    }
    timed_out.rises_by(1.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tls_handshake_that_does_not_end_does_not_delay_a_stop() {
    let node = Node::start().await;
    let identity = node.node_identity();
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = WebListener::open(any, Some(&identity)).await.unwrap();
    let address = listener.local_address();
    let (_, nodes) = watch::channel(Vec::new());
    let gateway = &node.gateway;
    listener.serve(gateway, nodes, Vec::new());
    let _silent = TcpStream::connect(address).await.unwrap();
    // When this one has been refused, the one before has been accepted.
    let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
    writer.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut refusal = Vec::new();
    let _is_reset = soon(reader.read_to_end(&mut refusal)).await;
    let stopping = gateway.stop(Duration::from_secs(30));
    let left = tokio::time::timeout(Duration::from_secs(15), stopping).await.unwrap();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_of_a_gibibyte_is_refused_before_it_has_come() {
    let node = Node::start().await;
    let Web(address) = Web::of(&node).await;
    for (head, status, code) in [
        (format!("PUT /v1/topics/a?type=json HTTP/1.1\r\n{ADMIN}"), 413, 308),
        ("PUT /v1/topics/a?type=json HTTP/1.1".to_owned(), 401, 403),
        ("POST /v1/login HTTP/1.1".to_owned(), 413, 101),
        // One line without an end. The others might have been carried out.
        (format!("POST /v1/updates HTTP/1.1\r\n{ADMIN}"), 200, 308),
    ] {
        let (answered, sent) = pour(address, &head).await;
        assert!(answered.starts_with(&format!("HTTP/1.1 {status}")), "{head}: {answered}");
        assert!(answered.contains(&format!("\"code\":{code}")), "{head}: {answered}");
        assert!(sent < ENDLESS_BYTES, "{head}: {sent} bytes were sent");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_is_refused_by_the_length_that_its_head_names() {
    let node = Node::start().await;
    let Web(address) = Web::of(&node).await;
    let clock = Clock::system();
    for first in ["PUT /v1/topics/a?type=json", "POST /v1/login"] {
        let sent = clock.now();
        let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
        let head = format!("{first} HTTP/1.1\r\n{ADMIN}\r\nHost: {address}\r\n");
        let head = format!("{head}Content-Length: {ENDLESS_BYTES}\r\n\r\n");
        writer.write_all(head.as_bytes()).await.unwrap();
        // Nothing of the body is sent.
        let answered = answer(&mut reader).await;
        assert!(answered.starts_with("HTTP/1.1 413"), "{first}: {answered}");
        assert!(answered.contains("connection: close"), "{first}: {answered}");
        assert!(clock.since(sent) >= REFUSED_PAUSE, "{first}: its client can begin again at once");
    }
}

/// Sends a line over the limit, and reads the answer. Gives the time from its end to that of the connection.
async fn time_after_long_line(address: SocketAddr) -> Duration {
    let mut stream = BufReader::new(TcpStream::connect(address).await.unwrap());
    let head = format!("POST /v1/updates HTTP/1.1\r\n{ADMIN}\r\nHost: {address}\r\n");
    let head = format!("{head}Content-Length: {ENDLESS_BYTES}\r\n\r\nshort\n");
    let clock = Clock::system();
    let sent = clock.now();
    stream.write_all(head.as_bytes()).await.unwrap();
    // More than 2 MiB.
    let _is_reset = soon(stream.write_all(&vec![b'x'; 33 * PIECE_BYTES])).await;
    let mut answers = Vec::new();
    assert_eq!(soon(web_rest::head(&mut stream)).await.0, 200);
    while soon(web_rest::part(&mut stream, &mut answers)).await {}
    let answered = clock.now();
    assert!(answered - sent >= REFUSED_PAUSE, "its client can begin again at once");
    let answers = String::from_utf8(answers).unwrap();
    assert!(answers.lines().count() == 2 && answers.contains("\"code\":308"), "{answers}");
    assert!(soon(stream.read_u8()).await.is_err());
    clock.since(answered)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_ends_with_the_answer_to_a_line_over_the_limit() {
    let node = Node::start().await;
    let Web(address) = Web::of(&node).await;
    // On a busy machine one of them may end late. With a second pause all would.
    for _ in 0..5 {
        if time_after_long_line(address).await < REFUSED_PAUSE {
            return;
        }
    }
    panic!("a client that has the whole answer uses the connection again, and gets no answer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_that_comes_too_slowly_is_refused() {
    let time = Duration::from_secs(2);
    let limits =
        GatewayLimits { head_timeout: time, body_timeout: time, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    let Web(address) = Web::of(&node).await;
    for (head, status) in [
        (format!("PUT /v1/topics/a?type=json HTTP/1.1\r\n{ADMIN}"), 408),
        ("POST /v1/login HTTP/1.1".to_owned(), 408),
        // The lines before may have been carried out.
        (format!("POST /v1/updates HTTP/1.1\r\n{ADMIN}"), 200),
    ] {
        let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
        let head = format!("{head}\r\nHost: {address}\r\nContent-Length: 8000\r\n\r\n");
        writer.write_all(head.as_bytes()).await.unwrap();
        // Byte by byte, none of which gives it more time.
        let trickling = async {
            while writer.write_all(b"1").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            std::future::pending::<()>().await;
        };
        let answered = tokio::select! {
            answered = answer(&mut reader) => answered,
            () = trickling => unreachable!("it waits for the answer"),
        };
        assert!(answered.starts_with(&format!("HTTP/1.1 {status}")), "{head}: {answered}");
        assert!(answered.contains("\"code\":506"), "{head}: {answered}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_values_that_are_being_received_are_bounded_and_others_do_not_wait_for_them() {
    const VALUE_BYTES: usize = 1024 * 1024;
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let head = format!("PUT /v1/topics/a HTTP/1.1\r\n{ADMIN}\r\nHost: {}\r\n", web.0);
    let mut open = Vec::new();
    for _ in 0..16 {
        let mut stream = TcpStream::connect(web.0).await.unwrap();
        let begun = format!("{head}Content-Length: {VALUE_BYTES}\r\n\r\n1");
        stream.write_all(begun.as_bytes()).await.unwrap();
        open.push(stream);
    }
    let large = format!("\"{}\"", "x".repeat(PIECE_BYTES));
    let is_set =
        async || tokio::time::timeout(Duration::from_millis(500), web.put("b", "", &large)).await;
    // As soon as the node has read the heads of all.
    soon(async { while is_set().await.is_ok() {} }).await;
    assert_eq!(web.put("c", "", "1").await.status, 201);
    drop(open);
    assert_eq!(web.put("b", "", &large).await.status / 100, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_repeats_little_of_a_long_line() {
    let node = Node::start().await;
    let line = format!("{{\"{}\":1}}", "x".repeat(PIECE_BYTES));
    let answer = Web::of(&node).await.ask("POST /v1/updates", &line).await.json();
    let detail = answer["error"]["detail"].as_str().unwrap();
    assert!(detail.contains("xxx") && detail.len() < 2_000, "{}", detail.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_does_not_end_ends_the_connection() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    // Its fragments have more than 2 MiB together.
    let (mut page, _) = Page::log_in(address, None).await;
    for number in 0..=32 {
        let data = if number == 0 { Data::Text } else { Data::Continue };
        soon(page.socket.send(fragment(data, vec![b' '; PIECE_BYTES], false))).await.unwrap();
    }
    assert_eq!(page.next_with("close").await["close"]["code"], 103);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_native_client_that_breaks_the_rules_cannot_begin_again_at_once() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let clock = Clock::system();
    // No message of a stream, and one that is too long for a frame.
    for message in [vec![0xff_u8; 20], vec![0; PIECE_BYTES]] {
        let protocol = ("Sec-WebSocket-Protocol", "quorate.1");
        let mut socket = upgrade(address, &[protocol]).await.unwrap();
        let (bytes, sent) = (message.len(), clock.now());
        soon(socket.send(Message::binary(message))).await.unwrap();
        let closed = soon(socket.next()).await;
        let Some(Ok(Message::Close(Some(close)))) = closed else { panic!("{bytes}: {closed:?}") };
        assert_eq!(u16::from(close.code), 1_002, "{bytes}: {close}");
        let _is_reset = soon(socket.get_mut().read_to_end(&mut Vec::new())).await;
        assert!(clock.since(sent) >= REFUSED_PAUSE, "{bytes}: the connection ended at once");
    }
}

/// Sends the same frames until the node reads hardly anything.
async fn flood(stream: &mut TcpStream, frames: &[u8]) {
    let mut sent = 0;
    while let Ok(written) =
        tokio::time::timeout(Duration::from_secs(2), stream.write_all(frames)).await
    {
        written.unwrap();
        sent += frames.len();
        assert!(sent < ENDLESS_BYTES, "the node reads all of them");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_that_carry_nothing_are_read_slowly() {
    // One of the clients sends no hello.
    let limits = GatewayLimits { handshake_timeout: PATIENCE, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    let (_gateway, address) = serve_web(&node).await;
    let pings = [frame(PING, &[0; 125]).repeat(500), frame(ONE_BYTE, b"\n")].concat();
    let pinging = async {
        let (mut page, _) = Page::log_in(address, None).await;
        flood(page.socket.get_mut(), &pings).await;
    };
    let sending_fragments = async {
        let (mut page, _) = Page::log_in(address, None).await;
        soon(page.socket.send(fragment(Data::Text, "", false))).await.unwrap();
        flood(page.socket.get_mut(), &frame(EMPTY, b"").repeat(10_000)).await;
    };
    let pinging_natively = async {
        let protocol = ("Sec-WebSocket-Protocol", "quorate.1");
        let mut socket = upgrade(address, &[protocol]).await.unwrap();
        flood(socket.get_mut(), &frame(PING, &[0; 125]).repeat(500)).await;
    };
    tokio::join!(pinging, sending_fragments, pinging_natively);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_that_is_not_utf_8_ends_the_connection() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let invalid = || fragment(Data::Text, b"{\"a\":\"\xff\xfe\"}", true);
    let mut page = Page::open(address).await;
    soon(page.socket.send(invalid())).await.unwrap();
    assert_eq!(page.next_with("refused").await["refused"]["code"], 103);
    let (mut page, _) = Page::log_in(address, None).await;
    soon(page.socket.send(invalid())).await.unwrap();
    assert_eq!(page.next_with("close").await["close"]["code"], 103);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_of_another_origin_changes_and_learns_nothing() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let other = "Origin: https://evil.example";
    // The browser may add the credentials of its user.
    assert_eq!(web.put("a", other, "1").await.status, 403);
    assert_eq!(web.ask("GET /v1/topics/a", "").await.status, 404);
    for target in ["/v1/topics/a", "/v1/events?select=a", "/v1/nodes"] {
        let refused = web.ask_with(&format!("GET {target}"), &[ADMIN, other], "").await;
        assert_eq!((refused.status, &refused.json()["code"]), (403, &json!(401)), "{target}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_of_a_listed_origin_does_not_get_the_rights_of_the_console() {
    let node = Node::start().await;
    let web = Web::with_origins(&node, &["http://127.0.0.1:8000"]).await;
    let cookie = web.log_in().await;
    let own = format!("Origin: http://{}", web.0);
    assert_eq!(web.ask_with("GET /v1/topics/a", &[&cookie, &own], "").await.status, 404);
    let listed = "Origin: http://127.0.0.1:8000";
    assert_eq!(web.ask_with("GET /v1/topics/a", &[&cookie, listed], "").await.status, 401);
    assert_eq!(web.ask_with("GET /v1/topics/a", &[ADMIN, listed], "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_password_counts_though_its_client_is_gone() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    soon(async {
        for number in 0.. {
            // Long enough for the check, and too short for the answer to a wrong password.
            let guess = web.guess("POST /v1/tickets", "admin", number);
            if tokio::time::timeout(Duration::from_millis(150), guess).await == Ok(429) {
                break;
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_opens_one_session() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let drawn = Web(address).ask("POST /v1/tickets", "").await.json();
    let hello = json!({ "hello": { "version": 1, "client": "test", "ticket": drawn["ticket"] } });
    let mut page = Page::open(address).await;
    page.send(std::slice::from_ref(&hello)).await;
    page.next_with("welcome").await;
    let mut other = Page::open(address).await;
    other.send(&[hello]).await;
    assert_eq!(other.next_with("refused").await["refused"]["code"], 402);
    let target = format!("GET /v1/events?select=a&ticket={}", drawn["ticket"].as_str().unwrap());
    assert_eq!(Web(address).ask_with(&target, &[], "").await.status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_is_not_used_up_by_a_refusal_that_passes() {
    let limits = LimitSettings { connections: 1, ..LimitSettings::default() }.into();
    let node = Node::start_with(limits).await;
    let (_gateway, address) = serve_web(&node).await;
    let drawn = Web(address).ask("POST /v1/tickets", "").await.json();
    let hello = json!({ "hello": { "version": 1, "client": "test", "ticket": drawn["ticket"] } });
    let (other, _) = Page::log_in(address, None).await;
    let connect = async || {
        let mut page = Page::open(address).await;
        page.send(std::slice::from_ref(&hello)).await;
        page.next().await.unwrap()
    };
    assert_eq!(connect().await["refused"]["code"], 508);
    drop(other);
    soon(async {
        // Until the node has noticed that.
        loop {
            let answer = connect().await;
            if answer.get("welcome").is_some() {
                break;
            }
            assert_eq!(answer["refused"]["code"], 508, "{answer}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_stream_that_is_not_read_skips_values() {
    const VALUES: usize = 300;
    let limits = LimitSettings { session_queue_events: 8, ..LimitSettings::default() }.into();
    let node = Node::start_with(limits).await;
    let web = Web::of(&node).await;
    assert_eq!(web.ask("PUT /v1/topics/a?type=string", "").await.status, 201);
    let mut events = web.listen("select=a", &[]).await;
    let writer = node.client().await;
    let value = |number: usize| format!("{number}{}", "x".repeat(PIECE_BYTES));
    for number in 1..=VALUES {
        soon(writer.set(&path("a"), Value::String(&value(number)))).await.unwrap();
    }
    let (last, mut received, mut skipped) = (json!(value(VALUES)), 0, 0);
    loop {
        let event = events.next().await;
        match &*event.name {
            "value" => received += 1,
            "lagged" => skipped += event.data["skipped"].as_u64().unwrap(),
            _ => {}
        }
        if event.data["value"] == last {
            break;
        }
    }
    assert!(skipped > 0 && received < VALUES, "{received} values received, {skipped} skipped");
}
