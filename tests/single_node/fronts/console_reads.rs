//! The reads behind the console: sizes of branches, and the lags and explanations of sessions.
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use std::net::SocketAddr;

use quorate::client::{ScriptOptions, TopicType, Value as TopicValue};
use serde_json::{Value, json};

use super::web_socket::{Page, serve_web};
use crate::harness::{Node, soon};

const RULES: &str = r#"
set "WATCHER" permissions [VIEW_SERVER]
set "WATCHER" default path permissions [SELECT_TOPIC]
set "WATCHER" path "shop/open" permissions [SELECT_TOPIC READ_TOPIC]
set "WATCHER" path "mail" permissions []
set "READER" permissions [VIEW_SESSION]
set "READER" default path permissions [SELECT_TOPIC READ_TOPIC]
set roles for named sessions []
add principal "watcher" "a long password" ["WATCHER"]
add principal "reader" "a long password" ["READER"]
"#;

async fn answer(page: &mut Page, query: Value) -> Value {
    page.send(&[json!({ "r": 1, "read": { "query": query } })]).await;
    page.next_with("r").await["reply"]["answer"].take()
}

async fn page_of(address: SocketAddr, principal: &str) -> Page {
    let mut page = Page::open(address).await;
    let password = json!({ "principal": principal, "password": "a long password" });
    let hello = json!({ "version": 1, "client": "test", "credentials": { "password": password } });
    page.send(&[json!({ "hello": hello })]).await;
    page.next_with("welcome").await;
    page
}

/// Each branch below a path as `PATH TOPICS`.
async fn branches(page: &mut Page, below: Option<&str>) -> Vec<String> {
    let found = answer(page, json!({ "branches": below })).await;
    assert_eq!(found["branches"]["is_cut"], false, "{found}");
    let line = |one: &Value| format!("{} {}", one["path"].as_str().unwrap(), one["topics"]);
    found["branches"]["branches"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn branches_are_listed_by_size_with_the_topics_that_the_reader_may_read() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let client = node.client().await;
    for (path, bytes) in [("mail/a", 1), ("shop", 1), ("shop/open/a", 1), ("shop/till", 9_000)] {
        soon(client.add_topic(path, TopicType::Binary)).await.unwrap();
        soon(client.set(path, TopicValue::Binary(&vec![7; bytes]))).await.unwrap();
    }
    let (mut admin, _) = Page::log_in(address, None).await;
    assert_eq!(branches(&mut admin, None).await, ["shop 3", "mail 1"]);
    assert_eq!(branches(&mut admin, Some("shop")).await, ["shop/till 1", "shop/open 1"]);

    soon(client.change_security(RULES, ScriptOptions::default())).await.unwrap();
    let mut watcher = page_of(address, "watcher").await;
    assert_eq!(branches(&mut watcher, None).await, ["shop 1"]);
    for query in [json!({ "branches": "mail" }), json!("session_lags")] {
        assert_eq!(answer(&mut watcher, query).await["refused"]["code"], 401);
    }
    let mut reader = page_of(address, "reader").await;
    assert_eq!(answer(&mut reader, json!({ "branches": null })).await["refused"]["code"], 401);
    assert!(answer(&mut reader, json!("session_lags")).await["metrics"].is_object());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_session_whose_events_wait_has_a_lag() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let (mut admin, _) = Page::log_in(address, None).await;
    let writer = node.client().await;
    soon(writer.add_topic("a", TopicType::Int64)).await.unwrap();
    let slow = node
        .client_with(|mut config| {
            let settings = [("$EventsPerSecond", "1"), ("$Conflation", "off")];
            config.properties.extend(settings.map(|(key, to)| (key.to_owned(), to.to_owned())));
            config
        })
        .await;
    let _events = soon(slow.subscribe(">a")).await.unwrap();
    // The slow session needs more than three minutes for them.
    for number in 1..=200 {
        soon(writer.set("a", TopicValue::Int64(number))).await.unwrap();
    }

    let found = answer(&mut admin, json!("session_lags")).await;
    let text = found["metrics"]["nodes"][0]["text"].as_str().unwrap();
    let rows: Vec<Vec<&str>> = text.lines().map(|line| line.split(',').collect()).collect();
    assert_eq!(rows.len(), 2, "{text}");
    assert_eq!(rows[0], ["session", "entries", "ms"]);
    assert_eq!(json!(rows[1][0]), json!(slow.session()));
    assert!(rows[1][1].parse::<u64>().unwrap() >= 50, "{text}");
    assert!(rows[1][2].parse::<u64>().unwrap() > 0, "{text}");
}

/// The identifier of the only session that contains a text.
async fn find(page: &mut Page, text: &str) -> Value {
    let found = answer(page, json!({ "find_sessions": { "text": text } })).await;
    assert_eq!(found["sessions"]["sessions"].as_array().unwrap().len(), 1, "{found}");
    found["sessions"]["sessions"][0]["info"]["session"].clone()
}

async fn explain(page: &mut Page, session: &Value, topic: &str) -> Value {
    let query = json!({ "explain_session": { "session": session, "topic": topic } });
    answer(page, query).await["session_explained"]["json"].take()
}

/// Makes these selections as the first commands of a session, and waits until the state has them.
async fn select(page: &mut Page, selectors: &[String]) {
    for (request, selector) in (1_u64..).zip(selectors) {
        // Within one scope, a selection that an earlier one covers may be dropped.
        let select =
            json!({ "scope": request.min(3).to_string(), "selector": selector, "select": true });
        page.send(&[json!({ "n": request, "command": { "select": select } })]).await;
        page.next_with("ok").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_explanation_discloses_only_the_rules_and_topics_that_its_reader_may_see() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let client = node.client().await;
    for path in ["shop/open/a", "shop/till"] {
        soon(client.add_topic(path, TopicType::Binary)).await.unwrap();
    }
    let rules = format!("{RULES}set \"READER\" path \"shop/till\" permissions []");
    soon(client.change_security(&rules, ScriptOptions::default())).await.unwrap();
    let mut watcher = page_of(address, "watcher").await;
    select(&mut watcher, &["?shop//", ">shop", "?shop/open//"].map(str::to_owned)).await;
    let (mut admin, _) = Page::log_in(address, None).await;
    let session = find(&mut admin, "WATCH").await;
    assert_eq!(find(&mut admin, session.as_str().unwrap()).await, session);

    let all = explain(&mut admin, &session, "shop/till").await;
    assert_eq!([0, 1, 2].map(|at| &all["subscriptions"][at]["access"]), ["some", "none", "all"]);
    assert_eq!(
        all["subscriptions"][0]["topics"],
        json!({ "matching": 2, "readable": 1, "is_cut": false })
    );
    assert_eq!(all["topic"]["is_readable"], false);
    assert_eq!(all["topic"]["exists"], true);

    let less = explain(&mut page_of(address, "reader").await, &session, "shop/till").await;
    let first = &less["subscriptions"][0];
    assert!(first["access"].is_null() && first["rule"].is_null(), "{first}");
    assert_eq!(first["topics"], json!({ "matching": 1, "readable": null, "is_cut": false }));
    assert_eq!(
        less["topic"],
        json!({ "is_subscribed": true, "is_readable": null, "rule": null, "exists": null })
    );
    for query in [
        json!({ "find_sessions": { "text": "a" } }),
        json!({ "explain_session": { "session": session } }),
        json!({ "session_activity": session }),
        json!({ "disconnections": "" }),
    ] {
        assert_eq!(answer(&mut watcher, query).await["refused"]["code"], 401);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_explanation_ends_at_its_limits() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let client = node.client().await;
    for number in 0..200 {
        soon(client.add_topic(format!("shop/{number}").as_str(), TopicType::Binary)).await.unwrap();
    }
    soon(client.change_security(RULES, ScriptOptions::default())).await.unwrap();
    let mut selectors = vec!["?shop//".to_owned()];
    selectors.extend((0..256).map(|number| format!(">yard/{number}")));
    let mut watcher = page_of(address, "watcher").await;
    select(&mut watcher, &selectors).await;
    let (mut admin, _) = Page::log_in(address, None).await;
    let session = find(&mut admin, "watcher").await;
    let explained = explain(&mut admin, &session, "yard/255").await;
    assert_eq!(explained["subscription_count"], 257);
    assert_eq!(explained["subscriptions"].as_array().unwrap().len(), 257);
    assert_eq!(
        explained["subscriptions"][0]["topics"],
        json!({ "matching": 50_000 / 257, "readable": 0, "is_cut": true })
    );
    assert_eq!(explained["topic"]["is_subscribed"], true);
}
