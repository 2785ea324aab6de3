//! The names below `$SYS`: figures of the node that serves the client. They are no topics and are not in the log.

use std::time::Duration;

use tokio::time::Instant;

use super::batch::{Batch, Recipient};
use super::packets::Addressed;
use super::record::{Message, NEVER};
use super::window::Ticket;
use crate::codec::Qos;
use crate::names;
use quorate_domain::id::SessionId;
use quorate_domain::security::permission::GlobalPermission;
use quorate_gateway::context::GatewayContext;

const ROOT: &str = "$SYS/";
/// The time between two messages of one name.
const INTERVAL: Duration = Duration::from_secs(10);

/// The figures as a source of messages. They have QoS 0.
#[derive(Debug, Default)]
pub(super) struct System {
    /// The next round; `None` if no subscription asks for figures.
    next: Option<Round>,
}

#[derive(Debug)]
struct Round {
    at: Instant,
    /// The first round after a subscription counts as retained.
    retain: bool,
}

impl System {
    /// A subscription has begun or was renewed.
    pub(super) fn subscribed(&mut self, filter: &str, recipient: &Recipient) {
        if filter.starts_with(ROOT) {
            self.next = Some(Round { at: recipient.context.clock.now(), retain: true });
        }
    }

    /// The time of the next round.
    pub(super) fn due(&self) -> Option<Instant> {
        self.next.as_ref().map(|round| round.at)
    }

    /// Appends the figures if a round is due. A figure for which the batch has no room is left out.
    pub(super) fn write(&mut self, batch: &mut Batch<'_>) {
        let Some(Round { retain, .. }) = self.next.take_if(|round| round.at <= batch.now) else {
            return;
        };
        let asked = || batch.subscriptions.beginning_with(ROOT);
        self.next = asked().next().map(|_| Round { at: batch.now + INTERVAL, retain: false });
        for (name, payload) in figures(&batch.recipient.context, batch.recipient.session) {
            let matching: Vec<_> =
                asked().filter(|(filter, _)| names::matches(filter, &name)).collect();
            // An alias must not overtake a message that waits for the log.
            if matching.is_empty() || !batch.takes_more() {
                continue;
            }
            let subscription_ids =
                matching.iter().filter_map(|(_, it)| it.subscription_id).collect();
            let payload = payload.as_bytes();
            let message =
                Message { qos: Qos::AtMostOnce, expires_ms: NEVER, properties: &[], payload };
            let addressed = Addressed { name: &name, retain, subscription_ids, message };
            batch.sender.put(batch.output, addressed, Ticket::AT_MOST_ONCE, 0);
        }
    }
}

/// Names and payloads, as Mosquitto and EMQX have them; none for a session that may not see the node's status.
fn figures(context: &GatewayContext, session: SessionId) -> Vec<(String, String)> {
    let view = context.replication.view();
    let rights = view.session(session).map(|session| context.credentials.rights.of(&view, session));
    if !rights.is_some_and(|rights| rights.may_globally(GlobalPermission::ViewServer)) {
        return Vec::new();
    }
    let (node, version) = (&context.replication.member().name, env!("CARGO_PKG_VERSION"));
    let (uptime_s, sessions) = (context.uptime.now_us() / 1_000_000, context.registry.len());
    let nodes: Vec<_> = context.node_addresses().into_iter().map(|node| node.name).collect();
    let figures = [
        ("broker/version".to_owned(), format!("quorate version {version}")),
        ("broker/uptime".to_owned(), format!("{uptime_s} seconds")),
        ("broker/clients/connected".to_owned(), sessions.to_string()),
        ("broker/clients/total".to_owned(), view.sessions().len().to_string()),
        ("brokers".to_owned(), nodes.join(",")),
        (format!("brokers/{node}/version"), version.to_owned()),
        (format!("brokers/{node}/uptime"), (uptime_s * 1_000).to_string()),
        (format!("brokers/{node}/sessions"), sessions.to_string()),
    ];
    figures.into_iter().map(|(name, payload)| (format!("{ROOT}{name}"), payload)).collect()
}
