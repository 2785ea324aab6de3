//! Dials a node's WebSocket address, for clients.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::version::TLS13;
use rustls::{ClientConfig, InvalidMessage};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_tungstenite::client_async_with_config;
use tokio_tungstenite::tungstenite::client::ClientRequestBuilder;
use tokio_tungstenite::tungstenite::http::Uri;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use super::driver::lost;
use super::handle::End;
use super::multiplexer::Side;
use super::{CLOSE_NORMAL, MESSAGE_BYTES_MAX, SUBPROTOCOL, SocketMessage, TLS_REQUIRED};
use crate::connection::Connection;
use crate::error::{Closed, ConnectError, TlsError};
use crate::profile::{CLIENT_IDLE_TIMEOUT, CLIENT_IDLE_TIMEOUT_MIN};
use crate::tls::Authority;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// Where a node serves WebSockets.
const PATH: &str = "/v1/ws";
/// The TLS alert that is reported for a failure without one.
const HANDSHAKE_FAILURE: u8 = 40;
/// What is read at once, in bytes.
const READ_BYTES: usize = 2 * MESSAGE_BYTES_MAX;

/// Dials with one client's settings; cheap to clone.
#[derive(Debug, Clone)]
pub struct WebSocketDialer {
    tls: Arc<ClientConfig>,
    silence: Duration,
}

impl WebSocketDialer {
    /// For a client that trusts `authority`, and that its node takes for dead after `silence`.
    ///
    /// # Errors
    /// [`TlsError`]: the library does not know the version.
    pub fn new(authority: &Authority, silence: Duration) -> Result<Self, TlsError> {
        // With all curves: a proxy may offer P-384 only.
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(|source| TlsError::Versions { source })?;
        let mut tls = builder.with_root_certificates(authority.roots()).with_no_client_auth();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        tls.resumption = Resumption::disabled();
        let silence = silence.clamp(CLIENT_IDLE_TIMEOUT_MIN, CLIENT_IDLE_TIMEOUT);
        Ok(Self { tls: Arc::new(tls), silence })
    }

    /// Dials `address`, one of those of `host`, whose certificate is verified if `origin` begins with `wss:`.
    ///
    /// # Errors
    /// [`ConnectError`]; `TimedOut` after `patience`.
    pub async fn connect(
        &self,
        address: SocketAddr,
        host: &str,
        origin: &str,
        patience: Duration,
    ) -> Result<Connection, ConnectError> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| ConnectError::ServerName { name: host.to_owned() })?;
        let dialing = Box::pin(async {
            let stream = TcpStream::connect(address).await.map_err(not_reached)?;
            // Without it a short message could wait for the acknowledgement of the one before.
            let _slower = stream.set_nodelay(true);
            if !origin.starts_with("wss:") {
                return self.upgrade(stream, address, origin).await;
            }
            let connector = TlsConnector::from(Arc::clone(&self.tls));
            let stream = connector.connect(name, stream).await.map_err(not_reached)?;
            self.upgrade(stream, address, origin).await
        });
        match tokio::time::timeout(patience, dialing).await {
            Ok(dialed) => dialed.map_err(|source| ConnectError::Handshake { address, source }),
            Err(_) => Err(ConnectError::TimedOut { address }),
        }
    }

    /// Makes a WebSocket of a stream, and a connection of that.
    async fn upgrade<S>(
        &self,
        stream: S,
        address: SocketAddr,
        origin: &str,
    ) -> Result<Connection, Closed>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let target = format!("{origin}{PATH}").parse::<Uri>().map_err(lost)?;
        let request = ClientRequestBuilder::new(target).with_sub_protocol(SUBPROTOCOL);
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .max_message_size(Some(MESSAGE_BYTES_MAX))
            .max_frame_size(Some(MESSAGE_BYTES_MAX));
        let clock = Clock::system();
        let asked = clock.now();
        let upgrading = Box::pin(client_async_with_config(request, stream, Some(config)));
        let (socket, _) = upgrading.await.map_err(not_upgraded)?;
        let (end, driver) = End::new(Side::Client, address, clock.since(asked), self.silence);
        // The task ends with the connection; it is not joined.
        drop(Supervisor::new("client").spawn("web socket", driver.run(socket, |_| false)));
        Ok(Connection::over_web_socket(end))
    }
}

/// Why there is no WebSocket. A retry at a port that needs TLS would fail for the same reason.
fn not_upgraded(error: tungstenite::Error) -> Closed {
    let (name, value) = TLS_REQUIRED;
    match error {
        tungstenite::Error::Http(answer)
            if answer.headers().get(name).is_some_and(|it| it == value) =>
        {
            let reason = "the port uses TLS, so its address begins with wss://".to_owned();
            Closed::Tls { alert: HANDSHAKE_FAILURE, reason }
        }
        other => lost(other),
    }
}

/// Why there is no stream: of TLS, a retry would fail for the same reason.
fn not_reached(error: io::Error) -> Closed {
    let tls = error.get_ref().and_then(|source| source.downcast_ref::<rustls::Error>());
    let alert = match tls {
        Some(rustls::Error::AlertReceived(alert)) => u8::from(*alert),
        Some(_) => HANDSHAKE_FAILURE,
        None if error.kind() == io::ErrorKind::ConnectionRefused => return Closed::Refused,
        None => return lost(error),
    };
    let reason = match tls {
        // It answers in plain text, which is no message of TLS.
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            format!("{error}. If the port does not use TLS, its address begins with ws://")
        }
        _ => error.to_string(),
    };
    Closed::Tls { alert, reason }
}

impl From<Message> for SocketMessage {
    fn from(message: Message) -> Self {
        match message {
            // Nobody sends text, which would not be a message of the streams.
            Message::Binary(_) | Message::Text(_) | Message::Frame(_) => {
                Self::Binary(message.into_data())
            }
            Message::Ping(content) => Self::Ping(content),
            Message::Pong(content) => Self::Pong(content),
            Message::Close(Some(CloseFrame { code, reason })) => {
                Self::Close { code: code.into(), reason: reason.to_string() }
            }
            Message::Close(None) => Self::Close { code: CLOSE_NORMAL, reason: String::new() },
        }
    }
}

impl From<SocketMessage> for Message {
    fn from(message: SocketMessage) -> Self {
        match message {
            SocketMessage::Binary(message) => Self::Binary(message),
            SocketMessage::Ping(content) => Self::Ping(content),
            SocketMessage::Pong(content) => Self::Pong(content),
            SocketMessage::Close { code, reason } => {
                Self::Close(Some(CloseFrame { code: code.into(), reason: reason.into() }))
            }
        }
    }
}

#[cfg(all(test, feature = "server"))]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::certificate::make_ca;

    #[tokio::test]
    async fn an_address_for_tls_at_a_port_without_it_is_explained() {
        let authority = Authority::from_pem(&make_ca("test").unwrap().certificate).unwrap();
        let patience = Duration::from_secs(10);
        let dialer = WebSocketDialer::new(&authority, patience).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let answering = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _hello = stream.read(&mut [0; 1_024]).await.unwrap();
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
            stream
        };
        let origin = format!("wss://{address}");
        let dialing = dialer.connect(address, "127.0.0.1", &origin, patience);
        let (dialed, _open) = tokio::join!(dialing, answering);
        let Err(ConnectError::Handshake { source: Closed::Tls { reason, .. }, .. }) = dialed else {
            panic!("{dialed:?}");
        };
        assert!(reason.contains("ws://"), "{reason}");
    }
}
