//! Requests of clients to other clients: to the handler of a path, or to a session.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::choice::PathCall;
use super::deliver::{Handled, catch_up_before_refusal, check_sender, to_handler, to_session};
use crate::context::GatewayContext;
use crate::session::credentials::rights_cache::RightsCache;
use crate::session::refusal::RETRY_MS;
use crate::session::request::reads::{has_ended, refused};
use crate::session::request::translate::{self, InvalidRequest};
use quorate_domain::id::SessionId;
use quorate_domain::limits::Limit;
use quorate_domain::limits::RECIPIENTS_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::session::filter::{FilteredSession, SessionFilter};
use quorate_domain::session::handlers::HandlerKind;
use quorate_domain::session::record::Session;
use quorate_domain::session::state::SessionState;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::requests::{
    CallAnswer, CallOutcome, Recipients, RecipientsQuery, RequestCall, SendRequest, SessionCall,
};
use quorate_protocol::topic::WireValue;
use quorate_runtime::telemetry::metrics;

/// The pause after which a session that is changing its node is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Characters of a handler's explanation that the sender receives.
const REASON_LETTERS_MAX: usize = 1_024;

/// Checks the sender of a request, its permission, the form of the request and the feature level, in this order.
///
/// # Errors
/// The refusal.
pub(super) fn check(
    known: &RightsCache,
    view: &Machine,
    sender: SessionId,
    asked: &SendRequest,
) -> Result<(), Answer> {
    view.session(sender).ok_or_else(has_ended)?;
    check_sender(known, view, sender, permission_for(asked), &asked.path)
        .map_err(|missing| denied(&missing))?;
    check_form(asked)
}

/// The permission that the sender of a request needs at its path.
pub(crate) fn permission_for(asked: &SendRequest) -> PathPermission {
    match asked.session {
        Some(_) => PathPermission::SendToSession,
        None => PathPermission::SendToMessageHandler,
    }
}

fn check_form(asked: &SendRequest) -> Result<(), Answer> {
    let invalid = |invalid: InvalidRequest| refused(invalid.code, &invalid.text, None);
    translate::path(&asked.path).map_err(invalid)?;
    translate::typed_value(asked.value.clone()).map_err(invalid)?;
    Ok(())
}

/// The refusal of a request from a client without a session.
pub(crate) fn refuse_sessionless(asked: &SendRequest) -> Answer {
    let no_session = || refused(ErrorCode::NoSuchSession, "a request needs a session", None);
    check_form(asked).err().unwrap_or_else(no_session)
}

/// Sends a request that has passed [`check`], and waits for its answer. A refusal with a time for a retry means that no
/// client has received it.
pub(super) async fn send(
    context: &Arc<GatewayContext>,
    sender: SessionId,
    asked: &SendRequest,
    deadline: Instant,
) -> Result<Answer, Answer> {
    let answer = match asked.session {
        Some(session) => ask_session(context, sender, session, asked, deadline).await?,
        None => ask_handler(context, sender, asked, deadline).await?,
    };
    response(answer)
}

async fn ask_handler(
    context: &Arc<GatewayContext>,
    sender: SessionId,
    asked: &SendRequest,
    deadline: Instant,
) -> Result<CallAnswer, Answer> {
    let call = |path: &str, properties| {
        SessionCall::Request(RequestCall {
            path: asked.path.clone(),
            value: asked.value.clone(),
            sender,
            properties,
            handler: Some(path.to_owned()),
        })
    };
    let (kind, path) = (HandlerKind::Requests, &*asked.path);
    let handler = PathCall { kind, path, sender, spread: asked.spread, call: &call };
    let code = match to_handler(context, handler, deadline).await {
        Handled::Answered(answer) => return Ok(answer),
        Handled::NoHandler => ErrorCode::NoHandler,
        Handled::Busy => return Err(busy()),
        Handled::Lost => ErrorCode::RequestLost,
        Handled::TimedOut => ErrorCode::RequestTimeout,
        Handled::Denied(missing) => return Err(denied(&missing)),
        Handled::TooManyProperties => {
            let text =
                "the handler asks for more properties of this session than a request can hold";
            return Err(refused(ErrorCode::TooMany, text, None));
        }
    };
    Err(refused(code, "", None))
}

async fn ask_session(
    context: &Arc<GatewayContext>,
    sender: SessionId,
    session: SessionId,
    asked: &SendRequest,
    deadline: Instant,
) -> Result<CallAnswer, Answer> {
    let call = SessionCall::Request(RequestCall {
        path: asked.path.clone(),
        value: asked.value.clone(),
        sender,
        properties: std::collections::BTreeMap::new(),
        handler: None,
    });
    let needed = PathPermission::SendToSession;
    let mut may_be_behind = true;
    let code = loop {
        let state = {
            let view = context.replication.shared_view();
            check_sender(&context.credentials.rights, &view, sender, needed, &asked.path)
                .map_err(|it| denied(&it))?;
            view.session(session).map(|found| found.state())
        };
        match state {
            None | Some(SessionState::Detached { .. }) if std::mem::take(&mut may_be_behind) => {
                catch_up_before_refusal(context, deadline).await;
                continue;
            }
            None => break ErrorCode::NoSuchSession,
            Some(SessionState::Detached { .. }) => break ErrorCode::NotConnected,
            Some(SessionState::Active) => {}
        }
        match to_session(context, session, call.clone(), deadline).await {
            CallOutcome::Answered(answer) => return Ok(answer),
            CallOutcome::Busy => return Err(busy()),
            CallOutcome::Lost => break ErrorCode::RequestLost,
            CallOutcome::TimedOut => break ErrorCode::RequestTimeout,
            CallOutcome::NotTaken => break ErrorCode::NoRequestStream,
            CallOutcome::NotConnected => {}
        }
        // It is changing its node, or its node fails.
        let again = context.clock.now() + RETRY_INTERVAL;
        if again >= deadline {
            break ErrorCode::NotConnected;
        }
        tokio::time::sleep_until(again).await;
    };
    Err(refused(code, "", None))
}

fn busy() -> Answer {
    metrics::limit_exceeded(Limit::HandlerRequests);
    refused(ErrorCode::HandlerBusy, &Limit::HandlerRequests.exceeded().to_string(), None)
}

fn denied(missing: &Denied) -> Answer {
    refused(ErrorCode::PermissionDenied, &missing.to_string(), None)
}

/// What a client has answered, for the one that has asked.
fn response(answer: CallAnswer) -> Result<Answer, Answer> {
    let reason = |text: &str| text.chars().take(REASON_LETTERS_MAX).collect::<String>();
    let (code, text) = match answer {
        CallAnswer::Value(value) => return Ok(Answer::Response(value)),
        CallAnswer::Rejected(text) => (ErrorCode::RequestRejected, reason(&text)),
        CallAnswer::WrongType(text) => (ErrorCode::IncompatibleType, reason(&text)),
        CallAnswer::NoStream => (ErrorCode::NoRequestStream, String::new()),
        CallAnswer::Received => {
            (ErrorCode::RequestRejected, "the client has answered without a value".to_owned())
        }
    };
    Err(refused(code, &text, None))
}

/// An answer as its sender may receive it: a value that is none of its type is no answer.
pub(crate) fn checked(answer: CallAnswer) -> CallAnswer {
    let CallAnswer::Value(value) = answer else { return answer };
    let value_type = value.value_type;
    match translate::typed_value(value) {
        Ok(typed) => CallAnswer::Value(WireValue { value_type, bytes: typed.bytes }),
        Err(invalid) => {
            CallAnswer::Rejected(format!("the client's answer is not valid: {}", invalid.text))
        }
    }
}

/// All connected sessions that a filter selects, evaluated in a separate thread.
pub(crate) async fn recipients(
    context: &Arc<GatewayContext>,
    principal: &Arc<str>,
    query: &RecipientsQuery,
    view: Machine,
) -> Result<Answer, Answer> {
    let invalid =
        |error: &dyn ToString| refused(ErrorCode::InvalidFilter, &error.to_string(), None);
    let filter = SessionFilter::parse(&query.filter).map_err(|error| invalid(&error))?;
    let Some(_turn) = context.permits.expensive_fetches.acquire(principal).await else {
        return Err(refused(ErrorCode::Draining, "the node stops", Some(RETRY_MS)));
    };
    let evaluated = context
        .supervisor
        .blocking("recipients", move || connected(&view, &filter, RECIPIENTS_MAX));
    let stopped = |_| refused(ErrorCode::Draining, "the node stops", Some(RETRY_MS));
    let sessions = evaluated.await.map_err(stopped)?.ok_or_else(|| {
        let text = format!("the filter selects more than {RECIPIENTS_MAX} sessions");
        refused(ErrorCode::TooMany, &text, None)
    })?;
    Ok(Answer::Recipients(Recipients { sessions }))
}

/// The connected sessions that a filter selects; none if there are more than `max`.
fn connected(view: &Machine, filter: &SessionFilter, max: usize) -> Option<Vec<SessionId>> {
    let members = view.configuration().members();
    let connected = members.iter().flat_map(|(node, _)| view.sessions_hosted_by(node));
    let selected = connected.filter(|one| filter.matches(&FilteredSession::of(one, members)));
    let mut selected: Vec<_> = selected.map(Session::id).take(max + 1).collect();
    selected.sort_unstable();
    (selected.len() <= max).then_some(selected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::command::entry::{Payload, Proposal};
    use quorate_domain::command::{AddMember, Command, DetachSession, OpenSession};
    use quorate_domain::id::{NodeId, Origin};

    #[test]
    fn a_filter_selects_a_bounded_number_of_sessions() {
        let entry = |commands: Vec<Command>| {
            let proposal =
                |one: &Command| Proposal { origin: Origin::default(), command: one.encode() };
            Payload { proposals: commands.iter().map(proposal).collect(), ..Payload::default() }
        };
        let member = AddMember { name: "n1".to_owned(), nonce: 1, replica: false };
        let mut view = Machine::new();
        view.apply(1, &entry(vec![Command::AddMember(member)]));
        let (node, _) = view.configuration().members().iter().next().unwrap();
        let open = |id| {
            Command::OpenSession(OpenSession {
                principal: "ann".to_owned(),
                reconnect_timeout_ms: 60_000,
                ..OpenSession::plain(SessionId(id), node, 1)
            })
        };
        let detach = Command::DetachSession(DetachSession { session: SessionId(2), epoch: 1 });
        view.apply(2, &entry((1..=4).map(open).chain([detach]).collect()));
        let filter = SessionFilter::parse("all").unwrap();
        assert_eq!(connected(&view, &filter, 3).unwrap(), [1, 3, 4].map(SessionId));
        assert_eq!(connected(&view, &filter, 2), None);
    }

    #[test]
    fn a_request_is_refused_for_the_first_check_that_it_fails() {
        let [client, without_roles, ended] = [1, 2, 3].map(SessionId);
        let open = |session, roles: &[&str]| {
            let roles = roles.iter().copied().map(str::to_owned).collect();
            let open = OpenSession { roles, ..OpenSession::plain(session, NodeId(1), 1) };
            Proposal { origin: Origin::default(), command: Command::OpenSession(open).encode() }
        };
        let proposals = vec![open(client, &["CLIENT"]), open(without_roles, &[])];
        let mut view = Machine::new();
        view.apply(1, &Payload { log_time_ms: 0, wall_time_ms: 0, proposals });
        let request = |path: &str, session| SendRequest {
            path: path.to_owned(),
            value: WireValue { value_type: 2, bytes: Some(bytes::Bytes::from_static(b"{}")) },
            session,
            spread: false,
        };
        let code = |refusal: Answer| match refusal {
            Answer::Refused { code, .. } => ErrorCode::from(code),
            other => panic!("{other:?}"),
        };
        for (sender, asked, expected) in [
            (ended, request("", None), ErrorCode::NoSuchSession),
            (without_roles, request("", None), ErrorCode::PermissionDenied),
            (client, request("a", Some(without_roles)), ErrorCode::PermissionDenied),
            (client, request("", None), ErrorCode::InvalidPath),
        ] {
            let refusal = check(&RightsCache::default(), &view, sender, &asked).unwrap_err();
            assert_eq!(code(refusal), expected, "{asked:?}");
        }
        assert_eq!(code(refuse_sessionless(&request("", None))), ErrorCode::InvalidPath);
        assert_eq!(code(refuse_sessionless(&request("a", None))), ErrorCode::NoSuchSession);
    }

    #[test]
    fn an_answer_is_a_legal_value_or_a_reason() {
        let value = |value_type, bytes: &'static [u8]| {
            let bytes = Some(bytes::Bytes::from_static(bytes));
            CallAnswer::Value(WireValue { value_type, bytes })
        };
        assert_eq!(checked(value(2, b"{}")), value(2, b"{}"));
        for illegal in [value(2, b"{"), value(4, b"1"), value(9, b"")] {
            let rejected = checked(illegal);
            assert!(matches!(rejected, CallAnswer::Rejected(_)), "{rejected:?}");
        }
        let long = response(CallAnswer::Rejected("ü".repeat(5_000))).unwrap_err();
        let Answer::Refused { code, text, retry_ms } = long else { panic!("{long:?}") };
        assert_eq!((code, retry_ms), (ErrorCode::RequestRejected.number(), None));
        assert_eq!(text.chars().count(), REASON_LETTERS_MAX);
    }
}
