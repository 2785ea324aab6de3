//! A stream of updates into a cluster: read from a file, sent at a pace, their answers counted.

pub(super) mod backlog;
mod documents;
pub(super) mod feeder;
mod input;
mod line;
pub(super) mod pace;
mod table;
pub(super) mod tally;
pub(super) mod updates;

pub(super) use self::line::{Change, Update};
pub(super) use self::table::{DecimalMark, TableOptions, Template};

/// A line longer than this is refused: a value's limit, a path's, and room for other fields.
const LINE_BYTES_MAX: usize = 2 * 1024 * 1024;
