//! A published value as an event: whole, or as the difference to the one before.

use bytes::{BufMut, Bytes, BytesMut};

use super::{HEADERS, LAST, NULL, SINGLE, TRANSIENT, put_headers};
use crate::codec::fixed::put_position;
use crate::frame::put_frame;
use crate::{kind, value_delta};
use quorate_model::id::{Index, Position, TopicId};
use quorate_model::topic::headers::Headers;

/// A value that was published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewValue {
    /// The topic's identifier.
    pub topic: TopicId,
    /// The bytes as they were written; `None` is the null value.
    pub value: Option<Bytes>,
    /// The headers that the publisher sent with the value.
    pub headers: Headers,
    /// Whether the value was published without being stored.
    pub transient: bool,
    /// `value` is a delta to the value that this command set; `None`: it is the whole value.
    pub base: Option<Index>,
    /// The value's command has several events but wrote only one topic, so it is no transaction.
    pub single: bool,
}

impl NewValue {
    /// A value without headers that the topic keeps.
    #[must_use]
    pub fn plain(topic: TopicId, value: Option<Bytes>) -> Self {
        Self { topic, value, headers: Headers::none(), transient: false, base: None, single: false }
    }
}

fn flags<const N: usize>(all: [(bool, u8); N]) -> u8 {
    all.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum()
}

/// Appends a value event's frame without building a message first: the hot path of fan-out.
pub fn put_value(
    buffer: &mut BytesMut,
    position: Position,
    (last, single): (bool, bool),
    topic: TopicId,
    value: Option<&[u8]>,
    (headers, transient): (&Headers, bool),
) {
    put_frame(buffer, kind::VALUE, |body| {
        put_position(body, position);
        body.put_u8(flags([
            (last, LAST),
            (single, SINGLE),
            (value.is_none(), NULL),
            (transient, TRANSIENT),
            (!headers.is_empty(), HEADERS),
        ]));
        body.put_u64_le(topic.0);
        put_headers(body, headers);
        body.put_slice(value.unwrap_or_default());
    });
}

/// Appends a value's frame as a delta to the value that the command `base` set. Returns `false` if the
/// delta would not be much smaller than the value.
#[must_use]
pub fn put_delta(
    buffer: &mut BytesMut,
    position: Position,
    (last, single): (bool, bool),
    topic: TopicId,
    (base, former): (Index, &[u8]),
    (value, headers): (&[u8], &Headers),
) -> bool {
    let mut delta = BytesMut::new();
    if !value_delta::put(&mut delta, former, value) {
        return false;
    }
    put_delta_frame(buffer, position, (last, single), topic, base, &delta, headers);
    true
}

pub(super) fn put_delta_frame(
    buffer: &mut BytesMut,
    position: Position,
    (last, single): (bool, bool),
    topic: TopicId,
    base: Index,
    delta: &[u8],
    headers: &Headers,
) {
    put_frame(buffer, kind::DELTA, |body| {
        put_position(body, position);
        body.put_u8(flags([(last, LAST), (single, SINGLE), (!headers.is_empty(), HEADERS)]));
        body.put_u64_le(topic.0);
        body.put_u64_le(base.0);
        put_headers(body, headers);
        body.put_slice(delta);
    });
}
