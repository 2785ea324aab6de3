//! Before another connection takes the session over, this one handles the packets that have arrived, and waits until the log has
//! their effects: a DISCONNECT cancels the will, and acknowledged messages are not sent again.

use std::time::Duration;

use tokio::time::Instant;

use super::Connection;
use super::phase::Input;
use crate::socket::Progress;
use quorate_gateway::session::registry::SettleRequest;

/// The bytes that are read after the request, so that a client that keeps sending cannot prevent a takeover.
const READ_BYTES_MAX: u64 = 256 * 1024;
/// A worker that was busy learns of arrived bytes only when it polls its sockets, which it does before a timer fires.
const SOCKET_POLL_PAUSE: Duration = Duration::from_millis(2);

/// A request to settle that is being carried out.
#[derive(Debug)]
pub(super) struct Settling {
    _request: SettleRequest,
    pub(super) since: Instant,
    step: Step,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Packets are handled until none is left, or the socket has read `until_bytes` in all.
    Reading { until_bytes: u64 },
    /// No packet is read and no message is sent until all commands have been answered and the receipts are recorded.
    Recording,
}

impl Connection {
    /// Begins to settle, as another connection has asked.
    pub(super) async fn begin_settling(&mut self, request: SettleRequest) {
        tokio::time::sleep(SOCKET_POLL_PAUSE).await;
        let step = Step::Reading { until_bytes: self.socket.read_bytes() + READ_BYTES_MAX };
        let since = self.context.clock.now();
        self.settling = Some(Box::new(Settling { _request: request, since, step }));
    }

    pub(super) fn is_held_for_takeover(&self) -> bool {
        self.settling.as_ref().is_some_and(|it| it.step == Step::Recording)
    }

    /// Takes the steps that need no waiting. A connection that leaves answers the request when it ends.
    pub(super) fn settle(&mut self, now: Instant) {
        let Some(step) = self.settling.as_ref().map(|it| it.step) else { return };
        if !self.phase.is_serving() {
            return;
        }
        if let Step::Reading { until_bytes } = step
            && self.has_packets_to_settle(until_bytes, now)
        {
            return;
        }
        self.settling.iter_mut().for_each(|it| it.step = Step::Recording);
        if !self.conversation.commands.is_empty() {
            return;
        }
        self.conversation.outgoing.record_soon();
        if self.conversation.outgoing.record_pause() == Some(Duration::ZERO) {
            self.conversation.record_receipts(false);
        }
        if self.conversation.commands.is_empty() {
            self.settling = None;
        }
    }

    /// A client that exceeds its rate, or does not read its answers, loses its unread packets instead of delaying the takeover.
    fn has_packets_to_settle(&mut self, until_bytes: u64, now: Instant) -> bool {
        let is_limited = self.timers.is_limited() || self.session.held_until(now).is_some();
        let backlog_max = self.session.buffers().backlog_bytes_max();
        match self.phase.input(self.socket.output.len(), backlog_max).filter(|_| !is_limited) {
            None => false,
            Some(Input::Buffered) => true,
            Some(Input::Exhausted) => {
                let has_read = self.socket.read_bytes() < until_bytes && self.socket.try_read();
                if has_read {
                    self.progressed(Progress::Read);
                }
                has_read
            }
        }
    }
}
