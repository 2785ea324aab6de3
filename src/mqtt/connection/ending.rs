//! The end of a connection: its cause, and the last commands and packets.

use std::net::IpAddr;

use super::Connection;
use super::phase::Phase;
use super::timers::Deadline;
use crate::codec::{Reason, ServerPacket};
use crate::conversation::{Cause, Exit};
use crate::outgoing::Departure;
use crate::reasons;
use crate::server_reference::last_packet;
use quorate_gateway::session::service::End;
use quorate_runtime::telemetry::metrics;

/// The gateway takes every exit from a persistent session for a lost connection, so the front names the cause.
fn reason_for_operators(exit: &Exit) -> Option<String> {
    match (exit.cause, &exit.reason) {
        (Cause::Goodbye, _) => Some("the client disconnected".to_owned()),
        (Cause::Violation, Some((_, text))) => Some(format!("protocol error: {text}")),
        (_, Some((reason, _))) if *reason == Reason::KEEP_ALIVE_TIMEOUT => {
            Some("the keep-alive time passed without a packet".to_owned())
        }
        (_, reason) => reason.as_ref().map(|(_, text)| text.clone()),
    }
}

fn departure(exit: &Exit, end: Option<&End>) -> Departure {
    let reason = match end {
        Some(End::Ended(ending)) => Some(reasons::of_end(ending.code)),
        _ => exit.reason.as_ref().map(|(reason, _)| *reason),
    };
    match (reason, exit.cause) {
        (Some(Reason::SHUTTING_DOWN | Reason::BUSY), _) => Departure::ByNode,
        (_, Cause::Goodbye) => Departure::Goodbye,
        (_, Cause::Lost | Cause::Violation) => Departure::Lost,
    }
}

impl Connection {
    /// Stops serving the client, and sends the last commands. The first cause counts.
    pub(super) fn leave(&mut self, exit: Exit) {
        if self.phase.is_serving() {
            self.conversation.take_leave(&exit);
            self.phase = Phase::Leaving(exit);
        }
    }

    /// Acts on a deadline that has passed. The exit, if any, does not wait for the answers to commands.
    pub(super) fn check_deadlines(&mut self) -> Option<Exit> {
        let now = self.context.clock.now();
        match self.timers.passed(self.conditions(now), now)? {
            Deadline::Stalled(code) => {
                self.phase.take_exit().or_else(|| Some(Exit::by_node(reasons::of_end(code), code)))
            }
            Deadline::Unread => Some(Exit::by_node(
                Reason::QUOTA_EXCEEDED,
                "the client did not accept its retained messages",
            )),
            Deadline::Silent => {
                self.leave(Exit::by_node(Reason::KEEP_ALIVE_TIMEOUT, "no packet arrived in time"));
                None
            }
        }
    }

    /// The exit of a session that has ended. A client that has said goodbye before keeps its will unpublished.
    pub(super) fn ended(&mut self, end: End) -> (Exit, Option<End>) {
        let is_closing = |exit: &Exit| matches!(self.conversation.end_of(exit), End::Goodbye);
        self.phase
            .take_exit()
            .filter(is_closing)
            .map_or((Exit::LOST, Some(end)), |exit| (exit, None))
    }

    /// Informs the log and the client of the end.
    pub(super) async fn finish(&mut self, exit: Exit, end: Option<End>, address: Option<IpAddr>) {
        self.events = None;
        self.conversation.outgoing.return_jobs(departure(&exit, end.as_ref()));
        metrics::mqtt_delivery(0, -(self.in_flight as f64));
        let closing = match end {
            Some(end) => self.session.end(end),
            None => self
                .session
                .end_because(self.conversation.end_of(&exit), reason_for_operators(&exit)),
        };
        let Exit { cause, reason } = exit;
        if closing.is_none() && cause != Cause::Goodbye {
            metrics::connection_lost("stream_ended");
        }
        let closing = closing.filter(|_| cause != Cause::Goodbye);
        let reason = reason.or_else(|| closing.map(|it| (reasons::of_end(it.code), it.text)));
        let context = &self.context;
        let violator = address.filter(|_| cause == Cause::Violation);
        let wait = violator.and_then(|it| self.front.flapping.violated(it, context.clock.now()));
        if let Some((pause, _)) = wait {
            // That time runs already, and the client needs most of it.
            let most = self.conversation.time_to_resume(&context.replication.shared_view()) / 10;
            self.socket.linger(context.shutdown.pause(pause.min(most))).await;
        }
        if let Some((reason, text)) = reason {
            let packet = match self.conversation.is_accepted {
                is_accepted if reason == Reason::SHUTTING_DOWN => {
                    last_packet(&self.context, &self.front, self.socket.port, is_accepted)
                }
                true => ServerPacket::Disconnect(reason),
                false => ServerPacket::Refused(Reason::UNAVAILABLE),
            };
            self.conversation.format.put(&mut self.socket.output, &packet, &text);
        }
        // A client that does not read is disconnected all the same.
        tokio::select! {
            () = self.socket.finish() => {}
            () = self.context.shutdown.close_timeout() => {}
        }
    }
}
