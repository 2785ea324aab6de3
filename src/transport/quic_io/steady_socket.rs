//! A UDP socket that survives receive errors.
//!
//! The QUIC library ends an endpoint, and with it all its connections, at the first error of a receive.
//! The system reports such errors for temporary reasons (no memory, a filter, a removed interface), so
//! the receive is retried after a pause, and reported if it keeps failing.
//!
//! Every datagram passes through this layer, so it also reports the traffic to the metrics and to adaptive polling.

use std::future::Future as _;
use std::io::{self, IoSliceMut};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};
use tokio::time::{Instant, Sleep};

use super::socket_layer::SocketLayer;
use crate::profile::EndpointRole;
use quorate_runtime::clock::Clock;
use quorate_runtime::polling;
use quorate_runtime::telemetry::event;
#[cfg(feature = "server")]
use quorate_runtime::telemetry::metrics::{self, Traffic};

/// Shortest and longest pause after consecutive failures; it doubles in between.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Number of consecutive failures from which on they are reported: after some 150 ms.
const REPORTED_FROM: u32 = 6;

/// An endpoint receives nothing, though its socket is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceiveFault {
    /// When the first receive failed.
    pub since: Instant,
    /// Number of failures since.
    pub failures: u32,
    /// The operating system's last error.
    pub error: String,
}

/// Whether an endpoint receives, shared with its owner.
#[derive(Debug, Default)]
pub(crate) struct Receiving {
    is_failing: AtomicBool,
    fault: Mutex<Option<ReceiveFault>>,
}

impl Receiving {
    fn lock(&self) -> MutexGuard<'_, Option<ReceiveFault>> {
        self.fault.lock()
    }

    /// The current receive fault, once it has lasted for a moment.
    pub(crate) fn fault(&self) -> Option<ReceiveFault> {
        self.lock().clone().filter(|fault| fault.failures >= REPORTED_FROM)
    }

    /// Records a failure; returns the pause before the next try.
    fn failed(&self, error: &io::Error, now: Instant, role: EndpointRole) -> Duration {
        self.is_failing.store(true, Ordering::Relaxed);
        #[cfg(feature = "server")]
        metrics::receive_failed(role.label());
        let mut fault = self.lock();
        let before = fault.take();
        let failures = before.as_ref().map_or(0, |fault| fault.failures).saturating_add(1);
        let error = error.to_string();
        let is_new = before.as_ref().is_none_or(|fault| fault.error != error);
        if failures == REPORTED_FROM || is_new && failures > REPORTED_FROM {
            tracing::error!(
                event = event::RECEIVE_FAILS,
                ?role,
                error,
                failures,
                "the UDP socket receives nothing"
            );
        }
        let since = before.map_or(now, |fault| fault.since);
        *fault = Some(ReceiveFault { since, failures, error });
        PAUSE_MIN.saturating_mul(1 << (failures - 1).min(10)).min(PAUSE_MAX)
    }

    fn works(&self, role: EndpointRole) {
        if self.is_failing.swap(false, Ordering::Relaxed)
            && let Some(fault) = self.lock().take()
            && fault.failures >= REPORTED_FROM
        {
            let failures = fault.failures;
            tracing::info!(
                event = event::RECEIVES_AGAIN,
                ?role,
                failures,
                "the UDP socket receives again"
            );
        }
    }
}

/// The socket.
#[derive(Debug)]
pub(crate) struct SteadySocket {
    socket: Arc<dyn AsyncUdpSocket>,
    role: EndpointRole,
    receiving: Arc<Receiving>,
    clock: Clock,
    /// Fires when the next receive may be tried; used by the receiving task only.
    pause: Mutex<Option<Pin<Box<Sleep>>>>,
    #[cfg(feature = "server")]
    traffic: Traffic,
}

impl SteadySocket {
    pub(crate) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
        role: EndpointRole,
        receiving: Arc<Receiving>,
    ) -> Self {
        Self {
            socket,
            role,
            receiving,
            clock: Clock::system(),
            pause: Mutex::default(),
            #[cfg(feature = "server")]
            traffic: Traffic::on(role.label()),
        }
    }
}

impl SocketLayer for SteadySocket {
    fn inner(&self) -> &Arc<dyn AsyncUdpSocket> {
        &self.socket
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_send(transmit)?;
        polling::sent();
        #[cfg(feature = "server")]
        self.traffic.sent.increment(transmit.contents.len() as u64);
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut pause = self.pause.lock();
        loop {
            if let Some(sleep) = &mut *pause {
                std::task::ready!(sleep.as_mut().poll(context));
                *pause = None;
            }
            match self.socket.poll_recv(context, buffers, metas) {
                // A connected socket reports once that its other end is closed, which is no fault of this socket.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                Poll::Ready(Err(error)) if error.kind() != io::ErrorKind::ConnectionReset => {
                    let wait = self.receiving.failed(&error, self.clock.now(), self.role);
                    *pause = Some(Box::pin(tokio::time::sleep(wait)));
                }
                received => {
                    self.receiving.works(self.role);
                    if received.is_ready() {
                        polling::received();
                    }
                    #[cfg(feature = "server")]
                    if let Poll::Ready(Ok(count)) = received {
                        let bytes = metas.iter().take(count).map(|meta| meta.len as u64).sum();
                        self.traffic.received.increment(bytes);
                    }
                    return received;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::atomic::AtomicU32;

    use futures::future::poll_fn;
    use quinn::UdpPoller;

    use super::*;

    /// Fails so often before each datagram.
    #[derive(Debug)]
    struct Failing(AtomicU32, u32);

    impl AsyncUdpSocket for Failing {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            unreachable!("nothing is sent")
        }

        fn try_send(&self, _: &Transmit<'_>) -> io::Result<()> {
            unreachable!("nothing is sent")
        }

        fn poll_recv(
            &self,
            _: &mut Context<'_>,
            _: &mut [IoSliceMut<'_>],
            _: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            match self.0.fetch_add(1, Ordering::Relaxed) % (self.1 + 1) {
                last if last == self.1 => Poll::Ready(Ok(1)),
                _ => Poll::Ready(Err(io::Error::other("no memory"))),
            }
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 1).into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_socket_retries_and_is_reported_if_it_lasts() {
        for (failures, reported) in [(1, false), (REPORTED_FROM - 1, false), (20, true)] {
            let receiving: Arc<Receiving> = Arc::default();
            let failing = Arc::new(Failing(AtomicU32::new(0), failures));
            let socket = SteadySocket::new(failing, EndpointRole::Client, Arc::clone(&receiving));
            let mut seen = false;
            let received = poll_fn(|context| {
                let found = socket.poll_recv(context, &mut [], &mut []);
                seen |= receiving.fault().is_some_and(|fault| fault.error == "no memory");
                found
            });
            assert_eq!(received.await.unwrap(), 1);
            assert_eq!(seen, reported, "{failures}");
            assert_eq!(receiving.fault(), None);
        }
    }
}
