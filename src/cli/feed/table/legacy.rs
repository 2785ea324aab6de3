//! Converts tables in Windows-1252, or with a carriage return (CR) as the line end, to UTF-8 with line feeds (LF).
//!
//! A pipe can be read only once, so the first line end decides about line ends, and the first line that is not ASCII
//! decides about the encoding.

use std::io::{self, BufRead, Cursor, Read};

use super::LINE_BYTES_MAX;
use super::csv::Quoting;
use super::head::DELIMITERS;
use crate::feed::findings::{Findings, Subject};

/// The characters from 0x80 to 0x9f, with NUL for an unassigned byte. All other bytes equal their code points.
const WINDOWS_1252: &str = "€\0‚ƒ„…†‡ˆ‰Š‹Œ\0Ž\0\0‘’“”•–—˜™š›œ\0žŸ";

#[derive(Clone, Copy, PartialEq, Eq)]
enum LineEnd {
    /// In the first row, where a quoted cell may contain any line break.
    Unknown(Quoting),
    Feed,
    Return,
}

/// The converted text of a table.
pub(super) struct Converted {
    source: Box<dyn BufRead + Send>,
    has_quotes: bool,
    line_end: LineEnd,
    is_utf8: Option<bool>,
    line: Cursor<Vec<u8>>,
    lines_read: u64,
    findings: Findings,
}

impl Converted {
    pub(super) fn new(
        source: Box<dyn BufRead + Send>,
        has_quotes: bool,
        findings: Findings,
    ) -> Self {
        let (line_end, line) = (LineEnd::Unknown(Quoting::CellStart), Cursor::default());
        Self { source, has_quotes, line_end, is_utf8: None, line, lines_read: 0, findings }
    }

    /// Stops just above the limit of a line, which the reader of rows then refuses.
    fn next_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        if self.line_end == LineEnd::Feed {
            self.source.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line)?;
            return Ok(line);
        }
        while line.len() <= LINE_BYTES_MAX && !line.ends_with(b"\n") {
            let Some(byte) = self.peek()? else { break };
            self.source.consume(1);
            let is_return = byte == b'\r' && self.peek()? != Some(b'\n');
            if let LineEnd::Unknown(quoting) = self.line_end {
                let is_quoted = self.has_quotes && quoting == Quoting::Open;
                // Some programs on Windows end their lines with CR CR LF.
                self.line_end = if !is_quoted && is_return && self.peek()? != Some(b'\r') {
                    LineEnd::Return
                } else if !is_quoted && byte == b'\n' {
                    LineEnd::Feed
                } else {
                    LineEnd::Unknown(quoting.after(&[byte], &DELIMITERS))
                };
            }
            line.push(if is_return && self.line_end == LineEnd::Return { b'\n' } else { byte });
        }
        Ok(line)
    }

    fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.source.fill_buf()?.first().copied())
    }

    /// A line that does not fit the encoding stays as it is, so that the reader of rows reports the wrong byte.
    fn decoded(&mut self, line: Vec<u8>) -> Vec<u8> {
        let is_valid = || std::str::from_utf8(&line).is_ok();
        if line.is_ascii() || *self.is_utf8.get_or_insert_with(is_valid) {
            return line;
        }
        let letter = |byte: &u8| match byte {
            0x80..=0x9f => {
                WINDOWS_1252.chars().nth(usize::from(byte - 0x80)).filter(|it| *it != '\0')
            }
            _ => Some(char::from(*byte)),
        };
        let Some(text) = line.iter().map(letter).collect::<Option<String>>() else { return line };
        let cell = text.split(DELIMITERS.map(char::from)).find(|cell| !cell.is_ascii());
        self.findings.add(Subject::Windows1252, self.lines_read, cell.unwrap_or_default().trim());
        text.into_bytes()
    }
}

impl Read for Converted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.line.fill_buf()?.is_empty() {
            let line = self.next_line()?;
            self.lines_read += 1;
            self.line = Cursor::new(self.decoded(line));
        }
        self.line.read(buffer)
    }
}
