//! The properties of version 5, by a table of their forms and of the packets in which a client may send them.

use bytes::{BufMut, Bytes, BytesMut};

use super::reader::{Reader, put_data, put_variable, variable_bytes};
use super::{Reason, Violation};

/// User properties of one packet.
const USER_PROPERTIES_MAX: usize = 64;

/// Identifiers of properties.
pub(crate) mod id {
    pub(crate) const PAYLOAD_FORMAT: u8 = 0x01;
    pub(crate) const MESSAGE_EXPIRY: u8 = 0x02;
    pub(crate) const CONTENT_TYPE: u8 = 0x03;
    pub(crate) const RESPONSE_TOPIC: u8 = 0x08;
    pub(crate) const CORRELATION_DATA: u8 = 0x09;
    pub(crate) const SUBSCRIPTION_ID: u8 = 0x0b;
    pub(crate) const SESSION_EXPIRY: u8 = 0x11;
    pub(crate) const ASSIGNED_CLIENT_ID: u8 = 0x12;
    pub(crate) const SERVER_KEEP_ALIVE: u8 = 0x13;
    pub(crate) const AUTHENTICATION_METHOD: u8 = 0x15;
    pub(crate) const AUTHENTICATION_DATA: u8 = 0x16;
    pub(crate) const REQUEST_PROBLEM_INFORMATION: u8 = 0x17;
    pub(crate) const WILL_DELAY: u8 = 0x18;
    pub(crate) const REQUEST_RESPONSE_INFORMATION: u8 = 0x19;
    pub(crate) const SERVER_REFERENCE: u8 = 0x1c;
    pub(crate) const REASON_STRING: u8 = 0x1f;
    pub(crate) const RECEIVE_MAXIMUM: u8 = 0x21;
    pub(crate) const TOPIC_ALIAS_MAXIMUM: u8 = 0x22;
    pub(crate) const TOPIC_ALIAS: u8 = 0x23;
    pub(crate) const USER_PROPERTY: u8 = 0x26;
    pub(crate) const MAXIMUM_PACKET_SIZE: u8 = 0x27;
}

/// Where a client sends properties, as bits.
pub(super) mod place {
    pub(crate) const CONNECT: u8 = 1;
    pub(crate) const WILL: u8 = 1 << 1;
    pub(crate) const PUBLISH: u8 = 1 << 2;
    pub(crate) const ACKNOWLEDGEMENT: u8 = 1 << 3;
    pub(crate) const SUBSCRIBE: u8 = 1 << 4;
    pub(crate) const UNSUBSCRIBE: u8 = 1 << 5;
    pub(crate) const DISCONNECT: u8 = 1 << 6;
    pub(super) const MESSAGE: u8 = WILL | PUBLISH;
    pub(super) const NONE: u8 = 0;
    pub(super) const ALL: u8 = u8::MAX;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// One byte, 0 or 1.
    Flag,
    TwoBytes,
    FourBytes,
    Variable,
    Text,
    Data,
    Pair,
}

/// Identifier, form, and places.
const TABLE: [(u8, Form, u8); 21] = [
    (id::PAYLOAD_FORMAT, Form::Flag, place::MESSAGE),
    (id::MESSAGE_EXPIRY, Form::FourBytes, place::MESSAGE),
    (id::CONTENT_TYPE, Form::Text, place::MESSAGE),
    (id::RESPONSE_TOPIC, Form::Text, place::MESSAGE),
    (id::CORRELATION_DATA, Form::Data, place::MESSAGE),
    (id::SUBSCRIPTION_ID, Form::Variable, place::SUBSCRIBE),
    (id::SESSION_EXPIRY, Form::FourBytes, place::CONNECT | place::DISCONNECT),
    (id::ASSIGNED_CLIENT_ID, Form::Text, place::NONE),
    (id::SERVER_KEEP_ALIVE, Form::TwoBytes, place::NONE),
    (id::AUTHENTICATION_METHOD, Form::Text, place::CONNECT),
    (id::AUTHENTICATION_DATA, Form::Data, place::CONNECT),
    (id::REQUEST_PROBLEM_INFORMATION, Form::Flag, place::CONNECT),
    (id::WILL_DELAY, Form::FourBytes, place::WILL),
    (id::REQUEST_RESPONSE_INFORMATION, Form::Flag, place::CONNECT),
    (id::SERVER_REFERENCE, Form::Text, place::DISCONNECT),
    (id::REASON_STRING, Form::Text, place::ACKNOWLEDGEMENT | place::DISCONNECT),
    (id::RECEIVE_MAXIMUM, Form::TwoBytes, place::CONNECT),
    (id::TOPIC_ALIAS_MAXIMUM, Form::TwoBytes, place::CONNECT),
    (id::TOPIC_ALIAS, Form::TwoBytes, place::PUBLISH),
    (id::USER_PROPERTY, Form::Pair, place::ALL),
    (id::MAXIMUM_PACKET_SIZE, Form::FourBytes, place::CONNECT),
];

/// Numbers that may not be 0. An alias of 0 has a separate reason code.
const POSITIVE: [u8; 3] = [id::SUBSCRIPTION_ID, id::RECEIVE_MAXIMUM, id::MAXIMUM_PACKET_SIZE];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PropertyValue {
    Number(u32),
    Text(String),
    Data(Bytes),
    Pair(String, String),
}

/// An identifier and its value.
pub(crate) type Property = (u8, PropertyValue);

/// The properties of one packet, in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Properties(pub(crate) Vec<Property>);

fn row_of(property: u8) -> Option<(Form, u8)> {
    TABLE.iter().find(|(known, ..)| *known == property).map(|(_, form, places)| (*form, *places))
}

impl Properties {
    /// Reads their length and them.
    pub(super) fn read(packet: &mut Reader, place: u8) -> Result<Self, Violation> {
        let bytes = packet.variable()?;
        let mut reader = Reader(packet.take(bytes as usize)?);
        let (mut properties, mut pairs) = (Self::default(), 0);
        while !reader.is_empty() {
            let property = reader.byte()?;
            let Some((form, _)) = row_of(property).filter(|(_, places)| places & place != 0) else {
                return Err(Violation::malformed("a property is not allowed in this packet type"));
            };
            pairs += usize::from(form == Form::Pair);
            if pairs > USER_PROPERTIES_MAX {
                let text = "a packet has more than 64 user properties";
                return Err(Violation::new(Reason::QUOTA_EXCEEDED, text));
            }
            let value = read_value(&mut reader, form)?;
            let is_legal = match value {
                PropertyValue::Number(0) => !POSITIVE.contains(&property),
                PropertyValue::Number(number) => form != Form::Flag || number == 1,
                _ => true,
            };
            if !is_legal || form != Form::Pair && properties.get(property).is_some() {
                let text = "a property appears twice, or has an invalid value";
                return Err(Violation::of_protocol(text));
            }
            properties.0.push((property, value));
        }
        Ok(properties)
    }

    pub(crate) fn get(&self, property: u8) -> Option<&PropertyValue> {
        self.0.iter().find(|(known, _)| *known == property).map(|(_, value)| value)
    }

    pub(crate) fn number(&self, property: u8) -> Option<u32> {
        match self.get(property)? {
            PropertyValue::Number(number) => Some(*number),
            _ => None,
        }
    }

    pub(crate) fn text(&self, property: u8) -> Option<&str> {
        match self.get(property)? {
            PropertyValue::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Bytes that [`put_content`](Self::put_content) writes.
    pub(super) fn content_bytes(&self) -> usize {
        let bytes = |(property, value): &Property| match (value, row_of(*property)) {
            (PropertyValue::Number(_), Some((Form::Flag, _))) => 1,
            (PropertyValue::Number(_), Some((Form::TwoBytes, _))) => 2,
            (PropertyValue::Number(number), Some((Form::Variable, _))) => {
                variable_bytes(*number as usize)
            }
            (PropertyValue::Number(_), _) => 4,
            (PropertyValue::Text(text), _) => 2 + text.len(),
            (PropertyValue::Data(data), _) => 2 + data.len(),
            (PropertyValue::Pair(name, text), _) => 4 + name.len() + text.len(),
        };
        self.0.iter().map(|property| 1 + bytes(property)).sum()
    }

    /// Writes their length and them.
    pub(super) fn put(&self, buffer: &mut BytesMut) {
        put_variable(buffer, self.content_bytes());
        self.put_content(buffer);
    }

    /// Writes them without their length.
    pub(crate) fn put_content(&self, buffer: &mut BytesMut) {
        for (property, value) in &self.0 {
            buffer.put_u8(*property);
            match value {
                PropertyValue::Number(number) => match row_of(*property) {
                    Some((Form::Flag, _)) => buffer.put_u8(*number as u8),
                    Some((Form::TwoBytes, _)) => buffer.put_u16(*number as u16),
                    Some((Form::Variable, _)) => put_variable(buffer, *number as usize),
                    _ => buffer.put_u32(*number),
                },
                PropertyValue::Text(text) => put_data(buffer, text.as_bytes()),
                PropertyValue::Data(data) => put_data(buffer, data),
                PropertyValue::Pair(name, text) => {
                    put_data(buffer, name.as_bytes());
                    put_data(buffer, text.as_bytes());
                }
            }
        }
    }
}

fn read_value(reader: &mut Reader, form: Form) -> Result<PropertyValue, Violation> {
    Ok(match form {
        Form::Flag => PropertyValue::Number(reader.byte()?.into()),
        Form::TwoBytes => PropertyValue::Number(reader.two_bytes()?.into()),
        Form::FourBytes => PropertyValue::Number(reader.four_bytes()?),
        Form::Variable => PropertyValue::Number(reader.variable()?),
        Form::Text => PropertyValue::Text(reader.text()?),
        Form::Data => PropertyValue::Data(reader.data()?),
        Form::Pair => PropertyValue::Pair(reader.text()?, reader.text()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_back(properties: Vec<Property>, place: u8) -> Result<(), Reason> {
        let (properties, mut bytes) = (Properties(properties), BytesMut::new());
        properties.put(&mut bytes);
        let content = properties.content_bytes();
        assert_eq!(bytes.len(), variable_bytes(content) + content);
        let read = Properties::read(&mut Reader(bytes.freeze()), place);
        assert_eq!(read.map_err(|violation| violation.reason)?, properties);
        Ok(())
    }

    #[test]
    fn every_property_is_read_where_it_belongs_and_nowhere_else() {
        for (property, form, places) in TABLE {
            let value = match form {
                Form::Text => PropertyValue::Text("ü".to_owned()),
                Form::Data => PropertyValue::Data(Bytes::from_static(b"\0\xff")),
                Form::Pair => PropertyValue::Pair("a".to_owned(), String::new()),
                Form::Flag => PropertyValue::Number(1),
                Form::TwoBytes | Form::FourBytes | Form::Variable => PropertyValue::Number(300),
            };
            for place in (0..7).map(|bit| 1 << bit) {
                let expected = if places & place == 0 { Err(Reason::MALFORMED) } else { Ok(()) };
                assert_eq!(read_back(vec![(property, value.clone())], place), expected);
            }
        }
    }

    #[test]
    fn only_user_properties_repeat_and_they_are_limited() {
        let pair = (id::USER_PROPERTY, PropertyValue::Pair("a".to_owned(), "b".to_owned()));
        let number = |property, number| (property, PropertyValue::Number(number));
        for (properties, expected) in [
            (vec![pair.clone(); USER_PROPERTIES_MAX], Ok(())),
            (vec![pair; USER_PROPERTIES_MAX + 1], Err(Reason::QUOTA_EXCEEDED)),
            (vec![number(id::SESSION_EXPIRY, 1); 2], Err(Reason::PROTOCOL_ERROR)),
            (vec![number(id::RECEIVE_MAXIMUM, 0)], Err(Reason::PROTOCOL_ERROR)),
            (vec![number(id::REQUEST_PROBLEM_INFORMATION, 2)], Err(Reason::PROTOCOL_ERROR)),
        ] {
            assert_eq!(read_back(properties, place::CONNECT), expected);
        }
    }
}
