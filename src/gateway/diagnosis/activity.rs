//! The counters of one connection. Whoever reads them twice can calculate rates, so the node needs no timer.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use super::refusals::{Refusals, rules_version};
use crate::context::GatewayContext;
use quorate_domain::id::SessionId;

/// A number that only one task changes, and that therefore needs no locked instruction.
#[derive(Debug, Default)]
pub struct Tally(AtomicU64);

impl Tally {
    #[inline]
    pub fn add(&self, count: u64) {
        self.set(self.get().wrapping_add(count));
    }

    #[inline]
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// What a connection has done since it began.
#[derive(Debug, Default)]
pub struct Activity {
    /// Events that were handed to the front.
    pub(crate) events: Tally,
    pub(crate) commands: Tally,
    /// The size of these commands in the log.
    pub(crate) command_bytes: Tally,
    /// The writes to topics among them. Each step of a transaction counts.
    pub(crate) updates: Tally,
    /// MQTT messages to the client.
    pub messages_sent: Tally,
    /// MQTT messages from the client.
    pub messages_received: Tally,
    /// MQTT messages that the client has not acknowledged.
    pub in_flight: Tally,
    pub(crate) refusals: Refusals,
}

/// The figures of a session's connection; null if it is not connected to this node.
pub(crate) fn report(context: &GatewayContext, session: SessionId) -> Value {
    let Some((epoch, outbox)) = context.registry.outbox_of(session) else { return Value::Null };
    let activity = &outbox.activity;
    let waiting = outbox.lock().waiting_events();
    let refusals = activity.refusals.to_json(rules_version(context));
    json!({
        "epoch": epoch,
        "uptime_ms": context.uptime.now_us() / 1_000,
        "events": activity.events.get(),
        "commands": activity.commands.get(),
        "messages_sent": activity.messages_sent.get(),
        "messages_received": activity.messages_received.get(),
        "in_flight": activity.in_flight.get(),
        "waiting_events": waiting,
        "refusal": refusals.last(),
        "refusals": refusals,
    })
}
