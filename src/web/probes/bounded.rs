//! A listener with limits on the number of connections and their idle time.
//!
//! When it is full, the oldest connection that has not sent a request makes room, so that idle connections cannot block the probes.

use std::collections::VecDeque;
use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::client_stream::idle::{IdleStream, Watcher};
use quorate_gateway::tcp::skip_proxy_header;
use quorate_runtime::clock::Clock;
use quorate_transport::TrustedProxies;

/// The time that a connection has for its request while the listener is full. A probe sends its request as soon as it has connected.
const REQUEST_TIME: Duration = Duration::from_millis(100);

type Connection = (IdleStream<Place>, Caller);

/// Limits the open connections; more wait in the kernel.
pub(super) struct Bounded {
    listener: TcpListener,
    places: Places,
    idle: Duration,
    proxies: TrustedProxies,
    /// Connections from proxies whose first bytes are awaited.
    opening: FuturesUnordered<BoxFuture<'static, Option<Connection>>>,
}

struct Places {
    free: Arc<Semaphore>,
    /// The connections that may not have sent a request yet, oldest first.
    silent: VecDeque<Caller>,
}

/// Lets the pages report that a connection has sent its request.
#[derive(Debug, Clone, Default)]
pub(super) struct Caller(Weak<Occupant>);

#[derive(Debug)]
struct Occupant {
    socket: std::net::TcpStream,
    accepted_at: Instant,
    has_asked: AtomicBool,
}

impl Bounded {
    pub(super) fn new(
        listener: TcpListener,
        connections_max: usize,
        idle: Duration,
        proxies: TrustedProxies,
    ) -> Self {
        let places =
            Places { free: Arc::new(Semaphore::new(connections_max)), silent: VecDeque::new() };
        Self { listener, places, idle, proxies, opening: FuturesUnordered::new() }
    }
}

impl Places {
    async fn take(&mut self) -> Option<OwnedSemaphorePermit> {
        let mut freed = std::pin::pin!(Arc::clone(&self.free).acquire_owned());
        loop {
            self.silent.retain(|caller| caller.if_silent().is_some());
            let oldest = self.silent.front().and_then(Caller::if_silent);
            let Some(due) = oldest.map(|it| it.accepted_at + REQUEST_TIME) else { break };
            if let Ok(permit) = tokio::time::timeout_at(due, &mut freed).await {
                return permit.ok();
            }
            if let Some(occupant) = self.silent.pop_front().and_then(|it| it.if_silent()) {
                let _already_closed = occupant.socket.shutdown(Shutdown::Both);
            }
        }
        freed.await.ok()
    }
}

impl Caller {
    pub(super) fn note_request(&self) {
        if let Some(occupant) = self.0.upgrade() {
            occupant.has_asked.store(true, Ordering::Relaxed);
        }
    }

    fn if_silent(&self) -> Option<Arc<Occupant>> {
        self.0.upgrade().filter(|occupant| !occupant.has_asked.load(Ordering::Relaxed))
    }
}

impl Connected<IncomingStream<'_, Bounded>> for Caller {
    fn connect_info(stream: IncomingStream<'_, Bounded>) -> Self {
        stream.remote_addr().clone()
    }
}

impl Listener for Bounded {
    type Io = IdleStream<Place>;
    type Addr = Caller;

    async fn accept(&mut self) -> Connection {
        loop {
            let arrival =
                async { (self.places.take().await, Listener::accept(&mut self.listener).await) };
            let (permit, (mut stream, from)) = tokio::select! {
                arrived = arrival => arrived,
                Some(opened) = self.opening.next() => match opened {
                    Some(connection) => return connection,
                    None => continue,
                },
            };
            // The semaphore is never closed.
            let (Some(permit), Ok(socket)) = (permit, stream.as_fd().try_clone_to_owned()) else {
                continue;
            };
            let (socket, accepted_at) = (socket.into(), Clock::system().now());
            let occupant = Arc::new(Occupant { socket, accepted_at, has_asked: false.into() });
            let caller = Caller(Arc::downgrade(&occupant));
            self.places.silent.push_back(caller.clone());
            let place = Place { idle: self.idle, _occupant: occupant, _permit: permit };
            if !self.proxies.sends_proxy_header(from.ip()) {
                return (IdleStream::new(stream, place), caller);
            }
            // Some load balancers send the header with their health checks, and others do not.
            self.opening.push(Box::pin(async move {
                let is_usable = skip_proxy_header(&mut stream, place.idle).await;
                is_usable.then(|| (IdleStream::new(stream, place), caller))
            }));
        }
    }

    fn local_addr(&self) -> io::Result<Caller> {
        Ok(Caller::default())
    }
}

/// The place of one open connection, which it loses when it is idle for too long.
pub(super) struct Place {
    idle: Duration,
    _occupant: Arc<Occupant>,
    _permit: OwnedSemaphorePermit,
}

impl Watcher for Place {
    type Stream = tokio::net::TcpStream;

    const SENDS_SHUTDOWN: bool = true;

    fn idle_timeout(&self) -> Duration {
        self.idle
    }
}
