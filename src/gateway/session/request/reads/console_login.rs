//! Logins to the console. Their tokens are kept apart from the versions of the rules.

use super::configure::{BACKLOG_IS_FULL, await_connected_sessions};
use super::refused;
use crate::context::GatewayContext;
use crate::session::credentials::secret::{Secret, hexadecimal};
use crate::session::open::ClientAddress;
use crate::session::refusal::{self, OpenRefused};
use quorate_domain::command::{Command, SetConsoleToken};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::profile::TOKEN_DIGEST;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;

/// Makes the token of a principal whose password was right at the entry `seen`.
///
/// # Errors
/// [`OpenRefused`].
pub async fn log_in(
    context: &GatewayContext,
    client: &ClientAddress,
    principal: &str,
    seen: u64,
    valid_ms: u64,
) -> Result<String, OpenRefused> {
    // An authentication handler may have accepted the name.
    if context.replication.view().configuration().password(principal).is_none() {
        let text = format!("there is no principal {principal:?}");
        return Err(OpenRefused::new(ErrorCode::NoSuchPrincipal, text));
    }
    let secret = Secret::draw().map_err(|error| OpenRefused::new(ErrorCode::Internal, error))?;
    let command = SetConsoleToken {
        hash: hexadecimal(&secret.hash()),
        principal: principal.to_owned(),
        address: client.remote.ip().to_string(),
        until_ms: Some(context.clock.wall_ms().saturating_add(valid_ms)),
        seen,
    };
    Box::pin(propose(context, command)).await?;
    Ok(hexadecimal(&secret.reveal()))
}

/// Removes the token of a hash. False: [`log_in`] has not made it.
///
/// # Errors
/// [`OpenRefused`].
pub async fn log_out(context: &GatewayContext, hash: &str) -> Result<bool, OpenRefused> {
    if !context.replication.view().configuration().security().store().is_console_token(hash) {
        return Ok(false);
    }
    let (hash, principal, address) = (hash.to_owned(), String::new(), String::new());
    let command = SetConsoleToken { hash, principal, address, until_ms: None, seen: 0 };
    Box::pin(propose(context, command)).await?;
    Ok(true)
}

/// Removes the console token with which a session logged in, if there is one. The session's record names it, because the node
/// that serves the session now may never have seen the cookie.
pub(super) async fn log_out_session(
    context: &GatewayContext,
    session: SessionId,
    view: Machine,
) -> Result<Answer, Answer> {
    let hash = view.session(session).and_then(|record| {
        let digest = record.properties().get(TOKEN_DIGEST)?;
        let store = view.configuration().security().store();
        store.console_token_of(record.principal(), digest).map(str::to_owned)
    });
    drop(view);
    if let Some(hash) = hash {
        log_out(context, &hash).await.map_err(|it| refused(it.code, &it.text, it.retry_ms))?;
    }
    Ok(Answer::Configured)
}

/// Returns when this node has applied the command, since the browser's next request depends on it.
async fn propose(context: &GatewayContext, command: SetConsoleToken) -> Result<(), OpenRefused> {
    let patience = context.limits.handshake_timeout;
    let command = Command::SetConsoleToken(command);
    let proposed = context.replication.propose(&command, patience).await;
    let (outcome, index) = proposed.map_err(|error| {
        let (code, retry_ms) = refusal::propose_error(error);
        OpenRefused { code, text: error.to_string(), retry_ms: Some(retry_ms) }
    })?;
    match outcome {
        Outcome::Rejected(Rejection::ConfigurationConflict) => {
            let text = "the principal was changed meanwhile".to_owned();
            Err(OpenRefused { code: ErrorCode::NotReady, text, retry_ms: Some(0) })
        }
        Outcome::Rejected(reason) if reason == Rejection::TooMany => {
            refusal::count(reason);
            Err(OpenRefused::new(ErrorCode::TooMany, reason))
        }
        Outcome::Rejected(Rejection::Overloaded) => {
            let (text, retry_ms) = (BACKLOG_IS_FULL.to_owned(), Some(refusal::RETRY_MS));
            Err(OpenRefused { code: ErrorCode::Overloaded, text, retry_ms })
        }
        Outcome::Rejected(reason) => Err(OpenRefused::new(refusal::code(reason), reason)),
        _ => {
            let _is_in_the_log_anyway = await_connected_sessions(context, index, patience).await;
            Ok(())
        }
    }
}
