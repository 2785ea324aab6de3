//! A WebSocket that one task reads and writes at the same time, message by message.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::{Sink, Stream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::coop::cooperative;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use crate::client_stream::ClientConnection;
use crate::socket::frames::{FRAMES_PER_WRITE, FrameStream};
use quorate_gateway::session::service::End;
use quorate_protocol::handshake::{PIECES, RAW_VALUES};
use quorate_protocol::{ErrorCode, json};
use quorate_runtime::memory::{BufferAccount, InputGate, LARGE_BYTES};
use quorate_transport::websocket::{CLOSE_CODES, CLOSE_NORMAL, PING_SPACING_BYTES, Pings};

/// The longest message that a client may send, in bytes: a binary value in base64, or one with many escapes.
pub(super) const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The pings that a client gets within its silence timeout. Browsers answer them without the page.
const PINGS: u32 = 4;
/// The longest message for a client that reads pieces. It sees only whole messages, and takes each one as a sign of life.
const PIECE_BYTES: usize = 16 * 1024;
const SILENCE_MIN: Duration = Duration::from_secs(2);
/// A client that has sent nothing for so long, not even an answer to a ping, is gone.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Answers to pings of a client that wait in memory until it takes them. Then no more is read of what it sends.
const PONGS_MAX: usize = 64;

/// The socket. What is sent must be whole lines.
pub(super) struct LineSocket<S = TokioIo<Upgraded>> {
    socket: WebSocketStream<FrameStream<S>>,
    connection: Arc<ClientConnection>,
    silence: Duration,
    /// The intervals of pings without any byte from the client. A pause of this node counts as one at most.
    silent_intervals: u32,
    /// The reads of the stream until the last of these intervals.
    reads: u64,
    pings: Pings,
    /// The features of the client's hello.
    features: u32,
    /// Answers are on their way; and events. The socket takes one message of each at a time, so that neither
    /// keeps the other waiting.
    has_answers: bool,
    has_events: bool,
    /// Answers to pings among them.
    pongs: usize,
    /// Nothing more can be read.
    is_over: bool,
    /// A large message that waits for the socket to be flushed, and the messages after it.
    queued: VecDeque<Message>,
}

/// The result of waiting on the socket.
pub(super) enum SocketEvent {
    /// A complete message was received.
    Message(Lines),
    /// A ping, a pong or a finished write.
    Progress,
    /// The connection is over.
    Closed,
    /// The client broke the rules of WebSockets, or sent a message that is too long.
    Violation(String),
}

/// Lines of one message that have not been handled.
#[derive(Debug, Default)]
pub(super) struct Lines(Bytes);

impl Lines {
    /// All have been handled.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Iterator for Lines {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        // A message may have millions of empty lines.
        self.0.advance(self.0.len() - self.0.trim_ascii_start().len());
        let end = json::line_length(&self.0);
        let line = (end > 0).then(|| self.0.split_to(end));
        if self.0.is_empty() {
            // An empty slice could keep the memory of the message.
            self.0 = Bytes::new();
        }
        line
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> LineSocket<S> {
    /// A socket on which nothing was sent.
    pub(super) fn new(
        socket: WebSocketStream<FrameStream<S>>,
        connection: Arc<ClientConnection>,
    ) -> Self {
        let (has_answers, has_events, pongs, is_over) = (false, false, 0, false);
        Self {
            socket,
            connection,
            silence: SILENCE_MAX,
            silent_intervals: 0,
            reads: 0,
            pings: Pings::default(),
            features: 0,
            has_answers,
            has_events,
            pongs,
            is_over,
            queued: VecDeque::new(),
        }
    }

    /// Follows the wishes in the client's hello.
    pub(super) fn adapt(&mut self, features: u32, silence_ms: Option<u32>) {
        self.features = features;
        if let Some(ms) = silence_ms {
            self.silence = Duration::from_millis(ms.into()).clamp(SILENCE_MIN, SILENCE_MAX);
        }
    }

    pub(super) fn ping_interval(&self) -> Duration {
        self.silence / PINGS
    }

    /// The connection that it is on.
    pub(super) fn connection(&self) -> &ClientConnection {
        &self.connection
    }

    /// The client has a session.
    pub(super) fn authenticated(&mut self) {
        self.connection.authenticated();
        self.socket.get_mut().admit_messages(MESSAGE_BYTES_MAX);
    }

    /// Makes large messages of the client wait for memory of this account.
    pub(super) fn charge_to(&mut self, account: BufferAccount) {
        self.connection.permit().socket().charge_to(&account);
        self.socket.get_mut().gate = InputGate::new(account);
    }

    /// Completes if the client closes the connection before it sends anything else.
    pub(super) async fn left(&mut self) {
        self.socket.get_mut().left().await;
    }

    /// More answers may be sent.
    pub(super) fn takes_answers(&self) -> bool {
        !self.has_answers
    }

    /// More events may be sent.
    pub(super) fn takes_events(&self) -> bool {
        !self.has_events
    }

    /// Begins to send answers, if it [takes them](Self::takes_answers).
    pub(super) fn send_answers(&mut self, lines: Bytes) -> Result<(), End> {
        self.has_answers = true;
        self.send_lines(lines)
    }

    /// Begins to send events, if it [takes them](Self::takes_events).
    pub(super) fn send_events(&mut self, lines: Bytes) -> Result<(), End> {
        self.has_events = true;
        self.send_lines(lines)
    }

    fn send_lines(&mut self, mut lines: Bytes) -> Result<(), End> {
        // All encoders write UTF-8, apart from raw values.
        let is_binary = self.features & RAW_VALUES != 0;
        let mut kind = if is_binary { Data::Binary } else { Data::Text };
        let reads_pieces = self.features & PIECES != 0;
        let spacing = if self.pings.is_watched() { PING_SPACING_BYTES } else { usize::MAX };
        let piece_bytes = if reads_pieces { PIECE_BYTES } else { spacing };
        while !lines.is_empty() {
            let end = piece_bytes.min(lines.len());
            let piece = lines.split_to(if is_binary { end } else { character_start(&lines, end) });
            self.pings.count(piece.len());
            let frame = Frame::message(piece, OpCode::Data(kind), reads_pieces || lines.is_empty());
            match lines.is_empty() {
                true => self.send(Message::Frame(frame))?,
                false => self.queued.push_back(Message::Frame(frame)),
            }
            // A client that reads pieces sends signs of life unasked during a slow download. Other clients get fragments of
            // one message, between which pings are allowed.
            if !reads_pieces {
                self.send_due_ping()?;
                kind = Data::Continue;
            }
        }
        Ok(())
    }

    fn send_due_ping(&mut self) -> Result<(), End> {
        let Some(ping) = self.pings.due() else { return Ok(()) };
        // The socket is flushed only while something is on its way.
        self.has_answers |= !self.has_events;
        self.send(Message::Ping(ping))
    }

    /// Makes a running client show [signs of life](Self::signs_of_life), or no longer; to be called with each heartbeat.
    pub(super) fn watch(&mut self, is_watched: bool) -> Result<(), End> {
        self.pings.watch(is_watched);
        self.send_due_ping()
    }

    /// A number that changes while the client runs; `None` while its silence proves nothing. `is_backed_up`: it is not read
    /// until it has taken its answers, so taking them has to count.
    pub(super) fn signs_of_life(&self, is_backed_up: bool) -> Option<u64> {
        let stream = self.socket.get_ref();
        let taken = if is_backed_up || self.pongs >= PONGS_MAX { stream.written } else { 0 };
        (self.pings.expect_answers() && !stream.gate.is_waiting()).then_some(stream.reads + taken)
    }

    fn send(&mut self, message: Message) -> Result<(), End> {
        if message.len() >= LARGE_BYTES || !self.queued.is_empty() {
            self.queued.push_back(message);
            return Ok(());
        }
        // It takes a message at any time and keeps what the network does not.
        Pin::new(&mut self.socket).start_send(message).map_err(|_| End::Lost)
    }

    /// Pings the client; to be called every [interval](Self::ping_interval). `reads`: what it sends is read at present.
    ///
    /// # Errors
    /// [`End::Lost`]: the client is gone.
    pub(super) fn ping(&mut self, reads: bool) -> Result<(), End> {
        let stream = self.socket.get_mut();
        let is_excused = !reads || self.pongs >= PONGS_MAX || stream.gate.is_waiting();
        let is_silent =
            std::mem::replace(&mut self.reads, stream.reads) == stream.reads && !is_excused;
        self.silent_intervals = if is_silent { self.silent_intervals + 1 } else { 0 };
        if self.silent_intervals >= PINGS {
            return Err(End::Lost);
        }
        // What is on its way would delay the ping, and shows by itself whether the client is there.
        if self.has_answers || self.has_events {
            return Ok(());
        }
        self.has_answers = true;
        self.send(Message::Ping(Bytes::new()))
    }

    /// Waits for the next event, and writes meanwhile. `reads`: whether a message may come. Cancel-safe.
    pub(super) async fn next(&mut self, reads: bool) -> SocketEvent {
        // What is read at once may have hundreds of messages: other tasks take their turns between them.
        cooperative(poll_fn(|context| self.poll(context, reads))).await
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ()>> {
        loop {
            ready!(Pin::new(&mut self.socket).poll_flush(context)).map_err(drop)?;
            if self.queued.is_empty() {
                return Poll::Ready(Ok(()));
            }
            for message in self.queued.drain(..self.queued.len().min(FRAMES_PER_WRITE)) {
                match message {
                    Message::Frame(frame) => self.socket.get_mut().send_frame(frame),
                    Message::Ping(content) => {
                        self.socket.get_mut().send_frame(Frame::ping(content))
                    }
                    // The library has to know of a close message, which is the last one.
                    close => Pin::new(&mut self.socket).start_send(close).map_err(drop)?,
                }
            }
        }
    }

    fn poll(&mut self, context: &mut Context<'_>, reads: bool) -> Poll<SocketEvent> {
        if self.has_answers || self.has_events {
            match self.poll_flush(context) {
                Poll::Ready(Ok(())) => {
                    (self.has_answers, self.has_events, self.pongs) = (false, false, 0);
                    return Poll::Ready(SocketEvent::Progress);
                }
                Poll::Ready(Err(_)) => return Poll::Ready(SocketEvent::Closed),
                Poll::Pending => {}
            }
        }
        if !reads || self.is_over || self.pongs >= PONGS_MAX {
            return Poll::Pending;
        }
        loop {
            let received = ready!(Pin::new(&mut self.socket).poll_next(context));
            let violation = match received {
                Some(Ok(Message::Text(text))) => return Poll::Ready(self.received(text.into())),
                Some(Ok(Message::Binary(lines))) if self.features & RAW_VALUES != 0 => {
                    return Poll::Ready(self.received(lines));
                }
                Some(Ok(Message::Ping(_))) => {
                    // The answer is sent with the next flush.
                    (self.has_answers, self.pongs) = (true, self.pongs + 1);
                    return Poll::Ready(SocketEvent::Progress);
                }
                Some(Ok(Message::Pong(content))) => {
                    self.pings.answered(&content);
                    return Poll::Ready(SocketEvent::Progress);
                }
                // To read on sends the answer.
                Some(Ok(Message::Close(_))) => continue,
                Some(Ok(Message::Binary(_) | Message::Frame(_))) => {
                    format!(
                        "a binary message needs the feature {RAW_VALUES} in the hello and the welcome"
                    )
                }
                Some(Err(error)) if !self.connection.has_ended() => error.to_string(),
                Some(Err(_)) | None => return Poll::Ready(SocketEvent::Closed),
            };
            self.is_over = true;
            return Poll::Ready(SocketEvent::Violation(violation));
        }
    }

    fn received(&mut self, message: Bytes) -> SocketEvent {
        SocketEvent::Message(Lines(self.socket.get_mut().gate.finish_as(message)))
    }

    /// Sends the last lines, and waits until the client has closed the connection: closing it here could drop
    /// what the client has not read. If the client broke the rules, nothing more is read, and this does not end.
    pub(super) async fn finish(mut self, lines: Bytes, code: ErrorCode) {
        let code = match code {
            ErrorCode::None => CLOSE_NORMAL,
            code => CLOSE_CODES + code.number(),
        };
        let reason = Utf8Bytes::default();
        let close = Message::Close(Some(CloseFrame { code: code.into(), reason }));
        let sent = self.send_answers(lines).and_then(|()| self.send(close));
        if self.connection.is_refused() {
            while self.has_answers && !matches!(self.next(false).await, SocketEvent::Closed) {}
            // Without what has come of a message.
            let _open = self.socket.into_inner();
            return std::future::pending().await;
        }
        if sent.is_err() {
            return;
        }
        while !matches!(self.next(true).await, SocketEvent::Closed) {}
    }
}

/// The start of the UTF-8 character that has the byte `at`, or the end of the text if `at` is there.
fn character_start(text: &[u8], at: usize) -> usize {
    let is_start = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    (at.saturating_sub(3)..=at).rfind(is_start).unwrap_or(at)
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use tokio::io::{AsyncWriteExt, DuplexStream};
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;
    use quorate_transport::Endpoint;
    use quorate_transport::profile::EndpointRole;

    #[test]
    fn a_message_has_lines() {
        let lines = |text: &'static str| -> Vec<Bytes> { Lines(Bytes::from(text)).collect() };
        assert_eq!(lines("a"), ["a"]);
        assert_eq!(lines("a\n\r\n b\n"), ["a\n", "b\n"]);
        assert!(lines("").is_empty() && lines(" \n\n").is_empty());
        let raw = Lines(Bytes::from_static(b"a\xff\0\0\0\x02\n\xff\nb"));
        assert!(raw.eq([&b"a\xff\0\0\0\x02\n\xff\n"[..], b"b"]));
    }

    async fn socket_on(stream: DuplexStream) -> LineSocket<DuplexStream> {
        let any = "127.0.0.1:0".parse().unwrap();
        let endpoint = Endpoint::dial_only(any, EndpointRole::Client).unwrap();
        let permit = endpoint.permit("127.0.0.1:1".parse().unwrap()).unwrap();
        let connection = Arc::new(ClientConnection::new(permit));
        let stream = FrameStream::new(stream).on(Arc::clone(&connection));
        let socket = WebSocketStream::from_raw_socket(stream, Role::Server, None).await;
        LineSocket::new(socket, connection)
    }

    #[tokio::test]
    async fn large_output_arrives_whole_in_pieces_in_fragments_and_between_pings() {
        let text = Bytes::from(format!("a{}\n", "€😀".repeat(60_000)));
        let mut raw = bytes::BytesMut::new();
        json::put_binary(&mut raw, &[0x80; 400_000]);
        let raw = raw.freeze();
        for features in [0, PIECES, RAW_VALUES, RAW_VALUES | PIECES] {
            let events = if features & RAW_VALUES == 0 { &text } else { &raw };
            for is_watched in [false, true] {
                let (messages, pings) = output_of(features, is_watched, &text, events).await;
                assert!(messages.iter().all(|it| it.is_binary() == (features & RAW_VALUES != 0)));
                let messages: Vec<_> = messages.into_iter().map(Message::into_data).collect();
                assert!(messages.concat() == [&text[..], &events[..]].concat());
                if features & PIECES == 0 {
                    assert_eq!((messages.len(), pings > 20), (2, is_watched), "{pings}");
                } else {
                    assert!(messages.iter().all(|it| it.len() <= PIECE_BYTES));
                    assert_eq!(pings, usize::from(is_watched));
                }
            }
        }
    }

    /// The messages in which a client gets these answers and events, and the number of pings among them.
    async fn output_of(
        features: u32,
        is_watched: bool,
        answers: &Bytes,
        events: &Bytes,
    ) -> (Vec<Message>, usize) {
        let (client, stream) = tokio::io::duplex(10_001);
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        let mut socket = socket_on(stream).await;
        socket.adapt(features, None);
        assert!(socket.watch(is_watched).is_ok());
        assert!(socket.send_answers(answers.clone()).is_ok());
        assert!(socket.send_events(events.clone()).is_ok());
        let serving = async { while !matches!(socket.next(true).await, SocketEvent::Closed) {} };
        let reading = async {
            let (mut messages, mut pings) = (Vec::new(), 0);
            while messages.iter().map(Message::len).sum::<usize>() < answers.len() + events.len() {
                match client.next().await.unwrap().unwrap() {
                    Message::Ping(_) => pings += 1,
                    message => messages.push(message),
                }
            }
            (messages, pings)
        };
        tokio::select! {
            read = reading => read,
            () = serving => unreachable!("the client is there"),
        }
    }

    /// Some libraries do so, and TLS says it before TCP has ended.
    #[tokio::test]
    async fn a_client_that_leaves_without_a_close_message_breaks_no_rule() {
        let (client, stream) = tokio::io::duplex(1_024);
        let mut socket = socket_on(stream).await;
        drop(client);
        assert!(matches!(socket.next(true).await, SocketEvent::Closed));
    }

    #[tokio::test]
    async fn watching_for_a_client_to_leave_consumes_nothing() {
        use futures::FutureExt as _;
        let text = [0x81, 0x82, 0, 0, 0, 0, b'h', b'i'];
        for (sent, has_left) in [(&text[..], false), (&[0x88, 0x80, 0, 0, 0, 0], true), (&[], true)]
        {
            let (mut client, stream) = tokio::io::duplex(1_024);
            let mut socket = socket_on(stream).await;
            assert!(socket.left().now_or_never().is_none());
            client.write_all(sent).await.unwrap();
            client.shutdown().await.unwrap();
            assert_eq!(socket.left().now_or_never().is_some(), has_left);
            match socket.next(true).await {
                SocketEvent::Message(lines) => assert!(!has_left && lines.eq(["hi"])),
                other => assert!(has_left && matches!(other, SocketEvent::Closed)),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pings_are_read_only_as_long_as_their_answers_are() {
        const PIPE_BYTES: usize = 1_024;
        let (mut client, stream) = tokio::io::duplex(PIPE_BYTES);
        let mut socket = socket_on(stream).await;
        let serving = async { while !matches!(socket.next(true).await, SocketEvent::Closed) {} };
        // With 125 bytes, and a mask that changes nothing.
        let ping = [&[0x89_u8, 0xfd, 0, 0, 0, 0][..], &[0; 125]].concat();
        let pinging = async {
            let (mut sent, patience) = (0, Duration::from_secs(10));
            while tokio::time::timeout(patience, client.write_all(&ping)).await.is_ok() {
                sent += 1;
                assert!(sent < 10 * PONGS_MAX, "the node keeps an answer to each ping");
            }
            sent
        };
        let sent = tokio::select! {
            sent = pinging => sent,
            () = serving => unreachable!("the client is there"),
        };
        assert!(sent >= PONGS_MAX, "{sent}");
    }
}
