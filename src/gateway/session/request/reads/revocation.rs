//! Revokes the tokens, certificates and tickets of a principal, and closes its sessions. Also lists the revocations.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use super::configure::{asked_by, await_connected_sessions, configure, configured, not_proposed};
use super::{Reader, refused};
use crate::context::GatewayContext;
use crate::session::refusal::RETRY_MS;
use crate::session::request::security;
use quorate_domain::command::{CloseSession, Command, RevocationChange, RevokeLogins};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::{Index, SessionId};
use quorate_domain::limits::PRINCIPAL_BYTES_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::security::script::Statement;
use quorate_domain::session::record::Session;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::security::{
    ListedRevocation, REVOCATIONS_LISTED_MAX, Revocation, RevocationAction,
};

/// Sessions whose ends are proposed at the same time.
const CLOSED_AT_ONCE: usize = 64;

/// The revocations after a principal.
pub(super) fn page(view: &Machine, after: Option<&str>) -> Answer {
    let records = view.configuration().security().logins().revocations_after(after);
    let mut later = records.map(|(principal, record)| ListedRevocation {
        principal: principal.to_owned(),
        before_ms: record.before_ms,
        is_blocked: record.is_blocked,
    });
    let revocations: Vec<ListedRevocation> = later.by_ref().take(REVOCATIONS_LISTED_MAX).collect();
    let next = later.next().and_then(|_| revocations.last().map(|last| last.principal.clone()));
    Answer::Revocations { revocations, next }
}

/// Answers when the revocation is in the log and the connected sessions have ended.
pub(super) async fn change(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    revocation: &Revocation,
    patience: Duration,
) -> Result<Answer, Answer> {
    if revocation.principal.len() > PRINCIPAL_BYTES_MAX {
        let text = format!("a principal has at most {PRINCIPAL_BYTES_MAX} bytes");
        return Err(refused(ErrorCode::TooMany, &text, None));
    }
    // The sessions must end even if the reader leaves, or is one of them.
    let changing = carry_out(Arc::clone(context), reader.clone(), revocation.clone(), patience);
    let changed = context.supervisor.complete("revocation", Box::pin(changing)).await;
    changed.map_err(|_| stopping())?
}

async fn carry_out(
    context: Arc<GatewayContext>,
    reader: Reader,
    Revocation { principal, action }: Revocation,
    patience: Duration,
) -> Result<Answer, Answer> {
    let (change, ends_sessions) = match action {
        RevocationAction::Revoke => (RevocationChange::Revoke, true),
        RevocationAction::Block => (RevocationChange::Block, true),
        RevocationAction::Unblock => (RevocationChange::Unblock, false),
        RevocationAction::Forget => (RevocationChange::Forget, false),
    };
    let command = Command::RevokeLogins(RevokeLogins {
        principal: principal.clone(),
        change,
        by: reader.principal.to_string(),
        address: reader.address.to_string(),
        asked_by: asked_by(&reader),
    });
    let ends_in_pages =
        context.replication.shared_view().configuration().rules().sessions_follow_in_pages;
    let (outcome, index) = configure(&context, &reader, &command, patience).await?;
    let answer = configured(outcome)?;
    if !ends_sessions {
        return Ok(answer);
    }
    await_connected_sessions(&context, index, patience).await?;
    let is_stored = context.stored_password(&principal).is_some();
    // The reader needs its session to remove the tokens. That comes last, because it may end this session too.
    let spared = is_stored.then_some(reader.session);
    if !ends_in_pages {
        close_sessions(&context, principal.clone(), index, spared, patience).await?;
    }
    if is_stored {
        let script = Statement::RemoveTokensOf(principal).to_string();
        security::apply(&context, &reader, script, patience).await?;
    }
    Ok(answer)
}

/// Closes the sessions of the principal, and of the users of its tickets, that are older than its revocation. Apply opens no
/// later one with older credentials. From feature level 9 on, the state machine closes them itself.
async fn close_sessions(
    context: &GatewayContext,
    principal: String,
    revoked_at: Index,
    spared: Option<SessionId>,
    patience: Duration,
) -> Result<(), Answer> {
    let view = context.replication.view();
    let search = move || -> Vec<SessionId> {
        let store = view.configuration().security().store();
        let is_its_user = |name: &str| {
            name.split_once(':').is_some_and(|(backend, _)| backend == principal)
                && store.is_ticket_user(name)
        };
        let is_revoked = |it: &&Session| {
            (it.principal() == principal || is_its_user(it.principal()))
                && it.opened_at() < revoked_at
                && Some(it.id()) != spared
        };
        view.sessions().iter().filter(is_revoked).map(Session::id).collect()
    };
    let sessions = context.supervisor.blocking("revoked sessions", search).await;
    let sessions = sessions.map_err(|_| stopping())?;
    for page in sessions.chunks(CLOSED_AT_ONCE) {
        let mut closing = Vec::new();
        for session in page {
            closing.push(close(context, *session, patience));
        }
        join_all(closing).await.into_iter().collect::<Result<(), Answer>>()?;
    }
    Ok(())
}

async fn close(
    context: &GatewayContext,
    session: SessionId,
    patience: Duration,
) -> Result<(), Answer> {
    let command =
        Command::CloseSession(CloseSession { session, reason: CloseReason::ByController });
    context.replication.propose(&command, patience).await.map(drop).map_err(not_proposed)
}

fn stopping() -> Answer {
    refused(ErrorCode::Draining, "the node is stopping", Some(RETRY_MS))
}
