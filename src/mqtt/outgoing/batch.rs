//! The state that all sources of messages share while they append to the output of a client.

use std::sync::Arc;

use tokio::time::Instant;

use super::packets::Addressed;
use super::sender::Sender;
use super::subscriptions::Subscriptions;
use super::window::Source;
use crate::MqttFront;
use crate::connection::output::Output;
use quorate_domain::id::SessionId;
use quorate_gateway::context::GatewayContext;

/// The session that gets the messages, and the node that serves it.
#[derive(Debug)]
pub(super) struct Recipient {
    pub(super) context: Arc<GatewayContext>,
    pub(super) front: Arc<MqttFront>,
    pub(super) session: SessionId,
}

/// The messages that are appended to the output at one instant.
pub(super) struct Batch<'a> {
    pub(super) recipient: &'a Recipient,
    pub(super) subscriptions: &'a mut Subscriptions,
    pub(super) sender: &'a mut Sender,
    pub(super) output: &'a mut Output,
    pub(super) now: Instant,
    /// The wall clock, by which messages expire.
    pub(super) now_ms: u64,
}

impl Batch<'_> {
    pub(super) fn takes_more(&self) -> bool {
        self.sender.takes_more(self.output)
    }

    /// Whether a retained message of any QoS would be taken.
    pub(super) fn takes_any(&mut self) -> bool {
        self.sender.takes_any(self.output)
    }

    /// Appends or drops a message, while the batch takes more. False: the message waits for an acknowledgement.
    pub(super) fn send(&mut self, addressed: Addressed<'_>, source: Source) -> bool {
        self.sender.send(self.output, addressed, source, self.now_ms)
    }
}
