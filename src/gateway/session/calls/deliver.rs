//! Has a client answer a call, whichever node serves it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::context::{GatewayContext, REQUEST_TIMEOUT_MAX};
use crate::routing::Candidate;
use crate::session::credentials::rights_cache::RightsCache;
use quorate_domain::id::SessionId;
use quorate_domain::limits::CALL_PROPERTIES_BYTES_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::{GlobalPermission, PathPermission};
use quorate_domain::session::filter::{Filtered as _, FilteredSession};
use quorate_domain::session::handlers::HandlerKind;
use quorate_domain::session::record::Session;
use quorate_domain::session::state::SessionState;
use quorate_protocol::read::requests::{CallAnswer, CallOutcome, ForwardedCall, SessionCall};
use quorate_replication::{CallPurpose, PeerFault};
use quorate_runtime::clock::milliseconds;

/// How often a node that waits for a client of another one looks whether that client is still connected there.
const CONNECTED_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after which handlers that could not be reached are tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// All fixed properties of a session.
const ALL_FIXED: &str = "$*";
/// All other properties of a session.
const ALL_OTHERS: &str = "*";

/// A call to whoever handles a path.
pub(super) struct PathCall<'a> {
    pub(super) kind: HandlerKind,
    pub(super) path: &'a str,
    /// Who asks or selects.
    pub(super) sender: SessionId,
    /// See [`Router::choose`](crate::routing::Router::choose).
    pub(super) spread: bool,
    /// Makes the call for the handler at this path, which has asked for these properties of the sender.
    pub(super) call: &'a (dyn Fn(&str, BTreeMap<String, String>) -> SessionCall + Send + Sync),
}

/// What became of a call to the handler of a path.
#[derive(Debug)]
pub(super) enum Handled {
    /// The handler has answered.
    Answered(CallAnswer),
    /// No connected session handles the path.
    NoHandler,
    /// Too many calls wait for every handler.
    Busy,
    /// The handler's connection has ended; it may have received the call.
    Lost,
    /// There was no answer in time.
    TimedOut,
    /// The handler asks for more properties of the sender than a call can hold.
    TooManyProperties,
    /// The sender may not send the request any more.
    Denied(Denied),
}

/// Has the handler of a path answer: the most specific one in the cluster. A call that a handler has not received goes to
/// another one; one that it may have received never does.
pub(super) async fn to_handler(
    context: &Arc<GatewayContext>,
    asked: PathCall<'_>,
    deadline: Instant,
) -> Handled {
    let (mut passed_over, mut is_busy) = (PassedOver::default(), false);
    loop {
        let found = {
            let view = context.replication.view();
            if asked.kind == HandlerKind::Requests {
                let needed = PathPermission::SendToMessageHandler;
                if let Err(denied) =
                    check_sender(&context.rights, &view, asked.sender, needed, asked.path)
                {
                    return Handled::Denied(denied);
                }
            }
            find(context, &view, &asked, &passed_over).map(|(path, handler)| {
                let handler = handler?;
                let properties = properties(context, &view, &asked, &path, handler);
                Some((handler, properties.map(|properties| (asked.call)(&path, properties))))
            })
        };
        let (handler, call) = match found {
            Some(Some((_, None))) => return Handled::TooManyProperties,
            Some(Some((handler, Some(call)))) => (handler, call),
            // There is none, or their clients do not take calls.
            None => return Handled::NoHandler,
            Some(None) if is_busy => return Handled::Busy,
            Some(None) => {
                // They are connected as far as this node knows, and could not be reached: they may be moving to other
                // nodes, or their nodes fail.
                passed_over.unreached.clear();
                let again = context.clock.now() + RETRY_INTERVAL;
                if again >= deadline {
                    return Handled::TimedOut;
                }
                tokio::time::sleep_until(again).await;
                continue;
            }
        };
        match to_session(context, handler, call, deadline).await {
            // It gives up its handler, which the cluster has not applied yet.
            CallOutcome::Answered(CallAnswer::NoStream) | CallOutcome::NotTaken => {
                passed_over.gone.insert(handler);
            }
            CallOutcome::Answered(answer) => return Handled::Answered(answer),
            CallOutcome::Lost => return Handled::Lost,
            CallOutcome::TimedOut => return Handled::TimedOut,
            CallOutcome::Busy => {
                is_busy = true;
                passed_over.unreached.insert(handler);
            }
            CallOutcome::NotConnected => {
                passed_over.unreached.insert(handler);
            }
        }
    }
}

/// Checks whether the sender of a request may send it now. One that this node does not know was checked by its own.
///
/// # Errors
/// [`Denied`] names the missing permission.
pub(super) fn check_sender(
    known: &RightsCache,
    view: &Machine,
    sender: SessionId,
    permission: PathPermission,
    path: &str,
) -> Result<(), Denied> {
    match view.session(sender) {
        Some(sender) if !known.of(view, sender).may(permission, path) => {
            Err(Denied::Path(permission, path.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Whether a session may receive a call in this state, and its sender may send it.
pub(crate) fn is_permitted(
    known: &RightsCache,
    view: &Machine,
    session: SessionId,
    call: &SessionCall,
) -> bool {
    let may_handle = || {
        let session = view.session(session);
        session.is_some_and(|it| known.of(view, it).may_globally(GlobalPermission::RegisterHandler))
    };
    let SessionCall::Request(request) = call else { return may_handle() };
    let is_sent =
        |permission| check_sender(known, view, request.sender, permission, &request.path).is_ok();
    match request.handler {
        Some(_) => is_sent(PathPermission::SendToMessageHandler) && may_handle(),
        None => is_sent(PathPermission::SendToSession),
    }
}

/// The handlers that have been tried, and have not received the call.
#[derive(Debug, Default)]
struct PassedOver {
    /// They do not handle the path any more.
    gone: BTreeSet<SessionId>,
    /// Too many calls wait for them, or their connections.
    unreached: BTreeSet<SessionId>,
}

/// The nearest path with connected handlers, and the one that gets the call; none of them if all have been tried. No
/// handler of a path further up gets what belongs to them.
fn find(
    context: &GatewayContext,
    view: &Machine,
    asked: &PathCall<'_>,
    passed_over: &PassedOver,
) -> Option<(Arc<str>, Option<SessionId>)> {
    let mut places = view.sessions().handlers().upwards(asked.kind, asked.path);
    places.find_map(|(path, handlers)| {
        let candidates = handlers.keys().filter(|session| !passed_over.gone.contains(session));
        let candidates = candidates.filter_map(|session| {
            let session = view.session(*session)?;
            let may =
                context.rights.of(view, session).may_globally(GlobalPermission::RegisterHandler);
            (may && session.state() == SessionState::Active)
                .then(|| Candidate { session: session.id(), host: session.host() })
        });
        let mut candidates: Vec<Candidate> = candidates.collect();
        if candidates.is_empty() {
            return None;
        }
        candidates.retain(|candidate| !passed_over.unreached.contains(&candidate.session));
        let is_first = passed_over.unreached.is_empty();
        let chosen = context.router.choose(asked.sender, path, asked.spread, is_first, candidates);
        Some((Arc::clone(path), chosen))
    })
}

/// The properties of the sender that a handler has asked for and may see; none if they are too many for a call.
fn properties(
    context: &GatewayContext,
    view: &Machine,
    asked: &PathCall<'_>,
    path: &str,
    handler: SessionId,
) -> Option<BTreeMap<String, String>> {
    let registered = view.sessions().handlers().get(asked.kind, path, handler);
    let keys = registered.map_or(&[][..], |registered| &registered.properties);
    let (Some(sender), Some(session)) = (view.session(asked.sender), view.session(handler)) else {
        return Some(BTreeMap::new());
    };
    if keys.is_empty()
        || !context.rights.of(view, session).may_globally(GlobalPermission::ViewSession)
    {
        return Some(BTreeMap::new());
    }
    let found = chosen_properties(view, sender, keys);
    let bytes = found.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    (bytes <= CALL_PROPERTIES_BYTES_MAX).then_some(found)
}

fn chosen_properties(
    view: &Machine,
    sender: &Session,
    keys: &[String],
) -> BTreeMap<String, String> {
    let seen = FilteredSession::of(sender, view.configuration().members());
    let own = || sender.properties().keys().map(String::as_str);
    let computed = ["$SessionId", "$ServerName", "$Roles"];
    let keys = keys.iter().flat_map(|key| -> Vec<&str> {
        match key.as_str() {
            ALL_FIXED => own().filter(|key| key.starts_with('$')).chain(computed).collect(),
            ALL_OTHERS => own().filter(|key| !key.starts_with('$')).collect(),
            key => vec![key],
        }
    });
    keys.filter_map(|key| Some((key.to_owned(), seen.property(key)?.into_owned()))).collect()
}

/// Has a session answer a call.
pub(super) async fn to_session(
    context: &Arc<GatewayContext>,
    session: SessionId,
    call: SessionCall,
    deadline: Instant,
) -> CallOutcome {
    let found = {
        let view = context.replication.view();
        let record = view.session(session).filter(|record| record.state() == SessionState::Active);
        record.map(|record| (record.host(), record.epoch()))
    };
    let Some((host, epoch)) = found else { return CallOutcome::NotConnected };
    if host == context.replication.member().id {
        return call_here(context, session, call, deadline).await;
    }
    let patience = deadline.saturating_duration_since(context.clock.now());
    let wait_ms = u32::try_from(milliseconds(patience)).unwrap_or(u32::MAX);
    let sender = match &call {
        SessionCall::Request(request) => request.sender,
        SessionCall::MissingTopics(missing) => missing.session,
    };
    let question = ForwardedCall { session, call, wait_ms }.encode();
    let calls = context.replication.calls();
    let place = calls.place(host, CallPurpose::Call, sender.0);
    let Ok(_place) = tokio::time::timeout_at(deadline, place).await else {
        return CallOutcome::Busy;
    };
    tokio::select! {
        answer = calls.call(host, CallPurpose::Call, &question, patience) => match answer {
            Ok(answer) => CallOutcome::decode(&answer).unwrap_or(CallOutcome::Lost),
            Err(PeerFault::Unknown | PeerFault::NotConnected | PeerFault::WrongNode) => {
                CallOutcome::NotConnected
            }
            Err(PeerFault::Deadline) => CallOutcome::TimedOut,
            Err(PeerFault::Closed) => CallOutcome::Lost,
        },
        () = left(context, session, epoch) => CallOutcome::Lost,
    }
}

/// Completes when a session no longer has the connection of this epoch.
async fn left(context: &GatewayContext, session: SessionId, epoch: u32) {
    let is_there = || {
        let view = context.replication.view();
        let record = view.session(session);
        record.is_some_and(|one| one.epoch() == epoch && one.state() == SessionState::Active)
    };
    while is_there() {
        tokio::time::sleep(CONNECTED_INTERVAL).await;
    }
}

async fn call_here(
    context: &GatewayContext,
    session: SessionId,
    call: SessionCall,
    deadline: Instant,
) -> CallOutcome {
    let asked = match context.registry.call(session, call) {
        Ok(asked) => asked,
        Err(outcome) => return outcome,
    };
    match tokio::time::timeout_at(deadline, asked.answer()).await {
        Ok(Ok(answer)) => CallOutcome::Answered(answer),
        Ok(Err(ended)) if ended.was_taken => CallOutcome::Lost,
        Ok(Err(_)) => CallOutcome::NotConnected,
        Err(_) => CallOutcome::TimedOut,
    }
}

/// Lets the other members call clients that are connected here.
pub(crate) fn serve_members(context: &Arc<GatewayContext>) {
    // The context holds what holds this.
    let gateway = Arc::downgrade(context);
    context.replication.calls().handle(CallPurpose::Call, move |question| {
        let gateway = gateway.clone();
        async move {
            let outcome = match gateway.upgrade() {
                Some(gateway) => answer(&gateway, &question).await?,
                // The gateway has stopped.
                None => CallOutcome::NotConnected,
            };
            Some(outcome.encode())
        }
    });
}

async fn answer(context: &GatewayContext, question: &Bytes) -> Option<CallOutcome> {
    let ForwardedCall { session, call, wait_ms } = ForwardedCall::decode(question).ok()?;
    let patience = Duration::from_millis(wait_ms.into()).min(REQUEST_TIMEOUT_MAX);
    let deadline = context.clock.now() + patience;
    Some(call_here(context, session, call, deadline).await)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::command::entry::{Payload, Proposal};
    use quorate_domain::command::{Command, OpenSession};
    use quorate_domain::id::{NodeId, Origin};
    use quorate_protocol::read::requests::{MissingTopics, RequestCall};
    use quorate_protocol::topic::WireValue;

    #[test]
    fn a_call_needs_the_present_rights_of_both_sides() {
        let [control, client, none, unknown] = [1, 2, 3, 4].map(SessionId);
        let open = |(session, roles): (SessionId, &[&str])| {
            let roles = roles.iter().copied().map(str::to_owned).collect();
            let open = OpenSession { roles, ..OpenSession::plain(session, NodeId(1), 1) };
            Proposal { origin: Origin::default(), command: Command::OpenSession(open).encode() }
        };
        let sessions = [(control, &["CLIENT_CONTROL"][..]), (client, &["CLIENT"]), (none, &[])];
        let proposals = Vec::from(sessions.map(open));
        let mut view = Machine::new();
        view.apply(1, &Payload { log_time_ms: 0, wall_time_ms: 0, proposals });
        let request = |sender, handler: Option<&str>| {
            SessionCall::Request(RequestCall {
                path: "a/b".to_owned(),
                value: WireValue { value_type: 1, bytes: None },
                sender,
                properties: BTreeMap::new(),
                handler: handler.map(str::to_owned),
            })
        };
        let missing = SessionCall::MissingTopics(MissingTopics {
            handler: "a".to_owned(),
            selector: ">a/b".to_owned(),
            prefix: "a/b".to_owned(),
            session: none,
            properties: BTreeMap::new(),
            node: "n1".to_owned(),
        });
        let known = RightsCache::default();
        for (session, call, expected) in [
            (control, request(client, Some("a")), true),
            (control, request(none, Some("a")), false),
            (client, request(client, Some("a")), false),
            (none, request(control, None), true),
            (none, request(client, None), false),
            // Its own node has checked it.
            (none, request(unknown, None), true),
            (control, missing.clone(), true),
            (client, missing, false),
        ] {
            assert_eq!(is_permitted(&known, &view, session, &call), expected, "{call:?}");
        }
    }
}
