//! Writes that add a missing topic, values that fit another type, and patches.

use quorate::client::{
    Client, ConstraintNode, Detail, ErrorCode, Event, History, ReadLevel, ScriptOptions, Step,
    TopicType, Transaction, Value,
};
use quorate::config::settings::LimitSettings;
use quorate::domain::topic::specification::Specification;
use quorate::domain::topic::value::to_text;

use crate::harness::{Node, path, soon};

/// The values that a topic has had, as text.
async fn history(client: &Client, path: &str) -> Vec<String> {
    let history = History { path: path.to_owned(), ..History::default() };
    let page = soon(client.history(history, ReadLevel::Local)).await.unwrap();
    let topic_type = TopicType::from_code(page.topic_type).unwrap();
    page.values.iter().map(|past| to_text(topic_type, past.value.as_deref())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_set_adds_a_missing_topic_and_leaves_an_existing_one_as_it_is() {
    let node = Node::start().await;
    let client = node.client().await;
    let added = soon(client.set("new", 1)).await.unwrap();
    assert!(matches!(added.detail, Detail::Topic { created: true, .. }), "{added:?}");
    assert_eq!(soon(client.set("new", 1)).await.unwrap().detail, Detail::Unchanged);

    // The node has not applied the addition yet when it receives the set.
    let specification = Specification::new(TopicType::Double, [("CONFLATION", "off")]).unwrap();
    let _adding = client.begin_add_topic(&path("odds"), &specification).await.unwrap();
    soon(client.set("odds", Value::Json(b"43.5"))).await.unwrap();
    soon(client.set("odds", 100)).await.unwrap();
    let step = Step::set("odds", Value::Json(b"7")).if_value(Value::Json(b"1e2"));
    soon(client.transact(&Transaction::new().step(step))).await.unwrap();
    assert_eq!(history(&client, "odds").await, ["43.5", "100.0", "7.0"]);

    let refused = soon(client.set("odds", "7")).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::IncompatibleValue));
    let text = "odds has the type double, and this string value does not fit it";
    assert!(refused.to_string().contains(text), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_missing_topic_needs_the_permission_to_add() {
    let node = Node::start().await;
    let admin = node.client().await;
    let script = r#"add principal "ann" "secret" ["R"]
        set "R" path "blind" permissions [UPDATE_TOPIC]"#;
    admin.change_security(script, ScriptOptions::default()).await.unwrap();
    soon(admin.set("blind/a", Value::Json(b"1"))).await.unwrap();
    let ann = node.client_with(|config| config.password("ann", "secret")).await;
    soon(ann.set("blind/a", 2)).await.unwrap();

    let missing = soon(ann.set("blind/b", 2)).await.unwrap_err();
    assert_eq!(missing.code(), Some(ErrorCode::NoSuchTopic));
    assert!(missing.to_string().contains("MODIFY_TOPIC at blind/b"), "{missing}");
    let version = soon(admin.set("blind/a", 3)).await.unwrap().index;
    let step = Step::set("blind/b", 2).if_version(version);
    let stale = soon(ann.transact(&Transaction::new().step(step))).await.unwrap_err();
    assert_eq!(stale.code(), Some(ErrorCode::UnsatisfiedConstraint));
    for refused in [soon(ann.set("other", 2)).await, soon(ann.patch("blind/a", "[]", &[])).await] {
        assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::PermissionDenied));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_converted_like_a_value() {
    let node = Node::start().await;
    let client = node.client().await;
    soon(client.add_topic("state", TopicType::String)).await.unwrap();
    let mut events = client.subscribe("state").await.unwrap();
    soon(client.publish("state", Value::Json(b"\"open\""))).await.unwrap();
    loop {
        if let event @ Event::Value { .. } = soon(events.next()).await.unwrap() {
            assert_eq!(event.as_value(), Some(Value::String("open")));
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_history_has_the_results_of_patches_that_have_left_the_memory() {
    let node = Node::start_behind_with(LimitSettings::default().into()).await;
    let client = node.client().await;
    let append = r#"[{"op":"add","path":"/-","value":0.10000000000000000001}]"#;
    let version = soon(client.set("list", Value::Json(b"[ 1 ]"))).await.unwrap().index;
    let unchanged = [ConstraintNode::Version { version }];
    for _ in 0..2 {
        soon(client.once("key").patch("list", append, &unchanged)).await.unwrap();
    }
    let stale = soon(client.patch("list", append, &unchanged)).await.unwrap_err();
    assert_eq!(stale.code(), Some(ErrorCode::UnsatisfiedConstraint));
    let removal = r#"[{"op":"remove","path":"/1"}]"#;
    soon(client.patch("list", removal, &[])).await.unwrap();
    let failed = soon(client.patch("list", removal, &[])).await.unwrap_err();
    assert_eq!(failed.code(), Some(ErrorCode::PatchFailed));
    assert_eq!(history(&client, "list").await, ["[ 1 ]", "[1,0.10000000000000000001]", "[1]"]);
}
