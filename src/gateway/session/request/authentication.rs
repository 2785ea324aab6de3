//! Credentials for the client that has to decide on them, its decisions, and new credentials of open sessions.

use std::sync::Arc;
use std::time::Duration;

use crate::context::GatewayContext;
use crate::context::admission::ConnectionKind;
use crate::session::credentials::authenticate::{Authenticated, authenticate};
use crate::session::credentials::control_handler::serves_as;
use crate::session::refusal::OpenRefused;
use crate::session::request::reads::configure::{configured, not_proposed};
use crate::session::request::reads::{Reader, refused};
use quorate_domain::command::{Command, Reauthenticate};
use quorate_domain::id::SessionId;
use quorate_domain::limits::{Limit, PRINCIPAL_BYTES_MAX};
use quorate_domain::outcome::Outcome;
use quorate_domain::session::profile::{ProfileChange, granted};
use quorate_domain::session::record::Session;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Credentials;
use quorate_protocol::read::Answer;
use quorate_protocol::read::authentication::{
    Allowance, CredentialsDecision, CredentialsVerdict, CredentialsWait,
};

/// The next credentials for the handler that this session serves as. If there are none it waits as long as the request
/// asks for, at most half of `patience`, and not while the node stops.
pub(super) async fn next(
    context: &Arc<GatewayContext>,
    session: SessionId,
    wait: &CredentialsWait,
    patience: Duration,
) -> Answer {
    let waits_until =
        context.clock.now() + Duration::from_millis(wait.wait_ms.into()).min(patience / 2);
    let mut stop = context.supervisor.stop_signal();
    loop {
        // Before the look at what has come already.
        let arrived = context.calls.pending_credentials.arrived();
        let serves = serves_as(&context.replication.view(), session, &wait.handler);
        let shown = match serves {
            true => context.calls.pending_credentials.next(session, &wait.handler),
            false => None,
        };
        let shown = shown.map(|(_, shown)| shown);
        let is_over = context.clock.now() >= waits_until || stop.is_stopped();
        if shown.is_some() || !serves || is_over {
            return Answer::Credentials { shown: shown.map(Box::new), serves };
        }
        tokio::select! {
            () = arrived => {}
            () = stop.stopped() => {}
            () = tokio::time::sleep_until(waits_until) => {}
        }
    }
}

/// Gives the caller's session the principal and the roles of other credentials.
pub(super) async fn reauthenticate(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    credentials: &Credentials,
    patience: Duration,
) -> Result<Answer, Answer> {
    let epoch = context.replication.view().session(reader.session).map(Session::epoch);
    let text = "the read needs a session";
    let epoch = epoch.ok_or_else(|| refused(ErrorCode::NoSuchSession, text, None))?;
    let shown = Box::pin(authenticate(context, &reader.client, credentials)).await;
    if let Err(refusal) = &shown {
        context.delay_login_refusal(None, refusal).await;
    }
    let Authenticated { principal, roles, properties, seen } =
        shown.map_err(|OpenRefused { code, text, retry_ms, .. }| refused(code, &text, retry_ms))?;
    if *principal != *reader.principal {
        // The connection has its file already, if it needs one.
        context
            .take_slot(&principal, &roles, ConnectionKind::OtherQuicSession, false)
            .map_err(|OpenRefused { code, text, .. }| refused(code, &text, None))?;
    }
    let properties = granted(properties);
    let (session, roles) = (reader.session, roles.into_iter().collect());
    let command = Reauthenticate { session, epoch, principal, roles, properties, seen };
    let command = Command::Reauthenticate(command);
    let (outcome, _) =
        context.replication.propose(&command, patience).await.map_err(not_proposed)?;
    if let Outcome::Rejected(reason) = outcome
        && let Some(exceeded) = reason.exceeded().filter(|it| it.limit == Limit::RoleSessions)
    {
        crate::session::refusal::count(reason);
        return Err(refused(ErrorCode::TooManySessions, &exceeded.to_string(), None));
    }
    configured(outcome)
}

/// Passes the decision of a handler on.
pub(super) fn decide(
    context: &GatewayContext,
    session: SessionId,
    decision: &CredentialsDecision,
) -> Result<Answer, Answer> {
    let allowance = match &decision.verdict {
        CredentialsVerdict::AllowAs { principal, .. }
            if principal.len() > PRINCIPAL_BYTES_MAX || principal.contains(char::is_control) =>
        {
            let text = format!(
                "a principal has at most {PRINCIPAL_BYTES_MAX} bytes, and no control characters"
            );
            return Err(refused(ErrorCode::InvalidSessionChange, &text, None));
        }
        CredentialsVerdict::Allow(allowance) | CredentialsVerdict::AllowAs { allowance, .. } => {
            Some(allowance)
        }
        CredentialsVerdict::Abstain | CredentialsVerdict::Deny(_) => None,
    };
    if let Some(Allowance { roles, properties, .. }) = allowance
        && !(roles.is_empty() && properties.is_empty())
    {
        let (set, add_roles) = (properties.clone(), roles.iter().cloned().collect());
        let given = ProfileChange { set, add_roles, ..ProfileChange::default() };
        let code = ErrorCode::InvalidSessionChange;
        given.check().map_err(|error| refused(code, &error.to_string(), None))?;
    }
    let CredentialsDecision { handler, id, verdict } = decision;
    let waited = context.calls.pending_credentials.answer(session, handler, *id, verdict.clone());
    Ok(Answer::CredentialsDecided(waited))
}
