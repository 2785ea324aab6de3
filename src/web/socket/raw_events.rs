//! Items for clients that read raw values: the lines of [`JSON`], with another field for a binary value.

use bytes::{BufMut as _, BytesMut};

use crate::encode::{JSON, JSON_WITH_DELTAS};
use quorate_domain::topic::specification::TopicType;
use quorate_gateway::delivery::item::{Encoding, Item, Slot};
use quorate_protocol::json;

pub(super) const RAW: Encoding = Encoding::new(Slot::JsonRaw, put);
pub(super) const RAW_WITH_DELTAS: Encoding = RAW.with_deltas(&DELTAS);
static DELTAS: Encoding = Encoding::new(Slot::JsonRawDeltas, put_as_delta);

/// The field of an empty binary value. No string before it can have these bytes, because quotes in a string are escaped.
const EMPTY_FIELD: &[u8] = br#","v":"""#;

fn put(buffer: &mut BytesMut, item: &Item<'_>) {
    match binary_value(item) {
        Some(value) if value.len() >= json::RAW_BYTES_MIN => put_with(buffer, item, |buffer| {
            buffer.put_slice(br#","v":"#);
            json::put_binary(buffer, value);
        }),
        _ => JSON.put(buffer, item),
    }
}

fn put_as_delta(buffer: &mut BytesMut, item: &Item<'_>) {
    let Some(value) = binary_value(item) else {
        return JSON_WITH_DELTAS.deltas().put(buffer, item);
    };
    let Item::Value { base: Some((version, base)), .. } = item else { return put(buffer, item) };
    let Some(delta) = json::binary_delta(base, value) else { return put(buffer, item) };
    put_with(buffer, item, |buffer| {
        buffer.put_slice(br#","d":"#);
        buffer.put_slice(&delta);
        buffer.put_slice(br#","base":"#);
        json::put(buffer, version);
    });
}

fn binary_value<'a>(item: &Item<'a>) -> Option<&'a [u8]> {
    match *item {
        Item::Value { topic_type: TopicType::Binary, value, .. } => value,
        Item::Current { specification, value, .. } => {
            value.filter(|_| specification.topic_type == TopicType::Binary.code())
        }
        _ => None,
    }
}

/// Appends the line of an item with a binary value, whose field `put_field` writes.
fn put_with(buffer: &mut BytesMut, item: &Item<'_>, put_field: impl FnOnce(&mut BytesMut)) {
    let mut emptied = *item;
    if let Item::Value { value, .. } | Item::Current { value, .. } = &mut emptied {
        *value = Some(&[]);
    }
    let mut line = BytesMut::with_capacity(128);
    JSON.put(&mut line, &emptied);
    let at = line.windows(EMPTY_FIELD.len()).position(|bytes| bytes == EMPTY_FIELD);
    let (before, rest) = line.split_at(at.expect("the line of a value has its field"));
    buffer.put_slice(before);
    put_field(buffer);
    buffer.put_slice(rest.split_at(EMPTY_FIELD.len()).1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::{Index, TopicId};
    use quorate_domain::topic::headers::Headers;

    fn line(encoding: &Encoding, topic_type: TopicType, value: &[u8], base: &[u8]) -> BytesMut {
        let item = Item::Value {
            position: "78.4".parse().unwrap(),
            last: true,
            single: false,
            topic: TopicId(17),
            path: "a",
            topic_type,
            value: Some(value),
            headers: &Headers::none(),
            transient: base.is_empty(),
            dealt: &[],
            base: Some((Index::new(77, 0), base)),
        };
        let mut buffer = BytesMut::new();
        encoding.put(&mut buffer, &item);
        buffer
    }

    #[test]
    fn a_binary_value_is_raw_or_a_delta_of_its_bytes() {
        let (head, value) = (&br#"{"p":"78.4","last":true,"t":"17""#[..], [b'\n'; 1_024]);
        let whole = [head, b",\"v\":\xff\0\0\x04\0", &value, b",\"transient\":true}\n"].concat();
        assert_eq!(line(&RAW, TopicType::Binary, &value, &[]), whole);
        assert_eq!(line(&DELTAS, TopicType::Binary, &value, &[]), whole);
        let delta = [head, br#","d":[[0,1024]],"base":"77.0"}"#, b"\n"].concat();
        assert_eq!(line(&DELTAS, TopicType::Binary, &value, &value), delta);
    }

    #[test]
    fn other_values_have_the_lines_of_every_client() {
        let value = [b'a'; 2_000];
        for (topic_type, value) in [(TopicType::String, &value[..]), (TopicType::Binary, b"abc")] {
            for (raw, text) in [(&RAW, &JSON), (&DELTAS, JSON_WITH_DELTAS.deltas())] {
                let [raw, text] = [raw, text].map(|it| line(it, topic_type, value, value));
                assert_eq!(raw, text);
            }
        }
    }
}
