//! One permission template confines each user to its own branch, over MQTT and on the other fronts.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate::client::{
    Allowance, Client, ErrorCode, Event, Fetch, History, PermissionQuestion, ReadLevel,
    RequestError, ScriptOptions, Value,
};
use quorate::domain::topic::specification::TopicType;
use quorate::gateway::GatewayLimits;
use serde_json::{Value as Json, json};

use super::device::{Device, FIVE, Login, serve_mqtt};
use crate::fronts::operations::{ANN, connect_as};
use crate::fronts::web_rest::{Web, head};
use crate::fronts::web_socket::Page;
use crate::harness::{Node, PATIENCE, soon};

const RULES: &str = r#"
    isolate path "users"
    set "ADMINISTRATOR" path "users" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC]
    set "USER" template "users/{$Subject}" permissions [SELECT_TOPIC READ_TOPIC UPDATE_TOPIC MODIFY_TOPIC SEND_TO_MESSAGE_HANDLER EXPOSE_BRANCH]
    add principal "ann" "secret" ["USER"]
    add principal "bob" "secret" ["USER"]
"#;
const NOT_AUTHORIZED: u8 = 0x87;

/// A node with the rules and a topic of each user, and its administrator.
async fn start() -> (Node, Client) {
    // Passwords are checked at a low priority, which takes long on a busy machine.
    let limits = GatewayLimits { handshake_timeout: PATIENCE, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    let admin = node.client().await;
    soon(admin.change_security(RULES, ScriptOptions::default())).await.unwrap();
    for (path, value) in [("users/ann/n", 1), ("users/bob/n", 2)] {
        soon(admin.add_topic(path, TopicType::Int64)).await.unwrap();
        soon(admin.set(path, Value::Int64(value))).await.unwrap();
    }
    (node, admin)
}

fn is_denied<T>(result: Result<T, RequestError>) -> bool {
    result.is_err_and(|error| error.code() == Some(ErrorCode::PermissionDenied))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_native_client_has_its_own_branch_for_every_operation() {
    let (node, admin) = start().await;
    let ann = node.client_with(|config| config.password("ann", "secret")).await;
    for (branch, is_other) in [("users/ann", false), ("users/bob", true), ("users", true)] {
        let (path, selector) = (format!("{branch}/n"), format!("?{branch}//"));
        let fetch = Fetch { selector: selector.as_str().into(), ..Fetch::default() };
        let history = History { path: path.as_str().into(), ..History::default() };
        let denials = [
            is_denied(soon(ann.set(path.as_str(), Value::Int64(1))).await),
            is_denied(soon(ann.fetch(fetch, ReadLevel::Local)).await),
            is_denied(soon(ann.history(history, ReadLevel::Local)).await),
            is_denied(soon(ann.request(path.as_str(), "?")).await),
            is_denied(soon(ann.put_branch_mapping("users/ann/seen", &[("all", branch)])).await),
        ];
        assert_eq!(denials, [is_other; 5], "{branch}");
        soon(ann.remove_branch_mapping("users/ann/seen")).await.unwrap();
    }
    assert!(is_denied(soon(ann.subscribe("?users/bob//")).await));
    let mut events = soon(ann.subscribe("?users/ann//")).await.unwrap();
    while !matches!(soon(events.next()).await.unwrap(), Event::Value { .. }) {}

    let (principal, permission) = ("bob".into(), "READ_TOPIC".into());
    let question = PermissionQuestion { principal, permission, path: Some("users/bob/n".into()) };
    let decision = soon(admin.decide(question)).await.unwrap();
    let rule = "users/bob is the nearest path with an assignment, from the template users/{$Subject}: the role USER has \
        the permission there";
    assert_eq!((decision.permitted, &*decision.rule), (true, rule));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_template_decides_who_reads_through_a_branch_mapping() {
    let (node, admin) = start().await;
    let closed = "set \"USER\" path \"mail\" permissions []";
    soon(admin.change_security(closed, ScriptOptions::default())).await.unwrap();
    soon(admin.add_topic("mail/n", TopicType::Int64)).await.unwrap();
    soon(admin.set("mail/n", Value::Int64(3))).await.unwrap();
    soon(admin.put_branch_mapping("users/ann/inbox", &[("all", "mail")])).await.unwrap();
    let ann = node.client_with(|config| config.password("ann", "secret")).await;
    let bob = node.client_with(|config| config.password("bob", "secret")).await;
    let fetch = |selector: &str| Fetch { selector: selector.to_owned(), ..Fetch::default() };

    let found = soon(ann.fetch(fetch("?users/ann/inbox//"), ReadLevel::Local)).await.unwrap();
    let paths: Vec<String> = found.topics.iter().map(|topic| topic.path.to_string()).collect();
    assert_eq!(paths, ["users/ann/inbox/n"]);
    let mut events = soon(ann.subscribe("?users/ann/inbox//")).await.unwrap();
    loop {
        if let Event::Value { topic, .. } = soon(events.next()).await.unwrap() {
            break assert_eq!(topic.path.as_str(), "users/ann/inbox/n");
        }
    }
    assert!(is_denied(soon(ann.fetch(fetch("?mail//"), ReadLevel::Local)).await));
    assert!(is_denied(soon(bob.fetch(fetch("?users/ann/inbox//"), ReadLevel::Local)).await));
    assert!(is_denied(soon(bob.subscribe("?users/ann/inbox//")).await));
}

/// Whether the node refuses the command or the read with this number for lack of a permission.
async fn refuses(page: &mut Page, number: u64, mut line: Json) -> bool {
    let key = if line["read"].is_null() { "n" } else { "r" };
    line[key] = json!(number);
    page.send(&[line]).await;
    loop {
        let answer = page.next().await.unwrap();
        if answer[key] == number || key == "n" && !answer["ok"].is_null() {
            let refusals = [&answer["refused"], &answer["reply"]["answer"]["refused"]];
            return refusals.iter().any(|refusal| refusal["code"] == 401);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_and_an_http_client_have_their_own_branch() {
    let (node, _admin) = start().await;
    let web = Web::of(&node).await;
    let (mut page, _) = connect_as("ann", web, json!({})).await;
    for (number, user, is_other) in [(1, "ann", false), (2, "bob", true)] {
        let path = format!("users/{user}/n");
        let set = json!({ "command": { "set_topic": { "path": path, "value": { "int64": 7 } } } });
        assert_eq!(refuses(&mut page, number, set).await, is_other, "{user}");
        let history = json!({ "read": { "query": { "history": { "path": path } } } });
        assert_eq!(refuses(&mut page, number, history).await, is_other, "{user}");

        let expected = if is_other { 403 } else { 200 };
        let put = web.ask_with(&format!("PUT /v1/topics/{path}"), &[ANN], "8").await;
        let got = web.ask_with(&format!("GET /v1/topics/{path}"), &[ANN], "").await;
        assert_eq!((put.status, got.status), (expected, expected), "{put:?} {got:?}");
        assert_eq!(got.body.trim() == "8", !is_other);
        let mut stream = web.send(&format!("GET /v1/events?select={path}"), &[ANN], "").await;
        assert_eq!(soon(head(&mut stream)).await.0, expected);
    }
    assert_eq!(web.ask("GET /v1/topics/users/bob/n", "").await.body.trim(), "2");
}

/// Requests share pooled sessions. These two clients have the same principal, roles and address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_requests_never_get_the_properties_of_other_credentials() {
    let (node, admin) = start().await;
    let web = Web::of(&node).await;
    let rules = "set \"GUEST\" template \"users/{Host}\" permissions [SELECT_TOPIC READ_TOPIC]\n\
        set authentication handlers [\"system\" \"guests\"]";
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
    let mut handler = soon(admin.authenticator("guests")).await.unwrap();
    let serving = async {
        while let Ok(asked) = handler.next().await {
            // The password names the user whose guest this is.
            let host = asked.password().unwrap_or_default().to_owned();
            let properties = BTreeMap::from([("Host".to_owned(), host)]);
            let allowance =
                Allowance { roles: vec!["GUEST".to_owned()], properties, valid_ms: None };
            let _in_time = asked.allow(allowance).await;
        }
    };
    let asking = async {
        for (host, owner) in [("ann", "ann"), ("bob", "ann"), ("ann", "bob"), ("bob", "bob")] {
            let login = format!("Authorization: Basic {}", BASE64.encode(format!("guest:{host}")));
            let request = format!("GET /v1/topics/users/{owner}/n");
            let status = loop {
                let status = web.ask_with(&request, &[login.as_str()], "").await.status;
                // On a busy machine the handler may answer too late.
                if status < 500 {
                    break status;
                }
            };
            assert_eq!(status, if host == owner { 200 } else { 403 }, "{host} at {owner}");
        }
    };
    tokio::select! {
        () = serving => panic!("the handler has ended"),
        () = soon(asking) => {}
    }
}

#[tokio::test]
async fn a_device_receives_only_its_own_branch_also_after_an_absence() {
    let (node, _admin) = start().await;
    let address = serve_mqtt(&node).await;
    // It has a session expiry interval of 600 s.
    let properties = &[0x11, 0, 0, 2, 0x58];
    let login = Login { user: "ann", client_id: "ann", is_clean: false, properties, ..FIVE };
    let mut ann = Device::connect(address, login).await;
    let mut bob = Device::connect(address, Login { user: "bob", ..FIVE }).await;
    assert_eq!(ann.publish("users/bob/n", "3", false).await, NOT_AUTHORIZED);
    assert_eq!(ann.subscribe("users/bob/#", 1, &[]).await, NOT_AUTHORIZED);
    // With QoS 1, and without retained messages.
    assert_eq!(ann.subscribe("users/#", 0x21, &[]).await, 1);
    ann.leave().await;

    let mut sender = Device::connect(address, FIVE).await;
    assert_eq!(bob.publish("users/bob/n", "4", false).await, 0);
    assert_eq!(sender.publish("users/ann/n", "5", false).await, 0);
    let mut ann = Device::connect(address, login).await;
    assert_eq!(ann.receive().await.line, "users/ann/n 5 1");
    assert_eq!(bob.publish("users/bob/n", "6", false).await, 0);
    assert_eq!(sender.publish("users/ann/n", "7", false).await, 0);
    assert_eq!(ann.receive().await.line, "users/ann/n 7 1");
}

#[tokio::test]
async fn a_shared_subscription_deals_each_message_to_the_member_that_may_read_it() {
    let (node, _admin) = start().await;
    let address = serve_mqtt(&node).await;
    let mut members = Vec::new();
    for user in ["ann", "bob"] {
        let mut device = Device::connect(address, Login { user, ..FIVE }).await;
        assert_eq!(device.subscribe("$share/all/users/#", 0, &[]).await, 0);
        members.push((user, device));
    }
    let mut sender = Device::connect(address, FIVE).await;
    for (user, device) in &mut members {
        for number in 10..20 {
            let (name, payload) = (format!("users/{user}/n"), number.to_string());
            assert_eq!(sender.publish(&name, &payload, false).await, 0);
            assert_eq!(device.receive().await.line, format!("{name} {payload} 0"));
        }
    }
}
