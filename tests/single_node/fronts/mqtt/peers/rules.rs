//! Security rules as those expect them who know the ACL files of other brokers.

use serde_json::json;

use crate::fronts::web_socket::{Page, serve_web};
use crate::harness::Node;

#[tokio::test]
async fn a_page_that_asks_for_warnings_is_warned_of_a_path_with_a_wildcard() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let (mut page, _) = Page::log_in(address, None).await;
    let mut check = async |number: u64, path: &str, warns: bool| {
        let script = format!("isolate path {path:?}");
        let change = json!({ "id": "0", "script": script, "check": true, "warns": warns });
        let read = json!({ "deadline_ms": 10_000, "query": { "change_security": change } });
        page.send(&[json!({ "r": number, "read": read })]).await;
        page.next_with("r").await["reply"]["answer"].take()
    };
    let answer = check(1, "keys/#", true).await;
    let warning = answer["security_warned"]["warnings"][0].as_str().unwrap();
    assert!(warning.contains("\"keys/#\" is not a wildcard"), "{warning}");
    assert!(check(2, "keys/#", false).await["security_changed"].is_u64());
    assert!(check(3, "keys", true).await["security_changed"].is_u64());
}
