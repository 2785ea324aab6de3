//! The lines of a table. Each ends with CR, LF or CRLF.

use std::io::BufRead;

use super::LINE_BYTES_MAX;
use super::csv::RowProblem;

/// A text that is read line by line.
pub(super) struct Lines {
    text: Box<dyn BufRead + Send>,
    read: u64,
    /// Whether the last line has ended at a CR. Waiting for an LF after it would hold back a row of a pipe.
    is_after_return: bool,
}

impl Lines {
    pub(super) fn new(text: Box<dyn BufRead + Send>) -> Self {
        Self { text, read: 0, is_after_return: false }
    }

    /// The number of lines that have been read.
    pub(super) fn read(&self) -> u64 {
        self.read
    }

    /// Appends the next line to a row, which is either empty or has an open quote. Returns the appended bytes, of which
    /// there are none at the end of the text.
    ///
    /// # Errors
    /// [`RowProblem`] if the text cannot be read, if it ends inside the row, or if the row is too long.
    pub(super) fn append<'a>(&mut self, row: &'a mut Vec<u8>) -> Result<&'a [u8], RowProblem> {
        let begin = row.len();
        if self.is_after_return && self.text.fill_buf()?.starts_with(b"\n") {
            self.text.consume(1);
            // Inside a quoted cell, the whole line end belongs to the value.
            row.extend((begin > 0).then_some(b'\n'));
        }
        let line_begin = row.len();
        while row.len() <= LINE_BYTES_MAX {
            let available = self.text.fill_buf()?;
            let Some(part) = available.split_inclusive(is_line_end).next() else { break };
            let (length, is_complete) = (part.len(), part.last().is_some_and(is_line_end));
            row.extend_from_slice(part);
            self.text.consume(length);
            if is_complete {
                break;
            }
        }
        let (is_at_end, is_too_long) = (row.len() == line_begin, row.len() > LINE_BYTES_MAX);
        if begin > 0 && (is_at_end || is_too_long) {
            return Err(RowProblem::OpenQuote);
        }
        if is_too_long {
            return Err(RowProblem::TooLong);
        }
        self.read += u64::from(!is_at_end);
        self.is_after_return = row.ends_with(b"\r");
        Ok(row.get(begin..).unwrap_or_default())
    }
}

pub(super) fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}
