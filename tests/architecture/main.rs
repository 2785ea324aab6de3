//! Holds the source tree to the design: who may use whom, what the domain may not touch, where the
//! outside world is named, and that no file is dead.
//!
//! The checker is a function over (path, text) pairs, so the tests in `planted.rs` plant each kind
//! of offence in a small tree and see it found; the test here runs it over the real one.

mod agreement;
mod checks;
mod crates;
mod generated;
mod links;
mod old_levels;
mod planted;
mod reference;
mod rules;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use checks::{
    bad_names, check_command_lists, check_floors, check_guards, check_idiom, check_kept_places,
    check_markers, check_pages, check_purity, check_walls, check_wire_commands, dead_files,
};
use source::Source;

/// One offence against the design.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Offence {
    path: String,
    line: usize,
    rule: String,
}

#[test]
fn the_source_tree_keeps_to_the_design() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = BTreeMap::new();
    for folder in ["src", "storage", "tests", "benches", "fuzz", "docs", "clients"] {
        read_tree(root, &root.join(folder), &mut files);
    }
    let readme = fs::read_to_string(root.join("README.md")).expect("there is a README");
    files.insert("README.md".to_owned(), readme);
    assert!(files.contains_key("src/lib.rs"), "the checker reads the wrong tree");
    assert!(files.contains_key(rules::COMMAND_TABLE), "the table of commands has moved");
    let offences = offences(&files);
    let report: Vec<String> = offences
        .iter()
        .map(|offence| format!("{}:{}: {}", offence.path, offence.line, offence.rule))
        .collect();
    assert!(report.is_empty(), "{} offences:\n{}", report.len(), report.join("\n"));
}

/// All files below `folder` by their path from `root`; the text of Rust files, pages and JSON samples only. Build output,
/// hidden files and fuzz corpora are not source.
fn read_tree(root: &Path, folder: &Path, files: &mut BTreeMap<String, String>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries {
        let path = entry.expect("a folder of the source tree can be listed").path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
        let name = name.unwrap_or_default();
        if name.starts_with('.') || ["target", "corpus", "artifacts"].contains(&name.as_str()) {
            continue;
        }
        if path.is_dir() {
            read_tree(root, &path, files);
            continue;
        }
        let text = if [".rs", ".md", ".json.txt"].iter().any(|end| name.ends_with(end)) {
            fs::read_to_string(&path).expect("a source file is UTF-8 and can be read")
        } else {
            String::new()
        };
        let relative = path.strip_prefix(root).expect("it was found below the root");
        files.insert(relative.to_string_lossy().replace('\\', "/"), text);
    }
}

/// Every offence in a tree of (path, text) pairs, in order.
fn offences(files: &BTreeMap<String, String>) -> Vec<Offence> {
    let mut found = BTreeSet::new();
    let sources: BTreeMap<&str, Source> = files
        .iter()
        .filter(|(path, _)| path.ends_with(".rs"))
        .map(|(path, text)| (path.as_str(), Source::read(path, text)))
        .collect();
    for (path, source) in &sources {
        let mut report = |line: usize, rule: String| {
            found.insert(Offence { path: (*path).to_owned(), line, rule });
        };
        check_floors(path, source, &mut report);
        check_command_lists(path, source, &mut report);
        check_walls(path, source, &mut report);
        check_purity(path, source, &mut report);
        check_kept_places(path, source, &mut report);
        check_markers(path, files.get(*path).map_or("", String::as_str), source, &mut report);
        check_guards(path, files.get(*path).map_or("", String::as_str), &mut report);
    }
    for (path, text) in files {
        check_idiom(path, text, &mut |line: usize, rule: String| {
            found.insert(Offence { path: path.clone(), line, rule });
        });
    }
    check_wire_commands(files, &mut |line: usize, rule: String| {
        found.insert(Offence { path: rules::COMMAND_TABLE.to_owned(), line, rule });
    });
    for (path, line, rule) in check_pages(files) {
        found.insert(Offence { path, line, rule });
    }
    for (path, rule) in dead_files(&sources).into_iter().chain(bad_names(files)) {
        found.insert(Offence { path, line: 1, rule });
    }
    found.into_iter().collect()
}
