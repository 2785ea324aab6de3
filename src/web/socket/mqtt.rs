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
use axum::http::HeaderMap;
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

const SUBPROTOCOL: &str = "mqtt";
/// The longest message that is written.
const WRITE_BYTES: usize = 64 * 1024;
/// The port closes connections that are idle for a minute, and a client's Keep Alive may be longer.
const PING_INTERVAL: Duration = Duration::from_secs(25);

/// Turns a request into a WebSocket for MQTT. Its CONNECT has the credentials.
pub(crate) async fn upgrade(
    State(web): State<Arc<WebContext>>,
    ConnectInfo(remote): ConnectInfo<SocketAddr>,
    Extension(connection): Extension<Arc<ClientConnection>>,
    upgraded: Option<Extension<OnUpgrade>>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Response {
    let (upgrade, upgraded) = match checked(upgrade, upgraded) {
        Ok(both) => both,
        Err(refusal) => return *refusal,
    };
    if upgrade.protocols([SUBPROTOCOL]).selected_protocol().is_none() {
        let text = format!("request the subprotocol {SUBPROTOCOL}");
        return Problem::new(ErrorCode::Version, text).into_response();
    }
    let Some(front) = web.gateway.stream_front.get().cloned() else {
        return Problem::new(ErrorCode::Version, "this node does not serve MQTT").into_response();
    };
    let clock = web.gateway.clock;
    web.gateway.supervisor.spawn("MQTT client", async move {
        let packet_bytes_max = front.packet_bytes_max();
        let config = config(packet_bytes_max).max_write_buffer_size(4 * WRITE_BYTES);
        let Some(socket) = Box::pin(socket_of(upgraded, Arc::clone(&connection), config)).await
        else {
            return;
        };
        let mut pings = tokio::time::interval_at(clock.now() + PING_INTERVAL, PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stream = Box::new(ByteStream { socket, unread: Bytes::new(), pings, packet_bytes_max });
        front.serve(stream, remote, &connection.permit()).await;
    });
    switch_protocols(&headers, SUBPROTOCOL)
}

struct ByteStream {
    socket: ClientSocket,
    /// The rest of the last message.
    unread: Bytes,
    pings: Interval,
    packet_bytes_max: usize,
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
        while self.unread.is_empty() {
            match ready!(self.socket.poll_next_unpin(context))
                .transpose()
                .map_err(io::Error::other)?
            {
                Some(Message::Binary(bytes)) => self.unread = bytes,
                Some(Message::Ping(_) | Message::Pong(_)) => {}
                // A text ends the connection \[MQTT-6.0.0-1\].
                Some(_) | None => return Poll::Ready(Ok(())),
            }
        }
        let bytes = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(bytes));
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
        let packet_bytes_max = self.packet_bytes_max;
        self.socket.get_mut().admit_messages(packet_bytes_max);
        ready!(self.socket.poll_ready_unpin(context)).map_err(io::Error::other)?;
        let part = Bytes::copy_from_slice(bytes.get(..WRITE_BYTES).unwrap_or(bytes));
        let written = part.len();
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
