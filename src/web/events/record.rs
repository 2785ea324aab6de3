//! The items of an event stream in the form that its writer reads them. Pure.
//!
//! The JSON of an event is written once for all streams. Its path and its `id` differ by stream, so `text.rs` adds them.
//! The `json` of a record about a topic is the rest of the object after the path.
//!
//! ```text
//! 1 (begin)        lineage u64
//! 2 (added)        place · path · json
//! 3 (value)        place · path · json
//! 4 (removed)      place · path · too slow u8 · json
//! 5 (reset)        position · lineage u64 · json
//! 6 (initial)      position · request u64 · bulk u64
//! 7 (progress)     position
//! 8 (lagged)       json
//! 9 (current)      has value u8 · path · json
//! 10 (current end)
//! position = index u64 · ordinal u32; place = position · last u8; path and json follow their length u32
//! ```

use std::fmt::Write as _;

use bytes::{Buf, BufMut, BytesMut};
use serde::Serialize;

use quorate_domain::id::{Index, Lineage, Position};
use quorate_domain::topic::specification::TopicType;
use quorate_gateway::delivery::item::{Encoding, Item, Slot};
use quorate_protocol::delivery::UnsubscribeReason;
use quorate_protocol::json;

/// Items as records. Headers and notifications are left out.
pub(super) const RECORDS: Encoding = Encoding::new(Slot::ServerSentEvents, put);

const BEGIN: u8 = 1;
const ADDED: u8 = 2;
const VALUE: u8 = 3;
const REMOVED: u8 = 4;
const RESET: u8 = 5;
const INITIAL: u8 = 6;
const PROGRESS: u8 = 7;
const LAGGED: u8 = 8;
const CURRENT: u8 = 9;
const CURRENT_END: u8 = 10;

/// An [`Item`] with the JSON of its event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Record<'a> {
    Begin { lineage: Lineage },
    Added { place: Place, path: &'a str, json: &'a [u8] },
    Value { place: Place, path: &'a str, json: &'a [u8] },
    Removed { place: Place, path: &'a str, is_too_slow: bool, json: &'a [u8] },
    Reset { position: Position, lineage: Lineage, json: &'a [u8] },
    Initial { position: Position, request: u64, bulk: u64 },
    Progress { position: Position },
    Lagged { json: &'a [u8] },
    Current { has_value: bool, path: &'a str, json: &'a [u8] },
    CurrentEnd,
}

/// The place of an event in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) position: Position,
    /// No later event belongs to the same command.
    last: bool,
}

impl<'a> Record<'a> {
    /// The path of a value or a removal. It is the topic's own, whereas other records have the path that the session sees.
    pub(super) fn own_path(&mut self) -> Option<&mut &'a str> {
        match self {
            Self::Value { path, .. } | Self::Removed { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Takes the next record from whole ones; `None` at their end.
    pub(super) fn take(records: &mut &'a [u8]) -> Option<Self> {
        Some(match records.try_get_u8().ok()? {
            BEGIN => Self::Begin { lineage: Lineage(number(records)?) },
            ADDED => Self::Added {
                place: Place::take(records)?,
                path: path(records)?,
                json: field(records)?,
            },
            VALUE => Self::Value {
                place: Place::take(records)?,
                path: path(records)?,
                json: field(records)?,
            },
            REMOVED => Self::Removed {
                place: Place::take(records)?,
                path: path(records)?,
                is_too_slow: flag(records)?,
                json: field(records)?,
            },
            RESET => Self::Reset {
                position: position(records)?,
                lineage: Lineage(number(records)?),
                json: field(records)?,
            },
            INITIAL => Self::Initial {
                position: position(records)?,
                request: number(records)?,
                bulk: number(records)?,
            },
            PROGRESS => Self::Progress { position: position(records)? },
            LAGGED => Self::Lagged { json: field(records)? },
            CURRENT => Self::Current {
                has_value: flag(records)?,
                path: path(records)?,
                json: field(records)?,
            },
            CURRENT_END => Self::CurrentEnd,
            _ => return None,
        })
    }
}

impl Place {
    /// The position after which a stream can continue: there is none within a command.
    pub(super) fn id(self) -> Option<Position> {
        self.last.then_some(self.position)
    }

    fn take(records: &mut &[u8]) -> Option<Self> {
        Some(Self { position: position(records)?, last: flag(records)? })
    }
}

fn position(records: &mut &[u8]) -> Option<Position> {
    Some(Position { index: Index(number(records)?), ordinal: records.try_get_u32().ok()? })
}

fn number(records: &mut &[u8]) -> Option<u64> {
    records.try_get_u64().ok()
}

fn flag(records: &mut &[u8]) -> Option<bool> {
    Some(records.try_get_u8().ok()? == 1)
}

fn path<'a>(records: &mut &'a [u8]) -> Option<&'a str> {
    std::str::from_utf8(field(records)?).ok()
}

fn field<'a>(records: &mut &'a [u8]) -> Option<&'a [u8]> {
    let bytes = records.try_get_u32().ok()? as usize;
    records.split_off(..bytes)
}

fn put(buffer: &mut BytesMut, item: &Item<'_>) {
    match *item {
        Item::Begin { lineage, .. } => {
            buffer.put_u8(BEGIN);
            buffer.put_u64(lineage.0);
        }
        Item::Subscribed { position, last, topic } => {
            put_topic_head(buffer, ADDED, Place { position, last }, topic.path.as_str());
            put_type(buffer, topic.specification.topic_type());
        }
        Item::Value { position, last, path, topic_type, value, transient, .. } => {
            put_topic_head(buffer, VALUE, Place { position, last }, path);
            put_value(buffer, topic_type, value, position.index, transient);
        }
        Item::Unsubscribed { position, last, path, reason, .. } => {
            put_topic_head(buffer, REMOVED, Place { position, last }, path);
            buffer.put_u8((reason == UnsubscribeReason::BackPressure).into());
            put_member(buffer, ",\"reason\":", &reason);
        }
        Item::Reset { position, reason, lineage } => {
            put_head(buffer, RESET, position);
            buffer.put_u64(lineage.0);
            put_member(buffer, "{\"reason\":", &reason);
        }
        Item::Initial { position, request, bulk } => {
            put_head(buffer, INITIAL, position);
            buffer.put_u64(request);
            buffer.put_u64(bulk);
        }
        Item::Progress { position } => put_head(buffer, PROGRESS, position),
        Item::Lagged { skipped, .. } => {
            buffer.put_u8(LAGGED);
            put_member(buffer, "{\"skipped\":", &skipped);
        }
        Item::Current { version, topic, value, .. } => {
            buffer.put_u8(CURRENT);
            buffer.put_u8(value.is_some().into());
            put_path(buffer, topic.path.as_str());
            let topic_type = topic.specification.topic_type();
            match value {
                Some(_) => put_value(buffer, topic_type, value, version, false),
                None => put_type(buffer, topic_type),
            }
        }
        Item::CurrentEnd { .. } => buffer.put_u8(CURRENT_END),
        Item::Notified { .. } => {}
    }
}

fn put_head(buffer: &mut BytesMut, kind: u8, position: Position) {
    buffer.put_u8(kind);
    buffer.put_u64(position.index.0);
    buffer.put_u32(position.ordinal);
}

fn put_topic_head(buffer: &mut BytesMut, kind: u8, place: Place, path: &str) {
    put_head(buffer, kind, place.position);
    buffer.put_u8(place.last.into());
    put_path(buffer, path);
}

fn put_path(buffer: &mut BytesMut, path: &str) {
    put_field(buffer, |field| field.put_slice(path.as_bytes()));
}

fn put_type(buffer: &mut BytesMut, topic_type: TopicType) {
    put_member(buffer, ",\"type\":", &topic_type.name());
}

fn put_value(
    buffer: &mut BytesMut,
    topic_type: TopicType,
    value: Option<&[u8]>,
    version: Index,
    is_transient: bool,
) {
    put_field(buffer, |field| {
        field.put_slice(b",\"value\":");
        json::put_value(field, topic_type.code(), value);
        let transient = if is_transient { ",\"transient\":true" } else { "" };
        // A buffer in memory takes everything.
        let _infallible = write!(field, ",\"version\":\"{version}\"{transient}}}");
    });
}

/// Appends the last member of an object as a field. `head` is the text before its value.
fn put_member(buffer: &mut BytesMut, head: &str, value: &impl Serialize) {
    put_field(buffer, |field| {
        field.put_slice(head.as_bytes());
        json::put(field, value);
        field.put_u8(b'}');
    });
}

/// Appends the bytes that `write` appends, after their length.
fn put_field(buffer: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
    buffer.put_u32(0);
    let start = buffer.len();
    write(buffer);
    let (head, field) = buffer.split_at_mut(start);
    *head.last_chunk_mut().expect("the length has been appended") =
        (field.len() as u32).to_be_bytes();
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::TopicId;
    use quorate_domain::topic::headers::Headers;

    #[test]
    fn records_are_taken_in_their_order_with_their_json() {
        let position = Position { index: Index::new(81, 3), ordinal: 2 };
        let topic = TopicId(17);
        let value = Item::Value {
            position,
            last: true,
            single: false,
            topic,
            path: "prices/gold",
            topic_type: TopicType::String,
            value: Some(b"a\nb"),
            headers: &Headers::none(),
            transient: true,
            dealt: &[],
            base: None,
        };
        let mut buffer = BytesMut::new();
        for item in [value, Item::Lagged { position, skipped: 7 }, Item::CurrentEnd { count: 0 }] {
            RECORDS.put(&mut buffer, &item);
        }
        let mut records = &buffer[..];
        let json = br#","value":"a\nb","version":"81.3","transient":true}"#;
        let expected = [
            Record::Value { place: Place { position, last: true }, path: "prices/gold", json },
            Record::Lagged { json: br#"{"skipped":7}"# },
            Record::CurrentEnd,
        ];
        assert_eq!(std::iter::from_fn(|| Record::take(&mut records)).collect::<Vec<_>>(), expected);
    }
}
