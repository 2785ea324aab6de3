//! The numbers that values of topics contain.

use std::fmt::Write as _;

use bytes::Bytes;

const PADDING: char = '~';

/// The number that a value contains: 64 bits of it, or a [text](text_of).
pub(crate) fn number_of(value: &Bytes) -> Option<i64> {
    if let Ok(bytes) = value[..].try_into() {
        return Some(i64::from_le_bytes(bytes));
    }
    let text = std::str::from_utf8(value).ok()?;
    let (number, _) = text.strip_prefix('#')?.split_once(' ')?;
    // A text that was put together from wrong parts is no value that a client has sent.
    let number =
        number.parse().ok().filter(|number| text.trim_end_matches(PADDING) == text_of(*number));
    Some(number.unwrap_or(i64::MIN))
}

/// A number as a text, most of which is the same for neighbours: long enough to be sent as a difference.
pub(crate) fn text_of(number: i64) -> String {
    let mut text = format!("#{number} ");
    for field in 1..30 {
        let value = number >> field;
        write!(text, "field {field}: {value}; ").expect("a text takes everything");
    }
    text
}

/// As [`text_of`], with at least this many bytes.
pub(crate) fn padded_text_of(number: i64, bytes: usize) -> String {
    let text = text_of(number);
    let padding = PADDING.to_string().repeat(bytes.saturating_sub(text.len()));
    text + &padding
}
