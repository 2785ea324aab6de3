//! Tables as spreadsheets save them: each row is a JSON object, whose topic is named by its cells.

mod cell;
mod csv;
mod head;
mod lines;
mod number;
mod template;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::io::BufRead;

use serde_json::Value;

use self::cell::{CellProblem, CellType, Decimal};
use self::csv::{Row, Rows};
use self::head::{Head, place};
use self::lines::Lines;
use self::number::{may_be_address_or_list, shows_thousands};
use self::template::PathProblem;
use super::findings::{Findings, Inferred, Subject};
use super::{LINE_BYTES_MAX, ReadOptions};
use quorate_domain::topic::path::TopicPath;

pub(crate) use self::cell::TypedColumn;
pub(super) use self::csv::RowProblem;
pub(crate) use self::number::DecimalMark;
pub(crate) use self::template::Template;

/// How tables are read.
#[derive(Debug, Clone)]
pub(crate) struct TableOptions {
    /// How topics are named.
    pub(crate) template: Template,
    /// The columns whose type is specified.
    pub(crate) columns: Vec<TypedColumn>,
    /// False if quotes are ordinary characters.
    pub(crate) has_quotes: bool,
    /// The cells of all other columns are strings.
    pub(crate) is_text: bool,
    /// How numbers are written.
    pub(crate) decimal: Option<DecimalMark>,
}

/// What is wrong with a table.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TableProblem {
    /// Perhaps with another spelling.
    #[error(
        "the table has no column {column:?}, which {flag} refers to; its columns are {columns:?}"
    )]
    NoColumn {
        /// The option that names it.
        flag: &'static str,
        /// Which.
        column: String,
        /// Those that there are.
        columns: Vec<String>,
    },
    /// A JSON object has each name once.
    #[error("two columns have the name {column:?}: rename one of them")]
    SameName {
        /// Which.
        column: String,
    },
    /// There is nothing.
    #[error("the table has no rows")]
    Empty,
    /// Cells are missing, or there are too many.
    #[error(
        "the row has {cells} cells, and the table has {columns} columns: is a cell with {delimiter:?} or a line break not in quotes?"
    )]
    Width {
        /// How many it has.
        cells: usize,
        /// How many it should have.
        columns: usize,
        /// What divides them.
        delimiter: char,
    },
    /// A cell whose name nobody knows.
    #[error(
        "{cell:?} is in column {number}, which has no name: name it in the header, or delete it (in pandas: index=False)"
    )]
    NoName {
        /// What it is.
        cell: String,
        /// Counted from 1.
        number: usize,
    },
    /// A cell that is ambiguous, or does not have the type of its column.
    #[error("column {column:?}: {cell:?} {problem}")]
    Cell {
        /// Which.
        column: String,
        /// What is wrong with it.
        problem: CellProblem,
        /// Its text.
        cell: String,
    },
    /// The topic of a row.
    #[error("{0}")]
    Path(#[from] PathProblem),
    /// The row itself.
    #[error("{0}")]
    Row(#[from] RowProblem),
}

/// A table that is being read.
pub(super) struct Table {
    rows: Rows,
    head: Head,
    /// One for each column.
    readings: Vec<Reading>,
    /// For each column, whether it has had a number with thousands separators.
    has_thousands: Vec<Cell<bool>>,
    template: Template,
    decimal: Decimal,
    findings: Findings,
}

/// How the cells of a column are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reading {
    Inferred,
    Typed(CellType),
    Ignored,
}

/// A row as an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TableRow {
    pub(super) line: u64,
    pub(super) topic: TopicPath,
    /// A JSON object.
    pub(super) value: String,
}

impl Table {
    /// Reads the head of a table.
    ///
    /// # Errors
    /// [`TableProblem`], and the line.
    pub(super) fn open(
        text: Box<dyn BufRead + Send>,
        options: TableOptions,
        ReadOptions { ignored, findings, .. }: &ReadOptions,
    ) -> Result<Self, (u64, TableProblem)> {
        let TableOptions { template, columns, has_quotes, is_text, decimal } = options;
        let mut lines = Lines::new(text);
        let head = Head::find(&mut lines, &template, has_quotes)?;
        let mut names: Vec<&String> = head.names().collect();
        names.sort_unstable();
        if let Some([name, _]) = names.array_windows().find(|[one, other]| one == other) {
            return Err((head.line, TableProblem::SameName { column: (*name).clone() }));
        }
        if head.dialect.may_hide_rows(&head.columns, names.len()) {
            findings.add(Subject::MergedRows, head.line, "");
        }
        let usual = if is_text { Reading::Typed(CellType::String) } else { Reading::Inferred };
        let mut readings = vec![usual; head.columns.len()];
        let typed = columns
            .iter()
            .map(|column| ("--column", &column.name, Reading::Typed(column.cell_type)));
        let ignored = ignored.iter().map(|name| ("--ignore-field", name, Reading::Ignored));
        for (flag, name, chosen) in typed.chain(ignored) {
            let Some(reading) = place(&head.columns, name).and_then(|at| readings.get_mut(at))
            else {
                let (column, columns) = (name.clone(), head.names().cloned().collect());
                return Err((head.line, TableProblem::NoColumn { flag, column, columns }));
            };
            *reading = chosen;
        }
        let decimal = match decimal {
            Some(mark) => Decimal::Specified(mark),
            None if head.dialect.delimiter == b',' => Decimal::ProbablyPoint,
            None => Decimal::Unknown,
        };
        let rows = Rows::new(lines, head.dialect);
        let has_thousands = vec![Cell::new(false); readings.len()];
        let findings = findings.clone();
        Ok(Self { rows, head, readings, has_thousands, template, decimal, findings })
    }

    /// The next row that is not empty; none after the last.
    ///
    /// # Errors
    /// [`TableProblem`], and the line.
    pub(super) fn next(&mut self) -> Result<Option<TableRow>, (u64, TableProblem)> {
        loop {
            let row = self.rows.next().map_err(|(line, problem)| (line, problem.into()))?;
            let Some(row) = row else { return Ok(None) };
            if !row.is_blank() {
                return self.update(&row).map(Some).map_err(|problem| (row.line, problem));
            }
        }
    }

    fn update(&self, row: &Row) -> Result<TableRow, TableProblem> {
        let columns = self.head.columns.len();
        let is_empty = |cell: &String| cell.trim().is_empty();
        if row.cells.len() < columns || !row.cells.iter().skip(columns).all(is_empty) {
            let (cells, delimiter) = (row.cells.len(), char::from(self.head.dialect.delimiter));
            return Err(TableProblem::Width { cells, columns, delimiter });
        }
        if self.head.dialect.may_hide_rows(&row.cells, columns) {
            self.findings.add(Subject::MergedRows, row.line, "");
        }
        let cell = |name: &str| row.cells.get(place(&self.head.columns, name)?).map(String::as_str);
        let topic = self.template.path(cell)?;
        let mut value = String::from("{");
        let cells = self.head.columns.iter().zip(&self.readings).zip(&row.cells);
        for (at, ((column, reading), cell)) in cells.enumerate() {
            let is_index = at == 0 && self.head.has_index;
            if *reading == Reading::Ignored || (column.is_empty() || is_index) && is_empty(cell) {
                continue;
            }
            if column.is_empty() {
                return Err(TableProblem::NoName { cell: cell.clone(), number: at + 1 });
            }
            if is_index
                && *reading == Reading::Inferred
                && !self.template.columns().any(|name| name == column)
            {
                self.findings.add(Subject::IndexColumn, row.line, "");
            }
            let json = match reading {
                Reading::Typed(cell_type) => cell::typed(cell, *cell_type, self.decimal),
                _ => self.infer(at, column, cell.trim(), row.line),
            };
            let json = json.map_err(|problem| TableProblem::Cell {
                column: column.clone(),
                problem,
                cell: cell.clone(),
            })?;
            if value.len() > 1 {
                value.push(',');
            }
            value.push_str(&format!("{}:{json}", Value::from(column.as_str())));
        }
        value.push('}');
        Ok(TableRow { line: row.line, topic, value })
    }

    fn infer(&self, at: usize, column: &str, cell: &str, line: u64) -> Result<String, CellProblem> {
        if cell.is_empty() {
            return Ok("null".to_owned());
        }
        let has_thousands = self.has_thousands.get(at);
        let (json, inferred) =
            if may_be_address_or_list(cell) && !has_thousands.is_some_and(Cell::get) {
                (Value::from(cell).to_string(), Inferred::LikeNumber)
            } else {
                cell::inferred(cell, self.decimal)?
            };
        if let Some(has_thousands) = has_thousands
            && inferred == Inferred::Number
            && shows_thousands(cell, &json)
        {
            has_thousands.set(true);
        }
        self.findings.add_cell(column, inferred, line, cell);
        Ok(json)
    }
}
