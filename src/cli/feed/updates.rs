//! The updates of one input, read as they are asked for: lines of JSON, a JSON document, or a table.

use std::io::{self, BufRead, Cursor, Read};
use std::path::Path;
use std::vec;

use bytes::Bytes;
use indicatif::ProgressBar;

use super::ReadOptions;
use super::documents::{self, Item};
use super::input::{Input, Refused};
use super::line::{self, LineProblem, Update};
use super::table::{RowProblem, Table, TableProblem};
use crate::feed::encoding::with_advice;
use quorate_domain::id::Position;
use quorate_runtime::config::text_file::NotText;

/// In the export of the largest value, each control character takes six bytes.
const LINE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A JSON document is read as a whole up to this size.
const DOCUMENT_BYTES_MAX: usize = 1 << 30;

/// A table in a pipe is held in memory up to this size, because it has to be read twice.
const PIPED_TABLE_BYTES_MAX: usize = 256 << 20;

/// Why reading an input failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InputError {
    /// It is nothing that can be loaded.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// A line is wrong.
    #[error("{name}, line {line}: {problem}")]
    Line {
        /// Which input.
        name: String,
        /// Counted from 1.
        line: u64,
        /// What is wrong with it.
        problem: Problem,
    },
    /// It is in another encoding, or damaged.
    #[error("{name}, {}", with_advice(text))]
    Text {
        /// Which input.
        name: String,
        /// Where and why.
        text: NotText,
    },
    /// A page of a list.
    #[error(
        "{name} has only the first topics of a longer list, and only these are loaded. Request the whole \
         list with the header `Accept: application/x-ndjson`"
    )]
    Page {
        /// Which input.
        name: String,
    },
    /// A table that can be neither read again nor held.
    #[error(
        "{name} is a table of more than 256 MiB that can be read only once, so its column types cannot be decided; save \
         it to a file, or pass --text and give the other columns their types with --column"
    )]
    PipedTable {
        /// Which input.
        name: String,
    },
    /// A document that is too long.
    #[error(
        "{name} is one JSON document of more than 1 GiB; convert it to lines: jq -c '.[]' {name} | quorate \
         topics load -"
    )]
    Document {
        /// Which input.
        name: String,
    },
}

/// What can be wrong with a line.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    /// It is no update.
    #[error("{0}")]
    Update(#[from] LineProblem),
    /// It is too long.
    #[error("longer than {LINE_BYTES_MAX} bytes")]
    TooLong,
    /// It is a row of a table, and nobody has said how topics are named.
    #[error(
        "not JSON. If it is a table, build each row's topic path from its columns, for example: --topic \
         'prices/{{{column}}}'"
    )]
    Table {
        /// One of its columns.
        column: String,
    },
    /// As a row of a table.
    #[error("{0}")]
    Row(#[from] TableProblem),
}

/// The updates of one input.
pub(crate) struct Updates {
    name: String,
    form: Form,
    options: ReadOptions,
    /// Of a history, in the order of their positions.
    sorted: Option<vec::IntoIter<Update>>,
}

enum Form {
    Lines { text: Box<dyn BufRead + Send>, read: u64, is_begun: bool, buffer: Vec<u8> },
    Document { items: vec::IntoIter<Item>, has_more: bool },
    Table(Box<Table>),
}

type Next = Result<(Update, Option<Position>), InputError>;

impl Updates {
    /// Opens a file; `-` is standard input. What is read of it moves `progress`.
    ///
    /// # Errors
    /// [`InputError`] when it cannot be opened or is no text, and for any fault of a table that can be read in advance.
    pub(crate) fn open(
        path: &Path,
        options: ReadOptions,
        progress: &ProgressBar,
    ) -> Result<Self, InputError> {
        let open = |progress: &ProgressBar| Input::open(path, options.encoding, progress);
        let Input { name, text } = open(progress)?;
        let Some(table) = &options.table else { return Ok(Self::of_lines(name, text, options)) };
        let is_file = path != Path::new("-") && !path.starts_with("/dev") && path.is_file();
        let table = if is_file {
            Table::surveyed(open(&ProgressBar::hidden())?.text, text, table, &options)
        } else if table.is_text {
            // Every column has its type, so rows are loaded as they arrive.
            Table::open(text, table.clone(), &options)
        } else {
            let mut all = Vec::new();
            let read = text.take(PIPED_TABLE_BYTES_MAX as u64 + 1).read_to_end(&mut all);
            if read.map_err(|error| unreadable(&name, error))? > PIPED_TABLE_BYTES_MAX {
                return Err(InputError::PipedTable { name });
            }
            let all = Cursor::new(Bytes::from(all));
            Table::surveyed(Box::new(all.clone()), Box::new(all), table, &options)
        };
        let table = table.map_err(|(line, problem)| failed(&name, line, problem.into()))?;
        Ok(Self { name, form: Form::Table(Box::new(table)), options, sorted: None })
    }

    /// Reads updates from bytes in memory.
    ///
    /// # Errors
    /// [`InputError`] when they are no text.
    pub(crate) fn from_bytes(name: &str, bytes: &'static [u8]) -> Result<Self, InputError> {
        let Input { name, text } = Input::of(name.to_owned(), Cursor::new(bytes), None)?;
        Ok(Self::of_lines(name, text, ReadOptions::default()))
    }

    fn of_lines(name: String, text: Box<dyn BufRead + Send>, options: ReadOptions) -> Self {
        let form = Form::Lines { text, read: 0, is_begun: false, buffer: Vec::new() };
        Self { name, form, options, sorted: None }
    }

    /// The next update in the order of the input.
    fn read_next(&mut self) -> Option<Next> {
        loop {
            let (line, text) = match &mut self.form {
                Form::Table(table) => {
                    let row = table.next().map_err(|(line, problem)| (line, problem.into()));
                    let update = row.transpose()?.map(|row| {
                        (Update::json(row.topic, Bytes::from(row.value), row.line), None)
                    });
                    return Some(
                        update.map_err(|(line, problem)| failed(&self.name, line, problem)),
                    );
                }
                Form::Document { items, has_more } => match items.next() {
                    Some(Item { line, text }) => (line, text),
                    None if std::mem::take(has_more) => {
                        return Some(Err(InputError::Page { name: self.name.clone() }));
                    }
                    None => return None,
                },
                Form::Lines { .. } => match self.read_line()? {
                    Ok(Some(line)) => line,
                    Ok(None) => continue,
                    Err(error) => return Some(Err(error)),
                },
            };
            match line::read(&text, line, &self.options) {
                Ok(None) => {}
                Ok(Some(update)) => return Some(Ok(update)),
                Err(problem) => return Some(Err(failed(&self.name, line, problem.into()))),
            }
        }
    }

    /// Reads the next line that is not blank; none at the end. Gives nothing if the input is a document instead, which is
    /// then its form.
    fn read_line(&mut self) -> Option<Result<Option<(u64, Bytes)>, InputError>> {
        let Form::Lines { text, read, is_begun, buffer } = &mut self.form else {
            return Some(Ok(None));
        };
        let name = &self.name;
        loop {
            buffer.clear();
            *read += 1;
            let line = *read;
            let length = text.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', buffer);
            match length {
                Ok(0) => return None,
                Ok(_) => {}
                Err(error) => return Some(Err(unreadable(name, error))),
            }
            let trimmed = buffer.trim_ascii();
            if trimmed.is_empty() && buffer.len() <= LINE_BYTES_MAX {
                continue;
            }
            let is_first = !std::mem::replace(is_begun, true);
            if is_first && documents::is_document(trimmed) {
                return Some(self.read_document(line).map(|()| None));
            }
            if buffer.len() > LINE_BYTES_MAX {
                return Some(Err(failed(name, line, Problem::TooLong)));
            }
            if is_first && let Some(column) = first_column(trimmed) {
                return Some(Err(failed(name, line, Problem::Table { column })));
            }
            return Some(Ok(Some((line, Bytes::copy_from_slice(trimmed)))));
        }
    }

    /// Reads the rest of an input that is a document, whose first line has been read.
    fn read_document(&mut self, line: u64) -> Result<(), InputError> {
        let name = &self.name;
        let Form::Lines { text, buffer, .. } = &mut self.form else { return Ok(()) };
        let mut whole = std::mem::take(buffer);
        let most = (DOCUMENT_BYTES_MAX + 1).saturating_sub(whole.len()) as u64;
        let read = text.by_ref().take(most).read_to_end(&mut whole);
        read.map_err(|error| unreadable(name, error))?;
        if whole.len() > DOCUMENT_BYTES_MAX {
            return Err(InputError::Document { name: name.clone() });
        }
        // Lines before the first that is not blank.
        let before = line - 1;
        let found = documents::read(&Bytes::from(whole)).map_err(|damage| {
            let problem = LineProblem::from(damage.error);
            failed(name, damage.line + before, problem.into())
        })?;
        let items = found.items.into_iter();
        let items = items.map(|item| Item { line: item.line + before, ..item });
        let items = items.collect::<Vec<_>>().into_iter();
        self.form = Form::Document { items, has_more: found.has_more };
        Ok(())
    }
}

fn failed(name: &str, line: u64, problem: Problem) -> InputError {
    let name = name.to_owned();
    // It knows its line: a row may have several.
    if let Problem::Row(TableProblem::Row(RowProblem::Io(error))) = &problem
        && let Some(text) = NotText::of(error)
    {
        return InputError::Text { name, text };
    }
    InputError::Line { name, line, problem }
}

fn unreadable(name: &str, error: io::Error) -> InputError {
    let name = name.to_owned();
    match NotText::of(&error) {
        Some(text) => InputError::Text { name, text },
        None => Refused::Io { name, error }.into(),
    }
}

/// The first column of a table whose head this line may be.
fn first_column(line: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(line).ok()?;
    let is_json = text.starts_with(['{', '[']);
    let (first, _) = text.split_once([',', ';', '\t']).filter(|_| !is_json)?;
    Some(first.trim().trim_matches('"').to_owned())
}

impl Iterator for Updates {
    type Item = Result<Update, InputError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(sorted) = &mut self.sorted {
            return sorted.next().map(Ok);
        }
        let (update, position) = match self.read_next()? {
            Ok(next) => next,
            Err(error) => return Some(Err(error)),
        };
        if position.is_none() {
            return Some(Ok(update));
        }
        // A history begins with its newest value, which has to come last.
        let mut updates = vec![(position, update)];
        while let Some(next) = self.read_next() {
            match next {
                Ok((update, position)) => updates.push((position, update)),
                Err(error) => return Some(Err(error)),
            }
        }
        updates.sort_by_key(|(position, _)| *position);
        let updates: Vec<Update> = updates.into_iter().map(|(_, update)| update).collect();
        self.sorted.insert(updates.into_iter()).next().map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::super::line::Change;
    use super::super::{TableOptions, Template};
    use super::*;
    use quorate_runtime::config::text_file::Encoding;

    fn shown(update: Update) -> (u64, String) {
        let Change::Set(Some(value)) = update.change else { panic!("{update:?}") };
        (update.line, format!("{} {}", update.topic, String::from_utf8_lossy(&value)))
    }

    fn read(text: &'static [u8]) -> Vec<Result<(u64, String), String>> {
        let updates = Updates::from_bytes("test", text).unwrap();
        let mut found = Vec::new();
        // A reader stops at the first error, which the input may repeat for ever.
        for update in updates {
            found.push(update.map(shown).map_err(|error| error.to_string()));
            if found.last().is_some_and(Result::is_err) {
                break;
            }
        }
        found
    }

    fn good(text: &'static [u8]) -> Vec<(u64, String)> {
        read(text).into_iter().map(Result::unwrap).collect()
    }

    #[test]
    fn lines_are_counted_as_editors_do() {
        let text = b"\xef\xbb\xbf{\"topic\":\"a\",\"value\":1}\r\n\n\n{\"topic\":\"b\",\"value\":{ \"x\": 2.50 }}";
        assert_eq!(good(text), [(1, "a 1".to_owned()), (4, "b { \"x\": 2.50 }".to_owned())]);
        assert!(good(b"").is_empty());
    }

    #[test]
    fn documents_are_read_like_lines() {
        let both = |one, two| [(one, "a 1".to_owned()), (two, "b 2".to_owned())];
        assert_eq!(good(br#"[{"topic":"a","value":1},{"topic":"b","value":2}]"#), both(1, 1));
        let spread = b"\n{\n  \"topic\": \"a\",\n  \"value\": 1\n}\n{\n  \"topic\": \"b\",\n  \"value\": 2\n}\n";
        assert_eq!(good(spread), both(2, 6));
        let pages =
            br#"{"topics":[{"path":"a","type":"json","value":1,"version":"78.3"}],"more":true}
            {"topics":[{"path":"b","type":"json","value":2,"version":"78.3"}],"more":false}"#;
        assert_eq!(good(pages), both(1, 2));
        let cut = read(
            br#"{"topics":[{"path":"a","type":"json","value":1,"version":"78.3"}],"more":true}"#,
        );
        assert_eq!(cut.len(), 2);
        assert!(cut[1].as_ref().unwrap_err().contains("application/x-ndjson"));
    }

    #[test]
    fn a_history_ends_with_its_newest_value() {
        let text = br#"{"id":"7","position":"80.0","time":"2026-01-01T00:00:00Z","topic":"a","type":"json","value":3}
{"id":"7","position":"78.3","time":"2026-01-01T00:00:00Z","topic":"a","type":"json","value":1}
{"id":"7","position":"78.12","time":"2026-01-01T00:00:00Z","topic":"a","type":"json","value":2}"#;
        let expected = [(2, "a 1".to_owned()), (3, "a 2".to_owned()), (1, "a 3".to_owned())];
        assert_eq!(good(text), expected);
    }

    #[test]
    fn errors_name_input_and_line() {
        for (text, expected) in [
            (
                &b"{\"topic\":\"a\",\"value\":1}\n{\"topic\":\"a\"}"[..],
                "test, line 2: missing field `value`",
            ),
            (b"nonsense", "test, line 1: "),
            (
                b"\n\n[\n{\"topic\":\"a\",\"value\":1},\n{\"topic\":\"b\"}]",
                "test, line 5: missing field",
            ),
            (b"[\n{\"topic\":\"a\" 1}]", "test, line 2: "),
            (
                b"{\"topic\":\"a\",\"value\":1}\n{\"topic\":\"Z\xfcrich\",\"value\":1}",
                "test, line 2 is not UTF-8",
            ),
            (b"[\n\"Z\xfcrich\"]", "test, line 2 is not UTF-8"),
            (b"{\0}\0", "--encoding utf-16le"),
            (b"\xff\xfe{\0}", "takes precedence over --encoding"),
            (b"city;price\nBerlin;5", "--topic 'prices/{city}'"),
        ] {
            let errors: Vec<_> = read(text).into_iter().filter_map(Result::err).collect();
            assert!(errors[0].contains(expected), "{}", errors[0]);
        }
    }

    #[test]
    fn the_same_updates_are_read_from_every_kind_of_file() {
        let folder =
            Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/imports"));
        let expected = [
            r#"prices/Berlin/A 1 {"city":"Berlin","article no":"A 1","price":19.50,"note":null}"#,
            r#"prices/Köln/007 {"city":"Köln","article no":"007","price":5,"note":"in \"green\", new"}"#,
        ];
        let mut files = 0;
        for file in std::fs::read_dir(folder).unwrap() {
            let path = file.unwrap().path();
            let kind = path.extension().unwrap();
            let table = ["csv", "tsv", "txt"].iter().any(|table| *table == kind).then(|| {
                let template = Template::parse("prices/{city}/{article no}").unwrap();
                TableOptions {
                    template,
                    columns: Vec::new(),
                    has_quotes: true,
                    is_multiline: false,
                    is_text: false,
                    decimal: None,
                }
            });
            let load = |encoding| {
                let options =
                    ReadOptions { encoding, table: table.clone(), ..ReadOptions::default() };
                let updates = Updates::open(&path, options, &ProgressBar::hidden())?;
                updates
                    .map(|next| next.map(|update| shown(update).1))
                    .collect::<Result<Vec<_>, _>>()
            };
            let mut encoding = None;
            if path.ends_with("code-page.csv") {
                let error = load(None).unwrap_err().to_string();
                assert!(
                    error.contains("csv, line 3 is not UTF-8: it has the byte 0xf6"),
                    "{error}"
                );
                assert!(error.ends_with("--encoding windows-1252"), "{error}");
                encoding = Encoding::for_label(b"windows-1252");
            }
            assert_eq!(load(encoding).unwrap(), expected, "{}", path.display());
            files += 1;
        }
        assert_eq!(files, 11);
    }

    #[test]
    fn the_flights_are_complete() {
        let bytes = include_bytes!("../../../tests/data/flights-2013-01.ndjson.gz");
        let updates = Updates::from_bytes("flights", bytes).unwrap();
        let mut topics = std::collections::BTreeSet::new();
        let mut count = 0;
        for update in updates {
            topics.insert(update.unwrap().topic);
            count += 1;
        }
        assert_eq!((count, topics.len()), (82_717, 27_007));
    }
}
