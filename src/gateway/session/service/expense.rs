//! Slows down a session in proportion to the estimated work of its commands.
//!
//! A command that needs more than the work of one step counts as several expensive requests, so a session gets the same
//! share of a node's time from a few large commands as from many small ones.

use tokio::time::Instant;

use super::{INVALID_OR_EXPENSIVE, Session};
use crate::log::Log;
use crate::session::request::translate::{self, InvalidRequest, ParsedCommand};
use quorate_domain::command::Command;
use quorate_domain::limits::{COMMAND_WORK_MAX, COMPILING_WORK_MAX};
use quorate_domain::machine::cost::{large_constraint_work, may_compile};
use quorate_domain::selector::compiling::Prices;
use quorate_protocol::DecodeError;
use quorate_protocol::command::ClientCommand;

impl Session {
    /// Parses a command. Its expressions are charged first, because invalid and forbidden ones cost as much as others.
    pub(super) fn parse_charged(
        &mut self,
        asked: Result<ClientCommand, DecodeError>,
        now: Instant,
    ) -> Result<ParsedCommand, InvalidRequest> {
        let estimate = |prices| asked.as_ref().map_or(0, |it| translate::parsing_work(it, prices));
        let price = estimate(Prices::Current);
        if price > 0 {
            let work = self.context.replication.shared_view().command_work();
            if !may_compile(work, estimate) {
                return Err(translate::too_expensive(work));
            }
            self.charge(price / COMPILING_WORK_MAX, now);
        }
        translate::command(asked)
    }

    pub(super) fn charge_constraint(&mut self, command: &Command, log: Log, now: Instant) {
        let work = large_constraint_work(command, |path| {
            self.context.delivery(log).view().value_bytes_at(path)
        });
        self.charge(work / COMMAND_WORK_MAX, now);
    }

    fn charge(&mut self, requests: usize, now: Instant) {
        for _ in 0..requests {
            self.rate_limiter.record(INVALID_OR_EXPENSIVE, now);
        }
    }
}
