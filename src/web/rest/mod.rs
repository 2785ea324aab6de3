//! Topics over HTTP: for scripts, and for programs in languages without a client library.
//!
//! | method and path | what |
//! |---|---|
//! | `GET`, `PUT`, `PATCH`, `DELETE /v1/topics/{path}` | one topic |
//! | `POST /v1/topics/{path}` | a message that is not stored |
//! | `GET`, `DELETE /v1/topics?select=…` | many |
//! | `POST /v1/updates` | many values, a line for each |
//! | `POST /v1/transactions` | several changes, all or none |
//! | `POST /v1/queues/{name}/take`, `/settle` | jobs of a work queue |
//! | `GET /v1/queues/{name}/jobs`, and below | the jobs in every state, for operators |
//! | `POST /v1/tickets`, `/v1/login`, `/v1/logout` | credentials for browsers |
//! | `GET /openapi.json` | the description of all this |

mod accept;
mod answers;
mod body_encoding;
mod conditions;
mod idempotency;
mod log_in;
mod queues;
pub(crate) mod target;
mod topic;
mod topics;
mod transactions;
mod updates;
mod value;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use futures::StreamExt as _;
use serde::Serialize;
use tokio::time::Instant;

use crate::pool::{Requester, Upload};
use crate::problem::Problem;
use crate::{WebContext, unread};
use quorate_domain::work_queue::{AT_HEADER, DELAY_HEADER};
use quorate_protocol::ErrorCode;
use quorate_runtime::clock::Clock;
use quorate_runtime::memory::LARGE_BYTES;
use quorate_runtime::memory::Share;

/// What all paths of topics begin with.
const TOPICS: &str = "/v1/topics/";
/// The description of these paths.
const DESCRIPTION: &str = include_str!("openapi.json");
/// Says how a browser came to send a request.
const SEC_FETCH_MODE: &str = "sec-fetch-mode";

/// The routes of this folder.
pub(crate) fn routes() -> Router<Arc<WebContext>> {
    Router::new()
        .route("/v1/topics", get(topics::fetch).delete(topics::remove))
        .route(
            "/v1/topics/{*path}",
            get(topic::fetch)
                .put(topic::write)
                .patch(topic::write)
                .post(topic::write)
                .delete(topic::remove),
        )
        .route("/v1/updates", post(updates::apply))
        .route("/v1/transactions", post(transactions::apply))
        .route("/v1/queues/{name}/take", post(queues::take))
        .route("/v1/queues/{name}/settle", post(queues::settle))
        .route("/v1/queues/{name}/jobs", get(queues::jobs::list))
        .route(
            "/v1/queues/{name}/jobs/{position}",
            get(queues::jobs::show).delete(queues::jobs::remove),
        )
        .route("/v1/queues/{name}/jobs/{position}/retry", post(queues::jobs::retry))
        .route("/v1/tickets", post(log_in::ticket))
        .route("/v1/login", post(log_in::log_in))
        .route("/v1/logout", post(log_in::log_out))
        .route("/openapi.json", get(|| async { json_text(DESCRIPTION) }))
        .layer(from_fn(prepare))
}

/// Does what all these routes have in common.
async fn prepare(mut request: Request, next: Next) -> Response {
    if let Err(problem) = refuse_unused_headers(&request) {
        return problem.into_response();
    }
    if let Some(refusal) = body_encoding::decompress(&mut request) {
        return refusal;
    }
    let is_script = request.headers().get(SEC_FETCH_MODE).is_some_and(|mode| mode != "navigate");
    let mut response = next.run(request).await;
    // A browser that is asked for a password opens a dialog, even if a script has sent the request. So a script is asked for
    // something that browsers do not know.
    if is_script && response.status() == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Bearer realm=\"quorate\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Refuses a write with a key, a delay or a condition that its route would ignore, because the sender relies on it.
fn refuse_unused_headers(request: &Request) -> Result<(), Problem> {
    let (method, path, headers) = (request.method(), request.uri().path(), request.headers());
    let has = |name: &str| !method.is_safe() && headers.contains_key(name);
    let is_of_topic = path.starts_with(TOPICS);
    if !is_of_topic && path != "/v1/transactions" && has(idempotency::KEY) {
        let text = "only a transaction or a write to one topic takes the header Idempotency-Key; remove it, or, for \
                    /v1/updates, put the field key into each line";
        return Err(Problem::new(ErrorCode::InvalidKey, text));
    }
    if (has(DELAY_HEADER) || has(AT_HEADER)) && !(is_of_topic && method == Method::POST) {
        let text = "only POST to one topic takes a delay as an HTTP header, so use that";
        return Err(Problem::new(ErrorCode::InvalidDelay, text));
    }
    if path == "/v1/updates" && (has("if-match") || has("if-none-match")) {
        let text = "/v1/updates has no conditional headers; use PUT or a transaction";
        return Err(Problem::new(ErrorCode::InvalidConstraint, text));
    }
    Ok(())
}

/// An answer in JSON.
fn json(body: &impl Serialize) -> Response {
    json_text(serde_json::to_string(body).unwrap_or_default())
}

fn json_text(body: impl Into<Body>) -> Response {
    let body: Body = body.into();
    ([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], body).into_response()
}

/// Waits for a body, or for a part of it.
///
/// # Errors
/// [`Problem`]: it has not come in time.
async fn in_time<T>(until: Instant, reading: impl Future<Output = T>) -> Result<T, Problem> {
    tokio::time::timeout_at(until, reading).await.map_err(|_| {
        let late = Problem::new(ErrorCode::Deadline, "the request body did not arrive in time");
        late.with_status(StatusCode::REQUEST_TIMEOUT)
    })
}

/// Waits for a whole body; none: it has more than `most` bytes. If the request says so, nothing of it is read.
///
/// # Errors
/// [`Problem`]: it has not come in time, or cannot be decompressed.
async fn whole(
    mut upload: Upload,
    time: Duration,
    body: Body,
    most: usize,
) -> Result<Option<Bytes>, Problem> {
    if body.size_hint().lower() > most as u64 {
        return Ok(None);
    }
    let length = body.size_hint().exact().map(|bytes| bytes as usize);
    let clock = Clock::system();
    let mut until = clock.now() + time;
    let mut parts = body.into_data_stream();
    let mut received = Vec::new();
    loop {
        let expected = length.unwrap_or(if received.len() < LARGE_BYTES { 0 } else { most });
        let since = clock.now();
        upload.admitted(expected, received.len()).await?;
        until += clock.since(since);
        match upload.unless_overdue(in_time(until, parts.next())).await? {
            None => return Ok(Some(upload.finish(received.into()))),
            Some(Ok(part)) if received.len() + part.len() > most => return Ok(None),
            Some(Ok(part)) => {
                received.reserve_exact(expected.saturating_sub(received.len()));
                received.extend_from_slice(&part);
            }
            Some(Err(error)) => return body_encoding::fault_of(&error).map_or(Ok(None), Err),
        }
    }
}

/// The body of an answer. `held`: the permit of many rows; it is released when the connection has taken the
/// last part of the body, or has ended.
fn paced(requester: &Requester, body: Bytes, held: Option<Share>) -> Body {
    if held.is_none() && body.len() < LARGE_BYTES {
        return body.into();
    }
    let begin = (requester.download(body), held);
    let parts = futures::stream::unfold(begin, |(mut rest, held)| async move {
        Some((rest.next()?, (rest, held)))
    });
    unread::body(parts)
}
