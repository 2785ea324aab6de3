//! Sessions over WebSocket: in the native protocol (`native.rs`), in MQTT (`mqtt.rs`), or in the JSON protocol, one object per line and one
//! or more lines per message.
//!
//! A connection with lines runs its session like the native front. But it has one stream only: answers, events and
//! initial values share it, each in their order. Browsers take messages faster than their pages handle them, so
//! a page says what it has handled, and the node waits when that is far behind.

mod connection;
mod event_writer;
mod fragments;
mod frames;
mod handshake;
mod line_socket;
pub(super) mod mqtt;
mod native;
mod raw_events;
mod unseen;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::extract::ws::WebSocketUpgrade;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::{ConnectInfo, Extension, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::BytesMut;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::WebContext;
use crate::client_stream::ClientConnection;
use crate::credentials::credentials_of;
use crate::problem::Problem;
use crate::socket::frames::FrameStream;
use crate::socket::line_socket::{LineSocket, MESSAGE_BYTES_MAX};
use quorate_gateway::session::open::ClientAddress;
use quorate_gateway::session::refusal::OpenRefused;
use quorate_protocol::handshake::{Credentials, Refused};
use quorate_protocol::{ErrorCode, ServerMessage, json};
use quorate_runtime::telemetry::metrics;
use quorate_transport::websocket::SUBPROTOCOL;

/// The name of the JSON protocol, which clients ask for.
const JSON_SUBPROTOCOL: &str = "quorate.json.1";
/// The version of WebSockets (RFC 6455).
const WEBSOCKET_VERSION: &str = "13";
/// What the library takes from its stream at once, in bytes. Each connection keeps a buffer of this size, and most of them are idle.
const READ_BYTES: usize = 1_024;
/// How long a WebSocket from a reverse proxy waits until its client may have another one without a session.
const ADMISSION_TIME: Duration = Duration::from_secs(30);

/// The WebSocket of a client.
type ClientSocket = WebSocketStream<FrameStream<TokioIo<Upgraded>>>;

/// Turns a request into a WebSocket. The task that waits for the client leaves the session to another: a task keeps
/// the memory of each of its steps until it ends.
pub(super) async fn upgrade(
    State(web): State<Arc<WebContext>>,
    ConnectInfo(remote): ConnectInfo<SocketAddr>,
    Extension(connection): Extension<Arc<ClientConnection>>,
    upgraded: Option<Extension<OnUpgrade>>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Response {
    let (upgrade, upgraded) = match checked(upgrade, upgraded) {
        Ok(both) => both,
        Err(refusal) => return *refusal,
    };
    let supervisor = web.gateway.supervisor.clone();
    let upgrade = upgrade.protocols([JSON_SUBPROTOCOL, SUBPROTOCOL]);
    if upgrade.selected_protocol().is_some_and(|protocol| protocol == SUBPROTOCOL) {
        if let Err(problem) = Box::pin(admit(&connection, remote)).await {
            return problem.into_response();
        }
        supervisor.clone().spawn("web socket upgrade", async move {
            let config = native::config();
            if let Some(socket) = socket_of(upgraded, Arc::clone(&connection), config).await {
                let serving = native::serve(web, socket, remote, connection);
                supervisor.spawn("web socket", serving);
            }
        });
        return switch_protocols(&headers, SUBPROTOCOL);
    }
    let credentials = match credentials_of(&headers, web.log_in_cookie()) {
        Ok(credentials) => credentials,
        Err(problem) => return problem.into_response(),
    };
    if upgrade.selected_protocol().is_none() {
        let text = format!("request the subprotocol {JSON_SUBPROTOCOL} or {SUBPROTOCOL}");
        return Problem::new(ErrorCode::Version, text).into_response();
    }
    if let Err(problem) = Box::pin(admit(&connection, remote)).await {
        return problem.into_response();
    }
    supervisor.spawn("web socket upgrade", async move {
        let config = config(MESSAGE_BYTES_MAX);
        if let Some(socket) = socket_of(upgraded, Arc::clone(&connection), config).await {
            let socket = LineSocket::new(socket, connection);
            let client = web.client(remote);
            open(web, socket, client, credentials).await;
        }
    });
    switch_protocols(&headers, JSON_SUBPROTOCOL)
}

/// Counts the connection of a reverse proxy for its client. Nothing may refuse the request afterwards: the proxy would use the
/// connection for other clients.
async fn admit(connection: &ClientConnection, client: SocketAddr) -> Result<(), Problem> {
    let permit = connection.permit();
    if tokio::time::timeout(ADMISSION_TIME, permit.assign_to(client)).await == Ok(true) {
        return Ok(());
    }
    let text = "this address has too many connections without a session";
    Err(Problem::new(ErrorCode::TooManyRequests, text))
}

/// The parts of a request that asks for a WebSocket, or the answer to another one.
fn checked(
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
    upgraded: Option<Extension<OnUpgrade>>,
) -> Result<(WebSocketUpgrade, OnUpgrade), Box<Response>> {
    Err(Box::new(match (upgrade, upgraded) {
        (Ok(upgrade), Some(Extension(upgraded))) => return Ok((upgrade, upgraded)),
        // The request has passed the checks of a WebSocket, and this is one of them.
        (Ok(_), None) => Problem::of(ErrorCode::Internal).into_response(),
        (Err(WebSocketUpgradeRejection::InvalidWebSocketVersionHeader(_)), _) => other_version(),
        (Err(rejection), _) => {
            // Its own status may be 405, for a method that the address takes: HEAD, or GET over HTTP/2.
            let text = format!(
                "this endpoint accepts only WebSocket connections: {}",
                rejection.body_text()
            );
            Problem::new(ErrorCode::InvalidFetch, text).into_response()
        }
    }))
}

/// Answers a client of another version of WebSockets, which may know this one too (RFC 6455, 4.4).
fn other_version() -> Response {
    let text = format!("this node supports WebSocket version {WEBSOCKET_VERSION}");
    let refusal = Problem::new(ErrorCode::Version, text).with_status(StatusCode::UPGRADE_REQUIRED);
    let head = [
        (header::SEC_WEBSOCKET_VERSION, WEBSOCKET_VERSION),
        (header::CONNECTION, "upgrade"),
        (header::UPGRADE, "websocket"),
    ];
    (head, refusal).into_response()
}

/// The answer after which the connection is a WebSocket.
fn switch_protocols(headers: &HeaderMap, protocol: &'static str) -> Response {
    let key = headers.get(header::SEC_WEBSOCKET_KEY).map_or(&b""[..], HeaderValue::as_bytes);
    let accepted = derive_accept_key(key);
    let head = [
        (header::CONNECTION, "upgrade"),
        (header::UPGRADE, "websocket"),
        (header::SEC_WEBSOCKET_ACCEPT, accepted.as_str()),
        (header::SEC_WEBSOCKET_PROTOCOL, protocol),
    ];
    (StatusCode::SWITCHING_PROTOCOLS, head).into_response()
}

/// The settings of a WebSocket whose messages have at most so many bytes.
fn config(message_bytes_max: usize) -> WebSocketConfig {
    WebSocketConfig::default()
        .max_message_size(Some(message_bytes_max))
        .max_frame_size(Some(message_bytes_max))
        .read_buffer_size(READ_BYTES)
        // Each message is complete: nothing is gained by waiting for the next.
        .write_buffer_size(0)
}

/// The WebSocket, as soon as its client has been answered; none: the client is gone.
async fn socket_of(
    upgraded: OnUpgrade,
    connection: Arc<ClientConnection>,
    config: WebSocketConfig,
) -> Option<ClientSocket> {
    let stream = FrameStream::new(TokioIo::new(upgraded.await.ok()?)).on(connection);
    Some(WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await)
}

/// Opens the session of one WebSocket, and leaves it to a separate task.
async fn open(
    web: Arc<WebContext>,
    mut socket: LineSocket,
    client: ClientAddress,
    credentials: Option<Credentials>,
) {
    let context = Arc::clone(&web.gateway);
    let number = context.connections.fetch_add(1, Ordering::Relaxed);
    let remote = client.remote;
    let opened = Box::pin(handshake::open(&web, &mut socket, &client, credentials)).await;
    match opened {
        Ok((opened, greeting)) => {
            socket.authenticated();
            socket.charge_to(opened.session.buffers().clone());
            let session = opened.session.id();
            tracing::debug!(number, %remote, %session, "a session is connected by WebSocket");
            metrics::sessions_hosted(context.registry.len());
            let turns = context.turns(opened.session.buffers());
            let running = connection::run(Arc::clone(&context), opened, socket, greeting);
            context.supervisor.spawn("web socket", turns.run(Box::pin(running)));
        }
        Err(refusal) => {
            tracing::debug!(number, %remote, code = %refusal.code, "no session was opened");
            metrics::session_refused(refusal.code.number());
            let connection = socket.connection();
            if is_fault(&refusal) && !connection.has_ended() {
                connection.refuse();
            }
            let permit = connection.permit();
            context.delay_login_refusal(Some(&permit), &refusal).await;
            context.dismiss(Some(&permit));
            // A client that reads nothing is not waited for.
            tokio::select! {
                () = refuse(&web, socket, refusal) => {}
                () = context.shutdown.close_timeout() => {}
            }
        }
    }
}

/// Whether a client has broken the protocol, so that its connection pauses before it ends.
fn is_fault(refusal: &OpenRefused) -> bool {
    use ErrorCode::{FrameTooLong, Malformed, UnexpectedMessage, UnknownKind};
    matches!(refusal.code, FrameTooLong | Malformed | UnexpectedMessage | UnknownKind)
}

async fn refuse(web: &WebContext, socket: LineSocket, refusal: OpenRefused) {
    let code = refusal.code;
    let message = ServerMessage::Refused(Refused {
        code: code.number(),
        text: refusal.text,
        retry_ms: refusal.retry_ms,
        nodes: web.node_addresses(),
        cluster: Some(web.gateway.replication.member().cluster),
        lineage: Some(web.gateway.replication.lineage()),
    });
    let mut line = BytesMut::new();
    json::put_message(&mut line, &message);
    socket.finish(line.freeze(), code).await;
}
