//! Who writes most. Each member reads the counters of its connections twice, on request, so writing keeps no rates.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde_json::{Value, json};

use crate::context::GatewayContext;
use crate::delivery::fanout::outbox::Outbox;
use quorate_protocol::read::metrics::NodeMetrics;
use quorate_runtime::clock::milliseconds;

/// The time between the two readings.
const SAMPLE: Duration = Duration::from_secs(1);
/// The writers that a member reports for each resource. A principal that is spread over the members adds up.
const REPORTED_MAX: usize = 64;
/// The rates of each principal, and the same two of each session.
const RESOURCES: [&str; 4] = [
    "updates_per_second",
    "bytes_per_second",
    "session_updates_per_second",
    "session_bytes_per_second",
];

/// A principal, and one of its sessions or all.
type Writer = (String, Option<String>);
/// The sum over all writers, and the largest ones.
type Ranking = (u64, Vec<(Writer, u64)>);

fn counters(outbox: &Outbox) -> [u64; 2] {
    [outbox.activity.updates.get(), outbox.activity.command_bytes.get()]
}

/// This node's ranking for each resource, as JSON. It takes at most `patience`.
pub(crate) async fn measure(context: &GatewayContext, patience: Duration) -> String {
    let connections = || {
        let outboxes = context.registry.outboxes();
        let live: Vec<Arc<Outbox>> = outboxes.iter().filter_map(Weak::upgrade).collect();
        live.into_iter().map(|outbox| (Arc::as_ptr(&outbox).addr(), outbox))
    };
    let mut readings: BTreeMap<usize, ([u64; 2], Arc<Outbox>)> =
        connections().map(|(key, outbox)| (key, (counters(&outbox), outbox))).collect();
    let began = context.clock.now();
    tokio::time::sleep(SAMPLE.min(patience)).await;
    let ms = milliseconds(context.clock.since(began)).max(1);
    for (key, outbox) in connections() {
        readings.entry(key).or_insert(([0; 2], outbox));
    }
    let view = context.replication.view();
    let mut rates = RESOURCES.map(|_| BTreeMap::<Writer, u64>::new());
    for (before, outbox) in readings.into_values() {
        let now = counters(&outbox);
        let Some(session) = view.session(outbox.session()).filter(|_| now != before) else {
            continue;
        };
        let (of_principals, of_sessions) = rates.split_at_mut(now.len());
        for (tables, id) in [(of_principals, None), (of_sessions, Some(session.id().to_string()))] {
            for (table, (now, before)) in tables.iter_mut().zip(now.into_iter().zip(before)) {
                let rate = now.saturating_sub(before).saturating_mul(1_000).div_ceil(ms);
                *table.entry((session.principal().to_owned(), id.clone())).or_default() += rate;
            }
        }
    }
    let rankings = rates.map(|table| (table.values().sum::<u64>(), largest(table, REPORTED_MAX)));
    json!(rankings).to_string()
}

fn largest(rates: BTreeMap<Writer, u64>, most: usize) -> Vec<(Writer, u64)> {
    let mut all: Vec<_> = rates.into_iter().filter(|(_, rate)| *rate > 0).collect();
    all.sort_by_key(|(_, rate)| Reverse(*rate));
    all.truncate(most);
    all
}

/// The rows of the `most` largest writers in the cluster. Members that gave no rankings are left out.
pub(crate) fn rows(members: &[NodeMetrics], most: usize) -> Vec<Value> {
    let mut sums = RESOURCES.map(|resource| (resource, 0_u64, BTreeMap::<Writer, u64>::new()));
    for member in members {
        let rankings: Vec<Ranking> = serde_json::from_str(&member.text).unwrap_or_default();
        for ((_, total, rates), (sum, writers)) in sums.iter_mut().zip(rankings) {
            *total = total.saturating_add(sum);
            for (writer, rate) in writers {
                let known = rates.entry(writer).or_default();
                *known = known.saturating_add(rate);
            }
        }
    }
    let rows = sums.into_iter().flat_map(|(resource, total, rates)| {
        largest(rates, most).into_iter().map(move |((principal, session), used)| {
            let mut row =
                json!({ "resource": resource, "principal": principal, "used": used, "total": total });
            if let Some((fields, session)) = row.as_object_mut().zip(session) {
                fields.insert("session".to_owned(), session.into());
            }
            row
        })
    });
    rows.collect()
}
