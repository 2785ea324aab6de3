//! Pages of the reference that are generated from the source. Each test fails if its page is out of date.

mod codes;
mod command_line;
mod limits;
mod metrics;
mod settings;

use std::fs;

use super::reference::root;

/// If this environment variable is set, the tests write their pages.
const WRITE: &str = "WRITE_PAGES";

/// Compares `docs/reference/NAME` with the blocks of Markdown that `source` yields.
fn check(name: &str, source: &str, blocks: &[String]) {
    let note = format!("<!-- Generated from {source}. Edit the source instead of this page. -->");
    // The source names pages by their paths from the root, which the test of links can check.
    let expected = format!("{}\n\n{note}\n", blocks.join("\n\n").replace("](docs/", "](../"));
    let path = root().join("docs/reference").join(name);
    if std::env::var_os(WRITE).is_some() {
        fs::write(&path, &expected).expect("the page can be written");
    }
    let found = fs::read_to_string(&path).expect("the page exists");
    assert!(
        found == expected,
        "{name} is out of date; regenerate it with `{WRITE}=1 cargo test --test architecture generated`\n\
         the first line that differs, found and expected: {:?}",
        found.lines().zip(expected.lines()).find(|(found, expected)| found != expected),
    );
}

fn table(columns: &[&str], rows: impl IntoIterator<Item = String>) -> String {
    let head = [format!("| {} |", columns.join(" | ")), "|---".repeat(columns.len()) + "|"];
    head.into_iter().chain(rows).collect::<Vec<_>>().join("\n")
}

/// One line of Markdown that shows `text` literally, apart from its code spans.
fn markdown(text: &str) -> String {
    let mut line = String::new();
    let mut in_code = false;
    for letter in text.chars() {
        in_code ^= letter == '`';
        if letter == '|' || !in_code && "<*$[~".contains(letter) {
            line.push('\\');
        }
        line.push(letter);
    }
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}
