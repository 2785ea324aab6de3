//! Security rules as those expect them who know the ACL files of other brokers.

use quorate::client::ScriptOptions;
use serde_json::json;

use crate::fronts::mqtt::device::{Device, FIVE, Login, THREE, serve_mqtt};
use crate::fronts::web_socket::{Page, serve_web};
use crate::harness::{Node, soon};

async fn apply(node: &Node, script: &str) {
    soon(node.client().await.change_security(script, ScriptOptions::default())).await.unwrap();
}

#[tokio::test]
async fn two_principals_with_one_client_identifier_have_separate_sessions() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    apply(&node, r#"add principal "guest" "secret" ["CLIENT"]"#).await;
    let login = |user| Login { user, client_id: "pump", is_clean: false, ..THREE };
    for user in ["guest", "admin"] {
        let mut device = Device::connect(address, login(user)).await;
        assert!(!device.is_present, "{user}");
        assert_eq!(device.subscribe(user, 1, &[]).await, 1);
        device.leave().await;
    }
    let mut sender = Device::connect(address, FIVE).await;
    for user in ["admin", "guest"] {
        assert_eq!(sender.publish(user, "x", false).await, 0);
    }
    for user in ["guest", "admin"] {
        let mut device = Device::connect(address, login(user)).await;
        assert_eq!(device.receive().await.line, format!("{user} x 1"));
    }
}

#[tokio::test]
async fn a_path_with_a_wildcard_is_refused_and_a_page_gets_warnings_only_on_request() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let (mut page, _) = Page::log_in(address, None).await;
    let mut check = async |number: u64, script: &str, warns: bool| {
        let change = json!({ "id": "0", "script": script, "check": true, "warns": warns });
        let read = json!({ "deadline_ms": 10_000, "query": { "change_security": change } });
        page.send(&[json!({ "r": number, "read": read })]).await;
        page.next_with("r").await["reply"]["answer"].take()
    };
    let answer = check(1, r#"isolate path "keys/#""#, false).await;
    assert!(answer["refused"].to_string().contains("is not a wildcard"), "{answer}");
    let misspelt = r#"limit each identity with role "USRE" to 2 connections"#;
    let answer = check(2, misspelt, true).await;
    assert!(answer["security_warned"]["warnings"][0].to_string().contains("USRE"), "{answer}");
    assert!(check(3, misspelt, false).await["security_changed"].is_u64());
}

#[tokio::test]
async fn a_reserved_group_has_only_members_with_its_roles() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    apply(&node, "add principal \"guest\" \"secret\" [\"CLIENT\"]\nadd principal \"worker\" \"secret\" [\"CLIENT\" \"W\"]")
        .await;
    let mut sender = Device::connect(address, FIVE).await;
    let mut guest = Device::connect(address, Login { user: "guest", ..FIVE }).await;
    let mut worker = Device::connect(address, Login { user: "worker", ..FIVE }).await;
    let filter = "$share/workers/jobs/#";
    assert_eq!(guest.subscribe(filter, 0, &[]).await, 0);
    apply(
        &node,
        "reserve shared group \"workers\" for [\"W\"]\nreserve shared group \"$queue\" for []",
    )
    .await;
    assert_eq!(worker.subscribe(filter, 0, &[]).await, 0);
    // The earlier member gets none of them.
    for number in 0..20 {
        assert_eq!(sender.publish("jobs/a", &number.to_string(), false).await, 0);
        assert_eq!(worker.receive().await.line, format!("jobs/a {number} 0"));
    }
    for (filter, code) in [
        ("$share/workers/other", 0x87),
        ("$queue/jobs/#", 0x87),
        ("$share/own/jobs/#", 0),
        ("jobs/#", 0),
    ] {
        assert_eq!(guest.subscribe(filter, 0, &[]).await, code, "{filter}");
    }
    apply(&node, "release shared group \"workers\"").await;
    assert_eq!(guest.subscribe("$share/workers/other", 0, &[]).await, 0);
}

#[tokio::test]
async fn a_confined_principal_subscribes_to_everything_and_receives_what_it_may_read() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let rules = r#"
        add principal "flat" "secret" ["FLAT"]
        set "CLIENT" default path permissions []
        set "FLAT" path "home/3" permissions [SELECT_TOPIC READ_TOPIC]
        set "FLAT" path "home/3/safe" permissions []
    "#;
    apply(&node, rules).await;
    let mut sender = Device::connect(address, FIVE).await;
    let mut publish = async |payload: &str| {
        for name in ["home", "home/2/heat", "home/3/safe", "home/4/heat", "home/3/heat"] {
            assert_eq!(sender.publish(name, payload, true).await, 0);
        }
    };
    publish("1").await;
    let mut tenant = Device::connect(address, Login { user: "flat", ..FIVE }).await;
    for filter in ["#", "home/+/heat"] {
        assert_eq!(tenant.subscribe(filter, 0, &[]).await, 0, "{filter}");
        assert_eq!(tenant.receive().await.line, "home/3/heat 1 0 retained");
    }
    publish("2").await;
    assert_eq!(tenant.receive().await.line, "home/3/heat 2 0");
    for filter in ["home", "home/4/#", "other/#"] {
        assert_eq!(tenant.subscribe(filter, 0, &[]).await, 0x87, "{filter}");
    }
    // A wide filter is no way to a branch that may be read but not selected.
    apply(&node, r#"set "FLAT" path "home/pushed" permissions [READ_TOPIC]"#).await;
    assert_eq!(tenant.subscribe("home/#", 0, &[]).await, 0x87);
}
