//! The packets that a server sends.

use bytes::{BufMut, BytesMut};

use super::properties::{Properties, PropertyValue, id};
use super::reader::{put_data, put_variable, variable_bytes};
use super::{Acknowledgement, Qos, Reason, Step, Version};

/// Every packet but PUBLISH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ServerPacket {
    /// CONNACK that accepts a client.
    Connected {
        is_present: bool,
        properties: Properties,
    },
    /// CONNACK that does not.
    Refused(Reason),
    Acknowledgement(Acknowledgement),
    /// SUBACK; a granted QoS is the number of its reason.
    Subscribed {
        packet_id: u16,
        reasons: Vec<Reason>,
    },
    /// UNSUBACK
    Unsubscribed {
        packet_id: u16,
        reasons: Vec<Reason>,
    },
    /// PINGRESP
    Pong,
    /// Version 3.1.1 has none from the server.
    Disconnect(Reason),
    /// DISCONNECT with a Server Reference; CONNACK for a client that has not been accepted.
    UseAnother {
        server: String,
        is_accepted: bool,
    },
}

impl ServerPacket {
    /// Appends it, unless it has more than `bytes_max` \[MQTT-3.1.2-24\]. `explanation` is its Reason String if that fits.
    pub(crate) fn put(
        &self,
        buffer: &mut BytesMut,
        version: Version,
        explanation: &str,
        bytes_max: usize,
    ) {
        let mut body = BytesMut::new();
        let first = match version {
            Version::Three => self.body_of_three(&mut body),
            Version::Five => Some(self.body_of_five(&mut body, explanation)),
        };
        let Some(first) = first else { return };
        if packet_bytes(body.len()) > bytes_max {
            if !explanation.is_empty() {
                self.put(buffer, version, "", bytes_max);
            } else if let Self::UseAnother { is_accepted, .. } = self {
                let plain = if *is_accepted { Self::Disconnect } else { Self::Refused };
                plain(Reason::USE_ANOTHER_SERVER).put(buffer, version, "", bytes_max);
            }
            return;
        }
        buffer.put_u8(first);
        put_variable(buffer, body.len());
        buffer.put_slice(&body);
    }

    fn first_byte(&self) -> u8 {
        match self {
            Self::Connected { .. }
            | Self::Refused(_)
            | Self::UseAnother { is_accepted: false, .. } => 0x20,
            Self::Acknowledgement(Acknowledgement { step: Step::Released, .. }) => 0x62,
            Self::Acknowledgement(Acknowledgement { step, .. }) => (*step as u8) << 4,
            Self::Subscribed { .. } => 0x90,
            Self::Unsubscribed { .. } => 0xb0,
            Self::Pong => 0xd0,
            Self::Disconnect(_) | Self::UseAnother { .. } => 0xe0,
        }
    }

    fn body_of_three(&self, body: &mut BytesMut) -> Option<u8> {
        match self {
            Self::Connected { is_present, .. } => body.put_slice(&[(*is_present).into(), 0]),
            Self::Refused(reason) => body.put_slice(&[0, return_code(*reason)]),
            Self::Acknowledgement(Acknowledgement { packet_id, .. })
            | Self::Unsubscribed { packet_id, .. } => body.put_u16(*packet_id),
            Self::Subscribed { packet_id, reasons } => {
                body.put_u16(*packet_id);
                body.extend(reasons.iter().map(|reason| reason.0.min(Reason::UNSPECIFIED.0)));
            }
            Self::Pong => {}
            Self::UseAnother { is_accepted: false, .. } => {
                body.put_slice(&[0, return_code(Reason::UNAVAILABLE)])
            }
            Self::Disconnect(_) | Self::UseAnother { .. } => return None,
        }
        Some(self.first_byte())
    }

    fn body_of_five(&self, body: &mut BytesMut, explanation: &str) -> u8 {
        let mut properties = match self {
            Self::Connected { properties, .. } => properties.clone(),
            _ => Properties::default(),
        };
        if !explanation.is_empty() {
            properties.0.push((id::REASON_STRING, PropertyValue::Text(explanation.to_owned())));
        }
        match self {
            Self::Connected { is_present, .. } => {
                body.put_slice(&[(*is_present).into(), 0]);
                properties.put(body);
            }
            Self::Refused(reason) => {
                body.put_slice(&[0, reason.0]);
                properties.put(body);
            }
            Self::Acknowledgement(Acknowledgement { packet_id, reason, .. }) => {
                body.put_u16(*packet_id);
                if *reason != Reason::SUCCESS {
                    body.put_u8(reason.0);
                    properties.put(body);
                }
            }
            Self::Subscribed { packet_id, reasons } | Self::Unsubscribed { packet_id, reasons } => {
                body.put_u16(*packet_id);
                properties.put(body);
                body.extend(reasons.iter().map(|reason| reason.0));
            }
            Self::Pong => {}
            Self::UseAnother { server, is_accepted } => {
                if !is_accepted {
                    body.put_u8(0);
                }
                body.put_u8(Reason::USE_ANOTHER_SERVER.0);
                properties.0.push((id::SERVER_REFERENCE, PropertyValue::Text(server.clone())));
                properties.put(body);
            }
            Self::Disconnect(reason) => {
                body.put_u8(reason.0);
                properties.put(body);
            }
        }
        self.first_byte()
    }
}

/// The code of a CONNACK of version 3.1.1.
fn return_code(reason: Reason) -> u8 {
    match reason {
        Reason::UNSUPPORTED_VERSION => 1,
        Reason::INVALID_CLIENT_ID => 2,
        Reason::BAD_CREDENTIALS => 4,
        Reason::NOT_AUTHORIZED => 5,
        _ => 3,
    }
}

fn packet_bytes(body: usize) -> usize {
    1 + variable_bytes(body) + body
}

/// A message for a client.
#[derive(Debug)]
pub(crate) struct OutgoingPublish<'a> {
    pub(crate) name: &'a str,
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
    /// Not written with QoS 0.
    pub(crate) packet_id: u16,
    /// The flag DUP.
    pub(crate) is_repeated: bool,
    /// Those that all clients get, encoded, and those of this one; `None` in version 3.1.1.
    pub(crate) properties: Option<(&'a [u8], Properties)>,
    pub(crate) payload: &'a [u8],
}

impl OutgoingPublish<'_> {
    /// Appends all but its payload; false, and nothing is appended, if it has more than `bytes_max`.
    pub(crate) fn put_head(&self, buffer: &mut BytesMut, bytes_max: usize) -> bool {
        let has_id = self.qos != Qos::AtMostOnce;
        let content = self.properties.as_ref().map(|(all, own)| all.len() + own.content_bytes());
        let properties = content.map_or(0, |bytes| variable_bytes(bytes) + bytes);
        let body = 2 + self.name.len() + 2 * usize::from(has_id) + properties + self.payload.len();
        if packet_bytes(body) > bytes_max {
            return false;
        }
        // A small packet takes one allocation, and a large payload is not copied here.
        buffer.reserve(packet_bytes(body).min(1_024));
        buffer.put_u8(
            0x30 | (u8::from(self.is_repeated) << 3)
                | ((self.qos as u8) << 1)
                | u8::from(self.retain),
        );
        put_variable(buffer, body);
        put_data(buffer, self.name.as_bytes());
        if has_id {
            buffer.put_u16(self.packet_id);
        }
        if let Some(((all, own), bytes)) = self.properties.as_ref().zip(content) {
            put_variable(buffer, bytes);
            buffer.put_slice(all);
            own.put_content(buffer);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_is_left_out_if_the_packet_would_be_too_large() {
        let written = |version, bytes_max| {
            let mut buffer = BytesMut::new();
            let packet = ServerPacket::Refused(Reason::NOT_AUTHORIZED);
            packet.put(&mut buffer, version, "no", bytes_max);
            buffer.to_vec()
        };
        assert_eq!(written(Version::Five, 10), b"\x20\x08\0\x87\x05\x1f\0\x02no");
        assert_eq!(written(Version::Five, 9), b"\x20\x03\0\x87\0");
        assert_eq!(written(Version::Three, 10), b"\x20\x02\0\x05");
    }
}
