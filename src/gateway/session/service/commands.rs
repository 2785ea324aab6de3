//! The commands of a client: admitted in the order of their numbers, checked, proposed together, and answered.

use bytes::Bytes;
use tokio::time::Instant;

use super::expense::{is_transaction, priced};
use super::permission::Permission;
use super::{End, INVALID_OR_EXPENSIVE, RequestedCommand, Response, Session};
use crate::log::Log;
use crate::queues::describe_full;
use crate::session::calls::missing_topics;
use crate::session::local_log::SessionCommands;
use crate::session::refusal::{self, Answer, RETRY_MS};
use crate::session::registry::Ending;
use crate::session::request::locks;
use crate::session::request::transaction::step_of;
use crate::session::request::translate::{self, CheckedCommand, InvalidRequest};
use crate::session::request_window::{Admission, NamedTopic, Note, Selected};
use quorate_domain::command::step::StepAction;
use quorate_domain::constraint::Constraint;
use quorate_domain::id::{Index, LOCAL};
use quorate_domain::limits::ClientClass;
use quorate_domain::machine::Answered;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::views::{JsonPatch, PatchFailure};
use quorate_protocol::ErrorCode;
use quorate_protocol::server_message::Reply;
use quorate_replication::log_state::{NumberedCommand, Refusal};
use quorate_runtime::memory::LARGE_BYTES;
use quorate_runtime::telemetry::metrics;

/// Changes of a session's interest that have been applied and whose items have not all been sent; further
/// ones are refused until the client has read some of them.
const CHANGES_AHEAD_MAX: usize = 4_096;
/// The copies of an unanswered command: the command itself, and the entry or frame in which it travels.
const COPIES: usize = 2;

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
                let text = format!(
                    "request {request} arrived long after earlier requests were refused because of overload"
                );
                return Err(End::Violation(ErrorCode::TooManyRequests, text));
            }
            Admission::Gap { expected } => {
                let text = format!("expected request {expected}, but received request {request}");
                return Err(End::Violation(ErrorCode::Gap, text));
            }
        }
        let in_flight = self.context.limits.configured.session_in_flight as usize;
        let is_end_user = self.entitlement.class == ClientClass::EndUser;
        let (command, compiling) = if is_end_user { priced(command) } else { (command, 0) };
        // A command that has to wait must not have its policies compiled, or its steps authorized, at each attempt.
        let asked = command.decoded().filter(|_| is_end_user);
        let policies = asked.map_or(0, translate::policy_work);
        if self.commands_for(log).requests.is_over(request, in_flight)
            || asked.is_some_and(is_transaction) && self.must_wait(log.mark(request))
            || !self.admit_work(log.mark(request), compiling + policies)
        {
            self.postpone(log, request, out);
            return Ok(());
        }
        let permitted = self.parse_and_permit(command, log, now);
        if let Ok((parsed, _)) = &permitted {
            let applying = self.charge_applying(&parsed.command, log, now);
            if !self.admit_work(log.mark(request), applying) {
                self.postpone(log, request, out);
                return Ok(());
            }
            self.count_command(&parsed.command, compiling, now);
            self.note_take(log.mark(request), &parsed.command);
            if let Some(topic) = NamedTopic::of(&parsed.command) {
                self.commands_for(log).requests.note_topic(request, topic);
            }
        }
        let is_decided = !matches!(permitted, Ok((_, Permission::CheckAgain)));
        let checked = permitted
            .and_then(|(parsed, _)| {
                parsed.finish(|| self.context.replication.view().command_work())
            })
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
        if bytes.len() >= LARGE_BYTES {
            self.large_commands
                .insert(log.mark(request), self.buffers.count_copy(COPIES * bytes.len()));
        }
        let commands = self.commands_for(log);
        if let Some(note) = note {
            commands.requests.note(request, note);
        }
        commands.batch.push(NumberedCommand { request, bytes, is_decided });
        Ok(())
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
        Err(InvalidRequest::new(ErrorCode::TooManyRequests, text))
    }

    /// The cluster's feature level. It never falls, so it is read again only while it is below `needed`.
    pub(super) fn level_for(&mut self, needed: FeatureLevel) -> FeatureLevel {
        if self.feature_level < needed {
            self.feature_level =
                self.context.replication.shared_view().configuration().feature_level();
        }
        self.feature_level
    }

    /// All members must be able to read the command.
    fn with_level(
        &mut self,
        checked: CheckedCommand,
        log: Log,
    ) -> Result<CheckedCommand, InvalidRequest> {
        let needed = checked.feature_level;
        if needed <= FeatureLevel::LOCAL {
            return Ok(checked);
        }
        // Of the later commands, a local log takes only the newest writes.
        let cluster = match log == Log::Node && needed < FeatureLevel::SAFE_DEFAULTS {
            true => FeatureLevel::LOCAL,
            false => self.level_for(needed),
        };
        if needed <= cluster {
            return Ok(checked);
        }
        let text = format!(
            "the cluster has feature level {cluster}, and this needs {needed}: some nodes run an older version, \
             or have a lower cluster.feature_level"
        );
        Err(InvalidRequest::new(ErrorCode::FeatureLevel, text))
    }

    /// Proposes the earlier requests, and has the client send this one again.
    fn postpone(&mut self, log: Log, request: u64, out: &mut Vec<Response>) {
        self.submit(out);
        self.shed(log, request, Refusal::Overloaded { retry_ms: RETRY_MS }, out);
    }

    /// This request and all above it are not taken.
    fn shed(&mut self, log: Log, first: u64, reason: Refusal, out: &mut Vec<Response>) {
        let is_shed = |request| Log::of(request) == log && request >= log.mark(first);
        self.unanswered_work.shed(is_shed);
        self.large_commands.retain(|request, _| !is_shed(*request));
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
        self.unanswered_work.answered(request, &self.context.supervisor);
        self.large_commands.remove(&request);
        self.note_taken(request, index, outcome);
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
        let topic = requests.take_topic(number);
        match requests.take_note(number) {
            Some(Note::InvalidRequest(invalid)) if outcome.is_rejected() => {
                out.push(Response::Reply { request, index, reply: Box::new(invalid.into_reply()) });
                return Ok(());
            }
            Some(Note::Transaction(command)) => {
                if let Some(reply) = self.explain_step(command, outcome) {
                    out.push(Response::Reply { request, index, reply: Box::new(reply) });
                    return Ok(());
                }
            }
            Some(Note::Patch(patch)) => {
                if let Some((reason, text)) = explain_patch(&patch, outcome) {
                    out.push(refused_reply(request, index, refusal::code(reason), text));
                    return Ok(());
                }
            }
            Some(Note::Explained(reason, text)) if *outcome == Outcome::Rejected(reason) => {
                out.push(refused_reply(request, index, refusal::code(reason), text));
                return Ok(());
            }
            Some(Note::SelectsForOthers(selected)) if !matches!(outcome, Outcome::Rejected(_)) => {
                missing_topics::selected(
                    &self.context,
                    &self.buffers.holder(),
                    selected.sessions,
                    &selected.selector,
                );
            }
            Some(Note::ChangesInterest(selected)) if !matches!(outcome, Outcome::Rejected(_)) => {
                if let Some(Selected { selector, .. }) = selected {
                    missing_topics::selected(
                        &self.context,
                        &self.buffers.holder(),
                        vec![self.session],
                        &selector,
                    );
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
        if let &Outcome::Rejected(reason) = outcome
            && let value_type = topic.as_ref().and_then(NamedTopic::value_type)
            && let Some(text) = self.describe(reason, log, value_type, || {
                topic.and_then(|topic| self.path_of(topic, log))
            })
        {
            out.push(refused_reply(request, index, refusal::code(reason), text));
            return Ok(());
        }
        out.push(match refusal::answer(outcome) {
            Answer::Plain(result) => Response::Acknowledged { request, index, result },
            Answer::Detailed(reply) => Response::Reply { request, index, reply: Box::new(reply) },
        });
        Ok(())
    }

    /// The answer to an encoded transaction, if one of its steps has failed.
    fn explain_step(&self, command: Bytes, outcome: &Outcome) -> Option<Reply> {
        let &Outcome::StepRejected { step, reason } = outcome else { return None };
        let failed = step_of(command, step)?;
        let value_type = match &failed.action {
            StepAction::Publish { value, .. } => Some(value.value_type),
            _ => failed.value().map(|value| value.value_type),
        };
        let path = failed.path;
        let text = match reason {
            Rejection::TooExpensive => {
                Some("use fewer steps, or compare versions instead of large values".to_owned())
            }
            other => self.describe(other, Log::Cluster, value_type, || Some(path.clone())).or_else(
                || {
                    refusal::count(other);
                    other.exceeded().map(|it| it.to_string())
                },
            ),
        };
        let refused = InvalidRequest::new(refusal::code(reason), text.unwrap_or_default());
        Some(refused.at_step(step, path.as_str()).into_reply())
    }

    fn path_of(&self, topic: NamedTopic, log: Log) -> Option<TopicPath> {
        match topic {
            NamedTopic::Path(path, _) => Some(path),
            NamedTopic::Id(id, _) => {
                Some(self.context.delivery(log).view().topic(id)?.info().path.clone())
            }
        }
    }

    /// Names a limit, a type or a permission that is in the state and not in the rejection. `None` for other rejections, and
    /// if the topic or its quotas have been removed since.
    fn describe(
        &self,
        reason: Rejection,
        log: Log,
        value_type: Option<TopicType>,
        path: impl FnOnce() -> Option<TopicPath>,
    ) -> Option<String> {
        let view = || self.context.replication.shared_view();
        match reason {
            Rejection::IncompatibleValue => {
                let path = path()?;
                let own = self.context.delivery(log).shared_view().topic_at(&path)?.topic_type();
                Some(match value_type {
                    Some(given) => {
                        format!("{path} has the type {own}, and this {given} value does not fit it")
                    }
                    None => format!("{path} has the type {own}"),
                })
            }
            Rejection::NoSuchTopic if value_type.is_some() => {
                let path = path().filter(|it| !self.may_add(it, &Constraint::unconstrained()))?;
                let denied = Denied::Path(PathPermission::ModifyTopic, path.to_string());
                Some(format!("the topic cannot be added, because {denied}"))
            }
            Rejection::QuotaExceeded => {
                metrics::quota_refused();
                let quotas = view().configuration().security().store().describe_quotas(&path()?);
                (!quotas.is_empty()).then(|| format!("by the limit branch_quota, {quotas}"))
            }
            Rejection::StateLimit => {
                let limit =
                    self.context.delivery(log).shared_view().configuration().state_limit()?;
                let (topics, all) = (limit.topics_bytes(), limit.bytes);
                Some(format!("topics may fill {topics} of the {all} bytes of the state limit"))
            }
            full if full == Rejection::QueueFull => {
                Some(describe_full(&view(), path().as_ref(), full))
            }
            _ => None,
        }
    }
}

/// Why a patch has failed, if the reason is in the patch.
fn explain_patch(patch: &[u8], outcome: &Outcome) -> Option<(Rejection, String)> {
    let failure = match *outcome {
        Outcome::StepRejected { step, reason } => PatchFailure { operation: Some(step), reason },
        Outcome::Rejected(reason) => PatchFailure { operation: None, reason },
        _ => return None,
    };
    Some((failure.reason, JsonPatch::parse(patch).ok()?.explain(failure)?))
}

/// The answer to a command that was refused, with an explanation.
fn refused_reply(request: u64, index: Index, code: ErrorCode, text: String) -> Response {
    let reply = Reply::Refused { code: code.number(), text };
    Response::Reply { request, index, reply: Box::new(reply) }
}
