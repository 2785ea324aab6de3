//! An unacknowledged message is resent as it was sent, whatever has become of its topic and its subscription.

use std::net::SocketAddr;

use quorate::client::ScriptOptions;
use quorate::gateway::GatewayLimits;
use quorate::replica::Retention;

use super::device::{Device, FIVE, Login, Message, packet, serve_mqtt, text};
use crate::harness::{Node, soon};

/// Its session stays for an hour.
const LASTING: Login<'static> =
    Login { client_id: "pump", is_clean: false, properties: &[0x11, 0, 0, 14, 16], ..FIVE };
const GROUP: &str = "$share/g/jobs";

/// Reconnects, and acknowledges the copies of these messages with QoS 1.
async fn expect_again(address: SocketAddr, messages: &[Message]) -> Device {
    let mut device = Device::connect(address, LASTING).await;
    for first in messages {
        let line = format!("{} again", first.line);
        let properties = first.properties.clone();
        assert_eq!(device.receive().await, Message { line, properties, ..*first });
        device.answer(0x40, first.packet_id).await;
    }
    device
}

#[tokio::test]
async fn a_retained_message_is_resent_at_its_place_after_a_newer_value_and_a_restart() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    sender.publish("state", "old", true).await;
    let mut device = Device::connect(address, LASTING).await;
    device.subscribe("event", 1, &[]).await;
    sender.publish("event", "before", false).await;
    let before = device.receive().await;
    device.subscribe("state", 1, &[0x0b, 7]).await;
    let old = device.receive().await;
    assert_eq!(old.line, "state old 1 retained");
    sender.publish("state", "new", true).await;
    let new = device.receive().await;
    device.leave().await;
    sender.leave().await;

    let (limits, retention) = (GatewayLimits::default(), Retention::default());
    let node = Node::start_in(node.stop().await, limits, retention).await;
    let address = serve_mqtt(&node).await;
    expect_again(address, &[before, old, new]).await.leave().await;
    Device::connect(address, LASTING).await.expect_nothing().await;
}

#[tokio::test]
async fn a_retained_message_with_qos_2_is_completed_after_its_subscription_has_ended() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    sender.send(&sender.message(5, 1, "a", &[], "1")).await;
    assert_eq!(sender.acknowledgement(0x50, 1).await, 0);
    let mut device = Device::connect(address, LASTING).await;
    device.subscribe("a", 2, &[]).await;
    let packet_id = device.receive().await.packet_id;
    device.send(&packet(0xa2, &[&[0, 3, 0], &text("a")])).await;
    device.acknowledgement(0xb0, 3).await;
    device.leave().await;

    let mut device = Device::connect(address, LASTING).await;
    let again = device.receive().await;
    assert_eq!((&*again.line, again.packet_id), ("a 1 2 retained again", packet_id));
    device.answer(0x50, packet_id).await;
    device.acknowledgement(0x62, packet_id).await;
    device.answer(0x70, packet_id).await;
    device.leave().await;
    Device::connect(address, LASTING).await.expect_nothing().await;
}

#[tokio::test]
async fn a_retained_message_is_not_resent_without_the_permission_to_read_it() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let apply =
        async |script| soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    apply("add principal \"ann\" \"pw\" [\"CLIENT\"]").await;
    let mut sender = Device::connect(address, FIVE).await;
    for name in ["a/closed", "a/open"] {
        sender.publish(name, "1", true).await;
    }
    let ann = Login { user: "ann", password: "pw", ..LASTING };
    let mut device = Device::connect(address, ann).await;
    device.subscribe("a/#", 1, &[]).await;
    for line in ["a/closed 1 1 retained", "a/open 1 1 retained"] {
        assert_eq!(device.receive().await.line, line);
    }
    device.leave().await;
    apply("set \"CLIENT\" path \"a/closed\" permissions []").await;
    let again = Device::connect(address, ann).await.receive().await;
    assert_eq!(again.line, "a/open 1 1 retained again");
}

#[tokio::test]
async fn a_replaced_shared_subscription_keeps_its_messages_and_their_options() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    let mut member = Device::connect(address, LASTING).await;
    member.subscribe(GROUP, 1, &[0x0b, 7]).await;
    sender.publish("jobs", "1", false).await;
    let first = member.receive().await;
    assert_eq!(member.subscribe(GROUP, 0, &[]).await, 0);
    sender.publish("jobs", "2", false).await;
    assert_eq!(member.receive().await.line, "jobs 2 0");
    member.leave().await;

    let mut member = expect_again(address, &[first]).await;
    sender.publish("jobs", "3", false).await;
    assert_eq!(member.receive().await.line, "jobs 3 0");
}

#[tokio::test]
async fn another_member_gets_the_messages_of_a_replaced_shared_subscription() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    let mut member = Device::connect(address, FIVE).await;
    member.subscribe(GROUP, 1, &[]).await;
    sender.publish("jobs", "1", false).await;
    assert_eq!(member.receive().await.line, "jobs 1 1");
    assert_eq!(member.subscribe(GROUP, 0, &[]).await, 0);
    let mut other = Device::connect(address, FIVE).await;
    other.subscribe(GROUP, 1, &[]).await;
    member.leave().await;
    assert_eq!(other.receive().await.line, "jobs 1 1");
}
