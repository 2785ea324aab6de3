//! One attempt at one address: resolve, connect, send hello, receive the welcome.

mod handshake_slots;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::socket::{ClientEndpoint, UsedSocket};
use super::stagger::first_of;
use crate::config::ClientConfig;
use crate::error::{AttemptFailed, ConnectFailed};
use quorate_model::node::address::WebAddress;
use quorate_protocol::conversation::Conversation;
use quorate_protocol::handshake::{
    CALLS, CONTINUES, DELTAS, HEADERS, Hello, IDLE_HEARTBEATS, LATER_VALUES, LOCAL_LOGS, Refused,
    Resume, SINGLE_MARKS, WHOLE_COMMANDS, Welcome,
};
use quorate_protocol::read::ReadReply;
use quorate_protocol::{ClientMessage, ErrorCode, ServerMessage, VERSION};
use quorate_runtime::resolver::{Resolved, Resolver};
use quorate_transport::tls::ClientTls;
#[cfg(feature = "websocket")]
use quorate_transport::websocket::WebSocketDialer;
use quorate_transport::{CloseCode, Closed, ConnectError, Connection, FrameReceiver, FrameSender};

/// Addresses of one name that are tried.
const ADDRESSES_PER_NAME_MAX: usize = 16;
/// The TLS alert of a port that serves another protocol, such as that for nodes.
const NO_APPLICATION_PROTOCOL: u8 = 120;

/// A connection over which a node serves the session.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) address: String,
    pub(crate) connection: Connection,
    pub(crate) sender: FrameSender,
    pub(crate) receiver: FrameReceiver,
    pub(crate) conversation: Conversation,
    pub(crate) welcome: Welcome,
    /// `None` for a WebSocket.
    pub(crate) socket: Option<UsedSocket>,
    /// How long the node took to resume the session; zero for a new session, whose password may have taken long.
    pub(crate) welcome_delay: Duration,
}

/// A connection on which nothing has been sent yet.
#[derive(Debug)]
pub(crate) struct Reached {
    address: String,
    connection: Connection,
    socket: Option<UsedSocket>,
    attempt: Option<OwnedSemaphorePermit>,
}

/// Dials with one client's settings.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    endpoint: ClientEndpoint,
    tls: ClientTls,
    /// Has one permit, which an attempt over QUIC holds from its handshake until its welcome.
    attempt: Arc<Semaphore>,
    pub(crate) resolver: Resolver,
    #[cfg(feature = "websocket")]
    web_socket: WebSocketDialer,
}

/// How long the first handshake may take.
const HANDSHAKE_TIME: Duration = Duration::from_millis(500);

impl Dialer {
    pub(crate) fn new(
        endpoint: ClientEndpoint,
        config: &ClientConfig,
    ) -> Result<Self, ConnectFailed> {
        let tls = ClientTls::for_client(&config.authority, config.identity.as_ref())?
            .with_silence(config.patience.silence);
        Ok(Self {
            endpoint,
            tls,
            attempt: Arc::new(Semaphore::new(1)),
            resolver: Resolver::system(),
            #[cfg(feature = "websocket")]
            web_socket: WebSocketDialer::new(&config.authority, config.patience.silence)?,
        })
    }

    /// Connects to the node at `address`; sends nothing.
    pub(crate) async fn reach(
        &self,
        address: &str,
        config: &ClientConfig,
    ) -> Result<Reached, AttemptFailed> {
        let resolved = self.resolve(address, config.patience.attempt).await;
        let is_current = match resolved {
            Resolved::Current(_) | Resolved::Failed => true,
            Resolved::Earlier(_) => false,
            Resolved::Pending => {
                return Err(AttemptFailed::LookUpPending { address: address.to_owned() });
            }
        };
        let mut found = resolved.into_addresses();
        found.truncate(ADDRESSES_PER_NAME_MAX);
        let mut reached = self.reach_any(address, found, config).await;
        if let Err(AttemptFailed::NoConnection { is_final, .. }) = &mut reached {
            // An outdated address may belong to another server by now.
            *is_final &= is_current;
        }
        reached
    }

    /// A look-up that takes longer than `patience` continues, so that it delays no attempt at another address.
    async fn resolve(&self, address: &str, patience: Duration) -> Resolved {
        let node = host_and_port(address);
        if let Ok(socket) = node.parse() {
            return Resolved::Current(vec![socket]);
        }
        let parts = node.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let Some((host, port)) = parts else { return Resolved::Failed };
        // Without TLS nothing proves who has an outdated address, and the credentials would be sent there.
        match address.starts_with("ws://") {
            true => self.resolver.look_up(host, port, patience).await,
            false => self.resolver.resolve(host, port, patience).await,
        }
    }

    /// As [`reach`](Self::reach), after the name in `address` has been resolved to these: `localhost`
    /// has two addresses, and a node may listen at the second only.
    pub(crate) async fn reach_any(
        &self,
        address: &str,
        found: Vec<SocketAddr>,
        config: &ClientConfig,
    ) -> Result<Reached, AttemptFailed> {
        let node = host_and_port(address);
        let Some((host, _)) = node.rsplit_once(':').filter(|_| !found.is_empty()) else {
            return Err(AttemptFailed::NoSuchHost { address: address.to_owned() });
        };
        let name = host.trim_start_matches('[').trim_end_matches(']');
        let is_name = found.len() > 1 || node.parse::<SocketAddr>().is_err();
        let is_web_socket = WebAddress::of_web_socket(address).is_some();
        #[cfg(not(feature = "websocket"))]
        if is_web_socket {
            let reason =
                "WebSocket addresses require the client library's `websocket` feature".to_owned();
            let address = address.to_owned();
            return Err(AttemptFailed::NoConnection { address, reason, is_final: true });
        }
        let dial = |to| async move {
            #[cfg(feature = "websocket")]
            if is_web_socket {
                let patience = config.patience.attempt;
                let dialed = self.web_socket.connect(to, name, address, patience).await;
                return dialed
                    .map(|connection| (connection, None, None))
                    .map_err(|error| (to, error));
            }
            let dialed = self.dial(to, name, config.patience.attempt).await;
            dialed
                .map(|(connection, socket, attempt)| (connection, Some(socket), attempt))
                .map_err(|error| (to, error))
        };
        let (connection, socket, attempt) = first_of(found, dial).await.map_err(|failures| {
            let is_final = failures.iter().all(|(_, error)| is_final(error));
            let reasons = failures.iter().map(|(to, error)| match is_name {
                true => format!("{to}: {}", reason(error)),
                false => reason(error),
            });
            let reason = reasons.collect::<Vec<_>>().join(", ");
            AttemptFailed::NoConnection { address: address.to_owned(), reason, is_final }
        })?;
        Ok(Reached { address: address.to_owned(), connection, socket, attempt })
    }

    /// Dials until the node answers. QUIC repeats the first packet of a handshake after ever longer
    /// pauses, so a node that has just started would be reached late. A new handshake therefore begins
    /// after 0.5, 1, 2, 3 and 5 s, and so on.
    async fn dial(
        &self,
        to: SocketAddr,
        name: &str,
        patience: Duration,
    ) -> Result<(Connection, UsedSocket, Option<OwnedSemaphorePermit>), ConnectError> {
        // The wait does not shorten the handshake: in a long queue, every client would start with too little time left.
        let slot = handshake_slots::take(self.endpoint.own_address(), to, patience).await;
        let slot = slot.ok_or(ConnectError::TimedOut { address: to })?;
        let attempt = Arc::clone(&self.attempt).try_acquire_owned().ok();
        // In a crowd, the nodes are busy rather than silent. A second handshake, with this node or another one, would only
        // take the turn of another client.
        if slot.has_waited && attempt.is_none() {
            return Err(ConnectError::TimedOut { address: to });
        }
        // A dead node has a queue too, and waiting for it must not cost the turn at a live one.
        let attempt = attempt.filter(|_| slot.is_answering());
        let first_limit = if slot.has_waited { patience } else { HANDSHAKE_TIME };
        let (mut limit, mut left, mut is_second) = (first_limit, patience, false);
        loop {
            let time = limit.min(left);
            let used = UsedSocket { owner: self.endpoint.clone(), socket: self.endpoint.socket() };
            let dialed = used.socket.connect(to, name, &self.tls, time).await;
            slot.set_answering(dialed.is_ok());
            if dialed.is_err() {
                used.failed();
            }
            left -= time;
            if !matches!(dialed, Err(ConnectError::TimedOut { .. })) || left.is_zero() {
                let attempt =
                    attempt.or_else(|| Arc::clone(&self.attempt).try_acquire_owned().ok());
                return dialed.map(|connection| (connection, used, attempt));
            }
            // The limit doubles after every second try, so that a handshake on a slow network can
            // finish.
            limit *= 1 + u32::from(is_second);
            is_second = !is_second;
        }
    }
}

/// The `host:port` of an address, without the scheme of a WebSocket address.
pub(super) fn host_and_port(address: &str) -> String {
    let web = WebAddress::of_web_socket(address);
    web.map_or_else(|| address.to_owned(), |web| web.address().to_string())
}

/// Whether a retry would fail as well.
fn is_final(error: &ConnectError) -> bool {
    match error {
        ConnectError::Handshake { source, .. } => matches!(source, Closed::Tls { .. }),
        ConnectError::ServerName { .. }
        | ConnectError::Address { .. }
        | ConnectError::EndpointClosed => true,
        ConnectError::TimedOut { .. } => false,
    }
}

/// The transport's explanation, without the address.
fn reason(error: &ConnectError) -> String {
    match error {
        ConnectError::Handshake {
            source: Closed::Tls { alert: NO_APPLICATION_PROTOCOL, .. },
            ..
        } => {
            "this is not a client port; the default client port is 7400 (TLS alert 120)".to_owned()
        }
        ConnectError::Handshake { source, .. } => source.to_string(),
        ConnectError::TimedOut { .. } => "no answer in time".to_owned(),
        ConnectError::Address { .. } => "it cannot be reached from this machine".to_owned(),
        ConnectError::ServerName { .. } | ConnectError::EndpointClosed => error.to_string(),
    }
}

impl Reached {
    /// Sends hello and waits for the welcome.
    pub(crate) async fn greet(
        self,
        config: &ClientConfig,
        resume: Option<Resume>,
    ) -> Result<Link, AttemptFailed> {
        let patience = config.patience.attempt;
        let Self { address, connection, socket, attempt: _attempt } = self;
        let greeting =
            greet(address.clone(), connection.clone(), socket.clone(), hello(config, resume));
        let result = match tokio::time::timeout(patience, greeting).await {
            Ok(result) => result,
            Err(_) => Err(AttemptFailed::NoWelcome { address }),
        };
        if result.is_ok() {
            socket.iter().for_each(UsedSocket::welcomed);
        }
        result.map_err(|failure| {
            let failure = or_refused_certificate(failure, &connection);
            connection.close(CloseCode(0), "no session");
            socket.iter().for_each(UsedSocket::failed);
            failure
        })
    }

    /// Sends one frame that is answered by a read's reply, and closes the connection.
    pub(crate) async fn read_once(
        self,
        frame: Bytes,
        patience: Duration,
    ) -> Result<ReadReply, AttemptFailed> {
        let Self { address, connection, socket, attempt: _attempt } = self;
        let no_welcome = || AttemptFailed::NoWelcome { address: address.clone() };
        let asking = async {
            let (mut sender, mut receiver) =
                connection.open_bi().await.map_err(|_| no_welcome())?;
            sender.send_frames(frame).await.map_err(|_| no_welcome())?;
            let frame = receiver.next().await.map_err(|_| no_welcome())?.ok_or_else(no_welcome)?;
            match ServerMessage::decode(frame.kind, frame.body).map_err(|_| no_welcome())? {
                ServerMessage::ReadReply { reply, .. } => Ok(reply),
                ServerMessage::Refused(refused) => Err(refusal(address.clone(), refused)),
                _ => Err(no_welcome()),
            }
        };
        let result = tokio::time::timeout(patience, asking).await;
        let result = result.unwrap_or_else(|_| Err(no_welcome()));
        let result = result.map_err(|failure| or_refused_certificate(failure, &connection));
        connection.close(CloseCode(0), "looked");
        if result.is_err() {
            socket.iter().for_each(UsedSocket::failed);
        }
        result
    }
}

/// The cause of a missing answer, if it is the client's certificate: a node checks that after the client's side of the
/// handshake is complete.
fn or_refused_certificate(failure: AttemptFailed, connection: &Connection) -> AttemptFailed {
    match (failure, connection.close_reason()) {
        (AttemptFailed::NoWelcome { address }, Some(closed @ Closed::Tls { .. })) => {
            let reason = format!("the node refused this client's certificate: {closed}");
            AttemptFailed::NoConnection { address, reason, is_final: true }
        }
        (failure, _) => failure,
    }
}

fn refusal(address: String, refused: Refused) -> AttemptFailed {
    AttemptFailed::Refused {
        address,
        code: ErrorCode::from(refused.code),
        text: refused.text,
        retry_ms: refused.retry_ms,
        origin: refused.cluster.zip(refused.lineage),
    }
}

fn hello(config: &ClientConfig, resume: Option<Resume>) -> Hello {
    // A session that starts in the past may lack the value that a delta is based on.
    let deltas = if config.retain_values && config.from.is_none() { DELTAS } else { 0 };
    // The program may ask for batches later, and the first batch must be whole.
    let start = match config.from {
        _ if config.continues => CONTINUES,
        Some(_) => WHOLE_COMMANDS,
        None => 0,
    };
    Hello {
        version: VERSION,
        client: config.name.clone(),
        credentials: config.credentials.clone(),
        resume,
        reconnect_timeout_ms: Some(quorate_runtime::clock::milliseconds(config.patience.reconnect)),
        properties: config.properties.clone(),
        beat_ms: u32::try_from(config.patience.heartbeat.as_millis()).unwrap_or(u32::MAX),
        from: config.from,
        features: Some(
            HEADERS
                | LOCAL_LOGS
                | CALLS
                | LATER_VALUES
                | IDLE_HEARTBEATS
                | SINGLE_MARKS
                | deltas
                | start,
        ),
    }
}

async fn greet(
    address: String,
    connection: Connection,
    socket: Option<UsedSocket>,
    hello: Hello,
) -> Result<Link, AttemptFailed> {
    let no_welcome = || AttemptFailed::NoWelcome { address: address.clone() };
    let (mut sender, mut receiver) = connection.open_bi().await.map_err(|_| no_welcome())?;
    let mut frame = BytesMut::new();
    let hello = ClientMessage::Hello(hello);
    hello.put(&mut frame);
    let mut conversation = Conversation::default();
    conversation.client_sends(hello.kind()).map_err(|_| no_welcome())?;
    sender.send_frames(frame.freeze()).await.map_err(|_| no_welcome())?;
    let frame = receiver.next().await.map_err(|_| no_welcome())?.ok_or_else(no_welcome)?;
    conversation.node_sends(frame.kind).map_err(|_| no_welcome())?;
    match ServerMessage::decode(frame.kind, frame.body).map_err(|_| no_welcome())? {
        ServerMessage::Welcome(welcome) => {
            let welcome_delay = Duration::ZERO;
            Ok(Link {
                address,
                connection,
                sender,
                receiver,
                conversation,
                welcome,
                socket,
                welcome_delay,
            })
        }
        ServerMessage::Refused(refused) => Err(refusal(address, refused)),
        _ => Err(no_welcome()),
    }
}
