//! Values of topics: with their type, or bare.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

use base64::engine::general_purpose::STANDARD as BASE64;
use base64::{DecodeError, Engine as _};
use bytes::{BufMut, Bytes, BytesMut};
use memchr::{memchr2, memchr2_iter};
use serde::de::Error as _;
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::fields::TypeName;
use super::raw_values::{self, RAW_BYTES_MIN};
use super::{cause_of, put_text};
use crate::topic::WireValue;

/// Numbers of the topic types, as [`TypeName`] names them.
const STRING: u8 = 1;
pub(super) const JSON: u8 = 2;
pub(super) const BINARY: u8 = 3;
const INT64: u8 = 4;
const DOUBLE: u8 = 5;
/// JSON that is written as a string. No topic has this type; see [`spell_json_as_text`](super::spell_json_as_text).
pub(super) const JSON_TEXT: u8 = u8::MAX;
/// Binary that may be written raw. No topic has this type; see [`spell_binary_as_raw`](super::spell_binary_as_raw).
pub(super) const RAW_BINARY: u8 = u8::MAX - 1;

/// Room for what follows a value in its line. Without it, a buffer that has grown for a large value would grow again.
pub(super) const LINE_END_BYTES: usize = 128;

/// The start of the error for a value that does not fit its type.
pub(super) const MISFIT: &str = "the value is not";

/// JavaScript reads whole numbers exactly up to here.
const EXACT_MAX: u64 = 1 << 53;

/// Appends a value in its bare form: the hot path of events. `topic_type` is the type's number, and
/// `None` is the null value. Bytes that are not a value of the type are written as base64. JSON is not
/// checked here: the node checked it on arrival.
pub fn put_value(buffer: &mut BytesMut, topic_type: u8, value: Option<&[u8]>) {
    let Some(value) = value else { return buffer.put_slice(b"null") };
    // A buffer in memory takes everything.
    let _infallible = match (topic_type, <[u8; 8]>::try_from(value)) {
        (STRING | JSON_TEXT, _) => {
            put_text(buffer, &text_of(value));
            Ok(())
        }
        (JSON, _) => {
            put_json(buffer, value);
            Ok(())
        }
        (INT64, Ok(bytes)) => put_int64(buffer, i64::from_le_bytes(bytes)),
        (DOUBLE, Ok(bytes)) => put_double(buffer, f64::from_le_bytes(bytes)),
        _ => {
            put_base64(buffer, value);
            Ok(())
        }
    };
}

/// The strict check is several times as fast as the lossy conversion, and a node stores only valid strings.
fn text_of(value: &[u8]) -> Cow<'_, str> {
    str::from_utf8(value).map_or_else(|_| String::from_utf8_lossy(value), Cow::Borrowed)
}

fn put_json(buffer: &mut BytesMut, value: &[u8]) {
    let start = buffer.len();
    buffer.put_slice(value);
    // Within a string a line end is escaped, so these are between tokens.
    for at in memchr2_iter(b'\n', b'\r', value) {
        if let Some(byte) = buffer.get_mut(start + at) {
            *byte = b' ';
        }
    }
}

pub(super) fn put_base64(buffer: &mut BytesMut, value: &[u8]) {
    let (start, length) = (buffer.len(), value.len().div_ceil(3) * 4 + 2);
    buffer.reserve(length + LINE_END_BYTES);
    // The first and the last quote remain.
    buffer.put_bytes(b'"', length);
    let written = BASE64.encode_slice(value, buffer.get_mut(start + 1..).unwrap_or_default());
    debug_assert_eq!(written, Ok(length - 2));
}

fn put_int64(buffer: &mut BytesMut, number: i64) -> fmt::Result {
    match number.unsigned_abs() > EXACT_MAX {
        true => write!(buffer, "\"{number}\""),
        false => write!(buffer, "{number}"),
    }
}

fn put_double(buffer: &mut BytesMut, number: f64) -> fmt::Result {
    match number {
        number if number.is_finite() => write!(buffer, "{number:?}"),
        number if number.is_nan() => buffer.write_str("\"NaN\""),
        number if number > 0.0 => buffer.write_str("\"Infinity\""),
        _ => buffer.write_str("\"-Infinity\""),
    }
}

/// A value with its type, as clients write it. Numbers are read from their digits: none is rounded.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum TypedValue<'a> {
    String(Option<String>),
    #[serde(borrow)]
    Json(&'a RawValue),
    JsonText(String),
    #[serde(borrow)]
    Binary(Option<BinaryText<'a>>),
    #[serde(borrow)]
    Int64(Option<&'a RawValue>),
    #[serde(borrow)]
    Double(Option<&'a RawValue>),
}

/// Base64, or the placeholder of a raw value. Serde would copy a `Cow` that is directly within an `Option`.
#[derive(Deserialize)]
struct BinaryText<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for WireValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let misfit = |expected: &str| D::Error::custom(format_args!("{MISFIT} {expected}"));
        let (value_type, bytes) = match TypedValue::deserialize(deserializer)? {
            TypedValue::String(text) => (STRING, text.map(Bytes::from)),
            TypedValue::Json(value) => (JSON, Some(json_bytes(value))),
            TypedValue::JsonText(text) => {
                (JSON, Some(json_text(text).map_err(|expected| misfit(&expected))?))
            }
            TypedValue::Binary(text) => {
                let bytes = text.map(|text| binary(&text.0)).transpose();
                (BINARY, bytes.map_err(|expected| misfit(&expected))?)
            }
            TypedValue::Int64(number) => {
                let number = number.map(int64).transpose().map_err(misfit)?;
                (INT64, number.map(|number| Bytes::copy_from_slice(&number.to_le_bytes())))
            }
            TypedValue::Double(number) => {
                let number = number.map(double).transpose().map_err(misfit)?;
                (DOUBLE, number.map(|number| Bytes::copy_from_slice(&number.to_le_bytes())))
            }
        };
        Ok(Self { value_type, bytes })
    }
}

fn json_bytes(value: &RawValue) -> Bytes {
    Bytes::copy_from_slice(value.get().as_bytes())
}

fn json_text(text: String) -> Result<Bytes, String> {
    if let Err(error) = serde_json::from_str::<&RawValue>(&text) {
        let (line, column) = (error.line(), error.column().max(1));
        return Err(format!("JSON: {} in line {line}, column {column}", cause_of(&error)));
    }
    Ok(Bytes::from(text))
}

fn binary(text: &str) -> Result<Bytes, String> {
    if let Some(bytes) = raw_values::take(text) {
        return Ok(bytes);
    }
    BASE64.decode(text).map(Bytes::from).map_err(|error| match error {
        DecodeError::InvalidByte(at, _) => {
            format!("base64: character {} is not allowed there; use A-Z, a-z, 0-9, + and /, with = only at the end", at + 1)
        }
        _ => "base64: its last group of four characters is incomplete or wrongly padded with =".to_owned(),
    })
}

fn int64(number: &RawValue) -> Result<i64, &'static str> {
    let digits = number.get().trim_matches('"');
    digits.parse().map_err(
        |_| "an int64: write a whole number from -2^63 to 2^63 - 1, without a point or an exponent",
    )
}

fn double(number: &RawValue) -> Result<f64, &'static str> {
    match number.get().trim_matches('"') {
        "NaN" => Ok(f64::NAN),
        "Infinity" => Ok(f64::INFINITY),
        "-Infinity" => Ok(f64::NEG_INFINITY),
        // Digits that overflow do not mean infinity.
        digits => digits.parse().ok().filter(|number: &f64| number.is_finite()).ok_or(
            "a double: write a number within its range, or one of \"NaN\", \"Infinity\" and \"-Infinity\"",
        ),
    }
}

impl Serialize for WireValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let name = TypeName(self.value_type).known().unwrap_or("binary");
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry(name, &BareValue(self.value_type, self.bytes.as_deref()))?;
        map.end()
    }
}

/// A bare value, of the type of this number, within a message that serde writes.
pub(super) struct BareValue<'a>(pub(super) u8, pub(super) Option<&'a [u8]>);

impl Serialize for BareValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(value) = self.1 else { return serializer.serialize_none() };
        match (self.0, <[u8; 8]>::try_from(value).map(i64::from_le_bytes)) {
            (STRING | JSON_TEXT, _) => serializer.serialize_str(&text_of(value)),
            (JSON, _) if memchr2(b'\n', b'\r', value).is_none() => embed(value, serializer),
            (INT64, Ok(number)) if number.unsigned_abs() <= EXACT_MAX => {
                serializer.serialize_i64(number)
            }
            (JSON, _) | (INT64 | DOUBLE, Ok(_)) => {
                let mut text = BytesMut::new();
                put_value(&mut text, self.0, self.1);
                embed(&text, serializer)
            }
            (RAW_BINARY, _) if value.len() >= RAW_BYTES_MIN => serializer.serialize_bytes(value),
            _ => as_base64(value, serializer),
        }
    }
}

/// Writes JSON text as it is. Serde takes only text that it has checked.
fn embed<S: Serializer>(text: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    match serde_json::from_slice::<&RawValue>(text) {
        Ok(value) => value.serialize(serializer),
        // Invalid JSON, which a node never stores in a JSON topic.
        Err(_) => serializer.serialize_str(&String::from_utf8_lossy(text)),
    }
}

/// Writes a field of opaque bytes.
pub(crate) fn as_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&BASE64.encode(bytes))
}

/// A field that holds JSON text, which is embedded as JSON and not as a string.
pub(crate) mod inline {
    use super::{
        BareValue, Bytes, Deserialize, Deserializer, JSON, RawValue, Serialize, Serializer,
        json_bytes,
    };

    pub(crate) fn serialize<S: Serializer>(text: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        BareValue(JSON, Some(text)).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Bytes, D::Error> {
        <&RawValue>::deserialize(deserializer).map(json_bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bare(topic_type: u8, value: Option<&[u8]>) -> String {
        let mut buffer = BytesMut::new();
        put_value(&mut buffer, topic_type, value);
        String::from_utf8(buffer.to_vec()).unwrap()
    }

    #[test]
    fn values_have_a_bare_and_a_typed_form() {
        for (name, text, shown) in [
            ("string", r#""a \"b\"\n""#, r#""a \"b\"\n""#),
            ("string", "null", "null"),
            ("json", "null", "null"),
            ("json", r#"{"a": [1.0,"\u0041"]}"#, r#"{"a": [1.0,"\u0041"]}"#),
            ("binary", r#""AP8=""#, r#""AP8=""#),
            ("binary", r#""\/\/\/\/""#, r#""////""#),
            ("binary", r#""""#, r#""""#),
            ("int64", "-5", "-5"),
            ("int64", r#""5""#, "5"),
            ("int64", "9007199254740992", "9007199254740992"),
            ("int64", "9007199254740993", r#""9007199254740993""#),
            ("int64", r#""-9223372036854775808""#, r#""-9223372036854775808""#),
            ("double", "1943.5", "1943.5"),
            ("double", "5", "5.0"),
            ("double", "0.1e-300", "1e-301"),
            ("double", r#""NaN""#, r#""NaN""#),
            ("double", r#""-Infinity""#, r#""-Infinity""#),
            ("double", "null", "null"),
        ] {
            let line = format!("{{\"{name}\":{text}}}");
            let value: WireValue = serde_json::from_str(&line).unwrap();
            assert_eq!(bare(value.value_type, value.bytes.as_deref()), shown, "{line}");
            let typed = format!("{{\"{name}\":{shown}}}");
            assert_eq!(serde_json::to_string(&value).unwrap(), typed);
        }
        for line in [
            r#"{"int64":1.5}"#,
            r#"{"int64":9223372036854775808}"#,
            r#"{"double":1e400}"#,
            r#"{"double":"inf"}"#,
            r#"{"binary":"?"}"#,
            r#"{"binary":"raw"}"#,
            r#"{"json":}"#,
            r#"{"text":"a"}"#,
            r#"{"string":"a","json":1}"#,
            "{}",
        ] {
            assert!(serde_json::from_str::<WireValue>(line).is_err(), "{line}");
        }
    }

    #[test]
    fn json_text_is_kept_byte_for_byte() {
        let text = " {\r\n\t\"id\": 9007199254740993, \"a\": \"\\u0041\" }\n";
        let line = serde_json::json!({ "json_text": text }).to_string();
        let value: WireValue = serde_json::from_str(&line).unwrap();
        assert_eq!(value, WireValue { value_type: JSON, bytes: Some(Bytes::from(text)) });
        let spelt = WireValue { value_type: JSON_TEXT, ..value };
        assert_eq!(serde_json::to_string(&spelt).unwrap(), line);
    }

    #[test]
    fn line_ends_of_json_become_spaces() {
        assert_eq!(bare(JSON, Some(b"{\r\n\"a\\n\":\n1}")), "{  \"a\\n\": 1}");
    }

    proptest! {
        #[test]
        fn any_bytes_are_one_line_of_json(
            bytes in prop::collection::vec(any::<u8>(), 0..16), code in 0_u8..=6,
        ) {
            let value = WireValue { value_type: code, bytes: Some(bytes.into()) };
            let line = serde_json::to_string(&value).unwrap();
            prop_assert!(serde_json::from_str::<&RawValue>(&line).is_ok(), "{}", line);
            prop_assert!(!line.contains('\n'), "{}", line);
        }

        #[test]
        fn numbers_come_back(bits: u64) {
            for value_type in [INT64, DOUBLE] {
                let bytes = Some(Bytes::copy_from_slice(&bits.to_le_bytes()));
                let value = WireValue { value_type, bytes };
                let line = serde_json::to_string(&value).unwrap();
                let back: WireValue = serde_json::from_str(&line).unwrap();
                prop_assert!(back == value || line.contains("NaN"), "{}", line);
            }
        }
    }
}
