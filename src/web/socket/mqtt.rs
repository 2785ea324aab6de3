//! MQTT over WebSocket: binary messages carry its bytes, wherever its packets begin and end.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::extract::ws::WebSocketUpgrade;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::{ConnectInfo, Extension, State};
use axum::http::{HeaderMap, Request, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::OnUpgrade;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Interval, MissedTickBehavior};
use tokio_tungstenite::tungstenite::Message;

use super::{ClientSocket, checked, config, socket_of, switch_protocols};
use crate::WebContext;
use crate::client_stream::ClientConnection;
use crate::problem::Problem;
use quorate_protocol::ErrorCode;
use quorate_runtime::memory::{InputGate, LARGE_BYTES, SocketAccount};

pub(crate) const PATH: &str = "/mqtt";
/// The standard's name, and the name that clients of MQTT 3.1 ask for.
const SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];
/// The longest message that is written.
const WRITE_BYTES: usize = 64 * 1024;
/// The port closes connections that are idle for a minute, and a client's Keep Alive may be longer.
const PING_INTERVAL: Duration = Duration::from_secs(25);

/// Routes a request for MQTT at `/` to [`PATH`]. Many libraries connect there by default, where browsers get the console.
pub(crate) fn redirect_from_root<B>(request: &mut Request<B>) {
    if request.uri().path() == "/" && subprotocol_of(request.headers()).is_some() {
        *request.uri_mut() = Uri::from_static(PATH);
    }
}

/// The name of MQTT among the subprotocols that a request offers.
fn subprotocol_of(headers: &HeaderMap) -> Option<&'static str> {
    SUBPROTOCOLS.into_iter().find(|name| {
        let lists = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
        let lists = lists.filter_map(|list| list.to_str().ok());
        lists.flat_map(|list| list.split(',')).any(|offered| offered.trim() == *name)
    })
}

/// Turns a request into a WebSocket for MQTT. Its CONNECT has the credentials.
pub(crate) async fn upgrade(
    State(web): State<Arc<WebContext>>,
    ConnectInfo(remote): ConnectInfo<SocketAddr>,
    Extension(connection): Extension<Arc<ClientConnection>>,
    upgraded: Option<Extension<OnUpgrade>>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Response {
    let upgraded = match checked(upgrade, upgraded) {
        Ok((_, upgraded)) => upgraded,
        Err(refusal) => return *refusal,
    };
    let Some(subprotocol) = subprotocol_of(&headers) else {
        return Problem::new(ErrorCode::Version, "request the subprotocol mqtt").into_response();
    };
    let Some(front) = web.gateway.stream_front.get().cloned() else {
        return Problem::new(ErrorCode::Version, "this node does not serve MQTT").into_response();
    };
    if let Err(problem) = Box::pin(super::admit(&connection, remote)).await {
        return problem.into_response();
    }
    let clock = web.gateway.clock;
    web.gateway.supervisor.spawn("MQTT client", async move {
        let packet_bytes_max = front.packet_bytes_max();
        let config = config(packet_bytes_max).max_write_buffer_size(4 * WRITE_BYTES);
        let Some(mut socket) = Box::pin(socket_of(upgraded, Arc::clone(&connection), config)).await
        else {
            return;
        };
        socket.get_mut().fragments.is_byte_stream = true;
        let mut pings = tokio::time::interval_at(clock.now() + PING_INTERVAL, PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stream = Box::new(ByteStream {
            socket,
            account: connection.permit().socket().clone(),
            largest_part: LARGE_BYTES,
            unread: Bytes::new(),
            pings,
            packet_bytes_max,
            is_answered: false,
            has_ended: false,
        });
        front.serve(stream, InputGate::default(), remote, None, &connection.permit()).await;
    });
    switch_protocols(&headers, subprotocol)
}

struct ByteStream {
    socket: ClientSocket,
    account: SocketAccount,
    /// The write buffer of the WebSocket keeps the size of its largest message.
    largest_part: usize,
    /// The rest of the last message.
    unread: Bytes,
    pings: Interval,
    packet_bytes_max: usize,
    /// CONNECT has been answered. Until then the client may send little, so nothing is read ahead.
    is_answered: bool,
    has_ended: bool,
}

impl AsyncRead for ByteStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.pings.poll_tick(context).is_ready() {
            // A socket that takes no ping is not idle.
            if matches!(self.socket.poll_ready_unpin(context), Poll::Ready(Ok(()))) {
                let _next_read_fails = self.socket.start_send_unpin(Message::Ping(Bytes::new()));
            }
        }
        // Takes all messages that have arrived, because mqtt.js sends each field of a packet as a separate message.
        let before = buffer.filled().len();
        while buffer.remaining() > 0 && !self.has_ended {
            let has_read = buffer.filled().len() > before;
            if !self.unread.is_empty() {
                let bytes = self.unread.len().min(buffer.remaining());
                buffer.put_slice(&self.unread.split_to(bytes));
                continue;
            }
            if has_read && !self.is_answered {
                break;
            }
            match self.socket.poll_next_unpin(context) {
                Poll::Pending if has_read => break,
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(Message::Binary(bytes)))) => self.unread = bytes,
                Poll::Ready(Some(Ok(Message::Ping(_) | Message::Pong(_)))) => {}
                // A text ends the connection too \[MQTT-6.0.0-1\].
                Poll::Ready(_) => self.has_ended = true,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ByteStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // The first packet answers CONNECT; a client that it refuses is not read for long.
        self.is_answered = true;
        let packet_bytes_max = self.packet_bytes_max;
        self.socket.get_mut().admit_messages(packet_bytes_max);
        ready!(self.socket.poll_ready_unpin(context)).map_err(io::Error::other)?;
        let part = Bytes::copy_from_slice(bytes.get(..WRITE_BYTES).unwrap_or(bytes));
        let written = part.len();
        if written > self.largest_part {
            self.largest_part = written;
            self.account.keep(written as u64);
        }
        self.socket.start_send_unpin(Message::Binary(part)).map_err(io::Error::other)?;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(context).map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_close_unpin(context).map_err(io::Error::other)
    }
}
