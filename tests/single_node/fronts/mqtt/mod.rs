//! The port for MQTT: messages, subscriptions, wills and permissions.
#![expect(clippy::indexing_slicing, reason = "a packet that is too short fails the test")]

pub(super) mod device;
mod encryption;
mod imported_hashes;
mod limits;
mod neighbours;
mod peers;
mod promises;
mod quotas;
mod resending;
mod restart;
mod sessions;
mod templates;
mod web_socket;
mod wills;

use std::time::Duration;

use quorate::client::{Event, ScriptOptions, Value};
use quorate::domain::topic::specification::TopicType;

use self::device::{Device, FIVE, Login, THREE, packet, serve_mqtt, text};
use crate::harness::{Node, soon};

#[tokio::test]
async fn both_versions_and_native_clients_share_the_topics() {
    let node = Node::start().await;
    let (address, client) = (serve_mqtt(&node).await, node.client().await);
    soon(client.add_topic("room/heat", TopicType::Double)).await.unwrap();
    soon(client.set("room/heat", Value::Double(20.5))).await.unwrap();
    let mut events = soon(client.subscribe("?room//")).await.unwrap();
    let [mut three, mut five] =
        [Device::connect(address, THREE).await, Device::connect(address, FIVE).await];
    assert_eq!(three.subscribe("room/#", 1, &[]).await, 1);
    assert_eq!(three.receive().await.line, "room/heat 20.5 1 retained");

    let user = [&[0x26][..], &text("unit"), &text("C")].concat();
    five.send(&five.message(0, 0, "room/heat", &user, "21")).await;
    assert_eq!(three.receive().await.line, "room/heat 21.0 0");
    loop {
        if let Event::Value { initial: false, transient, headers, .. } =
            soon(events.next()).await.unwrap()
        {
            break assert_eq!((transient, headers.get("unit")), (true, Some("C")));
        }
    }
    assert_eq!(five.publish("room/heat", "warm", true).await, 0x99);
    assert_eq!(five.publish("$SYS/x", "1", true).await, 0x87);
    // Equal messages are published, and empty levels are kept.
    for _ in 0..2 {
        assert_eq!(five.publish("room//door/", "open", true).await, 0);
        assert_eq!(three.receive().await.line, "room//door/ open 1");
    }
    five.subscribe("room/+/+/+", 2, &[]).await;
    assert_eq!(five.receive().await.line, "room//door/ open 1 retained");
    // It cannot be refused in any other way.
    three.send(&three.message(2, 1, "room/heat", &[], "warm")).await;
    assert_eq!(three.next().await, None);
}

#[tokio::test]
async fn each_subscription_begins_with_the_retained_messages_that_it_asks_for() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let [mut sender, mut device] =
        [Device::connect(address, FIVE).await, Device::connect(address, FIVE).await];
    for (name, payload, retain) in
        [("a/1", "x", true), ("a/1", "y", false), ("a/2", "x", true), ("a/2", "", true)]
    {
        assert_eq!(sender.publish(name, payload, retain).await, 0);
    }
    // Retain Handling 0, 0 again, 1 for a known and for a new filter, and 2.
    for (filter, handling, has) in
        [("a/#", 0, true), ("a/#", 0, true), ("a/#", 1, false), ("a/+", 1, true), ("#", 2, false)]
    {
        device.subscribe(filter, handling << 4, &[]).await;
        if has {
            assert_eq!(device.receive().await.line, "a/1 x 0 retained");
        }
        sender.publish("a/3", "next", false).await;
        assert_eq!(device.receive().await.line, "a/3 next 0", "{filter} {handling}");
    }
}

#[tokio::test]
async fn overlapping_subscriptions_get_one_message_with_all_their_options() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let [mut sender, mut device] =
        [Device::connect(address, FIVE).await, Device::connect(address, FIVE).await];
    device.subscribe("a/b", 0x04 | 1, &[0x0b, 1]).await;
    device.subscribe("a/#", 0x08, &[0x0b, 2]).await;
    sender.publish("a/b", "1", true).await;
    let message = device.receive().await;
    assert_eq!(
        (&*message.line, &*message.properties),
        ("a/b 1 1 retained", &[0x0b, 1, 0x0b, 2][..])
    );
    // No Local, and a subscription that ends leaves the other one.
    device.send(&device.message(0, 0, "a/b", &[], "own")).await;
    assert_eq!(device.receive().await.properties, [0x0b, 2]);
    device.send(&packet(0xa2, &[&[0, 3, 0], &text("a/#"), &text("none")])).await;
    assert_eq!(device.next().await, Some((0xb0, vec![0, 3, 0, 0, 0x11])));
    assert_eq!(device.publish("a/b", "own", false).await, 0);
    sender.publish("a/c", "2", false).await;
    sender.publish("a/b", "3", true).await;
    assert_eq!(device.receive().await.line, "a/b 3 1");
    assert_eq!(
        [device.subscribe("$share/g", 0, &[]).await, device.subscribe("a#", 0, &[]).await],
        [0x8f; 2]
    );
}

#[tokio::test]
async fn qos_2_publishes_once_and_keeps_to_the_receive_maximum() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, Login { properties: &[0x21, 0, 1], ..FIVE }).await;
    device.subscribe("a", 2, &[]).await;
    let mut sender = Device::connect(address, FIVE).await;
    for payload in ["1", "2"] {
        for flags in [4, 4 | 8] {
            sender.send(&sender.message(flags, 5, "a", &[], payload)).await;
            assert_eq!(sender.acknowledgement(0x50, 5).await, 0);
        }
        sender.send(b"\x62\x02\0\x05").await;
        assert_eq!(sender.acknowledgement(0x70, 5).await, 0);
    }
    for expected in ["a 1 2", "a 2 2"] {
        let message = device.receive().await;
        assert_eq!(message.line, expected);
        device.send(&packet(0x50, &[&message.packet_id.to_be_bytes()])).await;
        assert_eq!(device.acknowledgement(0x62, message.packet_id).await, 0);
        device.send(&packet(0x70, &[&message.packet_id.to_be_bytes()])).await;
    }
    device.send(b"\xc0\0").await;
    assert_eq!(device.next().await, Some((0xd0, Vec::new())));
}

#[tokio::test]
async fn a_burst_before_a_disconnect_is_published_in_order_although_the_node_sheds_commands() {
    const COUNT: usize = 2_000;
    let node = Node::start_within(64).await;
    let address = serve_mqtt(&node).await;
    let [mut device, mut sender] =
        [Device::connect(address, THREE).await, Device::connect(address, THREE).await];
    device.subscribe("#", 0, &[]).await;
    let burst = (0..COUNT).flat_map(|number| {
        sender.message(0, 0, &format!("a/{}", number % 7), &[], &number.to_string())
    });
    sender.send(&burst.chain(*b"\xe0\0").collect::<Vec<u8>>()).await;
    drop(sender);
    for number in 0..COUNT {
        assert_eq!(device.receive().await.line, format!("a/{} {number} 0", number % 7));
    }
}

#[tokio::test]
async fn a_will_is_published_when_its_client_is_lost_or_silent() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("#", 0, &[]).await;
    let with_will = |name| Login { will: Some((name, true)), ..FIVE };
    let mut polite = Device::connect(address, with_will("polite")).await;
    polite.send(b"\xe0\0").await;
    assert_eq!(polite.next().await, None);
    drop(Device::connect(address, with_will("lost")).await);
    assert_eq!(watcher.receive().await.line, "lost gone 0");
    let mut silent =
        Device::connect(address, Login { keep_alive_s: 1, ..with_will("silent") }).await;
    assert!(
        tokio::time::timeout(Duration::from_secs(1), silent.stream.peek(&mut [0])).await.is_err()
    );
    assert_eq!(silent.disconnected().await, 0x8d);
    assert_eq!(watcher.receive().await.line, "silent gone 0");
    // These need no topic, and the first does not take the others with it.
    let mut devices = Vec::new();
    for _ in 0..3 {
        devices.push(Device::connect(address, Login { will: Some(("a", false)), ..FIVE }).await);
    }
    devices.clear();
    for _ in 0..3 {
        assert_eq!(watcher.receive().await.line, "a gone 0");
    }
}

#[tokio::test]
async fn identifiers_and_permissions_belong_to_principals() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let apply =
        async |script| soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    apply(
        "add principal \"ann\" \"pw\" [\"CLIENT\"]\nset \"CLIENT\" path \"secret\" permissions []\n\
           set \"ADMINISTRATOR\" path \"secret\" permissions [UPDATE_TOPIC MODIFY_TOPIC]",
    )
    .await;
    for (login, code) in [(FIVE, 0x86), (THREE, 4)] {
        assert_eq!(Device::try_connect(address, Login { password: "no", ..login }).await.1, code);
    }
    let pump = Login { client_id: "pump", ..FIVE };
    let mut first = Device::connect(address, pump).await;
    let mut second = Device::connect(address, pump).await;
    assert_eq!(first.disconnected().await, 0x8e);
    let ann = Login { user: "ann", password: "pw", ..FIVE };
    // The session of the other principal continues.
    let mut ann = Device::connect(address, Login { client_id: "pump", ..ann }).await;
    assert_eq!(ann.publish("a", "1", true).await, 0x87);
    assert_eq!(second.publish("secret/a", "1", true).await, 0);
    assert_eq!(
        [ann.subscribe("secret/#", 0, &[]).await, ann.subscribe("#", 0, &[]).await],
        [0x87, 0]
    );
    for name in ["secret/a", "open"] {
        assert_eq!(second.publish(name, "2", true).await, 0);
    }
    assert_eq!(ann.receive().await.line, "open 2 0");
}

#[tokio::test]
async fn a_client_that_is_behind_receives_all_that_followed_each_subscription_under_its_name_of_then()
 {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let map = async |target: &str| {
        soon(admin.put_branch_mapping("seen", &[("all", target)])).await.unwrap();
    };
    map("old").await;
    let mut device = Device::connect(address, Login { properties: &[0x21, 0, 1], ..FIVE }).await;
    let mut sender = Device::connect(address, FIVE).await;
    device.subscribe("seen/0", 1, &[]).await;
    sender.publish("old/0", "x", false).await;
    let mut message = device.receive().await;
    for number in 1..=20 {
        device.subscribe(&format!("seen/{number}"), 1, &[]).await;
        sender.publish(&format!("old/{number}"), "x", false).await;
    }
    map("new").await;
    device.subscribe("seen/21", 1, &[]).await;
    sender.publish("old/1", "unseen", false).await;
    sender.publish("new/21", "x", false).await;
    for number in 1..=21 {
        device.send(&packet(0x40, &[&message.packet_id.to_be_bytes()])).await;
        message = device.receive().await;
        assert_eq!(message.line, format!("seen/{number} x 1"));
    }
}

#[tokio::test]
async fn a_refusal_says_nothing_of_a_forbidden_topic_and_holds_for_a_second_copy() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    soon(admin.add_topic("vault/there", TopicType::Int64)).await.unwrap();
    let script = "set \"CLIENT\" path \"vault\" permissions []";
    soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    let mut device = Device::connect(address, FIVE).await;
    for (name, payload) in [("vault/there", "1"), ("vault/there", "x"), ("vault/missing", "1")] {
        let copies = [4, 4 | 8].map(|flags| device.message(flags, 5, name, &[], payload));
        device.send(&copies.concat()).await;
        let (first, body) = device.next().await.unwrap();
        let text = String::from_utf8_lossy(&body[7..]).into_owned();
        assert_eq!((first, body[2]), (0x50, 0x87));
        assert_eq!(text, format!("this needs the permission UPDATE_TOPIC at {name}"));
        // The second copy is refused too if it has come after the refusal.
        device.send(b"\x62\x02\0\x05").await;
        while let Some((0x50, body)) = device.next().await {
            assert_eq!(body.get(2), Some(&0x87));
        }
    }
}

#[tokio::test]
async fn a_message_that_is_not_retained_leaves_no_topic() {
    let node = Node::start().await;
    let (address, client) = (serve_mqtt(&node).await, node.client().await);
    let mut events = soon(client.subscribe("?reply//")).await.unwrap();
    let mut device = Device::connect(address, FIVE).await;
    assert_eq!(device.publish("reply/1", "x", false).await, 0);
    let mut seen = Vec::new();
    while seen.len() < 3 {
        match soon(events.next()).await.unwrap() {
            Event::Subscribed { .. } => seen.push("subscribed"),
            Event::Value { transient: true, .. } => seen.push("value"),
            Event::Unsubscribed { .. } => seen.push("unsubscribed"),
            _ => {}
        }
    }
    assert_eq!(seen, ["subscribed", "value", "unsubscribed"]);
}

#[tokio::test]
async fn the_figures_of_the_node_need_the_permission_to_see_its_status() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    soon(
        admin
            .change_security("add principal \"ann\" \"pw\" [\"CLIENT\"]", ScriptOptions::default()),
    )
    .await
    .unwrap();
    let mut ann = Device::connect(address, Login { user: "ann", password: "pw", ..FIVE }).await;
    let mut device = Device::connect(address, FIVE).await;
    for device in [&mut ann, &mut device] {
        device.subscribe("$SYS/broker/clients/connected", 1, &[]).await;
    }
    assert_eq!(device.receive().await.line, "$SYS/broker/clients/connected 3 0 retained");
    ann.expect_nothing().await;
}
