//! The commands of a client: admitted in the order of their numbers, checked, proposed together, and answered.

use tokio::time::Instant;

use super::{End, INVALID_OR_EXPENSIVE, RequestedCommand, Response, Session};
use crate::log::Log;
use crate::session::calls::missing_topics;
use crate::session::local_log::SessionCommands;
use crate::session::refusal::{self, Answer, RETRY_MS};
use crate::session::registry::Ending;
use crate::session::request::translate::{self, CheckedCommand, InvalidRequest, ParsedCommand};
use crate::session::request::{locks, placement};
use crate::session::request_window::{Admission, Note, Selected};
use quorate_domain::command::Command;
use quorate_domain::command::authorize::{
    authorize, authorize_removal, is_decided, updates_unknown,
};
use quorate_domain::command::disclosure::authorize_indirect;
use quorate_domain::id::{Index, LOCAL};
use quorate_domain::machine::Answered;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::disclosure::Asker;
use quorate_domain::security::permission::PathPermission;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::server_message::Reply;
use quorate_replication::replica::{NumberedCommand, Refusal};
use quorate_runtime::telemetry::metrics;

/// Topics that a session is known to be permitted to update; past it the checks begin anew.
const PERMITTED_MAX: usize = 32_768;
/// Changes of a session's interest that have been applied and whose items have not all been sent; further
/// ones are refused until the client has read some of them.
const CHANGES_AHEAD_MAX: usize = 4_096;

/// The result of a permission check that a command has passed on this node.
#[derive(Debug, Clone, Copy)]
enum Permission {
    /// It holds unless roles or rules change before the command is applied.
    Final,
    /// It depends on topics that may change, and is checked again when the command is applied.
    CheckAgain,
}

impl Permission {
    fn final_if(is_decided: bool) -> Self {
        if is_decided { Self::Final } else { Self::CheckAgain }
    }
}

impl Session {
    /// Proposes the commands that have been received.
    pub fn submit(&mut self, out: &mut Vec<Response>) {
        for log in [Log::Cluster, Log::Node] {
            if log == Log::Node && self.local.is_none() {
                return;
            }
            let SessionCommands { proposer, requests, batch } = self.commands_for(log);
            if batch.is_empty() {
                continue;
            }
            let mut last = 0;
            let commands = batch.drain(..).inspect(|command| last = command.request);
            if let Err(reason) = proposer.submit_all(requests.answered_below(), commands) {
                self.shed(log, last, reason, out);
            }
        }
    }

    /// A request's number in its log, and that log.
    pub(super) fn number_of(&self, request: u64) -> (u64, Log) {
        match self.local {
            Some(_) if Log::of(request) == Log::Node => (request & !LOCAL, Log::Node),
            _ => (request, Log::Cluster),
        }
    }

    /// The commands for one of the logs.
    pub(super) fn commands_for(&mut self, log: Log) -> &mut SessionCommands {
        match &mut self.local {
            Some(local) if log == Log::Node => &mut local.commands,
            _ => &mut self.commands,
        }
    }

    pub(super) fn take_request(
        &mut self,
        request: u64,
        command: RequestedCommand,
        now: Instant,
        out: &mut Vec<Response>,
    ) -> Result<(), End> {
        let (request, log) = self.number_of(request);
        match self.commands_for(log).requests.admit(request) {
            Admission::Take => {}
            Admission::Skip => return Ok(()),
            Admission::IgnoredShed => {
                let text = format!("request {request} came long after those before it were shed");
                return Err(End::Violation(ErrorCode::TooManyRequests, text));
            }
            Admission::Gap { expected } => {
                let text = format!("request {request} came where {expected} was due");
                return Err(End::Violation(ErrorCode::Gap, text));
            }
        }
        let in_flight = self.context.limits.configured.session_in_flight as usize;
        if self.commands_for(log).requests.is_over(request, in_flight) {
            self.submit(out);
            self.shed(log, request, Refusal::Overloaded { retry_ms: RETRY_MS }, out);
            return Ok(());
        }
        let permitted = self.parse_and_permit(command, log);
        let is_decided = !matches!(permitted, Ok((_, Permission::CheckAgain)));
        let checked = permitted
            .and_then(|(parsed, _)| parsed.finish())
            .and_then(|checked| self.with_room(checked))
            .and_then(|checked| self.with_level(checked, log));
        let (bytes, note) = match checked {
            Ok(CheckedCommand { bytes, note, is_expensive, .. }) => {
                if is_expensive {
                    self.rate_limiter.record(INVALID_OR_EXPENSIVE, now);
                }
                (bytes, note)
            }
            Err(invalid) => {
                metrics::request_refused(invalid.code.number());
                self.rate_limiter.record(INVALID_OR_EXPENSIVE, now);
                (invalid.command().encode(), Some(Note::InvalidRequest(invalid)))
            }
        };
        let commands = self.commands_for(log);
        if let Some(note) = note {
            commands.requests.note(request, note);
        }
        commands.batch.push(NumberedCommand { request, bytes, is_decided });
        Ok(())
    }

    /// A final permission to update a topic is remembered, so that further updates of it are only parsed.
    fn parse_and_permit(
        &mut self,
        command: RequestedCommand,
        log: Log,
    ) -> Result<(ParsedCommand, Permission), InvalidRequest> {
        let (updated, parsed) = match command {
            RequestedCommand::Update(record) => {
                (Command::updated_topic(&record), translate::update(record)?)
            }
            RequestedCommand::Other(command) => (None, translate::command(Ok(*command))?),
            RequestedCommand::Encoded(body) => {
                (None, translate::command(ClientCommand::decode(&body))?)
            }
            RequestedCommand::Made(command) => (None, ParsedCommand::of(*command)),
            RequestedCommand::Undecodable(error) => (None, translate::command(Err(error))?),
        };
        if updated.is_some_and(|topic| Log::of(topic.0) == log && self.permitted.contains(&topic)) {
            return Ok((parsed, Permission::Final));
        }
        let permission = self.permit(&parsed.command, log)?;
        if let (Some(topic), Permission::Final) = (updated, permission)
            && self.rights.decided_everywhere(PathPermission::UpdateTopic).is_none()
        {
            if self.permitted.len() >= PERMITTED_MAX {
                self.permitted.clear();
            }
            self.permitted.insert(topic);
        }
        Ok((parsed, permission))
    }

    /// Checks whether the session may send a command to a log, by the state that this node has applied.
    fn permit(&self, command: &Command, log: Log) -> Result<Permission, InvalidRequest> {
        if let Some(local) = self.context.local() {
            placement::check(command, local.replicated(), log)?;
            // Clients of earlier versions send removals to both logs, and the one without the topic does not know its owner.
            if !placement::removes_here(command, local.replicated(), log) {
                return Ok(Permission::Final);
            }
        }
        let is_update = matches!(
            command,
            Command::Update(_)
                | Command::SetByPath(_)
                | Command::UpdateWith(_)
                | Command::PublishMessage(_)
        );
        if is_update && self.rights.decided_everywhere(PathPermission::UpdateTopic) == Some(true) {
            return Ok(Permission::Final);
        }
        // The session may not know its newest rights yet.
        let view = self.context.replication.view();
        let newest = view.session(self.session).map(|record| self.context.rights.of(&view, record));
        let rights = newest.as_ref().unwrap_or(&self.rights);
        let local = self.context.local().filter(|_| log == Log::Node).map(|local| local.view());
        let topics = local.as_ref().unwrap_or(&view).topics();
        let asker = Asker { rights, principal: &self.principal };
        authorize(command, rights, &self.principal, topics)
            .and_then(|()| authorize_indirect(command, asker, view.sessions()))
            .map_err(InvalidRequest::denied)?;
        if log == Log::Cluster {
            // Before there are rules, the machine has none to decide by.
            let has_rules = view.configuration().feature_level() >= FeatureLevel::SECURITY;
            return Ok(Permission::final_if(!has_rules || is_decided(command, rights, topics)));
        }
        // The local log does not know the session's permissions: its writer asks for them to check again.
        if updates_unknown(command, topics) {
            let (code, text) = (ErrorCode::NoSuchTopic, "no topic has this identifier");
            return Err(InvalidRequest { code, text: text.to_owned() });
        }
        if let Command::RemoveTopics(remove) = command {
            authorize_removal(remove, rights, &self.principal, topics)
                .map_err(InvalidRequest::denied)?;
            // Other topics may match when it is written.
            return Ok(Permission::CheckAgain);
        }
        Ok(Permission::final_if(is_decided(command, rights, topics)))
    }

    /// A change of interest has room only if the client reads what belongs to those before it.
    fn with_room(&self, checked: CheckedCommand) -> Result<CheckedCommand, InvalidRequest> {
        let is_full = matches!(checked.note, Some(Note::ChangesInterest(_)))
            && self.events.subscriber.changes_ahead() >= CHANGES_AHEAD_MAX;
        if !is_full {
            return Ok(checked);
        }
        let text =
            format!("the event stream was not read for {CHANGES_AHEAD_MAX} changes of selections");
        Err(InvalidRequest { code: ErrorCode::TooManyRequests, text })
    }

    /// All members must be able to read the command. The cluster's level never falls, so the one known here
    /// is enough.
    fn with_level(
        &self,
        checked: CheckedCommand,
        log: Log,
    ) -> Result<CheckedCommand, InvalidRequest> {
        let needed = checked.feature_level;
        if needed == FeatureLevel::OLDEST {
            return Ok(checked);
        }
        let cluster = self.context.delivery(log).view().configuration().feature_level();
        if needed <= cluster {
            return Ok(checked);
        }
        let text = format!(
            "the cluster has feature level {cluster}, and this needs {needed}: some nodes run an older version, \
             or have a lower cluster.feature_level"
        );
        Err(InvalidRequest { code: ErrorCode::FeatureLevel, text })
    }

    /// This request and all above it are not taken.
    fn shed(&mut self, log: Log, first: u64, reason: Refusal, out: &mut Vec<Response>) {
        if self.commands_for(log).requests.shed_from(first) {
            let (code, retry_ms) = refusal::refusal(reason);
            metrics::request_refused(code.number());
            out.push(Response::Throttled { first: log.mark(first), code, retry_ms });
        }
    }

    pub(super) fn take_answer(
        &mut self,
        answered: &Answered,
        out: &mut Vec<Response>,
    ) -> Result<(), End> {
        let Answered { origin, index, outcome } = answered;
        let (number, index) = (origin.request, *index);
        let log = Log::of(index.0);
        let request = log.mark(number);
        if let Outcome::Rejected(reason @ (Rejection::StaleEpoch | Rejection::NoSuchSession)) =
            outcome
        {
            let code = match reason {
                // The session has just been forgotten there, and continues on a new connection.
                _ if log == Log::Node => {
                    let (code, retry_ms) = (ErrorCode::NotReady, RETRY_MS);
                    return Err(End::Ended(Ending { code, retry_ms, already_recorded: false }));
                }
                Rejection::StaleEpoch => ErrorCode::TakenOver,
                other => refusal::code(*other),
            };
            return Err(End::Ended(Ending { code, retry_ms: 0, already_recorded: true }));
        }
        if log == Log::Cluster {
            self.answered = self.answered.max(index);
        }
        let requests = &mut self.commands_for(log).requests;
        requests.answer(number);
        match requests.take_note(number) {
            Some(Note::InvalidRequest(invalid)) if matches!(outcome, Outcome::Rejected(_)) => {
                out.push(refused_reply(request, index, invalid.code, invalid.text));
                return Ok(());
            }
            Some(Note::Explained(reason, text)) if *outcome == Outcome::Rejected(reason) => {
                out.push(refused_reply(request, index, refusal::code(reason), text));
                return Ok(());
            }
            Some(Note::SelectsForOthers(selected)) if !matches!(outcome, Outcome::Rejected(_)) => {
                missing_topics::selected(&self.context, selected.sessions, &selected.selector);
            }
            Some(Note::ChangesInterest(selected)) if !matches!(outcome, Outcome::Rejected(_)) => {
                if let Some(Selected { selector, .. }) = selected {
                    missing_topics::selected(&self.context, vec![self.session], &selector);
                }
                let has_waited = self.events.past.is_some();
                self.follow(request, index, out);
                if has_waited {
                    self.read_record(out);
                }
            }
            Some(Note::AsksForTopics(name))
                if *outcome == Outcome::Rejected(Rejection::OverlappingWriter) =>
            {
                let view = self.context.replication.view();
                if let Some(text) = locks::describe_overlap(&view, &name) {
                    let code = ErrorCode::OverlappingWriter;
                    out.push(refused_reply(request, index, code, text));
                    return Ok(());
                }
            }
            _ => {}
        }
        out.push(match refusal::answer(outcome) {
            Answer::Plain(result) => Response::Acknowledged { request, index, result },
            Answer::Detailed(reply) => Response::Reply { request, index, reply: Box::new(reply) },
        });
        Ok(())
    }
}

/// The answer to a command that was refused, with an explanation.
fn refused_reply(request: u64, index: Index, code: ErrorCode, text: String) -> Response {
    let reply = Reply::Refused { code: code.number(), text };
    Response::Reply { request, index, reply: Box::new(reply) }
}
