//! Topics over HTTP.
#![expect(clippy::indexing_slicing, reason = "a field that an answer lacks fails the test")]

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate::client::{Allowance, ScriptOptions, SessionControl};
use quorate::domain::node::address::WebAddress;
use quorate::gateway::WebListener;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::harness::{Node, path, soon};

/// `admin:secret`, as the harness founds its nodes.
pub(super) const ADMIN: &str = "Authorization: Basic YWRtaW46c2VjcmV0";

/// The port for browsers of a node.
#[derive(Clone, Copy)]
pub(super) struct Web(pub(super) SocketAddr);

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    /// Names in lower case.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: String,
}

impl Web {
    /// The status of the answer to the wrong password with this number.
    pub(super) async fn guess(self, request: &str, principal: &str, number: u32) -> u16 {
        let credentials = BASE64.encode(format!("{principal}:guess {number}"));
        let header = format!("Authorization: Basic {credentials}");
        let log_in = format!(r#"{{"principal":"{principal}","password":"guess {number}"}}"#);
        let body = if request == "POST /v1/login" { log_in.as_str() } else { "" };
        self.ask_with(request, &[&header], body).await.status
    }

    pub(super) async fn of(node: &Node) -> Self {
        Self::with_origins(node, &[]).await
    }

    /// The same for pages of these origins too.
    pub(super) async fn with_origins(node: &Node, origins: &[&str]) -> Self {
        let listener = WebListener::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
        Self::serve(node, listener, origins)
    }

    pub(super) fn serve(node: &Node, listener: WebListener, origins: &[&str]) -> Self {
        let address = listener.local_address();
        let (_, nodes) = watch::channel(Vec::new());
        let origins = origins.iter().map(|origin| WebAddress::parse(origin).unwrap()).collect();
        listener.serve(&node.gateway, nodes, origins);
        Self(address)
    }

    /// Logs the administrator in; gives the header that a browser sends from then on.
    pub(super) async fn log_in(self) -> String {
        let log_in = r#"{"principal":"admin","password":"secret"}"#;
        let answer = self.ask_with("POST /v1/login", &[], log_in).await;
        format!("Cookie: {}", answer.header("set-cookie").split(';').next().unwrap())
    }

    /// Sends a request on a connection of its own; `first` is such as `GET /v1/topics/a`.
    pub(super) async fn send(
        self,
        first: &str,
        headers: &[&str],
        body: &str,
    ) -> BufReader<TcpStream> {
        let mut stream = TcpStream::connect(self.0).await.unwrap();
        let mut request = format!("{first} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n", self.0);
        for header in headers.iter().filter(|header| !header.is_empty()) {
            request += &format!("{header}\r\n");
        }
        request += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).await.unwrap();
        BufReader::new(stream)
    }

    pub(super) async fn ask_with(self, first: &str, headers: &[&str], body: &str) -> Answer {
        soon(async { Answer::read(self.send(first, headers, body).await).await }).await
    }

    /// A request of the administrator.
    pub(super) async fn ask(self, first: &str, body: &str) -> Answer {
        self.ask_with(first, &[ADMIN], body).await
    }

    pub(super) async fn put(self, path: &str, header: &str, body: &str) -> Answer {
        let target = format!("PUT /v1/topics/{path}");
        self.ask_with(&target, &[ADMIN, "Content-Type: application/json", header], body).await
    }
}

pub(super) async fn head(stream: &mut BufReader<TcpStream>) -> (u16, BTreeMap<String, String>) {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        match line.trim_end() {
            "" => break,
            line => lines.push(line.to_owned()),
        }
    }
    let status = lines[0].split(' ').nth(1).unwrap().parse().unwrap();
    let mut headers = BTreeMap::<String, String>::new();
    for line in &lines[1..] {
        let (name, value) = line.split_once(": ").unwrap();
        let all = headers.entry(name.to_lowercase()).or_default();
        // One that comes twice is a list.
        *all = if all.is_empty() { value.to_owned() } else { format!("{all}, {value}") };
    }
    (status, headers)
}

/// Reads one part of a body that is sent in parts; false: it was the last.
pub(super) async fn part(stream: &mut BufReader<TcpStream>, body: &mut Vec<u8>) -> bool {
    let mut length = String::new();
    stream.read_line(&mut length).await.unwrap();
    let length = usize::from_str_radix(length.trim_end(), 16).unwrap();
    let mut part = vec![0; length + 2];
    stream.read_exact(&mut part).await.unwrap();
    body.extend_from_slice(&part[..length]);
    length > 0
}

impl Answer {
    /// The answer to the last request on a connection.
    pub(super) async fn read(mut stream: BufReader<TcpStream>) -> Self {
        let (status, headers) = head(&mut stream).await;
        let mut body = Vec::new();
        match headers.get("transfer-encoding") {
            Some(_) => while part(&mut stream, &mut body).await {},
            None => {
                stream.read_to_end(&mut body).await.unwrap();
            }
        }
        Self { status, headers, body: String::from_utf8(body).unwrap() }
    }

    pub(super) fn json(&self) -> Json {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("{self:?}"))
    }

    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_is_set_read_and_removed() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    assert_eq!(web.ask("GET /v1/topics/prices/gold", "").await.status, 404);
    let created = web.put("prices/gold", "", r#"{"bid": 1}"#).await;
    assert_eq!((created.status, &created.json()["created"]), (201, &json!(true)));
    let version = created.header("etag").to_owned();
    assert_eq!(version, format!("\"{}\"", created.json()["index"].as_str().unwrap()));

    let read = web.ask("GET /v1/topics/prices/gold", "").await;
    assert_eq!((read.status, &*read.body), (200, r#"{"bid": 1}"#));
    assert_eq!((read.header("etag"), read.header("quorate-type")), (&*version, "json"));
    assert_eq!(read.header("content-type"), "application/json");
    let known = format!("If-None-Match: {version}");
    let unchanged = web.ask_with("GET /v1/topics/prices/gold", &[ADMIN, &known], "").await;
    assert_eq!((unchanged.status, &*unchanged.body), (304, ""));

    // Of two that have read the same version, one writes.
    let only = format!("If-Match: {version}");
    assert_eq!(web.put("prices/gold", &only, "2").await.status, 200);
    let late = web.put("prices/gold", &only, "3").await;
    assert_eq!((late.status, &late.json()["code"]), (412, &json!(306)));
    assert_eq!(late.header("content-type"), "application/problem+json");
    // The answer says which version it has now.
    let read = web.ask("GET /v1/topics/prices/gold", "").await;
    let now = format!("; prices/gold has the version {}", read.header("etag").trim_matches('"'));
    let there = web.put("prices/gold", "If-None-Match: *", "3").await;
    let weak = web.put("prices/gold", &format!("If-Match: W/{version}"), "3").await;
    for refused in [late, there, weak] {
        let detail = refused.json()["detail"].as_str().unwrap().to_owned();
        assert!(refused.status == 412 && detail.ends_with(&now), "{detail}");
    }
    let missing = web.put("prices/silver", "If-Match: *", "3").await;
    assert!(missing.status == 412 && missing.body.contains("prices/silver"), "{missing:?}");
    // An equal value is not published, and the topic keeps its version.
    let same = web.put("prices/gold", "", "2").await;
    let read = web.ask("GET /v1/topics/prices/gold", "").await;
    assert_eq!((same.status, same.header("etag")), (200, read.header("etag")));

    let removed = web.ask("DELETE /v1/topics/prices/gold", "").await;
    assert_eq!((removed.status, removed.json()), (200, json!({ "removed": 1 })));
    assert_eq!(web.ask("DELETE /v1/topics/prices/gold", "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_nothing_answers_get_a_problem_too() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    for (request, status, text) in [
        ("GET /v1/topic", 404, "/v1/topic"),
        ("TRACE /v1/topics/a", 405, "TRACE"),
        ("PUT /client/quorate.mjs", 405, "PUT"),
        ("GET /v1/ws", 400, "upgrade"),
    ] {
        let answer = web.ask(request, "").await;
        let (problem, form) = (answer.json(), answer.header("content-type"));
        assert_eq!((answer.status, form), (status, "application/problem+json"), "{request}");
        assert_eq!((&problem["status"], &problem["code"]), (&json!(status), &json!(311)));
        assert!(problem["detail"].as_str().unwrap().contains(text), "{problem}");
        assert_eq!(answer.headers.contains_key("allow"), status == 405, "{answer:?}");
    }
    // The address takes this method, though not without a WebSocket.
    assert_eq!(web.ask("HEAD /v1/ws", "").await.status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn types_come_from_the_request_or_the_topic() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let form = "Content-Type: application/x-www-form-urlencoded";
    let text = "Content-Type: text/plain";
    let put = async |target: &str, header: &str, body: &str| {
        web.ask_with(&format!("PUT /v1/topics/{target}"), &[ADMIN, header], body).await.status
    };
    assert_eq!(put("count", form, "5").await, 415);
    assert_eq!(put("count?type=int64", form, "5").await, 201);
    assert_eq!(put("count", form, "6\n").await, 200);
    assert_eq!(put("count", text, "7").await, 200);
    assert_eq!(put("count", text, "seven").await, 400);
    assert_eq!(put("count", "Content-Type: application/json", "8").await, 200);
    assert_eq!(put("count", "Content-Type: application/json", "8.5").await, 400);
    assert_eq!(put("count", "Content-Type: application/octet-stream", "12345678").await, 409);
    let read = web.ask("GET /v1/topics/count", "").await;
    assert_eq!((&*read.body, read.header("quorate-type")), ("8", "int64"));
    assert_eq!(put("a%20b/%C3%A4", text, "x").await, 201);
    assert_eq!(put("a%2Fb", text, "x").await, 201);
    assert_eq!(web.ask("GET /v1/topics/a/b", "").await.body, "x");
    assert_eq!(put("count?typ=json", text, "x").await, 400);
    let client = node.client().await;
    assert!(soon(client.get(&path("a b/ä"))).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_patch_changes_parts_of_a_value_once() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let patch = async |header: &str, body: &str| {
        web.ask_with("PATCH /v1/topics/a", &[ADMIN, header], body).await.status
    };
    let append = r#"[{"op":"add","path":"/-","value":1.10}]"#;
    assert_eq!(patch("", append).await, 404);
    assert_eq!(web.put("a", "", "[]").await.status, 201);
    for _ in 0..2 {
        assert_eq!(patch("Idempotency-Key: k", append).await, 200);
    }
    assert_eq!(patch("If-Match: \"1.0\"", append).await, 412);
    assert_eq!(patch("", r#"[{"op":"remove","path":"/1"}]"#).await, 409);
    assert_eq!(patch("", r#"{"merged":1}"#).await, 400);
    assert_eq!(web.ask("GET /v1/topics/a", "").await.body, "[1.10]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_has_the_type_of_its_topic_though_its_session_ended_before_the_body_came() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    assert_eq!(web.ask("PUT /v1/topics/count?type=int64", "5").await.status, 201);
    let mut stream = BufReader::new(TcpStream::connect(web.0).await.unwrap());
    let request = format!("PUT /v1/topics/count HTTP/1.1\r\n{ADMIN}\r\nHost: {}\r\n", web.0);
    let request = format!("{request}Content-Length: 1\r\nExpect: 100-continue\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    // The node has checked the credentials, and waits for the body.
    assert_eq!(soon(head(&mut stream)).await.0, 100);

    let client = node.client().await;
    let sessions = soon(client.sessions_where("$Client is 'web'")).await.unwrap();
    soon(client.control_sessions(&sessions, &SessionControl::Close)).await.unwrap();
    // Another session answers as soon as this one is known to have ended.
    soon(async { while web.ask("GET /v1/topics/count", "").await.status != 200 {} }).await;
    stream.write_all(b"6").await.unwrap();
    assert_eq!(soon(head(&mut stream)).await.0, 200);
    assert_eq!(web.ask("GET /v1/topics/count", "").await.body, "6");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_topics_are_set_listed_and_removed() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let lines = r#"{"path":"a/1","value":{"x":1}}
{"path":"a/2","value":2,"type":"double"}
nothing
{"path":"a/3","value":null,"type":"string"}"#;
    let answer = web.ask("POST /v1/updates", lines).await;
    assert_eq!((answer.status, answer.header("content-type")), (200, "application/x-ndjson"));
    let outcomes: Vec<Json> =
        answer.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let is_done: Vec<bool> = outcomes.iter().map(|line| line["index"].is_string()).collect();
    assert_eq!(is_done, [true, true, false, true], "{outcomes:?}");
    assert_eq!(outcomes[2]["error"]["status"], 400);
    let nothing = web.ask("POST /v1/updates", "").await;
    assert_eq!((nothing.status, &*nothing.body), (200, ""));
    // The second line comes before the first has been applied.
    let twice = r#"{"path":"c","value":1,"type":"int64"}
{"path":"c","value":2}"#;
    let answer = web.ask("POST /v1/updates", twice).await;
    assert!(!answer.body.contains("error"), "{answer:?}");
    assert_eq!(web.ask("GET /v1/topics/c", "").await.body, "2");
    // The topic's type is known now.
    let set = web.ask("POST /v1/updates", r#"{"path":"a/2","value":3}"#).await.json();

    let first = web.ask("GET /v1/topics?select=?a//&values=true&limit=2", "").await.json();
    let (one, two) = (&first["topics"][0], &first["topics"][1]);
    assert_eq!((&one["path"], &one["value"]), (&json!("a/1"), &json!({ "x": 1 })));
    assert_eq!((&two["type"], &two["value"]), (&json!("double"), &json!(3.0)));
    assert_eq!((&first["more"], &two["version"]), (&json!(true), &set["index"]));
    let page = web.ask("GET /v1/topics?select=?a//&values=true&limit=2", "").await;
    let next = page.header("link").strip_prefix('<').and_then(|link| link.split_once('>'));
    let rest = web.ask(&format!("GET {}", next.unwrap().0), "").await.json();
    assert_eq!(rest, json!({ "topics": [{ "path": "a/3", "type": "string" }], "more": false }));
    let accept = "Accept: application/x-ndjson";
    let all = web.ask_with("GET /v1/topics?select=?a//", &[ADMIN, accept], "").await;
    assert_eq!(all.body.lines().count(), 3, "{}", all.body);

    let conditional =
        web.ask_with("DELETE /v1/topics?select=?a//", &[ADMIN, "If-Match: \"1.0\""], "");
    assert_eq!(conditional.await.status, 400);
    let removed = web.ask("DELETE /v1/topics?select=?a//&select=b", "").await.json();
    assert_eq!(removed, json!({ "removed": 3 }));
    let none = web.ask("GET /v1/topics?select=?a//", "").await.json();
    assert_eq!(none, json!({ "topics": [], "more": false }));
    assert_eq!(web.ask("GET /v1/topics", "").await.status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_name_their_lines_and_the_ignored_fields() {
    let node = Node::start().await;
    let lines = r#"
{"path":"a","value":1}

{"path":"b","value":}
{"path":"c","value":1,"value":2,"time":5,"encoding":"hex"}
{"path":"d","value":"AP8=","type":"binary","encoding":"base64"}"#;
    let answer = Web::of(&node).await.ask("POST /v1/updates", lines).await;
    let outcome = |line| {
        let answer: Json = serde_json::from_str(line).unwrap();
        json!([answer["line"], answer["index"].is_string(), answer["ignored"]])
    };
    let ignored = ["value", "time", "encoding"];
    let expected = json!([[2, true, null], [4, false, null], [5, true, ignored], [6, true, null]]);
    assert_eq!(answer.body.lines().map(outcome).collect::<Json>(), expected);
    assert!(!answer.body.contains("line 1"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_formats_of_updates_are_read_or_refused_by_name() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let history = r#"{"topic":"h","position":"9.0","value":2}
{"topic":"h","position":"8.0","value":1}"#;
    for (body, expected) in [
        ("\u{feff}{\"path\":\"a\",\"value\":1}", "index"),
        (r#"[{"path":"a","value":1}]"#, "is a JSON array"),
        (r#"{"topics":[{"path":"a","value":1}],"more":false}"#, "is a page of topics"),
        ("[\n{\"path\":\"b\",\"value\":1}\n]", "is a JSON array"),
        ("{\0\"\0", "is UTF-16"),
        (history, "--oldest-first"),
    ] {
        let answer = web.ask("POST /v1/updates", body).await;
        assert!(answer.body.contains(expected), "{body}: {answer:?}");
    }
    assert_eq!(web.ask("GET /v1/topics/h", "").await.body, "2");
    assert_eq!(web.ask("GET /v1/topics/b", "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_may_only_write_repeats_a_value() {
    let node = Node::start().await;
    let (admin, web) = (node.client().await, Web::of(&node).await);
    assert_eq!(web.put("s", "", "1").await.status, 201);
    let rules = "add principal \"ann\" \"secret\" [\"CLIENT\"]\nset \"CLIENT\" path \"s\" permissions [UPDATE_TOPIC]";
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
    for value in ["2", "2"] {
        let answer = web.ask_with("PUT /v1/topics/s", &[super::operations::ANN], value).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_listings_do_not_wait_for_each_other() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let value = format!("\"{}\"", "x".repeat(400 * 1024));
    for number in 0..10 {
        assert_eq!(web.put(&format!("a/{number}"), "", &value).await.status, 201);
    }
    let headers = [ADMIN, "Accept: application/x-ndjson"];
    let list = || web.ask_with("GET /v1/topics?select=?a//&values=true", &headers, "");
    let (one, two, three, four) = tokio::join!(list(), list(), list(), list());
    for answer in [one, two, three, four] {
        let topics = answer.body.lines().filter(|line| line.starts_with("{\"path\""));
        assert_eq!(topics.count(), 10);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_are_needed_and_end_with_the_password() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let nobody = web.ask_with("GET /v1/topics/a", &[], "").await;
    assert_eq!((nobody.status, &nobody.json()["code"]), (401, &json!(403)));
    assert!(nobody.header("www-authenticate").starts_with("Basic"));
    let script = "Sec-Fetch-Mode: cors";
    let asked = web.ask_with("GET /v1/topics/a", &[script], "").await;
    assert_eq!(asked.header("www-authenticate"), "Bearer realm=\"quorate\"");
    let wrong = "Authorization: Basic YWRtaW46d3Jvbmc=";
    assert_eq!(web.ask_with("GET /v1/topics/a", &[wrong], "").await.status, 401);
    // Nobody learns of the types of topics, or that there are some.
    assert_eq!(web.put("known", "", "1").await.status, 201);
    let text = ["Content-Type: text/plain"];
    assert_eq!(web.ask_with("PUT /v1/topics/known", &text, "x").await.status, 401);

    assert_eq!(web.ask("GET /v1/topics/a", "").await.status, 404);
    let client = node.client().await;
    soon(client.set_password("admin", "other")).await.unwrap();
    assert_eq!(web.ask("GET /v1/topics/a", "").await.status, 401);
    let other = "Authorization: Basic YWRtaW46b3RoZXI=";
    assert_eq!(web.ask_with("GET /v1/topics/a", &[other], "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_with_many_lines_ends_with_the_password() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let client = node.client().await;
    let mut stream = BufReader::new(TcpStream::connect(web.0).await.unwrap());
    let line = |value: u8| format!("{{\"path\":\"a\",\"value\":{value}}}\n");
    let request = format!("POST /v1/updates HTTP/1.1\r\n{ADMIN}\r\nHost: {}\r\n", web.0);
    let request = format!("{request}Content-Length: {}\r\n\r\n", 4 * line(1).len());
    let mut answers = Vec::new();
    stream.write_all((request + &line(1)).as_bytes()).await.unwrap();
    assert_eq!(soon(head(&mut stream)).await.0, 200);
    assert!(soon(part(&mut stream, &mut answers)).await);
    // That of somebody else.
    soon(client.change_security("add principal \"ann\" \"secret\"", ScriptOptions::default()))
        .await
        .unwrap();
    stream.write_all(line(2).as_bytes()).await.unwrap();
    assert!(soon(part(&mut stream, &mut answers)).await);

    soon(client.set_password("admin", "other")).await.unwrap();
    stream.write_all((line(3) + &line(4)).as_bytes()).await.unwrap();
    while soon(part(&mut stream, &mut answers)).await {}
    let answers = String::from_utf8(answers).unwrap();
    let answers: Vec<Json> =
        answers.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(answers.len(), 3, "{answers:?}");
    assert!(answers[..2].iter().all(|line| line["index"].is_string()), "{answers:?}");
    assert_eq!(answers[2]["error"]["code"], 402);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_in_gets_no_cookie_if_its_principal_is_changed_meanwhile() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let admin = node.client().await;
    let apply = |script| soon(admin.change_security(script, ScriptOptions::default()));
    let rules = "add principal \"ann\" \"secret\" [\"CLIENT\"]\n\
        set authentication handlers [\"staff\" \"system\"]";
    apply(rules).await.unwrap();
    let mut staff = soon(admin.authenticator("staff")).await.unwrap();
    let log_in = r#"{"principal":"ann","password":"secret"}"#;
    let revoking = async {
        let asked = soon(staff.next()).await.unwrap();
        apply("remove tokens of \"ann\"").await.unwrap();
        // If it comes too late, on a busy machine, the node checks the password itself.
        soon(asked.allow(Allowance { roles: vec!["CLIENT".to_owned()], ..Allowance::default() }))
            .await
            .unwrap();
    };
    let (answer, ()) = tokio::join!(web.ask_with("POST /v1/login", &[], log_in), revoking);
    assert_eq!((answer.status, &answer.json()["code"]), (503, &json!(504)));
    let rules = soon(admin.security_rules(None)).await.unwrap().script;
    assert!(!rules.contains("add token"), "{rules}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guesses_are_limited_for_their_principal_and_spare_the_others() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    // An event stream reports a transient refusal as its only event, so that the browser tries again.
    for (principal, request, unchecked) in [
        ("ann", "GET /v1/topics/a", 429),
        ("bob", "GET /v1/events?select=a", 200),
        ("eve", "POST /v1/login", 429),
    ] {
        let guesses = (0..12).map(|number| web.guess(request, principal, number));
        let statuses = futures::future::join_all(guesses).await;
        let count = |status: u16| statuses.iter().filter(|found| **found == status).count();
        // Passwords are checked at a low priority, so a check can outlast its request on a busy machine.
        let (wrong, unchecked) = (count(401) + count(503) + count(504), count(unchecked));
        assert!(wrong >= 8 && unchecked >= 1 && wrong + unchecked == 12, "{request}: {statuses:?}");
        assert_eq!(web.ask("GET /v1/topics/a", "").await.status, 404);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_with_many_requests_in_flight_is_never_refused() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    assert_eq!(web.put("a", "", "0").await.status, 201);
    let writer = async |number: usize| {
        let mut stream = BufReader::new(TcpStream::connect(web.0).await.unwrap());
        // Requests that the node refuses by itself are fast enough to exceed a rate in an unoptimised build.
        let requests = [("a", 200)].into_iter().chain([("a?unknown", 400); 63]);
        for (target, expected) in requests {
            let request = format!(
                "PUT /v1/topics/{target} HTTP/1.1\r\nHost: {}\r\n{ADMIN}\r\nContent-Length: {}\r\n\r\n",
                web.0,
                if expected == 200 { 4 } else { 0 },
            );
            let body = if expected == 200 { (1_000 + number).to_string() } else { String::new() };
            stream.write_all((request + &body).as_bytes()).await.unwrap();
            let (status, headers) = soon(head(&mut stream)).await;
            let mut answer = vec![0; headers["content-length"].parse().unwrap()];
            soon(stream.read_exact(&mut answer)).await.unwrap();
            assert_eq!(status, expected, "{}", String::from_utf8_lossy(&answer));
            assert!(!headers.contains_key("vary"), "{headers:?}");
        }
    };
    futures::future::join_all((0..256).map(writer)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_logs_in_by_a_cookie() {
    let node = Node::start().await;
    let admin = node.client().await;
    let version = soon(admin.security_rules(None)).await.unwrap().version;
    let web = Web::of(&node).await;
    let log_in = r#"{"principal":"admin","password":"secret"}"#;
    let answer = web.ask_with("POST /v1/login", &[], log_in).await;
    assert_eq!((answer.status, &answer.json()["principal"]), (200, &json!("admin")));
    let set = answer.header("set-cookie");
    assert!(set.contains("HttpOnly") && set.contains("SameSite=Strict"), "{set}");
    let cookie = format!("Cookie: {}", set.split(';').next().unwrap());
    assert_eq!(web.ask_with("GET /v1/topics/a", &[&cookie], "").await.status, 404);
    let left = web.ask_with("POST /v1/logout", &[&cookie], "").await;
    assert_eq!((left.status, left.header("set-cookie").contains("Max-Age=0")), (204, true));
    assert_eq!(web.ask_with("GET /v1/topics/a", &[&cookie], "").await.status, 401);
    assert_eq!(soon(admin.security_rules(None)).await.unwrap().version, version);
    let wrong = log_in.replace("secret", "wrong");
    assert_eq!(web.ask_with("POST /v1/login", &[], &wrong).await.status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_password_ends_the_console_login() {
    let node = Node::start().await;
    let (admin, web) = (node.client().await, Web::of(&node).await);
    let cookie = web.log_in().await;
    assert_eq!(web.ask_with("PUT /v1/topics/a", &[&cookie], "1").await.status, 201);
    let script = r#"set password "admin" "another one""#;
    soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    assert_eq!(web.ask_with("PUT /v1/topics/a", &[&cookie], "2").await.status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cookie_is_secure_behind_a_proxy_that_encrypts() {
    let node = Node::start().await;
    let proxy = WebAddress::parse("https://n1.example").unwrap();
    let listener = WebListener::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
    let web = Web::serve(&node, listener.advertised_as(Some(&proxy)), &[]);
    let log_in = r#"{"principal":"admin","password":"secret"}"#;
    let answer = web.ask_with("POST /v1/login", &[], log_in).await;
    let set = answer.header("set-cookie");
    assert!(set.starts_with("__Host-quorate-") && set.contains("; Secure"), "{set}");
    let cookie = format!("Cookie: {}", set.split(';').next().unwrap());
    assert_eq!(web.ask_with("GET /v1/topics/a", &[&cookie], "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_delay_or_condition_that_cannot_be_honoured_is_refused() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let (line, steps) = (r#"{"path":"a","value":1}"#, r#"{"steps":[{"publish":"a","value":1}]}"#);
    let (key, delay) = ("Idempotency-Key: order-91", "quorate-delay: 2h");
    for (request, header, body, code) in [
        ("POST /v1/updates", key, line, 327),
        ("DELETE /v1/topics?select=a", key, "", 327),
        ("POST /v1/queues/q/settle", key, "{}", 327),
        ("POST /v1/updates", delay, line, 738),
        ("POST /v1/queues/q/jobs/1.0.1/retry", delay, "", 738),
        ("POST /v1/transactions", delay, steps, 738),
        ("PUT /v1/topics/a", "quorate-at: 2030-01-01T00:00:00Z", "1", 738),
        ("POST /v1/updates", "If-None-Match: *", line, 310),
    ] {
        let answer = web.ask_with(request, &[ADMIN, header], body).await;
        assert_eq!(
            (answer.status, &answer.json()["code"]),
            (400, &json!(code)),
            "{request} {header}"
        );
    }
    let script = r#"allow anonymous connections ["ADMINISTRATOR"]"#;
    soon(node.client().await.change_security(script, ScriptOptions::default())).await.unwrap();
    let anonymous = web.ask_with("PUT /v1/topics/a", &[key], "1").await;
    assert_eq!((anonymous.status, &anonymous.json()["code"]), (400, &json!(327)));
    assert_eq!(web.ask_with("GET /v1/topics/a", &[ADMIN, key], "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_description_names_every_route() {
    let node = Node::start().await;
    let description = Web::of(&node).await.ask_with("GET /openapi.json", &[], "").await.json();
    assert_eq!(description["openapi"], "3.1.0");
    let mut paths: Vec<&String> = description["paths"].as_object().unwrap().keys().collect();
    paths.sort_unstable();
    let expected = [
        "/v1/events",
        "/v1/login",
        "/v1/logout",
        "/v1/nodes",
        "/v1/queues/{name}/jobs",
        "/v1/queues/{name}/jobs/{position}",
        "/v1/queues/{name}/jobs/{position}/retry",
        "/v1/queues/{name}/settle",
        "/v1/queues/{name}/take",
        "/v1/tickets",
        "/v1/topics",
        "/v1/topics/{path}",
        "/v1/transactions",
        "/v1/updates",
    ];
    assert_eq!(paths, expected);
}

/// OpenAPI ignores a parameter `Accept`, so the answer names both forms too. The parameter is promised and stays.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_description_has_optional_credentials_and_both_forms_of_a_list() {
    let node = Node::start().await;
    let description = Web::of(&node).await.ask_with("GET /openapi.json", &[], "").await.json();
    let security = description["security"].as_array().unwrap();
    assert!(security.contains(&serde_json::json!({})), "{security:?}");
    let list = &description["paths"]["/v1/topics"]["get"];
    let forms = &list["responses"]["200"]["content"];
    for form in ["application/json", "application/x-ndjson"] {
        assert!(forms[form]["schema"].is_object(), "{form}: {forms}");
    }
    let parameters = list["parameters"].as_array().unwrap();
    assert!(parameters.iter().any(|one| one["name"] == "Accept" && one["in"] == "header"));
}
