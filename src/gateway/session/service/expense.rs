//! Slows down a session in proportion to the estimated work of its commands.
//!
//! A command that needs more than the work of one step counts as several expensive requests, so a session gets the same
//! share of a node's time from a few large commands as from many small ones.

use std::cell::LazyCell;

use tokio::time::Instant;

use super::RequestedCommand;
use super::{INVALID_OR_EXPENSIVE, Session};
use crate::log::Log;
use crate::session::request::translate::{self, InvalidRequest, ParsedCommand};
use quorate_domain::command::Command;
use quorate_domain::limits::ClientClass;
use quorate_domain::limits::{COMMAND_WORK_MAX, COMPILING_WORK_MAX};
use quorate_domain::machine::cost::writing_work;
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
                return Err(translate::too_expensive());
            }
            self.charge(price / COMPILING_WORK_MAX, now);
        }
        let Ok(ClientCommand::Once { key, command }) = asked else {
            return translate::command(asked);
        };
        let key = translate::idempotency::of_command(&self.principal, &key, (*command).clone())?;
        let mut parsed = translate::command(Ok(*command))?;
        parsed.key = Some(Box::new(key));
        Ok(parsed)
    }

    /// Charges the constraint of a command, and returns the estimated work of applying the command.
    pub(super) fn charge_applying(&mut self, command: &Command, log: Log, now: Instant) -> usize {
        let work = large_constraint_work(command, |path| {
            self.context.delivery(log).view().value_bytes_at(path)
        });
        self.charge(work / COMMAND_WORK_MAX, now);
        match command {
            // With a regular expression, a page of a removal can spend all the work of a command.
            Command::RemoveTopics(removal) if !removal.selector.starts_with('>') => {
                match removal.selector.contains(['{', '(', '[', '\\']) {
                    true => COMMAND_WORK_MAX,
                    false => COMMAND_WORK_MAX / 64,
                }
            }
            // The whole series is hashed again.
            Command::PrependEvents(_) => COMMAND_WORK_MAX,
            _ if self.entitlement.class == ClientClass::EndUser
                || matches!(command, Command::PatchTopic(_)) =>
            {
                let view = LazyCell::new(|| self.context.delivery(log).view());
                writing_work(command, |path| view.value_bytes_at(path))
            }
            _ => work,
        }
    }

    fn charge(&mut self, requests: usize, now: Instant) {
        for _ in 0..requests {
            self.rate_limiter.record(INVALID_OR_EXPENSIVE, now);
        }
    }
}

/// Decodes a command, and estimates the work of compiling its expressions.
pub(super) fn priced(command: RequestedCommand) -> (RequestedCommand, usize) {
    let asked = match command {
        RequestedCommand::Other(asked) => asked,
        RequestedCommand::Encoded(body) => match ClientCommand::decode(&body) {
            Ok(asked) => Box::new(asked),
            Err(error) => return (RequestedCommand::Undecodable(error), 0),
        },
        other => return (other, 0),
    };
    let work = translate::parsing_work(&asked, Prices::Current);
    (RequestedCommand::Other(asked), work)
}

/// Whether a command has many steps, as a transaction and a patch do.
pub(super) fn is_transaction(asked: &ClientCommand) -> bool {
    match asked {
        ClientCommand::Once { command, .. } => is_transaction(command),
        other => matches!(other, ClientCommand::Transact { .. } | ClientCommand::PatchTopic { .. }),
    }
}
