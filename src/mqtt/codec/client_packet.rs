//! The packets that a client sends.

use bytes::{Buf, Bytes, BytesMut};

use super::properties::{Properties, id, place};
use super::reader::{Reader, variable_at};
use super::{Acknowledgement, Dialect, Qos, Reason, Step, Version, Violation};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClientPacket {
    Connect(Box<Connect>),
    Publish(Publish),
    Acknowledgement(Acknowledgement),
    Subscribe { packet_id: u16, filters: Vec<(String, FilterOptions)> },
    Unsubscribe { packet_id: u16, filters: Vec<String> },
    Ping,
    Disconnect { reason: Reason, properties: Properties },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Connect {
    pub(crate) dialect: Dialect,
    pub(crate) is_clean: bool,
    /// 0: the client promises no packets.
    pub(crate) keep_alive_s: u16,
    pub(crate) properties: Properties,
    pub(crate) client_id: String,
    pub(crate) will: Option<Publish>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Bytes>,
}

/// A message of a client, or its will.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Publish {
    /// Empty if the message has an alias in its place.
    pub(crate) name: String,
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
    /// 0 with QoS 0, and for a will.
    pub(crate) packet_id: u16,
    pub(crate) properties: Properties,
    pub(crate) payload: Bytes,
}

/// What a client wants of one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FilterOptions {
    /// The highest with which it receives messages.
    pub(crate) qos: Qos,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) retain_handling: RetainHandling,
    pub(crate) subscription_id: Option<u32>,
}

/// When a subscription begins with the retained messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetainHandling {
    Always,
    IfNew,
    Never,
}

/// Takes the next whole packet from a buffer: its first byte and its body. One of more than `bytes_max` is refused
/// before it has come.
pub(crate) fn take_packet(
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<(u8, Bytes)>, Violation> {
    let Some((first, rest)) = buffer.split_first() else { return Ok(None) };
    let Some((body, length)) = variable_at(rest)? else { return Ok(None) };
    let (first, head, body) = (*first, 1 + length, body as usize);
    if head + body > bytes_max {
        return Err(Violation::new(Reason::PACKET_TOO_LARGE, "a packet is too large"));
    }
    if buffer.len() < head + body {
        return Ok(None);
    }
    buffer.advance(head);
    Ok(Some((first, buffer.split_to(body).freeze())))
}

/// The length of the packet at the start of a buffer, once its head has arrived.
pub(crate) fn announced_bytes(buffer: &[u8]) -> Option<usize> {
    let (body, length) = variable_at(buffer.get(1..)?).ok()??;
    Some(1 + length + body as usize)
}

const CONNECT: u8 = 0x10;
/// The bit of the protocol level that a bridge sets.
const BRIDGE: u8 = 0x80;
/// The protocol level of version 3.1.
const LEGACY: u8 = 3;

/// Whether a first byte is that of CONNECT. Its flags count: a handshake of TLS begins with 0x16.
pub(crate) fn is_connect(first: u8) -> bool {
    first == CONNECT
}

/// The version that the first packet of a connection asks for; for an unknown version of MQTT the nearest one, as `Err`.
pub(crate) fn version_of(first: u8, body: &[u8]) -> Result<Result<Version, Version>, Violation> {
    match (first, body) {
        (CONNECT, [0, 4, b'M', b'Q', b'T', b'T', level, ..]) => Ok(match level & !BRIDGE {
            0..=3 => Err(Version::Three),
            4 => Ok(Version::Three),
            5 => Ok(Version::Five),
            6.. => Err(Version::Five),
        }),
        (CONNECT, [0, 6, b'M', b'Q', b'I', b's', b'd', b'p', level, ..]) => {
            Ok(if level & !BRIDGE == LEGACY { Ok(Version::Three) } else { Err(Version::Three) })
        }
        _ => Err(Violation::of_protocol("the first packet is not an MQTT CONNECT")),
    }
}

impl ClientPacket {
    pub(crate) fn decode(version: Version, first: u8, body: Bytes) -> Result<Self, Violation> {
        let mut body = Body { reader: Reader(body), version };
        let packet = match first {
            CONNECT => Self::Connect(Box::new(body.connect()?)),
            0x30..=0x3f => Self::Publish(body.publish(first)?),
            0x40 => body.acknowledgement(Step::Acknowledged)?,
            0x50 => body.acknowledgement(Step::Received)?,
            0x62 => body.acknowledgement(Step::Released)?,
            0x70 => body.acknowledgement(Step::Completed)?,
            0x82 => body.subscribe()?,
            0xa2 => body.unsubscribe()?,
            0xc0 => Self::Ping,
            0xe0 => {
                let (reason, properties) = body.reason(place::DISCONNECT)?;
                Self::Disconnect { reason, properties }
            }
            // No method of enhanced authentication is accepted.
            0xf0 => return Err(Violation::of_protocol("AUTH without an authentication method")),
            _ => {
                return Err(Violation::malformed(
                    "this packet type with these flags is not valid from a client",
                ));
            }
        };
        match body.reader.is_empty() {
            true => Ok(packet),
            false => Err(Violation::malformed("bytes follow the last field of a packet")),
        }
    }
}

struct Body {
    reader: Reader,
    version: Version,
}

impl Body {
    fn properties(&mut self, place: u8) -> Result<Properties, Violation> {
        match self.version {
            Version::Three => Ok(Properties::default()),
            Version::Five => Properties::read(&mut self.reader, place),
        }
    }

    /// A reason code and properties, each of which may be left out at the end.
    fn reason(&mut self, place: u8) -> Result<(Reason, Properties), Violation> {
        if self.version == Version::Three || self.reader.is_empty() {
            return Ok((Reason::SUCCESS, Properties::default()));
        }
        let reason = Reason(self.reader.byte()?);
        match self.reader.is_empty() {
            true => Ok((reason, Properties::default())),
            false => Ok((reason, self.properties(place)?)),
        }
    }

    fn connect(&mut self) -> Result<Connect, Violation> {
        let (_name, level) = (self.reader.data()?, self.reader.byte()?);
        let is_legacy = level & !BRIDGE == LEGACY;
        let is_bridge = level & BRIDGE != 0 && self.version == Version::Three;
        let flags = self.reader.byte()?;
        let has = |bit: u8| flags & (1 << bit) != 0;
        let (has_will, has_password, has_user) = (has(2), has(6), has(7));
        let lacks_user = self.version == Version::Three && has_password && !has_user;
        let has_unused = has(0) || !has_will && flags & 0b0011_1000 != 0;
        if lacks_user || has_unused && !is_legacy {
            return Err(Violation::malformed("the CONNECT flags are invalid"));
        }
        let keep_alive_s = self.reader.two_bytes()?;
        let properties = self.properties(place::CONNECT)?;
        let client_id = self.reader.text()?;
        let will = has_will.then(|| self.will(qos((flags >> 3) & 3)?, has(5))).transpose()?;
        // In version 3.1, the packet may end before the credentials that its flags announce.
        let has_user = has_user && !(is_legacy && self.reader.is_empty());
        let user = has_user.then(|| self.reader.text()).transpose()?;
        let has_password = has_password && !(is_legacy && self.reader.is_empty());
        let password = has_password.then(|| self.reader.data()).transpose()?;
        let dialect = Dialect { is_legacy, is_bridge };
        Ok(Connect {
            dialect,
            is_clean: has(1),
            keep_alive_s,
            properties,
            client_id,
            will,
            user,
            password,
        })
    }

    fn will(&mut self, qos: Qos, retain: bool) -> Result<Publish, Violation> {
        let properties = self.properties(place::WILL)?;
        let (name, payload) = (self.name()?, self.reader.data()?);
        Ok(Publish { name, qos, retain, packet_id: 0, properties, payload })
    }

    /// A topic name \[MQTT-3.3.2-2\].
    fn name(&mut self) -> Result<String, Violation> {
        let name = Some(self.reader.text()?).filter(|name| !name.contains(['+', '#']));
        name.ok_or(Violation::new(Reason::INVALID_NAME, "a topic name has a wildcard"))
    }

    fn publish(&mut self, first: u8) -> Result<Publish, Violation> {
        let (is_repeated, qos, retain) = (first & 8 != 0, qos((first >> 1) & 3)?, first & 1 != 0);
        if is_repeated && qos == Qos::AtMostOnce {
            return Err(Violation::malformed("a message with QoS 0 has the flag DUP"));
        }
        let name = self.name()?;
        let packet_id = if qos == Qos::AtMostOnce { 0 } else { self.reader.packet_id()? };
        let properties = self.properties(place::PUBLISH)?;
        if properties.text(id::RESPONSE_TOPIC).is_some_and(|name| name.contains(['+', '#'])) {
            return Err(Violation::of_protocol("a response topic has a wildcard"));
        }
        let payload = std::mem::take(&mut self.reader.0);
        Ok(Publish { name, qos, retain, packet_id, properties, payload })
    }

    fn acknowledgement(&mut self, step: Step) -> Result<ClientPacket, Violation> {
        let packet_id = self.reader.packet_id()?;
        let (reason, _) = self.reason(place::ACKNOWLEDGEMENT)?;
        Ok(ClientPacket::Acknowledgement(Acknowledgement { step, packet_id, reason }))
    }

    fn subscribe(&mut self) -> Result<ClientPacket, Violation> {
        let packet_id = self.reader.packet_id()?;
        let subscription_id = self.properties(place::SUBSCRIBE)?.number(id::SUBSCRIPTION_ID);
        let reserved = if self.version == Version::Three { 0b1111_1100 } else { 0b1100_0000 };
        let filters = self.filters(|reader| {
            let (filter, bits) = (reader.text()?, reader.byte()?);
            if bits & reserved != 0 {
                return Err(Violation::malformed("the options of a filter have reserved bits"));
            }
            let retain_handling = match bits >> 4 {
                0 => RetainHandling::Always,
                1 => RetainHandling::IfNew,
                2 => RetainHandling::Never,
                _ => return Err(Violation::of_protocol("a Retain Handling of 3")),
            };
            let (qos, no_local, retain_as_published) =
                (qos(bits & 3)?, bits & 4 != 0, bits & 8 != 0);
            let options = FilterOptions {
                qos,
                no_local,
                retain_as_published,
                retain_handling,
                subscription_id,
            };
            Ok((filter, options))
        })?;
        Ok(ClientPacket::Subscribe { packet_id, filters })
    }

    fn unsubscribe(&mut self) -> Result<ClientPacket, Violation> {
        let packet_id = self.reader.packet_id()?;
        self.properties(place::UNSUBSCRIBE)?;
        Ok(ClientPacket::Unsubscribe { packet_id, filters: self.filters(Reader::text)? })
    }

    /// The rest of the packet: at least one, and at most as many as a session may have.
    fn filters<T>(
        &mut self,
        read: impl Fn(&mut Reader) -> Result<T, Violation>,
    ) -> Result<Vec<T>, Violation> {
        let mut filters = Vec::new();
        while !self.reader.is_empty() {
            if filters.len() == quorate_domain::limits::SUBSCRIPTIONS_MAX {
                let text = "a packet has more than 65,536 filters";
                return Err(Violation::new(Reason::QUOTA_EXCEEDED, text));
            }
            filters.push(read(&mut self.reader)?);
        }
        match filters.is_empty() {
            true => Err(Violation::of_protocol("a packet has no filter")),
            false => Ok(filters),
        }
    }
}

fn qos(bits: u8) -> Result<Qos, Violation> {
    Qos::of(bits).ok_or(Violation::malformed("a QoS of 3"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decode(version: Version, bytes: &[u8]) -> Result<ClientPacket, Reason> {
        let mut buffer = BytesMut::from(bytes);
        let taken = take_packet(&mut buffer, 1_000).map_err(|violation| violation.reason)?;
        let (first, body) = taken.unwrap();
        ClientPacket::decode(version, first, body).map_err(|violation| violation.reason)
    }

    #[test]
    fn a_connect_has_its_fields_in_the_order_of_the_standard() {
        let bytes =
            b"\x10\x1e\0\x04MQTT\x05\xee\0\x3c\x03\x21\0\x0a\0\x01c\0\0\x01t\0\x01m\0\x01u\0\x01p";
        assert_eq!(version_of(bytes[0], &bytes[2..]), Ok(Ok(Version::Five)));
        let Ok(ClientPacket::Connect(connect)) = decode(Version::Five, bytes) else { panic!() };
        assert_eq!((connect.is_clean, connect.keep_alive_s, &*connect.client_id), (true, 60, "c"));
        assert_eq!(connect.properties.number(id::RECEIVE_MAXIMUM), Some(10));
        assert_eq!((connect.user.unwrap(), connect.password.unwrap()), ("u".into(), "p".into()));
        let Publish { name, qos, retain, payload, .. } = connect.will.unwrap();
        assert_eq!((&*name, qos, retain, &*payload), ("t", Qos::AtLeastOnce, true, &b"m"[..]));
    }

    #[test]
    fn the_protocol_name_and_level_give_the_version() {
        let (three, five) = (Version::Three, Version::Five);
        for (body, expected) in [
            (&b"\0\x06MQIsdp\x03"[..], Ok(three)),
            (b"\0\x06MQIsdp\x83", Ok(three)),
            (b"\0\x06MQIsdp\x04", Err(three)),
            (b"\0\x04MQTT\x03", Err(three)),
            (b"\0\x04MQTT\x84", Ok(three)),
            (b"\0\x04MQTT\x06", Err(five)),
        ] {
            assert_eq!(version_of(CONNECT, body), Ok(expected), "{body:x?}");
        }
    }

    #[test]
    fn a_connect_of_version_3_1_may_lack_its_credentials() {
        let bytes = b"\x10\x0f\0\x06MQIsdp\x83\xcb\0\0\0\x01c";
        let Ok(ClientPacket::Connect(connect)) = decode(Version::Three, bytes) else { panic!() };
        assert_eq!(connect.dialect, Dialect { is_legacy: true, is_bridge: true });
        assert_eq!((connect.user, connect.password), (None, None));
    }

    #[test]
    fn packets_against_the_standard_are_refused_with_its_reason() {
        for (bytes, reason) in [
            (&b"\x36\x06\0\x01a\0\x01\0"[..], Reason::MALFORMED),
            (b"\x38\x04\0\x01a\0", Reason::MALFORMED),
            (b"\x32\x06\0\x01a\0\0\0", Reason::PROTOCOL_ERROR),
            (b"\x30\x04\0\x01#\0", Reason::INVALID_NAME),
            (b"\x30\x06\0\x01a\x02\x0b\x01", Reason::MALFORMED),
            (b"\x60\x02\0\x01", Reason::MALFORMED),
            (b"\x82\x03\0\x01\0", Reason::PROTOCOL_ERROR),
            (b"\x82\x07\0\x01\0\0\x01a\x40", Reason::MALFORMED),
            (b"\x82\x07\0\x01\0\0\x01a\x30", Reason::PROTOCOL_ERROR),
            (b"\xc0\x01\0", Reason::MALFORMED),
            (b"\x20\x02\0\0", Reason::MALFORMED),
            (b"\x30\xff\xff\xff\x7f", Reason::PACKET_TOO_LARGE),
        ] {
            assert_eq!(decode(Version::Five, bytes), Err(reason), "{bytes:x?}");
        }
    }

    proptest! {
        /// Small bytes, so that most lengths are within the packet.
        #[test]
        fn no_bytes_cause_a_panic(first: u8, body in proptest::collection::vec(0..12_u8, 0..40)) {
            let length = body.len();
            let mut buffer = BytesMut::from(&[&[first, length as u8][..], &body].concat()[..]);
            let (first, body) = take_packet(&mut buffer, 100).unwrap().unwrap();
            prop_assert_eq!((body.len(), buffer.len()), (length, 0));
            for version in [Version::Three, Version::Five] {
                let _any = ClientPacket::decode(version, first, body.clone());
            }
        }
    }
}
