//! JSON texts as bytes: validation, and the value at a pointer. Each takes one pass, builds no tree
//! and allocates nothing in proportion to the input.
//!
//! The grammar is that of RFC 8259, with two restrictions that every reader can rely on: nesting is
//! limited to [`limits::JSON_DEPTH_MAX`], and a `\u` escape of half a surrogate pair is refused,
//! since no UTF-8 text can hold it. Of a name that an object has twice the last one counts.

pub mod export;
mod outline;
mod pointer;
mod scan;
pub mod topic_line;
mod tree;

use std::borrow::Cow;

pub(crate) use self::outline::Outline;
pub use self::pointer::{Pointer, PointerError};
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use self::scan::first_value;
pub(crate) use self::scan::{Scan, Token};
pub(crate) use self::tree::{Tree, children};
use crate::limits;

/// Why bytes are not a JSON text, and where.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{problem} at byte {at}")]
pub struct JsonError {
    /// Offset of the first illegal byte.
    pub at: usize,
    /// What is wrong with it.
    pub problem: JsonProblem,
}

/// What can be wrong with a JSON text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JsonProblem {
    /// The bytes are not UTF-8.
    #[error("the text is not UTF-8")]
    NotUtf8,
    /// The text ends too early.
    #[error("the text ends where more must follow")]
    CutShort,
    /// No value starts like that.
    #[error("a value was expected")]
    NoValue,
    /// A member of an object starts with its name.
    #[error("a name in double quotes was expected")]
    NoName,
    /// Between a name and its value.
    #[error("a colon was expected")]
    NoColon,
    /// After a value in an object or an array.
    #[error("a comma or the closing bracket was expected")]
    NoComma,
    /// A string holds a raw control character.
    #[error("a control character in a string must be escaped")]
    ControlCharacter,
    /// An unknown escape sequence.
    #[error("the escape sequence is not legal")]
    Escape,
    /// Half of a surrogate pair.
    #[error("the escape sequence is half of a surrogate pair")]
    LoneSurrogate,
    /// Digits are missing, or there is a leading zero.
    #[error("the number is not legal")]
    Number,
    /// More levels than [`limits::JSON_DEPTH_MAX`].
    #[error("the value is nested deeper than {} levels", limits::JSON_DEPTH_MAX)]
    TooDeep,
    /// Something after the value.
    #[error("something follows the value")]
    Trailing,
}

/// Whether `bytes` are exactly one well-formed JSON value, with white space around it or not.
///
/// # Errors
/// [`JsonError`] with the place.
pub fn check(bytes: &[u8]) -> Result<(), JsonError> {
    let text = std::str::from_utf8(bytes)
        .map_err(|error| JsonError { at: error.valid_up_to(), problem: JsonProblem::NotUtf8 })?;
    let mut scan = Scan::new(text);
    while scan.next_token()?.is_some() {}
    Ok(())
}

/// The text that an escaped string without its quotes represents. It must come from a [`Scan`].
pub(crate) fn unescape(escaped: &str) -> Cow<'_, str> {
    if !escaped.contains('\\') {
        return Cow::Borrowed(escaped);
    }
    let mut plain = String::with_capacity(escaped.len());
    let mut rest = escaped;
    while let Some((before, after)) = rest.split_once('\\') {
        plain.push_str(before);
        let mut characters = after.chars();
        match characters.next() {
            Some('b') => plain.push('\u{8}'),
            Some('f') => plain.push('\u{c}'),
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some('t') => plain.push('\t'),
            Some('u') => {
                let unit = |from: usize| {
                    after.get(from..from + 4).and_then(|hex| u32::from_str_radix(hex, 16).ok())
                };
                let first = unit(1).unwrap_or(0xfffd);
                let is_pair = (0xd800..0xdc00).contains(&first);
                let code = match unit(7).filter(|_| is_pair) {
                    Some(second) => 0x10000 + ((first & 0x3ff) << 10 | second & 0x3ff),
                    None => first,
                };
                plain.push(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
                characters = after.get(if is_pair { 11 } else { 5 }..).unwrap_or("").chars();
            }
            Some(other) => plain.push(other),
            None => {}
        }
        rest = characters.as_str();
    }
    plain.push_str(rest);
    Cow::Owned(plain)
}

/// The two texts are the same sequence of tokens: white space and the way a string is escaped make
/// no difference, the order of members and the spelling of numbers do. False when either is not
/// well-formed.
pub(crate) fn same_tokens(left: &str, right: &str) -> bool {
    let (mut left, mut right) = (Scan::new(left), Scan::new(right));
    loop {
        let same = match (left.next_token(), right.next_token()) {
            (Ok(None), Ok(None)) => return true,
            (Ok(Some(Token::String(one))), Ok(Some(Token::String(other))))
            | (Ok(Some(Token::Name(one))), Ok(Some(Token::Name(other)))) => {
                // An escape sequence has at most six bytes for each byte that it represents.
                one.len().max(other.len()) <= 6 * one.len().min(other.len())
                    && unescape(one) == unescape(other)
            }
            (Ok(Some(one)), Ok(Some(other))) => one == other,
            _ => false,
        };
        if !same {
            return false;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_same_tokens_may_be_spaced_and_escaped_otherwise() {
        for (left, right, expected) in [
            ("[1, 2]", "[1,2]", true),
            ("\"a\"", "\"\\u0061\"", true),
            ("{\"a\":1,\"b\":2}", "{\"b\":2,\"a\":1}", false),
            ("1", "1.0", false),
            ("[1]", "[1,2]", false),
            ("{}", "[]", false),
            ("\"a\"", "\"b\"", false),
            ("[", "[", false),
        ] {
            assert_eq!(same_tokens(left, right), expected, "{left} {right}");
        }
    }

    /// Texts near the grammar: pieces of JSON in any order.
    fn nearly_json() -> impl Strategy<Value = String> {
        let piece = prop::sample::select(vec![
            "{",
            "}",
            "[",
            "]",
            ",",
            ":",
            "\"a\"",
            "\"\\n\"",
            "\"\\ud83d\\ude00\"",
            "\"\\ud83d\"",
            "0",
            "-1",
            "1.5",
            "1e-5",
            "true",
            "false",
            "null",
            " ",
            "\"",
            "\\",
            "é",
            "01",
            "\u{1}",
        ]);
        prop::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
    }

    pub(super) fn any_json() -> impl Strategy<Value = serde_json::Value> {
        let leaf = prop_oneof![
            Just(serde_json::Value::Null),
            any::<bool>().prop_map(Into::into),
            any::<i64>().prop_map(Into::into),
            // Quarters, since serde_json does not read every number back exactly.
            any::<i32>().prop_map(|quarters| (f64::from(quarters) / 4.0).into()),
            "[a-c~/\"\\\\\\n é😀]{0,3}".prop_map(Into::into),
        ];
        leaf.prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Into::into),
                prop::collection::btree_map("[a-c~/0-2\"]{0,2}", inner, 0..4)
                    .prop_map(|map| serde_json::Value::Object(map.into_iter().collect())),
            ]
        })
    }

    /// It also refuses numbers over 1e308; the strategies here make none.
    fn accepted_by_serde(bytes: &[u8]) -> bool {
        serde_json::from_slice::<serde_json::Value>(bytes).is_ok()
    }

    proptest! {
        #[test]
        fn agrees_with_serde_json(text in nearly_json()) {
            prop_assert_eq!(check(text.as_bytes()).is_ok(), accepted_by_serde(text.as_bytes()));
        }

        #[test]
        fn accepts_what_serde_json_writes(value in any_json(), pretty: bool) {
            let text = if pretty {
                serde_json::to_string_pretty(&value).unwrap()
            } else {
                value.to_string()
            };
            prop_assert_eq!(check(text.as_bytes()), Ok(()));
            for cut in (0..text.len()).filter(|cut| text.is_char_boundary(*cut)) {
                let bytes = &text.as_bytes()[..cut];
                prop_assert_eq!(check(bytes).is_ok(), accepted_by_serde(bytes));
            }
        }

        #[test]
        fn any_bytes_are_survived(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            prop_assert_eq!(check(&bytes).is_ok(), accepted_by_serde(&bytes));
        }

        #[test]
        fn strings_are_unescaped(text in any::<String>()) {
            let written = serde_json::to_string(&text).unwrap();
            let mut scan = Scan::new(&written);
            let Ok(Some(Token::String(escaped))) = scan.next_token() else { panic!("{written}") };
            prop_assert_eq!(unescape(escaped), text.as_str());
            let wide: String = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
            prop_assert_eq!(unescape(&wide), text.as_str());
        }
    }
}
