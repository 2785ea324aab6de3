//! A binary value as ranges of the previous value's bytes and inserted binary values, such as `[[0,4995],"AP8="]`.

use bytes::{BufMut as _, BytesMut};

use super::text_delta::BASE_BYTES_MIN;
use super::{put, put_binary};
use crate::value_delta;

/// The delta for a client that reads raw values; `None` unless it saves at least half of the bytes.
#[must_use]
pub fn binary_delta(base: &[u8], value: &[u8]) -> Option<BytesMut> {
    let mut steps = BytesMut::new();
    if base.len() < BASE_BYTES_MIN || !value_delta::put(&mut steps, base, value) {
        return None;
    }
    let mut delta = BytesMut::new();
    let (mut in_base, mut rest) = (0, value);
    for [copied, skipped, inserted] in value_delta::steps(&steps) {
        put_copy(&mut delta, in_base, copied);
        in_base += copied + skipped;
        let (bytes, later) = rest.get(copied..)?.split_at_checked(inserted)?;
        if !bytes.is_empty() {
            begin_part(&mut delta);
            put_binary(&mut delta, bytes);
        }
        rest = later;
    }
    put_copy(&mut delta, in_base, rest.len());
    delta.put_u8(b']');
    (delta.len() <= value.len() / 2).then_some(delta)
}

fn put_copy(delta: &mut BytesMut, offset: usize, length: usize) {
    if length > 0 {
        begin_part(delta);
        put(delta, &(offset, length));
    }
}

fn begin_part(delta: &mut BytesMut) {
    delta.put_u8(if delta.is_empty() { b'[' } else { b',' });
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD as BASE64;
    use proptest::prelude::*;
    use serde_json::value::RawValue;

    use super::*;
    use crate::json::raw_values::{parse_with_values, take};

    fn apply(base: &[u8], delta: &[u8]) -> Vec<u8> {
        let bytes_of = |part: &RawValue| match serde_json::from_str::<&str>(part.get()) {
            Ok(text) => take(text).map_or_else(|| BASE64.decode(text).unwrap(), Vec::from),
            Err(_) => {
                let (offset, length): (usize, usize) = serde_json::from_str(part.get()).unwrap();
                base[offset..][..length].to_vec()
            }
        };
        let parse = |json: &[u8]| {
            let parts: Vec<&RawValue> = serde_json::from_slice(json).unwrap();
            parts.into_iter().flat_map(bytes_of).collect::<Vec<u8>>()
        };
        parse_with_values(delta, parse).unwrap().0
    }

    #[test]
    fn offsets_count_the_bytes_of_the_value() {
        let delta = |bytes: usize| {
            let base = vec![7; bytes];
            binary_delta(&base, &[&base[..], &[0, 0xff]].concat())
        };
        assert_eq!(delta(128).unwrap(), r#"[[0,128],"AP8="]"#);
        assert_eq!(delta(127), None);
        assert_eq!(binary_delta(&[1; 200], &[2; 200]), None);
    }

    proptest! {
        #[test]
        fn the_parts_give_the_value(
            base in prop::collection::vec(any::<u8>(), 8_000),
            changed in prop::collection::vec(0..30_usize, 0..3),
            (at, removed) in (0..100_usize, 0..2_000_usize),
            inserted in prop::collection::vec(any::<u8>(), 0..2_000),
        ) {
            let mut value = base.clone();
            value.splice(at..at + removed, inserted);
            for at in changed {
                value[at] ^= 1;
            }
            prop_assert_eq!(apply(&base, &binary_delta(&base, &value).unwrap()), value);
        }
    }
}
