//! Follows what happens to sessions.

use serde_json::{Value, json};

use super::{list, output};
use quorate_client::{Client, ErrorCode, ListedSession, Position, SessionChanged, SessionEvent};
use quorate_domain::session::profile::ASSIGNED;
use quorate_runtime::supervisor::ExitCode;

pub(super) async fn watch(
    client: &Client,
    filter: &str,
    from: Option<Position>,
    count: Option<u64>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let (listed, mut events) = match from {
        Some(from) => (Vec::new(), client.session_events(filter, from)),
        None => client.watch_sessions(filter).await?,
    };
    let mut left = count.unwrap_or(u64::MAX);
    for session in &listed {
        if left == 0 {
            return Ok(ExitCode::DONE);
        }
        print(json, || listed_as_json(session), || listed_as_text(session));
        left -= 1;
    }
    while left > 0 {
        let event = events.next().await?;
        print(json, || as_json(&event), || as_text(&event));
        left -= 1;
    }
    Ok(ExitCode::DONE)
}

fn print(json: bool, object: impl FnOnce() -> Value, text: impl FnOnce() -> String) {
    match json {
        true => output::json(&object()),
        false => output::line(output::visible(&text())),
    }
}

fn listed_as_json(session: &ListedSession) -> Value {
    let mut object = list::as_json(session);
    if let Some(fields) = object.as_object_mut() {
        fields.insert("event".to_owned(), "exists".into());
    }
    object
}

fn listed_as_text(session: &ListedSession) -> String {
    let info = &session.info;
    let state = if session.connected { "connected to" } else { "disconnected from" };
    format!("{} of {} is {state} {}", info.session, list::principal(&info.principal), info.node)
}

/// The name of a change, as programs read it.
fn name(change: &SessionChanged) -> &'static str {
    match change {
        SessionChanged::Opened => "opened",
        SessionChanged::Disconnected => "disconnected",
        SessionChanged::Reconnected => "reconnected",
        SessionChanged::FailedOver(_) => "failed over",
        SessionChanged::Changed(_) => "changed",
        SessionChanged::Closed(_) => "closed",
    }
}

pub(super) fn as_json(event: &SessionEvent) -> Value {
    let info = &event.session;
    let mut object = json!({
        "event": name(&event.change),
        "position": event.position.to_string(),
        "session": info.session.to_string(),
        "principal": info.principal,
        "roles": info.roles,
        "node": info.node,
        "properties": info.properties,
    });
    let more = match &event.change {
        SessionChanged::FailedOver(from) => json!({ "from": from }),
        SessionChanged::Changed(former) => json!({ "former": {
            "properties": former.values,
            "new_properties": former.new,
            "roles": former.roles,
        }}),
        SessionChanged::Closed(code) => json!({ "reason": reason(*code), "code": code }),
        _ => json!({}),
    };
    if let (Some(fields), Value::Object(more)) = (object.as_object_mut(), more) {
        fields.extend(more);
    }
    object
}

fn reason(code: u16) -> String {
    match ErrorCode::from(code) {
        ErrorCode::None => "by its client".to_owned(),
        code => code.to_string(),
    }
}

fn as_text(event: &SessionEvent) -> String {
    let (info, what) = (&event.session, describe(event));
    format!("{} {} of {} {what}", event.position, info.session, list::principal(&info.principal))
}

/// What happened to the session.
pub(super) fn describe(event: &SessionEvent) -> String {
    let info = &event.session;
    match &event.change {
        SessionChanged::Opened => format!("opened on {}", info.node),
        SessionChanged::Disconnected => format!("disconnected from {}", info.node),
        SessionChanged::Reconnected => format!("reconnected to {}", info.node),
        SessionChanged::FailedOver(from) => format!("failed over from {from} to {}", info.node),
        SessionChanged::Changed(former) => {
            let value = |key: &String| match info.properties.get(key) {
                Some(value) => format!("{key}={value}"),
                None => format!("{key} removed"),
            };
            // `$Assigned` only repeats the keys of the other changes, unless it is the only change.
            let keys: Vec<&String> = former.values.keys().chain(&former.new).collect();
            let is_shown = |key: &&String| *key != ASSIGNED || keys.len() == 1;
            let mut changes: Vec<String> =
                keys.iter().copied().filter(is_shown).map(value).collect();
            if former.roles != info.roles {
                changes.push(format!("roles {}", info.roles.join(", ")));
            }
            format!("changed: {}", changes.join(", "))
        }
        SessionChanged::Closed(code) => format!("closed: {}", reason(*code)),
    }
}
