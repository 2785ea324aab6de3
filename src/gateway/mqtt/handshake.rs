//! From a new connection to an open session: CONNECT, and the CONNACK that refuses it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::codec::{
    ClientPacket, Connect, Properties, PropertyValue, Reason, ServerPacket, Version, Violation, id,
    version_of,
};
use super::incoming::{ALIASES_MAX, RECEIVE_MAXIMUM};
use super::outgoing::record::RECORDS;
use super::reasons;
use super::socket::Socket;
use crate::domain::limits::{CLIENT_ID_BYTES_MAX, WILL_BYTES_MAX};
use crate::domain::session::delivery_settings::CONFLATION;
use crate::domain::session::profile::CLIENT_ID;
use crate::gateway::context::{GatewayContext, HEARTBEAT_MAX};
use crate::gateway::session::open::{self, ClientAddress, Front, Opened};
use crate::gateway::session::refusal::OpenRefused;
use crate::protocol::frame::PAYLOAD_BYTES_MAX;
use crate::protocol::handshake::{Credentials, Hello};
use crate::protocol::{ErrorCode, VERSION};

/// The largest packet of a client that has a session.
pub(super) const PACKET_BYTES_MAX: usize = PAYLOAD_BYTES_MAX;
/// The largest CONNECT: a will, and as much again.
const CONNECT_BYTES_MAX: usize = 2 * WILL_BYTES_MAX;
/// Between two attempts to take over a client identifier, which changes its session once a second at most.
const TAKEOVER_PAUSE: Duration = Duration::from_millis(250);

/// A client whose session is open, and which has not been answered.
pub(super) struct Accepted {
    pub(super) version: Version,
    pub(super) connect: Box<Connect>,
    pub(super) opened: Opened,
}

/// Reads CONNECT and opens a session. The output of the socket has the CONNACK of a refusal, if there is one.
///
/// # Errors
/// [`OpenRefused`], by which the client's address may be penalized.
pub(super) async fn open(
    context: &Arc<GatewayContext>,
    socket: &mut Socket,
    client: &ClientAddress,
) -> Result<Accepted, OpenRefused> {
    let deadline = context.clock.now() + context.limits.handshake_timeout;
    let late = || OpenRefused::new(ErrorCode::HelloTimeout, "no CONNECT came in time");
    let broken = |violation: Violation| OpenRefused::new(ErrorCode::Malformed, violation.text);
    let (first, body) = loop {
        if let Some(packet) = socket.packet(CONNECT_BYTES_MAX).map_err(broken)? {
            break packet;
        }
        if socket.has_ended() {
            // As the check of a load balancer does.
            return Err(OpenRefused::new(ErrorCode::NotConnected, "the client has closed"));
        }
        tokio::time::timeout_at(deadline, socket.next(true)).await.map_err(|_| late())?;
    };
    let mut refuse = |version, reason, refusal: OpenRefused, bytes_max| {
        let packet = ServerPacket::Connected(reason, Properties::default());
        packet.put(&mut socket.output, version, &refusal.text, bytes_max);
        refusal
    };
    let Some(version) = version_of(first, &body).map_err(broken)? else {
        let refusal = OpenRefused::new(ErrorCode::Version, "the versions are 3.1.1 and 5");
        return Err(refuse(Version::Three, Reason::UNSUPPORTED_VERSION, refusal, usize::MAX));
    };
    let connect = match ClientPacket::decode(version, first, body) {
        Ok(ClientPacket::Connect(connect)) => connect,
        Err(violation) if version == Version::Five => {
            return Err(refuse(version, violation.reason, broken(violation), 0));
        }
        _ => return Err(OpenRefused::new(ErrorCode::Malformed, "CONNECT is malformed")),
    };
    let opened = match hello_of(version, &connect) {
        Ok(hello) => (open_session(context, client, &hello, deadline).await)
            .map_err(|refusal| (reasons::of_connect(refusal.code), refusal)),
        Err((reason, text)) => Err((reason, OpenRefused::new(ErrorCode::Version, text))),
    };
    match opened {
        Ok(opened) => Ok(Accepted { version, connect, opened }),
        Err((reason, refusal)) => Err(refuse(version, reason, refusal, packet_bytes_of(&connect))),
    }
}

/// The largest packet that a client takes.
pub(super) fn packet_bytes_of(connect: &Connect) -> usize {
    connect.properties.number(id::MAXIMUM_PACKET_SIZE).map_or(usize::MAX, |bytes| bytes as usize)
}

/// The hello of a session that ends with its connection, and to which no value is conflated.
fn hello_of(version: Version, connect: &Connect) -> Result<Hello, (Reason, &'static str)> {
    if connect.properties.get(id::AUTHENTICATION_METHOD).is_some() {
        return Err((Reason::BAD_AUTHENTICATION_METHOD, "use a user name and a password"));
    }
    let lacks_id = version == Version::Three && !connect.is_clean && connect.client_id.is_empty();
    if lacks_id || connect.client_id.len() > CLIENT_ID_BYTES_MAX {
        return Err((Reason::INVALID_CLIENT_ID, "a client identifier has 1 to 256 bytes"));
    }
    let password = connect.password.as_ref().map(|bytes| String::from_utf8(bytes.to_vec()));
    let password = password.transpose();
    let password = password.map_err(|_| (Reason::BAD_CREDENTIALS, "a password is UTF-8"))?;
    let credentials = match (connect.user.clone().filter(|user| !user.is_empty()), password) {
        (Some(principal), password) => {
            Credentials::Password { principal, password: password.unwrap_or_default() }
        }
        (None, Some(token)) if !token.is_empty() => Credentials::Token(token),
        (None, _) => Credentials::Anonymous,
    };
    let mut properties = BTreeMap::from([(CONFLATION.to_owned(), "off".to_owned())]);
    // Anonymous clients could end the sessions of others by it.
    if credentials != Credentials::Anonymous && !connect.client_id.is_empty() {
        properties.insert(CLIENT_ID.to_owned(), connect.client_id.clone());
    }
    Ok(Hello {
        version: VERSION,
        client: if version == Version::Five { "MQTT 5" } else { "MQTT 3.1.1" }.to_owned(),
        credentials,
        resume: None,
        reconnect_timeout_ms: Some(0),
        properties,
        beat_ms: HEARTBEAT_MAX.as_millis() as u32,
        from: None,
        features: None,
    })
}

async fn open_session(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    hello: &Hello,
    deadline: Instant,
) -> Result<Opened, OpenRefused> {
    let front = Front { encoding: RECORDS, message_bytes_max: PACKET_BYTES_MAX };
    loop {
        let permit = context.permits.handshakes.take(client.network).ok_or_else(|| {
            OpenRefused::new(ErrorCode::Overloaded, "too many sessions are being opened")
        })?;
        match open::open(context, client.clone(), hello, front, deadline).await {
            Err(OpenRefused { code: ErrorCode::ClientIdBusy, .. })
                if context.clock.now() + 2 * TAKEOVER_PAUSE < deadline => {}
            opened => return opened,
        }
        drop(permit);
        tokio::time::sleep(TAKEOVER_PAUSE).await;
    }
}

/// The properties of the CONNACK that accepts a client.
pub(super) fn accepted_properties(connect: &Connect, opened: &Opened) -> Properties {
    let numbers = [
        (id::RECEIVE_MAXIMUM, RECEIVE_MAXIMUM.into()),
        (id::TOPIC_ALIAS_MAXIMUM, ALIASES_MAX.into()),
        (id::MAXIMUM_PACKET_SIZE, PACKET_BYTES_MAX as u32),
        (id::SHARED_SUBSCRIPTIONS, 0),
    ];
    let asks_to_stay = connect.properties.number(id::SESSION_EXPIRY).is_some_and(|time| time > 0);
    let numbers = numbers.into_iter().chain(asks_to_stay.then_some((id::SESSION_EXPIRY, 0)));
    let mut properties: Vec<_> =
        numbers.map(|(property, number)| (property, PropertyValue::Number(number))).collect();
    if connect.client_id.is_empty() {
        let assigned = PropertyValue::Text(opened.session.id().to_string());
        properties.push((id::ASSIGNED_CLIENT_ID, assigned));
    }
    Properties(properties)
}
