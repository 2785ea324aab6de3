//! Binary values as bytes within a line, for clients with the feature [`RAW_VALUES`](crate::handshake::RAW_VALUES).
//!
//! ```text
//! raw value = 0xFF · length u32, big-endian · bytes      in place of the quoted base64 string
//! ```
//!
//! UTF-8 never has the byte 0xFF. The bytes of a value may be anything, so whatever searches lines has to skip them.

use std::cell::RefCell;
use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use memchr::{memchr, memchr2, memrchr};
use serde_json::ser::Formatter;

use super::values::{LINE_END_BYTES, put_base64};

const MARK: u8 = 0xff;
/// A shorter value is written in base64, so that its line can be parsed as plain JSON.
pub const RAW_BYTES_MIN: usize = 1_024;
/// The JSON parser reads this string in place of a raw value. It is not valid base64, and is as long as a value's head.
const PLACEHOLDER: &[u8] = br#""raw""#;

thread_local! {
    /// The raw values of the line that is being parsed, because serde passes no context to a field. Each has the address of
    /// its placeholder's content, so a string that the client has written is never taken for one.
    static UNREAD: RefCell<Vec<(usize, Option<Bytes>)>> = const { RefCell::new(Vec::new()) };
}

/// Whether these lines have a raw value, and are therefore not text.
pub(super) fn has_raw_values(lines: &[u8]) -> bool {
    memchr(MARK, lines).is_some()
}

/// The length of the first line with its line feed. A line without one, or with an incomplete raw value, takes all bytes.
#[must_use]
pub fn line_length(lines: &[u8]) -> usize {
    let mut rest = lines;
    while let Some(at) = memchr2(b'\n', MARK, rest) {
        let (text, after) = rest.split_at(at + 1);
        if text.ends_with(b"\n") {
            return lines.len() - after.len();
        }
        rest = split_value(after).unwrap_or_default().1;
    }
    lines.len()
}

/// The last of these lines.
#[must_use]
pub fn last_line(mut lines: &[u8]) -> &[u8] {
    if !has_raw_values(lines) {
        let start = memrchr(b'\n', lines.trim_ascii_end()).map_or(0, |at| at + 1);
        return lines.split_at(start).1;
    }
    loop {
        match lines.split_at(line_length(lines)) {
            (last, []) => return last,
            (_, rest) => lines = rest,
        }
    }
}

/// The value that follows a mark, and the bytes after it; `None` if it is incomplete.
fn split_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
}

/// Appends a binary value for a client that reads raw values.
pub fn put_binary(buffer: &mut BytesMut, value: &[u8]) {
    if value.len() < RAW_BYTES_MIN {
        return put_base64(buffer, value);
    }
    buffer.reserve(value.len() + LINE_END_BYTES);
    buffer.put_slice(&head_of(value));
    buffer.put_slice(value);
}

fn head_of(value: &[u8]) -> [u8; 5] {
    let [a, b, c, d] = (value.len() as u32).to_be_bytes();
    [MARK, a, b, c, d]
}

/// Writes compact JSON in which serde's bytes are raw values.
pub(super) struct RawFormatter;

impl Formatter for RawFormatter {
    fn write_byte_array<W>(&mut self, writer: &mut W, value: &[u8]) -> io::Result<()>
    where
        W: ?Sized + io::Write,
    {
        writer.write_all(&head_of(value))?;
        writer.write_all(value)
    }
}

/// Calls `parse` with the line as JSON, and offers the line's raw values to [`take`] meanwhile. Returns the result and whether
/// every value was taken, or `None` if a value is incomplete.
///
/// The values are copies, because a slice would keep its whole message and the memory that is reserved for that.
pub(super) fn parse_with_values<T>(
    mut line: &[u8],
    parse: impl FnOnce(&[u8]) -> T,
) -> Option<(T, bool)> {
    let (mut json, mut values) = (Vec::new(), Vec::new());
    while let Some(at) = memchr(MARK, line) {
        let (text, marked) = line.split_at(at);
        let (value, rest) = split_value(marked.get(1..)?)?;
        json.extend_from_slice(text);
        values.push((json.len() + 1, Some(Bytes::copy_from_slice(value))));
        json.extend_from_slice(PLACEHOLDER);
        line = rest;
    }
    json.extend_from_slice(line);
    for (place, _) in &mut values {
        *place += json.as_ptr().addr();
    }
    UNREAD.set(values);
    let parsed = parse(&json);
    Some((parsed, UNREAD.take().iter().all(|(_, value)| value.is_none())))
}

/// The raw value whose placeholder is `text`, in the line that is being parsed.
pub(super) fn take(text: &str) -> Option<Bytes> {
    UNREAD.with_borrow_mut(|values| {
        let at = values.binary_search_by_key(&text.as_ptr().addr(), |(place, _)| *place).ok()?;
        values.get_mut(at)?.1.take()
    })
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A value in the raw form, however short it is.
    pub(in crate::json) fn raw(value: &[u8]) -> Vec<u8> {
        [&head_of(value)[..], value].concat()
    }

    #[test]
    fn only_long_values_are_written_raw() {
        let written = |value: &[u8]| {
            let mut buffer = BytesMut::new();
            put_binary(&mut buffer, value);
            buffer
        };
        assert_eq!(written(&[0; 1_023]), format!("\"{}\"", "A".repeat(1_364)));
        assert_eq!(written(&[7; 1_024]), [&[0xff, 0, 0, 4, 0][..], &[7; 1_024]].concat());
    }

    #[test]
    fn an_incomplete_value_takes_the_rest_of_the_message() {
        for lines in
            [&b"a\xff"[..], b"a\xff\0\0\n", b"a\xff\0\0\0\x03\n\n", b"\xff\xff\xff\xff\xff\n"]
        {
            assert_eq!(line_length(lines), lines.len());
            assert_eq!(parse_with_values(lines, |_| ()), None);
        }
    }

    proptest! {
        #[test]
        fn lines_are_found_whatever_their_values_have(
            lines in prop::collection::vec(prop::collection::vec(
                prop::collection::vec(prop::sample::select(&[b'\n', MARK, 0, b'"'][..]), 0..12), 0..3,
            ), 1..5),
        ) {
            let line_of = |values: &Vec<Vec<u8>>| {
                let values: Vec<_> = values.iter().map(|value| raw(value)).collect();
                [&b"["[..], &values.join(&b','), b"]\n"].concat()
            };
            let lines: Vec<_> = lines.iter().map(line_of).collect();
            let all = lines.concat();
            let mut rest = &all[..];
            for line in &lines {
                prop_assert_eq!(line_length(rest), line.len());
                rest = &rest[line.len()..];
            }
            prop_assert_eq!(last_line(&all), &lines.last().unwrap()[..]);
        }
    }
}
