//! Absent clients get what they have missed from a restarted node whose state leaves no room for a second copy.

use std::path::Path;
use std::time::Duration;

use quorate::client::{Event, Value};
use quorate::domain::id::Position;
use quorate::domain::topic::specification::TopicType;
use quorate::protocol::handshake::StartFrom;
use quorate::replica::Retention;

use super::device::{Device, FIVE, Login, serve_mqtt};
use crate::harness::{Node, soon};
use crate::unread::budget::{limits_for_readers, stall_until_within};

const STATE_BYTES: u64 = 4 << 20;
/// Its session stays for an hour.
const ABSENT: Login<'static> =
    Login { client_id: "pump", is_clean: false, properties: &[0x11, 0, 0, 14, 16], ..FIVE };
/// The topic, the payload, and whether it is retained. `valve/gone` is removed afterwards, and `valve/passing` has no topic.
const MISSED: [(&str, &str, bool); 5] = [
    ("valve/kept", "1", true),
    ("valve/gone", "2", true),
    ("valve/gone", "3", true),
    ("valve/passing", "4", false),
    ("valve/kept", "5", false),
];

async fn start(dir: tempfile::TempDir) -> Node {
    let retention = Retention { state_bytes: Some(STATE_BYTES), ..Retention::default() };
    Node::start_in(dir, limits_for_readers(STATE_BYTES / 4, STATE_BYTES), retention).await
}

/// Fills the state to 90 % of its limit, and leaves a session that is owed the messages. Returns the position before them.
async fn fill_and_miss(node: &Node) -> Position {
    let (address, writer) = (serve_mqtt(node).await, node.client().await);
    soon(async {
        while node.replication.view().configuration().state_limit().is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    for number in 0.. {
        if node.replication.view().state_bytes() >= STATE_BYTES / 10 * 9 {
            break;
        }
        let name = format!("maps/{number}");
        soon(writer.add_topic(name.as_str(), TopicType::Binary)).await.unwrap();
        soon(writer.set(name.as_str(), Value::Binary(&vec![7; 100_000]))).await.unwrap();
    }
    let mut device = Device::connect(address, ABSENT).await;
    device.subscribe("valve/#", 1, &[]).await;
    device.leave().await;
    let position = Position::end_of_entry(node.replication.view().applied());
    let mut sender = Device::connect(address, FIVE).await;
    for (name, payload, retain) in MISSED {
        assert_eq!(sender.publish(name, payload, retain).await, 0);
    }
    soon(node.replication.request_snapshot(node.replication.view().applied())).await.unwrap();
    soon(writer.remove(">valve/gone")).await.unwrap();
    assert_eq!(sender.publish("valve/last", "6", false).await, 0);
    sender.leave().await;
    soon(node.replication.request_snapshot(node.replication.view().applied())).await.unwrap();
    writer.close().await;
    position
}

/// Restarts the node after `change` was made to the folder of its outline, and checks that all messages arrive.
async fn all_arrive_after(change: impl FnOnce(&Path)) {
    let node = start(tempfile::tempdir().unwrap()).await;
    let position = fill_and_miss(&node).await;
    let dir = node.stop().await;
    change(&dir.path().join("log-outline"));
    let node = start(dir).await;
    // From here on the budget knows the size of the state.
    stall_until_within(&node, 0).await;
    let missed = MISSED.map(|(name, payload, _)| (name, payload));
    let missed = missed.into_iter().chain([("valve/last", "6")]);

    let mut device = Device::connect(serve_mqtt(&node).await, ABSENT).await;
    assert!(device.is_present);
    for (name, payload) in missed.clone() {
        let message = device.receive().await;
        assert_eq!(message.line, format!("{name} {payload} 1"));
        device.answer(0x40, message.packet_id).await;
    }

    let from = StartFrom { lineage: None, position };
    let reader = node.client_with(|config| config.from(from)).await;
    let mut events = soon(reader.subscribe("?valve/")).await.unwrap();
    for (name, payload) in missed {
        let (topic, value) = loop {
            match soon(events.next()).await.unwrap() {
                Event::Value { topic, value, .. } => break (topic, value),
                Event::Reset { reason, .. } => panic!("{reason:?}"),
                _ => {}
            }
        };
        assert_eq!((topic.path.as_str(), value.as_deref()), (name, Some(payload.as_bytes())));
    }
    assert_eq!(node.replication.applied_again(), 0, "no replayer was built for a reader");
    reader.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_delivers_what_was_missed_before_its_restart() {
    all_arrive_after(|folder| assert_eq!(std::fs::read_dir(folder).unwrap().count(), 2)).await;
}

/// As after an upgrade from a release that wrote none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_without_an_outline_makes_one_at_its_start() {
    all_arrive_after(|folder| std::fs::remove_dir_all(folder).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_replaces_a_damaged_file_of_its_outline_at_its_start() {
    all_arrive_after(|folder| {
        let files = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
        let newest = files.max().unwrap();
        let mut bytes = std::fs::read(&newest).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(newest, bytes).unwrap();
    })
    .await;
}
