//! A session keeps its subscriptions and its messages, whatever happens to the log, and gets no finished message again.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::domain::id::Position;
use quorate::gateway::GatewayLimits;
use quorate::replica::Retention;

use super::device::{Device, FIVE, Login, THREE, serve_mqtt};
use crate::harness::{Counter, Node, soon};

/// Its session stays for an hour.
const LASTING: Login<'static> =
    Login { client_id: "pump", is_clean: false, properties: &[0x11, 0, 0, 14, 16], ..FIVE };
const POLL: Duration = Duration::from_millis(20);

/// A node that purges its log as soon as it can, and queues five messages for a session.
async fn start(dir: tempfile::TempDir) -> Node {
    let mut limits = GatewayLimits::default();
    limits.mqtt.queued_messages_max = 5;
    let retention = Retention { retain_bytes: 0, journal_bytes: 1 << 20, ..Retention::default() };
    Node::start_in(dir, limits, retention).await
}

/// Publishes to nobody until the node has purged all earlier messages.
async fn purge(node: &Node, sender: &mut Device) {
    let before = Position::end_of_entry(node.replication.view().applied());
    let frame = "x".repeat(500_000);
    for _ in 0..10 {
        assert_eq!(sender.publish("camera", &frame, false).await, 0);
    }
    soon(node.replication.request_snapshot(node.replication.view().applied())).await.unwrap();
    soon(async {
        while node.replication.remembers(before) {
            tokio::time::sleep(POLL).await;
        }
    })
    .await;
}

async fn leave_subscribed(address: SocketAddr, login: Login<'_>, filter: &str, qos: u8) {
    let mut device = Device::connect(address, login).await;
    assert_eq!(device.subscribe(filter, qos, &[]).await, qos);
    device.leave().await;
}

/// Receives and acknowledges these messages with QoS 1.
async fn expect(device: &mut Device, lines: &[&str]) {
    for line in lines {
        let message = device.receive().await;
        assert_eq!(message.line, *line);
        device.answer(0x40, message.packet_id).await;
    }
}

/// Completes the exchange of a message with QoS 2 while no other is on its way.
async fn complete(device: &mut Device, packet_id: u16) {
    device.answer(0x50, packet_id).await;
    device.acknowledgement(0x62, packet_id).await;
    device.answer(0x70, packet_id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn absent_sessions_keep_their_messages_through_a_purge_and_a_restart() {
    let node = start(tempfile::tempdir().unwrap()).await;
    let address = serve_mqtt(&node).await;
    let [quiet, flooded, worker] =
        ["quiet", "flooded", "worker"].map(|client_id| Login { client_id, ..LASTING });
    let old = Login { client_id: "old", is_clean: false, ..THREE };
    leave_subscribed(address, old, "+/commands", 1).await;
    leave_subscribed(address, quiet, "quiet/#", 1).await;
    leave_subscribed(address, flooded, "flood", 1).await;
    leave_subscribed(address, worker, "$share/g/jobs", 1).await;
    let mut sender = Device::connect(address, FIVE).await;
    // This session leaves with a message of QoS 2 in flight.
    let mut device = Device::connect(address, LASTING).await;
    device.subscribe("pump/#", 2, &[]).await;
    sender.send(&sender.message(4, 1, "pump/exact", &[], "1")).await;
    assert_eq!(sender.acknowledgement(0x50, 1).await, 0);
    let in_flight = device.receive().await;
    device.leave().await;
    let overflow = Counter::of("quorate_mqtt_messages_not_queued_total", "");
    sender.send(&sender.message(0, 0, "pump/commands", &[], "does not wait")).await;
    for (name, payload) in [("pump/commands", "2"), ("jobs", "3"), ("pump/commands", "4")] {
        assert_eq!(sender.publish(name, payload, false).await, 0);
    }
    for number in 0..8 {
        assert_eq!(sender.publish("flood", &number.to_string(), false).await, 0);
    }
    purge(&node, &mut sender).await;
    overflow.rises_by(3.0).await;
    sender.leave().await;

    let node = start(node.stop().await).await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    for name in ["pump/commands", "quiet/a", "flood", "jobs"] {
        assert_eq!(sender.publish(name, "last", false).await, 0);
    }
    let commands = ["pump/commands 2 1", "pump/commands 4 1", "pump/commands last 1"];
    let flood = ["flood 0 1", "flood 1 1", "flood 2 1", "flood 3 1", "flood 4 1", "flood last 1"];
    let expected: [(Login<'_>, &[&str]); 4] = [
        (old, &commands),
        (quiet, &["quiet/a last 1"]),
        (flooded, &flood),
        (worker, &["jobs 3 1", "jobs last 1"]),
    ];
    for (login, lines) in expected {
        let mut device = Device::connect(address, login).await;
        assert!(device.is_present, "{}", login.client_id);
        expect(&mut device, lines).await;
        device.leave().await;
    }
    let mut device = Device::connect(address, LASTING).await;
    let again = device.receive().await;
    assert_eq!((&*again.line, again.packet_id), ("pump/exact 1 2 again", in_flight.packet_id));
    expect(&mut device, &commands).await;
    complete(&mut device, again.packet_id).await;
    device.leave().await;
    soon(async {
        while node.replication.view().sessions().queue().bytes() > 0 {
            tokio::time::sleep(POLL).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_member_gets_the_purged_messages_of_a_session_that_ends() {
    let node = start(tempfile::tempdir().unwrap()).await;
    let address = serve_mqtt(&node).await;
    leave_subscribed(address, LASTING, "$share/g/jobs", 1).await;
    let mut sender = Device::connect(address, FIVE).await;
    assert_eq!(sender.publish("jobs", "1", false).await, 0);
    purge(&node, &mut sender).await;
    let mut other = Device::connect(address, FIVE).await;
    other.subscribe("$share/g/jobs", 1, &[]).await;
    Device::connect(address, Login { is_clean: true, ..LASTING }).await.leave().await;
    assert_eq!(other.receive().await.line, "jobs 1 1");
}

#[tokio::test]
async fn retained_messages_continue_after_the_last_completed_one() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    for number in 1..=3 {
        sender.send(&sender.message(5, number, &format!("a/{number}"), &[], "x")).await;
        assert_eq!(sender.acknowledgement(0x50, number).await, 0);
    }
    // Its Receive Maximum is 1.
    let login = Login { properties: &[0x11, 0, 0, 14, 16, 0x21, 0, 1], ..LASTING };
    for number in 1..=3 {
        let mut device = Device::connect(address, login).await;
        if number == 1 {
            device.subscribe("a/#", 2, &[]).await;
        }
        let message = device.receive().await;
        assert!(message.line.starts_with(&format!("a/{number} x 2 retained")), "{message:?}");
        complete(&mut device, message.packet_id).await;
        device.send(b"\xe0\0").await;
        // The next message may be on its way.
        while device.next().await.is_some() {}
    }
    Device::connect(address, login).await.expect_nothing().await;
}

#[tokio::test]
async fn a_takeover_asks_for_the_acknowledgements_that_wait_for_their_record() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    let mut former = Device::connect(address, LASTING).await;
    former.subscribe("a", 1, &[]).await;
    // A slow disk may need longer for the record than a takeover waits, which the standard allows.
    for _ in 0..10 {
        for _ in 0..2 {
            assert_eq!(sender.publish("a", "acknowledged", false).await, 0);
            let message = former.receive().await;
            former.answer(0x40, message.packet_id).await;
        }
        let mut next = Device::connect(address, LASTING).await;
        assert_eq!(sender.publish("a", "new", false).await, 0);
        let mut repeated = 0;
        loop {
            let message = next.receive().await;
            next.answer(0x40, message.packet_id).await;
            if message.line.starts_with("a new") && !message.line.ends_with("again") {
                break;
            }
            repeated += 1;
        }
        if repeated == 0 {
            return;
        }
        former = next;
    }
    panic!("every takeover has repeated acknowledged messages");
}

#[tokio::test]
async fn a_session_of_version_3_lasts_for_a_week() {
    let node = Node::start().await;
    let login = Login { client_id: "pump", is_clean: false, ..THREE };
    Device::connect(serve_mqtt(&node).await, login).await.leave().await;
    let view = node.replication.view();
    let session = view.sessions().of_client("pump", "admin").unwrap();
    assert_eq!(session.reconnect_timeout_ms(), 7 * 24 * 3_600_000);
}

#[tokio::test]
async fn a_message_is_resent_with_the_options_of_its_time() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    let mut device = Device::connect(address, LASTING).await;
    device.subscribe("a", 1, &[0x0b, 7]).await;
    sender.send(&sender.message(4, 1, "a", &[], "1")).await;
    assert_eq!(sender.acknowledgement(0x50, 1).await, 0);
    let first = device.receive().await;
    for qos in [2, 0] {
        assert_eq!(device.subscribe("a", qos, &[]).await, qos);
    }
    device.leave().await;

    let mut device = Device::connect(address, LASTING).await;
    let again = device.receive().await;
    assert_eq!((&*again.line, again.packet_id), ("a 1 1 again", first.packet_id));
    assert_eq!(again.properties, [0x0b, 7]);
    device.answer(0x40, again.packet_id).await;
    assert_eq!(sender.publish("a", "2", false).await, 0);
    assert_eq!(device.receive().await.line, "a 2 0");
    soon(async {
        while node.replication.view().sessions().queue_positions().next().is_some() {
            tokio::time::sleep(POLL).await;
        }
    })
    .await;
}
