//! The front for MQTT 3.1.1 and 5, over TCP and TLS. A session ends with its connection.
//!
//! | from the client | file | to the client | file |
//! |---|---|---|---|
//! | CONNECT | `handshake.rs` | events as records | `outgoing/record.rs` |
//! | packets and their answers | `conversation.rs` | records as messages, retained ones | `outgoing/mod.rs` |
//! | messages as commands | `incoming.rs`, `commands.rs` | packet identifiers | `outgoing/window.rs` |
//!
//! | task | how many | ends with |
//! |---|---|---|
//! | MQTT listener | one per port | the gateway |
//! | MQTT client | per connection | its connection |

mod codec;
mod commands;
mod connection;
mod conversation;
mod handshake;
mod incoming;
mod message;
mod names;
mod outgoing;
mod reasons;
mod socket;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use self::connection::Connection;
use self::socket::{Socket, Stream};
use crate::gateway::context::GatewayContext;
use crate::gateway::session::inbox::Inbox;
use crate::gateway::session::open::ClientAddress;
use crate::gateway::tcp::{self, ListenError, TcpClient, TcpPort};
use crate::supervisor::Task;
use crate::telemetry::{event, metrics};
use crate::transport::Endpoint;
use crate::transport::tls::Identity;

/// A port for MQTT, before anything is accepted on it.
pub struct MqttListener(TcpPort);

impl MqttListener {
    /// Opens the port; port 0 takes any free one. Without a certificate it has no TLS.
    ///
    /// # Errors
    /// [`ListenError`].
    pub async fn open(
        address: SocketAddr,
        identity: Option<&Identity>,
    ) -> Result<Self, ListenError> {
        // Without names of protocols, TLS ignores those that a client offers.
        TcpPort::open(address, identity, &[]).await.map(Self)
    }

    /// The address that it is bound to.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.0.local
    }
}

/// Serves a port that is open. The task accepts connections as long as it runs.
pub(super) fn start(
    context: &Arc<GatewayContext>,
    endpoint: &Endpoint,
    listener: MqttListener,
) -> Task {
    let TcpPort { listener, local, tls } = listener.0;
    tracing::info!(
        event = event::MQTT_OPEN,
        address = %local,
        is_encrypted = tls.is_some(),
        "the listener for MQTT is open"
    );
    let shared = Arc::clone(context);
    let serve = move |stream, client| serve(Arc::clone(&shared), tls.clone(), stream, client);
    let accepting =
        tcp::accept(Arc::clone(context), endpoint.clone(), listener, "MQTT client", serve);
    context.supervisor.spawn("MQTT listener", accepting)
}

/// One client, until its connection ends. Each part is in a separate box: a long session does not keep the memory of its
/// handshake.
async fn serve(
    context: Arc<GatewayContext>,
    tls: Option<TlsAcceptor>,
    stream: std::net::TcpStream,
    client: TcpClient,
) {
    let Some(stream) = tcp::register(stream) else { return };
    let Some((mut connection, inbox)) = Box::pin(connect(&context, tls, stream, &client)).await
    else {
        return;
    };
    client.permit.authenticated();
    metrics::sessions_hosted(context.registry.len());
    if Box::pin(connection.run(inbox)).await {
        client.permit.penalize();
    }
    metrics::sessions_hosted(context.registry.len());
}

/// The handshakes of TLS and MQTT; `None` if the client is refused.
async fn connect(
    context: &Arc<GatewayContext>,
    tls: Option<TlsAcceptor>,
    stream: TcpStream,
    TcpClient { remote, permit, .. }: &TcpClient,
) -> Option<(Box<Connection>, Box<Inbox>)> {
    let stream: Box<dyn Stream> = match tls {
        Some(acceptor) => Box::new(tcp::encrypt(context, &acceptor, stream).await?),
        None => Box::new(stream),
    };
    metrics::connection_accepted(tcp::EDGE);
    let (mut socket, mut stop) = (Socket::new(stream), context.supervisor.stop_signal());
    let client = ClientAddress { remote: *remote, network: permit.network(), certificate: None };
    let opened = tokio::select! {
        opened = handshake::open(context, &mut socket, &client) => opened,
        () = stop.stopped() => return None,
    };
    let refusal = match opened {
        Ok(accepted) => {
            let (connection, inbox) = Connection::new(context, socket, accepted);
            return Some((Box::new(connection), Box::new(inbox)));
        }
        Err(refusal) => refusal,
    };
    tracing::debug!(%remote, code = %refusal.code, text = refusal.text, "no session was opened");
    metrics::session_refused(refusal.code.number());
    context.count_refusal(&refusal, permit.network(), || permit.guessed(), || permit.penalize());
    tokio::select! {
        () = socket.finish() => {}
        () = context.close_timeout() => {}
    }
    None
}
