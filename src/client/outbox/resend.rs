//! Commands that are sent again: over another connection, or after a pause that the node asked for.

use std::time::Duration;

use tokio::time::Instant;

use super::unanswered_commands::Commands;
use super::{Goodbye, Outbox};
use crate::completion::Completions;
use crate::error::RequestError;
use quorate_model::id::LOCAL;
use quorate_protocol::{ClientMessage, ErrorCode};

impl Outbox {
    /// A new connection of the session: everything unanswered is sent again.
    pub(crate) fn reconnected(&mut self, last_request: u64, initial_owed: bool, now: Instant) {
        if self.goodbye == Goodbye::Said {
            self.goodbye = Goodbye::Wanted;
        }
        self.commands.reconnected();
        self.lose_requests();
        self.reads.fresh.clear();
        for (correlation, open) in &mut self.reads.open {
            open.reply = None;
            open.rows.clear();
            open.rows_end = None;
            open.sent_at = now;
            ClientMessage::put_read(&mut self.reads.fresh, *correlation, &open.read);
        }
        self.selects.reconnected(last_request, initial_owed);
    }

    /// Switches to the local log of the node that now serves the session. `last` is the last request
    /// that this log has applied, or `None` if the node has no local log. Unless it is the log that the
    /// client used before (`is_same`), unanswered commands are given up: only the former node knows
    /// whether they were applied. Returns the places of the window that they free.
    pub(crate) fn use_local_log(
        &mut self,
        last: Option<u64>,
        is_same: bool,
        last_request: u64,
        completions: &mut Completions,
    ) -> u32 {
        self.has_local = last.is_some();
        let next = LOCAL | (last.unwrap_or(0) + 1);
        self.local_selects.reconnected(last_request, true);
        if is_same && next >= self.local.first() {
            self.local.reconnected();
            return 0;
        }
        let (places, waiters) = self.local.give_up();
        for (request, waiter) in waiters {
            completions.push(waiter, request, Err(RequestError::NodeLeft { request }));
        }
        self.local = Commands::new(next);
        places
    }

    /// The node rejected this request and all higher ones for now.
    pub(crate) fn throttled(&mut self, first: u64, code: ErrorCode, retry: Duration, now: Instant) {
        let commands = if first & LOCAL == 0 { &mut self.commands } else { &mut self.local };
        commands.throttled(first, code, retry, now);
    }

    /// Why the node rejects commands for now, if it does: those for the log of `request`, or for either.
    pub(crate) fn throttled_by(&self, request: Option<u64>) -> Option<ErrorCode> {
        match request {
            Some(request) if request & LOCAL == 0 => self.commands.throttled_by,
            Some(_) => self.local.throttled_by,
            None => self.commands.throttled_by.or(self.local.throttled_by),
        }
    }

    /// The node accepts commands again, before the end of a pause that it asked for.
    pub(crate) fn resumed(&mut self) {
        self.commands.resumed();
        self.local.resumed();
    }

    /// End of a pause that the node asked for.
    pub(crate) fn paused_until(&self) -> Option<Instant> {
        let pauses = [&self.commands, &self.local].map(Commands::paused_until);
        pauses.into_iter().flatten().min()
    }
}
