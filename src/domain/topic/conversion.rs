//! Values that fit a topic of another type.
//!
//! | value | fits |
//! |---|---|
//! | a JSON string, a `string` | each other |
//! | a JSON number, an `int64`, a `double` | each other, if no digit is lost |
//! | JSON `null`, the null value of a type | each other |
//!
//! The log holds a value as it was sent, so its readers convert it again. A change of these results needs a feature level.

use bytes::Bytes;

use super::json::{Scan, Token, unescape};
use super::specification::TopicType;
use super::value::{TypedValue, double, int64, to_json};

/// The exact decimal form of a `double` has no more significant digits.
const DOUBLE_DIGITS_MAX: usize = 767;
/// An `int64` has no more digits.
const INT64_DIGITS_MAX: usize = 19;

impl TypedValue {
    /// The same value in another type. `None` if it has that type already, or does not fit it.
    #[must_use]
    pub fn converted(&self, to: TopicType) -> Option<Self> {
        convert(self.value_type, self.bytes.as_deref(), to)
    }
}

/// As [`TypedValue::converted`], for borrowed bytes.
pub(crate) fn convert(from: TopicType, bytes: Option<&[u8]>, to: TopicType) -> Option<TypedValue> {
    if from == to || from == TopicType::Binary || to == TopicType::Binary {
        return None;
    }
    let of = |bytes: Bytes| TypedValue { value_type: to, bytes: Some(bytes) };
    let of_number = |bytes: [u8; 8]| of(Bytes::copy_from_slice(&bytes));
    let null = TypedValue { value_type: to, bytes: None };
    match (from, bytes, to) {
        (TopicType::Json, bytes, _) => {
            let text = std::str::from_utf8(bytes?).ok()?;
            match (Scan::new(text).next_token().ok()??, to) {
                (Token::Null, _) => Some(null),
                (Token::String(escaped), TopicType::String) => {
                    Some(of(unescape(escaped).into_owned().into()))
                }
                (Token::Number(text), TopicType::Int64) => {
                    Some(of_number(Digits::of(text)?.int64()?.to_le_bytes()))
                }
                (Token::Number(text), TopicType::Double) => {
                    Some(of_number(exact_double(text)?.to_le_bytes()))
                }
                _ => None,
            }
        }
        (TopicType::Double, Some(bytes), _) if !double(bytes)?.is_finite() => None,
        (_, bytes, TopicType::Json) => Some(of(to_json(from, bytes).into())),
        (_, None, _) => Some(null),
        (TopicType::Int64, Some(bytes), TopicType::Double) => {
            let whole = int64(bytes)?;
            let number = whole as f64;
            (number as i128 == i128::from(whole)).then(|| of_number(number.to_le_bytes()))
        }
        (TopicType::Double, Some(bytes), TopicType::Int64) => {
            let number = double(bytes).filter(|number| number.fract() == 0.0)?;
            Some(of_number(i64::try_from(number as i128).ok()?.to_le_bytes()))
        }
        _ => None,
    }
}

/// The `double` that a JSON number represents, if it has all the digits that the number has.
fn exact_double(text: &str) -> Option<f64> {
    let written = Digits::of(text).filter(|it| it.digits.len() <= DOUBLE_DIGITS_MAX)?;
    let number: f64 = text.parse().ok()?;
    // Some languages write the shortest form, and others round to a fixed number of digits.
    let precision = written.digits.len().saturating_sub(1);
    let forms = [format!("{number:e}"), format!("{number:.precision$e}")];
    let is_kept = forms.iter().any(|form| Digits::of(form).as_ref() == Some(&written));
    (number.is_finite() && is_kept).then_some(number)
}

/// The number `digits * 10^exponent`, in a form that does not depend on its spelling.
#[derive(Debug, PartialEq, Eq, Default)]
struct Digits {
    is_negative: bool,
    /// Without zeros at either end, and so empty for zero.
    digits: String,
    exponent: i64,
}

impl Digits {
    fn of(number: &str) -> Option<Self> {
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = format!("{}{fraction}", whole.trim_start_matches('-'));
        let leading = all.trim_end_matches('0');
        if leading.is_empty() {
            return Some(Self::default());
        }
        let shift = (all.len() - leading.len()) as i64 - fraction.len() as i64;
        Some(Self {
            is_negative: whole.starts_with('-'),
            digits: leading.trim_start_matches('0').to_owned(),
            exponent: exponent.parse::<i64>().ok()?.checked_add(shift)?,
        })
    }

    fn int64(&self) -> Option<i64> {
        let zeros = usize::try_from(self.exponent).ok().filter(|it| *it <= INT64_DIGITS_MAX)?;
        let sign = if self.is_negative { "-" } else { "" };
        format!("{sign}0{}{}", self.digits, "0".repeat(zeros)).parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::topic::value::{from_text, to_text};
    use TopicType::{Binary, Double, Int64, Json, String as Text};

    #[test]
    fn a_value_fits_only_if_nothing_is_lost() {
        for (from, text, to, expected) in [
            (Json, r#" "a\"\u00e9" "#, Text, Some("a\"é")),
            (Text, "{\"a\":1}", Json, Some(r#""{\"a\":1}""#)),
            (Json, "43.5", Double, Some("43.5")),
            (Json, "100", Double, Some("100.0")),
            (Json, "0.1", Double, Some("0.1")),
            (Json, "0.10000000000000001", Double, Some("0.1")),
            (Json, "0.100000000000000000001", Double, None),
            (Json, "9007199254740993", Double, None),
            (Json, "1e999", Double, None),
            (Json, "1e-999", Double, None),
            (Json, "100", Int64, Some("100")),
            (Json, "1.00e2", Int64, Some("100")),
            (Json, "-0.0", Int64, Some("0")),
            (Json, "-9223372036854775808", Int64, Some("-9223372036854775808")),
            (Json, "9223372036854775808", Int64, None),
            (Json, "1e9223372036854775807", Int64, None),
            (Json, "1.5", Int64, None),
            (Json, "\"5\"", Int64, None),
            (Json, "5", Text, None),
            (Json, "[\"a\"]", Text, None),
            (Json, "true", Text, None),
            (Json, "null", Double, Some("null")),
            (Json, "null", Binary, None),
            (Text, "5", Int64, None),
            (Text, "5", Binary, None),
            (Int64, "5", Text, None),
            (Int64, "9007199254740993", Json, Some("9007199254740993")),
            (Int64, "9007199254740992", Double, Some("9007199254740992.0")),
            (Int64, "9007199254740993", Double, None),
            (Int64, "9223372036854775807", Double, None),
            (Double, "100", Int64, Some("100")),
            (Double, "1.5", Int64, None),
            (Double, "1e19", Int64, None),
            (Double, "43.5", Json, Some("43.5")),
            (Double, "NaN", Json, None),
            (Double, "Infinity", Int64, None),
        ] {
            let found = convert(from, Some(&from_text(from, text).unwrap()), to);
            let found = found.map(|value| to_text(to, value.bytes.as_deref()));
            assert_eq!(found.as_deref(), expected, "{from} {text} to {to}");
        }
        assert_eq!(convert(Text, None, Json).unwrap().bytes.unwrap(), "null");
        assert_eq!(convert(Text, None, Int64).unwrap().bytes, None);
        assert_eq!(convert(Json, None, Text), None);
    }

    proptest! {
        #[test]
        fn numbers_come_back_from_json(bits: u64) {
            for value_type in [Int64, Double] {
                let bytes = Some(Bytes::copy_from_slice(&bits.to_le_bytes()));
                let value = TypedValue { value_type, bytes };
                if let Some(json) = value.converted(Json) {
                    prop_assert_eq!(json.converted(value_type), Some(value));
                }
            }
        }
    }
}
