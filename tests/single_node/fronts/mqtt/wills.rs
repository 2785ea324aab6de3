//! Wills and payloads, and the topics that they add.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::client::ScriptOptions;
use quorate::domain::topic::specification::TopicType;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::device::{Device, FIVE, Login, THREE, packet, serve_mqtt, text};
use crate::fronts::web_rest::{ADMIN, Web};
use crate::harness::{Node, path, soon};

/// A Message Expiry Interval of one second.
const EXPIRES_SOON: [u8; 5] = [0x02, 0, 0, 0, 1];

/// Retains a message with these properties.
async fn retain(device: &mut Device, name: &str, properties: &[u8], payload: &str) {
    device.send(&device.message(3, 1, name, properties, payload)).await;
    assert_eq!(device.acknowledgement(0x40, 1).await, 0);
}

fn json_type() -> Vec<u8> {
    [&[0x03][..], &text("application/json")].concat()
}

async fn until_removed(node: &Node, name: &str) {
    soon(async {
        while node.replication.view().topic_at(&path(name)).is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

/// Connects with a retained will that expires after a minute, and drops the connection.
async fn leave_expiring_will(address: SocketAddr, name: &str) {
    let will = [&[5, 0x02, 0, 0, 0, 60][..], &text(name), &text("gone")].concat();
    let login = [text("admin"), text("secret")].concat();
    let connect = packet(0x10, &[&text("MQTT"), &[5, 0xe6, 0, 0, 0], &text(""), &will, &login]);
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream.write_all(&connect).await.unwrap();
    let mut answer = [0; 4];
    soon(stream.read_exact(&mut answer)).await.unwrap();
    assert_eq!((answer[0], answer[3]), (0x20, 0));
}

#[tokio::test]
async fn a_topic_that_a_message_has_added_takes_any_payload_and_keeps_its_type() {
    let node = Node::start().await;
    let (address, web) = (serve_mqtt(&node).await, Web::of(&node).await);
    let mut sender = Device::connect(address, FIVE).await;
    retain(&mut sender, "state", &json_type(), "{}").await;
    let mut watcher = Device::connect(address, THREE).await;
    watcher.subscribe("state", 0, &[]).await;
    assert_eq!(watcher.receive().await.line, "state {} 0 retained");

    let mut device = Device::connect(address, Login { will: Some(("state", true)), ..THREE }).await;
    device.send(&packet(0x30, &[&text("state"), b"\xff\0"])).await;
    assert_eq!(watcher.next().await, Some((0x30, [&text("state")[..], b"\xff\0"].concat())));
    assert_eq!(device.publish("state", "online", true).await, 0);
    assert_eq!(watcher.receive().await.line, "state online 0");
    let answer = web.ask_with("GET /v1/topics/state", &[ADMIN], "").await;
    assert_eq!((answer.header("content-type"), &*answer.body), ("application/json", "\"online\""));
    drop(device);
    assert_eq!(watcher.receive().await.line, "state gone 0");
    watcher.subscribe("state", 0, &[]).await;
    assert_eq!(watcher.receive().await.line, "state gone 0 retained");

    let client = node.client().await;
    soon(client.add_topic("chosen", TopicType::Json)).await.unwrap();
    assert_eq!(sender.publish("chosen", "online", true).await, 0x99);
}

#[tokio::test]
async fn an_absent_session_receives_the_payloads_that_a_topic_has_wrapped() {
    let node = Node::start_behind_with(Default::default()).await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    retain(&mut sender, "state", &json_type(), "{}").await;
    let lasting = Login { client_id: "display", is_clean: false, ..THREE };
    let mut display = Device::connect(address, lasting).await;
    display.subscribe("state", 1, &[]).await;
    let first = display.receive().await;
    display.answer(0x40, first.packet_id).await;
    display.leave().await;
    let payloads = ["online".to_owned(), "long ".repeat(1_000)];
    for payload in &payloads {
        assert_eq!(sender.publish("state", payload, false).await, 0);
    }
    assert_eq!(sender.publish("other", "x", false).await, 0);
    let mut display = Device::connect(address, lasting).await;
    for payload in &payloads {
        let line = display.receive().await.line;
        assert!(line.starts_with(&format!("state {payload} 1")), "{line}");
    }
}

#[tokio::test]
async fn a_will_is_published_although_its_topic_has_become_json() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("state", 0, &[]).await;
    let mut device = Device::connect(address, Login { will: Some(("state", false)), ..FIVE }).await;
    retain(&mut device, "state", &json_type(), "{}").await;
    drop(device);
    for expected in ["state {} 0", "state gone 0"] {
        assert_eq!(watcher.receive().await.line, expected);
    }
}

#[tokio::test]
async fn no_local_withholds_the_will_of_the_session_itself() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("state", 0, &[]).await;
    let properties: &[u8] = &[0x11, 0, 0, 1, 0];
    let lasting = Login { client_id: "pump", is_clean: false, properties, ..FIVE };
    let will = [&[0][..], &text("state"), &text("gone")].concat();
    let login = [text("admin"), text("secret")].concat();
    // The will has QoS 1, so that it would be kept for the session.
    let head = [&text("MQTT")[..], &[5, 0xcc, 0, 0, 5], properties].concat();
    let subscribe = packet(0x82, &[&[0, 9, 0], &text("state"), &[0x04 | 1]]);
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let connect = packet(0x10, &[&head, &text("pump"), &will, &login]);
    stream.write_all(&[connect, subscribe].concat()).await.unwrap();
    for expected in [0x20, 0x90] {
        let mut start = [0; 2];
        soon(stream.read_exact(&mut start)).await.unwrap();
        assert_eq!(start[0], expected);
        soon(stream.read_exact(&mut vec![0; start[1].into()])).await.unwrap();
    }
    drop(stream);
    assert_eq!(watcher.receive().await.line, "state gone 0");
    let mut sender = Device::connect(address, FIVE).await;
    assert_eq!(sender.publish("state", "next", false).await, 0);
    let mut device = Device::connect(address, lasting).await;
    assert_eq!(device.receive().await.line, "state next 1");
}

#[tokio::test]
async fn a_refused_will_takes_nothing_from_the_connected_device() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let script = "add principal \"pump\" \"secret\" [\"PUMP\"]\n\
        set \"PUMP\" path \"own\" permissions [UPDATE_TOPIC MODIFY_TOPIC]\n\
        set \"PUMP\" path \"fixed\" permissions [UPDATE_TOPIC]";
    soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    soon(admin.add_topic("own/number", TopicType::Int64)).await.unwrap();
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("#", 0, &[]).await;
    let with_will =
        |name| Login { user: "pump", client_id: "pump", will: Some((name, true)), ..FIVE };
    let mut device = Device::connect(address, with_will("own/status")).await;
    for (name, reason) in [("foreign", 0x87), ("fixed/missing", 0x87), ("own/number", 0x99)] {
        assert_eq!(Device::try_connect(address, with_will(name)).await.1, reason, "{name}");
        assert_eq!(device.publish("own/heat", "20", false).await, 0);
        assert_eq!(watcher.receive().await.line, "own/heat 20 0");
    }
}

#[tokio::test]
async fn neither_a_refused_state_of_a_bridge_nor_a_connack_that_is_too_large_takes_over() {
    const STATE: &str = "$SYS/broker/connection/site/state";
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    soon(admin.add_topic(STATE, TopicType::Int64)).await.unwrap();
    let site = Login { client_id: "site", ..FIVE };
    let mut device = Device::connect(address, site).await;
    // The second has a Maximum Packet Size of 10 bytes.
    for (login, reason) in [
        (Login { will: Some((STATE, true)), ..site }, 0x99),
        (Login { properties: &[0x27, 0, 0, 0, 10], ..site }, 0x95),
    ] {
        assert_eq!(Device::try_connect(address, login).await.1, reason);
        device.expect_nothing().await;
    }
}

#[tokio::test]
async fn a_retained_will_has_the_time_of_its_expiry() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("alarm", 0, &[]).await;
    leave_expiring_will(address, "alarm").await;
    assert_eq!(watcher.receive().await.line, "alarm gone 0");
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    watcher.subscribe("alarm", 0, &[]).await;
    let properties = watcher.receive().await.properties;
    assert!(matches!(properties[..], [0x02, 0, 0, 0, 0..=59]), "{properties:?}");
}

#[tokio::test]
async fn expired_messages_and_cancelled_wills_free_their_topics() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, Login { will: Some(("will", true)), ..FIVE }).await;
    retain(&mut device, "lasting", &[], "x").await;
    retain(&mut device, "result", &EXPIRES_SOON, "x").await;
    until_removed(&node, "result").await;
    assert!(node.replication.view().topic_at(&path("will")).is_some());
    device.leave().await;
    until_removed(&node, "will").await;
    assert!(node.replication.view().topic_at(&path("lasting")).is_some());
}

#[tokio::test]
async fn http_shows_binary_values_as_text_on_request() {
    let node = Node::start().await;
    let (address, web) = (serve_mqtt(&node).await, Web::of(&node).await);
    let mut device = Device::connect(address, THREE).await;
    device.send(&packet(0x31, &[&text("a/bytes"), b"\xff"])).await;
    assert_eq!(device.publish("a/text", "on", true).await, 0);
    for (query, content_type, texts) in [
        ("text=false", "application/octet-stream", 0),
        ("text=true", "text/plain; charset=utf-8", 1),
    ] {
        let one = web.ask_with(&format!("GET /v1/topics/a/text?{query}"), &[ADMIN], "").await;
        assert_eq!((one.header("content-type"), &*one.body), (content_type, "on"));
        let list = format!("GET /v1/topics?select=%3Fa//&values=true&{query}");
        let list = web.ask_with(&list, &[ADMIN], "").await.body;
        assert_eq!(list.matches(r#""text":"#).count(), texts, "{list}");
        assert_eq!(list.matches(r#""value":"b24=","text":"on""#).count(), texts, "{list}");
    }
}

#[tokio::test]
async fn a_will_whose_job_has_an_invalid_delay_is_refused() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    soon(admin.put_queue("jobs", quorate::client::QueueOptions::new("?jobs//"))).await.unwrap();
    for (name, delay, code) in [("jobs/a", "soon", 0x83), ("jobs/a", "5s", 0), ("other", "soon", 0)]
    {
        let property = [&[0x26][..], &text("quorate-delay"), &text(delay)].concat();
        let login = Login { will: Some((name, false)), will_properties: &property, ..FIVE };
        assert_eq!(Device::try_connect(address, login).await.1, code, "{name} {delay}");
    }
}
