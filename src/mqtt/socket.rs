//! A connection that one task reads and writes at the same time, packet by packet. An idle one has no buffers.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use super::codec::{Violation, announced_bytes, take_packet};
use super::connection::output::Output;
use super::handshake::PACKET_BYTES_MAX;
use super::server_reference::Port;
use quorate_gateway::stream_front::Stream;
use quorate_runtime::memory::{InputGate, LARGE_BYTES};

/// What is read at once.
const READ_BYTES: usize = 16 * 1024;
/// How much input is searched for a message before the client has a session.
const SEARCHED_BYTES_MAX: usize = 2 * 1024;
/// The packet type in the upper four bits of the first byte.
const PUBLISH: u8 = 3;
/// What is read and dropped in a wait for the client to close.
const DISCARDED_BYTES_MAX: usize = 64 * 1024;

pub(super) struct Socket {
    stream: Box<dyn Stream>,
    /// `None` for WebSocket and QUIC.
    pub(super) port: Option<Port>,
    input: BytesMut,
    /// Packets that wait to be written.
    pub(super) output: Output,
    pub(super) gate: InputGate,
    /// The stream may still hold some of them.
    needs_flush: bool,
    /// Nothing more can be read.
    has_ended: bool,
    /// Read and written since the end of the last turn.
    turn_bytes: usize,
    /// Written since the last attempt to read.
    written_bytes: usize,
    read_bytes: u64,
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
    pub(super) fn new(stream: Box<dyn Stream>, port: Option<Port>) -> Self {
        let (input, output) = (BytesMut::new(), Output::default());
        Self {
            stream,
            port,
            input,
            output,
            gate: InputGate::default(),
            needs_flush: false,
            has_ended: false,
            turn_bytes: 0,
            written_bytes: 0,
            read_bytes: 0,
        }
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
        // The rest of the input would keep the memory of a large packet.
        if self.input.is_empty() || packet.as_ref().is_some_and(|it| it.1.len() >= LARGE_BYTES) {
            self.input = BytesMut::from(&self.input[..]);
        }
        Ok(packet.map(|(first, body)| (first, self.gate.finish_as(body))))
    }

    /// The first byte that no packet has taken.
    pub(super) fn next_byte(&self) -> Option<u8> {
        self.input.first().copied()
    }

    /// Whether the input is short enough to be searched for messages.
    pub(super) fn is_searchable(&self) -> bool {
        self.input.len() <= SEARCHED_BYTES_MAX
    }

    /// Whether the input has a PUBLISH packet, or is too long to be searched.
    pub(super) fn may_hold_message(&self) -> bool {
        if !self.is_searchable() {
            return true;
        }
        let mut rest = self.input.clone();
        let mut packets = std::iter::from_fn(|| take_packet(&mut rest, SEARCHED_BYTES_MAX).ok()?);
        packets.any(|(first, _)| first >> 4 == PUBLISH)
    }

    /// Writes, and reads if `reads`, until either has made progress. Cancel-safe.
    pub(super) async fn next(&mut self, reads: bool) -> Progress {
        let reads = reads && !self.has_ended;
        poll_fn(|context| {
            // Output that never waits would hide the client's packets, and its end.
            if reads && self.written_bytes >= READ_BYTES && self.poll_read(context).is_ready() {
                return Poll::Ready(Progress::Read);
            }
            if !self.is_written() && self.poll_write(context).is_ready() {
                return Poll::Ready(Progress::Written);
            }
            match reads {
                true => self.poll_read(context).map(|()| Progress::Read),
                false => Poll::Pending,
            }
        })
        .await
    }

    /// Reads without waiting; false if neither bytes nor their end have arrived.
    pub(super) fn try_read(&mut self) -> bool {
        // Otherwise a task that has used up its turn would find nothing.
        let read = tokio::task::unconstrained(poll_fn(|context| self.poll_read(context)));
        read.now_or_never().is_some()
    }

    /// The bytes that have been read since the connection began.
    pub(super) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// After a failure the output is dropped: what the client has sent before it closed is still to be read.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.needs_flush = true;
        while !self.output.is_empty() {
            let bytes = match Pin::new(&mut self.stream).poll_write(context, self.output.front()) {
                Poll::Ready(Ok(0) | Err(_)) => self.output.front().len(),
                Poll::Ready(Ok(bytes)) => bytes,
                Poll::Pending => {
                    if let Some(account) = self.gate.account() {
                        self.output.count_tail(account);
                    }
                    return Poll::Pending;
                }
            };
            self.output.consume(bytes);
            self.gate.written(bytes);
            self.turn_bytes += bytes;
            self.written_bytes += bytes;
        }
        let _next_read_fails = ready!(Pin::new(&mut self.stream).poll_flush(context));
        (self.output, self.needs_flush) = (Output::default(), false);
        Poll::Ready(())
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.written_bytes = 0;
        let received = self.input.len();
        let is_unfinished = |length: &usize| (received + 1..=PACKET_BYTES_MAX).contains(length);
        if let Some(length) = announced_bytes(&self.input).filter(is_unfinished) {
            ready!(self.gate.poll_admitted(context, length, received));
            if length >= LARGE_BYTES && self.gate.account().is_some() {
                // A buffer that grows by doubling would exceed the reservation.
                self.input.reserve(length + READ_BYTES - received);
            }
        }
        let mut space = [0; READ_BYTES];
        let mut read = ReadBuf::new(&mut space);
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, &mut read));
        self.has_ended = result.is_err() || read.filled().is_empty();
        self.turn_bytes += read.filled().len();
        self.read_bytes += read.filled().len() as u64;
        self.input.extend_from_slice(read.filled());
        Poll::Ready(())
    }

    /// Writes the output, and drops the input until the client has closed or `timeout` completes.
    pub(super) async fn linger(&mut self, timeout: impl Future<Output = ()>) {
        let lingering = async {
            poll_fn(|context| self.poll_write(context)).await;
            self.discard().await;
        };
        tokio::select! {
            () = lingering => {}
            () = timeout => {}
        }
    }

    /// Writes the last packets, and waits until the client has closed: unread input would reset the connection, and the
    /// client could lose them. For a client that keeps sending it never completes.
    pub(super) async fn finish(&mut self) {
        poll_fn(|context| self.poll_write(context)).await;
        let _is_gone = self.stream.shutdown().await;
        self.discard().await;
    }

    async fn discard(&mut self) {
        self.gate.finish();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_that_never_waits_delays_neither_input_nor_other_connections() {
        for is_gone in [false, true] {
            let (near, mut far) = tokio::io::duplex(16 * READ_BYTES);
            far.write_all(b"\xc0\0").await.unwrap();
            let (mut socket, _far) = (Socket::new(Box::new(near), None), (!is_gone).then_some(far));
            let mut turns = 0;
            for _ in 0..4 {
                socket.output.resize(READ_BYTES, 0);
                socket.next(true).await;
                turns += usize::from(socket.take_turn_end());
            }
            assert!(socket.packet(2).unwrap().is_some());
            assert_eq!(socket.has_ended(), is_gone);
            assert!(turns >= 2);
        }
    }
}
