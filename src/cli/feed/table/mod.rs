//! Tables as spreadsheets save them: each row is a JSON object, whose topic is named by its cells.

mod cell;
mod column;
mod csv;
mod head;
mod lines;
mod number;
mod template;
#[cfg(test)]
mod tests;

use std::io::BufRead;

use serde_json::Value;

use self::cell::{CellProblem, CellType, Decimal};
use self::column::{Census, Reading};
use self::csv::{Row, Rows};
use self::head::{Head, place};
use self::lines::Lines;
use self::template::PathProblem;
use super::findings::{Findings, Subject};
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
    /// Whether a quoted cell may have lines that look like rows.
    pub(crate) is_multiline: bool,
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
    /// A column of numbers with a cell that is none.
    #[error(
        "column {column:?} has both {cell:?} and numbers such as {number} in line {number_line}: correct the cell, or \
         choose the type with --column '{column}=string' or --column '{column}=number'"
    )]
    Mixed {
        /// Which.
        column: String,
        /// The first cell that is no number.
        cell: String,
        /// The first cell that is one.
        number: String,
        /// Its line.
        number_line: u64,
    },
    /// Two stray quotes can join rows into valid CSV.
    #[error(
        "quotes join lines that look like separate rows: if the quotes are part of the text, pass --no-quotes; if the \
         cell really has several lines, pass --multiline"
    )]
    MergedRows,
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
    is_multiline: bool,
    /// Whether the user has said how an unnamed first column is used.
    is_index_chosen: bool,
    template: Template,
    decimal: Decimal,
    findings: Findings,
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
        let TableOptions { template, columns, has_quotes, is_multiline, is_text, decimal } =
            options;
        let mut lines = Lines::new(text);
        let head = Head::find(&mut lines, &template, has_quotes)?;
        let mut names: Vec<&String> = head.names().collect();
        names.sort_unstable();
        if let Some([name, _]) = names.array_windows().find(|[one, other]| one == other) {
            return Err((head.line, TableProblem::SameName { column: (*name).clone() }));
        }
        if !is_multiline && head.dialect.may_hide_rows(&head.columns, names.len()) {
            return Err((head.line, TableProblem::MergedRows));
        }
        let usual = if is_text { Reading::Typed(CellType::String) } else { Reading::Undecided };
        // A column without a name has no cells.
        let unless_unnamed = |name: &String| if name.is_empty() { Reading::Text } else { usual };
        let mut readings: Vec<_> = head.columns.iter().map(unless_unnamed).collect();
        let is_index_chosen = is_text
            || columns
                .iter()
                .map(|column| column.name.as_str())
                .chain(template.columns())
                .any(|name| place(&head.columns, name) == Some(0));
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
        let findings = findings.clone();
        Ok(Self {
            rows,
            head,
            readings,
            is_multiline,
            is_index_chosen,
            template,
            decimal,
            findings,
        })
    }

    /// Reads and checks all rows of `ahead`, and returns a reader of `text`, the same table, whose columns have their types.
    ///
    /// # Errors
    /// [`TableProblem`], and the line.
    pub(super) fn surveyed(
        ahead: Box<dyn BufRead + Send>,
        text: Box<dyn BufRead + Send>,
        options: &TableOptions,
        read: &ReadOptions,
    ) -> Result<Self, (u64, TableProblem)> {
        let mut table = Self::open(text, options.clone(), read)?;
        Self::open(ahead, options.clone(), read)?.survey(&mut table)?;
        Ok(table)
    }

    fn survey(mut self, again: &mut Self) -> Result<(), (u64, TableProblem)> {
        let mut censuses: Vec<_> = self.readings.iter().map(|_| Census::default()).collect();
        // The second reader reports the findings.
        self.findings = Findings::default();
        while let Some(row) = self.next_row()? {
            self.update(&row).map_err(|problem| (row.line, problem))?;
            for ((census, reading), cell) in censuses.iter_mut().zip(&self.readings).zip(&row.cells)
            {
                if *reading == Reading::Undecided && !cell.trim().is_empty() {
                    census.add(cell.trim(), row.line, self.decimal);
                }
            }
        }
        for ((census, reading), column) in
            censuses.into_iter().zip(&mut again.readings).zip(&self.head.columns)
        {
            if *reading == Reading::Undecided {
                *reading = census.decide(column)?;
            }
        }
        Ok(())
    }

    /// The next row that is not empty; none after the last.
    ///
    /// # Errors
    /// [`TableProblem`], and the line.
    pub(super) fn next(&mut self) -> Result<Option<TableRow>, (u64, TableProblem)> {
        let Some(row) = self.next_row()? else { return Ok(None) };
        self.update(&row).map(Some).map_err(|problem| (row.line, problem))
    }

    fn next_row(&mut self) -> Result<Option<Row>, (u64, TableProblem)> {
        loop {
            let row = self.rows.next().map_err(|(line, problem)| (line, problem.into()))?;
            if !row.as_ref().is_some_and(Row::is_blank) {
                return Ok(row);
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
        if !self.is_multiline && self.head.dialect.may_hide_rows(&row.cells, columns) {
            return Err(TableProblem::MergedRows);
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
            if is_index && !self.is_index_chosen {
                self.findings.add(Subject::IndexColumn, row.line, "");
            }
            let json = match reading {
                Reading::Typed(cell_type) => cell::typed(cell, *cell_type, self.decimal),
                _ if is_empty(cell) => Ok("null".to_owned()),
                _ => Ok(Value::from(cell.trim()).to_string()),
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
}
