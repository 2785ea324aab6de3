//! Topics as server-sent events.
#![expect(clippy::indexing_slicing, reason = "a field that an answer lacks fails the test")]

mod transactions;

use std::time::Duration;

use quorate::client::{ScriptOptions, Value};
use serde_json::{Value as Json, json};
use tokio::io::BufReader;
use tokio::net::TcpStream;

use super::web_rest::{ADMIN, Web, head, part};
use crate::harness::{Node, path, soon};

impl Web {
    /// Opens an event stream of the administrator.
    pub(super) async fn listen(self, query: &str, headers: &[&str]) -> Events {
        let headers = [&[ADMIN], headers].concat();
        let mut stream = self.send(&format!("GET /v1/events?{query}"), &headers, "").await;
        let (status, headers) = soon(head(&mut stream)).await;
        assert_eq!((status, &*headers["content-type"]), (200, "text/event-stream"));
        Events { stream, text: Vec::new(), last_id: String::new() }
    }
}

/// An event stream, as a browser reads it.
pub(super) struct Events {
    stream: BufReader<TcpStream>,
    text: Vec<u8>,
    /// What the browser sends as `Last-Event-ID` after a break.
    last_id: String,
}

#[derive(Debug, Default)]
pub(super) struct Event {
    pub(super) name: String,
    pub(super) data: Json,
    id: Option<String>,
}

impl Events {
    /// The next event with data.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            let text = String::from_utf8(self.text.clone()).unwrap();
            if let Some((block, rest)) = text.split_once("\n\n") {
                self.text = rest.as_bytes().to_vec();
                let mut event = Event::default();
                for line in block.lines() {
                    match line.split_once(": ").unwrap_or((line, "")) {
                        ("event", name) => event.name = name.to_owned(),
                        ("data", data) => event.data = serde_json::from_str(data).unwrap(),
                        ("id", id) => {
                            event.id = Some(id.to_owned());
                            self.last_id = id.to_owned();
                        }
                        _ => {}
                    }
                }
                if !event.name.is_empty() {
                    return event;
                }
            } else {
                assert!(soon(part(&mut self.stream, &mut self.text)).await, "the stream has ended");
            }
        }
    }

    /// The next events, as name and path.
    async fn names(&mut self, count: usize) -> Vec<String> {
        let mut names = Vec::new();
        for _ in 0..count {
            let Event { name, data, .. } = self.next().await;
            names.push(format!("{name} {}", data["path"].as_str().unwrap_or_default()));
        }
        names
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_continues_where_its_stream_broke() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let client = node.client().await;
    let set = async |at: &str, text: &str| {
        soon(client.set(&path(at), Value::String(text))).await.unwrap();
    };
    for at in ["a/1", "a/2", "b"] {
        assert_eq!(web.put(at, "", "1").await.status, 201);
    }
    let string = "PUT /v1/topics/a/s?type=string";
    assert_eq!(web.ask(string, "one").await.status, 201);

    let mut events = web.listen("select=?a//&select=b", &[]).await;
    let mut initial = events.names(4).await;
    initial.sort_unstable();
    assert_eq!(initial, ["value a/1", "value a/2", "value a/s", "value b"]);
    let complete = events.next().await;
    assert_eq!((&*complete.name, complete.id.is_some()), ("initial", true));
    set("a/s", "two").await;
    let value = events.next().await;
    assert_eq!((&value.data["path"], &value.data["value"]), (&json!("a/s"), &json!("two")));
    let last = value.id.unwrap();
    drop(events);

    // What happens while nobody listens is not lost.
    set("a/s", "three").await;
    assert_eq!(web.ask("DELETE /v1/topics/a/2", "").await.status, 200);
    assert_eq!(web.put("a/new", "", "1").await.status, 201);
    let id = format!("Last-Event-ID: {last}");
    let mut events = web.listen("select=?a//&select=b", &[&id]).await;
    let missed = ["value a/s", "removed a/2", "added a/new", "value a/new"];
    assert_eq!(events.names(4).await, missed);
    set("a/s", "four").await;
    assert_eq!(events.next().await.data["value"], "four");

    // The same in the address, where a page may still have the position from which it began.
    let query = format!("select=?a//&select=b&after={last}&lastEventId={}", events.last_id);
    drop(events);
    set("a/s", "five").await;
    assert_eq!(web.listen(&query, &[]).await.next().await.data["value"], "five");
    let mut events = web.listen("select=b&lastEventId=", &[]).await;
    assert_eq!(events.names(2).await, ["value b", "initial "]);

    // A position that the log never had: the page begins anew.
    let (lineage, _) = last.split_once(':').unwrap();
    let beyond = format!("Last-Event-ID: {lineage}:99999.0");
    let mut events = web.listen("select=b", &[&beyond]).await;
    assert_eq!(events.names(3).await, ["reset ", "value b", "initial "]);
    assert_eq!(web.ask("GET /v1/events?select=b&after=99999.0", "").await.status, 400);
    assert_eq!(web.ask("GET /v1/events?select=?(", "").await.status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_pages_of_one_principal_at_one_address_do_not_shut_each_other_out() {
    const PAGES: usize = 150;
    let node = Node::start().await;
    let web = Web::of(&node).await;
    assert_eq!(web.put("a", "", "1").await.status, 201);
    let mut pages = Vec::new();
    for _ in 0..PAGES {
        let mut events = web.listen("select=a", &[]).await;
        assert_eq!(events.names(2).await, ["value a", "initial "]);
        pages.push(events);
    }
    assert_eq!(web.put("a", "", "2").await.status, 200);
    for events in &mut pages {
        assert_eq!(events.next().await.data["value"], 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_whose_first_stream_breaks_early_begins_anew() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    for at in ["a/1", "a/2"] {
        assert_eq!(web.put(at, "", "1").await.status, 201);
    }
    let mut events = web.listen("select=?a//", &[]).await;
    assert_eq!(events.next().await.name, "value");
    let id = format!("Last-Event-ID: {}", events.last_id);
    drop(events);
    // The page may have both topics.
    assert_eq!(web.ask("DELETE /v1/topics/a/1", "").await.status, 200);
    let mut events = web.listen("select=?a//", &[&id]).await;
    assert_eq!(events.names(3).await, ["reset ", "value a/2", "initial "]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_begins_anew_if_its_session_tree_has_changed_meanwhile() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let client = node.client().await;
    for (at, value) in [("a/x", "1"), ("b/x", "2")] {
        assert_eq!(web.put(at, "", value).await.status, 201);
    }
    soon(client.put_branch_mapping("other", &[("all", "b")])).await.unwrap();
    let mut events = web.listen("select=?a//", &[]).await;
    assert_eq!(events.names(2).await, ["value a/x", "initial "]);
    assert_eq!(web.put("a/x", "", "3").await.status, 200);
    let id = format!("Last-Event-ID: {}", events.next().await.id.unwrap());
    drop(events);
    // No mapping has changed since.
    let mut events = web.listen("select=?a//", &[&id]).await;
    assert_eq!(web.put("a/x", "", "4").await.status, 200);
    assert_eq!(events.next().await.data["value"], 4);
    drop(events);
    soon(client.put_branch_mapping("a", &[("all", "b")])).await.unwrap();
    // The browser has given up, and the page has opened another stream.
    let after = id.replace("Last-Event-ID: ", "select=?a//&after=");
    for (query, header) in [("select=?a//", &*id), (&*after, "")] {
        let mut events = web.listen(query, &[header]).await;
        assert_eq!(events.next().await.name, "reset", "{query}");
        let value = events.next().await.data;
        assert_eq!((&value["path"], &value["value"]), (&json!("a/x"), &json!(2)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_begins_anew_if_its_session_tree_changes_between_its_opening_and_its_selection() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let client = node.client().await;
    for (at, value) in [("a/x", "1"), ("b/x", "2")] {
        assert_eq!(web.put(at, "", value).await.status, 201);
    }
    let mut events = web.listen("select=?a//", &[]).await;
    assert_eq!(events.names(2).await, ["value a/x", "initial "]);
    let after = format!("select=?a//&after={}", events.last_id);
    let status = || node.replication.consensus_status();
    let two_wait_after = async |applied: u64| {
        while status().applied < applied || status().unanswered < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let before = status().applied;
    let opening = node.disk.hold_flush_in("log");
    let mut stream = web.send(&format!("GET /v1/events?{after}"), &[ADMIN], "").await;
    assert!(opening.has_begun());
    let ordering = async {
        soon(two_wait_after(before)).await;
        let mapping = node.disk.hold_flush_in("log");
        drop(opening);
        assert!(mapping.has_begun());
        // The selection waits behind the mapping, unless the first flush was of another entry.
        let _other = tokio::time::timeout(Duration::from_secs(1), two_wait_after(before + 1)).await;
        drop(mapping);
    };
    let (mapped, ()) = tokio::join!(client.put_branch_mapping("a", &[("all", "b")]), ordering);
    assert_eq!(mapped, Ok(true));
    assert_eq!(soon(head(&mut stream)).await.0, 200);
    let mut events = Events { stream, text: Vec::new(), last_id: String::new() };
    assert_eq!(events.next().await.name, "reset");
    assert_eq!(events.next().await.data["value"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_begins_anew_if_the_rules_have_changed_meanwhile() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    assert_eq!(web.put("a/x", "", "1").await.status, 201);
    let mut events = web.listen("select=?a//", &[]).await;
    assert_eq!(events.names(2).await, ["value a/x", "initial "]);
    let after = format!("select=?a//&after={}", events.last_id);
    drop(events);
    let client = node.client().await;
    let rules = client.change_security("isolate path \"b\"", ScriptOptions::default());
    soon(rules).await.unwrap();
    let mut events = web.listen(&after, &[]).await;
    assert_eq!(events.names(3).await, ["reset ", "value a/x", "initial "]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_opens_one_stream_and_continues_it() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    assert_eq!(web.put("a", "", "1").await.status, 201);
    let drawn = web.ask("POST /v1/tickets", "").await.json();
    assert_eq!(drawn["expires_in_ms"], 30_000);
    let ticket = drawn["ticket"].as_str().unwrap();
    for _ in 0..2 {
        // Without the credentials of the administrator, as a browser sends it.
        let target = format!("GET /v1/events?select=a&ticket={ticket}");
        let mut stream = web.send(&target, &[], "").await;
        assert_eq!(soon(head(&mut stream)).await.0, 200);
        let mut events = Events { stream, text: Vec::new(), last_id: String::new() };
        assert_eq!(events.names(2).await, ["value a", "initial "]);
    }
    let other = format!("GET /v1/events?select=b&ticket={ticket}");
    assert_eq!(web.ask_with(&other, &[], "").await.status, 401);
    assert_eq!(web.ask_with("POST /v1/tickets", &[], "").await.status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_body_null_requests_a_ticket_unless_a_backend_sends_it() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let drawn = web.ask("POST /v1/tickets", "null\n").await;
    assert!(drawn.json()["ticket"].is_string(), "{drawn:?}");
    assert_eq!(web.ask("POST /v1/tickets", r#"{"usr":"ann"}"#).await.status, 400);

    let rules =
        "add principal \"shop\" \"secret\" [\"BACKEND\"]\nset \"BACKEND\" ticket roles [\"USER\"]";
    soon(node.client().await.change_security(rules, ScriptOptions::default())).await.unwrap();
    let shop = ["Authorization: Basic c2hvcDpzZWNyZXQ="];
    for body in ["null", "", "{}"] {
        assert_eq!(web.ask_with("POST /v1/tickets", &shop, body).await.status, 403, "{body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_cannot_begin_yet_is_parked() {
    const STREAMS_MAX: usize = 512;
    let node = Node::start().await;
    let web = Web::of(&node).await;
    let mut open = Vec::new();
    for _ in 0..STREAMS_MAX {
        let mut events = web.listen("select=a", &[]).await;
        assert_eq!(events.next().await.name, "initial");
        open.push(events);
    }
    let mut parked = web.listen("select=a", &[]).await;
    let event = parked.next().await;
    assert_eq!((&*event.name, &event.data["code"]), ("parked", &json!(106)));
    open.pop();
    // The node notices soon that the stream has ended.
    soon(async {
        while web.listen("select=a", &[]).await.next().await.name == "parked" {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}
