//! The last step of every message to a client: its place in the window, and its packet. Pure.

use super::packets::{Addressed, Packets};
use super::record::Message;
use super::resend::copy_of;
use super::window::{Source, Ticket, Window, Withheld};
use crate::connection::output::Output;
use quorate_gateway::delivery::write_buffer::BATCH_BYTES_SOFT;

/// Makes packets of messages, as the window allows.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) window: Window,
    pub(super) packets: Packets,
    /// Messages since they were last counted in the metrics.
    pub(super) sent: u64,
}

impl Sender {
    pub(super) fn takes_more(&self, output: &Output) -> bool {
        let is_held = self.window.holds_back(BATCH_BYTES_SOFT);
        !self.window.is_full() && output.len() < BATCH_BYTES_SOFT && !is_held
    }

    /// Whether a retained message of any QoS would be taken.
    pub(super) fn takes_any(&mut self, output: &Output) -> bool {
        self.takes_more(output) && self.window.has_room_for_exchange()
    }

    /// False: it waits for an acknowledgement.
    pub(super) fn send(
        &mut self,
        output: &mut Output,
        addressed: Addressed<'_>,
        source: Source,
        now_ms: u64,
    ) -> bool {
        let Message { qos, expires_ms, .. } = addressed.message;
        match self.window.ticket(qos, &source, expires_ms < now_ms) {
            Ok(ticket) => {
                let copy = match &source {
                    Source::Retained(retained, _) => {
                        copy_of(retained, &addressed, ticket, self.window.room_for_copies())
                    }
                    Source::Event(..) | Source::Remainder(_) => None,
                };
                if self.put(output, addressed, ticket, now_ms) {
                    self.window.sent(ticket, source);
                    if let Some(copy) = copy {
                        self.window.keep_copy(copy);
                    }
                }
            }
            Err(Withheld::Dropped) => {}
            Err(Withheld::Waits) => return false,
        }
        true
    }

    pub(super) fn put(
        &mut self,
        output: &mut Output,
        addressed: Addressed<'_>,
        ticket: Ticket,
        now_ms: u64,
    ) -> bool {
        let held = self.window.held_buffer(ticket);
        let fits = self.packets.put(held.unwrap_or(output), addressed, ticket, now_ms);
        self.sent += u64::from(fits);
        fits
    }
}
