//! Asks authentication handlers: clients, connected to any node, that decide on the credentials of others.
//!
//! Any number of *instances* serve as the handler `NAME` together, each by a lock `authenticator:NAME@INSTANCE`. The holder
//! of the lock `authenticator:NAME` serves too, but receives no tokens; those that wait for that lock take its place when
//! it is gone. The node that authenticates finds them in its own state, and asks a client that is connected to it if it can.
//! Credentials travel between members, and never get into the log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::context::GatewayContext;
use crate::session::calls::pending::Asker;
use quorate_domain::id::{Index, NodeId, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::GlobalPermission;
use quorate_domain::session::locks::{AUTHENTICATOR, Lock};
use quorate_domain::session::state::SessionState;
use quorate_protocol::read::authentication::{CredentialsVerdict, HandlerCall, ShownCredentials};
use quorate_replication::CallPurpose;
use quorate_runtime::clock::milliseconds;

/// How often a node that waits for a handler looks whether another session has taken its place.
const HOLDER_INTERVAL: Duration = Duration::from_millis(50);
/// The longest that a node waits for the answer of a client that it serves.
const CALL_TIME_MAX: Duration = Duration::from_secs(5);
/// The instances of one handler that are asked. Further ones are standbys.
const HANDLER_INSTANCES_MAX: usize = 256;
/// Separates the name of a handler from the name of an instance.
const INSTANCE: char = '@';

/// A session that serves as a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Holder {
    session: SessionId,
    host: NodeId,
    incarnation: u64,
    /// Since when, see [`Lock::sequence`].
    sequence: Index,
}

/// Has a handler decide. One that takes no tokens abstains on them at once. If the session that is asked is lost, the
/// next one is asked. None: there was no answer until `deadline`.
pub(super) async fn ask(
    context: &Arc<GatewayContext>,
    handler: &str,
    shown: &ShownCredentials,
    deadline: Instant,
) -> Option<CredentialsVerdict> {
    let candidates = || holders(context, handler, shown.token.is_some());
    if candidates().is_empty() && is_served(context, handler) {
        return Some(CredentialsVerdict::Abstain);
    }
    let asked = async {
        let mut failed = Vec::new();
        loop {
            if let Some(holder) = choose(context, candidates(), &failed, shown.id) {
                let lost = async {
                    while candidates().contains(&holder) {
                        tokio::time::sleep(HOLDER_INTERVAL).await;
                    }
                };
                let decided = tokio::select! {
                    verdict = ask_holder(context, holder, handler, shown, deadline) => verdict,
                    () = lost => continue,
                };
                if decided.is_some() {
                    return decided;
                }
                failed.push(holder);
            }
            // Its connection has ended, its node cannot be reached, or too many wait for it.
            tokio::time::sleep(HOLDER_INTERVAL).await;
        }
    };
    tokio::time::timeout_at(deadline, asked).await.ok().flatten()
}

/// Whether a connected session serves as this handler.
pub(super) fn is_served(context: &GatewayContext, handler: &str) -> bool {
    !holders(context, handler, false).is_empty()
}

/// Whether this session serves as this handler.
pub(crate) fn serves_as(view: &Machine, session: SessionId, handler: &str) -> bool {
    let locks = view.sessions().locks();
    let holds = |name: &str| locks.get(name).is_some_and(|lock| lock.holder.session == session);
    holds(&[AUTHENTICATOR, handler].concat())
        || locks.of_session(session).any(|name| is_instance(view, name, handler) && holds(name))
}

/// Whether a lock makes its holder an instance of this handler. The name of another handler may have the same form.
fn is_instance(view: &Machine, lock: &str, handler: &str) -> bool {
    let Some(name) = lock.strip_prefix(AUTHENTICATOR) else { return false };
    name.rsplit_once(INSTANCE).is_some_and(|(of, _)| of == handler)
        && !view.configuration().security().store().handlers().contains(&name)
}

/// The sessions that serve as this handler, are connected and still may.
fn holders(context: &GatewayContext, handler: &str, is_for_token: bool) -> Vec<Holder> {
    let view = context.replication.view();
    let holder_of = |lock: &Lock| {
        let session = view.session(lock.holder.session)?;
        let rights = context.credentials.rights.of(&view, session);
        let may = rights.may_globally(GlobalPermission::Authenticate);
        (may && session.state() == SessionState::Active).then(|| Holder {
            session: session.id(),
            host: session.host(),
            incarnation: session.incarnation(),
            sequence: lock.sequence,
        })
    };
    let locks = view.sessions().locks();
    let mut found = Vec::new();
    if !is_for_token {
        found.extend(locks.get(&[AUTHENTICATOR, handler].concat()).and_then(holder_of));
    }
    let prefix = format!("{AUTHENTICATOR}{handler}{INSTANCE}");
    let named = locks.after(Some(&prefix)).take_while(|(name, _)| name.starts_with(&prefix));
    let instances = named.filter(|(name, _)| is_instance(&view, name, handler));
    found.extend(instances.filter_map(|(_, lock)| holder_of(lock)).take(HANDLER_INSTANCES_MAX));
    found
}

/// The holder to ask: among those that have `failed` least often, one on this node, or else on a node that is up.
/// `random` spreads logins over equal ones.
fn choose(
    context: &GatewayContext,
    mut holders: Vec<Holder>,
    failed: &[Holder],
    random: u64,
) -> Option<Holder> {
    let replication = &context.replication;
    let rank = |holder: &Holder| {
        let is_down = !replication.is_up(holder.host, holder.incarnation);
        let failures = failed.iter().filter(|other| *other == holder).count();
        (is_down, failures, holder.host != replication.member().id)
    };
    let ranks: Vec<_> = holders.iter().map(rank).collect();
    let best = *ranks.iter().min()?;
    let mut ranks = ranks.into_iter();
    holders.retain(|_| ranks.next() == Some(best));
    let at = random.checked_rem(holders.len() as u64)?;
    holders.get(usize::try_from(at).ok()?).copied()
}

async fn ask_holder(
    context: &GatewayContext,
    holder: Holder,
    handler: &str,
    shown: &ShownCredentials,
    deadline: Instant,
) -> Option<CredentialsVerdict> {
    let Holder { session, host, .. } = holder;
    if host == context.replication.member().id {
        return decide(context, session, handler, shown.clone()).await;
    }
    let patience = deadline.saturating_duration_since(context.clock.now());
    let call = HandlerCall {
        session,
        handler: handler.to_owned(),
        credentials: shown.clone(),
        wait_ms: u32::try_from(milliseconds(patience)).unwrap_or(u32::MAX),
    };
    let calls = context.replication.calls();
    // The whole question ends at the deadline.
    let _place = calls.place(host, CallPurpose::Authenticate, shown.id).await?;
    let answer = calls.call(host, CallPurpose::Authenticate, &call.encode(), patience).await;
    CredentialsVerdict::decode(&answer.ok()?).ok()
}

/// Has a client of this node decide. None: too many credentials wait for it.
async fn decide(
    context: &GatewayContext,
    session: SessionId,
    handler: &str,
    shown: ShownCredentials,
) -> Option<CredentialsVerdict> {
    let asked = context.calls.pending_credentials.ask(
        session,
        handler,
        shown.id,
        shown,
        Asker::ANONYMOUS,
    )?;
    asked.answer().await.ok()
}

/// Lets the other members ask handlers that are connected here.
pub(crate) fn serve_members(context: &Arc<GatewayContext>) {
    // The context holds what holds this.
    let gateway = Arc::downgrade(context);
    context.replication.calls().handle(CallPurpose::Authenticate, move |question| {
        let gateway = gateway.clone();
        async move { answer(&*gateway.upgrade()?, &question).await }
    });
}

async fn answer(context: &GatewayContext, question: &Bytes) -> Option<Bytes> {
    let HandlerCall { session, handler, credentials, wait_ms } =
        HandlerCall::decode(question).ok()?;
    if !context.registry.has(session) {
        return None;
    }
    let patience = Duration::from_millis(wait_ms.into()).min(CALL_TIME_MAX);
    let decided = decide(context, session, &handler, credentials);
    let verdict = tokio::time::timeout(patience, decided).await.ok()??;
    Some(verdict.encode())
}
