//! The one file that prints: results on standard output, progress and errors on standard error.
//!
//! A terminal obeys control characters, and shows marks that reorder text as nothing. So both are written as escape
//! sequences there. A file or another program gets the exact text.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::OnceLock;
use std::time::Duration;

use indicatif::style::TemplateError;
pub use indicatif::{HumanBytes, ProgressBar};
use indicatif::{HumanCount, ProgressDrawTarget, ProgressState, ProgressStyle};
use serde_json::Value;

use super::failure::Failure;
use quorate_client::RequestError;
pub use quorate_runtime::clock::wall_time_text as time;
use quorate_runtime::supervisor::ExitCode;

/// Writes one line to standard output.
///
/// A closed pipe (`quorate … | head`) ends the process quietly, as other tools do.
pub fn line(text: impl AsRef<str>) {
    let mut out = io::stdout().lock();
    let written = out.write_all(text.as_ref().as_bytes()).and_then(|()| out.write_all(b"\n"));
    exit_on_closed_pipe(written.and_then(|()| out.flush()));
}

/// Writes one line to standard output if it can; returns whether it was written. For processes that
/// must continue without a reader.
pub fn announce(text: impl AsRef<str>) -> bool {
    let mut out = io::stdout().lock();
    let written = out.write_all(format!("{}\n", text.as_ref()).as_bytes());
    written.and_then(|()| out.flush()).is_ok()
}

/// Writes lines that end in a newline already, in one go.
pub fn lines(text: &str) {
    let mut out = io::stdout().lock();
    let written = out.write_all(text.as_bytes());
    exit_on_closed_pipe(written.and_then(|()| out.flush()));
}

/// Writes raw bytes to standard output: completions, exact values.
pub fn bytes(bytes: &[u8]) {
    let mut out = io::stdout().lock();
    let written = out.write_all(bytes);
    exit_on_closed_pipe(written.and_then(|()| out.flush()));
}

/// Standard output without a buffer, for binary data. Its writer has to report a closed pipe.
pub(super) fn as_file() -> io::Result<std::fs::File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// Writes one JSON value as a line.
pub fn json(value: &Value) {
    line(visible_json(&value.to_string()));
}

/// Prints the result of a command: `object` with `--json`, otherwise `text` as one line.
pub fn json_or_line(as_json: bool, object: &Value, text: impl AsRef<str>) {
    if as_json { json(object) } else { line(text) }
}

/// Writes a line for the user to standard error.
pub fn note(text: impl AsRef<str>) {
    let mut err = io::stderr().lock();
    // If standard error is closed, the message is lost.
    let _unheard =
        err.write_all(format!("{}\n", escaped(text.as_ref(), is_hidden_in_lines)).as_bytes());
}

/// Whether standard output is a terminal.
fn is_for_terminal() -> bool {
    static IS_TERMINAL: OnceLock<bool> = OnceLock::new();
    *IS_TERMINAL.get_or_init(|| io::stdout().is_terminal())
}

/// A text of others as a part of a line on standard output. Line breaks are written as escape sequences, since what
/// follows belongs to the same line; for a terminal also everything that it would obey.
pub fn visible(text: &str) -> Cow<'_, str> {
    part_of_line(text, is_for_terminal())
}

/// As [`visible`], with its line breaks and tabs: exact for a file or another program.
pub(super) fn visible_lines(text: &str) -> Cow<'_, str> {
    whole(text, is_for_terminal())
}

/// A JSON text on one line, for standard output. For a terminal, strings in it have other letters with the same meaning.
pub fn visible_json(text: &str) -> Cow<'_, str> {
    json_text(text, is_for_terminal())
}

fn part_of_line(text: &str, is_for_terminal: bool) -> Cow<'_, str> {
    let is_line_break = |letter| matches!(letter, '\n' | '\r');
    escaped(text, |letter| is_line_break(letter) || is_for_terminal && is_hidden(letter))
}

fn whole(text: &str, is_for_terminal: bool) -> Cow<'_, str> {
    match is_for_terminal {
        true => escaped(text, is_hidden_in_lines),
        false => Cow::Borrowed(text),
    }
}

fn json_text(text: &str, is_for_terminal: bool) -> Cow<'_, str> {
    if !is_for_terminal || !text.contains(is_hidden_in_lines) {
        return Cow::Borrowed(text);
    }
    let mut visible = String::with_capacity(text.len() + 8);
    for letter in text.chars() {
        if is_hidden_in_lines(letter) {
            // Outside of strings JSON has no such characters, and all of them are below U+10000.
            visible.push_str(&format!("\\u{:04x}", u32::from(letter)));
        } else {
            visible.push(letter);
        }
    }
    Cow::Owned(visible)
}

fn is_hidden(letter: char) -> bool {
    // Besides control characters: line separators and marks that change the direction of text.
    letter.is_control()
        || matches!(letter, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn is_hidden_in_lines(letter: char) -> bool {
    is_hidden(letter) && !matches!(letter, '\n' | '\t')
}

fn escaped(text: &str, is_hidden: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_hidden) {
        return Cow::Borrowed(text);
    }
    let mut visible = String::with_capacity(text.len() + 8);
    for letter in text.chars() {
        if is_hidden(letter) {
            visible.extend(letter.escape_default());
        } else {
            visible.push(letter);
        }
    }
    Cow::Owned(visible)
}

/// Writes an error with its causes to standard error.
pub fn error(error: &anyhow::Error) {
    note(format!("quorate: {error:#}"));
}

fn exit_on_closed_pipe(written: io::Result<()>) {
    if let Err(error) = written {
        let code = i32::from(error.kind() != io::ErrorKind::BrokenPipe);
        std::process::exit(code);
    }
}

/// A progress bar on standard error when that is a terminal, hidden otherwise.
#[must_use]
pub(super) fn progress(length: Option<u64>, unit: &'static str) -> ProgressBar {
    let template = match length {
        Some(_) => "{bar:30} {human_pos}/{human_len} {msg} {per_sec} {elapsed} (eta {eta})",
        None => "{spinner} {human_pos} {msg} {per_sec} {elapsed}",
    };
    let bar = drawn(length, ProgressStyle::with_template(template));
    bar.set_message(unit);
    bar
}

/// A progress bar for bytes. Its message says what is being done, and the bar disappears when it is dropped.
#[must_use]
pub fn progress_in_bytes(bytes: Option<u64>) -> ProgressBar {
    let template = match bytes {
        Some(_) => "{bar:30} {bytes}/{total_bytes} {msg} {elapsed} (eta {eta})",
        None => "{spinner} {bytes} {msg} {elapsed}",
    };
    drawn(bytes, ProgressStyle::with_template(template))
}

/// Shows that work of unknown length is in progress, until the result is dropped.
#[must_use]
pub fn spinner(work: String) -> ProgressBar {
    drawn(None, ProgressStyle::with_template("{spinner} {msg} {elapsed}")).with_message(work)
}

/// The progress through a file of so many bytes, with what has come of it; without them that alone.
#[must_use]
pub(super) fn progress_in_file(
    bytes: Option<u64>,
    done: &ProgressBar,
    unit: &'static str,
) -> ProgressBar {
    let template = match bytes {
        Some(_) => "{bar:30} {percent} % {done} {elapsed} (eta {eta})",
        None => "{spinner} {done} {elapsed}",
    };
    let done = done.clone();
    let write = move |_: &ProgressState, out: &mut dyn std::fmt::Write| {
        // A text in memory takes everything.
        let _written = write!(out, "{} {unit}", HumanCount(done.position()));
    };
    drawn(bytes, ProgressStyle::with_template(template).map(|style| style.with_key("done", write)))
}

fn drawn(length: Option<u64>, style: Result<ProgressStyle, TemplateError>) -> ProgressBar {
    let bar = match length {
        Some(length) => ProgressBar::new(length),
        None => ProgressBar::new_spinner(),
    };
    bar.set_draw_target(if io::stderr().is_terminal() {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    });
    if let Ok(style) = style {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// Prints whether something was put, or was there in the same form.
pub(super) fn put(is_new: bool) -> ExitCode {
    line(if is_new { "put" } else { "unchanged" });
    ExitCode::DONE
}

/// Prints that something was removed.
///
/// # Errors
/// There was nothing to remove: `missing` says what.
pub(super) fn removed(
    was_there: bool,
    missing: impl FnOnce() -> String,
) -> anyhow::Result<ExitCode> {
    if !was_there {
        return Err(Failure::with(ExitCode::FAILED, missing()));
    }
    line("removed");
    Ok(ExitCode::DONE)
}

/// A longer listing is printed in parts, each with its own column widths, so that its memory is bounded.
const ITEMS_AT_ONCE: usize = 10_000;

/// How items are listed: a JSON object for each, or a table of them.
pub(super) struct Listing<T> {
    /// The headings of the table.
    pub(super) heads: &'static [&'static str],
    /// An item as a JSON object.
    pub(super) object: fn(&T) -> Value,
    /// An item as a row of the table.
    pub(super) row: fn(&T) -> Vec<String>,
}

impl<T> Listing<T> {
    /// Prints these items.
    pub(super) fn print(&self, items: &[T], as_json: bool) -> ExitCode {
        if as_json {
            items.iter().for_each(|item| json(&(self.object)(item)));
        } else {
            let rows: Vec<_> = items.iter().map(self.row).collect();
            lines(&table(self.heads, &rows));
        }
        ExitCode::DONE
    }

    /// Reads all pages, and prints their items. `read` gives the page after a place, and where the next one begins.
    ///
    /// # Errors
    /// Those of `read`.
    pub(super) async fn print_pages<P>(
        &self,
        read: impl AsyncFn(Option<P>) -> Result<(Vec<T>, Option<P>), RequestError>,
        as_json: bool,
    ) -> anyhow::Result<ExitCode> {
        let (mut items, mut after, mut has_heads) = (Vec::new(), None, false);
        loop {
            let (page, next) = read(after).await?;
            items.extend(page);
            if next.is_none() || items.len() >= ITEMS_AT_ONCE {
                let items = std::mem::take(&mut items);
                if std::mem::replace(&mut has_heads, true) && !as_json {
                    let rows: Vec<_> = items.iter().map(self.row).collect();
                    lines(table(self.heads, &rows).split_once('\n').map_or("", |it| it.1));
                } else {
                    self.print(&items, as_json);
                }
            }
            if next.is_none() {
                return Ok(ExitCode::DONE);
            }
            after = next;
        }
    }
}

/// Formats rows under their headings in columns, two spaces apart.
#[must_use]
pub fn table(heads: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells
            .map(|cell| cell.chars().count())
            .chain([heads.get(column).map_or(0, |h| h.len())])
            .max()
    };
    let widths: Vec<usize> = (0..heads.len()).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    let mut row_of = |cells: &mut dyn Iterator<Item = &str>| {
        let mut row = String::new();
        for (cell, width) in cells.zip(&widths) {
            row.push_str(&format!("{cell:width$}  "));
        }
        text.push_str(row.trim_end());
        text.push('\n');
    };
    row_of(&mut heads.iter().copied());
    for row in rows {
        row_of(&mut row.iter().map(String::as_str));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_terminal_would_obey_is_visible() {
        assert!(matches!(part_of_line("a/ü/🦀 b", true), Cow::Borrowed(_)));
        assert_eq!(
            part_of_line("x/\u{1b}[31mred\na\u{9b}\u{202e}", true),
            "x/\\u{1b}[31mred\\na\\u{9b}\\u{202e}"
        );
        assert_eq!(whole("a\n\tb\r", true), "a\n\tb\\r");
        let json = "{\t\"a\": \"\u{9b}\u{200f}\"}";
        let shown = json_text(json, true);
        assert_eq!(shown, r#"{	"a": "\u009b\u200f"}"#);
        let read = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        assert_eq!(read(&shown), read(json));
    }

    #[test]
    fn what_a_program_reads_is_exact() {
        let text = "one\r\ntwo\u{200f}\u{5d0}\u{1b}\t";
        assert_eq!(whole(text, false), text);
        assert_eq!(json_text(text, false), text);
        assert_eq!(part_of_line(text, false), "one\\r\\ntwo\u{200f}\u{5d0}\u{1b}\t");
    }

    #[test]
    fn tables_align() {
        let rows = vec![vec!["n1".into(), "leader".into()], vec!["n22".into(), "-".into()]];
        assert_eq!(table(&["node", "role"], &rows), "node  role\nn1    leader\nn22   -\n");
    }
}
