//! `quorate security revoke`, `unblock` and `revocations` for the identities of trusted issuers and authorities, and for
//! ticket users.

use serde_json::json;

use crate::output;
use quorate_client::{Client, ErrorCode, ListedRevocation, RevocationAction};
use quorate_domain::security::script::quoted;

/// Revokes the credentials of an identity, and gives the number of its sessions. `None`: the name belongs to no issuer,
/// authority or backend.
pub(super) async fn revoke(
    client: &Client,
    principal: &str,
    blocks: bool,
) -> anyhow::Result<Option<u64>> {
    if !principal.contains(':') {
        return Ok(None);
    }
    let filter = format!("$Principal is {}", quoted(principal));
    let sessions = client.sessions_where(&filter).await.map_or(0, |sessions| sessions.len());
    let action = if blocks { RevocationAction::Block } else { RevocationAction::Revoke };
    match client.revoke_logins(principal, action).await {
        Ok(()) => Ok(Some(sessions as u64)),
        Err(error) => match error.code() {
            Some(ErrorCode::NoSuchIssuer | ErrorCode::PermissionDenied) => Ok(None),
            _ => Err(error.into()),
        },
    }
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
