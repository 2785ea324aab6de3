//! Cells of a table as JSON.
//!
//! A table does not say what its cells mean. Unless the user specifies a column's type, only what can mean nothing else
//! becomes a number. Everything else stays text, and is classified so that the load can report it.

use clap::ValueEnum;
use serde_json::Value;

use super::number::{DecimalMark, Number, resembles_number};
use crate::feed::findings::Inferred;

/// How pandas, R, databases and spreadsheets write a missing value.
const MISSING: [&str; 9] = ["NA", "N/A", "#N/A", "<NA>", "NaN", "null", "None", "\\N", "-"];

/// The JSON type of a column's cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum CellType {
    Number,
    String,
    Boolean,
}

/// The argument of `--column`.
#[derive(Debug, Clone)]
pub(crate) struct TypedColumn {
    pub(super) name: String,
    pub(super) cell_type: CellType,
}

impl TypedColumn {
    /// Parses `NAME=TYPE`.
    ///
    /// # Errors
    /// The expected form.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        const FORM: &str = "expected NAME=number, NAME=string or NAME=boolean";
        let (name, cell_type) = text.rsplit_once('=').ok_or(FORM)?;
        let cell_type = CellType::from_str(cell_type, true).map_err(|_| FORM)?;
        Ok(Self { name: name.trim().to_owned(), cell_type })
    }
}

/// What is known about a table's decimal separator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decimal {
    Specified(DecimalMark),
    /// Commas separate the cells, so a point marks decimals.
    ProbablyPoint,
    Unknown,
}

/// Why a cell cannot be loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CellProblem {
    #[error(
        "is ambiguous, because its separator may mark decimals or thousands: add --decimal point, \
         --decimal comma or --text"
    )]
    Ambiguous,
    #[error(
        "has a decimal comma: add --decimal comma to load it as a number, or --text to keep it as a string"
    )]
    DecimalComma,
    #[error(
        "is not a finite number: remove any unit, currency or percent sign, check --decimal, or give the column \
         the type string"
    )]
    NoNumber,
    #[error("is not true, false, 1 or 0: correct the cell, or give the column the type string")]
    NoBoolean,
}

/// A cell of a column whose type was specified.
///
/// # Errors
/// [`CellProblem`].
pub(super) fn typed(
    cell: &str,
    cell_type: CellType,
    decimal: Decimal,
) -> Result<String, CellProblem> {
    let trimmed = cell.trim();
    match cell_type {
        CellType::String => Ok(Value::from(cell).to_string()),
        _ if trimmed.is_empty() || is_one_of(trimmed, &MISSING) => Ok("null".to_owned()),
        CellType::Number => match number(trimmed, decimal, |_| true)? {
            Some(number) => Ok(number.json),
            None => Err(CellProblem::NoNumber),
        },
        CellType::Boolean if is_one_of(trimmed, &["true", "1"]) => Ok("true".to_owned()),
        CellType::Boolean if is_one_of(trimmed, &["false", "0"]) => Ok("false".to_owned()),
        CellType::Boolean => Err(CellProblem::NoBoolean),
    }
}

/// A cell of any other column, trimmed and not empty.
///
/// # Errors
/// [`CellProblem::Ambiguous`] or [`CellProblem::DecimalComma`].
pub(super) fn inferred(cell: &str, decimal: Decimal) -> Result<(String, Inferred), CellProblem> {
    let inferred = match number(cell, decimal, |number| number.is_certain) {
        Ok(Some(number)) => return Ok((number.json, Inferred::Number)),
        Err(problem) if decimal == Decimal::Unknown && cell.matches(',').count() < 2 => {
            return Err(problem);
        }
        // Digits with commas may also be a list.
        _ if resembles_number(cell) => Inferred::LikeNumber,
        _ if is_one_of(cell, &["true", "false"]) => Inferred::LikeBoolean,
        _ if is_one_of(cell, &MISSING) => Inferred::LikeNull,
        _ => Inferred::Text,
    };
    Ok((Value::from(cell).to_string(), inferred))
}

/// The number in a cell, if `is_wanted` accepts its form.
fn number(
    cell: &str,
    decimal: Decimal,
    is_wanted: fn(&Number) -> bool,
) -> Result<Option<Number>, CellProblem> {
    let read = |mark| Number::parse(cell, mark).filter(is_wanted);
    if let Decimal::Specified(mark) = decimal {
        return Ok(read(mark));
    }
    let with_point = read(DecimalMark::Point);
    let needs_mark = match (cell.contains(','), cell.contains('.')) {
        (false, false) => false,
        // A number with an exponent has no thousands separators.
        (false, true) if decimal == Decimal::ProbablyPoint || cell.contains(['e', 'E']) => false,
        (true, false) if with_point.is_some() => true,
        _ => read(DecimalMark::Comma).is_some(),
    };
    match with_point {
        _ if !needs_mark => Ok(with_point),
        None if cell.contains(',') => Err(CellProblem::DecimalComma),
        _ => Err(CellProblem::Ambiguous),
    }
}

fn is_one_of(cell: &str, words: &[&str]) -> bool {
    words.iter().any(|word| cell.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POINT: Decimal = Decimal::Specified(DecimalMark::Point);
    const COMMA: Decimal = Decimal::Specified(DecimalMark::Comma);

    #[test]
    fn numbers_keep_their_digits() {
        let cells = "0 -0.5 1.50 123456789012345 0.30000000000000004 1e-05 1E+20 1.234E+05 5e-324 1234567890123456.0";
        for cell in cells.split(' ') {
            let expected = Ok((cell.to_owned(), Inferred::Number));
            for decimal in [POINT, Decimal::ProbablyPoint, Decimal::Unknown] {
                assert_eq!(inferred(cell, decimal), expected);
            }
            assert_eq!(inferred(&cell.replace('.', ","), COMMA), expected);
        }
    }

    #[test]
    fn other_cells_stay_text_and_are_classified() {
        for (cells, expected) in [
            (
                "007|+49|12E3|1,5|1,234|100,200,300|.5|5.|1234567890123456|123 456",
                Inferred::LikeNumber,
            ),
            ("12%|$5.00|5,50 €|(5)|5-|USD 5|5 kg|-inf|12,34,567.5|'5|٣|１２", Inferred::LikeNumber),
            ("True|FALSE", Inferred::LikeBoolean),
            ("NaN|#N/A|-", Inferred::LikeNull),
            ("2024-01-02|01.02.2024|12:30|1.2.3|x y|A 1|e|.|1e+999", Inferred::Text),
        ] {
            for cell in cells.split('|') {
                assert_eq!(
                    inferred(cell, Decimal::ProbablyPoint),
                    Ok((Value::from(cell).to_string(), expected))
                );
            }
        }
    }

    #[test]
    fn an_ambiguous_separator_is_never_guessed() {
        for (cell, decimal, expected) in [
            ("1.234", COMMA, "1234"),
            ("1.234", Decimal::ProbablyPoint, "1.234"),
            ("1,234", POINT, "1234"),
            ("1.234.567,80", COMMA, "1234567.80"),
            ("−1\u{202f}234,5", COMMA, "-1234.5"),
            ("1,234.50", Decimal::Unknown, "1234.50"),
            ("1.5", COMMA, "\"1.5\""),
            ("1,2,3", COMMA, "\"1,2,3\""),
            ("a,b", Decimal::Unknown, "\"a,b\""),
        ] {
            assert_eq!(inferred(cell, decimal).unwrap().0, expected, "{cell}");
        }
        for cell in ["1,5", "-1.234,5", "1,5e-05"] {
            assert_eq!(inferred(cell, Decimal::Unknown), Err(CellProblem::DecimalComma), "{cell}");
        }
        for cell in ["1.234", "1,234"] {
            assert_eq!(inferred(cell, Decimal::Unknown), Err(CellProblem::Ambiguous), "{cell}");
        }
    }

    #[test]
    fn a_typed_column_has_only_its_type() {
        for (cell, cell_type, expected) in [
            ("007", CellType::Number, Ok("7")),
            ("+.5", CellType::Number, Ok("0.5")),
            ("(1 234.)", CellType::Number, Ok("-1234")),
            ("9007199254740993", CellType::Number, Ok("9007199254740993")),
            ("NA", CellType::Number, Ok("null")),
            ("1,234", CellType::Number, Err(CellProblem::Ambiguous)),
            ("12%", CellType::Number, Err(CellProblem::NoNumber)),
            ("inf", CellType::Number, Err(CellProblem::NoNumber)),
            ("1e", CellType::Number, Err(CellProblem::NoNumber)),
            (" 5 ", CellType::String, Ok("\" 5 \"")),
            ("", CellType::String, Ok("\"\"")),
            ("True", CellType::Boolean, Ok("true")),
            ("2", CellType::Boolean, Err(CellProblem::NoBoolean)),
        ] {
            assert_eq!(
                typed(cell, cell_type, Decimal::ProbablyPoint),
                expected.map(str::to_owned),
                "{cell}"
            );
        }
    }
}
