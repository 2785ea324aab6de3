//! A TCP stream whose reads and writes fail when no byte has moved for too long.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use quorate_runtime::clock::Clock;

/// The stream. Only a read or a write that waits notices the timeout.
pub(crate) struct IdleStream<W: Watcher> {
    stream: W::Stream,
    watcher: W,
    timer: Pin<Box<Sleep>>,
}

/// The rules and the state that a listener keeps with each of its streams.
pub(crate) trait Watcher: Unpin {
    type Stream: AsyncRead + AsyncWrite + Unpin;

    /// Whether a shutdown reaches the client. Otherwise the client learns of the end when the stream is dropped.
    const SENDS_SHUTDOWN: bool;

    /// The time for which the stream may be idle.
    fn idle_timeout(&self) -> Duration;

    /// Called after each attempt to read or to write.
    fn observe(&mut self, _stream: &Self::Stream, _outcome: Outcome) {}
}

/// The outcome of an attempt to read or to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Pending,
    Moved,
    /// The client has closed the connection, or it is broken.
    Closed,
    TimedOut,
}

impl<W: Watcher> IdleStream<W> {
    /// The timer begins now.
    pub(crate) fn new(stream: W::Stream, watcher: W) -> Self {
        let timer = Box::pin(tokio::time::sleep(watcher.idle_timeout()));
        Self { stream, watcher, timer }
    }

    /// Progress restarts the timer; an operation that waits fails when it runs out. `is_end`: a completed read has
    /// found the end of the stream.
    fn watched<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        is_end: bool,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        let outcome = match &polled {
            Poll::Ready(result) => {
                let deadline = Clock::system().now() + self.watcher.idle_timeout();
                self.timer.as_mut().reset(deadline);
                if is_end || result.is_err() { Outcome::Closed } else { Outcome::Moved }
            }
            Poll::Pending if self.timer.as_mut().poll(context).is_ready() => Outcome::TimedOut,
            Poll::Pending => Outcome::Pending,
        };
        self.watcher.observe(&self.stream, outcome);
        match outcome {
            Outcome::TimedOut => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Outcome::Pending | Outcome::Moved | Outcome::Closed => polled,
        }
    }
}

impl<W: Watcher> AsyncRead for IdleStream<W> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.watched(polled, room > 0 && buffer.remaining() == room, context)
    }
}

impl<W: Watcher> AsyncWrite for IdleStream<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.watched(polled, false, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.watched(polled, false, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A TCP stream has nothing to flush, so this is no progress.
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if W::SENDS_SHUTDOWN {
            Pin::new(&mut self.stream).poll_shutdown(context)
        } else {
            Poll::Ready(Ok(()))
        }
    }
}
