//! What the fronts on TCP share: a port, its TLS, and the limits of connections, which count as on the port for clients.

mod forwarded;
mod pace;
mod plain_http;
mod proxy_protocol;
mod refused_handshakes;
mod senders;
mod slow_login;
mod socket_memory;
mod stalled_logins;
mod tls;
pub mod waiting_login;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor};

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use self::forwarded::fuzz_forwarded_header;
use self::pace::Pace;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use self::proxy_protocol::fuzz_proxy_header;
pub use self::proxy_protocol::skip_proxy_header;
use self::proxy_protocol::{HeaderFault, Peek as _};
pub(crate) use self::refused_handshakes::RefusedHandshakes;
pub(crate) use self::slow_login::WAITING_LOGIN_BYTES;
pub use self::socket_memory::MeteredStream;
pub(crate) use self::socket_memory::SocketMemory;
use self::stalled_logins::Room;
pub(crate) use self::stalled_logins::StalledLogins;
pub use self::tls::PortTls;
use crate::context::GatewayContext;
use quorate_domain::limits::Limit;
use quorate_runtime::supervisor::Placement;
use quorate_runtime::telemetry::metrics;
use quorate_transport::tls::Identity;
use quorate_transport::{ConnectionPermit, Endpoint, ForwardedHeader, QueuedConnection};

/// What a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The encrypted output that waits for a slow client. The default of 64 KiB would far exceed the estimate for a connection.
const ENCRYPTED_BYTES_MAX: usize = 16 * 1024;
/// Pause after an accept that failed, as it does while no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a connection whose client broke a limit is neither read nor closed. It counts towards the limits meanwhile: a
/// client that is refused at once begins again at once, and takes the time of all others. HTTP/2 has other requests on the
/// connection, which continues: those that come in this time wait for its end, except behind a proxy.
pub const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// How long a login waits in each queue: longer than the password checks of a full queue take after a restart.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(300);
/// A client that has closed its side after so long a wait has given up. One that closes earlier may still read the answer.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(3);
/// Connections over the limits that are kept open for [`REFUSED_PAUSE`]; further ones are closed at once.
const REFUSED_MAX: usize = 256;

/// Connections that wait to be accepted: thousands arrive at once when another node fails. The kernel lowers this to
/// `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;

/// Connections of clients in the metrics.
pub const EDGE: &str = "client";

/// Why a TCP port cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address is not available.
    #[error("cannot listen on TCP {address}")]
    Bind {
        address: SocketAddr,
        /// What the operating system says.
        source: io::Error,
    },
}

/// A port, before anything is accepted on it.
pub struct TcpPort {
    pub listener: TcpListener,
    /// The address that it is bound to.
    pub local: SocketAddr,
    pub tls: Option<PortTls>,
}

impl TcpPort {
    /// Opens the port. With an identity it speaks TLS, in which a client may choose one of the `protocols`.
    pub async fn open(
        address: SocketAddr,
        identity: Option<&Identity>,
        protocols: &[&[u8]],
    ) -> Result<Self, ListenError> {
        let tls = identity.map(|identity| PortTls::new(identity, protocols));
        let refused = |source| ListenError::Bind { address, source };
        let listener = bind(address)
            .inspect(socket_memory::narrow_connections_of)
            .and_then(|socket| socket.listen(BACKLOG))
            .map_err(refused)?;
        let local = listener.local_addr().map_err(refused)?;
        Ok(Self { listener, local, tls })
    }
}

/// Opens a TCP port with a long backlog; [`TcpListener::bind`] allows only 128 connections to wait.
///
/// # Errors
/// If the address is not available.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    bind(address)?.listen(BACKLOG)
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Connections of the previous run may still be closing.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// What a port can see of a client before its login.
#[derive(Debug, Clone, Copy)]
pub enum FirstBytes {
    Encrypted,
    /// The function finds the unchecked credentials in them, by which the users of one address are distinguished.
    Plain(fn(&[u8]) -> &[u8]),
}

/// A connection that the limits allow.
pub struct TcpClient {
    /// The address in its PROXY header, if it has one.
    pub remote: SocketAddr,
    pub permit: ConnectionPermit,
    /// Counts it for its worker.
    pub placement: Placement,
}

/// Accepts until the gateway stops. Each connection is a task with this `name`, on one of the workers.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(
    context: Arc<GatewayContext>,
    endpoint: Endpoint,
    listener: TcpListener,
    first_bytes: FirstBytes,
    name: &'static str,
    serve: impl Fn(MeteredStream, TcpClient) -> F,
) {
    socket_memory::watch(&context, &listener);
    let mut stop = context.supervisor.stop_signal();
    let refused = Arc::new(Semaphore::new(REFUSED_MAX));
    let (mut queued, mut proxied) = (FuturesUnordered::new(), FuturesUnordered::new());
    let mut pace = Pace::new(&context, matches!(first_bytes, FirstBytes::Encrypted));
    let own_network = |remote: SocketAddr| {
        endpoint
            .network(remote)
            .filter(|_| !endpoint.trusted_proxies().sends_proxy_header(remote.ip()))
    };
    let start = |stream: MeteredStream, remote: SocketAddr, permit: ConnectionPermit| {
        stream.belongs_to(remote.ip(), Some(permit.socket().clone()));
        let serve = |placement| serve(stream, TcpClient { remote, permit, placement });
        context.supervisor.spawn_placed(name, 0, serve);
    };
    loop {
        let (may_accept, may_dequeue) = (pace.may_accept(), pace.may_dequeue());
        let (accepted, is_named) = tokio::select! {
            () = stop.stopped() => return,
            () = pace.renew() => continue,
            accepted = listener.accept(), if may_accept => {
                let meter = |(stream, remote): (_, SocketAddr)| {
                    (MeteredStream::new(&context.sockets, stream, remote.ip(), first_bytes), remote)
                };
                match accepted.map(meter) {
                    Ok((stream, remote)) if !pace.admits(&stream, own_network(remote)) => {
                        metrics::limit_exceeded(Limit::SocketBytes);
                        continue;
                    }
                    accepted => (accepted, false),
                }
            }
            Some(named) = proxied.next() => match named {
                Some(named) => (Ok(named), true),
                None => continue,
            },
            Some(admitted) = queued.next(), if may_dequeue => {
                pace.count_dequeued();
                match admitted {
                    Some((stream, remote, permit)) => start(stream, remote, permit),
                    None => metrics::connection_refused(EDGE),
                }
                continue;
            }
        };
        let Ok((stream, remote)) = accepted else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if !is_named && endpoint.trusted_proxies().sends_proxy_header(remote.ip()) {
            match endpoint.permit_for_proxy() {
                Some(permit) => proxied.push(read_proxy_header(&context, stream, remote, permit)),
                None => metrics::connection_refused(EDGE),
            }
            continue;
        }
        // The second half of an address's permits is for clients that have sent something.
        if !endpoint.is_half_full(remote)
            && let Some(permit) = endpoint.permit(remote)
        {
            start(stream, remote, permit);
        } else if let Some(connection) = endpoint
            .enqueue(remote, |network, waiting| context.displace(Room::File, network, waiting))
        {
            queued.push(wait_in_queue(&context, stream, remote, connection));
        } else {
            metrics::connection_refused(EDGE);
            if let Ok(place) = Arc::clone(&refused).try_acquire_owned()
                && let Some(file) = endpoint.spare_file()
            {
                let gateway = Arc::clone(&context);
                context.supervisor.spawn("refused TCP client", async move {
                    gateway.shutdown.pause(REFUSED_PAUSE).await;
                    drop((stream, place, file));
                });
            }
        }
    }
}

/// The connection of a proxy with the address of its client, to which all limits apply from then on.
async fn read_proxy_header(
    context: &GatewayContext,
    mut stream: MeteredStream,
    proxy: SocketAddr,
    permit: ConnectionPermit,
) -> Option<(MeteredStream, SocketAddr)> {
    let read = proxy_protocol::read(&mut stream, context.limits.handshake_timeout).await;
    drop(permit);
    let client = read.inspect_err(|fault| refuse_proxy_header(context, proxy, *fault)).ok()?;
    let client = client.unwrap_or(proxy);
    stream.belongs_to(client.ip(), None);
    Some((stream, client))
}

fn refuse_proxy_header(context: &GatewayContext, remote: SocketAddr, fault: HeaderFault) {
    if let Some(reason) = fault.reason() {
        metrics::handshake_failed(EDGE);
        let log = &context.credentials.refused_handshakes;
        log.log_proxy_header(remote, reason, context.clock.now());
    }
}

/// The client of an HTTP request from `remote`: the address that a trusted reverse proxy has named, or else `remote`. `lines`
/// gives the values of the header with a name, in their order.
pub fn forwarded_client<'a, Lines: DoubleEndedIterator<Item = &'a [u8]>>(
    context: &GatewayContext,
    endpoint: &Endpoint,
    remote: SocketAddr,
    lines: impl FnOnce(&'static str) -> Lines,
) -> SocketAddr {
    let proxies = endpoint.trusted_proxies();
    let Some(header) = proxies.forwarded_header(remote.ip()) else { return remote };
    let name = match header {
        ForwardedHeader::Forwarded => "forwarded",
        ForwardedHeader::XForwardedFor => "x-forwarded-for",
    };
    let is_proxy = |address: IpAddr| proxies.forwarded_header(address) == Some(header);
    forwarded::client_in(header, lines(name), is_proxy).unwrap_or_else(|| {
        context.credentials.refused_handshakes.log_forwarded(remote, name, context.clock.now());
        remote
    })
}

/// Keeps a connection open and unread until it has its permit; `None` if that takes too long, or its client has given up. It
/// takes no turn before its first byte, so that silent connections delay no others.
async fn wait_in_queue(
    context: &GatewayContext,
    stream: MeteredStream,
    remote: SocketAddr,
    connection: QueuedConnection,
) -> Option<(MeteredStream, SocketAddr, ConnectionPermit)> {
    let (since, mut first) = (context.clock.now(), [0]);
    let has_sent = tokio::time::timeout(context.limits.handshake_timeout, stream.peek(&mut first));
    let account = connection.permit().socket();
    stream.attach_to(account);
    let stall = (connection.permit().network())
        .map(|network| context.stalled_logins.add(Room::File, network, account, since));
    has_sent.await.ok()?.ok()?;
    drop(stall);
    let permit = tokio::time::timeout(QUEUE_TIMEOUT, connection.admitted()).await.ok()?;
    let has_left = stream.is_read_closed() && context.clock.since(since) >= ABANDONED_AFTER;
    (!has_left).then_some((stream, remote, permit))
}

/// Registers an accepted socket with the worker of its connection, so that this one is woken for it. `None` if that fails,
/// or the connection begins with a PROXY header that it may not send.
pub async fn register(
    context: &GatewayContext,
    stream: MeteredStream,
    remote: SocketAddr,
) -> Option<MeteredStream> {
    if stream.move_here().is_err() {
        metrics::connection_refused(EDGE);
        return None;
    }
    // Without it a short message could wait for the acknowledgement of the one before.
    let _slower = stream.configure(|socket| socket.set_nodelay(true));
    if proxy_protocol::is_next(&stream).await {
        refuse_proxy_header(context, remote, HeaderFault::Unlisted);
        return None;
    }
    Some(stream)
}

/// Runs the TLS handshake with the client at `remote`; `None` if it fails, or the gateway stops.
pub async fn encrypt<S: AsyncRead + AsyncWrite + Unpin>(
    context: &GatewayContext,
    acceptor: &TlsAcceptor,
    mut stream: S,
    remote: SocketAddr,
    permit: &ConnectionPermit,
) -> Option<TlsStream<S>> {
    let (mut stop, mut has_greeted) = (context.supervisor.stop_signal(), false);
    let handshake = async {
        let begun = plain_http::expect_tls(&mut stream).await?;
        let greeted = LazyConfigAcceptor::new(begun, stream).await?;
        has_greeted = true;
        greeted.into_stream(Arc::clone(acceptor.config())).await
    };
    let handshake = Box::pin(tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake));
    let accepted = tokio::select! {
        accepted = Box::pin(context.await_client(Some(permit), handshake)) => accepted,
        () = stop.stopped() => return None,
    };
    let error = match accepted {
        Ok(Ok(mut stream)) => {
            stream.get_mut().1.set_buffer_limit(Some(ENCRYPTED_BYTES_MAX));
            return Some(stream);
        }
        Ok(Err(error)) => error,
        Err(_) => io::Error::from(io::ErrorKind::TimedOut),
    };
    metrics::handshake_failed(EDGE);
    let now = context.clock.now();
    context.credentials.refused_handshakes.log(remote, permit.network(), &error, has_greeted, now);
    None
}

/// Logs, at a limited rate, that a request for a WebSocket was answered with this HTTP status.
pub fn log_refused_websocket(
    context: &GatewayContext,
    remote: SocketAddr,
    network: Option<IpAddr>,
    status: u16,
) {
    context.credentials.refused_handshakes.log_websocket(
        remote,
        network,
        status,
        context.clock.now(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hundreds_of_connections_can_wait_to_be_accepted() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let count = allowed.trim().parse::<usize>().unwrap().min(300);
        let port = TcpPort::open("127.0.0.1:0".parse().unwrap(), None, &[]).await.unwrap();
        let connect =
            |_| std::net::TcpStream::connect_timeout(&port.local, Duration::from_secs(20));
        let waiting: io::Result<Vec<_>> = (0..count).map(connect).collect();
        assert_eq!(waiting.unwrap().len(), count);
    }
}
