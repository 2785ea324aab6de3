//! The pages and the settings that several tests read.

use std::fs;
use std::path::Path;

use quorate::config::{NodeSettings, Row, RunFlags};

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn page(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("the page exists")
}

pub(crate) fn settings() -> Vec<Row> {
    NodeSettings::load(None, &RunFlags::default()).expect("the defaults are legal").rows()
}

/// Each key with its default, as `quorate config print` shows them.
pub(crate) fn defaults() -> Vec<(String, String)> {
    settings().into_iter().map(|row| (row.key.to_owned(), row.default)).collect()
}
