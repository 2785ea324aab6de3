//! A listener with limits on the number of connections and their idle time.
//!
//! Without them a few idle connections would block every probe forever.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::client_stream::idle::{IdleStream, Watcher};

/// Limits the open connections; more wait in the kernel.
pub(super) struct Bounded {
    listener: TcpListener,
    places: Arc<Semaphore>,
    idle: Duration,
}

impl Bounded {
    pub(super) fn new(listener: TcpListener, connections_max: usize, idle: Duration) -> Self {
        Self { listener, places: Arc::new(Semaphore::new(connections_max)), idle }
    }
}

impl Listener for Bounded {
    type Io = IdleStream<Place>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        // The semaphore is never closed; if it were, no connection would be accepted any more.
        let Ok(permit) = Arc::clone(&self.places).acquire_owned().await else {
            return std::future::pending().await;
        };
        let (stream, from) = Listener::accept(&mut self.listener).await;
        (IdleStream::new(stream, Place { idle: self.idle, _permit: permit }), from)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// The place of one open connection, which it loses when it is idle for too long.
pub(super) struct Place {
    idle: Duration,
    _permit: OwnedSemaphorePermit,
}

impl Watcher for Place {
    const SENDS_SHUTDOWN: bool = true;

    fn idle_timeout(&self) -> Duration {
        self.idle
    }
}
