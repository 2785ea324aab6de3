//! Tables as spreadsheets save them: each row is a JSON object, whose topic is named by its cells.
//!
//! The head is the first row that has the columns of the template, so titles above it do no harm. The same columns tell
//! which character divides cells.

mod cell;
mod csv;
mod template;

use std::io::{self, BufRead, Read as _};

use serde_json::Value;

pub(crate) use self::cell::DecimalMark;
use self::cell::{Ambiguous, Reading};
pub(super) use self::csv::RowProblem;
use self::csv::{Row, Rows};
use self::template::PathProblem;
pub(crate) use self::template::Template;
use super::LINE_BYTES_MAX;
use quorate_domain::topic::path::TopicPath;

/// Rows in which the head is looked for.
const HEAD_ROWS_MAX: usize = 20;
/// What divides cells, the most usual first.
const DELIMITERS: [u8; 3] = *b",;\t";

/// How tables are read.
#[derive(Debug, Clone)]
pub(crate) struct TableOptions {
    /// How topics are named.
    pub(crate) template: Template,
    /// All cells are texts.
    pub(crate) is_text: bool,
    /// How numbers are written.
    pub(crate) decimal: Option<DecimalMark>,
}

/// What is wrong with a table.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TableProblem {
    /// Perhaps with another spelling.
    #[error(
        "the table has no column {column:?}, which --topic refers to; its columns are {columns:?}"
    )]
    NoColumn {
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
    /// Lines end as on very old systems, so that all of the table is one line.
    #[error("the lines end with a carriage return alone; convert them: tr '\\r' '\\n'")]
    LineEnds,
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
    #[error("{cell:?} is in column {number}, which has no name")]
    NoName {
        /// What it is.
        cell: String,
        /// Counted from 1.
        number: usize,
    },
    /// A cell that can mean two things.
    #[error("column {column:?}: {problem}")]
    Cell {
        /// Which.
        column: String,
        /// What is wrong with it.
        problem: Ambiguous,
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
    columns: Vec<String>,
    delimiter: u8,
    template: Template,
    reading: Reading,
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
        mut text: Box<dyn BufRead + Send>,
        options: TableOptions,
    ) -> Result<Self, (u64, TableProblem)> {
        let TableOptions { template, is_text, decimal } = options;
        let head = Head::find(&mut text, &template)?;
        let mut names: Vec<&String> = head.names().collect();
        names.sort_unstable();
        if let Some([name, _]) = names.array_windows().find(|[one, other]| one == other) {
            return Err((head.line, TableProblem::SameName { column: (*name).clone() }));
        }
        let Head { columns, delimiter, read, .. } = head;
        let reading = match (is_text, decimal) {
            (true, _) => Reading::Text,
            (false, Some(mark)) => Reading::Numbers(mark),
            // A comma that divides cells cannot stand in a number.
            (false, None) if delimiter == b',' => Reading::Numbers(DecimalMark::Point),
            (false, None) => Reading::Unknown,
        };
        Ok(Self { rows: Rows::new(text, delimiter, read), columns, delimiter, template, reading })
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
        let columns = self.columns.len();
        let is_empty = |cell: &String| cell.trim().is_empty();
        if row.cells.len() < columns || !row.cells.iter().skip(columns).all(is_empty) {
            let (cells, delimiter) = (row.cells.len(), char::from(self.delimiter));
            return Err(TableProblem::Width { cells, columns, delimiter });
        }
        let cell = |name: &str| row.cells.get(place(&self.columns, name)?).map(String::as_str);
        let topic = self.template.path(cell)?;
        let mut value = String::from("{");
        for (at, (column, cell)) in self.columns.iter().zip(&row.cells).enumerate() {
            if column.is_empty() {
                if is_empty(cell) {
                    continue;
                }
                return Err(TableProblem::NoName { cell: cell.clone(), number: at + 1 });
            }
            let json = cell::json(cell, self.reading);
            let json =
                json.map_err(|problem| TableProblem::Cell { column: column.clone(), problem })?;
            if value.len() > 1 {
                value.push(',');
            }
            value.push_str(&format!("{}:{json}", Value::from(column.as_str())));
        }
        value.push('}');
        Ok(TableRow { line: row.line, topic, value })
    }
}

/// The names of the columns.
#[derive(Debug, Clone)]
struct Head {
    line: u64,
    columns: Vec<String>,
    delimiter: u8,
    /// Lines up to its end.
    read: u64,
}

impl Head {
    /// Reads up to the first row that has the columns of a template.
    fn find(text: &mut dyn BufRead, template: &Template) -> Result<Self, (u64, TableProblem)> {
        let (mut read, mut widest) = (0, None::<Self>);
        let mut delimiters = DELIMITERS.to_vec();
        for _ in 0..HEAD_ROWS_MAX {
            let line = read + 1;
            let row = head_row(text, &mut read);
            let row = row.map_err(|error| (line, RowProblem::from(error).into()))?;
            if row.is_empty() {
                break;
            }
            if has_return_outside_of_quotes(row.trim_ascii()) {
                return Err((line, TableProblem::LineEnds));
            }
            // A line for the spreadsheet, which does not show it.
            if let Some([delimiter, ..]) = row.trim_ascii_start().strip_prefix(b"sep=") {
                delimiters = vec![*delimiter];
                continue;
            }
            let heads = delimiters.iter().filter_map(|delimiter| {
                let cells = csv::cells(&row, *delimiter)?;
                let columns: Vec<_> = cells.iter().map(|cell| cell.trim().to_owned()).collect();
                let is_blank = columns.iter().all(String::is_empty);
                (!is_blank).then_some(Self { line, columns, delimiter: *delimiter, read })
            });
            let heads: Vec<Self> = heads.collect();
            let fitting = heads.iter().filter(|head| head.missing(template).is_none());
            // The first of those that have the most columns.
            if let Some(head) = fitting.rev().max_by_key(|head| head.columns.len()) {
                return Ok(head.clone());
            }
            let width = |head: &Self| head.names().count();
            for head in heads {
                if widest.as_ref().is_none_or(|widest| width(widest) < width(&head)) {
                    widest = Some(head);
                }
            }
        }
        let widest = widest.ok_or_else(|| (read.max(1), TableProblem::Empty))?;
        let column = widest.missing(template).unwrap_or_default().to_owned();
        let columns = widest.names().cloned().collect();
        Err((widest.line, TableProblem::NoColumn { column, columns }))
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        self.columns.iter().filter(|name| !name.is_empty())
    }

    /// A column of the template that is not there.
    fn missing<'a>(&self, template: &'a Template) -> Option<&'a str> {
        template.columns().find(|name| place(&self.columns, name).is_none())
    }
}

/// The column of a name. If none is spelled like that, one in which only the case of letters differs.
fn place(columns: &[String], name: &str) -> Option<usize> {
    let exact = columns.iter().position(|column| column == name);
    exact.or_else(|| {
        let name = name.to_lowercase();
        let mut similar =
            columns.iter().enumerate().filter(|(_, column)| column.to_lowercase() == name);
        similar.next().filter(|_| similar.next().is_none()).map(|(at, _)| at)
    })
}

/// A row of which nobody knows yet what divides its cells. The name of a column may have several lines.
fn head_row(text: &mut dyn BufRead, lines: &mut u64) -> io::Result<Vec<u8>> {
    let mut row = Vec::new();
    let quotes = |row: &[u8]| row.iter().filter(|byte| **byte == b'"').count();
    loop {
        let most = (LINE_BYTES_MAX as u64).saturating_sub(row.len() as u64);
        if (&mut *text).take(most).read_until(b'\n', &mut row)? == 0 {
            return Ok(row);
        }
        *lines += 1;
        if quotes(&row) % 2 == 0 {
            return Ok(row);
        }
    }
}

fn has_return_outside_of_quotes(row: &[u8]) -> bool {
    row.split(|byte| *byte == b'"').step_by(2).any(|outside| outside.contains(&b'\r'))
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn read_with(
        text: &str,
        template: &str,
        decimal: Option<DecimalMark>,
    ) -> Result<String, String> {
        let template = Template::parse(template).unwrap();
        let text = Box::new(Cursor::new(text.to_owned()));
        let named = |(line, problem): (u64, TableProblem)| format!("line {line}: {problem}");
        let options = TableOptions { template, is_text: false, decimal };
        let mut table = Table::open(text, options).map_err(named)?;
        let mut found = String::new();
        while let Some(row) = table.next().map_err(named)? {
            found += &format!("{} {} {}\n", row.line, row.topic, row.value);
        }
        Ok(found)
    }

    fn read(text: &str, template: &str) -> Result<String, String> {
        read_with(text, template, None)
    }

    const EXPECTED: &str = "2 shop/Berlin/A 1 {\"city\":\"Berlin\",\"article no\":\"A 1\",\"price\":19.50}\n\
        3 shop/Köln/007 {\"city\":\"Köln\",\"article no\":\"007\",\"price\":null}\n";

    #[test]
    fn rows_are_objects_under_the_names_of_their_columns() {
        let template = "shop/{city}/{article no}";
        let table = "city,article no,price\nBerlin,A 1,19.50\nKöln,007,\n";
        assert_eq!(read(table, template).as_deref(), Ok(EXPECTED));
        for delimiter in [";", "\t"] {
            assert_eq!(read(&table.replace(',', delimiter), template).as_deref(), Ok(EXPECTED));
        }
        assert_eq!(read(&table.replace('\n', "\r\n"), template).as_deref(), Ok(EXPECTED));
        let spaced = table.replace(',', " , ");
        assert_eq!(read(&spaced, "shop/{City}/{ARTICLE NO}").as_deref(), Ok(EXPECTED));
        let quoted = table.replace("price", "\"price\"").replace("Berlin", "\"Berlin\"");
        assert_eq!(read(&quoted, template).as_deref(), Ok(EXPECTED));
    }

    #[test]
    fn titles_and_empty_rows_are_passed_over() {
        let table = "sep=;\nPrices of May;;\n\n;;\ncity ; price;\nBerlin;5;\n;;\n\nKöln;6;;;\n";
        let expected =
            "6 Berlin {\"city\":\"Berlin\",\"price\":5}\n9 Köln {\"city\":\"Köln\",\"price\":6}\n";
        assert_eq!(read(table, "{city}").as_deref(), Ok(expected));
    }

    #[test]
    fn a_comma_in_a_number_has_to_be_named() {
        let table = "city;price\nBerlin;1.234,50\n";
        let refused = read(table, "{city}").unwrap_err();
        assert!(refused.starts_with("line 2: column \"price\": \"1.234,50\""), "{refused}");
        let comma = read_with(table, "{city}", Some(DecimalMark::Comma));
        assert_eq!(comma.as_deref(), Ok("2 Berlin {\"city\":\"Berlin\",\"price\":1234.50}\n"));
    }

    #[test]
    fn what_is_wrong_is_named_with_its_line() {
        for (table, expected) in [
            ("", "line 1: the table has no rows"),
            ("\n\nTown,price\nBerlin,5\n", "line 3: the table has no column \"city\""),
            ("Town,price\nBerlin,5\n", "its columns are [\"Town\", \"price\"]"),
            ("city,price\rBerlin,5\r", "line 1: the lines end with a carriage return"),
            ("city,price\r\"Bad, Ems\",5\r", "line 1: the lines end with a carriage return"),
            ("\"city\",\"price\"\rBonn,5\r", "line 1: the lines end with a carriage return"),
            ("city,price,price\nBerlin,5,6\n", "line 1: two columns have the name \"price\""),
            ("city,price\nBerlin\n", "line 2: the row has 1 cells, and the table has 2 columns"),
            ("city,price\nBerlin,1,5\n", "line 2: the row has 3 cells"),
            ("city,\nBerlin,5\n", "line 2: \"5\" is in column 2"),
            ("city,price\nBerlin,5\n,6\n", "line 3: the cell in the column \"city\" is empty"),
            ("city,price\nBerlin/Mitte,5\n", "line 2: \"Berlin/Mitte\""),
            ("city,price\nBerlin,\"5\nKöln,6\n", "line 2: a quote that opens"),
        ] {
            let refused = read(table, "shop/{city}").unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
