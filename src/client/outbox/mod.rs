//! Unanswered requests: numbers, frames, waiters.
//!
//! Plain state without I/O. Commands are numbered here and their frames written straight into the buffer
//! that the connection sends. Sent frames are kept, in whole batches, until they are answered, so that
//! they can be sent again under the same numbers over the next connection.

pub(super) mod pacing;
mod reads;
mod resend;
mod selects;
#[cfg(test)]
mod tests;
mod unanswered_commands;
mod window;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;

use reads::Reads;
pub(super) use reads::read_refusal;
use selects::Selects;
use unanswered_commands::Commands;
pub(super) use window::Window;

use super::completion::{Answered, Completions, Detail, Waiter};
use super::deliveries::SelectionMark;
use super::error::{RequestError, SessionEnded};
use quorate_model::id::{Index, LOCAL};
use quorate_protocol::ClientMessage;
use quorate_protocol::server_message::{Acknowledged, Acknowledgement, Reply};

/// Bytes of a command for each place that it takes in the window.
const PLACE_BYTES: usize = 64 * 1024;

/// Places in the window that a command takes: one, and one more for each 64 KiB, so that the window also
/// bounds the bytes kept for resending.
pub(super) fn weight(bytes: usize) -> u32 {
    1 + (bytes / PLACE_BYTES) as u32
}

/// The unanswered commands and reads of one session.
#[derive(Debug)]
pub(super) struct Outbox {
    commands: Commands,
    /// The commands for the local log of the node that serves the session. Their numbers have the top
    /// bit set.
    local: Commands,
    /// Whether the node has a local log.
    has_local: bool,
    seen: Index,
    reads: Reads,
    pub(super) selects: Selects,
    /// The same changes, as far as they concern topics of the local log.
    local_selects: Selects,
    /// Goodbye is sent after everything else.
    goodbye: Goodbye,
    ended: Option<Arc<SessionEnded>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Goodbye {
    #[default]
    No,
    Wanted,
    Said,
}

impl Outbox {
    pub(super) fn new() -> Self {
        Self {
            commands: Commands::new(1),
            local: Commands::new(LOCAL | 1),
            has_local: false,
            seen: Index::default(),
            reads: Reads { next: 1, ..Reads::default() },
            selects: Selects::default(),
            local_selects: Selects::default(),
            goodbye: Goodbye::No,
            ended: None,
        }
    }

    /// Numbers a command, writes its frame, and stores its waiter. The caller holds `weight` places of
    /// the window; the answer returns them.
    pub(super) fn command(
        &mut self,
        weight: u32,
        waiter: Waiter,
        write: impl FnOnce(&mut BytesMut, u64),
    ) -> Result<u64, RequestError> {
        self.refuse_if_over()?;
        Ok(self.commands.push(weight, Some(waiter), write))
    }

    /// As [`command`](Self::command), for the local log of the node that serves the session.
    pub(super) fn local_command(
        &mut self,
        weight: u32,
        waiter: Waiter,
        write: impl FnOnce(&mut BytesMut, u64),
    ) -> Result<u64, RequestError> {
        self.refuse_if_over()?;
        Ok(self.local.push(weight, Some(waiter), write))
    }

    /// As [`command`](Self::command), without a waiter.
    pub(super) fn quietly(
        &mut self,
        weight: u32,
        write: impl FnOnce(&mut BytesMut, u64),
    ) -> Result<u64, RequestError> {
        self.refuse_if_over()?;
        Ok(self.commands.push(weight, None, write))
    }

    /// The lowest unanswered number, or the next one.
    pub(super) fn first(&self) -> u64 {
        self.commands.first()
    }

    /// The highest index that the session has received.
    pub(super) fn seen(&self) -> Index {
        self.seen
    }

    /// The session has received this index.
    pub(super) fn saw(&mut self, index: Index) {
        self.seen = self.seen.max(index);
    }

    /// The lineage changed: the received indexes have no meaning in the new one.
    pub(super) fn forget_seen(&mut self) {
        self.seen = Index::default();
        self.reads.open.values_mut().for_each(|open| open.read.at_least = None);
    }

    #[cfg(test)]
    fn unanswered(&self) -> usize {
        self.commands.len()
    }

    /// Since when an answer is due. For a worker that waits for jobs, this time can lie ahead.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        let commands = [&self.commands, &self.local].map(Commands::waiting_since);
        let reads = self.reads.open.values().map(|read| read.due_since());
        commands.into_iter().flatten().chain(reads).min()
    }

    /// The next bytes to send. Commands to be sent again precede new ones.
    pub(super) fn take(&mut self, now: Instant) -> Option<Bytes> {
        self.commands.acknowledge_answers(&mut self.reads.fresh);
        self.local.acknowledge_answers(&mut self.reads.fresh);
        if !self.reads.fresh.is_empty() {
            self.reads.sent_below = self.reads.next;
            return Some(self.reads.fresh.split().freeze());
        }
        if let Some(frames) = self.commands.take(now).or_else(|| self.local.take(now)) {
            return Some(frames);
        }
        let is_paused = self.commands.is_paused(now) || self.local.is_paused(now);
        if is_paused { None } else { self.take_goodbye() }
    }

    /// Accepts nothing more; goodbye follows the last accepted request.
    pub(super) fn close(&mut self) {
        if self.goodbye == Goodbye::No {
            self.goodbye = Goodbye::Wanted;
        }
    }

    fn take_goodbye(&mut self) -> Option<Bytes> {
        if self.goodbye != Goodbye::Wanted {
            return None;
        }
        self.goodbye = Goodbye::Said;
        let mut frame = BytesMut::new();
        ClientMessage::Goodbye.put(&mut frame);
        Some(frame.freeze())
    }

    fn refuse_if_over(&self) -> Result<(), RequestError> {
        match &self.ended {
            Some(ended) => Err(RequestError::SessionEnded(Arc::clone(ended))),
            None if self.goodbye != Goodbye::No => {
                Err(RequestError::SessionEnded(Arc::new(SessionEnded::Closed)))
            }
            None => Ok(()),
        }
    }

    /// Processes outcomes without detail; returns the places of the window that they free.
    pub(super) fn acknowledged(
        &mut self,
        entries: &[Acknowledgement],
        completions: &mut Completions,
    ) -> u32 {
        let mut places = 0;
        for entry in entries {
            match *entry {
                Acknowledgement::Run { first_request, first_index, count } => {
                    for step in 0..u64::from(count) {
                        let index = Index(first_index.0 + step);
                        let done = Answered { index, detail: Detail::Done };
                        places += self.answer(first_request + step, Ok(done), completions);
                    }
                }
                Acknowledgement::One { request, index, result } => {
                    let outcome = match result {
                        Acknowledged::Done => Ok(Answered { index, detail: Detail::Done }),
                        Acknowledged::Unchanged => {
                            Ok(Answered { index, detail: Detail::Unchanged })
                        }
                        Acknowledged::Refused(code) => Err(RequestError::refused(code)),
                    };
                    places += self.answer(request, outcome, completions);
                }
            }
        }
        places
    }

    /// Processes one outcome with detail; as [`acknowledged`](Self::acknowledged).
    pub(super) fn replied(
        &mut self,
        request: u64,
        index: Index,
        reply: Reply,
        completions: &mut Completions,
    ) -> u32 {
        let detail = match reply {
            Reply::Topic { topic, created } => Detail::Topic { topic, created },
            Reply::Stream { stream, topic, created } => Detail::Stream { stream, topic, created },
            Reply::Removed { count, next } => Detail::Removed { count, next },
            Reply::Sessions { count } => Detail::Sessions { count },
            Reply::Jobs { count, stale } => Detail::Jobs { count, stale },
            Reply::Lock { sequence } => Detail::Lock { sequence },
            Reply::Event { sequence, timestamp_ms } => Detail::Event { sequence, timestamp_ms },
            Reply::StepRefused { code, text, step, path } => {
                let (code, text, step, path) = (code.into(), text.into(), step.into(), path.into());
                let refused = RequestError::StepRefused { code, text, step, path };
                return self.answer(request, Err(refused), completions);
            }
            Reply::Refused { code, text } => {
                let refused = RequestError::Refused { code: code.into(), text: text.into() };
                return self.answer(request, Err(refused), completions);
            }
        };
        self.answer(request, Ok(Answered { index, detail }), completions)
    }

    fn answer(
        &mut self,
        request: u64,
        outcome: Result<Answered, RequestError>,
        completions: &mut Completions,
    ) -> u32 {
        let commands = if request & LOCAL == 0 { &mut self.commands } else { &mut self.local };
        if let Ok(answered) = &outcome
            && !answered.index.is_local()
        {
            self.seen = self.seen.max(answered.index);
        }
        let Some((weight, waiter)) = commands.answer(request) else { return 0 };
        let index = outcome.as_ref().ok().map(|answered| answered.index);
        self.selects.answered(request, index);
        self.local_selects.answered(request, index);
        if let Some(waiter) = waiter {
            completions.push(waiter, request, outcome);
        }
        weight
    }

    /// The command `request` changes the session's selections, see [`Selects::sent`].
    pub(super) fn select_sent(&mut self, request: u64, subscription: u64, begun: SelectionMark) {
        self.selects.sent(request, subscription, begun);
        if self.has_local {
            self.local_selects.sent(request, subscription, SelectionMark::default());
        }
    }

    /// Whether the events of the local log can resume at their position: no change of selections is
    /// unfinished, and both logs have delivered the same changes by other sessions.
    pub(super) fn is_local_current(&self) -> bool {
        !self.local_selects.is_any_unfinished()
            && self.local_selects.by_others() == self.selects.by_others()
    }

    /// The changes of selections, as far as they concern the topics of one log.
    pub(super) fn selects_of(&mut self, is_local: bool) -> &mut Selects {
        if is_local { &mut self.local_selects } else { &mut self.selects }
    }

    /// Records that one log has delivered all initial values of these changes. Returns the local
    /// streams that now have their initial values from both logs.
    pub(super) fn delivered(&mut self, requests: &[u64], is_local: bool) -> Vec<u64> {
        let Self { selects, local_selects, .. } = self;
        let (selects, others) =
            if is_local { (local_selects, selects) } else { (selects, local_selects) };
        let streams = requests.iter().flat_map(|request| selects.delivered(*request));
        streams.filter(|stream| !others.is_awaited_by(*stream)).collect()
    }

    /// Fails the unanswered commands of a session that has ended. Returns the places of the window that they free.
    pub(super) fn abandon(
        &mut self,
        reason: &Arc<SessionEnded>,
        completions: &mut Completions,
    ) -> u32 {
        let mut freed = 0;
        for commands in [&mut self.commands, &mut self.local] {
            let (places, waiters) = commands.give_up();
            freed += places;
            for (request, waiter) in waiters {
                let reason = Arc::clone(reason);
                let unknown = RequestError::SessionEndedMeanwhile { request, reason };
                completions.push(waiter, request, Err(unknown));
            }
        }
        freed
    }

    /// Starts the numbering of a new session, and keeps the unanswered reads. `last_local` is the last request that the
    /// node's local log has applied, if it has one.
    pub(super) fn renew(&mut self, last_local: Option<u64>) {
        *self = Self { seen: self.seen, reads: std::mem::take(&mut self.reads), ..Self::new() };
        self.use_local_log(last_local, true, 0, &mut Completions::default());
    }

    /// The session is over: every waiter gets an error.
    pub(super) fn end(&mut self, reason: &Arc<SessionEnded>, completions: &mut Completions) {
        if self.ended.is_some() {
            return;
        }
        self.ended = Some(Arc::clone(reason));
        self.abandon(reason, completions);
        for (_, open) in std::mem::take(&mut self.reads.open) {
            let _ = open.waiter.send(Err(RequestError::SessionEnded(Arc::clone(reason))));
        }
    }
}
