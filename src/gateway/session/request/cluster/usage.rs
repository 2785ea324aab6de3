//! Finds the principals that use the most of each shared resource.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};

use crate::context::GatewayContext;
use crate::diagnosis::writers;
use crate::metrics::members;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_protocol::read::Answer;

/// The principals that are listed for each resource.
const LISTED_MAX: usize = 5;
const RESOURCES: [&str; 10] = [
    "connections",
    "detached_sessions",
    "session_bytes",
    "shared_subscriptions",
    "shared_overlap",
    "mqtt_topics",
    "connection_memory",
    "buffer_bytes",
    "request_bytes",
    "socket_bytes",
];

/// The largest users of each resource, and the largest writers.
pub(crate) async fn largest(
    context: &Arc<GatewayContext>,
    session: SessionId,
    view: Machine,
    patience: Duration,
) -> Result<Answer, Answer> {
    let mut rows = holders(context, view).await;
    rows.extend(writers::rows(&members::writers(context, session, patience).await, LISTED_MAX));
    Ok(Answer::Usage { json: Bytes::from(Value::from(rows).to_string()) })
}

/// Looks at the principals that have sessions. The memory of connections, buffers, requests and sockets covers only this node.
async fn holders(context: &GatewayContext, view: Machine) -> Vec<Value> {
    let sessions = view.sessions();
    let mut rankings = RESOURCES.map(|resource| (resource, 0, BTreeSet::new()));
    for principal in sessions.principals() {
        let usage = sessions.usage_of(principal);
        let (members, overlap) = sessions.sharing_of(principal);
        let amounts = [
            usage.sessions - usage.detached,
            usage.detached,
            usage.bytes + usage.answers_bytes,
            members as usize,
            overlap as usize,
            view.topics().of_messages().count_of(principal),
            context.connection_bytes_of(principal) as usize,
            context.buffers.used_by(principal) as usize,
            context.permits.request_bytes.used_by(principal) as usize,
            context.sockets.used_by(principal) as usize,
        ];
        for ((_, total, largest), used) in rankings.iter_mut().zip(amounts).filter(|it| it.1 > 0) {
            *total += used;
            largest.insert((Reverse(used), &**principal));
            if largest.len() > LISTED_MAX {
                largest.pop_last();
            }
        }
        tokio::task::coop::consume_budget().await;
    }
    let rows = rankings.into_iter().flat_map(|(resource, total, largest)| {
        largest.into_iter().map(move |(Reverse(used), principal)| {
            json!({ "resource": resource, "principal": principal, "used": used, "total": total })
        })
    });
    rows.collect()
}
