//! Lists sessions, and shows one.

use serde_json::{Value, json};

use super::failure::Failure;
use super::findings;
use super::output::{self, Listing};
use quorate_client::{Client, ListedSession, ReadLevel, RequestError, SessionId, SessionPage};
use quorate_runtime::supervisor::ExitCode;

const LISTING: Listing<ListedSession> = Listing {
    heads: &["session", "principal", "client", "node", "state", "selections", "identifier"],
    object: as_json,
    row,
};

pub(super) async fn list(
    client: &Client,
    filter: String,
    disconnected: bool,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let read = async |after| {
        let page = SessionPage { after, filter: Some(filter.clone()), selected: None };
        let (mut sessions, next) = client.sessions(page, ReadLevel::Local).await?;
        sessions.retain(|session| !(disconnected && session.connected));
        Ok::<_, RequestError>((sessions, next))
    };
    LISTING.print_pages(read, json).await
}

pub(super) async fn show(
    client: &Client,
    session: SessionId,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let found = find(client, session).await?;
    let findings = findings::of(client, session).await?;
    if json {
        let mut object = as_json(&found);
        let selected = found.selected.iter().map(|selection| {
            json!({
                "scope": selection.scope, "selector": selection.selector, "select": selection.select,
            })
        });
        if let Some(fields) = object.as_object_mut() {
            fields.insert("selected".to_owned(), selected.collect());
            fields.insert("findings".to_owned(), findings.into());
        }
        output::json(&object);
        return Ok(ExitCode::DONE);
    }
    let info = &found.info;
    let own = [
        ("session", info.session.to_string()),
        ("principal", principal(&info.principal)),
        ("roles", info.roles.join(", ")),
        ("node", info.node.clone()),
        ("state", state(&found).to_owned()),
        ("selections", found.selections.to_string()),
        ("opened at", found.opened.to_string()),
        ("reconnect timeout", format!("{} s", found.reconnect_timeout_ms as f64 / 1e3)),
    ];
    let own = own.into_iter().map(|(name, value)| (name.to_owned(), value));
    let selected = found.selected.iter().map(|selection| {
        let verb = if selection.select { "selects" } else { "deselects" };
        let scope = if selection.scope.is_empty() { "default" } else { &selection.scope };
        (verb.to_owned(), format!("{} (scope {scope})", selection.selector))
    });
    let findings = findings.into_iter().map(|text| ("finding".to_owned(), text));
    for (name, value) in own.chain(info.properties.clone()).chain(selected).chain(findings) {
        output::line(format!("{:<17} {}", output::visible(&name), output::visible(&value)));
    }
    let listed = u32::try_from(found.selected.len()).unwrap_or(u32::MAX);
    if found.selections > listed {
        output::note(format!("{} more selections", found.selections - listed));
    }
    Ok(ExitCode::DONE)
}

/// A session by its identifier.
pub(super) async fn find(client: &Client, session: SessionId) -> anyhow::Result<ListedSession> {
    client.find_session(session).await?.ok_or_else(|| {
        let text = format!("there is no session {session}: it has ended, or never existed");
        Failure::with(ExitCode::FAILED, text)
    })
}

pub(super) fn principal(name: &str) -> String {
    if name.is_empty() { "(anonymous)".to_owned() } else { name.to_owned() }
}

fn state(session: &ListedSession) -> &'static str {
    if session.connected { "connected" } else { "disconnected" }
}

fn row(session: &ListedSession) -> Vec<String> {
    let property = |name: &str| {
        let value = session.info.properties.get(name).map_or("", String::as_str);
        output::visible(value).into_owned()
    };
    vec![
        session.info.session.to_string(),
        principal(&session.info.principal),
        property("$Client"),
        session.info.node.clone(),
        state(session).to_owned(),
        session.selections.to_string(),
        property("$ClientId"),
    ]
}

pub(super) fn as_json(session: &ListedSession) -> Value {
    let info = &session.info;
    json!({
        "session": info.session.to_string(),
        "principal": info.principal,
        "roles": info.roles,
        "node": info.node,
        "connected": session.connected,
        "selections": session.selections,
        "opened": session.opened.to_string(),
        "reconnect_timeout_ms": session.reconnect_timeout_ms,
        "properties": info.properties,
    })
}
