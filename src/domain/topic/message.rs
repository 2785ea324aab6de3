//! MQTT messages as values, as far as the state machine acts on their headers.
//!
//! A topic never changes its type, but a message may have any payload. A payload that is no value of the topic's type is
//! wrapped in one. MQTT subscribers receive the payload, and all other readers a value of the type that they expect.
//!
//! | topic | payload | value | header |
//! |---|---|---|---|
//! | `json` | empty | `null` | `mqtt-empty: 1` |
//! | `json` | UTF-8 | a JSON string | `mqtt-encoding: text` |
//! | `json` | other bytes | a JSON string of base64 | `mqtt-encoding: base64` |
//! | `string` | other bytes | base64 | `mqtt-encoding: base64` |

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::headers::Headers;
use super::record::Topic;
use super::specification::TopicType;
use super::value::{self, TypedValue};
use crate::limits::VALUE_BYTES_MAX;

/// When a message expires, in milliseconds since 1970.
pub const EXPIRES: &str = "mqtt-expires";
/// How many seconds after its publication a will expires.
pub const EXPIRY: &str = "mqtt-expiry";
/// Marks the `null` of a JSON topic that was an empty payload. The topic may have another type when it is published.
pub const EMPTY: &str = "mqtt-empty";
/// Marks a message whose topic stays when it expires, because its sender could not add the topic again.
pub const KEEPS_TOPIC: &str = "mqtt-keeps-topic";
/// Marks an empty message that would have removed its topic if no will had needed it.
pub(crate) const CLEARED: &str = "mqtt-cleared";
/// How a value wraps its payload.
const ENCODING: &str = "mqtt-encoding";

/// A payload that is no value of `topic_type`, wrapped in one, and its headers. `None` if it is a value of that type, if
/// either type is numeric, or if the value or the headers would be too large.
#[must_use]
pub fn wrapped(
    topic_type: TopicType,
    payload: &TypedValue,
    headers: &Headers,
) -> Option<(TypedValue, Headers)> {
    let bytes = payload.bytes.as_deref()?;
    if payload.value_type == topic_type
        || payload.value_type.is_number()
        || value::check(topic_type, Some(bytes)).is_ok()
    {
        return None;
    }
    let quoted = || {
        let text = serde_json::to_string(std::str::from_utf8(bytes).ok()?).ok()?;
        // Control characters take six bytes each.
        (text.len() <= VALUE_BYTES_MAX).then_some((text, ENCODING, "text"))
    };
    let (text, name, form) = match topic_type {
        TopicType::Json if bytes.is_empty() => ("null".to_owned(), EMPTY, "1"),
        TopicType::Json => quoted()
            .unwrap_or_else(|| (format!("\"{}\"", BASE64.encode(bytes)), ENCODING, "base64")),
        TopicType::String => (BASE64.encode(bytes), ENCODING, "base64"),
        TopicType::Binary | TopicType::Int64 | TopicType::Double => return None,
    };
    if text.len() > VALUE_BYTES_MAX {
        return None;
    }
    let value = TypedValue { value_type: topic_type, bytes: Some(text.into()) };
    Some((value, with_header(headers, name, form)?))
}

/// The payload that a value wraps. `None` if the value is its own payload, also if it does not match its header: other
/// clients may write any header.
#[must_use]
pub fn unwrapped(topic_type: TopicType, value: &[u8], headers: &Headers) -> Option<Vec<u8>> {
    if value == b"null" && headers.get(EMPTY).is_some() {
        return Some(Vec::new());
    }
    let text = || serde_json::from_slice::<String>(value).ok();
    match topic_type {
        TopicType::Json => match headers.get(ENCODING)? {
            "text" => text().map(String::into_bytes),
            "base64" => BASE64.decode(text()?).ok(),
            _ => None,
        },
        TopicType::String if headers.get(ENCODING) == Some("base64") => BASE64.decode(value).ok(),
        TopicType::String | TopicType::Binary | TopicType::Int64 | TopicType::Double => None,
    }
}

/// Whether a value or its headers may differ from those in the command of its message.
#[must_use]
pub fn may_be_adapted(headers: &Headers) -> bool {
    headers.iter().any(|(name, _)| matches!(name, ENCODING | EMPTY | CLEARED))
}

/// The headers with one more; `None` if they would be too large or have that name already.
#[must_use]
pub fn with_header(headers: &Headers, name: &str, text: &str) -> Option<Headers> {
    Headers::new(headers.iter().chain([(name, text)]).collect::<Vec<_>>()).ok()
}

/// The headers of a will that is published at this wall time; `None` if it does not expire.
#[must_use]
pub fn expiring_from(headers: &Headers, wall_time_ms: u64) -> Option<Headers> {
    let seconds: u32 = headers.get(EXPIRY)?.parse().ok()?;
    let end = wall_time_ms.saturating_add(u64::from(seconds) * 1_000).to_string();
    let others = headers.iter().filter(|(name, _)| *name != EXPIRY);
    Headers::new(others.chain([(EXPIRES, end.as_str())]).collect::<Vec<_>>()).ok()
}

/// Whether a value with these headers can count as no message, now or later.
pub(crate) fn may_end_topic(headers: &Headers) -> bool {
    headers.iter().any(|(name, _)| matches!(name, EXPIRES | CLEARED))
}

/// Whether a topic never had a value, or its retained message has been cleared or has expired by this wall time.
pub(crate) fn has_no_message(topic: &Topic, wall_time_ms: u64) -> bool {
    if topic.value().is_none() {
        return topic.version() == topic.info().added;
    }
    let headers = topic.headers();
    let expires_ms = headers.get(EXPIRES).and_then(|text| text.parse::<u64>().ok());
    let has_expired = expires_ms.is_some_and(|at_ms| at_ms < wall_time_ms);
    headers.get(CLEARED).is_some() || has_expired && headers.get(KEEPS_TOPIC).is_none()
}
