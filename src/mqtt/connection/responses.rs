//! The exchange of a connection with its session: commands are submitted, and responses are carried out.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::Instant;

use super::Connection;
use crate::outgoing::Chunks;
use crate::reasons::Refusal;
use quorate_gateway::delivery::event_source::{Delivery, EventSource};
use quorate_gateway::session::service::{End, Response, SessionEvent};
use quorate_protocol::ErrorCode;
use quorate_protocol::server_message::{Acknowledged, Reply};

impl Connection {
    pub(super) fn handle(&mut self, event: SessionEvent) -> Result<(), End> {
        self.is_notified |= matches!(event, SessionEvent::RecordChanged);
        self.session.handle(event, self.context.clock.now(), &mut self.responses)
    }

    /// Whether commands wait to be submitted, and no pause holds them.
    pub(super) fn may_submit(&self) -> bool {
        let is_collecting = || {
            self.timers.is_collecting()
                && self.phase.is_serving()
                && self.settling.is_none()
                && self.conversation.may_wait()
        };
        !self.timers.is_paused() && self.conversation.commands.has_unsent() && !is_collecting()
    }

    /// Submits the commands that may be sent, and carries out the responses.
    pub(super) fn submit(&mut self) -> Result<(), End> {
        if self.may_submit() {
            self.timers.end_collecting();
            for request in self.conversation.commands.take_unsent() {
                self.handle(request)?;
            }
            self.session.submit(&mut self.responses);
        }
        self.respond()
    }

    /// Carries out what the session has responded.
    pub(super) fn respond(&mut self) -> Result<(), End> {
        let now = self.context.clock.now();
        let mut answered = None;
        for response in std::mem::take(&mut self.responses) {
            let (request, index, result) = match response {
                Response::Acknowledged { request, index, result } => {
                    (request, index, plain(result))
                }
                Response::Reply { request, index, reply } => (request, index, detailed(*reply)),
                other => {
                    self.take_news(other, now);
                    continue;
                }
            };
            answered = Some(request);
            self.timers.end_stall();
            let output = &mut self.socket.output;
            if let Err(exit) = self.conversation.take_answer(request, index, result, output) {
                self.leave(exit);
            }
        }
        if let Err(exit) = self.conversation.answer_decided(&mut self.socket.output) {
            self.leave(exit);
        }
        answered
            .map_or(Ok(()), |last| self.handle(SessionEvent::AnswersReceived { below: last + 1 }))
    }

    fn take_news(&mut self, response: Response, now: Instant) {
        match response {
            Response::Throttled { first, code, retry_ms } => {
                self.conversation.commands.shed(first);
                self.timers.throttled(code, retry_ms, now);
            }
            Response::Suspended { code: ErrorCode::Draining, .. } => {
                self.is_asked_to_move = true;
                self.timers.end_stall();
                self.move_without_jobs(now);
            }
            Response::Suspended { code, .. } => self.timers.stall(code, now),
            Response::Resumed => {
                self.is_asked_to_move = false;
                self.timers.end_stall();
            }
            Response::Events(source) => self.events = Some(records_of(source)),
            // The connection sends no reads, and takes no calls.
            _ => {}
        }
    }
}

fn plain(result: Acknowledged) -> Result<(), Refusal> {
    match result {
        Acknowledged::Refused(code) => Err(Refusal::new(code, code)),
        Acknowledged::Done | Acknowledged::Unchanged => Ok(()),
    }
}

fn detailed(reply: Reply) -> Result<(), Refusal> {
    match reply {
        Reply::Refused { code, text } => Err(Refusal { code: code.into(), text }),
        _ => Ok(()),
    }
}

/// The events of a source as a stream, whose wait is cancel-safe.
fn records_of(source: Box<EventSource>) -> BoxStream<'static, Chunks> {
    let next = |mut source: Box<EventSource>| async move {
        loop {
            if let Delivery::Events(records) = source.next().await {
                return Some((Chunks { records, interest: source.interest() }, source));
            }
        }
    };
    futures::stream::unfold(source, next).boxed()
}
