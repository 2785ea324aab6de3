//! Cells of a table as JSON.
//!
//! A table does not say what its cells mean. Unless the user specifies a column's type, each cell is classified, and the
//! column's cells decide together.

use clap::ValueEnum;
use serde_json::Value;

use super::number::{
    DecimalMark, Number, may_be_address_or_list, resembles_number, shows_thousands,
};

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
         --decimal comma, or --column NAME=string"
    )]
    Ambiguous,
    #[error(
        "has a decimal comma: add --decimal comma to load it as a number, or --column NAME=string to keep it as a string"
    )]
    DecimalComma,
    #[error(
        "is not a finite number: remove any unit, currency or percent sign, check --decimal, or give the column \
         the type string"
    )]
    NoNumber,
    #[error("is not true, false, 1 or 0: correct the cell, or give the column the type string")]
    NoBoolean,
    #[error(
        "has another decimal separator than --decimal says: correct the option or the cell, or pass --column NAME=string"
    )]
    OtherMark,
    #[error("is a number among true and false: pass --column NAME=boolean or --column NAME=string")]
    AmongBooleans,
}

/// What a cell says about the type of its column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// It can mean nothing else.
    Number {
        has_thousands: bool,
    },
    /// It is a number if its separator is known.
    Unclear(CellProblem),
    /// Digits that a number would not keep, such as `01067`.
    Code,
    /// An address, a list or a number with thousands separators, such as `101,102,103`.
    Grouped,
    /// Such as `+49` or `12%`.
    LikeNumber,
    Boolean,
    /// Such as `NA`, which fits every column.
    Missing,
    Text,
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

/// Classifies a cell that is trimmed and not empty.
pub(super) fn kind(cell: &str, decimal: Decimal) -> Kind {
    if may_be_address_or_list(cell) {
        let is_number = matches!(number(cell, decimal, |_| true), Ok(Some(_)));
        return if is_number { Kind::Grouped } else { Kind::LikeNumber };
    }
    let is_certain = |mark| Number::parse(cell, mark).is_some_and(|number| number.is_certain);
    match number(cell, decimal, |number| number.is_certain) {
        Ok(Some(number)) => Kind::Number { has_thousands: shows_thousands(cell, &number.json) },
        Err(problem) => Kind::Unclear(problem),
        _ if is_certain(DecimalMark::Point) || is_certain(DecimalMark::Comma) => {
            Kind::Unclear(CellProblem::OtherMark)
        }
        _ if cell.bytes().all(|byte| byte.is_ascii_digit()) => Kind::Code,
        _ if resembles_number(cell) => Kind::LikeNumber,
        _ if is_one_of(cell, &["true", "false"]) => Kind::Boolean,
        _ if is_one_of(cell, &MISSING) => Kind::Missing,
        _ => Kind::Text,
    }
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

    /// The JSON of a cell that can only be a number.
    fn inferred(cell: &str, decimal: Decimal) -> Result<String, Kind> {
        match kind(cell, decimal) {
            Kind::Number { .. } => Ok(typed(cell, CellType::Number, decimal).unwrap()),
            other => Err(other),
        }
    }

    #[test]
    fn numbers_keep_their_digits() {
        let cells = "0 -0.5 1.50 123456789012345 0.30000000000000004 1e-05 1E+20 1.234E+05 5e-324 1234567890123456.0";
        for cell in cells.split(' ') {
            let expected = Ok(cell.to_owned());
            for decimal in [POINT, Decimal::ProbablyPoint, Decimal::Unknown] {
                assert_eq!(inferred(cell, decimal), expected);
            }
            assert_eq!(inferred(&cell.replace('.', ","), COMMA), expected);
        }
    }

    #[test]
    fn other_cells_are_classified() {
        for (cells, expected) in [
            ("007|1234567890123456", Kind::Code),
            ("+49|12E3|100,200,300|.5|5.|123 456", Kind::LikeNumber),
            ("12%|$5.00|5,50 €|(5)|5-|USD 5|5 kg|-inf|12,34,567.5|'5|٣|１２", Kind::LikeNumber),
            ("1,5", Kind::Unclear(CellProblem::DecimalComma)),
            ("1,234", Kind::Unclear(CellProblem::Ambiguous)),
            ("True|FALSE", Kind::Boolean),
            ("NaN|#N/A|-", Kind::Missing),
            ("2024-01-02|01.02.2024|12:30|1.2.3|x y|A 1|e|.|1e+999|a,b", Kind::Text),
        ] {
            for cell in cells.split('|') {
                assert_eq!(kind(cell, Decimal::ProbablyPoint), expected, "{cell}");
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
        ] {
            assert_eq!(inferred(cell, decimal).unwrap(), expected, "{cell}");
        }
        for cell in ["1,5", "-1.234,5", "1,5e-05"] {
            assert_eq!(
                inferred(cell, Decimal::Unknown),
                Err(Kind::Unclear(CellProblem::DecimalComma)),
                "{cell}"
            );
        }
        for cell in ["1.234", "1,234"] {
            assert_eq!(
                inferred(cell, Decimal::Unknown),
                Err(Kind::Unclear(CellProblem::Ambiguous)),
                "{cell}"
            );
        }
        assert_eq!(kind("1.5", COMMA), Kind::Unclear(CellProblem::OtherMark));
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
