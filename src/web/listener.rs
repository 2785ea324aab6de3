//! The TCP listener for browsers, and HTTP on its connections.
//!
//! | limit | constant or place |
//! |---|---|
//! | connections of the node and of one address | as on the port for clients: `Endpoint::permit` |
//! | TLS handshake | `gateway/tcp/mod.rs` |
//! | head of a request: time and bytes | `GatewayLimits::head_timeout`, [`HEAD_BYTES_MAX`] |
//! | requests at once on one connection of HTTP/2 | [`STREAMS_MAX`], [`FEW_STREAMS`] |
//! | what has come of their bodies and is not read: of one, and of all | [`UNREAD_BYTES_MAX`], [`ALL_UNREAD_BYTES_MAX`] |
//! | a connection on which nothing moves | `client_stream.rs` |
//! | an answer over HTTP/2 that is not read | `GatewayLimits::body_timeout`, `unread.rs` |
//! | a connection whose client broke a limit | [`REFUSED_PAUSE`](tcp::REFUSED_PAUSE) |
//! | body of a request: time and bytes | `GatewayLimits::body_timeout`, the size that its route allows |
//! | time of a worker for one end user | [`UserTurns`] |

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::http::{HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse as _, Response};
use futures::FutureExt as _;
use hyper::Request;
use hyper::body::{Body as _, Incoming};
use hyper::rt::Executor;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use crate::WebContext;
use crate::client_stream::request_memory::{self, RequestMemory};
use crate::client_stream::turns::UserTurns;
use crate::client_stream::{BODIES_MAX, ClientConnection, ClientWatcher};
use crate::origin::Encryption;
use crate::problem::Problem;
use crate::{socket, unread};
use quorate_domain::node::address::{NodeAddress, WebAddress};
use quorate_gateway::context::GatewayContext;
use quorate_gateway::context::set_aside::SetAside;
use quorate_gateway::tcp::{self, EDGE, FirstBytes, ListenError, TcpClient, TcpPort};
use quorate_protocol::ErrorCode;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::metrics;
use quorate_transport::tls::Identity;

/// The names of HTTP/2 and HTTP/1.1 in the TLS handshake.
const H2: &[u8] = b"h2";
const HTTP_1_1: &[u8] = b"http/1.1";
/// The time for the open requests of a connection whose memory the node needs.
const GIVING_WAY_TIME: Duration = Duration::from_secs(2);
/// The longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// What a connection reads ahead, and gathers before it writes, in bytes.
const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// Requests that one connection of HTTP/2 may have open: more than 100 by RFC 9113, 6.5.2. All pages of a browser share the
/// connection, and each of their event streams is a request that does not end.
const STREAMS_MAX: u32 = 128;
/// The same for a connection for which [`TABLE_BYTES`] could not be set aside.
const FEW_STREAMS: u32 = 16;
/// The protocol library has tables with a row for each open request, and never shrinks them. It cannot lower the limit of a
/// connection later, so the memory for the rows beyond [`FEW_STREAMS`] is taken in advance.
const TABLE_BYTES: u64 = 128 * 1024;
/// Bytes of the body of each of them that have come and are not read.
const UNREAD_BYTES_MAX: u32 = 64 * 1024;
/// The same of all of them. Large bodies that wait for a place fill half of it at most, as they would otherwise keep back
/// those that have one.
const ALL_UNREAD_BYTES_MAX: u32 = 2 * BODIES_MAX as u32 * UNREAD_BYTES_MAX;

/// The port for browsers, before anything is accepted on it.
pub struct WebListener {
    port: TcpPort,
    has_secure_proxy: bool,
}

impl WebListener {
    /// Opens the port; port 0 takes any free one. Without a certificate it speaks plain HTTP.
    ///
    /// # Errors
    /// [`ListenError`].
    pub async fn open(
        address: SocketAddr,
        identity: Option<&Identity>,
    ) -> Result<Self, ListenError> {
        let port = TcpPort::open(address, identity, &[H2, HTTP_1_1]).await?;
        Ok(Self { port, has_secure_proxy: false })
    }

    /// Browsers are sent to this address: that of a proxy, if it is not the own one.
    #[must_use]
    pub fn advertised_as(self, address: Option<&WebAddress>) -> Self {
        Self { has_secure_proxy: address.is_some_and(|address| !address.is_plain()), ..self }
    }

    /// The address that it is bound to.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.port.local
    }

    /// Where browsers on this machine reach it.
    #[must_use]
    pub fn address(&self) -> Option<WebAddress> {
        let address = NodeAddress::from_socket(self.port.local)?;
        Some(WebAddress::new(&address, !self.is_encrypted()))
    }

    /// It speaks TLS.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.port.tls.is_some()
    }

    /// What encrypts the connections of browsers.
    #[must_use]
    pub(super) fn encryption(&self) -> Encryption {
        match (&self.port.tls, self.has_secure_proxy) {
            (Some(_), _) => Encryption::Node,
            (None, true) => Encryption::Proxy,
            (None, false) => Encryption::None,
        }
    }
}

/// What all connections share.
struct Server {
    context: Arc<WebContext>,
    router: Router,
    tls: Option<TlsAcceptor>,
    request_lines: Arc<Semaphore>,
}

/// One client, for the requests that it sends.
#[derive(Clone)]
struct Client {
    remote: SocketAddr,
    connection: Arc<ClientConnection>,
    /// Whether the response to the newest request is a refusal that needs no task.
    is_refusing: Arc<AtomicBool>,
}

/// Accepts until the gateway stops; each connection has a task.
pub(super) async fn run(context: Arc<WebContext>, listener: WebListener, router: Router) {
    let TcpPort { listener, tls, .. } = listener.port;
    let (gateway, endpoint) = (Arc::clone(&context.gateway), context.endpoint.clone());
    // The port carries MQTT too, over WebSocket.
    let tls = tls.map(|tls| tls.acceptor(gateway.limits.mqtt.tls_version_min, None));
    let request_lines = Arc::new(Semaphore::new(request_memory::ALL_LINES_BYTES));
    let first_bytes =
        if tls.is_some() { FirstBytes::Encrypted } else { FirstBytes::Plain(credentials_in) };
    let server = Arc::new(Server { context, router, tls, request_lines });
    let serve = |stream, TcpClient { remote, permit, placement }| {
        let connection = Arc::new(ClientConnection::new(permit).placed(placement));
        serve(
            Arc::clone(&server),
            stream,
            Client { remote, connection, is_refusing: Arc::default() },
        )
    };
    tcp::accept(gateway, endpoint, listener, first_bytes, "web client", serve).await;
}

/// The header with the credentials in the beginning of a request that has not been parsed.
fn credentials_in(bytes: &[u8]) -> &[u8] {
    let header = |name: &[u8]| {
        let mut head = bytes.split(|byte| *byte == b'\n').take_while(|line| line.len() > 1);
        head.find(|line| line.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name)))
    };
    header(b"authorization:").or_else(|| header(b"cookie:")).unwrap_or_default()
}

/// One connection, until it ends or becomes a WebSocket.
async fn serve(server: Arc<Server>, stream: tcp::MeteredStream, client: Client) {
    let gateway = &server.context.gateway;
    let Some(stream) = Box::pin(tcp::register(gateway, stream, client.remote)).await else {
        return;
    };
    let stream = ClientWatcher::watch(stream, Arc::clone(&client.connection));
    let Some(acceptor) = &server.tls else {
        metrics::connection_accepted(EDGE);
        return Box::pin(server.http1(stream, client)).await;
    };
    let permit = client.connection.permit();
    let Some(stream) = tcp::encrypt(gateway, acceptor, stream, client.remote, &permit).await else {
        return;
    };
    metrics::connection_accepted(EDGE);
    if stream.get_ref().1.alpn_protocol() == Some(H2) {
        Box::pin(server.http2(stream, client)).await;
    } else {
        Box::pin(server.http1(stream, client)).await;
    }
}

impl Server {
    async fn http1<S>(&self, stream: S, client: Client)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(self.context.gateway.limits.head_timeout)
            .max_header_size(HEAD_BYTES_MAX)
            // This buffer doubles when it is full, and keeps its size for as long as the connection lasts.
            .max_buf_size(BUFFER_BYTES_MAX / 2);
        let (gateway, known) = (&self.context.gateway, Arc::clone(&client.connection));
        let connection = http.serve_connection(TokioIo::new(stream), self.service(client));
        let connection = connection.with_upgrades();
        run_connection(gateway, &known, connection, |it| it.graceful_shutdown()).await;
    }

    /// WebSockets use HTTP/1.1: browsers open another connection for them. There are no pings: their answers would
    /// keep a connection open that nobody uses.
    async fn http2<S>(&self, stream: S, client: Client)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (gateway, known) = (&self.context.gateway, Arc::clone(&client.connection));
        let is_refusing = Arc::clone(&client.is_refusing);
        let mut http = http2(&gateway.supervisor, gateway.limits.body_timeout, is_refusing);
        let address = client.remote.ip();
        let table = SetAside::take(gateway, address, TABLE_BYTES);
        // The few connections of a reverse proxy carry the requests of many clients.
        let is_proxy = self.context.endpoint.trusted_proxies().forwarded_header(address).is_some();
        known.begin_http2(gateway, is_proxy.then_some(address));
        if table.is_none() && !is_proxy {
            http.max_concurrent_streams(FEW_STREAMS);
        }
        let connection = http.serve_connection(TokioIo::new(stream), self.service(client));
        run_connection(gateway, &known, connection, |it| it.graceful_shutdown()).await;
    }

    /// Answers the requests of one client.
    fn service(
        &self,
        client: Client,
    ) -> impl Service<
        Request<Incoming>,
        Response = Response,
        Error = Infallible,
        Future: Send + 'static,
    > + Send
    + use<> {
        let router = TowerToHyperService::new(self.router.clone());
        let web = Arc::clone(&self.context);
        let request_lines = Arc::clone(&self.request_lines);
        service_fn(move |mut request: Request<Incoming>| {
            client.connection.begin_request(false);
            let has_host = has_one_host(&request);
            name_host(&mut request);
            socket::mqtt::redirect_from_root(&mut request);
            // A reverse proxy sends the requests of many clients over one connection.
            let headers = request.headers();
            let remote =
                tcp::forwarded_client(&web.gateway, &web.endpoint, client.remote, |name| {
                    headers.get_all(name).into_iter().map(HeaderValue::as_bytes)
                });
            let extensions = request.extensions_mut();
            extensions.insert(ConnectInfo(remote));
            extensions.insert(Arc::clone(&client.connection));
            let (version, connection) = (request.version(), Arc::clone(&client.connection));
            if version < Version::HTTP_2 {
                connection.expect_body(request.body().size_hint().upper());
            }
            let is_shared = version == Version::HTTP_2 || connection.permit().network().is_none();
            let turns = is_shared.then(Arc::<UserTurns>::default);
            if let Some(turns) = &turns {
                request.extensions_mut().insert(Arc::clone(turns));
            }
            let gateway = Arc::clone(&web.gateway);
            let upgrade = request.headers().get(header::UPGRADE);
            let is_websocket =
                upgrade.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"));
            let memory = (version == Version::HTTP_2).then(|| {
                let body_bytes = request.body().size_hint().upper().unwrap_or(u64::MAX);
                let window_bytes = body_bytes.min(UNREAD_BYTES_MAX.into()) as usize;
                let head_bytes = head_bytes(&request);
                let memory = RequestMemory::admit(
                    &connection,
                    &request_lines,
                    &gateway,
                    remote.ip(),
                    head_bytes,
                    window_bytes,
                )?;
                request.extensions_mut().insert(Arc::clone(&memory));
                Ok(memory)
            });
            let memory = memory.transpose();
            client.is_refusing.store(memory.is_err(), Ordering::Relaxed);
            let router = router.clone();
            async move {
                let memory = match memory {
                    Ok(memory) => memory,
                    Err(exceeded) => return Ok(request_memory::refusal(exceeded)),
                };
                if let Some(memory) = &memory
                    && let Err(exceeded) = memory.await_turn(&connection).await
                {
                    return Ok(request_memory::refusal(exceeded));
                }
                // Over HTTP/2 a client could begin again at once on the same connection.
                if let Some(left) = connection.request_pause() {
                    gateway.shutdown.pause(left).await;
                }
                let permit = connection.permit();
                let mut response = if has_host {
                    let _work = connection.begin_work();
                    let handling = pin!(router.call(request));
                    let handling = pin!(gateway.await_login(Some(&permit), handling));
                    match &turns {
                        Some(turns) => turns.run(|it| gateway.turns(it), handling).await?,
                        None => handling.await?,
                    }
                } else {
                    metrics::web_request_failed(StatusCode::BAD_REQUEST.as_u16());
                    let text = "a request must have exactly one Host header";
                    Problem::new(ErrorCode::InvalidFetch, text).into_response()
                };
                if is_websocket && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                    let (network, status) =
                        (connection.permit().network_of(remote), response.status().as_u16());
                    tcp::log_refused_websocket(&gateway, remote, network, status);
                }
                // A client that repeats a refused request, or polls without a login, would keep its slot for ever.
                let makes_way = response.status() != StatusCode::SWITCHING_PROTOCOLS
                    && (permit.is_in_the_way() || connection.is_orphaned(&gateway));
                let is_too_large = response.status() == StatusCode::PAYLOAD_TOO_LARGE;
                if is_too_large {
                    connection.refuse();
                }
                // The rest of a large body would have to be read before another request. HTTP/2 has no such order.
                if version < Version::HTTP_2 && (makes_way || is_too_large) {
                    let last = HeaderValue::from_static("close");
                    response.headers_mut().insert(header::CONNECTION, last);
                } else if makes_way {
                    connection.retire();
                }
                if let Some(memory) = memory {
                    response = memory.attach(response);
                }
                Ok::<_, Infallible>(response)
            }
        })
    }
}

/// Runs each request over HTTP/2 as a task like all others: a panic in it stops the node.
#[derive(Clone)]
struct Requests {
    supervisor: Supervisor,
    /// How long a part of an answer waits until its client reads it.
    unread_timeout: Duration,
    is_refusing: Arc<AtomicBool>,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Requests {
    fn execute(&self, request: F) {
        // Refusals that wait for a worker would take memory that nothing counts.
        let mut request = Box::pin(request);
        if self.is_refusing.load(Ordering::Relaxed) && request.as_mut().now_or_never().is_some() {
            return;
        }
        self.supervisor.spawn("web request", unread::answer(request, self.unread_timeout));
    }
}

/// HTTP/2 with its limits.
fn http2(
    supervisor: &Supervisor,
    unread_timeout: Duration,
    is_refusing: Arc<AtomicBool>,
) -> http2::Builder<Requests> {
    let requests = Requests { supervisor: supervisor.clone(), unread_timeout, is_refusing };
    let mut http = http2::Builder::new(requests);
    http.timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(UNREAD_BYTES_MAX)
        .initial_connection_window_size(ALL_UNREAD_BYTES_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .max_send_buf_size(BUFFER_BYTES_MAX);
    http
}

fn head_bytes(request: &Request<Incoming>) -> usize {
    let target = request.uri().path_and_query().map_or(0, |it| it.as_str().len());
    target
        + request
            .headers()
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len())
            .sum::<usize>()
}

/// Two parts of a way to the node could each go by another one of several hosts (RFC 9112, 3.2). Before HTTP/1.1 there may be
/// none, and HTTP/2 has it in the address.
fn has_one_host(request: &Request<Incoming>) -> bool {
    match request.headers().get_all(header::HOST).iter().count() {
        0 => request.version() != Version::HTTP_11,
        count => count == 1,
    }
}

/// HTTP/2 has the host in the address of a request. Handlers look for it in the header.
fn name_host(request: &mut Request<Incoming>) {
    let authority = request.uri().authority().map(|authority| authority.as_str());
    let host = authority.and_then(|authority| HeaderValue::from_str(authority).ok());
    if let Some(host) = host {
        request.headers_mut().entry(header::HOST).or_insert(host);
    }
}

/// Runs a connection to its end. When the node stops, its open requests are still answered, if they come in time.
async fn run_connection<C: Future<Output = hyper::Result<()>>>(
    gateway: &GatewayContext,
    client: &ClientConnection,
    connection: C,
    shut_down: fn(Pin<&mut C>),
) {
    let mut stop = gateway.supervisor.stop_signal();
    let mut connection = pin!(connection);
    let permit = client.permit();
    let mut reset = pin!(permit.socket().reset());
    let mut making_way = Box::pin(gateway.make_way_for_client(&permit, || client.awaits_client()));
    let deadline = loop {
        tokio::select! {
            never = &mut making_way => match never {},
            ended = client.turns.run(|it| gateway.turns(it), connection.as_mut()) => {
                if ended.as_ref().is_err_and(hyper::Error::is_timeout) && client.awaits_first_request() {
                    metrics::handshake_failed(EDGE);
                }
                // A request that could not be read. Other errors are the network's.
                if let Err(error) = ended
                    && error.is_parse()
                {
                    metrics::web_request_failed(if error.is_parse_too_large() { 431 } else { 400 });
                    client.refuse();
                }
                if let Some(left) = client.pause_left() {
                    // The stream is closed when the connection is dropped, which has no more than what it has read ahead.
                    gateway.shutdown.pause(left).await;
                }
                return;
            }
            () = client.stalled() => return,
            () = reset.as_mut() => return,
            () = client.retired() => shut_down(connection.as_mut()),
            () = client.gives_way() => break gateway.clock.now() + GIVING_WAY_TIME,
            () = stop.stopped() => break gateway.shutdown.stops_by(),
        }
    };
    shut_down(connection.as_mut());
    let connection = client.turns.run(|it| gateway.turns(it), connection);
    tokio::select! {
        _ended = tokio::time::timeout_at(deadline, connection) => {}
        () = reset => {}
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use quorate_runtime::supervisor::ExitCode;

    /// The first bytes of a client of HTTP/2, and its settings: none.
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    /// `GET /`, without a body.
    const REQUEST: &[u8] = b"\0\0\x03\x01\x05\0\0\0\x01\x82\x86\x84";
    /// Types of frames.
    const SETTINGS: u8 = 4;
    const WINDOW_UPDATE: u8 = 8;
    /// The window of a new connection.
    const FIRST_WINDOW_BYTES: u32 = 65_535;
    const UNREAD_TIMEOUT: Duration = Duration::from_secs(60);

    /// The next frame: its type and its payload.
    async fn frame(stream: &mut (impl AsyncRead + Unpin)) -> (u8, Vec<u8>) {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        (head[3], payload)
    }

    #[test]
    fn credentials_are_found_only_in_the_head() {
        let cases: [(&[u8], &[u8]); 4] = [
            (b"PUT / HTTP/1.1\r\nCookie: a\r\nAUTHORIZATION: b\r\n\r\n", b"AUTHORIZATION: b\r"),
            (b"PUT / HTTP/1.1\r\nCookie: cut", b"Cookie: cut"),
            (b"PUT / HTTP/1.1\r\n\r\nCookie: body", b""),
            (b"\xff", b""),
        ];
        for (bytes, expected) in cases {
            assert_eq!(credentials_in(bytes), expected);
        }
    }

    #[tokio::test]
    async fn bodies_that_wait_leave_room_for_others_on_their_connection() {
        let (mut client, stream) = tokio::io::duplex(BUFFER_BYTES_MAX);
        let waits = |_: Request<Incoming>| std::future::pending::<Result<Response, Infallible>>();
        let http = http2(&Supervisor::new("test"), UNREAD_TIMEOUT, Arc::default());
        let connection = http.serve_connection(TokioIo::new(stream), service_fn(waits));
        let windows = async {
            client.write_all(PREFACE).await.unwrap();
            let mut of_one = 0;
            loop {
                let (kind, payload) = frame(&mut client).await;
                let number = |bytes: &[u8]| u32::from_be_bytes(bytes.try_into().unwrap());
                match kind {
                    // Each setting has a number in two bytes, and its value. This one has the number 4.
                    SETTINGS => {
                        let mut settings = payload.chunks(6);
                        let window = settings.find(|setting| setting[..2] == [0, 4]);
                        of_one = window.map_or(of_one, |window| number(&window[2..]));
                    }
                    WINDOW_UPDATE => break (of_one, FIRST_WINDOW_BYTES + number(&payload)),
                    _ => {}
                }
            }
        };
        let (of_one, of_all) = tokio::select! {
            windows = windows => windows,
            ended = connection => panic!("{ended:?}"),
        };
        assert!(of_all >= 2 * BODIES_MAX as u32 * of_one, "{of_all} bytes, {of_one} of one body");
    }

    #[tokio::test]
    async fn a_panic_in_a_request_over_http_2_stops_the_node() {
        async fn fail(_: Request<Incoming>) -> Result<Response, Infallible> {
            panic!("a handler has failed")
        }
        let (mut client, stream) = tokio::io::duplex(BUFFER_BYTES_MAX);
        client.write_all(&[PREFACE, REQUEST].concat()).await.unwrap();
        let supervisor = Supervisor::new("test");
        let http = http2(&supervisor, UNREAD_TIMEOUT, Arc::default());
        let connection = http.serve_connection(TokioIo::new(stream), service_fn(fail));
        tokio::select! {
            exit = supervisor.exit_requested() => assert_eq!(exit.code, ExitCode::POISONED),
            ended = connection => panic!("{ended:?}"),
        }
    }
}
