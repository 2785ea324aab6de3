//! Has a client answer a call, whichever node serves it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::choice::{Chosen, NoChoice, PassedOver, PathCall, choose};
use super::pending::{Asked, Asker};
use crate::context::{GatewayContext, REQUEST_TIMEOUT_MAX};
use crate::session::credentials::authenticate::catch_up;
use crate::session::credentials::rights_cache::RightsCache;
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::{GlobalPermission, PathPermission};
use quorate_domain::session::handlers::HandlerKind;
use quorate_domain::session::state::SessionState;
use quorate_protocol::read::requests::{CallAnswer, CallOutcome, ForwardedCall, SessionCall};
use quorate_replication::{CallPurpose, PeerFault};
use quorate_runtime::clock::milliseconds;

/// How often a node that waits for a client of another one looks whether that client is still connected there.
const CONNECTED_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after which handlers that could not be reached are tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The outcome of a call to the handler of a path.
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
    let mut passed_over = PassedOver::default();
    let mut is_busy = false;
    let mut may_be_behind = asked.kind == HandlerKind::Requests;
    // The caller has just checked the sender, whose rights can change before a further attempt.
    let mut is_checked = true;
    loop {
        let chosen = {
            let view = context.replication.shared_view();
            if !std::mem::take(&mut is_checked) && asked.kind == HandlerKind::Requests {
                let needed = PathPermission::SendToMessageHandler;
                if let Err(denied) = check_sender(
                    &context.credentials.rights,
                    &view,
                    asked.sender,
                    needed,
                    asked.path,
                ) {
                    return Handled::Denied(denied);
                }
            }
            choose(context, &view, &asked, &passed_over).map(
                |Chosen { session, path, properties }| {
                    (session, dispatch(context, &view, session, (asked.call)(path, properties)))
                },
            )
        };
        let (handler, dispatched) = match chosen {
            Ok(chosen) => chosen,
            Err(NoChoice::NoHandler) if std::mem::take(&mut may_be_behind) => {
                catch_up_before_refusal(context, deadline).await;
                continue;
            }
            Err(NoChoice::NoHandler) => return Handled::NoHandler,
            Err(NoChoice::TooManyProperties) => return Handled::TooManyProperties,
            Err(NoChoice::AllTried) if is_busy => return Handled::Busy,
            Err(NoChoice::AllTried) => {
                // The handlers are connected as far as this node knows, and could not be reached: they may be moving
                // to other nodes, or their nodes fail.
                passed_over.unreached.clear();
                let again = context.clock.now() + RETRY_INTERVAL;
                if again >= deadline {
                    return Handled::TimedOut;
                }
                tokio::time::sleep_until(again).await;
                continue;
            }
        };
        match dispatched.outcome(context, deadline).await {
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

/// Whether [`is_permitted`] gives the same result for two calls.
pub(crate) fn need_same_rights(one: &SessionCall, other: &SessionCall) -> bool {
    let (SessionCall::Request(one), SessionCall::Request(other)) = (one, other) else {
        return false;
    };
    (one.sender, one.handler.is_some(), &one.path)
        == (other.sender, other.handler.is_some(), &other.path)
}

/// Has a session answer a call.
pub(super) async fn to_session(
    context: &Arc<GatewayContext>,
    session: SessionId,
    call: SessionCall,
    deadline: Instant,
) -> CallOutcome {
    let dispatched = dispatch(context, &context.replication.shared_view(), session, call);
    dispatched.outcome(context, deadline).await
}

/// A call whose way is decided, so that the wait for its answer needs no state.
enum Dispatched<'a> {
    Here(Asked<'a, SessionCall, CallAnswer>),
    Elsewhere(Box<RemoteCall>),
    Failed(CallOutcome),
}

struct RemoteCall {
    host: NodeId,
    session: SessionId,
    epoch: u32,
    call: SessionCall,
}

impl Dispatched<'_> {
    async fn outcome(self, context: &GatewayContext, deadline: Instant) -> CallOutcome {
        match self {
            Self::Here(asked) => match tokio::time::timeout_at(deadline, asked.answer()).await {
                Ok(Ok(answer)) => CallOutcome::Answered(answer),
                Ok(Err(ended)) if ended.was_taken => CallOutcome::Lost,
                Ok(Err(_)) => CallOutcome::NotConnected,
                Err(_) => CallOutcome::TimedOut,
            },
            // Boxed, because every request copies its future.
            Self::Elsewhere(remote) => Box::pin(forward(context, *remote, deadline)).await,
            Self::Failed(outcome) => outcome,
        }
    }
}

fn dispatch<'a>(
    context: &'a GatewayContext,
    view: &Machine,
    session: SessionId,
    call: SessionCall,
) -> Dispatched<'a> {
    let record = view.session(session).filter(|record| record.state() == SessionState::Active);
    match record.map(|record| (record.host(), record.epoch())) {
        None => Dispatched::Failed(CallOutcome::NotConnected),
        Some((host, _)) if host == context.replication.member().id => {
            call_here(context, view, session, call)
        }
        Some((host, epoch)) => {
            Dispatched::Elsewhere(Box::new(RemoteCall { host, session, epoch, call }))
        }
    }
}

async fn forward(context: &GatewayContext, remote: RemoteCall, deadline: Instant) -> CallOutcome {
    let RemoteCall { host, session, epoch, call } = remote;
    let patience = deadline.saturating_duration_since(context.clock.now());
    let wait_ms = u32::try_from(milliseconds(patience)).unwrap_or(u32::MAX);
    let sender = sender_of(&call);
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
        let view = context.replication.shared_view();
        let record = view.session(session);
        record.is_some_and(|one| one.epoch() == epoch && one.state() == SessionState::Active)
    };
    while is_there() {
        tokio::time::sleep(CONNECTED_INTERVAL).await;
    }
}

fn sender_of(call: &SessionCall) -> SessionId {
    match call {
        SessionCall::Request(request) => request.sender,
        SessionCall::MissingTopics(missing) => missing.session,
    }
}

fn call_here<'a>(
    context: &'a GatewayContext,
    view: &Machine,
    session: SessionId,
    call: SessionCall,
) -> Dispatched<'a> {
    let sender = view.session(sender_of(&call));
    let (principal, roles) = sender.map(|it| (it.principal(), it.roles())).unwrap_or_default();
    let class = || context.entitlement_in(view, principal, roles).class;
    let asked = context.registry.call(session, call, Asker { principal, class: &class });
    asked.map_or_else(Dispatched::Failed, Dispatched::Here)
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
    let dispatched = call_here(context, &context.replication.shared_view(), session, call);
    Some(dispatched.outcome(context, deadline).await)
}

/// Another node may have acknowledged a handler or a session that this one has not applied. After half of the time that is
/// left, or without a quorum, what this node knows decides.
pub(super) async fn catch_up_before_refusal(context: &GatewayContext, deadline: Instant) {
    let patience = deadline.saturating_duration_since(context.clock.now()) / 2;
    let _late = tokio::time::timeout(patience, Box::pin(catch_up(context))).await;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
