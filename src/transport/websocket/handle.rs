//! Handles of a WebSocket connection that `transport/` uses: one end of it, and the halves of its
//! streams.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::SocketMessage;
use super::driver::WebSocketDriver;
use super::multiplexer::{Multiplexer, Side};
use crate::connection::CloseCode;
use crate::error::{Closed, ReceiveError, SendError};
use crate::frame_sender::Priority;
#[cfg(feature = "server")]
use crate::profile::CLIENT_IDLE_TIMEOUT;

/// The streams, which the handles and the driver share. Tasks are woken under the lock, as that runs none of them.
#[derive(Debug)]
pub(super) struct Shared(pub(super) Mutex<Multiplexer>);

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, Multiplexer> {
        self.0.lock()
    }

    /// Waits until the streams have an answer. Cancel-safe.
    pub(super) async fn wait<T>(
        &self,
        mut ask: impl FnMut(&mut Multiplexer, &Waker) -> Option<T>,
    ) -> T {
        poll_fn(|context| match ask(&mut self.lock(), context.waker()) {
            Some(answer) => Poll::Ready(answer),
            None => Poll::Pending,
        })
        .await
    }
}

/// One end of a connection; clones are the same end.
#[derive(Debug, Clone)]
pub(crate) struct End(Arc<Held>);

/// Ends the connection when it is dropped.
#[derive(Debug)]
struct Held {
    shared: Arc<Shared>,
    side: Side,
    remote: SocketAddr,
    rtt: Duration,
}

impl Drop for Held {
    fn drop(&mut self) {
        let last = SocketMessage::close(CloseCode(0), "");
        self.shared.lock().close(Closed::Here, Some(last));
    }
}

/// A client's connection, from a node's point of view.
#[cfg(feature = "server")]
pub(crate) fn accepted(remote: SocketAddr) -> (End, WebSocketDriver) {
    End::new(Side::Node, remote, Duration::ZERO, CLIENT_IDLE_TIMEOUT)
}

impl End {
    #[cfg(feature = "server")]
    pub(crate) fn set_read_ahead(&self, bytes: usize) {
        self.0.shared.lock().read_ahead.bytes_max = Some(bytes);
    }

    #[cfg(feature = "server")]
    pub(crate) fn charge_to(&self, account: &quorate_runtime::memory::BufferAccount) {
        self.0.shared.lock().read_ahead.account = Some(account.clone());
    }

    /// The connection ends when it has received nothing for `silence`. A client's driver makes the node do the same.
    pub(super) fn new(
        side: Side,
        remote: SocketAddr,
        rtt: Duration,
        silence: Duration,
    ) -> (Self, WebSocketDriver) {
        let shared = Arc::new(Shared(Mutex::new(Multiplexer::new(side))));
        let driver = WebSocketDriver::new(Arc::clone(&shared), side, silence);
        (Self(Arc::new(Held { shared, side, remote, rtt })), driver)
    }

    fn shared(&self) -> &Shared {
        &self.0.shared
    }

    /// Opens a stream of the kind that `opener` opens; the other side permits no others. A half that the kind has not
    /// does nothing.
    pub(crate) async fn open(&self, opener: Side) -> Result<(SendHalf, ReceiveHalf), Closed> {
        if self.0.side != opener {
            return Err(self.closed().await);
        }
        self.shared().wait(Multiplexer::open).await.map(|stream| self.halves(stream))
    }

    /// The next stream of the kind that `opener` opens. As [`open`](Self::open).
    pub(crate) async fn accept(&self, opener: Side) -> Result<(SendHalf, ReceiveHalf), Closed> {
        if self.0.side == opener {
            return Err(self.closed().await);
        }
        self.shared().wait(Multiplexer::accept).await.map(|stream| self.halves(stream))
    }

    fn halves(&self, stream: u64) -> (SendHalf, ReceiveHalf) {
        (SendHalf { end: self.clone(), stream }, ReceiveHalf { end: self.clone(), stream })
    }

    pub(crate) fn close(&self, code: CloseCode, reason: &str) {
        self.shared().lock().close(Closed::Here, Some(SocketMessage::close(code, reason)));
    }

    pub(crate) async fn closed(&self) -> Closed {
        self.shared().wait(Multiplexer::closed).await
    }

    pub(crate) fn close_reason(&self) -> Option<Closed> {
        self.shared().lock().closed.clone()
    }

    pub(crate) fn watch(&self, is_watched: bool) {
        self.shared().lock().watch(is_watched);
    }

    pub(crate) fn signs_of_life(&self) -> Option<u64> {
        self.shared().lock().signs_of_life()
    }

    pub(crate) fn remote(&self) -> SocketAddr {
        self.0.remote
    }

    /// As measured when the connection was opened; zero at a node.
    pub(crate) fn rtt(&self) -> Duration {
        self.0.rtt
    }

    pub(crate) fn number(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

/// The sending half of a stream.
#[derive(Debug)]
pub(crate) struct SendHalf {
    end: End,
    stream: u64,
}

impl SendHalf {
    /// Writes at least one byte; returns the number of bytes and of whole pieces. Written bytes are removed from the
    /// pieces.
    pub(crate) async fn write(
        &mut self,
        pieces: &mut [Bytes],
    ) -> Result<(usize, usize), SendError> {
        let stream = self.stream;
        self.end.shared().wait(|streams, waker| streams.write(stream, pieces, waker)).await
    }

    /// Marks the end. False if it was marked before.
    pub(crate) fn finish(&mut self) -> bool {
        self.end.shared().lock().end(self.stream, None)
    }

    pub(crate) fn reset(&mut self, code: CloseCode) {
        self.end.shared().lock().end(self.stream, Some(code));
    }

    pub(crate) fn set_priority(&self, priority: Priority) {
        self.end.shared().lock().set_priority(self.stream, priority);
    }

    pub(crate) async fn acknowledged(&self) -> bool {
        let stream = self.stream;
        self.end.shared().wait(|streams, waker| streams.acknowledged(stream, waker)).await
    }
}

impl Drop for SendHalf {
    fn drop(&mut self) {
        self.finish();
    }
}

/// The receiving half of a stream.
#[derive(Debug)]
pub(crate) struct ReceiveHalf {
    end: End,
    stream: u64,
}

impl ReceiveHalf {
    /// Fills places with received pieces and returns their number; none at the clean end.
    pub(crate) async fn read(
        &mut self,
        places: &mut [Bytes],
    ) -> Result<Option<usize>, ReceiveError> {
        let stream = self.stream;
        self.end.shared().wait(|streams, waker| streams.read(stream, places, waker)).await
    }

    pub(crate) fn stop(&mut self, code: CloseCode) {
        self.end.shared().lock().stop(self.stream, code);
    }
}

impl Drop for ReceiveHalf {
    fn drop(&mut self) {
        self.stop(CloseCode(0));
    }
}
