//! What one client of MQTT can make a node keep.

use std::time::Duration;

use quorate::client::ScriptOptions;
use quorate::clock::Clock;
use quorate::config::settings::{LimitSettings, MissingTopic, MqttSettings};
use quorate::domain::topic::path::TopicPath;
use quorate::domain::topic::specification::TopicType;
use quorate::gateway::GatewayLimits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::device::{Device, FIVE, Login, THREE, packet, serve_mqtt, text};
use crate::fronts::web_socket::full_node;
use crate::harness::{Counter, Node, soon};
use crate::unread::budget::{limits_for_readers, stall_until_within};

#[tokio::test]
async fn packets_are_refused_by_their_announced_length() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut unknown = TcpStream::connect(address).await.unwrap();
    unknown.write_all(b"\x10\x80\x80\x08").await.unwrap();
    let closed = tokio::time::timeout(Duration::from_secs(3), unknown.read(&mut [0])).await;
    assert_eq!(closed.unwrap().unwrap(), 0);
    let mut device = Device::connect(address, FIVE).await;
    assert_eq!(device.publish("a", &"x".repeat(1 << 20), true).await, 0);
    assert_eq!(device.publish("a", &"x".repeat((1 << 20) + 1), true).await, 0x97);
    device.send(b"\x30\x80\x80\x44").await;
    assert_eq!(device.disconnected().await, 0x95);
}

#[tokio::test]
async fn aliases_and_unreleased_messages_are_limited() {
    let mqtt = MqttSettings { receive_maximum: 64, ..Default::default() };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, FIVE).await;
    device.subscribe("a", 0, &[]).await;
    for name in ["a", ""] {
        device.send(&device.message(0, 0, name, &[0x23, 0, 16], "1")).await;
        let message = device.receive().await;
        assert_eq!((&*message.line, &*message.properties), ("a 1 0", &[][..]));
    }
    device.send(&device.message(0, 0, "a", &[0x23, 0, 17], "1")).await;
    assert_eq!(device.disconnected().await, 0x94);

    let mut device = Device::connect(address, FIVE).await;
    for packet_id in 1..=65 {
        device.send(&device.message(4, packet_id, "a", &[], "1")).await;
    }
    for packet_id in 1..=64 {
        assert_eq!(device.acknowledgement(0x50, packet_id).await, 0);
    }
    assert_eq!(device.disconnected().await, 0x93);
}

#[tokio::test]
async fn a_client_that_reads_no_answers_is_not_read() {
    let node = Node::start().await;
    let mut device = Device::connect(serve_mqtt(&node).await, FIVE).await;
    let pings = b"\xc0\0".repeat(32 * 1024);
    let mut sent = 0;
    while tokio::time::timeout(Duration::from_secs(5), device.stream.write_all(&pings))
        .await
        .is_ok()
    {
        sent += pings.len();
        assert!(sent < 64 << 20, "the node keeps an answer to each ping");
    }
    assert_eq!(device.next().await, Some((0xd0, Vec::new())));
}

#[tokio::test]
async fn retained_messages_wait_for_a_limited_time() {
    let bulk_timeout = Duration::from_millis(300);
    let node = Node::start_with(GatewayLimits { bulk_timeout, ..GatewayLimits::default() }).await;
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, Login { properties: &[0x21, 0, 1], ..FIVE }).await;
    for name in ["a", "b"] {
        device.publish(name, "1", true).await;
    }
    device.subscribe("#", 1, &[]).await;
    assert_eq!(device.receive().await.line, "a 1 1 retained");
    assert_eq!(soon(device.disconnected()).await, 0x97);
}

#[tokio::test]
async fn retained_messages_continue_on_a_newer_state_when_memory_is_short() {
    let node = Node::start_with(limits_for_readers(1 << 20, 0)).await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    for name in ["a", "b", "c", "d"] {
        sender.publish(&format!("t/{name}"), "1", true).await;
    }
    let mut rewrite = async |filler: &str| {
        for number in 0..4 {
            sender.publish(&format!("large/{number}"), &filler.repeat(500_000), true).await;
        }
    };
    rewrite("x").await;
    let mut device = Device::connect(address, Login { properties: &[0x21, 0, 1], ..FIVE }).await;
    device.subscribe("t/#", 1, &[]).await;
    let mut message = device.receive().await;
    assert_eq!(message.line, "t/a 1 1 retained");
    rewrite("y").await;
    sender.publish("t/c", "2", true).await;
    stall_until_within(&node, 1 << 20).await;
    for expected in ["t/b 1 1 retained", "t/d 1 1 retained", "t/c 2 1"] {
        device.answer(0x40, message.packet_id).await;
        message = device.receive().await;
        assert_eq!(message.line, expected);
    }
}

#[tokio::test]
async fn a_client_that_is_behind_has_a_limited_number_of_changes_ahead() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, Login { properties: &[0x21, 0, 1], ..FIVE }).await;
    let mut sender = Device::connect(address, FIVE).await;
    device.subscribe("a", 1, &[]).await;
    for payload in ["1", "2"] {
        sender.publish("a", payload, false).await;
    }
    let first = device.receive().await;
    let filters = [text("b"), vec![0x20]].concat().repeat(1_024);
    for _ in 0..3 {
        device.send(&packet(0x82, &[&[0, 9, 0], &filters])).await;
        assert_eq!(device.next().await.unwrap().0, 0x90);
    }
    device.send(&packet(0x40, &[&first.packet_id.to_be_bytes()])).await;
    // The second message may have left the journal before.
    let (mut kind, mut body) = device.next().await.unwrap();
    if kind == 0x32 {
        device.send(&packet(0x40, &[&body[3..5]])).await;
        (kind, body) = device.next().await.unwrap();
    }
    assert_eq!((kind, body[0]), (0xe0, 0x97));
}

#[tokio::test]
async fn settings_decide_on_missing_topics_their_type_and_the_window() {
    for (missing_topic, reason) in
        [(MissingTopic::Pass, 0), (MissingTopic::Create, 0), (MissingTopic::Refuse, 0x90)]
    {
        let topic_type = Some(TopicType::Int64);
        let mqtt =
            MqttSettings { missing_topic, topic_type, receive_maximum: 1, ..Default::default() };
        let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
        let mut device = Device::connect(serve_mqtt(&node).await, FIVE).await;
        assert_eq!(device.publish("a", "1", false).await, reason);
        let view = node.replication.view();
        let added = view.topic_at(&TopicPath::parse("a").unwrap()).map(|it| it.topic_type());
        assert_eq!(added, topic_type.filter(|_| missing_topic == MissingTopic::Create));
        assert_eq!(device.publish("b", "one", true).await, 0x99);
        for packet_id in 1..=2 {
            device.send(&device.message(5, packet_id, "b", &[], "1")).await;
        }
        assert_eq!(device.acknowledgement(0x50, 1).await, 0);
        assert_eq!(device.disconnected().await, 0x93);
    }
}

#[tokio::test]
async fn the_rate_for_all_protocols_delays_messages() {
    let limits = LimitSettings { publish_rate_max: Some(10), ..Default::default() };
    let node = Node::start_with(limits.into()).await;
    let mut device = Device::connect(serve_mqtt(&node).await, FIVE).await;
    let began = Clock::system().now();
    for _ in 0..22 {
        assert_eq!(device.publish("a", "1", false).await, 0);
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn connecting_for_each_message_does_not_evade_the_rate() {
    let mqtt = MqttSettings { publish_rate_max: Some(1), ..Default::default() };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let (address, began) = (serve_mqtt(&node).await, Clock::system().now());
    for _ in 0..3 {
        let mut device = Device::connect(address, FIVE).await;
        assert_eq!(device.publish("a", "1", false).await, 0);
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn the_clients_of_a_principal_share_its_rate_and_wait() {
    let mqtt = MqttSettings { publish_rate_max: Some(20), ..Default::default() };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let (address, client) = (serve_mqtt(&node).await, node.client().await);
    let script = r#"add principal "other" "secret" ["TOPIC_CONTROL"]"#;
    soon(client.change_security(script, ScriptOptions::default())).await.unwrap();
    let mut other = Device::connect(address, Login { user: "other", ..FIVE }).await;
    let waits = Counter::of("quorate_mqtt_rate_limited_total", "");
    let (mut devices, began) = (Vec::new(), Clock::system().now());
    for _ in 0..8 {
        // The wait is longer than its Keep Alive.
        let mut device = Device::connect(address, Login { keep_alive_s: 2, ..THREE }).await;
        let messages = (1..=20).flat_map(|id| device.message(4, id, "a", &[], "1"));
        device.send(&messages.collect::<Vec<_>>()).await;
        devices.push(device);
    }
    // With a shared limit each would wait for 0.4 s.
    let since = Clock::system().now();
    for _ in 0..15 {
        assert_eq!(other.publish("b", "1", false).await, 0);
    }
    assert!(since.elapsed() < Duration::from_secs(5));
    for device in &mut devices {
        for id in 1..=20 {
            assert_eq!(device.acknowledgement(0x50, id).await, 0);
        }
    }
    assert!(began.elapsed() > Duration::from_millis(6_500));
    waits.rises_by(50.0).await;
}

#[tokio::test]
async fn the_topics_of_a_principal_are_limited_until_some_are_removed() {
    let mqtt = MqttSettings { topics_max: 2, ..Default::default() };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let (address, client) = (serve_mqtt(&node).await, node.client().await);
    let mut device = Device::connect(address, Login { will: Some(("a", true)), ..FIVE }).await;
    assert_eq!(device.publish("b", "1", true).await, 0);
    device.send(&device.message(3, 1, "c", &[], "1")).await;
    let (_, answer) = device.next().await.unwrap();
    assert_eq!(answer[2], 0x97);
    assert!(String::from_utf8_lossy(&answer).contains("mqtt.topics_max = 2"));
    assert_eq!(
        Device::try_connect(address, Login { will: Some(("c", true)), ..FIVE }).await.1,
        0x97
    );
    assert_eq!(device.publish("c", "1", false).await, 0);
    // The will keeps its topic.
    for (name, payload, reason) in
        [("b", "2", 0), ("a", "", 0), ("c", "1", 0x97), ("b", "", 0), ("c", "1", 0)]
    {
        assert_eq!(device.publish(name, payload, true).await, reason, "{name} {payload}");
    }
    soon(client.add_topic("native", TopicType::String)).await.unwrap();
    soon(client.remove(">c")).await.unwrap();
    assert_eq!(device.publish("d", "1", true).await, 0);
}

#[tokio::test]
async fn a_connect_over_the_limit_of_topics_leaves_the_former_will() {
    let mqtt = MqttSettings { topics_max: 1, ..Default::default() };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("#", 0, &[]).await;
    let with_will =
        |name| Login { client_id: "pump", is_clean: false, will: Some((name, true)), ..THREE };
    let mut first = Device::connect(address, with_will("a")).await;
    assert_eq!(Device::try_connect(address, with_will("b")).await.1, 3);
    first.expect_nothing().await;
    drop(first);
    assert_eq!(watcher.receive().await.line, "a gone 0");
    watcher.expect_nothing().await;
}

#[tokio::test]
async fn the_sessions_of_a_principal_share_a_limit_of_leading_wildcards() {
    let mqtt = MqttSettings { leading_wildcards_max: 2, ..Default::default() };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let (address, client) = (serve_mqtt(&node).await, node.client().await);
    let script = r#"add principal "other" "secret" ["TOPIC_CONTROL"]"#;
    soon(client.change_security(script, ScriptOptions::default())).await.unwrap();
    let mut first = Device::connect(address, Login { client_id: "first", ..FIVE }).await;
    let mut second = Device::connect(address, FIVE).await;
    for filter in ["#", "+/a", "#", "a/#", "/+", "$none/#", "spBv1.0/#", "a (b)|*/+"] {
        assert_eq!(first.subscribe(filter, 0, &[]).await, 0, "{filter}");
    }
    for filter in ["#", "+", "$share/g/+/b"] {
        second.send(&packet(0x82, &[&[0, 9, 0], &text(filter), &[0]])).await;
        let (_, answer) = second.next().await.unwrap();
        assert_eq!(answer.last(), Some(&0x97));
        assert!(String::from_utf8_lossy(&answer).contains("mqtt.leading_wildcards_max = 2"));
    }
    let mut other = Device::connect(address, Login { user: "other", ..FIVE }).await;
    assert_eq!(other.subscribe("#", 0, &[]).await, 0);
    first.send(&packet(0xa2, &[&[0, 9, 0], &text("#")])).await;
    first.next().await.unwrap();
    assert_eq!(
        (second.subscribe("#", 0, &[]).await, second.subscribe("+", 0, &[]).await),
        (0, 0x97)
    );
    let _ends_the_first = Device::connect(address, Login { client_id: "first", ..FIVE }).await;
    assert_eq!(second.subscribe("+", 0, &[]).await, 0);
}

#[tokio::test]
async fn many_retained_messages_wait_for_the_rate_of_their_principal() {
    let mqtt = MqttSettings { retained_rate_max: 256, ..Default::default() };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let address = serve_mqtt(&node).await;
    let [mut sender, mut device] =
        [Device::connect(address, FIVE).await, Device::connect(address, FIVE).await];
    let names: Vec<_> = (0..800).map(|number| format!("a/{number:03}")).collect();
    let messages = names.iter().flat_map(|name| sender.message(1, 0, name, &[], "1"));
    sender.send(&messages.collect::<Vec<_>>()).await;
    sender.expect_nothing().await;
    let began = Clock::system().now();
    device.subscribe("#", 0, &[]).await;
    assert_eq!(sender.publish("later", "2", false).await, 0);
    for name in names {
        assert_eq!(device.receive().await.line, format!("{name} 1 0 retained"));
    }
    assert_eq!(device.receive().await.line, "later 2 0");
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn a_client_that_repeats_violations_waits_and_others_at_its_address_do_not() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("a", 0, &[]).await;
    let login = Login { client_id: "pump", will: Some(("a", false)), ..FIVE };
    let mut device = Device::connect(address, login).await;
    // Those that have closed their side do not wait.
    let began = Clock::system().now();
    for _ in 0..30 {
        let mut unknown = TcpStream::connect(address).await.unwrap();
        unknown.write_all(b"\0\0").await.unwrap();
        unknown.shutdown().await.unwrap();
        assert_eq!(soon(unknown.read(&mut [0])).await.unwrap(), 0);
    }
    assert!(began.elapsed() < Duration::from_secs(9));

    let mut unknown = TcpStream::connect(address).await.unwrap();
    unknown.write_all(b"\0\0").await.unwrap();
    device.send(b"\0\0").await;
    assert_eq!(watcher.receive().await.line, "a gone 0");
    let mut successor = Device::connect(address, login).await;
    for stream in [&unknown, &device.stream] {
        assert!(stream.try_read(&mut [0]).is_err(), "the node has answered or closed");
    }
    assert_eq!(device.disconnected().await, 0x81);
    assert_eq!(soon(unknown.read(&mut [0])).await.unwrap(), 0);
    assert_eq!(successor.publish("b", "1", false).await, 0);
    watcher.expect_nothing().await;
}

#[tokio::test]
async fn a_full_cluster_refuses_new_retained_messages_and_delivers_all_others() {
    let node = full_node().await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    assert_eq!(watcher.subscribe("new/#", 0, &[]).await, 0);
    let mut five = Device::connect(address, FIVE).await;
    assert_eq!(five.publish("new/a", "refused", true).await, 0x97);
    assert_eq!(five.publish("filler/0", &"x".repeat(5_000), true).await, 0x97);
    five.send(&five.message(4 | 1, 1, "new/a", &[], "refused")).await;
    assert_eq!(five.acknowledgement(0x50, 1).await, 0x97);
    // Version 3.1.1 has no reason codes.
    for qos in [2, 4] {
        let mut three = Device::connect(address, THREE).await;
        three.send(&three.message(qos | 1, 1, "new/a", &[], "refused")).await;
        assert_eq!(three.next().await, None);
    }
    for login in [FIVE, THREE] {
        let mut device = Device::connect(address, login).await;
        device.send(&device.message(1, 0, "new/a", &[], "dropped")).await;
        device.send(&device.message(0, 0, "new/b", &[], "0")).await;
        assert_eq!(device.publish("new/b", "1", false).await, 0);
        device.send(&device.message(4, 1, "new/b", &[], "2")).await;
        assert_eq!(device.acknowledgement(0x50, 1).await, 0);
        for line in ["new/b 0 0", "new/b 1 0", "new/b 2 0"] {
            assert_eq!(watcher.receive().await.line, line);
        }
    }
    soon(node.client().await.remove("?filler//")).await.unwrap();
    assert_eq!(five.publish("new/a", "kept", true).await, 0);
    assert_eq!(watcher.receive().await.line, "new/a kept 0");
}

#[tokio::test]
async fn a_will_that_a_full_cluster_refuses_takes_nothing_from_the_connected_device() {
    let node = full_node().await;
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, Login { client_id: "pump", ..THREE }).await;
    let fields = ["pump", "will", &"x".repeat(60_000), "admin", "secret"].map(text).concat();
    let mut other = TcpStream::connect(address).await.unwrap();
    other.write_all(&packet(0x10, &[&text("MQTT"), &[4, 0xc6, 0, 0], &fields])).await.unwrap();
    assert_eq!(soon(other.read_u32()).await.unwrap().to_be_bytes(), [0x20, 2, 0, 3]);
    device.expect_nothing().await;
}

#[tokio::test]
async fn a_full_cluster_admits_devices_with_wills_and_delivers_the_wills() {
    let node = full_node().await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("will", 0, &[]).await;
    for (login, retain) in [(FIVE, false), (FIVE, true), (THREE, true)] {
        drop(Device::connect(address, Login { will: Some(("will", retain)), ..login }).await);
        assert_eq!(watcher.receive().await.line, "will gone 0");
    }
    assert!(node.replication.view().topic_at(&TopicPath::parse("will").unwrap()).is_none());
}
