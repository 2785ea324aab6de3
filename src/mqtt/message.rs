//! Messages as values: a payload is the value, and its properties are headers.
//!
//! | property | header |
//! |---|---|
//! | QoS 0 or 1 | `mqtt-qos`; without it a value has the QoS of each subscription |
//! | Content Type | `content-type` |
//! | Payload Format Indicator | `mqtt-payload-format` |
//! | Message Expiry Interval | `mqtt-expires`: the end, in milliseconds since 1970. Of a will until it is published, `mqtt-expiry`: the seconds |
//! | Response Topic | `mqtt-response-topic` |
//! | Correlation Data | `mqtt-correlation-data`, in base64 |
//! | User Property | itself; all of them as JSON in `mqtt-user-properties` if a name is empty, repeated or one of these |
//!
//! `mqtt-sender` names the session of the publisher, if that has a matching subscription with No Local, and of a
//! will whose session outlasts its connection.
//! [`quorate_domain::topic::message`] has the headers on which the state machine acts.

use std::borrow::Cow;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use bytes::Bytes;

use super::codec::{Properties, Property, PropertyValue, Publish, Qos, id};
use quorate_domain::id::SessionId;
use quorate_domain::topic::headers::{Headers, HeadersError};
use quorate_domain::topic::message::{EMPTY, EXPIRES, EXPIRY, unwrapped};
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::value::{self, TypedValue};

const OWN: &str = "mqtt-";
const QOS: &str = "mqtt-qos";
const CONTENT_TYPE: &str = "content-type";
const PAYLOAD_FORMAT: &str = "mqtt-payload-format";
const SENDER: &str = "mqtt-sender";
const RESPONSE_TOPIC: &str = "mqtt-response-topic";
const CORRELATION_DATA: &str = "mqtt-correlation-data";
const USER_PROPERTIES: &str = "mqtt-user-properties";

/// Whether a message deletes the retained one.
pub(super) fn clears(message: &Publish) -> bool {
    message.retain && message.payload.is_empty()
}

/// The type of the topic that a message adds.
pub(super) fn type_for(message: &Publish) -> TopicType {
    let content_type = message.properties.text(id::CONTENT_TYPE).unwrap_or_default();
    let is_text = content_type.starts_with("text/")
        || message.properties.number(id::PAYLOAD_FORMAT) == Some(1);
    let is = |topic_type| value::check(topic_type, Some(&message.payload)).is_ok();
    if content_type.starts_with("application/json") && is(TopicType::Json) {
        TopicType::Json
    } else if is_text && is(TopicType::String) {
        TopicType::String
    } else {
        TopicType::Binary
    }
}

/// A payload as a value of a type; numbers are decimal texts. `None`: it is not one.
pub(super) fn value_of(value_type: TopicType, payload: &Bytes) -> Option<TypedValue> {
    let bytes = match value_type {
        TopicType::Int64 | TopicType::Double if payload.is_empty() => None,
        TopicType::Int64 | TopicType::Double => {
            Some(value::from_text(value_type, std::str::from_utf8(payload).ok()?.trim()).ok()?)
        }
        TopicType::Json if payload.is_empty() => Some(Bytes::from_static(b"null")),
        TopicType::Binary | TopicType::String | TopicType::Json => {
            value::check(value_type, Some(payload)).ok()?;
            Some(payload.clone())
        }
    };
    Some(TypedValue { value_type, bytes })
}

/// The payload of a value.
pub(super) fn payload_of<'a>(
    topic_type: TopicType,
    value: Option<&'a [u8]>,
    headers: &Headers,
) -> Cow<'a, [u8]> {
    match (topic_type, value) {
        (_, None) => Cow::Borrowed(&[]),
        (TopicType::Int64 | TopicType::Double, _) => {
            Cow::Owned(value::to_text(topic_type, value).into_bytes())
        }
        (_, Some(bytes)) => {
            unwrapped(topic_type, bytes, headers).map_or(Cow::Borrowed(bytes), Cow::Owned)
        }
    }
}

/// The headers of a message to a topic of this type, at this time of the wall clock; that of a will is not known.
pub(super) fn headers_of(
    message: &Publish,
    topic_type: TopicType,
    now_ms: Option<u64>,
    sender: Option<SessionId>,
) -> Result<Headers, HeadersError> {
    let (mut headers, mut pairs): (Vec<(&str, Cow<'_, str>)>, Vec<_>) = (Vec::new(), Vec::new());
    match message.qos {
        Qos::AtMostOnce => headers.push((QOS, "0".into())),
        Qos::AtLeastOnce => headers.push((QOS, "1".into())),
        Qos::ExactlyOnce => {}
    }
    headers.extend(sender.map(|session| (SENDER, session.to_string().into())));
    if topic_type == TopicType::Json && message.payload.is_empty() {
        headers.push((EMPTY, "1".into()));
    }
    for (property, value) in &message.properties.0 {
        headers.push(match (*property, value) {
            (id::CONTENT_TYPE, PropertyValue::Text(text)) => (CONTENT_TYPE, text.into()),
            (id::RESPONSE_TOPIC, PropertyValue::Text(text)) => (RESPONSE_TOPIC, text.into()),
            (id::PAYLOAD_FORMAT, PropertyValue::Number(format)) => {
                (PAYLOAD_FORMAT, format.to_string().into())
            }
            (id::MESSAGE_EXPIRY, PropertyValue::Number(seconds)) => match now_ms {
                Some(now_ms) => {
                    (EXPIRES, (now_ms + u64::from(*seconds) * 1_000).to_string().into())
                }
                None => (EXPIRY, seconds.to_string().into()),
            },
            (_, PropertyValue::Data(data)) => (CORRELATION_DATA, BASE64.encode(data).into()),
            (_, PropertyValue::Pair(name, text)) => {
                pairs.push((name.as_str(), text.as_str()));
                continue;
            }
            _ => continue,
        });
    }
    let is_plain = |(place, (name, _)): (usize, &(&str, &str))| {
        let is_repeated = pairs.iter().take(place).any(|(earlier, _)| earlier == name);
        !(name.is_empty() || name.starts_with(OWN) || *name == CONTENT_TYPE || is_repeated)
    };
    if pairs.iter().enumerate().all(is_plain) {
        headers.extend(pairs.iter().map(|(name, text)| (*name, Cow::Borrowed(*text))));
    } else {
        headers.push((USER_PROPERTIES, serde_json::json!(pairs).to_string().into()));
    }
    Headers::new(headers)
}

/// What the headers of a value say to a subscriber.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Envelope {
    /// That of the publisher.
    pub(super) qos: Qos,
    /// When it expires, in milliseconds since 1970.
    pub(super) expires_ms: Option<u64>,
    pub(super) sender: Option<SessionId>,
    /// Without what is left until it expires.
    pub(super) properties: Properties,
}

impl Envelope {
    /// Headers that other clients wrote may hold anything: what MQTT forbids is left out.
    pub(super) fn of(headers: &Headers) -> Self {
        let (mut qos, mut properties) = (Qos::ExactlyOnce, Vec::<Property>::new());
        let (mut expires_ms, mut sender) = (None, None);
        let pair = |(name, text): (String, String)| {
            let is_legal = !name.contains('\0') && !text.contains('\0');
            is_legal.then_some((id::USER_PROPERTY, PropertyValue::Pair(name, text)))
        };
        for (name, text) in headers.iter().filter(|(_, text)| !text.contains('\0')) {
            let as_text = |property| Some((property, PropertyValue::Text(text.to_owned())));
            let property = match name {
                QOS => {
                    qos = text.parse().ok().and_then(Qos::of).unwrap_or(qos);
                    None
                }
                CONTENT_TYPE => as_text(id::CONTENT_TYPE),
                RESPONSE_TOPIC if !text.contains(['+', '#']) => as_text(id::RESPONSE_TOPIC),
                PAYLOAD_FORMAT => {
                    Some((id::PAYLOAD_FORMAT, PropertyValue::Number((text == "1").into())))
                }
                CORRELATION_DATA => (BASE64.decode(text).ok())
                    .map(|data| (id::CORRELATION_DATA, PropertyValue::Data(data.into()))),
                EXPIRES => {
                    expires_ms = text.parse().ok();
                    None
                }
                EXPIRY if headers.get(EXPIRES).is_none() => {
                    text.parse().ok().map(|time| (id::MESSAGE_EXPIRY, PropertyValue::Number(time)))
                }
                SENDER => {
                    sender = text.parse().ok();
                    None
                }
                USER_PROPERTIES => {
                    let pairs: Vec<_> = serde_json::from_str(text).unwrap_or_default();
                    properties.extend(pairs.into_iter().filter_map(pair));
                    None
                }
                _ if name.starts_with(OWN) => None,
                _ => pair((name.to_owned(), text.to_owned())),
            };
            properties.extend(property);
        }
        Self { qos, expires_ms, sender, properties: Properties(properties) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(properties: Vec<Property>, payload: &'static str) -> Publish {
        let (name, properties, payload) = ("a".to_owned(), Properties(properties), payload.into());
        Publish { name, qos: Qos::AtLeastOnce, retain: false, packet_id: 1, properties, payload }
    }

    fn user(name: &str, text: &str) -> Property {
        (id::USER_PROPERTY, PropertyValue::Pair(name.to_owned(), text.to_owned()))
    }

    #[test]
    fn properties_reach_the_subscriber_as_they_were_published() {
        let fixed = vec![
            (id::PAYLOAD_FORMAT, PropertyValue::Number(1)),
            (id::MESSAGE_EXPIRY, PropertyValue::Number(60)),
            (id::CONTENT_TYPE, PropertyValue::Text("text/plain".to_owned())),
            (id::RESPONSE_TOPIC, PropertyValue::Text("b".to_owned())),
            (id::CORRELATION_DATA, PropertyValue::Data(Bytes::from_static(b"\0\xff"))),
        ];
        for second in ["a", "z", "", QOS, CONTENT_TYPE] {
            let pairs = vec![user("z", "1"), user(second, "2")];
            let message = message([fixed.clone(), pairs].concat(), "");
            let headers = headers_of(&message, TopicType::Binary, None, None).unwrap();
            assert_eq!(headers.get("z").is_some(), second == "a");
            assert_eq!(Envelope::of(&headers).properties, message.properties);
            let sender = Some(SessionId(7));
            let headers = headers_of(&message, TopicType::Binary, Some(5_000), sender).unwrap();
            let mut properties = message.properties;
            properties.0.remove(1);
            let (qos, expires_ms) = (Qos::AtLeastOnce, Some(65_000));
            assert_eq!(Envelope::of(&headers), Envelope { qos, expires_ms, sender, properties });
        }
    }

    #[test]
    fn payloads_are_values_of_the_type_of_their_topic() {
        for (topic_type, legal, illegal) in [
            (TopicType::Int64, "-12", "1.5"),
            (TopicType::Double, "1.5", "x"),
            (TopicType::Json, "null", "{"),
        ] {
            for payload in [legal, ""] {
                let message = message(Vec::new(), payload);
                let value = value_of(topic_type, &message.payload).unwrap().bytes;
                let headers = headers_of(&message, topic_type, None, None).unwrap();
                assert_eq!(payload_of(topic_type, value.as_deref(), &headers), payload.as_bytes());
            }
            assert_eq!(value_of(topic_type, &illegal.into()), None);
        }
        let json = vec![(id::CONTENT_TYPE, PropertyValue::Text("application/json".to_owned()))];
        let text = vec![(id::PAYLOAD_FORMAT, PropertyValue::Number(1))];
        let messages = [message(json.clone(), "{}"), message(json, "{"), message(text, "{")];
        let types = messages.map(|message| type_for(&message));
        assert_eq!(types, [TopicType::Json, TopicType::Binary, TopicType::String]);
    }
}
