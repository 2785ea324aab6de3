//! Values of one type as values of another.

use bytes::Bytes;

use super::{Missing, SourceValue};
use crate::limits::VALUE_BYTES_MAX;
use crate::topic::json::{Scan, Token, unescape};
use crate::topic::specification::TopicType;
use crate::topic::value::{double, from_text, int64, own, to_json, to_text};

/// The value in another type; none is the null value, or none yet.
pub(super) fn convert(
    from: TopicType,
    to: TopicType,
    value: SourceValue<'_>,
) -> Result<Option<Bytes>, Missing> {
    let missing = || Missing::NotConvertible(to);
    if from != to && (from == TopicType::Binary || to == TopicType::Binary) {
        return Err(missing());
    }
    let bytes = match value {
        SourceValue::Unknown => return Ok(None),
        SourceValue::Null if to == TopicType::Json => return Ok(Some(own(b"null"))),
        SourceValue::Null => return Ok(None),
        SourceValue::Bytes(bytes) => bytes,
    };
    if from == to {
        return Ok(Some(bytes.clone()));
    }
    let text = match from {
        TopicType::Json => scalar(std::str::from_utf8(bytes).map_err(|_| missing())?),
        _ => Some(to_text(from, Some(bytes))),
    };
    let converted = match (from, to) {
        (_, TopicType::Json) => Some(own(to_json(from, Some(bytes)).as_bytes())),
        (_, TopicType::String) => text.map(|text| own(text.as_bytes())),
        (TopicType::Int64, TopicType::Double) => {
            int64(bytes).map(|number| own(&(number as f64).to_le_bytes()))
        }
        (TopicType::Double, TopicType::Int64) => {
            double(bytes).and_then(nearest).map(|number| own(&number.to_le_bytes()))
        }
        _ => text.and_then(|text| from_text(to, &text).ok()).map(|bytes| own(&bytes)),
    };
    let converted = converted.ok_or_else(missing)?;
    // Quotes and escapes make a text longer.
    match converted.len() <= VALUE_BYTES_MAX {
        true => Ok(Some(converted)),
        false => Err(Missing::TooLarge),
    }
}

/// The text or number of a JSON value that is one.
fn scalar(text: &str) -> Option<String> {
    match Scan::new(text).next_token().ok()?? {
        Token::String(escaped) => Some(unescape(escaped).into_owned()),
        Token::Number(number) => Some(number.to_owned()),
        _ => None,
    }
}

/// The nearest whole number, halves away from zero; none if it does not fit.
fn nearest(number: f64) -> Option<i64> {
    // 2^63, the first double above all integers; its negative is an integer.
    const BEHIND: f64 = 9_223_372_036_854_775_808.0;
    let rounded = number.round();
    (-BEHIND..BEHIND).contains(&rounded).then_some(rounded as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRING: TopicType = TopicType::String;
    const JSON: TopicType = TopicType::Json;
    const INT64: TopicType = TopicType::Int64;
    const DOUBLE: TopicType = TopicType::Double;

    #[test]
    fn no_value_is_over_its_limit() {
        let text = |bytes: usize| Bytes::from("x".repeat(bytes));
        let longest = text(VALUE_BYTES_MAX - 2);
        assert!(convert(STRING, JSON, SourceValue::Bytes(&longest)).is_ok());
        let longer = text(VALUE_BYTES_MAX - 1);
        let refused = convert(STRING, JSON, SourceValue::Bytes(&longer));
        assert_eq!(refused, Err(Missing::TooLarge));
    }

    #[test]
    fn the_matrix_of_types() {
        for (from, text, to, expected) in [
            (STRING, "5", INT64, Some("5")),
            (STRING, "five", INT64, None),
            (STRING, "1.5", INT64, None),
            (STRING, "1.5", DOUBLE, Some("1.5")),
            (STRING, "a\"b", JSON, Some(r#""a\"b""#)),
            (INT64, "-7", STRING, Some("-7")),
            (INT64, "-7", DOUBLE, Some("-7.0")),
            (INT64, "-7", JSON, Some("-7")),
            (DOUBLE, "2.5", INT64, Some("3")),
            (DOUBLE, "-2.5", INT64, Some("-3")),
            (DOUBLE, "1e30", INT64, None),
            (DOUBLE, "NaN", INT64, None),
            (DOUBLE, "0.5", STRING, Some("0.5")),
            (DOUBLE, "0.5", JSON, Some("0.5")),
            (JSON, r#""a\"b""#, STRING, Some("a\"b")),
            (JSON, "12", STRING, Some("12")),
            (JSON, "[1]", STRING, None),
            (JSON, "true", STRING, None),
            (JSON, "12", INT64, Some("12")),
            (JSON, "\"12\"", INT64, Some("12")),
            (JSON, "12.5", INT64, None),
            (JSON, "12.5", DOUBLE, Some("12.5")),
            (JSON, "null", DOUBLE, None),
            (JSON, "{}", TopicType::Binary, None),
            (STRING, "x", TopicType::Binary, None),
            (STRING, "x", STRING, Some("x")),
        ] {
            let value = from_text(from, text).unwrap();
            let found = convert(from, to, SourceValue::Bytes(&value)).ok().flatten();
            let found = found.map(|bytes| to_text(to, Some(&bytes)));
            assert_eq!(found.as_deref(), expected, "{from} {text} to {to}");
        }
        assert_eq!(convert(STRING, JSON, SourceValue::Null), Ok(Some("null".into())));
        assert_eq!(convert(INT64, STRING, SourceValue::Null), Ok(None));
        assert_eq!(convert(JSON, INT64, SourceValue::Unknown), Ok(None));
    }
}
