//! Heartbeats of idle sessions.

use quorate::client::Value;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::protocol::ServerMessage;
use quorate::protocol::command::ClientCommand;
use quorate::protocol::handshake::{CALLS, Hello, IDLE_HEARTBEATS};
use quorate::protocol::read::requests::HandlerPurpose;

use crate::harness::{Node, soon};
use crate::hostile::{Raw, command};

/// A session that has sent this command.
async fn session(node: &Node, hello: Hello, first: &ClientCommand) -> Raw {
    let mut raw = Raw::connect(node).await;
    raw.welcome(&hello).await;
    raw.send(&command(1, first)).await;
    raw.until(|message| !is_heartbeat(message)).await;
    raw
}

fn is_heartbeat(message: &ServerMessage) -> bool {
    matches!(message, ServerMessage::Heartbeat { .. } | ServerMessage::IdleHeartbeat { .. })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_sessions_that_can_afford_it_become_idle_and_an_event_wakes_them() {
    let node = Node::start().await;
    let writer = node.client().await;
    soon(writer.add_topic("a", Specification::plain(TopicType::Int64))).await.unwrap();
    let select =
        ClientCommand::Select { scope: String::new(), selector: ">a".to_owned(), select: true };
    let handle = ClientCommand::RegisterHandler {
        purpose: HandlerPurpose::Requests,
        path: "b".to_owned(),
        properties: Vec::new(),
    };
    let hello = || Hello { features: Some(CALLS | IDLE_HEARTBEATS), ..node.hello() };
    let mut steady = [
        session(&node, node.hello(), &select).await,
        session(&node, Hello { beat_ms: 2_000, ..hello() }, &select).await,
        session(&node, Hello { reconnect_timeout_ms: Some(10_000), ..hello() }, &select).await,
        session(&node, hello(), &handle).await,
    ];
    let mut idle = session(&node, hello(), &select).await;
    idle.until(|message| matches!(message, ServerMessage::IdleHeartbeat { next_ms: 10_000, .. }))
        .await;
    soon(writer.set("a", Value::Int64(1))).await.unwrap();
    idle.until(|message| matches!(message, ServerMessage::Heartbeat { .. })).await;
    for (number, raw) in steady.iter_mut().enumerate() {
        for _ in 0..7 {
            let beat = raw.until(is_heartbeat).await;
            assert!(matches!(beat, ServerMessage::Heartbeat { .. }), "session {number}");
        }
    }
    writer.close().await;
}
