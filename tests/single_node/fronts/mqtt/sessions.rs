//! Sessions that outlast their connections, and shared subscriptions.

use std::time::Duration;

use quorate::client::{ConnectionState, Credentials, ScriptOptions};

use super::device::{Device, FIVE, Login, THREE, packet, serve_mqtt, text};
use crate::harness::{Node, soon};

/// Its session stays for a minute.
const LASTING: Login<'static> =
    Login { client_id: "pump", is_clean: false, properties: &[0x11, 0, 0, 0, 60], ..FIVE };

#[tokio::test]
async fn a_session_gets_what_it_has_missed_and_what_it_has_not_acknowledged() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    for login in [LASTING, Login { client_id: "old", is_clean: false, ..THREE }] {
        let mut device = Device::connect(address, login).await;
        assert!(!device.is_present);
        device.subscribe("a/#", 1, &[]).await;
        sender.publish("b", "before its subscription", false).await;
        for payload in ["1", "2"] {
            sender.publish("a", payload, false).await;
        }
        let [first, second] = [device.receive().await, device.receive().await];
        device.answer(0x40, second.packet_id).await;
        device.subscribe("b", 1, &[]).await;
        device.leave().await;
        sender.send(&sender.message(0, 0, "a", &[], "does not wait")).await;
        sender.publish("b", "3", false).await;

        let mut device = Device::connect(address, login).await;
        assert!(device.is_present);
        for (line, former) in [("a 1 1 again", Some(first)), ("b 3 1", None)] {
            let message = device.receive().await;
            assert_eq!(message.line, line);
            assert!(former.is_none_or(|former| former.packet_id == message.packet_id));
            device.answer(0x40, message.packet_id).await;
        }
        drop(device);
        let mut device = Device::connect(address, login).await;
        device.expect_nothing().await;
        let mut clean = Device::connect(address, Login { is_clean: true, ..login }).await;
        sender.publish("a", "4", false).await;
        clean.expect_nothing().await;
        assert!(device.is_present && !clean.is_present);
    }
}

#[tokio::test]
async fn each_step_of_qos_2_continues_on_a_connection_that_takes_the_session_over() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut first = Device::connect(address, LASTING).await;
    first.subscribe("a", 2, &[]).await;
    let publisher = Login { client_id: "sender", ..LASTING };
    let mut sender = Device::connect(address, publisher).await;
    for (packet_id, payload) in [(1, "1"), (2, "2")] {
        sender.send(&sender.message(4, packet_id, "a", &[], payload)).await;
        assert_eq!(sender.acknowledgement(0x50, packet_id).await, 0);
    }
    let [one, two] = [first.receive().await, first.receive().await];
    first.answer(0x50, one.packet_id).await;
    first.acknowledgement(0x62, one.packet_id).await;

    let mut again = Device::connect(address, publisher).await;
    again.send(&again.message(4 | 8, 2, "a", &[], "2")).await;
    assert_eq!(again.acknowledgement(0x50, 2).await, 0);
    again.answer(0x62, 1).await;
    assert_eq!(again.acknowledgement(0x70, 1).await, 0);
    let mut second = Device::connect(address, LASTING).await;
    assert_eq!([first.disconnected().await, sender.disconnected().await], [0x8e; 2]);
    second.acknowledgement(0x62, one.packet_id).await;
    let copy = second.receive().await;
    assert_eq!((&*copy.line, copy.packet_id), ("a 2 2 again", two.packet_id));
    again.send(&again.message(4, 1, "a", &[], "3")).await;
    assert_eq!(second.receive().await.line, "a 3 2");
}

#[tokio::test]
async fn retained_messages_that_were_not_acknowledged_come_again() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    Device::connect(address, FIVE).await.publish("a", "1", true).await;
    let mut device = Device::connect(address, LASTING).await;
    device.subscribe("a", 1, &[0x0b, 7]).await;
    device.receive().await;
    device.leave().await;
    let mut device = Device::connect(address, LASTING).await;
    let message = device.receive().await;
    assert_eq!((&*message.line, &*message.properties), ("a 1 1 retained again", &[0x0b, 7][..]));
    device.answer(0x40, message.packet_id).await;
    device.leave().await;
    Device::connect(address, LASTING).await.expect_nothing().await;
}

#[tokio::test]
async fn the_expiry_interval_of_the_last_packet_counts() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, LASTING).await;
    device.send(&packet(0xe0, &[&[4, 5, 0x11, 0, 0, 0, 0]])).await;
    assert_eq!(device.next().await, None);
    let mut present = Vec::new();
    for login in [LASTING, Login { properties: &[], ..LASTING }, LASTING] {
        let device = Device::connect(address, login).await;
        present.push(device.is_present);
        device.leave().await;
    }
    assert_eq!(present, [false, true, false]);
}

#[tokio::test]
async fn the_will_of_a_connection_that_is_taken_over_comes_before_all_of_the_next_one() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("state", 0, &[]).await;
    for is_clean in [false, true] {
        let login = Login { will: Some(("state", true)), is_clean, ..LASTING };
        let _silent = Device::connect(address, login).await;
        let mut next = Device::connect(address, login).await;
        next.publish("state", "back", true).await;
        next.leave().await;
        assert_eq!(
            [watcher.receive().await.line, watcher.receive().await.line],
            ["state gone 0", "state back 0"]
        );
    }
    watcher.expect_nothing().await;
}

#[tokio::test]
async fn a_session_that_continues_has_the_permissions_of_now() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let apply =
        async |script| soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    apply("add principal \"ann\" \"pw\" [\"CLIENT\"]").await;
    let ann = Login { user: "ann", password: "pw", ..LASTING };
    let mut device = Device::connect(address, ann).await;
    device.subscribe("#", 1, &[]).await;
    device.leave().await;
    let mut sender = Device::connect(address, FIVE).await;
    for name in ["secret", "open"] {
        sender.publish(name, "1", false).await;
    }
    apply("set \"CLIENT\" path \"secret\" permissions []").await;
    // Another principal with the same client identifier gets a separate session.
    Device::connect(address, LASTING).await.leave().await;
    assert_eq!(Device::connect(address, ann).await.receive().await.line, "open 1 1");
}

#[tokio::test]
async fn a_shared_message_goes_to_one_member_and_waits_if_none_is_connected() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    sender.publish("jobs/0", "retained", true).await;
    let mut members =
        [Device::connect(address, LASTING).await, Device::connect(address, THREE).await];
    for member in &mut members {
        assert_eq!(member.subscribe("$share/g/jobs/+", 1, &[]).await, 1);
        member.subscribe("end", 0, &[]).await;
    }
    for number in 0..60 {
        sender.publish("jobs/1", &format!("{number:02}"), false).await;
    }
    sender.publish("end", "", false).await;
    let mut all = Vec::new();
    for mut member in members {
        let before = all.len();
        while let Some(message) = Some(member.receive().await).filter(|it| it.packet_id > 0) {
            member.answer(0x40, message.packet_id).await;
            all.push(message.line);
        }
        assert!(all.len() - before >= 10, "{all:?}");
        if before > 0 {
            member.send(&packet(0xa2, &[&[0, 3], &text("$share/g/jobs/+")])).await;
            member.acknowledgement(0xb0, 3).await;
        }
        member.leave().await;
    }
    all.sort();
    assert_eq!(all, (0..60).map(|number| format!("jobs/1 {number:02} 1")).collect::<Vec<_>>());
    sender.publish("jobs/2", "later", false).await;
    assert_eq!(Device::connect(address, LASTING).await.receive().await.line, "jobs/2 later 1");
}

#[tokio::test]
async fn a_principal_that_is_added_again_inherits_no_session_message_will_or_token() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let apply = async |script: &str| {
        soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    };
    apply("set roles for named sessions [\"TOPIC_CONTROL\"]\nadd principal \"ann\" \"secret\"")
        .await;
    let token = soon(admin.add_token("ann", Duration::from_secs(600))).await.unwrap();
    let native = node.client_with(|config| config.password("ann", "secret")).await;
    let mut watcher = Device::connect(address, FIVE).await;
    watcher.subscribe("will", 1, &[]).await;
    let login = Login { user: "ann", ..LASTING };
    let mut absent = Device::connect(address, login).await;
    absent.subscribe("private", 1, &[]).await;
    absent.leave().await;
    let with_will = Login { client_id: "valve", will: Some(("will", false)), ..login };
    let mut present = Device::connect(address, with_will).await;
    assert_eq!(watcher.publish("private", "for the predecessor", false).await, 0);

    apply("remove principal \"ann\"").await;
    assert_eq!(present.disconnected().await, 0x98);
    assert_eq!(watcher.receive().await.line, "will gone 0");
    apply("add principal \"ann\" \"another\"").await;
    let has_ended = |state: &ConnectionState| matches!(state, ConnectionState::Ended(_));
    soon(native.states().wait_for(has_ended)).await.unwrap();
    for login in [login, Login { will: None, ..with_will }] {
        let mut successor = Device::connect(address, Login { password: "another", ..login }).await;
        assert!(!successor.is_present);
        successor.expect_nothing().await;
    }
    watcher.expect_nothing().await;
    let by_token = node.try_client(|mut config| {
        config.credentials = Credentials::Token(token.token);
        config
    });
    assert!(by_token.await.is_err());
}
