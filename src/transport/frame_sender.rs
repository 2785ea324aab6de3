//! The sending half of a stream.
//!
//! Frames are written into one buffer and passed to the QUIC library as few large pieces: it walks its
//! unacknowledged pieces for every packet, so many small ones cost up to 13 times the work.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};

use super::connection::CloseCode;
use super::error::SendError;
#[cfg(feature = "simulation")]
use super::simulated;
#[cfg(feature = "websocket")]
use super::websocket;
use quorate_protocol::frame;
#[cfg(feature = "server")]
use quorate_runtime::memory::{BufferAccount, SendWindow};

/// Limit of bytes that wait for a flush; only a caller that does not flush exceeds it.
pub const QUEUED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A body of at least this size is queued without a copy; smaller ones are copied into the buffer.
const SHARED_BODY_BYTES_MIN: usize = 8 * 1024;

/// Priority of a stream in its connection; the library serves higher ones first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Priority {
    /// Bulk: snapshots, initial values.
    Low,
    /// Everything else.
    #[default]
    Normal,
    /// Heartbeats, votes.
    High,
}

/// The reset code of a stream whose sender was dropped before all frames were flushed.
pub const ABANDONED: CloseCode = CloseCode(0);

/// The underlying stream.
#[derive(Debug)]
pub(super) enum SendHalf {
    Quic(quinn::SendStream),
    #[cfg(feature = "websocket")]
    WebSocket(websocket::SendHalf),
    #[cfg(feature = "simulation")]
    Simulated(simulated::SendHalf),
}

impl SendHalf {
    /// Passes a prefix of the pieces on; returns the number of bytes and of whole pieces.
    async fn write(&mut self, pieces: &mut [Bytes]) -> Result<(usize, usize), SendError> {
        match self {
            Self::Quic(stream) => {
                let written = stream.write_chunks(pieces).await.map_err(send_error)?;
                Ok((written.bytes, written.chunks))
            }
            #[cfg(feature = "websocket")]
            Self::WebSocket(stream) => stream.write(pieces).await,
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => stream.write(pieces).await,
        }
    }
}

/// Sends frames on one stream, in order. Dropping it finishes the stream: the other side sees a clean
/// end after all flushed frames. If unflushed frames are left, the stream is reset with [`ABANDONED`]
/// instead, so that missing frames are never mistaken for the end.
#[derive(Debug)]
pub struct FrameSender {
    stream: SendHalf,
    /// Frames and pieces that the stream has not accepted yet, in order; `tail` follows `queue`.
    queue: VecDeque<Bytes>,
    /// The pieces at the front of `queue` that have room in the send window.
    admitted: usize,
    tail: BytesMut,
    queued_bytes: usize,
    bytes_max: usize,
    #[cfg(feature = "server")]
    account: Option<BufferAccount>,
    #[cfg(feature = "server")]
    window: SendWindow,
}

impl FrameSender {
    pub(super) fn new(stream: SendHalf, bytes_max: usize) -> Self {
        Self {
            stream,
            queue: VecDeque::new(),
            admitted: 0,
            tail: BytesMut::new(),
            queued_bytes: 0,
            bytes_max,
            #[cfg(feature = "server")]
            account: None,
            #[cfg(feature = "server")]
            window: SendWindow::default(),
        }
    }

    /// Reports the bytes that the stream takes to this account.
    #[cfg(feature = "server")]
    pub fn report_to(&mut self, account: &BufferAccount) {
        self.account = Some(account.clone());
    }

    /// Queues one frame and flushes all that is queued. Once polled, the frame is queued completely; if
    /// the call is dropped before its end, the rest is sent with the next [`flush`](Self::flush) or
    /// send. It must not be sent again.
    ///
    /// # Errors
    /// As [`queue`](Self::queue) and [`flush`](Self::flush).
    pub async fn send(&mut self, kind: u8, body: &[u8]) -> Result<(), SendError> {
        self.queue(kind, body)?;
        self.flush().await
    }

    /// Queues a buffer of complete frames and flushes. Cancel-safe as [`send`](Self::send).
    ///
    /// # Errors
    /// As [`queue_frames`](Self::queue_frames) and [`flush`](Self::flush).
    pub async fn send_frames(&mut self, frames: Bytes) -> Result<(), SendError> {
        self.queue_frames(frames)?;
        self.flush().await
    }

    /// Queues one frame, its body copied.
    ///
    /// # Errors
    /// [`SendError::TooLong`] over the stream's frame limit, [`SendError::Full`] if
    /// [`QUEUED_BYTES_MAX`] wait already; the frame is not queued then.
    pub fn queue(&mut self, kind: u8, body: &[u8]) -> Result<(), SendError> {
        self.admit(1 + body.len())?;
        self.add(frame::LENGTH_BYTES + 1 + body.len());
        frame::put_frame(&mut self.tail, kind, |buffer| buffer.put_slice(body));
        Ok(())
    }

    /// Queues one frame; a large body is shared and not copied.
    ///
    /// # Errors
    /// As [`queue`](Self::queue).
    pub fn queue_shared(&mut self, kind: u8, body: Bytes) -> Result<(), SendError> {
        if body.len() < SHARED_BODY_BYTES_MIN {
            return self.queue(kind, &body);
        }
        self.admit(1 + body.len())?;
        self.add(frame::LENGTH_BYTES + 1 + body.len());
        // The stream's limit is far below 4 GiB, so the length fits.
        self.tail.put_u32_le((1 + body.len()) as u32);
        self.tail.put_u8(kind);
        self.cut_tail();
        self.queue.push_back(body);
        Ok(())
    }

    /// Queues a buffer of complete frames, such as a batch of events that many senders share.
    ///
    /// # Errors
    /// [`SendError::Full`] if [`QUEUED_BYTES_MAX`] wait already; nothing is queued then. The caller
    /// ensures that the buffer holds complete frames within the limit.
    pub fn queue_frames(&mut self, frames: Bytes) -> Result<(), SendError> {
        self.admit(0)?;
        self.queue_raw(frames);
        Ok(())
    }

    /// Queues bytes outside any frame: the lane byte at the head of a peer stream.
    pub fn queue_raw(&mut self, bytes: Bytes) {
        self.add(bytes.len());
        if bytes.len() < SHARED_BODY_BYTES_MIN {
            self.tail.put_slice(&bytes);
        } else {
            self.cut_tail();
            self.queue.push_back(bytes);
        }
    }

    /// Passes everything queued to the stream; waits while the other side or the network is slow.
    /// Cancel-safe: what the stream did not accept stays queued, in order.
    ///
    /// # Errors
    /// [`SendError::Stopped`], [`SendError::Finished`] or [`SendError::Closed`]; the stream cannot be
    /// used after it.
    pub async fn flush(&mut self) -> Result<(), SendError> {
        self.cut_tail();
        while !self.queue.is_empty() {
            // Pieces that already count are written first, because only their acknowledgement makes room.
            if self.admitted == 0 {
                #[cfg(feature = "server")]
                if self.window.is_due() && self.account.is_some() {
                    Box::pin(self.count_unacknowledged()).await;
                }
                self.admitted = self.queue.len();
            }
            let (pieces, _) = self.queue.make_contiguous().split_at_mut(self.admitted);
            let (bytes, whole) = self.stream.write(pieces).await?;
            #[cfg(feature = "server")]
            if let Some(account) = &self.account {
                account.transferred(bytes);
            }
            self.queue.drain(..whole);
            self.admitted -= whole;
            self.queued_bytes = self.queued_bytes.saturating_sub(bytes);
        }
        Ok(())
    }

    #[cfg(feature = "server")]
    async fn count_unacknowledged(&mut self) {
        let (SendHalf::Quic(stream), Some(account), Some(last)) =
            (&self.stream, &self.account, self.queue.back_mut())
        else {
            self.window = SendWindow::default();
            return;
        };
        tokio::select! {
            biased;
            () = self.window.count(last, account) => {}
            // An ended stream never releases its pieces. The next write reports the reason.
            _ = async { stream.stopped().await } => {}
        }
    }

    /// Bytes that the stream has not accepted yet.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Sets the stream's priority in its connection.
    pub fn set_priority(&self, priority: Priority) {
        let level = match priority {
            Priority::Low => -10,
            Priority::Normal => 0,
            Priority::High => 10,
        };
        match &self.stream {
            // Fails only on a stream that has ended, where it does not matter.
            SendHalf::Quic(stream) => drop(stream.set_priority(level)),
            #[cfg(feature = "websocket")]
            SendHalf::WebSocket(stream) => stream.set_priority(priority),
            #[cfg(feature = "simulation")]
            SendHalf::Simulated(_) => {}
        }
    }

    /// Flushes and marks the clean end of the stream. Does not wait for the other side.
    ///
    /// # Errors
    /// As [`flush`](Self::flush).
    pub async fn finish(&mut self) -> Result<(), SendError> {
        self.flush().await?;
        let first = match &mut self.stream {
            SendHalf::Quic(stream) => stream.finish().is_ok(),
            #[cfg(feature = "websocket")]
            SendHalf::WebSocket(stream) => stream.finish(),
            #[cfg(feature = "simulation")]
            SendHalf::Simulated(stream) => stream.finish(),
        };
        if first { Ok(()) } else { Err(SendError::Finished) }
    }

    /// Resets the stream: undelivered data is dropped, the other side receives `code`.
    pub fn reset(&mut self, code: CloseCode) {
        self.queue.clear();
        self.admitted = 0;
        self.tail.clear();
        self.queued_bytes = 0;
        match &mut self.stream {
            // Fails only on a stream that has ended already.
            SendHalf::Quic(stream) => drop(stream.reset(code.0.into())),
            #[cfg(feature = "websocket")]
            SendHalf::WebSocket(stream) => stream.reset(code),
            #[cfg(feature = "simulation")]
            SendHalf::Simulated(stream) => stream.reset(code),
        }
    }

    /// Waits until the other side has received everything of a finished stream (true), or has stopped it
    /// or is gone (false). Cancel-safe.
    pub async fn acknowledged(&self) -> bool {
        match &self.stream {
            SendHalf::Quic(stream) => matches!(stream.stopped().await, Ok(None)),
            #[cfg(feature = "websocket")]
            SendHalf::WebSocket(stream) => stream.acknowledged().await,
            #[cfg(feature = "simulation")]
            SendHalf::Simulated(stream) => stream.acknowledged().await,
        }
    }

    fn admit(&self, payload_bytes: usize) -> Result<(), SendError> {
        if payload_bytes > self.bytes_max {
            return Err(SendError::TooLong { bytes: payload_bytes, bytes_max: self.bytes_max });
        }
        if self.queued_bytes >= QUEUED_BYTES_MAX {
            return Err(SendError::Full { bytes: self.queued_bytes, bytes_max: QUEUED_BYTES_MAX });
        }
        Ok(())
    }

    fn add(&mut self, bytes: usize) {
        self.queued_bytes += bytes;
        #[cfg(feature = "server")]
        self.window.add(bytes);
    }

    fn cut_tail(&mut self) {
        if !self.tail.is_empty() {
            self.queue.push_back(self.tail.split().freeze());
        }
    }
}

impl Drop for FrameSender {
    fn drop(&mut self) {
        if self.queued_bytes > 0 {
            self.reset(ABANDONED);
        }
    }
}

fn send_error(error: quinn::WriteError) -> SendError {
    match error {
        quinn::WriteError::Stopped(code) => SendError::Stopped {
            code: CloseCode(u32::try_from(code.into_inner()).unwrap_or(u32::MAX)),
        },
        quinn::WriteError::ConnectionLost(error) => SendError::Closed(error.into()),
        // 0-RTT is off, so a stream of that kind does not exist.
        quinn::WriteError::ClosedStream | quinn::WriteError::ZeroRttRejected => SendError::Finished,
    }
}
