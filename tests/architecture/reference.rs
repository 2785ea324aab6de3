//! The page of limits says what the code does.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use quorate::config::{NodeSettings, Row, RunFlags};

use super::read_tree;

/// The rows of `docs/reference/limits.md` by their first cell, each with the sources of its numbers in their order:
/// a constant, with a part of its file's path if there are several of that name, or a setting.
const LIMITS: &[(&str, &[&str])] = &[
    ("path length", &["PATH_BYTES_MAX"]),
    ("value size", &["VALUE_BYTES_MAX"]),
    ("JSON nesting depth", &["JSON_DEPTH_MAX"]),
    ("size of a value's headers", &["HEADERS_BYTES_MAX"]),
    ("events per time series", &["SERIES_EVENTS_MAX"]),
    ("size of a time series", &["SERIES_BYTES_MAX"]),
    ("selector length", &["SELECTOR_BYTES_MAX"]),
    ("compiled size of a regular expression", &["REGEX_BYTES_MAX", "SELECTOR_COMPILED_BYTES_MAX"]),
    ("selectors per selector set", &["SELECTOR_SET_MAX"]),
    ("will size", &["WILL_BYTES_MAX"]),
    ("events queued for a slow client", &["limits.session_queue_events"]),
    ("commands in flight", &["limits.session_in_flight"]),
    ("memory for clients that read slowly or replay past events", &[]),
    ("backup downloads", &["BACKUPS_MAX"]),
    ("backup downloads per principal", &["PRINCIPAL_BACKUPS_MAX"]),
    ("reference topics per view", &["VIEW_REFERENCES_MAX"]),
    ("reference topics of all views", &["REFERENCES_MAX"]),
    ("rows per branch mapping", &["MAPPING_ROWS_MAX"]),
    ("groups per metric collector", &["COLLECTOR_GROUPS_MAX"]),
    ("principals", &["PRINCIPALS_MAX"]),
    ("roles", &["STORED_ROLES_MAX"]),
    ("path permissions", &["PATH_PERMISSIONS_MAX"]),
    ("isolated paths", &["PATH_PERMISSIONS_MAX"]),
    ("tokens", &["TOKENS_MAX"]),
    ("bytes of a [JSON Web Token](../secure/jwt.md)", &["TOKEN_BYTES_MAX"]),
    ("topics added by messages and wills", &["mqtt.topics_max"]),
    ("filters that start with a wildcard", &["mqtt.leading_wildcards_max"]),
    ("queued messages per session", &["mqtt.queued_messages_max"]),
    ("filters of each client", &["mqtt.filters_max"]),
    ("shared subscriptions", &["mqtt.shared_subscriptions_max"]),
    ("shared groups that match the same name", &["mqtt.shared_overlap_max"]),
    ("messages published per second, per node", &[]),
    ("retained messages sent per second, per node", &["mqtt.retained_rate_max"]),
];

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn page(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("the page exists")
}

/// The cells of all rows of all tables, without their heads and without backticks.
fn rows(text: &str) -> Vec<Vec<String>> {
    let tables = text.split("\n\n").filter(|paragraph| paragraph.starts_with('|'));
    let cells = |line: &str| {
        line.trim_matches('|').split('|').map(|cell| cell.trim().replace('`', "")).collect()
    };
    tables.flat_map(|table| table.lines().skip(2)).map(cells).collect()
}

pub(crate) fn settings() -> Vec<Row> {
    NodeSettings::load(None, &RunFlags::default()).expect("the defaults are legal").rows()
}

/// Each key with its default, as `quorate config print` shows them.
pub(crate) fn defaults() -> Vec<(String, String)> {
    settings().into_iter().map(|row| (row.key.to_owned(), row.default)).collect()
}

/// The numbers of a cell, with their units applied: `1,024` and `1 KiB` are the same.
fn numbers(cell: &str) -> Vec<u64> {
    let mut found: Vec<u64> = Vec::new();
    for word in cell.replace([',', ';'], "").split(' ') {
        let unit = ["KiB", "MiB", "GiB"].into_iter().zip(1..).find(|(unit, _)| *unit == word);
        match (unit, found.last_mut()) {
            (Some((_, power)), Some(number)) => *number <<= 10 * power,
            _ => found.extend(word.parse::<u64>().ok()),
        }
    }
    found
}

/// The values of the constants `NAME` or `NAME PART_OF_PATH` that are products of numbers.
fn constants(sources: &BTreeMap<String, String>, wanted: &str) -> Vec<u64> {
    let (name, place) = wanted.split_once(' ').unwrap_or((wanted, ""));
    let definition = format!("const {name}: ");
    let value = |text: &String| {
        let (_, rest) = text.split_once(&definition)?;
        let (product, _) = rest.split_once('=')?.1.split_once(';')?;
        product
            .split('*')
            .map(|factor| factor.trim().replace('_', "").parse::<u64>().ok())
            .product()
    };
    let files = sources.iter().filter(|(path, _)| path.contains(place));
    files.filter_map(|(_, text)| value(text)).collect()
}

#[test]
fn the_page_of_limits_has_the_numbers_of_the_code() {
    let mut sources = BTreeMap::new();
    read_tree(root(), &root().join("src"), &mut sources);
    let defaults: BTreeMap<_, _> = defaults().into_iter().collect();
    let value = |name: &&str| {
        let values =
            defaults.get(*name).map_or_else(|| constants(&sources, name), |text| numbers(text));
        assert_eq!(values.len(), 1, "{name} is defined once: {values:?}");
        values[0]
    };
    let rows = rows(&page("docs/reference/limits.md"));
    for (row, (resource, names)) in rows.iter().zip(LIMITS) {
        assert_eq!(row[0], *resource);
        assert_eq!(numbers(&row[1]), names.iter().map(value).collect::<Vec<_>>(), "{resource}");
    }
    assert_eq!(rows.len(), LIMITS.len());
}
