//! From a new connection to an open session: CONNECT, and the CONNACK that refuses it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::BytesMut;
use tokio::time::Instant;

use super::codec::{
    ClientPacket, Connect, Properties, PropertyValue, Reason, ServerPacket, Version, Violation, id,
    is_connect, version_of,
};
use super::conversation::bridge_state;
use super::format::Format;
use super::incoming::ALIASES_MAX;
use super::incoming::refusal_log::{RefusalLog, RefusedClient};
use super::incoming::will;
use super::outgoing::record::RECORDS;
use super::reasons;
use super::server_reference::last_packet;
use super::socket::Socket;
use crate::MqttFront;
use quorate_domain::id::Position;
use quorate_domain::limits::{CLIENT_ID_BYTES_MAX, WILL_BYTES_MAX};
use quorate_domain::session::delivery_settings::CONFLATION;
use quorate_gateway::context::admission::ConnectionKind;
use quorate_gateway::context::{GatewayContext, HEARTBEAT_MAX};
use quorate_gateway::session::credentials::secret::draw_session_id;
use quorate_gateway::session::network_permits::{checked_credentials, login_key};
use quorate_gateway::session::open::by_client_id::{
    self, Arrival, Departure, Identified, Identity,
};
use quorate_gateway::session::open::precondition::{Candidate, Precondition};
use quorate_gateway::session::open::{ClientAddress, Front, Opened};
use quorate_gateway::session::refusal::OpenRefused;
use quorate_gateway::tcp::waiting_login::WaitingLogin;
use quorate_gateway::tcp::{ABANDONED_AFTER, QUEUE_TIMEOUT};
use quorate_protocol::frame::PAYLOAD_BYTES_MAX;
use quorate_protocol::handshake::{Credentials, Hello};
use quorate_protocol::{ErrorCode, VERSION};
use quorate_runtime::clock::milliseconds;
use quorate_runtime::telemetry::metrics;
use quorate_transport::ConnectionPermit;

/// The largest packet of a client that has a session.
pub(super) const PACKET_BYTES_MAX: usize = PAYLOAD_BYTES_MAX;
/// The largest CONNECT: a will, and as much again.
const CONNECT_BYTES_MAX: usize = 2 * WILL_BYTES_MAX;
/// CONNACK without properties, for a client whose Maximum Packet Size is unknown.
const CONNACK_BYTES_MIN: usize = 5;
/// Between two attempts to take over a client identifier, which changes its session once a second at most.
const TAKEOVER_PAUSE: Duration = Duration::from_millis(250);

/// Between two reports of its position to a session that outlasts its connection and gets no messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// A client whose session is open, and which has not been answered.
pub(super) struct Accepted {
    pub(super) format: Format,
    pub(super) connect: Box<Connect>,
    pub(super) opened: Opened,
    /// Where this connection begins in the log, if its session was present.
    pub(super) resumed_at: Option<Position>,
    /// The identifier that the node has chosen for the client.
    assigned_id: Option<String>,
    /// How long the session is to outlast the connection.
    pub(super) timeout_ms: u64,
    /// 0: the client promises no packets.
    pub(super) keep_alive_s: u16,
    pub(super) refusal_log: RefusalLog,
}

/// Reads CONNECT and opens a session. The output of the socket has the CONNACK of a refusal, if there is one.
///
/// # Errors
/// [`OpenRefused`].
pub(super) async fn open(
    context: &Arc<GatewayContext>,
    front: &MqttFront,
    socket: &mut Socket,
    client: &ClientAddress,
    permit: &ConnectionPermit,
) -> Result<Accepted, OpenRefused> {
    let deadline = context.clock.now() + context.limits.handshake_timeout;
    let late = || OpenRefused::new(ErrorCode::HelloTimeout, "no CONNECT arrived in time");
    let log =
        |text: &str| RefusalLog::of(client).write(context, front, RefusedClient::Unknown, text);
    // Other first packets are not logged: most are of other protocols.
    let broken = |first: Option<u8>, Violation { reason, text }| {
        match (first.is_some_and(is_connect), reason) {
            (true, Reason::PACKET_TOO_LARGE) => {
                log(&format!("CONNECT has more than {CONNECT_BYTES_MAX} bytes"));
            }
            (true, _) => log(&format!("CONNECT: {text}")),
            (false, _) => {}
        }
        OpenRefused::new(ErrorCode::Malformed, text)
    };
    let receiving = async {
        loop {
            let packet = socket.packet(CONNECT_BYTES_MAX);
            if let Some(packet) = packet.map_err(|it| broken(socket.next_byte(), it))? {
                break Ok(packet);
            }
            if socket.has_ended() {
                // As the check of a load balancer does.
                return Err(OpenRefused::new(
                    ErrorCode::NotConnected,
                    "the client closed the connection",
                ));
            }
            tokio::time::timeout_at(deadline, socket.next(true)).await.map_err(|_| late())?;
        }
    };
    let (first, body) = context.await_client(Some(permit), Box::pin(receiving)).await?;
    let refuse = |socket: &mut Socket, version, reason: Reason, refusal: OpenRefused, bytes_max| {
        metrics::mqtt_refused(reason.0);
        ServerPacket::Refused(reason).put(&mut socket.output, version, &refusal.text, bytes_max);
        refusal
    };
    let version = version_of(first, &body).map_err(|it| broken(Some(first), it))?;
    let version = version.map_err(|nearest| {
        let text = "the supported versions are 3.1, 3.1.1 and 5";
        log(text);
        let refusal = OpenRefused::new(ErrorCode::Version, text);
        refuse(socket, nearest, Reason::UNSUPPORTED_VERSION, refusal, CONNACK_BYTES_MIN)
    })?;
    let connect = match ClientPacket::decode(version, first, body) {
        Ok(ClientPacket::Connect(connect)) => connect,
        Ok(_) => return Err(OpenRefused::new(ErrorCode::Malformed, "CONNECT is malformed")),
        Err(violation) => {
            let (reason, refusal) = (violation.reason, broken(Some(first), violation));
            return Err(match version {
                Version::Five => refuse(socket, version, reason, refusal, CONNACK_BYTES_MIN),
                Version::Three => refusal,
            });
        }
    };
    let format = Format::of(version, &connect, context.limits.mqtt.hide_refusals);
    if front.server_references.get().is_some() {
        let refusal = OpenRefused::new(ErrorCode::Draining, ErrorCode::Draining);
        format.put(
            &mut socket.output,
            &last_packet(context, front, socket.port, false),
            &refusal.text,
        );
        return Err(refusal);
    }
    let departure = OnceLock::new();
    let accepted = tokio::select! {
        biased;
        never = watch(socket, &departure) => match never {},
        accepted = accept(context, front, (client, permit), format, connect, deadline, &departure) => accepted,
    };
    let mut accepted = accepted.map_err(|(reason, mut refusal)| {
        if refusal.code == ErrorCode::BadCredentials && !refusal.code.is_replaced_by(&refusal.text)
        {
            refusal.text = format!("{}: {}", refusal.code, refusal.text);
        }
        refuse(socket, version, reason, refusal, format.packet_bytes_max)
    })?;
    let session = accepted.opened.welcome.session;
    accepted.connect.will.take_if(|will| bridge_state::is_dropped(context, session, &will.name));
    Ok(accepted)
}

/// Sets `departure` if the client stops waiting for its CONNACK. It may have connected again, perhaps to another node, and this
/// CONNECT would end that connection and publish both wills.
async fn watch(socket: &mut Socket, departure: &OnceLock<Departure>) -> Infallible {
    while !socket.has_ended() && socket.is_searchable() {
        socket.next(true).await;
    }
    departure.get_or_init(|| match socket.may_hold_message() {
        true => Departure::AfterMessage,
        false => Departure::WithoutMessage,
    });
    std::future::pending().await
}

async fn accept(
    context: &Arc<GatewayContext>,
    front: &MqttFront,
    (client, permit): (&ClientAddress, &ConnectionPermit),
    format: Format,
    connect: Box<Connect>,
    deadline: Instant,
    departure: &OnceLock<Departure>,
) -> Result<Accepted, (Reason, OpenRefused)> {
    let refused = |refusal: OpenRefused| (reasons::of_connect(refusal.code), refusal);
    let asked_ms = match format.version {
        Version::Three => {
            if connect.is_clean {
                0
            } else {
                u64::MAX
            }
        }
        Version::Five => {
            u64::from(connect.properties.number(id::SESSION_EXPIRY).unwrap_or(0)) * 1_000
        }
    };
    let timeout_ms = asked_ms.min(milliseconds(context.limits.mqtt.session_expiry_max));
    let refusal_log = RefusalLog::of(client).after(&connect);
    let log =
        |text: &str| refusal_log.write(context, front, RefusedClient::Unverified(&connect), text);
    let hello = hello_of(format.version, &connect, timeout_ms, client.certificate.is_some());
    let hello = hello.inspect_err(|(_, text)| log(text));
    let hello =
        hello.map_err(|(reason, text)| (reason, OpenRefused::new(ErrorCode::Version, text)))?;
    let keep_alive_s = match u16::try_from(context.limits.mqtt.keep_alive_max.as_secs()) {
        Ok(most @ 1..)
            if format.version == Version::Five && !(1..=most).contains(&connect.keep_alive_s) =>
        {
            most
        }
        _ => connect.keep_alive_s,
    };
    let receive_maximum = context.limits.mqtt.receive_maximum;
    if !takes_answer(format, limits_of(&connect, timeout_ms, keep_alive_s, receive_maximum)) {
        let text = "CONNACK exceeds the Maximum Packet Size of CONNECT";
        log(text);
        return Err((Reason::PACKET_TOO_LARGE, OpenRefused::new(ErrorCode::Version, text)));
    }
    let assigned_id =
        connect.client_id.is_empty().then(draw_client_id).transpose().map_err(refused)?;
    let client_id = Some(assigned_id.as_deref().unwrap_or(&connect.client_id));
    // A client of version 3.1.1 does not learn its identifier.
    let client_id = client_id.filter(|_| assigned_id.is_none() || format.version == Version::Five);
    let arrival = &front.arrivals.of(context, &connect.client_id);
    let resumes = !connect.is_clean;
    let identity = Identity { protocol: "MQTT", client_id, resumes, departure, arrival };
    let is_abandoned = || identity.has_left() && context.clock.now() >= arrival.abandoned_at;
    let check = |it: Candidate<'_>| match is_abandoned() {
        true => Err(OpenRefused::new(ErrorCode::NotConnected, "the client closed the connection")),
        false => will::check(context, front, refusal_log, &connect, it),
    };
    let opened = open_session(context, client, permit, &hello, identity, &check, deadline).await;
    let opened = opened.inspect_err(|OpenRefused { code, text, .. }| {
        use ErrorCode::{AnonymousRefused, BadCredentials, ClientIdTaken, NotConnected};
        match code {
            BadCredentials if code.is_replaced_by(text) => log(text),
            // The text quotes the user name.
            BadCredentials => log(&code.to_string()),
            AnonymousRefused => log(text),
            NotConnected if departure.get() == Some(&Departure::AfterMessage) => {
                log("the client has given up, and is connected again; its messages were not published");
            }
            ClientIdTaken | ErrorCode::TooManySessions => {
                refusal_log.write(context, front, RefusedClient::Authenticated(&connect), text);
            }
            _ => {}
        }
    });
    let Identified { opened, resumed_at, took_over } = opened.map_err(refused)?;
    will::publish_former(context, &connect, opened.welcome.session, resumed_at.is_some()).await;
    if took_over {
        metrics::mqtt_taken_over();
    }
    Ok(Accepted {
        format,
        connect,
        opened,
        resumed_at,
        assigned_id,
        timeout_ms,
        keep_alive_s,
        refusal_log,
    })
}

/// Whether CONNACK fits into the client's Maximum Packet Size. This has to be known before the client takes over an identifier.
fn takes_answer(format: Format, limits: impl Iterator<Item = (u8, PropertyValue)>) -> bool {
    let properties = Properties(limits.collect());
    let mut answer = BytesMut::new();
    format.put(&mut answer, &ServerPacket::Connected { is_present: false, properties }, "");
    !answer.is_empty()
}

/// The properties of CONNACK that announce the limits of a connection.
fn limits_of(
    connect: &Connect,
    timeout_ms: u64,
    keep_alive_s: u16,
    receive_maximum: u32,
) -> impl Iterator<Item = (u8, PropertyValue)> {
    let expiry_s = (timeout_ms / 1_000) as u32;
    let asked_expiry_s = connect.properties.number(id::SESSION_EXPIRY).unwrap_or(0);
    let numbers = [
        announced_receive_maximum(receive_maximum).map(|most| (id::RECEIVE_MAXIMUM, most)),
        Some((id::TOPIC_ALIAS_MAXIMUM, ALIASES_MAX.into())),
        Some((id::MAXIMUM_PACKET_SIZE, PACKET_BYTES_MAX as u32)),
        (expiry_s != asked_expiry_s).then_some((id::SESSION_EXPIRY, expiry_s)),
        (keep_alive_s != connect.keep_alive_s)
            .then_some((id::SERVER_KEEP_ALIVE, u32::from(keep_alive_s))),
    ];
    let numbers = numbers.into_iter().flatten();
    numbers.map(|(property, number)| (property, PropertyValue::Number(number)))
}

/// Eclipse Paho for Java reads Receive Maximum as a signed number, and publishes nothing if it is negative. An absent property means
/// 65,535. A client that keeps more messages in flight than were announced is still held only to the configured limit.
fn announced_receive_maximum(configured: u32) -> Option<u32> {
    (configured < u16::MAX.into()).then(|| configured.min(i16::MAX as u32))
}

/// It has 23 letters and digits at most, as every server allows \[MQTT-3.1.3-5\].
fn draw_client_id() -> Result<String, OpenRefused> {
    let drawn = draw_session_id().map_err(|error| OpenRefused::new(ErrorCode::Internal, error))?;
    Ok(format!("auto{drawn}"))
}

/// The hello of a session to which no value is conflated.
fn hello_of(
    version: Version,
    connect: &Connect,
    timeout_ms: u64,
    has_certificate: bool,
) -> Result<Hello, (Reason, &'static str)> {
    if connect.properties.get(id::AUTHENTICATION_METHOD).is_some() {
        return Err((Reason::BAD_AUTHENTICATION_METHOD, "use a user name and a password"));
    }
    let lacks_id = version == Version::Three && !connect.is_clean && connect.client_id.is_empty();
    if lacks_id || connect.client_id.len() > CLIENT_ID_BYTES_MAX {
        return Err((Reason::INVALID_CLIENT_ID, "a client identifier must have 1 to 256 bytes"));
    }
    let password = connect.password.as_ref().map(|bytes| String::from_utf8(bytes.to_vec()));
    let password = password.transpose();
    let password =
        password.map_err(|_| (Reason::BAD_CREDENTIALS, "a password must be valid UTF-8"))?;
    let credentials = match (connect.user.clone().filter(|user| !user.is_empty()), password) {
        // Many devices send a user name beside their certificate.
        (_, password) if has_certificate && password.as_ref().is_none_or(String::is_empty) => {
            Credentials::Certificate
        }
        (Some(principal), password) => {
            Credentials::Password { principal, password: password.unwrap_or_default() }
        }
        (None, Some(token)) if !token.is_empty() => Credentials::Token(token),
        (None, _) => Credentials::Anonymous,
    };
    let properties = BTreeMap::from([(CONFLATION.to_owned(), "off".to_owned())]);
    let heartbeat = if timeout_ms > 0 { PROGRESS_INTERVAL } else { HEARTBEAT_MAX };
    Ok(Hello {
        version: VERSION,
        client: match version {
            Version::Three if connect.dialect.is_legacy => "MQTT 3.1",
            Version::Three => "MQTT 3.1.1",
            Version::Five => "MQTT 5",
        }
        .to_owned(),
        credentials,
        resume: None,
        reconnect_timeout_ms: Some(timeout_ms),
        properties,
        beat_ms: heartbeat.as_millis() as u32,
        from: None,
        features: None,
    })
}

async fn open_session(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    connection: &ConnectionPermit,
    hello: &Hello,
    identity: Identity<'_>,
    check: Precondition<'_>,
    mut deadline: Instant,
) -> Result<Identified, OpenRefused> {
    let front = Front {
        kind: match connection.is_tcp() {
            true => ConnectionKind::OtherSession,
            false => ConnectionKind::OtherQuicSession,
        },
        encoding: RECORDS,
        message_bytes_max: PACKET_BYTES_MAX,
    };
    let login = context.replication.waiting_clients().login();
    let waiting = WaitingLogin::new(context, connection, client, &hello.credentials);
    let check = &|candidate: Candidate<'_>| {
        waiting.identify(candidate);
        check(candidate)
    };
    let mut renewed = None;
    loop {
        let identity =
            Identity { arrival: renewed.as_ref().unwrap_or(identity.arrival), ..identity };
        let since = context.clock.now();
        let key = login_key(&hello.credentials);
        let turn = context.take_login(client, checked_credentials(hello), |logins| {
            logins.take_in_turn(client, key, QUEUE_TIMEOUT)
        });
        let permit = waiting.await_turn(Box::pin(identity.unless_abandoned(Box::pin(turn)))).await;
        deadline += context.clock.since(since);
        let permit = permit?;
        let opened =
            by_client_id::open(context, client, hello, identity, check, front, deadline).await;
        let may_retry = matches!(opened, Err(OpenRefused { code: ErrorCode::ClientIdBusy, .. }))
            && context.clock.now() + 2 * TAKEOVER_PAUSE < deadline;
        let Some(_aside) = may_retry.then(|| waiting.step_aside()).flatten() else {
            return opened.inspect(|_| login.admitted());
        };
        drop(permit);
        tokio::time::sleep(TAKEOVER_PAUSE).await;
        // The runs of a script wait here for each other, which is no sign that a device has given up.
        let view = context.replication.shared_view();
        let abandoned_at = context.clock.now() + ABANDONED_AFTER;
        renewed = identity.client_id.map(|id| Arrival::new(view.sessions(), id, abandoned_at));
    }
}

impl Accepted {
    /// The Session Expiry Interval of its CONNECT.
    pub(super) fn asked_expiry_s(&self) -> u32 {
        self.connect.properties.number(id::SESSION_EXPIRY).unwrap_or(0)
    }

    /// The CONNACK that accepts the client.
    pub(super) fn answer(&self, receive_maximum: u32) -> ServerPacket {
        let numbers = limits_of(&self.connect, self.timeout_ms, self.keep_alive_s, receive_maximum);
        let assigned = self.assigned_id.clone().map(PropertyValue::Text);
        let assigned = assigned.map(|text| (id::ASSIGNED_CLIENT_ID, text));
        let properties = Properties(numbers.chain(assigned).collect());
        let is_present = self.resumed_at.is_some() && !self.format.dialect.is_legacy;
        ServerPacket::Connected { is_present, properties }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receive_maximum_is_never_negative_as_a_signed_number() {
        let announced = [1, 32_767, 32_768, 65_534, 65_535].map(announced_receive_maximum);
        assert_eq!(announced, [Some(1), Some(32_767), Some(32_767), Some(32_767), None]);
    }
}
