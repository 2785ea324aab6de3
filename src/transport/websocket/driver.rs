//! Moves messages between the streams of a connection and its socket.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt};
use tokio::time::MissedTickBehavior;

use super::handle::Shared;
use super::multiplexer::{Multiplexer, Side};
use super::{NO_CLOSE, PROTOCOL_ERROR, SocketMessage, close_code};
use crate::error::Closed;
use crate::profile::{CLIENT_IDLE_TIMEOUT, CLIENT_IDLE_TIMEOUT_MIN, CLIENT_KEEP_ALIVES};

/// How long the other side may take to close the socket after the last message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs one end of a connection, which lasts no longer than this.
#[derive(Debug)]
pub struct WebSocketDriver {
    shared: Arc<Shared>,
    side: Side,
    silence: Duration,
}

impl Drop for WebSocketDriver {
    fn drop(&mut self) {
        self.shared.lock().close(Closed::Here, None);
    }
}

impl WebSocketDriver {
    pub(super) fn new(shared: Arc<Shared>, side: Side, silence: Duration) -> Self {
        Self { shared, side, silence }
    }

    /// Runs until the connection is `over`. Then the other side has a second to close the socket, as what is on its way
    /// would be lost otherwise. If it broke the rules, nothing more is read of it in that time: those of the streams, or
    /// others, as `over` decides.
    pub async fn run<S, M, E>(self, socket: S, over: impl FnOnce(&Closed) -> bool)
    where
        S: Stream<Item = Result<M, E>> + Sink<M, Error = E>,
        M: From<SocketMessage> + Into<SocketMessage>,
        E: Display,
    {
        let (mut sink, mut stream) = socket.split::<M>();
        let closed = tokio::select! {
            closed = self.shared.wait(Multiplexer::closed) => closed,
            closed = self.receive(&mut stream) => closed,
            closed = self.send(&mut sink) => closed,
        };
        let is_refused = over(&closed);
        let (last, reads) = match &closed {
            Closed::WebSocket { code, reason } if is_refused || *code == PROTOCOL_ERROR => {
                (Some(SocketMessage::close_with(PROTOCOL_ERROR, reason)), false)
            }
            _ => (self.shared.lock().last.take(), true),
        };
        self.shared.lock().close(closed, None);
        let closing = async {
            if let Some(last) = last {
                let _gone = sink.send(M::from(last)).await;
            }
            if !reads {
                std::future::pending::<()>().await;
            }
            while let Some(Ok(_)) = stream.next().await {}
        };
        let _slow = tokio::time::timeout(CLOSE_TIMEOUT, closing).await;
    }

    /// Takes what comes, until the connection is over.
    async fn receive<M, E>(&self, stream: &mut (impl Stream<Item = Result<M, E>> + Unpin)) -> Closed
    where
        M: Into<SocketMessage>,
        E: Display,
    {
        let mut silence = self.silence;
        loop {
            #[cfg(feature = "server")]
            self.shared.wait(Multiplexer::may_receive).await;
            let Ok(received) = tokio::time::timeout(silence, stream.next()).await else {
                return Closed::TimedOut;
            };
            self.shared.lock().received += 1;
            match received.map(|received| received.map(Into::<SocketMessage>::into)) {
                Some(Ok(SocketMessage::Binary(message))) => {
                    let taken = self.shared.lock().receive(message);
                    if let Err(violation) = taken {
                        let reason = violation.to_string();
                        return Closed::WebSocket { code: PROTOCOL_ERROR, reason };
                    }
                }
                Some(Ok(SocketMessage::Ping(content))) => {
                    // Only the pings of a client have a time as their content.
                    if let (Side::Node, Some(ms)) = (self.side, content.first_chunk()) {
                        let asked = Duration::from_millis(u32::from_le_bytes(*ms).into());
                        silence = asked.clamp(CLIENT_IDLE_TIMEOUT_MIN, CLIENT_IDLE_TIMEOUT);
                    }
                }
                Some(Ok(SocketMessage::Pong(content))) => {
                    self.shared.lock().pings.answered(&content)
                }
                Some(Ok(SocketMessage::Close { code, reason })) => {
                    return Closed::There { code: close_code(code), reason };
                }
                Some(Err(error)) => return lost(error),
                None => return lost("the connection has ended"),
            }
        }
    }

    /// Sends what there is, until the socket takes no more. A node has thousands of clients, and pings only those
    /// that it watches. A client's ping says how long the client may be silent.
    async fn send<M, E>(&self, sink: &mut (impl Sink<M, Error = E> + Unpin)) -> Closed
    where
        M: From<SocketMessage>,
        E: Display,
    {
        let silence_ms = self.silence.as_millis() as u32;
        let mut pings = tokio::time::interval(self.silence / CLIENT_KEEP_ALIVES);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let message = tokio::select! {
                message = self.shared.wait(Multiplexer::next_for_socket) => message,
                _ = pings.tick(), if self.side == Side::Client => {
                    SocketMessage::Ping(Bytes::copy_from_slice(&silence_ms.to_le_bytes()))
                }
            };
            if let Err(error) = sink.send(M::from(message)).await {
                return lost(error);
            }
        }
    }
}

/// The connection has ended without a close message.
pub(super) fn lost(reason: impl Display) -> Closed {
    Closed::WebSocket { code: NO_CLOSE, reason: reason.to_string() }
}
