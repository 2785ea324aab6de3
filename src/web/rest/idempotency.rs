//! The headers `Idempotency-Key` and `Idempotent-Replayed`.

use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};

use crate::pool::{CommandAnswer, Requester};
use crate::problem::Problem;
use quorate_domain::outcome::Outcome;
use quorate_protocol::ErrorCode;
use quorate_protocol::server_message::Reply;

pub(super) const KEY: &str = "idempotency-key";
const REPLAYED: &str = "idempotent-replayed";

/// Gives the requester's commands the key of this request, if it has one. The digest covers the request and not its command,
/// which differs once the topic exists.
pub(super) async fn adopt_key(
    requester: &mut Requester,
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(), Problem> {
    let mut keys = headers.get_all(KEY).iter().map(HeaderValue::as_bytes);
    let Some(key) = keys.next() else { return Ok(()) };
    // The session may have ended while the body arrived.
    requester.open().await?;
    if keys.next().is_some() {
        return Err(Problem::new(
            ErrorCode::InvalidKey,
            "send the header Idempotency-Key only once",
        ));
    }
    let key = match key {
        [b'"', quoted @ .., b'"'] => quoted,
        plain => plain,
    };
    let target = [method.as_str(), uri.path(), uri.query().unwrap_or_default()].map(str::as_bytes);
    let meaning = [header::CONTENT_TYPE, header::IF_MATCH, header::IF_NONE_MATCH]
        .map(|name| headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default());
    requester.key = Some(requester.key_for(key, &[&target[..], &meaning, &[body]].concat())?);
    Ok(())
}

/// The first answer to a write that this node has refused, because its topic has changed since.
pub(super) fn first_answer(
    requester: &Requester,
    refused: Problem,
) -> Result<CommandAnswer, Problem> {
    let view = requester.context().gateway.replication.shared_view();
    let first = requester.key.and_then(|key| view.keyed_answer(key).filter(|it| it.key == key));
    let first = first.ok_or(refused)?;
    let reply = match first.outcome {
        Outcome::Topic { id, created } => Some(Reply::Topic { topic: id, created }),
        _ => None,
    };
    Ok(CommandAnswer { index: first.index, reply, is_replayed: true })
}

/// The header of a repeated answer.
pub(super) fn replayed(answer: &CommandAnswer) -> Option<[(&'static str, &'static str); 1]> {
    answer.is_replayed.then_some([(REPLAYED, "true")])
}
