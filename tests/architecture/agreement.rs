//! Lists that two crates keep must agree.

use std::collections::BTreeMap;

use quorate::telemetry::metric_list::{CODE, REFUSAL};

use super::read_tree;
use super::reference::{defaults, page, root};

/// The text of all source files in a folder.
fn source(folder: &str) -> String {
    let mut files = BTreeMap::new();
    read_tree(root(), &root().join(folder), &mut files);
    assert!(!files.is_empty(), "{folder} has moved");
    files.into_values().collect()
}

/// Every setting has an effect: the node hands it to the part that it belongs to.
#[test]
fn every_setting_has_a_reader() {
    let mut readers = ["src/node", "src/cli/nodes", "src/mqtt"].map(source).concat();
    // The plan of the memory has the section `[limits]` whole.
    readers.push_str(&page("src/runtime/memory/mod.rs"));
    // The gateway has the section whole.
    for rest in ["src/gateway", "src/mqtt", "src/web"]
        .map(source)
        .concat()
        .split("limits.configured.")
        .skip(1)
    {
        readers.extend("limits.".chars().chain(rest.chars().take(64)));
    }
    readers.retain(|letter| !letter.is_whitespace());
    // `quorum` is not read where `quorum_timeout` is.
    let is_read = |key: &str| {
        // A section may be passed on by itself.
        let key = if key.contains('.') { key.to_owned() } else { format!("settings.{key}") };
        let mut found = readers.match_indices(&key);
        found.any(|(at, text)| !readers[at + text.len()..].starts_with('_'))
    };
    let settings = defaults();
    assert_eq!(settings.len(), quorate::config::variable_names().count());
    // The three files with certificates are handed on together.
    let keys = settings.iter().map(|(key, _)| key.as_str()).filter(|key| !key.starts_with("tls."));
    for key in keys.chain(["tls"]) {
        assert!(is_read(key), "no part of the node reads {key}");
    }
}

/// The numbers and words of the entries `Name = NUMBER, "word"…` that a macro is given.
fn entries<'a>(source: &'a str, list: &str) -> Vec<(&'a str, &'a str)> {
    let (_, list) = source.split_once(list).expect("the macro is called");
    let (list, _) = list.split_once("\n}\n").expect("the call ends");
    let lines = list.lines().filter(|line| !line.trim_start().starts_with("//"));
    let entry = |line: &'a str| {
        let (number, word) = line.split_once(" = ")?.1.split_once(", \"")?;
        Some((number, word.split('"').next()?))
    };
    lines.filter_map(entry).collect()
}

#[test]
fn every_error_code_and_refusal_has_its_counters() {
    let source = page("src/protocol/error_code.rs");
    let codes = entries(&source, "\nerror_codes! {");
    let codes: Vec<&str> = codes.into_iter().map(|(number, _)| number).collect();
    assert_eq!(CODE.1, codes);
    let source = page("src/replication/peer/error.rs");
    let refusals = entries(&source, "\nrefusals! {").into_iter().map(|(_, label)| label);
    // The handshake fails before there is a reason in the protocol.
    let refusals: Vec<&str> = std::iter::once("certificate").chain(refusals).collect();
    assert_eq!(REFUSAL.1, refusals);
}
