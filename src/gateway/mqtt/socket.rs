//! A connection that one task reads and writes at the same time, packet by packet. An idle one has no buffers.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use super::codec::{Violation, take_packet};

/// What is read at once.
const READ_BYTES: usize = 16 * 1024;
/// What is read and dropped after the last packet of the node.
const DISCARDED_BYTES_MAX: usize = 64 * 1024;

/// What carries the bytes of a connection.
pub(in crate::gateway) trait Stream:
    AsyncRead + AsyncWrite + Send + Unpin
{
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(super) struct Socket {
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// Packets that wait to be written.
    pub(super) output: BytesMut,
    /// The stream may still hold some of them.
    needs_flush: bool,
    /// Nothing more can be read.
    has_ended: bool,
    /// Read and written since the end of the last turn.
    turn_bytes: usize,
}

/// The result of waiting on the socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// Bytes have come, or the end of them.
    Read,
    /// All output has been written.
    Written,
}

impl Socket {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Self { stream, input, output, needs_flush: false, has_ended: false, turn_bytes: 0 }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether so much was read and written that other connections take their turn now.
    pub(super) fn take_turn_end(&mut self) -> bool {
        self.turn_bytes >= READ_BYTES && std::mem::take(&mut self.turn_bytes) > 0
    }

    pub(super) fn is_written(&self) -> bool {
        self.output.is_empty() && !self.needs_flush
    }

    /// The next packet, if it has come: its first byte and its body.
    pub(super) fn packet(&mut self, bytes_max: usize) -> Result<Option<(u8, Bytes)>, Violation> {
        let packet = take_packet(&mut self.input, bytes_max)?;
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        Ok(packet)
    }

    /// Writes, and reads if `reads`, until either has made progress. Cancel-safe.
    pub(super) async fn next(&mut self, reads: bool) -> Progress {
        poll_fn(|context| {
            if !self.is_written() && self.poll_write(context).is_ready() {
                return Poll::Ready(Progress::Written);
            }
            match reads && !self.has_ended {
                true => self.poll_read(context).map(|()| Progress::Read),
                false => Poll::Pending,
            }
        })
        .await
    }

    /// After a failure the output is dropped: what the client has sent before it closed is still to be read.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.needs_flush = true;
        while !self.output.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.output)) {
                Ok(0) | Err(_) => self.output.clear(),
                Ok(bytes) => {
                    self.output.advance(bytes);
                    self.turn_bytes += bytes;
                }
            }
        }
        let _next_read_fails = ready!(Pin::new(&mut self.stream).poll_flush(context));
        (self.output, self.needs_flush) = (BytesMut::new(), false);
        Poll::Ready(())
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut space = [0; READ_BYTES];
        let mut read = ReadBuf::new(&mut space);
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, &mut read));
        self.has_ended = result.is_err() || read.filled().is_empty();
        self.turn_bytes += read.filled().len();
        self.input.extend_from_slice(read.filled());
        Poll::Ready(())
    }

    /// Writes the last packets, and waits until the client has closed: unread input would reset the connection, and the
    /// client could lose them. For a client that keeps sending it never completes.
    pub(super) async fn finish(&mut self) {
        poll_fn(|context| self.poll_write(context)).await;
        let _is_gone = self.stream.shutdown().await;
        self.turn_bytes = 0;
        while !self.has_ended {
            self.input = BytesMut::new();
            if self.turn_bytes >= DISCARDED_BYTES_MAX {
                return std::future::pending().await;
            }
            poll_fn(|context| self.poll_read(context)).await;
        }
    }
}
