//! Topics as server-sent events: `GET /v1/events?select=…`, for `EventSource` in browsers and for `curl`.
//!
//! A browser repeats its request when the connection breaks, with the `id` of the last event, and any node
//! continues there. It gives up for good when the answer is an error. So a stream that cannot begin for a
//! reason that passes answers 200, says why in the event `parked`, and ends.

mod lists;
mod record;
mod stream;
mod text;
mod writer;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Extension, State};
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::client_stream::ClientConnection;
use crate::client_stream::request_memory::RequestMemory;
use crate::credentials::{credentials_of, ticket_calls};
use crate::events::lists::ListsMark;
use crate::events::stream::Asked;
use crate::problem::Problem;
use crate::rest::target::Parameters;
use crate::{WebContext, unread};
use quorate_domain::id::{Lineage, Position};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::{Credentials, StartFrom};

/// When a browser connects again after a break, in milliseconds.
const RETRY_MS: u32 = 1_000;
/// Parts of the stream that the connection has not taken: the next is written when it asks for more.
const PARTS_MAX: usize = 1;
/// The parts that wait in the channel and in the HTTP library for a slow client.
const BACKLOG_BYTES: u64 = 48 * 1024;
/// The `id` of a page whose values are incomplete, or may be wrong. No log has this lineage, so that the next stream of
/// the page begins with a reset.
const NOWHERE: &str = "id: 0:0\n";
/// The position after which a browser continues.
const LAST_EVENT_ID: &str = "last-event-id";
/// The same in the address: usual replacements of `EventSource` send it there.
const LAST_EVENT_ID_PARAMETER: &str = "lastEventId";
/// Has proxies pass on each event at once.
const BUFFERING: &str = "x-accel-buffering";

/// The route of this folder.
pub(crate) fn routes() -> Router<Arc<WebContext>> {
    Router::new().route("/v1/events", get(listen))
}

/// Answers with a stream of events.
async fn listen(
    State(context): State<Arc<WebContext>>,
    ConnectInfo(remote): ConnectInfo<SocketAddr>,
    Extension(connection): Extension<Arc<ClientConnection>>,
    memory: Option<Extension<Arc<RequestMemory>>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let names = &["select", "after", LAST_EVENT_ID_PARAMETER, "ticket", "batches"];
    let parameters = Parameters::read(uri.query(), names)?;
    let batches = parameters.one::<bool>("batches")?.unwrap_or_default();
    let selector = parameters.selector()?;
    // The address of a page's stream may still have where it began.
    let last = headers.get(LAST_EVENT_ID).and_then(|value| value.to_str().ok());
    let in_address = parameters.one::<String>(LAST_EVENT_ID_PARAMETER)?;
    let last = [last, in_address.as_deref()].into_iter().flatten().find(|last| !last.is_empty());
    let after = parameters.one::<String>("after")?;
    let (from, lists) = last.or(after.as_deref()).map(ListsMark::split).unzip();
    let (from, lists) = (from.map(start).transpose()?, lists.unwrap_or_default());
    let (credentials, user, ticket) = match parameters.one::<String>("ticket")? {
        None => {
            let shown = credentials_of(&headers, context.log_in_cookie())?;
            (shown.unwrap_or(Credentials::Anonymous), None, None)
        }
        Some(ticket) => {
            match Box::pin(ticket_calls::redeem(&context, &ticket, Some(&selector))).await {
                Ok((content, ticket)) => (content.credentials, content.user, Some(ticket)),
                Err(refusal) => return refuse(refusal.into()),
            }
        }
    };
    let user = user.map(Box::new);
    let client = context.client(remote);
    let memory = memory.map(|it| it.0);
    let asked = Asked { memory, client, credentials, user, ticket, selector, from, lists, batches };
    let (begun, begins) = oneshot::channel();
    let (sender, parts) = mpsc::channel(PARTS_MAX);
    let run = stream::run(Arc::clone(&context), asked, begun, sender);
    context.gateway.supervisor.spawn("event stream", run);
    let stopped = |_| Err(Problem::of(ErrorCode::Draining));
    match begins.await.unwrap_or_else(stopped) {
        Ok(session) => {
            if let Err(problem) = connection.count_for(&context.gateway, session) {
                return refuse(problem);
            }
            connection.authenticated();
            connection.permit().socket().expect_backlog(BACKLOG_BYTES);
            let first = Bytes::from(format!("retry: {RETRY_MS}\n\n"));
            Ok(events(first, Some((parts, connection))))
        }
        // The client may have shown wrong credentials too often: it remains an unknown one.
        Err(problem) => refuse(problem),
    }
}

/// Refuses a stream; one that may begin later is parked.
fn refuse(problem: Problem) -> Result<Response, Problem> {
    if !problem.code.is_transient() {
        return Err(problem);
    }
    let wait_ms = problem.retry_ms.unwrap_or_default().max(RETRY_MS);
    Ok(events(last_event("parked", problem.code, &problem.detail, wait_ms), None))
}

/// An answer of events: the first part, and those that follow if the client has a session.
fn events(
    first: Bytes,
    further: Option<(mpsc::Receiver<Bytes>, Arc<ClientConnection>)>,
) -> Response {
    let begin = (Some(first), further);
    let stream = futures::stream::unfold(begin, |(first, mut further)| async move {
        let part = match first {
            Some(first) => first,
            None => {
                let (parts, connection) = further.as_mut()?;
                let part = parts.recv().await?;
                connection.authenticated();
                part
            }
        };
        Some((part, (None, further)))
    });
    let head = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
    (head, [(BUFFERING, "no")], unread::body(stream)).into_response()
}

/// The last event of a stream: why it ends, and when the browser is to connect again. The page may have received wrong
/// values of a quarantined node.
fn last_event(name: &str, code: ErrorCode, text: &str, retry_ms: u32) -> Bytes {
    let data = serde_json::json!({ "code": code.number(), "text": text });
    let id = if code == ErrorCode::Quarantined { NOWHERE } else { "" };
    Bytes::from(format!("retry: {retry_ms}\n{id}event: {name}\ndata: {data}\n\n"))
}

/// Where a stream begins: `LINEAGE:POSITION` as in the `id` of an event, or a position.
fn start(text: &str) -> Result<StartFrom, Problem> {
    let (lineage, position) = match text.split_once(':') {
        Some((lineage, position)) => (lineage.parse().ok().map(Lineage), position),
        None => (None, text),
    };
    match position.parse::<Position>() {
        Ok(position) if lineage.is_some() == text.contains(':') => {
            Ok(StartFrom { lineage, position })
        }
        _ => {
            let text = format!("{text:?} is neither a position such as 78.3 nor an event ID");
            Err(Problem::new(ErrorCode::InvalidFetch, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;
    use quorate_domain::id::Index;
    use quorate_gateway::tcp::REFUSED_PAUSE;
    use quorate_transport::Endpoint;
    use quorate_transport::profile::EndpointRole;

    #[test]
    fn a_stream_begins_where_an_event_was() {
        let position = Position { index: Index::new(78, 3), ordinal: 0 };
        let end = Position::end_of_entry(81);
        for (text, lineage, position) in [
            ("78.3", None, position),
            ("78.3.0", None, position),
            ("9:78.3", Some(Lineage(9)), position),
            (&*format!("18446744073709551615:{end}"), Some(Lineage(u64::MAX)), end),
        ] {
            assert_eq!(start(text), Ok(StartFrom { lineage, position }), "{text}");
        }
        for wrong in ["", ":", "9:", ":78.3", "x:78.3", "9:78.3:1"] {
            assert!(start(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_last_event_says_when_to_come_again() {
        let shown = last_event("parked", ErrorCode::Inquorate, "no\nquorum", 1_000);
        let expected =
            "retry: 1000\nevent: parked\ndata: {\"code\":503,\"text\":\"no\\nquorum\"}\n\n";
        assert_eq!(shown, expected);
        let shown = last_event("parked", ErrorCode::Quarantined, "", 1_000);
        assert!(shown.starts_with(b"retry: 1000\nid: 0:0\nevent: parked\n"), "{shown:?}");
        assert!(start("0:0").is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_with_an_event_stream_is_that_of_a_known_client_again_after_a_refusal() {
        let any = "127.0.0.1:0".parse().unwrap();
        let endpoint = Endpoint::dial_only(any, EndpointRole::Client).unwrap();
        let connect = || endpoint.permit("127.0.0.1:1".parse().unwrap());
        let connection = Arc::new(ClientConnection::new(connect().unwrap()));
        connection.authenticated();
        // Its address may have one more of an unknown client.
        let mut unknown: Vec<_> = std::iter::from_fn(connect).collect();
        unknown.pop();

        let (sender, parts) = mpsc::channel(PARTS_MAX);
        let answer = events(Bytes::from_static(b":\n\n"), Some((parts, Arc::clone(&connection))));
        let mut answer = answer.into_body().into_data_stream();
        assert!(answer.next().await.is_some());
        // Another request on the connection had too large a body.
        connection.refuse();
        assert!(connect().is_none());
        tokio::time::sleep(REFUSED_PAUSE).await;
        sender.send(Bytes::from_static(b":\n\n")).await.unwrap();
        assert!(answer.next().await.is_some());
        assert!(connect().is_some());
    }
}
