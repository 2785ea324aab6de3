//! The quotas of branches, over MQTT and on the other fronts.

use quorate::client::{Client, ErrorCode, ScriptOptions, Target, Value};
use quorate::config::settings::MqttSettings;
use quorate::domain::topic::specification::TopicType;
use quorate::gateway::GatewayLimits;

use super::device::{Device, FIVE, THREE, serve_mqtt};
use crate::fronts::web_rest::Web;
use crate::harness::{Counter, Node, soon};

const QUOTA_EXCEEDED: u8 = 0x97;
const LIMIT: &str = "the branch d/a is limited to 2 topics and 2 KiB";

async fn start() -> (Node, Client) {
    let node = Node::start().await;
    let admin = node.client().await;
    let rule = "limit each branch below \"d\" to 2 topics 2 KiB";
    soon(admin.change_security(rule, ScriptOptions::default())).await.unwrap();
    (node, admin)
}

#[tokio::test]
async fn a_device_cannot_enlarge_a_full_branch() {
    let (node, _admin) = start().await;
    let refusals = Counter::of("quorate_quota_refusals_total", "");
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, FIVE).await;
    let large = "x".repeat(2_048);
    for (name, payload, reason) in [
        ("d/a/1", "on", 0),
        ("d/a/2", "on", 0),
        ("d/a/3", "on", QUOTA_EXCEEDED),
        ("d/a/1", large.as_str(), QUOTA_EXCEEDED),
        ("d/a/1", "off", 0),
        ("d/b/1", "on", 0),
    ] {
        assert_eq!(device.publish(name, payload, true).await, reason, "{name}");
    }
    refusals.rises_by(2.0).await;
    // MQTT 3.1.1 has no other way to refuse a message than to disconnect.
    let mut three = Device::connect(address, THREE).await;
    three.send(&three.message(3, 1, "d/a/3", &[], "on")).await;
    assert_eq!(three.next().await, None);
}

#[tokio::test]
async fn only_a_denied_message_is_acknowledged_when_refusals_are_hidden() {
    let mqtt = MqttSettings { hide_refusals: true, ..Default::default() };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let rule = "limit each branch below \"d\" to 1 topics";
    soon(admin.change_security(rule, ScriptOptions::default())).await.unwrap();
    soon(admin.add_topic("d/a/1", TopicType::Int64)).await.unwrap();
    let puback = Some((0x40, vec![0, 1]));
    for (name, answer) in [("$denied", puback), ("d/a/1", None), ("d/a/2", None)] {
        let mut three = Device::connect(address, THREE).await;
        three.send(&three.message(3, 1, name, &[], "on")).await;
        assert_eq!(three.next().await, answer, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_names_the_branch_and_its_limits() {
    let (node, admin) = start().await;
    let topic = soon(admin.add_topic("d/a/1", TopicType::String)).await.unwrap().topic;
    soon(admin.add_topic("d/a/2", TopicType::String)).await.unwrap();
    let (target, large) = (Target::Topic(topic), "x".repeat(2_048));
    let by_id = soon(admin.update(&target, Value::from(large.as_str()))).await.unwrap();
    let by_id = soon(by_id).await.unwrap_err();
    let by_path = soon(admin.add_topic("d/a/3/x", TopicType::String)).await.unwrap_err();
    for refused in [by_id, by_path] {
        assert_eq!(refused.code(), Some(ErrorCode::QuotaExceeded));
        assert!(refused.to_string().ends_with(LIMIT), "{refused}");
    }
    let web = Web::of(&node).await;
    let put = web.ask("PUT /v1/topics/d/a/1", &format!("\"{large}\"")).await;
    assert!(put.status == 507 && put.body.contains(LIMIT), "{put:?}");
}
