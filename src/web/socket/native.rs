//! The native protocol over WebSocket, for clients whose network blocks UDP: the native front serves the connection.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::{Either, select};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;

use crate::WebContext;
use crate::client_stream::ClientConnection;
use crate::socket::ClientSocket;
use quorate_gateway::native::listener::serve_connection;
use quorate_protocol::handshake::NodeAddress;
use quorate_transport::websocket::MESSAGE_BYTES_MAX;
use quorate_transport::{Closed, Connection};

/// Bytes that wait until a client reads them: a message, and answers to its pings. Without room only the newest ping is
/// answered.
const UNSENT_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;

/// The settings of the WebSocket.
pub(super) fn config() -> WebSocketConfig {
    super::config(MESSAGE_BYTES_MAX).max_write_buffer_size(UNSENT_BYTES_MAX)
}

/// One client, until its connection has ended and the session knows.
pub(super) async fn serve(
    web: Arc<WebContext>,
    mut socket: ClientSocket,
    remote: SocketAddr,
    connection: Arc<ClientConnection>,
) {
    let context = Arc::clone(&web.gateway);
    let (client, driver) = Connection::accept_web_socket(remote, connection.permit());
    // The other nodes are reached in the same way.
    let over_web_socket = |NodeAddress { name, address }| {
        let address = address.replacen("http", "ws", 1);
        NodeAddress { name, address }
    };
    let nodes = web.node_addresses().into_iter().map(over_web_socket).collect();
    // The client shows its credentials in messages of the same size.
    socket.get_mut().admit_messages(MESSAGE_BYTES_MAX);
    let serving = Box::pin(serve_connection(Arc::clone(&context), client, nodes));
    let driving = Box::pin(driver.run(socket, move |closed| {
        // Only a socket that still works has broken the rules.
        let is_refused = matches!(closed, Closed::WebSocket { .. }) && !connection.has_ended();
        if is_refused {
            connection.refuse();
            web.gateway.dismiss(Some(&connection.permit()));
        }
        is_refused
    }));
    match select(serving, driving).await {
        Either::Left(((), driving)) => tokio::select! {
            () = driving => {}
            () = context.shutdown.close_timeout() => {}
        },
        Either::Right(((), serving)) => serving.await,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::StreamExt as _;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_tungstenite::WebSocketStream;
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn few_answers_wait_for_a_client_that_only_pings() {
        const PIPE_BYTES: usize = 1_024;
        /// With 125 bytes, and a mask that changes nothing.
        const PING: [u8; 6] = [0x89, 0xfd, 0, 0, 0, 0];
        let (mut client, stream) = tokio::io::duplex(PIPE_BYTES);
        let mut socket =
            WebSocketStream::from_raw_socket(stream, Role::Server, Some(config())).await;
        let serving = async { while let Some(Ok(_)) = socket.next().await {} };
        let pinging = async {
            let pings = [&PING[..], &[0; 125]].concat().repeat(10);
            for _ in 0..UNSENT_BYTES_MAX / 125 {
                client.write_all(&pings).await.unwrap();
            }
            let (mut buffer, mut answered) = ([0_u8; PIPE_BYTES], 0);
            let patience = Duration::from_secs(1);
            while let Ok(Ok(bytes @ 1..)) =
                tokio::time::timeout(patience, client.read(&mut buffer)).await
            {
                answered += bytes;
            }
            answered
        };
        let answered = tokio::select! {
            answered = pinging => answered,
            () = serving => unreachable!("the client is there"),
        };
        let most = UNSENT_BYTES_MAX + 2 * PIPE_BYTES;
        assert!((UNSENT_BYTES_MAX / 2..most).contains(&answered), "{answered} bytes of answers");
    }
}
