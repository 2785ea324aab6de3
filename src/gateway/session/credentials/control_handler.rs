//! Asks authentication handlers: clients, connected to any node, that decide on the credentials of others.
//!
//! The session that serves as the handler `NAME` holds the lock `authenticator:NAME`; those that wait for the lock take its
//! place when it is gone. The node that authenticates finds the holder in its own state and asks the node that serves
//! it. Credentials travel between members, and never get into the log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::context::GatewayContext;
use quorate_domain::id::{Index, NodeId, SessionId};
use quorate_domain::security::permission::GlobalPermission;
use quorate_domain::session::locks::AUTHENTICATOR;
use quorate_domain::session::state::SessionState;
use quorate_protocol::read::authentication::{CredentialsVerdict, HandlerCall, ShownCredentials};
use quorate_replication::CallPurpose;
use quorate_runtime::clock::milliseconds;

/// How often a node that waits for a handler looks whether another session has taken its place.
const HOLDER_INTERVAL: Duration = Duration::from_millis(50);
/// The longest that a node waits for the answer of a client that it serves.
const CALL_TIME_MAX: Duration = Duration::from_secs(5);

/// A session that serves as a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Holder {
    session: SessionId,
    host: NodeId,
    /// Since when, see [`Lock::sequence`](quorate_domain::session::locks::Lock::sequence).
    sequence: Index,
}

/// Has a handler decide. One that no connected session serves as abstains at once; if the session that does is lost, the
/// next one is asked. None: there was no answer until `deadline`.
pub(super) async fn ask(
    context: &Arc<GatewayContext>,
    handler: &str,
    shown: &ShownCredentials,
    deadline: Instant,
) -> Option<CredentialsVerdict> {
    if !is_served(context, handler) {
        return Some(CredentialsVerdict::Abstain);
    }
    let asked = async {
        loop {
            if let Some(holder) = holder(context, handler) {
                let decided = tokio::select! {
                    verdict = ask_holder(context, holder, handler, shown, deadline) => verdict,
                    () = replaced(context, handler, holder) => continue,
                };
                if decided.is_some() {
                    return decided;
                }
            }
            // Its connection has ended, its node cannot be reached, or too many wait for it.
            tokio::time::sleep(HOLDER_INTERVAL).await;
        }
    };
    tokio::time::timeout_at(deadline, asked).await.ok().flatten()
}

/// Whether a connected session serves as this handler.
pub(super) fn is_served(context: &GatewayContext, handler: &str) -> bool {
    holder(context, handler).is_some()
}

/// The session that serves as this handler, if it is connected and still may.
fn holder(context: &GatewayContext, handler: &str) -> Option<Holder> {
    let view = context.replication.view();
    let lock = view.sessions().locks().get(&[AUTHENTICATOR, handler].concat())?;
    let session = view.session(lock.holder.session)?;
    let may =
        context.credentials.rights.of(&view, session).may_globally(GlobalPermission::Authenticate);
    (may && session.state() == SessionState::Active).then(|| Holder {
        session: session.id(),
        host: session.host(),
        sequence: lock.sequence,
    })
}

/// Completes when another session serves as the handler, or this one on another node, or none.
async fn replaced(context: &GatewayContext, handler: &str, known: Holder) {
    while holder(context, handler) == Some(known) {
        tokio::time::sleep(HOLDER_INTERVAL).await;
    }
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
    let asked = context.calls.pending_credentials.ask(session, handler, shown.id, shown)?;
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
