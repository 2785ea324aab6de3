//! One topic: `GET`, `PUT`, `PATCH`, `POST` and `DELETE /v1/topics/{path}`.

use std::str::FromStr as _;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;

use crate::client_stream::ClientConnection;
use crate::pool::{CommandAnswer, Page, Requester, ValueRoom, in_turn};
use crate::problem::Problem;
use crate::rest::body_encoding::{Decompressed, check_charset};
use crate::rest::conditions::{Condition, condition, is_known, is_wanted, tag_of};
use crate::rest::idempotency::{adopt_key, first_answer, replayed};
use crate::rest::target::{Parameters, topic_path};
use crate::rest::value::{self, Claim, content_type, of_body, text_of, to_body};
use crate::rest::{TOPICS, json, paced, whole};
use quorate_domain::id::Index;
use quorate_domain::limits::{self, VALUE_BYTES_MAX};
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::work_queue::{AT_HEADER, DELAY_HEADER};
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::read::{Fetch, Limit};
use quorate_protocol::server_message::Reply;
use quorate_protocol::topic::WireValue;

/// The type of the topic.
const TYPE: &str = "quorate-type";
/// The newest command that the answer knows.
const INDEX: &str = "quorate-index";
/// Attempts to set a topic that others add and remove at the same time.
const ATTEMPTS_MAX: usize = 3;

/// The outcome of a change.
#[derive(Serialize)]
struct Changed {
    index: String,
    created: bool,
}

/// Answers with the value.
pub(super) async fn fetch(
    mut requester: Requester,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let path = topic_path(uri.path(), TOPICS)?;
    let parameters = Parameters::read(uri.query(), &["text", "read", "at_least"])?;
    requester.freshness = parameters.freshness()?;
    let as_text = parameters.one::<bool>("text")?;
    let Page { index, mut rows, held, .. } = requester.fetch(&one(&path)).await?;
    let row = rows.pop().ok_or_else(|| missing(&path))?;
    let topic_type = TopicType::from_code(row.specification.topic_type);
    let name = topic_type.map_or("unknown", TopicType::name).to_owned();
    let known = [(TYPE, name), (INDEX, index.to_string())];
    if !is_wanted(&headers, row.version)? {
        let refused = Problem::of(ErrorCode::UnsatisfiedConstraint);
        return Err(with_found(&path, Some(row.version), refused));
    }
    // Another reader may have other rights, and the value may change at any time.
    let cached = [(header::CACHE_CONTROL, "private, no-cache")];
    let Some((bytes, version)) = row.value.zip(row.version) else {
        return Ok((StatusCode::NO_CONTENT, known, cached).into_response());
    };
    let tag = [(header::ETAG, tag_of(version))];
    if is_known(&headers, version)? {
        return Ok((StatusCode::NOT_MODIFIED, tag, known, cached).into_response());
    }
    let body = to_body(topic_type, bytes);
    let is_text = as_text == Some(true) && text_of(topic_type, &body).is_some();
    let shown_as = if is_text { Some(TopicType::String) } else { topic_type };
    let form = [
        (header::CONTENT_TYPE, content_type(shown_as).to_owned()),
        (header::CONTENT_LENGTH, body.len().to_string()),
        // A browser shows it as what it is said to be.
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
    ];
    Ok((tag, known, cached, form, paced(&requester, body, held)).into_response())
}

/// `PUT` sets the value, and adds the topic if it is missing. `PATCH` applies a JSON patch. `POST` publishes the value as a
/// message.
pub(super) async fn write(mut requester: Requester, request: Request) -> Result<Response, Problem> {
    // Extractors would clone these parts.
    let (Parts { method, uri, headers, extensions, .. }, body) = request.into_parts();
    let connection = extensions
        .get::<Arc<ClientConnection>>()
        .ok_or_else(|| Problem::of(ErrorCode::Internal))?;
    let path = topic_path(uri.path(), TOPICS)?;
    if headers.contains_key(header::CONTENT_RANGE) {
        let text = "a value cannot be set in parts: send the whole value, without Content-Range";
        return Err(Problem::new(ErrorCode::IncompatibleValue, text));
    }
    let known: &[&str] = if method == Method::PATCH { &[] } else { &["type"] };
    let parameters = Parameters::read(uri.query(), known)?;
    let named = parameters.one::<String>("type")?.map(|name| topic_type(&name)).transpose()?;
    let claim = Claim::of(named, &headers);
    let in_memory = connection.take_body(&body)?;
    let account = requester.account().ok_or_else(|| Problem::of(ErrorCode::Internal))?;
    let (upload, place) = requester.upload_in_turn(in_memory.is_some()).await?;
    let gateway = &requester.context().gateway;
    let reading = whole(upload, gateway.limits.body_timeout, body, VALUE_BYTES_MAX);
    let body = reading.await?.ok_or_else(|| {
        let text = format!("a value can have at most {VALUE_BYTES_MAX} bytes");
        Problem::new(ErrorCode::ValueTooLarge, text)
    })?;
    let room = in_turn(limits::Limit::HttpValueBytes, account.room(body.len())).await?;
    drop(place);
    adopt_key(&mut requester, &method, &uri, &headers, &body).await?;
    if method == Method::POST {
        let published = publish(&mut requester, &path, &headers, claim, body, room).await;
        return Ok(applied(&published.or_else(|refused| first_answer(&requester, refused))?));
    }
    let outcome = if method == Method::PATCH {
        let patched = patch(&requester, &path, &headers, body, room).await;
        patched.map(|answer| (answer, false))
    } else {
        set_as_it_is(&mut requester, &path, &headers, claim, body, room).await
    };
    let (answer, is_exact) =
        match outcome.or_else(|it| first_answer(&requester, it).map(|first| (first, false))) {
            Err(refused) if refused.code == ErrorCode::UnsatisfiedConstraint => {
                return Err(with_version(&requester, &path, refused).await);
            }
            outcome => outcome?,
        };
    let replayed = replayed(&answer);
    let CommandAnswer { index, reply, .. } = answer;
    let created = matches!(reply, Some(Reply::Topic { created: true, .. }));
    let version = match reply {
        // The tag would promise that the client has what others read.
        _ if !is_exact || extensions.get::<Decompressed>().is_some() => None,
        Some(_) => Some(index),
        None if !requester.may_fetch(&path) => None,
        // It had this value already, and keeps its version. A newer version is that of a value which the client has not
        // read, and would allow it to replace that.
        None => version_at(&requester, &path).await.flatten().filter(|version| *version <= index),
    };
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    let tag = version.map(|version| [(header::ETAG, tag_of(version))]);
    Ok((status, tag, replayed, json(&Changed { index: index.to_string(), created }))
        .into_response())
}

/// The response that names the position of a message or a transaction.
pub(super) fn applied(answer: &CommandAnswer) -> Response {
    (replayed(answer), json(&serde_json::json!({ "index": answer.index.to_string() })))
        .into_response()
}

/// The headers of a request that postpone its job.
fn delay_headers(headers: &HeaderMap) -> impl Iterator<Item = (String, String)> {
    let text = |name: &str| {
        Some((name.to_owned(), String::from_utf8_lossy(headers.get(name)?.as_bytes()).into_owned()))
    };
    [DELAY_HEADER, AT_HEADER].into_iter().filter_map(text)
}

async fn publish(
    requester: &mut Requester,
    path: &TopicPath,
    headers: &HeaderMap,
    claim: Claim,
    body: Bytes,
    room: Option<ValueRoom>,
) -> Result<CommandAnswer, Problem> {
    if condition(headers)? != Condition::default() {
        let text = "a message has no conditional headers: publish it in a transaction";
        return Err(Problem::new(ErrorCode::InvalidConstraint, text));
    }
    if !matches!(claim, Claim::Exactly(_)) && requester.type_at(path).is_none() {
        requester.catch_up().await?;
    }
    requester.open().await?;
    let topic_type = claim.resolve(requester.type_at(path))?;
    if topic_type != TopicType::Binary {
        check_charset(headers, &body)?;
    }
    let value =
        WireValue { value_type: topic_type.code(), bytes: Some(of_body(topic_type, body)?) };
    requester
        .command(
            &ClientCommand::Publish {
                path: path.to_string(),
                value,
                headers: delay_headers(headers).collect(),
            },
            room,
        )
        .await
}

async fn patch(
    requester: &Requester,
    path: &TopicPath,
    headers: &HeaderMap,
    patch: Bytes,
    room: Option<ValueRoom>,
) -> Result<CommandAnswer, Problem> {
    check_charset(headers, &patch)?;
    let Condition { constraint, .. } = condition(headers)?;
    let command = ClientCommand::PatchTopic { path: path.to_string(), patch, constraint };
    requester.command(&command, room).await
}

/// Sets a topic. How a text is read depends on the topic's type, so it is read again if this node knew another one. Also says
/// whether readers get the very bytes of the body.
async fn set_as_it_is(
    requester: &mut Requester,
    path: &TopicPath,
    headers: &HeaderMap,
    claim: Claim,
    body: Bytes,
    room: Option<ValueRoom>,
) -> Result<(CommandAnswer, bool), Problem> {
    let condition = condition(headers)?;
    if !matches!(claim, Claim::Exactly(_)) && requester.type_at(path).is_none() {
        // The value has the type of its topic, which may just have been added through another node.
        requester.catch_up().await?;
    }
    let mut attempt = 1;
    loop {
        // The session may have ended while the body came, and without one no type is known.
        requester.open().await?;
        let existing = requester.type_at(path);
        let topic_type = claim.resolve(existing)?;
        if topic_type != TopicType::Binary {
            check_charset(headers, &body)?;
        }
        let bytes = of_body(topic_type, body.clone())?;
        let is_exact = to_body(Some(topic_type), bytes.clone()) == body;
        let adds = !condition.exists && claim.resolve(None) == Ok(topic_type);
        let command = value::set(path, adds, condition.clone(), topic_type, Some(bytes));
        let refused = match requester.command(&command, room.clone()).await {
            Ok(answer) => {
                let is_converted = requester.type_if(path, |it| it != topic_type).is_some();
                return Ok((answer, is_exact && !is_converted));
            }
            Err(refused) => refused,
        };
        let may_be_stale = matches!(
            refused.code,
            ErrorCode::NoSuchTopic | ErrorCode::ExistsMismatch | ErrorCode::IncompatibleValue
        );
        if refused.code == ErrorCode::NoSuchTopic && condition.exists {
            return Err(Problem::of(ErrorCode::UnsatisfiedConstraint));
        }
        if !may_be_stale || requester.type_at(path) == existing || attempt == ATTEMPTS_MAX {
            // Clients of HTTP expect the status 403 when they may not create a resource.
            let denied = Denied::Path(PathPermission::ModifyTopic, path.to_string());
            return Err(
                match refused.code == ErrorCode::NoSuchTopic && adds && existing.is_none() {
                    true => Problem::new(ErrorCode::PermissionDenied, denied),
                    false => refused,
                },
            );
        }
        attempt += 1;
    }
}

/// A condition that does not hold, with what the requester can read of the topic.
async fn with_version(requester: &Requester, path: &TopicPath, refused: Problem) -> Problem {
    with_found(path, version_at(requester, path).await, refused)
}

/// The version of a topic that the requester can read. The value is left out, because a large one might wait for memory.
async fn version_at(requester: &Requester, path: &TopicPath) -> Option<Option<Index>> {
    let mut page = requester.fetch(&Fetch { values: None, ..one(path) }).await.ok()?;
    page.rows.pop().map(|row| row.version)
}

/// The same with a version that has been read; none: of no topic.
fn with_found(path: &TopicPath, version: Option<Option<Index>>, refused: Problem) -> Problem {
    let found = match version {
        Some(Some(version)) => format!("{path} has the version {version}"),
        Some(None) => format!("{path} has no value"),
        None => format!("no topic can be read at {path}"),
    };
    Problem { detail: format!("{}; {found}", refused.detail), ..refused }
}

/// Removes the topic.
pub(super) async fn remove(
    mut requester: Requester,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let path = topic_path(uri.path(), TOPICS)?;
    Parameters::read(uri.query(), &[])?;
    if condition(&headers)? != Condition::default() {
        return Err(conditional_removal());
    }
    let command = ClientCommand::RemoveTopics { selector: format!(">{path}"), from: None };
    adopt_key(&mut requester, &Method::DELETE, &uri, &headers, b"").await?;
    let answer = requester.command(&command, None).await?;
    let replayed = replayed(&answer);
    match removed(answer) {
        (0, _) => Ok((replayed, missing(&path)).into_response()),
        (count, _) => Ok((replayed, json(&Removed { removed: count.into() })).into_response()),
    }
}

/// A removal that ignored its condition would remove what its client has not seen.
pub(super) fn conditional_removal() -> Problem {
    Problem::new(ErrorCode::InvalidConstraint, "removing a topic cannot be conditional")
}

/// The outcome of a removal.
#[derive(Serialize)]
pub(super) struct Removed {
    pub(super) removed: u64,
}

/// How many topics a page of a removal has removed, and where the next begins.
#[must_use]
pub(super) fn removed(answer: CommandAnswer) -> (u32, Option<String>) {
    match answer.reply {
        Some(Reply::Removed { count, next }) => (count, next),
        _ => (0, None),
    }
}

/// The topic type of a name.
///
/// # Errors
/// [`Problem`]: there is none.
pub(super) fn topic_type(name: &str) -> Result<TopicType, Problem> {
    let unknown = |error| Problem::new(ErrorCode::InvalidSpecification, error);
    TopicType::from_str(name).map_err(unknown)
}

fn one(path: &TopicPath) -> Fetch {
    let limit = Some(Limit::First(1));
    Fetch { selector: format!(">{path}"), values: Some(0), limit, ..Fetch::default() }
}

fn missing(path: &TopicPath) -> Problem {
    Problem::new(ErrorCode::NoSuchTopic, format!("there is no topic at {path}"))
}
