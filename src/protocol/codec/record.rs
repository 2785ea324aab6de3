//! Update records: the bytes of an update exactly as the log stores them.
//!
//! ```text
//! kind 1 (update)          flags u8 · topic id u64 · value
//! kind 2 (stream update)   flags u8 · topic id u64 · stream id u64 · value
//! kind 3 (set by path)     flags u8 · path length u16 · path · value
//! kind 6 (set or add)      as kind 3
//! flags = value type (bits 0–2) · null (bit 3) · always (bit 4) · transient (bit 5) · headers (bit 6) · rest zero
//! with headers: length u16 · CBOR map, before the value
//! ```
//!
//! The layout belongs to `quorate_domain::command`. This file writes it without
//! building a command first, for the client's hot path.

use bytes::{BufMut, BytesMut};

use quorate_model::id::{StreamId, TopicId};
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::update_options::UpdateOptions;

const UPDATE: u8 = 1;
const STREAM_UPDATE: u8 = 2;
const SET_BY_PATH: u8 = 3;
const SET_OR_ADD: u8 = 6;
const NULL: u8 = 1 << 3;

/// The target of an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// A topic, specified by its identifier.
    Topic(TopicId),
    /// A topic that is written through an update stream.
    Stream(TopicId, StreamId),
    /// A topic, specified by its path.
    Path(TopicPath),
}

impl From<TopicPath> for Target {
    fn from(path: TopicPath) -> Self {
        Self::Path(path)
    }
}

impl From<&TopicPath> for Target {
    fn from(path: &TopicPath) -> Self {
        Self::Path(path.clone())
    }
}

/// Bytes of a record without its value.
#[must_use]
pub fn head_bytes(target: &Target) -> usize {
    2 + match target {
        Target::Topic(_) => 8,
        Target::Stream(..) => 16,
        Target::Path(path) => 2 + path.as_str().len(),
    }
}

/// Appends a record without options, see [`put_record_with`].
pub fn put_record(buffer: &mut BytesMut, target: &Target, value_type: u8, value: Option<&[u8]>) {
    put_record_with(buffer, target, value_type, &UpdateOptions::default(), value);
}

/// Appends a record. `value_type` is the number of a
/// [`TopicType`](quorate_model::topic::specification::TopicType); `value` none is the null value.
pub fn put_record_with(
    buffer: &mut BytesMut,
    target: &Target,
    value_type: u8,
    options: &UpdateOptions,
    value: Option<&[u8]>,
) {
    let flags = value_type | options.bits() | if value.is_none() { NULL } else { 0 };
    match target {
        Target::Topic(topic) => {
            buffer.put_slice(&[UPDATE, flags]);
            buffer.put_u64_le(topic.0);
        }
        Target::Stream(topic, stream) => {
            buffer.put_slice(&[STREAM_UPDATE, flags]);
            buffer.put_u64_le(topic.0);
            buffer.put_u64_le(stream.0);
        }
        Target::Path(path) => {
            buffer.put_slice(&[SET_BY_PATH, flags]);
            // A path is at most 1 KiB by its type.
            buffer.put_u16_le(path.as_str().len() as u16);
            buffer.put_slice(path.as_str().as_bytes());
        }
    }
    options.put(buffer);
    buffer.put_slice(value.unwrap_or_default());
}

/// Makes a record for a [`Target::Path`] add its topic if that is missing. `record` begins with the record.
pub fn add_if_missing(record: &mut [u8]) {
    if let [kind @ SET_BY_PATH, ..] = record {
        *kind = SET_OR_ADD;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let reader = |target: Target, value_type, value: Option<&[u8]>| {
            let mut buffer = BytesMut::new();
            put_record(&mut buffer, &target, value_type, value);
            assert_eq!(buffer.len(), head_bytes(&target) + value.map_or(0, <[u8]>::len));
            buffer.iter().map(|byte| format!("{byte:02x}")).collect::<String>()
        };
        assert_eq!(
            reader(Target::Topic(TopicId(0x0102)), 2, Some(b"{}")),
            "010202010000000000007b7d"
        );
        assert_eq!(
            reader(Target::Stream(TopicId(1), StreamId(2)), 4, None),
            "020c01000000000000000200000000000000"
        );
        let path = TopicPath::parse("a/b").unwrap();
        assert_eq!(reader(Target::Path(path), 1, Some(b"x")), "03010300612f6278");
    }
}
