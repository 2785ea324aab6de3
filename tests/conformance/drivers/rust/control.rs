//! The calls that act on other sessions.

use quorate::client::{Client, SessionChange, SessionControl, SessionId};
use serde_json::{Value as Json, json};

use super::translate::{Result, items, pairs, text};

async fn chosen(client: &Client, call: &Json) -> Result<Vec<SessionId>> {
    Ok(match call["id"].as_str() {
        Some(id) => vec![id.parse()?],
        None => client.sessions_where(text(&call["filter"])).await?,
    })
}

pub(super) async fn apply(client: &Client, call: &Json) -> Result<Json> {
    let roles = |name: &str| items(&call[name]).map(|role| text(role).to_owned()).collect();
    let control = if call["close"] == true {
        SessionControl::Close
    } else if let Some(selector) = call["subscribe"].as_str() {
        SessionControl::Select {
            scope: Some(String::new()),
            selector: selector.into(),
            select: true,
        }
    } else if let Some(selector) = call["unsubscribe"].as_str() {
        SessionControl::Select { scope: None, selector: selector.into(), select: false }
    } else {
        let conflation = call["conflation"].as_str().map(|value| ("$Conflation", value));
        let set = pairs(&call["properties"]).chain(conflation);
        SessionControl::Change(SessionChange {
            set: set.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            remove: Vec::new(),
            add_roles: roles("add_roles"),
            remove_roles: roles("remove_roles"),
        })
    };
    Ok(json!(client.control_sessions(&chosen(client, call).await?, &control).await?))
}

pub(super) async fn properties(client: &Client, call: &Json) -> Result<Json> {
    let mut found = Vec::new();
    for id in chosen(client, call).await? {
        found.extend(client.find_session(id).await?.map(|session| session.info.properties));
    }
    Ok(json!(found))
}
