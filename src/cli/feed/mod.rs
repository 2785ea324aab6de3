//! A stream of updates into a cluster: read from a file, sent at a pace, their answers counted.

pub(super) mod backlog;
mod documents;
pub(super) mod encoding;
pub(super) mod feeder;
mod fields;
mod findings;
mod input;
mod line;
pub(super) mod pace;
mod table;
pub(super) mod tally;
pub(super) mod updates;

use quorate_runtime::config::text_file::Encoding;

pub(super) use self::findings::Findings;
pub(super) use self::line::{Change, Update};
pub(super) use self::table::{DecimalMark, TableOptions, Template, TypedColumn};

/// How an input is read.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReadOptions {
    /// The encoding of an input without a byte order mark, if it is not UTF-8.
    pub(crate) encoding: Option<&'static Encoding>,
    /// Set if the input is a table.
    pub(crate) table: Option<TableOptions>,
    /// Whether `type`, `properties` and `headers` are applied in plain lines too.
    pub(crate) is_typed: bool,
    /// Whether the removals in a watcher's output are applied.
    pub(crate) removes: bool,
    /// Unused fields that cause no warning, or columns that are left out.
    pub(crate) ignored: Vec<String>,
    /// Collects what is not loaded as it was written.
    pub(crate) findings: Findings,
}

/// A line longer than this is refused: a value's limit, a path's, and room for other fields.
const LINE_BYTES_MAX: usize = 2 * 1024 * 1024;
