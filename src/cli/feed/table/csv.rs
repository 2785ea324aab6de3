//! Rows of a table in CSV or TSV, each with its line.

use std::io;

use csv_core::{ReadRecordResult, Reader, ReaderBuilder};

use super::LINE_BYTES_MAX;
use super::lines::{Lines, is_line_end};

const QUOTE_ADVICE: &str = "inside a quoted cell, write a quote twice; if the file does not quote its cells, pass --no-quotes";

/// A row that cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RowProblem {
    /// The operating system refused, a compressed file is damaged, or the text has another encoding.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// A cell has no end.
    #[error("a quote that opens in this row is not closed; {QUOTE_ADVICE}")]
    OpenQuote,
    /// The parser would drop these quotes, and join all rows between them.
    #[error("a cell begins with a quote, and continues after the closing quote; {QUOTE_ADVICE}")]
    StrayQuote,
    /// One line is over the limit.
    #[error("longer than {LINE_BYTES_MAX} bytes")]
    TooLong,
}

/// How a table separates its cells.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    /// False if quotes are ordinary characters.
    pub(super) has_quotes: bool,
}

/// Where a row's text ends, relative to the quotes of its cells. The parser accepts any text, so quotes are checked here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quoting {
    CellStart,
    Unquoted,
    Open,
    Closed,
    /// In the white space after a closing quote.
    Padding,
    /// Text has followed a closing quote.
    Stray,
}

impl Quoting {
    /// The state after more text of the row.
    pub(super) fn after(self, text: &[u8], delimiters: &[u8]) -> Self {
        text.iter().fold(self, |state, byte| match (state, byte) {
            (Self::Open, b'"') => Self::Closed,
            (Self::Open | Self::Stray, _) => state,
            (Self::CellStart | Self::Closed, b'"') => Self::Open,
            _ if delimiters.contains(byte) => Self::CellStart,
            (Self::CellStart | Self::Unquoted, _) => Self::Unquoted,
            _ if byte.is_ascii_whitespace() => Self::Padding,
            _ => Self::Stray,
        })
    }
}

impl Dialect {
    pub(super) fn has_stray_quote(self, row: &[u8]) -> bool {
        self.has_quotes && Quoting::CellStart.after(row, &[self.delimiter]) == Quoting::Stray
    }

    /// Whether the multi-line cells of a row contain the delimiters of a whole row. Two stray quotes can join rows into
    /// valid CSV, and this is their only trace.
    pub(super) fn may_hide_rows(self, cells: &[String], columns: usize) -> bool {
        let multiline = cells.iter().filter(|cell| cell.contains(['\r', '\n']));
        let hidden = multiline.map(|cell| cell.matches(char::from(self.delimiter)).count());
        hidden.reduce(|sum, more| sum + more).is_some_and(|hidden| hidden + 1 >= columns)
    }
}

/// A row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Row {
    /// Where it begins, counted from 1.
    pub(super) line: u64,
    pub(super) cells: Vec<String>,
}

impl Row {
    /// Whether no cell has anything.
    pub(super) fn is_blank(&self) -> bool {
        self.cells.iter().all(|cell| cell.trim().is_empty())
    }
}

/// The rows below a table's head.
pub(super) struct Rows {
    lines: Lines,
    dialect: Dialect,
    parser: Parser,
    bytes: Vec<u8>,
}

impl Rows {
    pub(super) fn new(lines: Lines, dialect: Dialect) -> Self {
        Self { lines, dialect, parser: Parser::new(dialect), bytes: Vec::new() }
    }

    /// The next row, which may have several lines; none after the last.
    ///
    /// # Errors
    /// [`RowProblem`] with the line on which the row begins.
    pub(super) fn next(&mut self) -> Result<Option<Row>, (u64, RowProblem)> {
        let Self { lines, parser, bytes, .. } = self;
        bytes.clear();
        parser.begin();
        let line = lines.read() + 1;
        let failed = |problem| (line, problem);
        loop {
            let is_first = bytes.is_empty();
            let added = lines.append(bytes).map_err(failed)?;
            if added.is_empty() {
                return Ok(None);
            }
            if is_first && added.trim_ascii().is_empty() {
                // The parser passes over empty lines.
                return Ok(Some(Row { line, cells: Vec::new() }));
            }
            if parser.feed(added) {
                if self.dialect.has_stray_quote(bytes) {
                    return Err(failed(RowProblem::StrayQuote));
                }
                return Ok(Some(Row { line, cells: parser.cells() }));
            }
        }
    }
}

/// The cells of a text in this dialect; none if it is not exactly one row.
pub(super) fn cells(text: &[u8], dialect: Dialect) -> Option<Vec<String>> {
    let mut parser = Parser::new(dialect);
    let mut lines = text.split_inclusive(is_line_end);
    let is_one_row = lines.any(|line| parser.feed(line)) && lines.next().is_none();
    is_one_row.then(|| parser.cells())
}

/// Takes a row line by line.
struct Parser {
    csv: Reader,
    bytes: Vec<u8>,
    filled: usize,
    ends: Vec<usize>,
    cells: usize,
}

impl Parser {
    fn new(dialect: Dialect) -> Self {
        let csv =
            ReaderBuilder::new().delimiter(dialect.delimiter).quoting(dialect.has_quotes).build();
        Self { csv, bytes: Vec::new(), filled: 0, ends: Vec::new(), cells: 0 }
    }

    /// Begins a row.
    fn begin(&mut self) {
        (self.filled, self.cells) = (0, 0);
    }

    /// Whether the row ends with this line.
    fn feed(&mut self, line: &[u8]) -> bool {
        // No output is longer than its input.
        let most = (self.filled + line.len() + 1, self.cells + line.len() + 1);
        self.bytes.resize(self.bytes.len().max(most.0), 0);
        self.ends.resize(self.ends.len().max(most.1), 0);
        let mut parse = |input: &[u8]| {
            let bytes = self.bytes.get_mut(self.filled..).unwrap_or_default();
            let ends = self.ends.get_mut(self.cells..).unwrap_or_default();
            let (result, _, filled, cells) = self.csv.read_record(input, bytes, ends);
            self.filled += filled;
            self.cells += cells;
            matches!(result, ReadRecordResult::Record)
        };
        // The last line may have no end.
        parse(line) || !line.last().is_some_and(is_line_end) && parse(b"\n")
    }

    /// The cells of a whole row.
    fn cells(&self) -> Vec<String> {
        let mut begin = 0;
        let ends = self.ends.iter().take(self.cells);
        let cells = ends.map(|end| {
            let cell = self.bytes.get(begin..*end).unwrap_or_default();
            begin = *end;
            // Nothing is replaced: the input is valid UTF-8, and the parser cuts it only at ASCII characters.
            String::from_utf8_lossy(cell).into_owned()
        });
        cells.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// The line and the cells of each row.
    type Found = Vec<(u64, Vec<String>)>;

    fn rows(text: &'static [u8]) -> Result<Found, (u64, String)> {
        let mut rows = Rows::new(
            Lines::new(Box::new(Cursor::new(text))),
            Dialect { delimiter: b';', has_quotes: true },
        );
        let mut found = Vec::new();
        while let Some(row) = rows.next().map_err(|(line, problem)| (line, problem.to_string()))? {
            found.push((row.line, row.cells));
        }
        Ok(found)
    }

    #[test]
    fn rows_have_their_cells_and_lines() {
        let text = "a;b\r\n\n\"x;\"\"y\r\nz\"\"\";5\"\r\n;\nü;\"1\"";
        let row = |line: u64, cells: &[&str]| {
            (line, cells.iter().map(|cell| (*cell).to_owned()).collect::<Vec<String>>())
        };
        let expected = [
            row(1, &["a", "b"]),
            row(2, &[]),
            row(3, &["x;\"y\r\nz\"", "5\""]),
            row(5, &["", ""]),
            row(6, &["ü", "1"]),
        ];
        assert_eq!(rows(text.as_bytes()).unwrap(), expected);
        assert!(rows(b"").unwrap().is_empty());
    }

    #[test]
    fn damaged_rows_are_named_by_their_line() {
        let (line, problem) = rows(b"a;b\n1;\"2\n3;4\n").unwrap_err();
        assert!(line == 2 && problem.contains("not closed"), "{line}: {problem}");
    }
}
