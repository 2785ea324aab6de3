//! The choice of the handler that gets a call, and of the sender's properties that the call carries.

use std::collections::{BTreeMap, BTreeSet};

use crate::context::GatewayContext;
use crate::routing::Candidate;
use quorate_domain::id::SessionId;
use quorate_domain::limits::CALL_PROPERTIES_BYTES_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::GlobalPermission;
use quorate_domain::session::filter::{Filtered as _, FilteredSession};
use quorate_domain::session::handlers::HandlerKind;
use quorate_domain::session::record::Session;
use quorate_domain::session::state::SessionState;
use quorate_protocol::read::requests::SessionCall;

/// All fixed properties of a session.
const ALL_FIXED: &str = "$*";
/// All other properties of a session.
const ALL_OTHERS: &str = "*";

/// A call to the handler of a path.
pub(super) struct PathCall<'a> {
    pub(super) kind: HandlerKind,
    pub(super) path: &'a str,
    /// The session that asks or selects.
    pub(super) sender: SessionId,
    /// See [`Router::choose`](crate::routing::Router::choose).
    pub(super) spread: bool,
    /// Makes the call for the handler at this path, which has asked for these properties of the sender.
    pub(super) call: &'a (dyn Fn(&str, BTreeMap<String, String>) -> SessionCall + Send + Sync),
}

/// The handlers that have been tried, and have not received the call.
#[derive(Debug, Default)]
pub(super) struct PassedOver {
    /// They do not handle the path any more.
    pub(super) gone: BTreeSet<SessionId>,
    /// Too many calls wait for them, or their connections.
    pub(super) unreached: BTreeSet<SessionId>,
}

/// The handler that gets the call.
#[derive(Debug)]
pub(super) struct Chosen<'a> {
    pub(super) session: SessionId,
    /// The path at which it is registered.
    pub(super) path: &'a str,
    /// The properties of the sender that it receives.
    pub(super) properties: BTreeMap<String, String>,
}

/// Why no handler gets the call.
#[derive(Debug)]
pub(super) enum NoChoice {
    /// No connected session handles the path, or their clients take no calls.
    NoHandler,
    /// Every handler of the nearest path is busy or could not be reached.
    AllTried,
    /// The chosen handler asks for more properties of the sender than a call can hold.
    TooManyProperties,
}

/// Chooses among the handlers of the nearest path that has connected ones. A handler of a path further up never gets
/// their calls, even if all of them have been tried.
pub(super) fn choose<'a>(
    context: &GatewayContext,
    view: &'a Machine,
    asked: &PathCall<'a>,
    passed_over: &PassedOver,
) -> Result<Chosen<'a>, NoChoice> {
    for (path, handlers) in view.sessions().handlers().upwards(asked.kind, asked.path) {
        let mut candidates: Vec<Candidate> = handlers
            .keys()
            .filter(|session| !passed_over.gone.contains(session))
            .filter_map(|session| candidate(context, view, *session))
            .collect();
        if candidates.is_empty() {
            continue;
        }
        candidates.retain(|candidate| !passed_over.unreached.contains(&candidate.session));
        let is_first = passed_over.unreached.is_empty();
        let chosen =
            context.calls.router.choose(asked.sender, path, asked.spread, is_first, candidates);
        let Some(session) = chosen else { return Err(NoChoice::AllTried) };
        let keys = handlers.get(&session).map_or(&[][..], |registered| &registered.properties);
        return match properties(context, view, asked, keys, session) {
            Some(properties) => Ok(Chosen { session, path, properties }),
            None => Err(NoChoice::TooManyProperties),
        };
    }
    Err(NoChoice::NoHandler)
}

/// A session as a candidate, if it is connected and may still be a handler.
pub(super) fn candidate(
    context: &GatewayContext,
    view: &Machine,
    session: SessionId,
) -> Option<Candidate> {
    let session = view.session(session)?;
    let may = context
        .credentials
        .rights
        .of(view, session)
        .may_globally(GlobalPermission::RegisterHandler);
    (may && session.state() == SessionState::Active)
        .then(|| Candidate { session: session.id(), host: session.host() })
}

/// The properties of the sender that a handler has asked for and may see; none if they are too many for a call.
fn properties(
    context: &GatewayContext,
    view: &Machine,
    asked: &PathCall<'_>,
    keys: &[String],
    handler: SessionId,
) -> Option<BTreeMap<String, String>> {
    if keys.is_empty() {
        return Some(BTreeMap::new());
    }
    let (Some(sender), Some(session)) = (view.session(asked.sender), view.session(handler)) else {
        return Some(BTreeMap::new());
    };
    if !context.credentials.rights.of(view, session).may_globally(GlobalPermission::ViewSession) {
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
    let own = || sender.properties().keys();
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
