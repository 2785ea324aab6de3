//! Events of a time series that were edited since, asked for as past events: only those receive them who may read them.
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use quorate::client::{Client, ScriptOptions, TopicType};
use quorate::domain::id::Position;
use quorate::domain::topic::specification::Specification;
use serde_json::{Value, json};

use super::operations::{ANN, connect_as};
use super::web_rest::{Web, head, part};
use super::web_socket::Page;
use crate::harness::{Node, soon};

/// `bob:secret`.
const BOB: &str = "Authorization: Basic Ym9iOnNlY3JldA==";
/// What the topic `s` has had, in order: "c" is the last edit of the first event.
const ALL: [&str; 7] = ["a", "b", "c", "d", "e", "f", "end"];
/// The same without what was edited since.
const CURRENT: [&str; 5] = ["c", "d", "e", "f", "end"];

/// Gives the position before the first event.
async fn fill(node: &Node, admin: &Client) -> String {
    let rules = "add principal \"ann\" \"secret\" [\"CLIENT\"]\n\
                 add principal \"bob\" \"secret\" [\"TOPIC_CONTROL\"]";
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
    let before = Position::end_of_entry(node.replication.view().applied());
    // Fewer events are kept than there were.
    let kept = [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 3")];
    let properties = [&kept[..], &[("CONFLATION", "off")]].concat();
    let series = Specification::new(TopicType::String, properties).unwrap();
    admin.add_topic("s", series).await.unwrap();
    admin.append_event("s", "a", None).await.unwrap();
    for edit in ["b", "c"] {
        admin.edit_event("s", 0, edit).await.unwrap();
    }
    for value in ["d", "e", "f"] {
        admin.append_event("s", value, None).await.unwrap();
    }
    before.to_string()
}

/// The values that a page is sent, up to the one that `admin` appends now.
async fn received(page: &mut Page, admin: &Client) -> Vec<String> {
    let select = json!({ "selector": ">s", "select": true });
    page.send(&[json!({ "n": 1, "command": { "select": select } })]).await;
    values(page, admin).await
}

async fn values(page: &mut Page, admin: &Client) -> Vec<String> {
    admin.append_event("s", "end", None).await.unwrap();
    let mut values = Vec::new();
    while values.last().is_none_or(|last| last != "end") {
        let line = page.next_with("v").await;
        values.push(line["v"].as_str().unwrap().to_owned());
    }
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_begins_in_the_past_receives_no_edited_events() {
    for (principal, expected) in [("ann", &CURRENT[..]), ("bob", &ALL)] {
        let node = Node::start().await;
        let (admin, web) = (node.client().await, Web::of(&node).await);
        let from = fill(&node, &admin).await;
        let from = json!({ "from": { "position": from } });
        let (mut page, _) = connect_as(principal, web, from).await;
        assert_eq!(received(&mut page, &admin).await, expected, "{principal}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_view_shows_no_edited_events_either() {
    for (principal, expected) in [("ann", &CURRENT[..]), ("bob", &ALL)] {
        let node = Node::start().await;
        let (admin, web) = (node.client().await, Web::of(&node).await);
        soon(admin.put_view("v", "map s to v with properties CONFLATION:off")).await.unwrap();
        let from = fill(&node, &admin).await;
        let from = json!({ "from": { "position": from } });
        let (mut page, _) = connect_as(principal, web, from).await;
        let select = json!({ "selector": ">v", "select": true });
        page.send(&[json!({ "n": 1, "command": { "select": select } })]).await;
        assert_eq!(values(&mut page, &admin).await, expected, "{principal}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_resumes_before_it_was_opened_receives_no_edited_events() {
    for (principal, expected) in [("ann", &CURRENT[..]), ("bob", &ALL)] {
        // With initial values that are missing, a client may start over.
        for initial_missing in [false, true] {
            let node = Node::start().await;
            let (admin, web) = (node.client().await, Web::of(&node).await);
            let from = fill(&node, &admin).await;
            let (mut page, welcome) = connect_as(principal, web, json!({})).await;
            let select = json!({ "selector": ">s", "select": true });
            page.send(&[json!({ "n": 1, "command": { "select": select } })]).await;
            page.next_with("bulk_end").await;
            drop(page);
            let resume: Value = json!({
                "session": welcome["session"], "secret": welcome["secret"],
                "lineage": welcome["lineage"], "position": from,
                "initial_missing": initial_missing,
            });
            let (mut page, _) = connect_as(principal, web, json!({ "resume": resume })).await;
            let values = values(&mut page, &admin).await;
            match initial_missing {
                false => assert_eq!(values, expected, "{principal}"),
                true => assert!(values.iter().all(|it| expected.contains(&&**it)), "{values:?}"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_stream_that_begins_in_the_past_has_no_edited_events() {
    for (credentials, expected) in [(ANN, &CURRENT[..]), (BOB, &ALL)] {
        let node = Node::start().await;
        let (admin, web) = (node.client().await, Web::of(&node).await);
        let from = fill(&node, &admin).await;
        let continued = format!("Last-Event-ID: {}:{from}", node.replication.lineage().0);
        for (query, header) in [(&*format!("&after={from}"), ""), ("", &*continued)] {
            let request = format!("GET /v1/events?select=s{query}");
            let mut stream = web.send(&request, &[credentials, header], "").await;
            assert_eq!(soon(head(&mut stream)).await.0, 200);
            admin.append_event("s", "end", None).await.unwrap();
            let (mut text, mut found) = (Vec::new(), Vec::new());
            while found.last().is_none_or(|last| last != "end") {
                assert!(soon(part(&mut stream, &mut text)).await, "the stream has ended");
                found = values_of(&text);
            }
            // The second stream has the end of the first as well.
            found.dedup();
            assert_eq!(found, expected, "{request} {header}");
        }
    }
}

/// The values in the text of an event stream.
fn values_of(text: &[u8]) -> Vec<String> {
    let text = std::str::from_utf8(text).unwrap();
    let whole = text.rsplit_once("\n\n").map_or("", |(whole, _)| whole);
    let data = whole.lines().filter_map(|line| line.strip_prefix("data: "));
    let data = data.map(|data| serde_json::from_str::<Value>(data).unwrap());
    data.filter_map(|data| data["value"].as_str().map(str::to_owned)).collect()
}
