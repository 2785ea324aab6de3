//! Cells of a table as JSON: which of them are numbers.
//!
//! A table does not say what its cells mean. So only what can mean nothing else becomes a number, with the digits that it
//! has; everything else stays the text that it is.

use std::borrow::Cow;

use serde_json::Value;

/// Digits that every reader of a number keeps.
const DIGITS_MAX: usize = 15;

/// How numbers with a fraction are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DecimalMark {
    /// 1234.5
    Point,
    /// 1234,5
    Comma,
}

/// How cells are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// All as text.
    Text,
    /// Numbers with this mark.
    Numbers(DecimalMark),
    /// Numbers, and nobody has said with which mark, where spreadsheets may write a comma.
    Unknown,
}

/// A cell that may mean two numbers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{cell:?} is ambiguous, because its separator may mark decimals or thousands: add --decimal point, \
     --decimal comma or --text"
)]
pub(crate) struct Ambiguous {
    cell: String,
}

/// A cell as JSON.
///
/// # Errors
/// [`Ambiguous`].
pub(super) fn json(cell: &str, reading: Reading) -> Result<Cow<'_, str>, Ambiguous> {
    let trimmed = cell.trim();
    let text = || Cow::Owned(Value::from(trimmed).to_string());
    let mark = match reading {
        Reading::Text => return Ok(Cow::Owned(Value::from(cell).to_string())),
        _ if trimmed.is_empty() => return Ok(Cow::Borrowed("null")),
        Reading::Numbers(mark) => mark,
        Reading::Unknown
            if is_grouped(trimmed)
                || is_number(&trimmed.replace(',', ".")) && trimmed.contains(',') =>
        {
            return Err(Ambiguous { cell: cell.to_owned() });
        }
        Reading::Unknown => DecimalMark::Point,
    };
    Ok(match mark {
        DecimalMark::Point if is_number(trimmed) => Cow::Borrowed(trimmed),
        DecimalMark::Comma if !trimmed.contains('.') || is_grouped(trimmed) => {
            let number = trimmed.replace('.', "").replace(',', ".");
            if is_number(&number) { Cow::Owned(number) } else { text() }
        }
        _ => text(),
    })
}

/// Whether it is a number as JSON writes it, without an exponent, and short enough to be kept by every reader. A leading
/// zero or a plus belongs to a code or a telephone number.
fn is_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, "0"));
    let are_digits =
        |text: &str| !text.is_empty() && text.bytes().all(|letter| letter.is_ascii_digit());
    are_digits(whole)
        && are_digits(fraction)
        && (whole == "0" || !whole.starts_with('0'))
        && digits.bytes().filter(u8::is_ascii_digit).count() <= DIGITS_MAX
}

/// Whether points may stand between its thousands: 1.234 or 1.234.567,8.
fn is_grouped(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let mut groups = digits.split(',').next().unwrap_or_default().split('.');
    let are_digits = |group: &str| group.bytes().all(|letter| letter.is_ascii_digit());
    let first = groups.next().unwrap_or_default();
    let mut others = groups.peekable();
    (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && are_digits(first)
        && others.peek().is_some()
        && others.all(|group| group.len() == 3 && are_digits(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_means_nothing_else_is_a_number() {
        let point = Reading::Numbers(DecimalMark::Point);
        for number in ["0", "-0.5", "19", "1.50", "1.234", "123456789012345"] {
            assert_eq!(json(number, point).as_deref(), Ok(number));
        }
        assert_eq!(json(" 7 ", point).as_deref(), Ok("7"));
        assert_eq!(json("", point).as_deref(), Ok("null"));
        for text in [
            "007",
            "+49",
            "1e5",
            "1,5",
            ".5",
            "5.",
            "-",
            "1234567890123456",
            "NaN",
            "true",
            "2024-01-02",
            "1.2.3",
            "x y",
            "٣",
        ] {
            assert_eq!(json(text, point).unwrap(), Value::from(text).to_string());
        }
        assert_eq!(json(" x ", point).as_deref(), Ok("\"x\""));
        assert_eq!(json(" x ", Reading::Text).as_deref(), Ok("\" x \""));
        assert_eq!(json("5", Reading::Text).as_deref(), Ok("\"5\""));
        assert_eq!(json("", Reading::Text).as_deref(), Ok("\"\""));
    }

    #[test]
    fn numbers_with_a_comma_need_to_be_named() {
        let comma = Reading::Numbers(DecimalMark::Comma);
        for (cell, expected) in [
            ("1,5", "1.5"),
            ("-0,25", "-0.25"),
            ("7", "7"),
            ("1.234", "1234"),
            ("1.234.567,80", "1234567.80"),
            ("1.5", "\"1.5\""),
            ("01.02.2024", "\"01.02.2024\""),
            ("1,2,3", "\"1,2,3\""),
        ] {
            assert_eq!(json(cell, comma).as_deref(), Ok(expected), "{cell}");
        }
        for (cell, expected) in [("7", "7"), ("1.5", "1.5"), ("21.50", "21.50"), ("a,b", "\"a,b\"")]
        {
            assert_eq!(json(cell, Reading::Unknown).as_deref(), Ok(expected), "{cell}");
        }
        for cell in ["1,5", "1.234", "-1.234,5"] {
            let refused = json(cell, Reading::Unknown).unwrap_err().to_string();
            assert!(refused.contains("--decimal comma"), "{refused}");
        }
    }
}
