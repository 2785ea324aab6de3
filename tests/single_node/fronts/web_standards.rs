//! HTTP as its standards say, at the level of single requests.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate::client::Value;
use quorate::domain::topic::headers::Headers;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::domain::topic::update_options::UpdateOptions;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::web_rest::{ADMIN, Answer, Web};
use crate::harness::{Node, path, soon};

/// The header of most requests.
const HOST: &str = "Host: localhost";

impl Web {
    /// Sends a request with these headers only, and the length of its body if it has one.
    async fn raw(self, first: &str, headers: &[&str], body: &[u8]) -> Answer {
        let mut head = format!("{first}\r\n");
        for header in headers.iter().chain([&ADMIN, &"Connection: close"]) {
            head += &format!("{header}\r\n");
        }
        if !body.is_empty() {
            head += &format!("Content-Length: {}\r\n", body.len());
        }
        soon(async {
            let mut stream = BufReader::new(TcpStream::connect(self.0).await.unwrap());
            stream.write_all(&[head.as_bytes(), b"\r\n", body].concat()).await.unwrap();
            Answer::read(stream).await
        })
        .await
    }
}

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// A request, the status of its answer, and headers that the answer has, or has not without a value.
type Case<'a> = (&'a str, &'a [&'a str], &'a [u8], u16, &'a [(&'a str, &'a str)]);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_answered_by_what_their_headers_say() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let set = web.put("json", "", "1").await;
    let (old, now) = (set.header("etag").to_owned(), web.put("json", "", "2").await);
    let now = now.header("etag").to_owned();
    let [if_old, if_now] = [old, now].map(|tag| format!("If-Match: {tag}"));
    let (plain, bomb) = (gzip(b"{\"a\":1}"), gzip(&vec![b' '; 16 * 1024 * 1024]));
    let socket = [HOST, "Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Key: eA=="];
    let other_socket = [&socket[..], &["Sec-WebSocket-Version: 8"]].concat();
    let (get, gzipped) = ("GET /v1/topics/json HTTP/1.1", "Content-Encoding: gzip");
    let (as_json, as_text) = ("Content-Type: application/json", "Content-Type: text/plain");
    let cases: &[Case<'_>] = &[
        // One host.
        (get, &[HOST], b"", 200, &[("content-type", "application/json")]),
        (get, &[], b"", 400, &[("content-type", "application/problem+json")]),
        (get, &[HOST, HOST], b"", 400, &[]),
        ("GET /client/quorate.mjs HTTP/1.1", &[], b"", 400, &[]),
        ("GET /v1/topics/json HTTP/1.0", &[], b"", 200, &[]),
        // Conditions hold for reads too.
        (get, &[HOST, &if_old], b"", 412, &[]),
        (get, &[HOST, &if_now], b"", 200, &[]),
        (get, &[HOST, "If-Match: *"], b"", 200, &[]),
        ("GET /v1/topics/none HTTP/1.1", &[HOST, &if_old], b"", 404, &[]),
        // A part of a value is not taken for the whole.
        (
            "PUT /v1/topics/json HTTP/1.1",
            &[HOST, as_json, "Content-Range: bytes 1-1/2"],
            b"3",
            400,
            &[],
        ),
        (get, &[HOST, &if_now], b"", 200, &[]),
        // A compressed value is stored as it was before, which is not what was sent.
        ("PUT /v1/topics/zip HTTP/1.1", &[HOST, as_json, gzipped], &plain, 201, &[("etag", "")]),
        ("PUT /v1/topics/zip HTTP/1.1", &[HOST, as_json, gzipped], b"{}", 400, &[]),
        ("PUT /v1/topics/zip HTTP/1.1", &[HOST, as_json, gzipped], &bomb, 413, &[]),
        (
            "PUT /v1/topics/zip HTTP/1.1",
            &[HOST, as_json, "Content-Encoding: br"],
            b"{}",
            415,
            &[("accept-encoding", "gzip")],
        ),
        // Text is UTF-8.
        (
            "PUT /v1/topics/text HTTP/1.1",
            &[HOST, "Content-Type: text/plain; charset=utf-16le"],
            b"x\0",
            415,
            &[("accept-encoding", "")],
        ),
        (
            "PUT /v1/topics/text HTTP/1.1",
            &[HOST, "Content-Type: text/plain; charset=latin1"],
            b"x",
            201,
            &[],
        ),
        (
            "PUT /v1/topics/bytes?type=binary HTTP/1.1",
            &[HOST, "Content-Type: text/plain; charset=utf-16le"],
            b"x\0",
            201,
            &[],
        ),
        (
            "POST /v1/updates HTTP/1.1",
            &[HOST, "Content-Type: application/json; charset=utf-16"],
            b"{}",
            415,
            &[],
        ),
        // A tag is that of the very bytes that were sent.
        (
            "PUT /v1/topics/number?type=double HTTP/1.1",
            &[HOST, as_text],
            b"22",
            201,
            &[("etag", "")],
        ),
        ("PUT /v1/topics/number HTTP/1.1", &[HOST, as_text], b"22\n", 200, &[("etag", "")]),
        // The form of a list is the one that the client prefers.
        (
            "GET /v1/topics?select=json HTTP/1.1",
            &[HOST, "Accept: application/x-ndjson;q=0, */*"],
            b"",
            200,
            &[("content-type", "application/json"), ("vary", "Accept, Origin")],
        ),
        (
            "GET /v1/topics?select=json HTTP/1.1",
            &[HOST, "Accept: application/x-ndjson"],
            b"",
            200,
            &[("content-type", "application/x-ndjson"), ("vary", "Accept, Origin")],
        ),
        // Another version of WebSockets.
        ("GET /v1/ws HTTP/1.1", &other_socket, b"", 426, &[("sec-websocket-version", "13")]),
    ];
    for (first, headers, body, status, expected) in cases {
        let answer = web.raw(first, headers, body).await;
        assert_eq!(answer.status, *status, "{first} {headers:?}: {answer:?}");
        for (name, value) in *expected {
            assert_eq!(answer.header(name), *value, "{first} {headers:?}: {name}");
        }
    }
    assert_eq!(web.ask("GET /v1/topics/zip", "").await.body, "{\"a\":1}");
    let exact = web.raw("PUT /v1/topics/number HTTP/1.1", &[HOST, as_text], b"23.5").await;
    let read = web.ask("GET /v1/topics/number", "").await;
    assert_eq!((exact.header("etag"), &*read.body), (read.header("etag"), "23.5"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_may_be_compressed() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let first = "POST /v1/updates HTTP/1.1";
    let lines: String =
        (0..5_000).map(|at| format!("{{\"path\":\"a/{at}\",\"value\":{at}}}\n")).collect();
    let mut body = gzip(lines.as_bytes());
    let answer = web.raw(first, &[HOST, "Content-Encoding: gzip"], &body).await;
    assert_eq!((answer.status, answer.body.matches("index").count()), (200, 5_000));
    assert_eq!(web.ask("GET /v1/topics/a/4999", "").await.body, "4999");
    // Its end is missing: what has come is carried out, and the last answer says so.
    body.truncate(body.len() - 9);
    let answer = web.raw(first, &[HOST, "Content-Encoding: gzip"], &body).await;
    let last = answer.body.lines().last().unwrap();
    assert!(last.contains("complete, valid gzip"), "{last}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_reads_after_it_has_sent_everything_gets_every_answer() {
    const LINES: usize = 60_000;
    let node = Node::start().await;
    let web = Web::of(&node).await;
    // Each is refused, with an answer that is longer than the line.
    let lines = format!("{}\n", "x".repeat(200)).repeat(LINES);
    let answer = web.ask("POST /v1/updates", &lines).await;
    assert_eq!((answer.status, answer.body.matches("\"error\"").count()), (200, LINES));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_topics_can_be_sent_back() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let client = node.client().await;
    let add = async |at: &str, topic_type, properties: &[(&str, &str)]| {
        let specification = Specification::new(topic_type, properties.iter().copied()).unwrap();
        soon(client.add_topic(&path(at), &specification)).await.unwrap();
    };
    add("a/text", TopicType::String, &[("CONFLATION", "off"), ("PRIORITY", "high")]).await;
    add("a/none", TopicType::Json, &[]).await;
    add("a/bytes", TopicType::Binary, &[]).await;
    add("a/large", TopicType::Int64, &[]).await;
    add("a/nan", TopicType::Double, &[]).await;
    let headers = Headers::new([("unit", "oz")]).unwrap();
    let options = UpdateOptions { headers, ..UpdateOptions::default() };
    soon(client.set_with(&path("a/text"), Value::String("x\n\"y\""), options)).await.unwrap();
    soon(client.set(&path("a/bytes"), Value::Binary(b"\0\xff"))).await.unwrap();
    soon(client.set(&path("a/large"), Value::Int64(i64::MIN))).await.unwrap();
    soon(client.set(&path("a/nan"), Value::Double(f64::NAN))).await.unwrap();

    let list = async |values: bool| {
        let headers = [ADMIN, "Accept: application/x-ndjson"];
        let target = format!("GET /v1/topics?select=?a//&values={values}");
        web.ask_with(&target, &headers, "").await.body
    };
    let without_versions = |lines: &str| -> Vec<serde_json::Value> {
        let read = |line| {
            let mut line: serde_json::Value = serde_json::from_str(line).unwrap();
            line.as_object_mut().unwrap().remove("version");
            line
        };
        lines.lines().map(read).collect()
    };
    let saved = list(true).await;
    let names_only = list(false).await;
    assert_eq!(without_versions(&saved)[4]["headers"]["unit"], "oz", "{saved}");
    // To topics that are there, and to none.
    for removed in [0, 5] {
        if removed > 0 {
            let answer = web.ask("DELETE /v1/topics?select=?a//", "").await;
            assert_eq!(answer.json()["removed"], removed);
        }
        let answer = web.ask("POST /v1/updates", &saved).await;
        assert_eq!(answer.body.matches("\"index\"").count(), 5, "{answer:?}");
        assert_eq!(without_versions(&list(true).await), without_versions(&saved));
    }
    // A list without values would add empty topics.
    let answer = web.ask("POST /v1/updates", &names_only).await;
    assert_eq!(answer.body.matches("made without values").count(), 4, "{answer:?}");
    // What is different is named, as is what no list has.
    for (line, text) in [
        (r#"{"path":"a/text","value":"z","properties":{"PRIORITY":"low"}}"#, "302"),
        (r#"{"path":"a/text","valeu":"z","type":"string"}"#, "valeu"),
        (r#"{"path":"a/new","value":"z","properties":{"PRIORITY":"urgent"}}"#, "urgent"),
    ] {
        let answer = web.ask("POST /v1/updates", line).await;
        assert!(answer.body.contains("\"error\"") && answer.body.contains(text), "{answer:?}");
    }
}
