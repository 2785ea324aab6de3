//! `quorate security revoke`, `unblock` and `revocations`.

use anyhow::Context as _;
use serde_json::json;

use crate::output;
use quorate_client::{
    Client, ErrorCode, ListedRevocation, RequestError, RevocationAction, ScriptOptions,
    SessionControl, SessionEnded,
};
use quorate_domain::security::script::{Script, Statement, quoted};

/// Revokes the credentials of a principal, or removes it, and ends its sessions; gives how many there were.
pub(super) async fn revoke(client: &Client, principal: &str, remove: bool) -> anyhow::Result<u64> {
    let name = quoted(principal);
    let filter = format!("$Principal is {name}");
    let before = client.sessions_where(&filter).await.map_or(0, |sessions| sessions.len());
    let is_own = client.session_info().await?.principal == principal;
    let action = if remove { RevocationAction::Block } else { RevocationAction::Revoke };
    match client.revoke_logins(principal, action).await {
        Ok(()) => return Ok(before as u64),
        Err(error) if is_own && is_closed(&error) => return Ok(before as u64),
        Err(error)
            if matches!(
                error.code(),
                Some(ErrorCode::NoSuchIssuer | ErrorCode::PermissionDenied)
            ) => {}
        Err(error) => return Err(error.into()),
    }
    let script = match remove {
        true => format!("remove principal {name}"),
        false => format!("remove tokens of {name}"),
    };
    let changed = client.change_security(&script, ScriptOptions::default()).await;
    // In any case: an authentication handler may know principals that the rules do not.
    let sessions = match client.sessions_where(&filter).await {
        Err(error) if is_own && remove && is_closed(&error) => return Ok(before as u64),
        sessions => sessions?,
    };
    let closed = client.control_sessions(&sessions, &SessionControl::Close).await?;
    let ended = closed + before.saturating_sub(sessions.len()) as u64;
    if changed.is_err() && is_absent(client, principal).await {
        anyhow::ensure!(ended > 0, "there is no principal {name}, and no session has that name");
        anyhow::ensure!(
            !remove,
            "{ended} sessions of {name} ended, but the name cannot be blocked; let the authentication handler deny it"
        );
        return Ok(ended);
    }
    let context = || format!("{ended} sessions of {name} ended, and the rules are unchanged");
    changed.with_context(context)?;
    Ok(ended)
}

/// Whether the cluster has closed the command's session, which is the last effect of revoking its own credentials.
fn is_closed(error: &RequestError) -> bool {
    matches!(error, RequestError::SessionEnded(reason)
        if matches!(**reason, SessionEnded::ByCluster { code: ErrorCode::ClosedByController, .. }))
}

/// Whether the rules certainly lack a principal, so that they hold nothing to revoke.
async fn is_absent(client: &Client, principal: &str) -> bool {
    let rules = client.security_rules(None).await.ok();
    rules.and_then(|rules| Script::parse(&rules.script).ok()).is_some_and(|rules| {
        !rules.statements.iter().any(
            |line| matches!(&line.statement, Statement::AddPrincipal { name, .. } if name == principal),
        )
    })
}

pub(super) async fn unblock(client: &Client, principal: &str, forgets: bool) -> anyhow::Result<()> {
    let action = if forgets { RevocationAction::Forget } else { RevocationAction::Unblock };
    Ok(client.revoke_logins(principal, action).await?)
}

pub(super) fn print(revocations: &[ListedRevocation], json: bool) {
    let mut rows = Vec::new();
    for ListedRevocation { principal, before_ms, is_blocked } in revocations {
        let revoked = output::time(*before_ms);
        if json {
            output::json(
                &json!({ "principal": principal, "revoked": revoked, "blocked": is_blocked }),
            );
        } else {
            let blocked = if *is_blocked { "yes" } else { "no" };
            rows.push(vec![output::visible(principal).into_owned(), revoked, blocked.to_owned()]);
        }
    }
    if !json {
        output::lines(&output::table(&["principal", "revoked", "blocked"], &rows));
    }
}
