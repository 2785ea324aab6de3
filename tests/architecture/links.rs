//! Links between the pages, and pages that the program and its files name, lead to a file and a heading.

use std::collections::BTreeMap;
use std::fs;

use super::read_tree;
use super::reference::{page, root};

const INDEX: &str = "docs/README.md";

/// Not searched: records of earlier releases, planted offences, and binary data.
const LEFT_OUT: [&str; 3] = ["tests/released/", "tests/architecture/", "tests/data/"];

/// The lines of a page outside of its code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("\n```").step_by(2).flat_map(str::lines)
}

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(page: &str) -> Vec<String> {
    let headings = prose(page).filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        text.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
    };
    headings.map(anchor).collect()
}

/// The targets of a page's relative links, as paths from the root with their anchors.
fn links(path: &str, page: &str) -> Vec<String> {
    let starts = prose(page).flat_map(|line| line.split("](").skip(1));
    let targets = starts.filter_map(|rest| Some(rest.split_once(')')?.0));
    let from_root = |target: &str| {
        if target.starts_with('#') {
            return format!("{path}{target}");
        }
        let mut parts: Vec<&str> = path.split('/').collect();
        parts.pop();
        for part in target.split('/') {
            match part {
                ".." => drop(parts.pop()),
                part => parts.push(part),
            }
        }
        parts.join("/")
    };
    targets.filter(|target| !target.contains("://")).map(from_root).collect()
}

/// The pages that a text names by their path from the root, with their anchors.
fn named_pages(text: &str) -> Vec<String> {
    let words =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/.#-_".contains(letter));
    let names = words.map(|word| word.trim_start_matches("../").trim_end_matches(['.', '#']));
    let pages = names.filter(|name| name.starts_with("docs/") && name.contains(".md"));
    pages.map(str::to_owned).collect()
}

/// Each target without a file or a heading, as `source: target`.
fn broken(files: &BTreeMap<String, String>) -> Vec<String> {
    let exists = |target: &str| match target.split_once('#') {
        Some((file, anchor)) => {
            files.get(file).is_some_and(|page| anchors(page).iter().any(|found| found == anchor))
        }
        None => files.contains_key(target),
    };
    let mut found = Vec::new();
    for (path, text) in files {
        let targets = match path.ends_with(".md") {
            true => links(path, text),
            false if LEFT_OUT.iter().any(|folder| path.starts_with(folder)) => continue,
            false => named_pages(text),
        };
        let missing = targets.into_iter().filter(|target| !exists(target));
        found.extend(missing.map(|target| format!("{path}: {target}")));
    }
    found
}

#[test]
fn links_and_named_pages_exist() {
    let root = root();
    let mut files = BTreeMap::from(
        ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"]
            .map(|page| (page.to_owned(), String::new())),
    );
    for folder in ["src", "clients", "storage", "tests", "benches", "examples", "docs", ".ci"] {
        read_tree(root, &root.join(folder), &mut files);
    }
    // Scripts and alerts name pages too. A file that is no text names none.
    for (path, text) in files.iter_mut().filter(|(_, text)| text.is_empty()) {
        *text = fs::read_to_string(root.join(path)).unwrap_or_default();
    }
    let broken = broken(&files);
    assert!(broken.is_empty(), "there is no such page or heading:\n{}", broken.join("\n"));

    let listed = links(INDEX, &files[INDEX]);
    for page in files.keys().filter(|path| path.starts_with("docs/") && path.ends_with(".md")) {
        assert!(page == INDEX || listed.contains(page), "{INDEX} does not list {page}");
    }
}

/// An example that moves to another page must not drop out of the tests.
#[test]
fn every_page_with_commands_or_rust_examples_is_run() {
    let mut pages = BTreeMap::new();
    read_tree(root(), &root().join("docs"), &mut pages);
    // The page shows the output of long runs, which other tests make.
    pages.remove("docs/internals/testing.md");
    for (fence, test) in [("```console", "tests/processes/pages.rs"), ("```rust", "src/lib.rs")] {
        let source = page(test);
        for (path, _) in pages.iter().filter(|(_, text)| text.contains(fence)) {
            assert!(source.contains(path.as_str()), "{test} does not run the examples of {path}");
        }
    }
}

#[test]
fn a_missing_page_or_heading_is_found() {
    let files = [
        (
            "docs/a.md",
            "# A\n\n## 1. Two `words`\n[x](#1-two-words) [x](in/b.md#b) [x](#code)\n```\n# code\n```\n",
        ),
        ("docs/in/b.md", "# B\n[x](../a.md) [x](a.md) [x](https://example.com/c.md)\n"),
        ("src/help.rs", "\"See docs/a.md. Or docs/a.md#b, or `docs/c.md`.\""),
    ];
    let files = files.map(|(path, text)| (path.to_owned(), text.to_owned())).into();
    let expected = [
        "docs/a.md: docs/a.md#code",
        "docs/in/b.md: docs/in/a.md",
        "src/help.rs: docs/a.md#b",
        "src/help.rs: docs/c.md",
    ];
    assert_eq!(broken(&files), expected);
}
