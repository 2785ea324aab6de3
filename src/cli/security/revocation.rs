//! `quorate security revoke` and `unblock` for the identities of trusted issuers and authorities.

use quorate_client::{Client, ErrorCode, RevocationAction};
use quorate_domain::security::script::quoted;
use quorate_domain::security::store::SecurityStore;

/// Revokes the credentials of an identity, and gives the number of its sessions. `None`: the name belongs to no issuer
/// or authority.
pub(super) async fn revoke(
    client: &Client,
    principal: &str,
    blocks: bool,
) -> anyhow::Result<Option<u64>> {
    if !principal.contains(':') {
        return Ok(None);
    }
    // Nodes of earlier versions do not know the request, and have no issuers in their rules.
    if let Ok(rules) = client.security_rules(None).await
        && SecurityStore::restore(&rules.script)
            .is_ok_and(|it| it.split_external(principal).is_none())
    {
        return Ok(None);
    }
    let filter = format!("$Principal is {}", quoted(principal));
    let sessions = client.sessions_where(&filter).await.map_or(0, |sessions| sessions.len());
    let action = if blocks { RevocationAction::Block } else { RevocationAction::Revoke };
    match client.revoke_logins(principal, action).await {
        Ok(()) => Ok(Some(sessions as u64)),
        Err(error) => match error.code() {
            Some(
                ErrorCode::NoSuchIssuer | ErrorCode::FeatureLevel | ErrorCode::PermissionDenied,
            ) => Ok(None),
            _ => Err(error.into()),
        },
    }
}

pub(super) async fn unblock(client: &Client, principal: &str, forgets: bool) -> anyhow::Result<()> {
    let action = if forgets { RevocationAction::Forget } else { RevocationAction::Unblock };
    Ok(client.revoke_logins(principal, action).await?)
}
