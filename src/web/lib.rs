//! The front for browsers and scripts: HTTP on one TCP port, with WebSockets and event streams.
//!
//! | path | file |
//! |---|---|
//! | `/v1/ws`: a session, in the [JSON protocol](quorate_protocol::json) or the native one | `socket/` |
//! | `/v1/topics`, `/v1/updates`, `/v1/transactions`, `/v1/tickets`, `/v1/login`, `/v1/logout`, `/openapi.json` | `rest/` |
//! | `/v1/events`: a selection as server-sent events | `events/` |
//! | `/mqtt`, and `/` with its subprotocol: MQTT over WebSocket | `socket/mqtt.rs` |
//! | `/v1/nodes`: where the nodes are, for everybody | here |
//! | `/`, `/console/`, `/client/`: files | `assets.rs` |
//!
//! Requests of pages are checked by `origin.rs` before anything else sees them.
//!
//! | task | how many | ends with |
//! |---|---|---|
//! | web listener | one | the gateway |
//! | web client | per connection with HTTP | its connection |
//! | refused TCP client | per connection over the limits, as many as are kept open | a second |
//! | web request | per request over HTTP/2 | its answer, also if nobody reads that |
//! | web socket upgrade | per WebSocket whose client has no session yet | its handshake |
//! | web socket | per WebSocket | its connection |
//! | web caller | per credentials and address that send requests | a minute without requests |
//! | web log-in | per request for a ticket or a cookie, as many as there are handshakes | its work |
//! | ticket call | per use of a ticket and other voter | the answer, or 2 s |
//! | web updates | per request with lines | its answer, also if nobody reads that |
//! | event stream, event writer | per event stream | its connection |

mod assets;
mod client_stream;
mod credentials;
mod encode;
mod events;
mod listener;
mod origin;
mod pool;
pub mod probes;
mod problem;
mod rest;
mod socket;
mod unread;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client_stream::ClientConnection;
use crate::credentials::log_in_cookie::LogInCookie;
use crate::credentials::ticket_calls;
use crate::credentials::tickets::Tickets;
use crate::origin::{Encryption, Origins};
use crate::pool::SessionPool;
use crate::problem::{Delayed, Problem};
use quorate_domain::node::address::WebAddress;
use quorate_gateway::Gateway;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::context::admission::ConnectionKind;
use quorate_gateway::delivery::item::Encoding;
use quorate_gateway::session::network_permits::{checked_credentials, login_key};
use quorate_gateway::session::open::{self, ClientAddress, Front, Opened};
use quorate_gateway::session::refusal::OpenRefused;
use quorate_protocol::frame::PAYLOAD_BYTES_MAX;
use quorate_protocol::handshake::{Credentials, Hello, NODES_MAX, NodeAddress};
use quorate_protocol::{ErrorCode, VERSION};
use quorate_runtime::telemetry::{event, metrics};
use quorate_transport::Endpoint;

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use credentials::fuzzing::fuzz_ticket;
pub use listener::WebListener;

/// The parts that all HTTP requests share.
#[derive(Debug)]
pub(crate) struct WebContext {
    gateway: Arc<GatewayContext>,
    /// The port for clients, whose limits count connections here too.
    endpoint: Endpoint,
    /// Where browsers reach the nodes.
    nodes: watch::Receiver<Vec<NodeAddress>>,
    /// Credentials that are valid once.
    tickets: Arc<Tickets>,
    /// Sessions that carry out requests.
    pool: SessionPool,
    /// Pages that may use the node.
    origins: Origins,
    /// Browsers reach the port by TLS, that of the node or of a proxy.
    is_encrypted: bool,
}

impl WebContext {
    /// A client, as sessions and limits see it.
    #[must_use]
    pub(crate) fn client(&self, remote: SocketAddr) -> ClientAddress {
        ClientAddress { remote, network: self.endpoint.network(remote), certificate: None }
    }

    /// The cookie by which the console is logged in.
    #[must_use]
    fn log_in_cookie(&self) -> LogInCookie {
        let cluster = self.gateway.replication.member().cluster;
        LogInCookie { cluster, is_secure: self.is_encrypted }
    }

    /// Every node that a browser may try, as many as a message names.
    #[must_use]
    fn node_addresses(&self) -> Vec<NodeAddress> {
        self.nodes.borrow().iter().take(NODES_MAX).cloned().collect()
    }
}

impl WebListener {
    /// Accepts clients until the gateway stops listening. `nodes` are the addresses that they may try, and `origins` are
    /// the origins of pages that may use the node, beside the nodes' own.
    pub fn serve(
        self,
        gateway: &Gateway,
        nodes: watch::Receiver<Vec<NodeAddress>>,
        origins: Vec<WebAddress>,
    ) {
        let encryption = self.encryption();
        let is_encrypted = encryption != Encryption::None;
        let replication = &gateway.context().replication;
        let tickets = Arc::new(Tickets::new(replication.member().id, gateway.context().clock));
        ticket_calls::serve_members(replication, Arc::clone(&tickets));
        let context = Arc::new(WebContext {
            gateway: Arc::clone(gateway.context()),
            endpoint: gateway.endpoint().clone(),
            nodes: nodes.clone(),
            tickets,
            pool: SessionPool::new(),
            origins: Origins::new(origins, nodes, encryption),
            is_encrypted,
        });
        let address = self.local_address();
        tracing::info!(
            event = event::HTTP_OPEN,
            %address,
            is_encrypted = self.is_encrypted(),
            "the web port is open"
        );
        let router = router(&context);
        let accepting = listener::run(context, self, router);
        gateway.add_listener(gateway.context().supervisor.spawn("web listener", accepting));
    }
}

/// Each layer clones and boxes all layers within it for every request, so there are as few as possible.
fn router(context: &Arc<WebContext>) -> Router {
    let guarded = Router::new()
        .route("/v1/ws", get(socket::upgrade))
        .route(socket::mqtt::PATH, get(socket::mqtt::upgrade))
        .route("/v1/nodes", get(nodes))
        .route("/console/credentials", get(has_credentials))
        .merge(events::routes())
        .merge(rest::routes())
        .fallback(unknown_address)
        .method_not_allowed_fallback(other_method)
        .layer(from_fn_with_state(Arc::clone(context), guard));
    let routes = assets::routes().method_not_allowed_fallback(other_method).merge(guarded);
    routes.with_state(Arc::clone(context))
}

/// The hello of a session that the node opens on behalf of HTTP requests. It cannot be resumed: a client that returns
/// gets another session.
fn http_hello(client: &str, credentials: Credentials, heartbeat: Duration) -> Hello {
    Hello {
        version: VERSION,
        client: client.to_owned(),
        credentials,
        resume: None,
        reconnect_timeout_ms: Some(0),
        properties: BTreeMap::new(),
        beat_ms: u32::try_from(heartbeat.as_millis()).unwrap_or(u32::MAX),
        from: None,
        features: None,
    }
}

/// Opens a session on behalf of HTTP requests. That counts as a handshake, and is given up when the node stops.
/// When `left` completes, the client gives up its place in the queue of handshakes.
async fn open_session(
    gateway: &Arc<GatewayContext>,
    client: ClientAddress,
    hello: Hello,
    encoding: Encoding,
    kind: ConnectionKind,
    left: impl Future<Output = ()>,
) -> Result<Opened, OpenRefused> {
    let opening = |front, deadline| open::open(gateway, client.clone(), &hello, front, deadline);
    open_in_turn(
        gateway,
        &client,
        (&hello, login_key(&hello.credentials)),
        encoding,
        kind,
        left,
        opening,
    )
    .await
}

/// As [`open_session`], by a function that is given the front and the deadline.
async fn open_in_turn<F: Future<Output = Result<Opened, OpenRefused>>>(
    gateway: &GatewayContext,
    client: &ClientAddress,
    (hello, key): (&Hello, impl std::hash::Hash + Sync),
    encoding: Encoding,
    kind: ConnectionKind,
    left: impl Future<Output = ()>,
    open: impl FnOnce(Front, Instant) -> F,
) -> Result<Opened, OpenRefused> {
    let opening = async {
        let timeout = gateway.limits.handshake_timeout;
        let turn = gateway.take_login(client, checked_credentials(hello), |logins| {
            logins.take_for_request(client, &key, timeout)
        });
        let _permit = tokio::select! {
            biased;
            () = left => return Err(OpenRefused::new(ErrorCode::Overloaded, "the client has left")),
            permit = turn => permit?,
        };
        let front = Front { kind, encoding, message_bytes_max: PAYLOAD_BYTES_MAX };
        open(front, gateway.clock.now() + timeout).await
    };
    let mut stop = gateway.supervisor.stop_signal();
    tokio::select! {
        opened = opening => opened,
        () = stop.stopped() => Err(OpenRefused::new(ErrorCode::Draining, "the node is stopping")),
    }
}

/// Checks the origin of a request, counts it if it fails, and delays the answers that are marked so.
async fn guard(State(context): State<Arc<WebContext>>, request: Request, next: Next) -> Response {
    let connection = request.extensions().get::<Arc<ClientConnection>>().cloned();
    let response = origin::guard(&context.origins, request, next).await;
    let status = response.status();
    if status.is_client_error() || status.is_server_error() {
        metrics::web_request_failed(status.as_u16());
    }
    if let Some(connection) = connection
        && response.extensions().get::<Delayed>().is_some()
    {
        connection.delay_refusal(&context.gateway).await;
    }
    response
}

/// Answers requests to an address that the port does not have.
async fn unknown_address(uri: Uri) -> Problem {
    let text = format!("there is no {}; GET /openapi.json lists the endpoints", uri.path());
    Problem::new(ErrorCode::InvalidFetch, text).with_status(StatusCode::NOT_FOUND)
}

/// Answers requests by a method that their address does not take.
async fn other_method(method: Method, uri: Uri) -> Problem {
    let text = format!(
        "{} does not support {method}; the Allow header lists the supported methods",
        uri.path()
    );
    Problem::new(ErrorCode::InvalidFetch, text).with_status(StatusCode::METHOD_NOT_ALLOWED)
}

/// Whether the request has credentials, valid or not. The console cannot read its cookie, and a session that it tried to open
/// without one would be audited as a refusal.
async fn has_credentials(State(context): State<Arc<WebContext>>, headers: HeaderMap) -> Response {
    let shown = credentials::credentials_of(&headers, context.log_in_cookie());
    let form = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (form, (!matches!(shown, Ok(None))).to_string()).into_response()
}

/// Where browsers reach the nodes.
async fn nodes(State(context): State<Arc<WebContext>>) -> Response {
    let node = |node: NodeAddress| json!({ "name": node.name, "web": node.address });
    let nodes: Value = context.node_addresses().into_iter().map(node).collect();
    let form = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (form, nodes.to_string()).into_response()
}
