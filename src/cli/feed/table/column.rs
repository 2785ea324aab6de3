//! The type of a column, which all of its cells decide together.

use super::TableProblem;
use super::cell::{self, CellProblem, CellType, Decimal, Kind};

/// How the cells of a column are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// The whole table has to be surveyed first.
    Undecided,
    /// As trimmed strings, and empty cells as null.
    Text,
    Typed(CellType),
    Ignored,
}

/// A cell and its line.
type Example = Option<(u64, String)>;

/// The cells of one column so far.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// Cells that are numbers, or would be with another `--decimal`.
    numbers: u64,
    texts: u64,
    has_booleans: bool,
    has_thousands: bool,
    /// Whether a number has more than digits, which no code has.
    has_quantities: bool,
    number: Example,
    code: Example,
    grouped: Example,
    /// The first cell that is none of the above, and not a missing value.
    other: Example,
    unclear: Option<(u64, String, CellProblem)>,
}

impl Census {
    /// Counts a cell that is trimmed and not empty.
    pub(super) fn add(&mut self, cell: &str, line: u64, decimal: Decimal) {
        let example = match cell::kind(cell, decimal) {
            Kind::Missing => return,
            Kind::Unclear(problem) => {
                self.numbers += 1;
                self.unclear.get_or_insert_with(|| (line, cell.to_owned(), problem));
                return;
            }
            Kind::Number { has_thousands } => {
                self.numbers += 1;
                self.has_thousands |= has_thousands;
                self.has_quantities |= !cell.bytes().all(|byte| byte.is_ascii_digit());
                &mut self.number
            }
            Kind::Code => &mut self.code,
            Kind::Grouped => &mut self.grouped,
            Kind::LikeNumber => &mut self.other,
            Kind::Boolean => {
                self.has_booleans = true;
                return;
            }
            Kind::Text => {
                self.texts += 1;
                &mut self.other
            }
        };
        example.get_or_insert_with(|| (line, cell.to_owned()));
    }

    /// How the column is read.
    ///
    /// # Errors
    /// The first cell that leaves the type in doubt, and its line.
    pub(super) fn decide(self, column: &str) -> Result<Reading, (u64, TableProblem)> {
        // A few numbers among names, such as the title 1984, are names too.
        if self.texts > self.numbers {
            return Ok(Reading::Text);
        }
        let column = column.to_owned();
        if let Some((line, cell, problem)) = self.unclear {
            return Err((line, TableProblem::Cell { column, problem, cell }));
        }
        let Some((number_line, number)) = self.number else {
            let has_strings = self.other.or(self.code).or(self.grouped).is_some();
            let is_boolean = self.has_booleans && !has_strings;
            return Ok(if is_boolean { Reading::Typed(CellType::Boolean) } else { Reading::Text });
        };
        let has_codes = self.code.is_some();
        let strings = [
            self.other,
            self.code.filter(|_| self.has_quantities),
            self.grouped.filter(|_| !self.has_thousands),
        ];
        match strings.into_iter().flatten().min() {
            Some((line, cell)) => {
                Err((line, TableProblem::Mixed { column, cell, number, number_line }))
            }
            None if self.has_booleans => Err((
                number_line,
                TableProblem::Cell { column, problem: CellProblem::AmongBooleans, cell: number },
            )),
            // If 01067 is a postal code, so is 10115.
            None if has_codes => Ok(Reading::Text),
            None => Ok(Reading::Typed(CellType::Number)),
        }
    }
}
