//! Private rooms: lists that fill templates, and branch mappings with placeholders.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate::client::{
    Client, ClientConfig, Credentials, ErrorCode, Event, EventStream, ScriptOptions,
    SessionControl, Value,
};
use quorate::domain::id::Index;
use quorate::domain::limits::{LIST_BYTES_MAX, LIST_ELEMENTS_MAX, LIST_TEMPLATES_MAX};
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::security::identity::Identity;
use quorate::domain::security::permission::PathPermission::{ReadTopic, UpdateTopic};
use quorate::domain::security::script::Script;
use quorate::domain::security::store::SecurityStore;
use quorate::domain::session::profile::{Profile, granted};
use quorate::domain::topic::specification::TopicType;
use quorate::protocol::command::SessionChange;
use serde_json::json;

use super::jwt::{Application, as_password};
use crate::harness::soon;

const ROOMS: [&str; 3] = ["red", "green", "blue"];
const TEMPLATE: &str =
    r#"set "USER" template "rooms/{$Each Rooms}" permissions [READ_TOPIC UPDATE_TOPIC]"#;

/// A node with the rules of the manual, and a topic in each room.
async fn chat() -> (Application, Client) {
    let app = Application::start().await;
    let page = include_str!("../../../docs/secure/membership.md");
    let blocks = page.split("```text\n").skip(1).map(|it| it.split_once("```").unwrap().0);
    apply(&app, &blocks.collect::<String>()).await;
    for room in ROOMS {
        app.admin.add_topic(format!("rooms/{room}").as_str(), TopicType::Int64).await.unwrap();
    }
    let backend = app.log_in(as_password("chat", "choose a password".to_owned())).await.unwrap();
    (app, backend)
}

async fn apply(app: &Application, rules: &str) {
    soon(app.admin.change_security(rules, ScriptOptions::default())).await.unwrap();
}

async fn assign(backend: &Client, user: &str, key: &str, value: &str) -> Result<u64, ErrorCode> {
    let sessions = backend.sessions_where(&format!("$Principal is '{user}'")).await.unwrap();
    let set = [(key.to_owned(), value.to_owned())].into();
    let change = SessionControl::Change(SessionChange { set, ..SessionChange::default() });
    backend.control_sessions(&sessions, &change).await.map_err(|error| error.code().unwrap())
}

async fn writable(client: &Client) -> Vec<&'static str> {
    let mut rooms = Vec::new();
    for room in ROOMS {
        if client.set(format!("rooms/{room}").as_str(), Value::Int64(0)).await.is_ok() {
            rooms.push(room);
        }
    }
    rooms
}

/// Adds a topic to each room, and returns the rooms whose topic arrives. The subscriber must be in `blue`, the last room.
async fn received(app: &Application, events: &mut EventStream, name: &str) -> BTreeSet<String> {
    let mut rooms = BTreeSet::new();
    for room in ROOMS {
        let path = format!("rooms/{room}/{name}");
        app.admin.add_topic(path.as_str(), TopicType::Int64).await.unwrap();
    }
    while !rooms.contains("blue") {
        if let Event::Subscribed { topic, .. } = soon(events.next()).await.unwrap()
            && topic.path.as_str().ends_with(name)
        {
            rooms.extend(topic.path.segments().nth(1).map(str::to_owned));
        }
    }
    rooms
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_token_and_the_backend_change_the_rooms_of_a_live_session() {
    let (app, backend) = chat().await;
    let token = |rooms: &[&str]| Credentials::Token(app.token_with(&json!({ "rooms": rooms })));
    let ann = app.log_in(token(&["red", "blue"])).await.unwrap();
    let mut events = ann.subscribe("?rooms//").await.unwrap();
    assert_eq!(writable(&ann).await, ["red", "blue"]);
    assert!(received(&app, &mut events, "1").await.iter().eq(["blue", "red"]));

    ann.reauthenticate(token(&["green", "blue"])).await.unwrap();
    assert_eq!(writable(&ann).await, ["green", "blue"]);
    assert!(received(&app, &mut events, "2").await.iter().eq(["blue", "green"]));

    assert_eq!(assign(&backend, "app:ann", "Rooms", r#"["blue"]"#).await, Ok(1));
    assert!(received(&app, &mut events, "3").await.iter().eq(["blue"]));
    assert_eq!(writable(&ann).await, ["blue"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_credentials_and_an_entitled_backend_give_rooms() {
    let (app, backend) = chat().await;
    let rules = r#"add principal "bob" "secret" ["USER"]
        set "USER" template "tenants/{Tenant}" permissions [READ_TOPIC]"#;
    apply(&app, rules).await;
    let propose = |mut config: ClientConfig| {
        config.credentials = as_password("bob", "secret".to_owned());
        config.properties.insert("Rooms".to_owned(), r#"["red"]"#.to_owned());
        config
    };
    let bob = app.node.client_with(propose).await;
    assert!(writable(&bob).await.is_empty());
    assert_eq!(assign(&backend, "bob", "Rooms", r#"["red"]"#).await, Ok(1));
    assert_eq!(writable(&bob).await, ["red"]);
    assert_eq!(assign(&backend, "bob", "Tenant", "a").await, Err(ErrorCode::PermissionDenied));
    apply(&app, r#"set "CHAT" assignable properties []"#).await;
    assert_eq!(assign(&backend, "bob", "Rooms", "[]").await, Err(ErrorCode::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_holds_256_uuids_and_is_refused_beyond_its_limits() {
    let (app, backend) = chat().await;
    let rooms: Vec<_> = (0..256).map(|it| format!("{it:036}")).chain(["red".to_owned()]).collect();
    let token = app.token_with(&json!({ "rooms": rooms }));
    let ann = app.log_in(Credentials::Token(token)).await.unwrap();
    let many = json!((0..=LIST_ELEMENTS_MAX).collect::<Vec<_>>());
    for rooms in [&many, &json!([["red"]]), &json!({ "red": false })] {
        let token = app.token_with(&json!({ "rooms": rooms }));
        assert_eq!(app.refusal(&token).await, Some(ErrorCode::BadCredentials), "{rooms}");
    }
    for (value, code) in [
        (many.to_string(), ErrorCode::TooMany),
        (json!(["x".repeat(LIST_BYTES_MAX)]).to_string(), ErrorCode::TooMany),
        ("green".to_owned(), ErrorCode::InvalidSessionChange),
    ] {
        assert_eq!(assign(&backend, "app:ann", "Rooms", &value).await, Err(code));
    }
    assert_eq!(writable(&ann).await, ["red"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_mapping_is_filled_only_on_request_and_only_from_credentials() {
    let (app, _backend) = chat().await;
    let rules = r#"map issuer "app" claim "/team" to property "Team"
        set "USER" path "me" permissions [SELECT_TOPIC READ_TOPIC]"#;
    apply(&app, rules).await;
    for path in ["users/ann/mail", "users/app:ann/mail"] {
        app.admin.add_topic(path, TopicType::Int64).await.unwrap();
    }
    let propose = |mut config: ClientConfig| {
        config.credentials = Credentials::Token(app.token_with(&json!({ "team": "ann" })));
        config.properties.insert("Chosen".to_owned(), "ann".to_owned());
        config
    };
    let ann = app.node.client_with(propose).await;
    for (row, is_seen) in [
        (("template(all)", "users/{$Principal}"), true),
        // The users of the backend's tickets could have the same subject.
        (("template(all)", "users/{$Subject}"), false),
        (("all", "users/{$Principal}"), false),
        (("template(has Floor)", "users/{$Principal}"), false),
        (("template(all)", "users/{Chosen}"), false),
        (("template(all)", "users/{Team}"), true),
    ] {
        app.admin.put_branch_mapping("me", &[row]).await.unwrap();
        assert_eq!(ann.get("me/mail").await.unwrap().is_some(), is_seen, "{row:?}");
    }
    let mut events = ann.subscribe("?me//").await.unwrap();
    while !matches!(soon(events.next()).await.unwrap(), Event::Current { .. }) {}
    assert_eq!(assign(&app.admin, "app:ann", "Team", "bob").await, Ok(1));
    assert!(matches!(soon(events.next()).await.unwrap(), Event::Unsubscribed { .. }));

    apply(&app, r#"isolate path "users/eve""#).await;
    let refused = app.admin.put_branch_mapping("you", &[("template(all)", "users/{Team}")]).await;
    assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::PermissionDenied));
}

#[test]
fn lists_need_their_own_placeholder_and_templates_with_it_are_limited() {
    let defaults = SecurityStore::defaults();
    let script = Script::parse(TEMPLATE).unwrap();
    assert_eq!(script.statements[0].statement.feature_level(), FeatureLevel(8));
    let plain = Script::parse(&TEMPLATE.replace("$Each ", "")).unwrap();
    let store = defaults.changed(&plain, "").unwrap();
    assert!(!store.rights_of(Identity::of(&member(&["red"]))).may(ReadTopic, "rooms/red"));
    assert_eq!(store.mismatched_lists(&script, false, "").len(), 1);
    let accepts = |count: usize| {
        let lines: Vec<_> =
            (0..count).map(|it| TEMPLATE.replace("rooms", &it.to_string())).collect();
        defaults.changed(&Script::parse(&lines.join("\n")).unwrap(), "").is_ok()
    };
    assert!(accepts(LIST_TEMPLATES_MAX) && !accepts(LIST_TEMPLATES_MAX + 1));
    assert!(Script::parse(&TEMPLATE.replace("rooms", "a/{$Each B}")).is_err());
}

fn member(rooms: &[&str]) -> Profile {
    let properties = granted([("Rooms".to_owned(), json!(rooms).to_string())].into());
    Profile::new("ann".to_owned(), vec!["USER".to_owned()], properties, 0, Index::new(1, 0))
}

/// Names from the characters that have a meaning in a list, a path, an escape or a template.
fn room_names() -> impl Strategy<Value = BTreeSet<String>> {
    let parts =
        vec!["a", "b", "/", "%", "2F", "+", "#", "\",\"", "\\", "]", " ", "..", "{$Subject}", "é"];
    let name = prop::collection::vec(prop::sample::select(parts), 1..5).prop_map(|it| it.concat());
    prop::collection::vec(name, 3_000).prop_map(|names| first_distinct(names, 1_000))
}

fn first_distinct<T: Ord>(items: Vec<T>, count: usize) -> BTreeSet<T> {
    let mut items = items.into_iter();
    let mut distinct = BTreeSet::new();
    while distinct.len() < count {
        distinct.insert(items.next().unwrap());
    }
    distinct
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn none_of_5000_users_gets_into_another_of_1000_rooms(
        names in room_names(),
        users in prop::collection::vec(prop::collection::vec(0..1_000_usize, 30), 5_000),
    ) {
        let store = SecurityStore::defaults().changed(&Script::parse(TEMPLATE).unwrap(), "").unwrap();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let escaped = |name: &str| name.replace('%', "%25").replace('/', "%2F").replace('+', "%2B").replace('#', "%23");
        let paths: Vec<String> = names.iter().map(|name| format!("rooms/{}", escaped(name))).collect();
        for own in users.into_iter().map(|rooms| first_distinct(rooms, 20)) {
            let profile = member(&own.iter().map(|room| names[*room]).collect::<Vec<_>>());
            let rights = store.rights_of(Identity::of(&profile));
            let readable = (0..paths.len()).filter(|room| rights.may(ReadTopic, &paths[*room]));
            prop_assert_eq!(&readable.collect::<BTreeSet<_>>(), &own);
            let indexed: BTreeSet<&str> = rights.readable_branches_in("").unwrap().into_iter().collect();
            prop_assert_eq!(indexed, own.iter().map(|room| paths[*room].as_str()).collect::<BTreeSet<_>>());
            prop_assert_eq!(rights.exceptions(UpdateTopic), own.len());
        }
    }
}
