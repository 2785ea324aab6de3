//! The client against scripted nodes.
#![expect(clippy::unwrap_used, clippy::panic, reason = "helpers of tests fail by panicking")]

mod commands;
mod connecting;
mod conversations;
mod events;
mod moves;
mod renewal;
mod scripted_node;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use super::*;
use quorate_model::id::{Position, TopicId};
use quorate_protocol::command::ClientCommand;
use quorate_protocol::delivery::{BulkMessage, BulkPurpose, Event as Wire, UnsubscribeReason};
use quorate_protocol::handshake::{Hello, ResetReason, StartFrom, Verdict};
use quorate_protocol::read::{Answer, Level};
use quorate_protocol::record::Target;
use quorate_protocol::{ClientMessage, ErrorCode, ServerMessage};
use scripted_node::*;

const TARGET: Target = Target::Topic(TopicId(7));

async fn update(client: &Client) -> Pending {
    soon(client.update(&TARGET, Value::Json(b"{}"))).await.unwrap()
}

/// A client and the node that has welcomed it.
async fn connected(config: ClientConfig, node: &Node) -> (Client, ServedClient) {
    let (client, served) = tokio::join!(soon(Client::connect(config)), node.host());
    (client.unwrap(), served)
}

/// A patient client of one node.
async fn client_of_one() -> (Node, Client, ServedClient) {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let config = certificates.config(&[&node]).patience(patient());
    let (client, served) = connected(config, &node).await;
    (node, client, served)
}

/// A client of two nodes, which the first has welcomed.
async fn client_of_two(patience: Patience) -> ([Node; 2], Client, ServedClient) {
    let certificates = TestCertificates::new();
    let nodes = ["n1", "n2"].map(|name| certificates.node(name));
    let config = certificates.config(&nodes.each_ref()).patience(patience);
    let (client, served) = connected(config, &nodes[0]).await;
    (nodes, client, served)
}

/// Subscribes to topics; the node answers. Gives the number of the request too.
async fn subscribe(
    client: &Client,
    served: &mut ServedClient,
    selector: &str,
) -> (EventStream, u64) {
    let (events, request) = tokio::join!(soon(client.subscribe(selector)), served.accept());
    (events.unwrap(), request)
}

/// Why the client's session has ended, once it has.
async fn end_of(client: &Client) -> Arc<SessionEnded> {
    let mut states = client.states();
    let ended = soon(states.wait_for(|state| matches!(state, ConnectionState::Ended(_)))).await;
    let ConnectionState::Ended(reason) = ended.unwrap().clone() else { panic!("not ended") };
    reason
}

fn continuous(position: Position) -> Verdict {
    Verdict::Continuous { position }
}

async fn next(events: &mut EventStream) -> String {
    match soon(events.next()).await.expect("the stream continues") {
        Event::Subscribed { topic, .. } => format!("+{}", topic.path),
        Event::Unsubscribed { topic, .. } => format!("-{}", topic.path),
        Event::Value { topic, value, position, initial, .. } => {
            let text = String::from_utf8(value.unwrap_or_default().to_vec()).unwrap();
            let sign = if initial { ":" } else { "=" };
            format!("{}{sign}{text}@{}", topic.path, position.index.entry())
        }
        Event::Reset { .. } => "reset".to_owned(),
        Event::Moved { node, .. } => format!("moved to {node}"),
        Event::Current { .. } => "current".to_owned(),
        Event::Lagged { .. } => "lagged".to_owned(),
        other => format!("{other:?}"),
    }
}

async fn following(events: &mut EventStream, count: usize) -> String {
    let mut found = Vec::new();
    for _ in 0..count {
        found.push(next(events).await);
    }
    found.join(" ")
}
