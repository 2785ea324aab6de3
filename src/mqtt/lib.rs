//! The front for MQTT 3.1.1 and 5, over TCP, TLS, WebSocket and QUIC.
//!
//! | from the client | file | to the client | file |
//! |---|---|---|---|
//! | CONNECT | `handshake.rs` | events as records | `outgoing/record.rs` |
//! | packets and their answers | `conversation/` | records as messages | `outgoing/events.rs` |
//! | messages as commands | `incoming/`, `commands.rs` | packet identifiers, receipts | `outgoing/window/` |
//!
//! | task | how many | ends with |
//! |---|---|---|
//! | MQTT listener | one per port | the gateway |
//! | MQTT queue | one | the gateway |
//! | MQTT client | per connection | its connection |

mod codec;
mod commands;
mod connection;
mod conversation;
mod format;
mod front;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod handshake;
mod incoming;
mod message;
mod names;
mod outgoing;
mod reasons;
mod server_reference;
mod socket;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio_rustls::TlsAcceptor;

use self::connection::Connection;
pub use self::front::MqttFront;
use self::server_reference::Port;
use self::socket::Socket;
use quorate_gateway::Gateway;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::session::inbox::Inbox;
use quorate_gateway::session::open::ClientAddress;
use quorate_gateway::stream_front::Stream;
use quorate_gateway::tcp::{self, FirstBytes, ListenError, TcpClient, TcpPort};
use quorate_protocol::ErrorCode;
use quorate_runtime::telemetry::{event, metrics};
use quorate_transport::tls::Identity;
use quorate_transport::{ClientCertificate, ConnectionPermit, DeviceChain};

/// The path of the topic that an MQTT topic name refers to; `None` if that path is too long.
#[must_use]
pub fn path_of_name(name: &str) -> Option<quorate_domain::topic::path::TopicPath> {
    names::path_of(name)
}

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

    /// Accepts clients until the gateway stops listening.
    pub fn serve(self, gateway: &Gateway, front: &Arc<MqttFront>) {
        let TcpPort { listener, local, tls } = self.0;
        tracing::info!(
            event = event::MQTT_OPEN,
            address = %local,
            is_encrypted = tls.is_some(),
            "the MQTT listener is open"
        );
        let context = gateway.context();
        if tls.is_none() {
            let watching = Arc::clone(&front.arrivals).watch(Arc::clone(context));
            context.supervisor.spawn_until_stop("MQTT arrivals", watching);
        }
        let mqtt = &context.limits.mqtt;
        let tls = tls.map(|tls| tls.for_devices(context));
        let tls = tls.map(|tls| tls.acceptor(mqtt.tls_version_min, mqtt.tls_record_bytes));
        // Clients wait for CONNACK before they send much, so their credentials are not needed earlier.
        let first_bytes =
            if tls.is_some() { FirstBytes::Encrypted } else { FirstBytes::Plain(|_| &[]) };
        let (shared, front) = (Arc::clone(context), Arc::clone(front));
        let serve = move |stream, client| {
            serve_tcp(Arc::clone(&shared), Arc::clone(&front), tls.clone(), stream, client)
        };
        let endpoint = gateway.endpoint().clone();
        let accepting =
            tcp::accept(Arc::clone(context), endpoint, listener, first_bytes, "MQTT client", serve);
        gateway.add_listener(context.supervisor.spawn("MQTT listener", accepting));
    }
}

/// One client of a port, until its connection ends.
async fn serve_tcp(
    context: Arc<GatewayContext>,
    front: Arc<MqttFront>,
    tls: Option<TlsAcceptor>,
    stream: tcp::MeteredStream,
    client: TcpClient,
) {
    let Some(stream) = Box::pin(tcp::register(&context, stream, client.remote)).await else {
        return;
    };
    let port = if tls.is_some() { Port::Tls } else { Port::Plain };
    let (stream, device): (Box<dyn Stream>, _) = match tls {
        None => (Box::new(stream), None),
        Some(acceptor) => {
            let (remote, permit) = (client.remote, &client.permit);
            match Box::pin(tcp::encrypt(&context, &acceptor, stream, remote, permit)).await {
                Some(stream) => {
                    let device = stream.get_ref().1.peer_certificates().and_then(DeviceChain::new);
                    (Box::new(stream), device)
                }
                None => return,
            }
        }
    };
    metrics::connection_accepted(tcp::EDGE);
    let socket = Box::new(Socket::new(stream, Some(port)));
    serve(&context, &front, socket, client.remote, device, &client.permit).await;
    drop(client.placement);
}

/// One client, whatever carries its bytes, until its connection ends. Each part is in a separate box: a long session does
/// not keep the memory of its handshake.
async fn serve(
    context: &Arc<GatewayContext>,
    front: &Arc<MqttFront>,
    socket: Box<Socket>,
    remote: SocketAddr,
    device: Option<DeviceChain>,
    permit: &ConnectionPermit,
) {
    let Some((mut connection, inbox)) =
        Box::pin(connect(context, front, socket, remote, device, permit)).await
    else {
        return;
    };
    permit.authenticated();
    metrics::sessions_hosted(context.registry.len());
    connection.turns().run(Box::pin(connection.run(inbox, permit.network_of(remote)))).await;
    metrics::sessions_hosted(context.registry.len());
}

/// The handshake; `None` if the client is refused.
async fn connect(
    context: &Arc<GatewayContext>,
    front: &Arc<MqttFront>,
    socket: Box<Socket>,
    remote: SocketAddr,
    device: Option<DeviceChain>,
    permit: &ConnectionPermit,
) -> Option<(Box<Connection>, Box<Inbox>)> {
    let (mut socket, mut stop) = (*socket, context.supervisor.stop_signal());
    let certificate = device.map(ClientCertificate::Device);
    let client = ClientAddress { remote, network: permit.network_of(remote), certificate };
    let opened = tokio::select! {
        opened = handshake::open(context, front, &mut socket, &client, permit) => opened,
        () = stop.stopped() => return None,
    };
    let refusal = match opened {
        Ok(accepted) => {
            permit.socket().charge_to(accepted.opened.session.buffers());
            let (connection, inbox) = Connection::new(context, front, socket, accepted);
            return Some((Box::new(connection), Box::new(inbox)));
        }
        Err(refusal) => refusal,
    };
    tracing::debug!(%remote, code = %refusal.code, "no session was opened");
    metrics::session_refused(refusal.code.number());
    let violator = client.network.filter(|_| refusal.code == ErrorCode::Malformed);
    let wait = violator.and_then(|it| front.flapping.violated(it, context.clock.now()));
    if let Some((pause, _)) = wait {
        // As an unauthenticated connection it would delay the other clients of its address.
        permit.authenticated();
        let answer = std::mem::take(&mut socket.output);
        socket.linger(context.shutdown.pause(pause)).await;
        socket.output = answer;
    }
    context.delay_login_refusal(Some(permit), &refusal).await;
    context.dismiss(Some(permit));
    tokio::select! {
        () = socket.finish() => {}
        () = context.shutdown.close_timeout() => {}
    }
    None
}
