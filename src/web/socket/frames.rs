//! Limits of the frames that a client of a WebSocket sends. They are checked below the library that reads the frames: it
//! looks at a message when all of it has come, and answers pings by itself.
//!
//! A frame is refused by its head, before its content is read. Frames that carry nothing cost as much time as others, and
//! a connection has room for millions of them in a second: after a burst, it is read so slowly that only a few come.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;

use super::fragments::{Fragments, put_head};
use crate::client_stream::ClientConnection;
use quorate_runtime::clock::Clock;
use quorate_runtime::memory::{InputGate, LARGE_BYTES};
use quorate_runtime::rate_limit::{Quota, RateLimiter};
use quorate_transport::websocket::PING_SPACING_BYTES;

/// Bytes that the client of a new WebSocket may send before it has a session: its hello, and what may follow at once.
const GREETING_BYTES_MAX: u64 = 128 * 1024;
/// Frames of one client that carry nothing: pings and answers to them, and empty frames that follow each other.
const EMPTY_FRAMES: Quota = Quota { count: 100, per_s: 100 };
/// The longest content of a ping, of an answer to one, and of a close message.
const CONTROL_BYTES_MAX: u64 = 125;
/// The longest read. Its buffer is on the stack, so a connection keeps only the bytes that the library has not taken.
const READ_BYTES_MAX: usize = 64 * 1024;
/// What may be read before its memory is reserved. It is less than a large message, so that none can pass the gate unseen.
const READ_AHEAD_BYTES: usize = LARGE_BYTES / 2;
/// The frames of one write. A pong waits for all of them.
pub(super) const FRAMES_PER_WRITE: usize = 16;

/// In the first byte of a frame: it is the last of its message; its kind.
pub(super) const LAST: u8 = 0x80;
pub(super) const KIND: u8 = 0x0f;
/// The kinds of a further fragment and of a text, and the first of those that are no part of a message.
pub(super) const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const CONTROL: u8 = 8;
const CLOSE: u8 = 8;
pub(super) const BINARY: u8 = 2;
/// In the second byte: a mask of four bytes follows the length; the length, or how many bytes it has.
pub(super) const MASKED: u8 = 0x80;
pub(super) const LENGTH: u8 = 0x7f;

/// A client sends more than it may.
#[derive(Debug, PartialEq, Eq)]
struct TooLong;

/// What one client has sent.
#[derive(Debug, Default)]
struct Frames {
    /// None: the client has no session yet.
    message_bytes_max: Option<u64>,
    /// Of the message that is being received; before there is a session, of all.
    message_bytes: u64,
    /// The head of the next frame, as far as it has come.
    head: Vec<u8>,
    /// What is still to come of the last frame.
    rest_bytes: u64,
    /// The last frame of a message had content.
    follows_content: bool,
    /// Further fragments of the message follow, so its length is not known.
    is_continued: bool,
    /// The present frame is no part of a message.
    is_control: bool,
}

impl Frames {
    /// Takes what has come. Gives the number of frames in it that carry nothing.
    fn take(&mut self, mut bytes: &[u8]) -> Result<u32, TooLong> {
        let mut empty = 0;
        loop {
            let skipped = usize::try_from(self.rest_bytes).unwrap_or(usize::MAX).min(bytes.len());
            self.rest_bytes -= skipped as u64;
            let Some((byte, rest)) = bytes.get(skipped..).and_then(<[u8]>::split_first) else {
                return Ok(empty);
            };
            bytes = rest;
            self.head.push(*byte);
            if let Some((first, length, mask_bytes)) = parse(&self.head) {
                self.head.clear();
                self.rest_bytes = length.saturating_add(mask_bytes);
                empty += u32::from(self.admit(first, length)?);
            }
        }
    }

    /// The most bytes that the unfinished message can have, and the bytes that have arrived; `None` unless it is large.
    fn large_message(&self) -> Option<(usize, usize)> {
        let is_unfinished = self.is_continued || self.rest_bytes > 0 && !self.is_control;
        let length = if self.is_continued { self.message_bytes_max? } else { self.message_bytes };
        let received = self.message_bytes.saturating_sub(self.rest_bytes);
        (is_unfinished && self.message_bytes >= LARGE_BYTES as u64)
            .then_some((length as usize, received as usize))
    }

    /// Whether a frame with this first byte and length carries nothing.
    fn admit(&mut self, first: u8, length: u64) -> Result<bool, TooLong> {
        let (is_last, kind) = (first & LAST != 0, first & KIND);
        self.is_control = kind >= CONTROL;
        if self.is_control {
            return if length <= CONTROL_BYTES_MAX { Ok(true) } else { Err(TooLong) };
        }
        self.is_continued = !is_last;
        if kind != CONTINUATION && self.message_bytes_max.is_some() {
            self.message_bytes = 0;
        }
        self.message_bytes = self.message_bytes.saturating_add(length);
        if self.message_bytes > self.message_bytes_max.unwrap_or(GREETING_BYTES_MAX) {
            return Err(TooLong);
        }
        if (kind, is_last, length) == (CONTINUATION, true, 0) {
            // Some libraries end each message with an empty fragment.
            return Ok(false);
        }
        // A text of one byte has no more than a line end. In MQTT one byte is content: mqtt.js sends each field of a packet
        // as a separate message, and an empty field as an empty message.
        let has_content = length > u64::from(kind == TEXT && is_last);
        let follows_content = std::mem::replace(&mut self.follows_content, has_content);
        Ok(!has_content && !follows_content)
    }
}

/// The first byte of a frame, the length of its content, and that of its mask; none: more of the head is to come.
pub(super) fn parse(head: &[u8]) -> Option<(u8, u64, u64)> {
    let (&[first, second], length) = head.split_first_chunk::<2>()?;
    let length = match second & LENGTH {
        126 => u16::from_be_bytes(*length.first_chunk()?).into(),
        127 => u64::from_be_bytes(*length.first_chunk()?),
        short => short.into(),
    };
    Some((first, length, if second & MASKED == 0 { 0 } else { 4 }))
}

/// The stream below a WebSocket.
pub(super) struct FrameStream<S> {
    stream: S,
    /// Learns that this has ended.
    connection: Option<Arc<ClientConnection>>,
    frames: Frames,
    empty_frames: RateLimiter,
    /// Nothing is read before it ends.
    pause: Option<Pin<Box<Sleep>>>,
    /// A byte that [`Self::left`] has read, and which the next read returns.
    peeked: Option<u8>,
    /// The library's reads that have brought bytes. A slow upload is a sign of life before its message is complete.
    pub(super) reads: u64,
    /// The bytes that the stream has taken.
    pub(super) written: u64,
    /// The written bytes for which an answer to a ping has been read.
    answered: u64,
    pub(super) gate: InputGate,
    pub(super) fragments: Fragments,
    /// Rewritten input that the library has not read.
    unread: BytesMut,
    /// The heads and the contents of frames that bypass the library. None is empty.
    unwritten: VecDeque<Bytes>,
}

impl<S> FrameStream<S> {
    /// That of a client without a session.
    pub(super) fn new(stream: S) -> Self {
        let (frames, empty_frames) = (Frames::default(), RateLimiter::default());
        Self {
            stream,
            connection: None,
            frames,
            empty_frames,
            pause: None,
            peeked: None,
            reads: 0,
            written: 0,
            answered: 0,
            gate: InputGate::default(),
            fragments: Fragments::default(),
            unread: BytesMut::new(),
            unwritten: VecDeque::new(),
        }
    }

    /// The same, on this connection.
    pub(super) fn on(self, connection: Arc<ClientConnection>) -> Self {
        Self { connection: Some(connection), ..self }
    }

    /// The client has a session, or needs none: from now on each message may have so many bytes.
    pub(super) fn admit_messages(&mut self, bytes_max: usize) {
        self.frames.message_bytes_max = Some(bytes_max as u64);
    }
}

impl<S: AsyncRead + Unpin> FrameStream<S> {
    /// Completes if the client closes the connection before it sends anything else. It consumes nothing, and is cancel-safe.
    pub(super) async fn left(&mut self) {
        if self.peeked.is_none() {
            let Ok(byte) = self.stream.read_u8().await else { return };
            self.peeked = Some(byte);
        }
        let begins_frame = self.frames.rest_bytes == 0 && self.frames.head.is_empty();
        if !begins_frame || self.peeked != Some(LAST | CLOSE) {
            std::future::pending::<()>().await;
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FrameStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() {
            if ready!(this.poll_fill(context, buffer.remaining()))? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
        this.reads += 1;
        let bytes = this.unread.len().min(buffer.remaining());
        buffer.put_slice(this.unread.get(..bytes).unwrap_or_default());
        this.unread.advance(bytes);
        if this.unread.is_empty() {
            this.unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> FrameStream<S> {
    /// Reads once into `unread`, and returns the number of bytes that the stream had. A client without a session is read no
    /// further than the library has `wanted`.
    fn poll_fill(&mut self, context: &mut Context<'_>, wanted: usize) -> Poll<io::Result<usize>> {
        let mut room =
            if self.frames.message_bytes_max.is_some() { READ_AHEAD_BYTES } else { wanted };
        if let Some((length, received)) = self.frames.large_message() {
            ready!(self.gate.poll_admitted(context, length, received));
            if self.gate.account().is_some() {
                room += self.frames.rest_bytes as usize;
            }
        }
        let mut memory = [MaybeUninit::uninit(); READ_BYTES_MAX];
        let mut buffer = ReadBuf::uninit(memory.split_at_mut(room.min(READ_BYTES_MAX)).0);
        ready!(self.poll_checked(context, &mut buffer))?;
        self.fragments.rewrite(buffer.filled(), &mut self.unread);
        Poll::Ready(Ok(buffer.filled().len()))
    }

    /// Reads bytes as the client has sent them, within the limits.
    fn poll_checked(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        match self.peeked.take_if(|_| room > 0) {
            Some(byte) => buffer.put_slice(&[byte]),
            None => ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?,
        }
        let come = buffer.filled().get(before..).unwrap_or_default();
        if let Some(connection) = &self.connection
            && come.is_empty()
            && room > 0
        {
            connection.end();
        }
        let empty = self.frames.take(come).map_err(|TooLong| {
            io::Error::new(io::ErrorKind::InvalidData, "a message is too long")
        })?;
        // The answers to the pings within a download must not slow the client down.
        let spacing = PING_SPACING_BYTES as u64;
        let invited = ((self.written - self.answered) / spacing).min(empty.into());
        self.answered += invited * spacing;
        let empty = u64::from(empty) - invited;
        if empty > 0 {
            let now = Clock::system().now();
            (0..empty).for_each(|_| self.empty_frames.record(EMPTY_FRAMES, now));
            let until = self.empty_frames.waits_until(EMPTY_FRAMES, now);
            self.pause = until.map(|until| Box::pin(tokio::time::sleep_until(until)));
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> FrameStream<S> {
    /// Sends a frame without the copy that the library would make and keep room for, and in one write with its neighbours.
    /// The library must have nothing left to write.
    pub(super) fn send_frame(&mut self, frame: Frame) {
        let last = if frame.header().is_final { LAST } else { 0 };
        let first = last | u8::from(frame.header().opcode);
        let (mut head, content) = (BytesMut::new(), frame.into_payload());
        put_head(&mut head, first, content.len() as u64, &[]);
        self.unwritten.extend([head.freeze(), content].into_iter().filter(|it| !it.is_empty()));
    }

    fn poll_unwritten(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unwritten.is_empty() {
            let parts: Vec<_> = self.unwritten.iter().map(|part| IoSlice::new(part)).collect();
            let mut bytes =
                ready!(Pin::new(&mut self.stream).poll_write_vectored(context, &parts))?;
            if bytes == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.gate.written(bytes);
            self.written += bytes as u64;
            while let Some(part) = self.unwritten.pop_front_if(|part| part.len() <= bytes) {
                bytes -= part.len();
            }
            match self.unwritten.front_mut() {
                Some(part) => part.advance(bytes),
                None => self.unwritten = VecDeque::new(),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FrameStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_unwritten(context))?;
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.written += written as u64;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unwritten(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const BINARY: u8 = 2;
    const PING: u8 = LAST | 9;
    const PONG: u8 = LAST | 10;

    fn frame(first: u8, bytes: usize) -> Vec<u8> {
        let length = match bytes {
            0..126 => vec![MASKED | bytes as u8],
            126..0x1_0000 => [&[MASKED | 126][..], &(bytes as u16).to_be_bytes()].concat(),
            _ => [&[MASKED | 127][..], &(bytes as u64).to_be_bytes()].concat(),
        };
        [vec![first], length, vec![0xff; 4 + bytes]].concat()
    }

    fn with_session(message_bytes_max: u64) -> Frames {
        Frames { message_bytes_max: Some(message_bytes_max), ..Frames::default() }
    }

    #[test]
    fn a_message_is_refused_by_the_head_of_the_frame_that_makes_it_too_long() {
        let (whole, first) = (frame(LAST | TEXT, 70_000), frame(TEXT, 60_000));
        let last = frame(LAST | CONTINUATION, 10_001);
        for piece in [1, 7, usize::MAX] {
            let mut frames = with_session(70_000);
            let mut take = |bytes: &[u8]| -> Result<u32, TooLong> {
                bytes.chunks(piece).map(|piece| frames.take(piece)).sum()
            };
            // Each message begins anew, and a ping between fragments is no part of one.
            assert_eq!(take(&[&whole[..], &whole, &first].concat()), Ok(0));
            assert_eq!(take(&frame(PING, 125)), Ok(1));
            assert_eq!(take(&last[..3]), Ok(0));
            assert_eq!(take(&last[3..4]), Err(TooLong));
        }
        assert_eq!(with_session(70_000).take(&frame(PING, 126)[..4]), Err(TooLong));
        let endless = [LAST | TEXT, MASKED | 127, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
        assert_eq!(with_session(u64::MAX).take(&endless), Ok(0));
        assert_eq!(with_session(70_000).take(&endless), Err(TooLong));
    }

    #[test]
    fn all_messages_count_before_there_is_a_session() {
        let mut frames = Frames::default();
        let half = frame(LAST | TEXT, GREETING_BYTES_MAX as usize / 2);
        assert_eq!(frames.take(&[&half[..], &half].concat()), Ok(0));
        assert_eq!(frames.take(&frame(LAST | TEXT, 1)), Err(TooLong));
    }

    #[tokio::test]
    async fn only_a_session_is_read_ahead_and_an_idle_one_keeps_no_buffer() {
        let sent = frame(LAST | TEXT, 100).repeat(200);
        for (has_session, unread_bytes) in [(false, 0), (true, READ_AHEAD_BYTES - 1_024)] {
            let mut stream = FrameStream::new(&sent[..]);
            if has_session {
                stream.admit_messages(1_000);
            }
            let mut come = vec![0; 1_024];
            stream.read_exact(&mut come).await.unwrap();
            assert_eq!(sent.len() - stream.stream.len(), 1_024 + unread_bytes);
            stream.read_to_end(&mut come).await.unwrap();
            assert!(come == sent);
            assert_eq!(stream.unread.capacity(), 0);
        }
    }

    #[test]
    fn frames_that_carry_nothing_are_counted() {
        for (first, bytes, is_empty) in [
            (PING, 125, true),
            (PONG, 0, true),
            (LAST | TEXT, 1, true),
            (LAST | TEXT, 2, false),
            (LAST | BINARY, 0, true),
            (LAST | BINARY, 1, false),
            (TEXT, 0, true),
            (TEXT, 1, false),
            (CONTINUATION, 0, true),
            (CONTINUATION, 1, false),
            (LAST | CONTINUATION, 0, false),
        ] {
            let found = with_session(1_000).take(&frame(first, bytes));
            assert_eq!(found, Ok(u32::from(is_empty)), "{first:x} {bytes}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn frames_that_carry_nothing_are_read_slowly_and_others_at_once() {
        const FRAMES: usize = 1_000;
        let time_of = async |frame: &[u8]| {
            let (mut client, stream) = tokio::io::duplex(1_024);
            let mut stream = FrameStream::new(stream);
            stream.admit_messages(1_000);
            let (sent, mut come) = (frame.repeat(FRAMES), vec![0; FRAMES * frame.len()]);
            let begun = Clock::system().now();
            let (written, read) =
                tokio::join!(client.write_all(&sent), stream.read_exact(&mut come));
            assert!(written.is_ok() && read.is_ok() && come == sent);
            Clock::system().since(begun)
        };
        let burst = EMPTY_FRAMES.count as usize;
        let expected = Duration::from_secs((FRAMES - burst) as u64 / u64::from(EMPTY_FRAMES.per_s));
        for (first, bytes) in [(PING, 125), (CONTINUATION, 0), (LAST | TEXT, 1)] {
            let time = time_of(&frame(first, bytes)).await;
            // What is read at once is not divided.
            let early = Duration::from_secs(2);
            assert!(time <= expected && time + early >= expected, "{first:x}: {time:?}");
        }
        assert_eq!(time_of(&frame(LAST | TEXT, 20)).await, Duration::ZERO);
        // As some libraries send each message.
        let in_two = [frame(TEXT, 20), frame(LAST | CONTINUATION, 0)].concat();
        assert_eq!(time_of(&in_two).await, Duration::ZERO);
        // As mqtt.js sends a PUBLISH without a payload.
        let fields = [1, 1, 2, 1, 0].map(|bytes| frame(LAST | BINARY, bytes)).concat();
        assert_eq!(time_of(&fields).await, Duration::ZERO);
    }
}
