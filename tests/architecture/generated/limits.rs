//! The page of limits, which is `limits.txt` with the values of the code filled in.
//!
//! A row of that file is `| resource | per | limit | when exceeded | tests`, or `| @name | when exceeded | tests` for a
//! [`Limit`]. The page omits the tests. `${208}` is an error, `${mqtt.topics_max}` a setting with its default, and
//! `${NAME}` the value of a constant. If several constants have that name, write `${NAME part/of/its/path}`.

#![expect(clippy::panic, clippy::indexing_slicing, reason = "a wrong row fails the test")]

use std::collections::{BTreeMap, BTreeSet};

use quorate::client::ErrorCode;
use quorate::domain::limits::Limit;
use quorate::domain::limits::table::{Row, Scope, Source};

use super::{check, table};
use crate::read_tree;
use crate::reference::{defaults, page, root};

const TEMPLATE: &str = "tests/architecture/generated/limits.txt";
const INTERNAL: &str = "tests/architecture/generated/internal_limits.txt";

/// The definitions and the settings from which the page takes its values.
struct Code {
    /// The file and the expression of each constant, by its name.
    constants: BTreeMap<String, Vec<(String, String)>>,
    functions: BTreeSet<String>,
    defaults: BTreeMap<String, String>,
}

impl Code {
    fn read(folders: &[&str]) -> Self {
        let mut files = BTreeMap::new();
        for folder in folders {
            read_tree(root(), &root().join(folder), &mut files);
        }
        let (mut constants, mut functions) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for (path, text) in files.iter().filter(|(path, _)| path.ends_with(".rs")) {
            for (name, expression) in text.split("const ").skip(1).filter_map(constant) {
                let definition = (path.clone(), expression.to_owned());
                constants.entry(name.to_owned()).or_default().push(definition);
            }
            let signatures = text.split("fn ").skip(1).filter_map(|rest| rest.split_once('('));
            functions.extend(signatures.map(|(name, _)| name.to_owned()));
        }
        Self { constants, functions, defaults: defaults().into_iter().collect() }
    }

    /// The expression of the only constant `name` in the files whose paths contain `place`.
    fn definition(&self, name: &str, place: &str) -> &str {
        let all = self.constants.get(name).into_iter().flatten();
        let found: Vec<_> = all.filter(|(path, _)| path.contains(place)).collect();
        assert_eq!(found.len(), 1, "{name} {place} must name one constant: {found:?}");
        &found[0].1
    }

    /// The value of a sum of products of numbers and constants.
    fn evaluate(&self, expression: &str) -> usize {
        let factor = |factor: &str| {
            let factor = factor.trim().trim_start_matches("limits::");
            let number = factor.replace('_', "").parse();
            number.unwrap_or_else(|_| self.evaluate(self.definition(factor, "")))
        };
        expression.split('+').map(|term| term.split('*').map(factor).product::<usize>()).sum()
    }

    fn setting(&self, key: &str) -> String {
        let default = self.defaults.get(key).unwrap_or_else(|| panic!("{key} is no setting"));
        let default = default.parse().map_or_else(|_| default.clone(), grouped);
        format!("{default} (`{key}`)")
    }

    fn placeholder(&self, text: &str) -> String {
        if let Ok(number) = text.parse::<u16>() {
            let code = ErrorCode::ALL.iter().find(|code| code.number() == number);
            return format!("`{:?}` ({number})", code.expect("the error code exists"));
        }
        if text.starts_with(char::is_lowercase) {
            return self.setting(text);
        }
        let (name, place) = text.split_once(' ').unwrap_or((text, ""));
        let expression = self.definition(name, place);
        match expression.strip_prefix("Duration::from_secs(") {
            Some(seconds) => format!("{} s", self.evaluate(seconds.trim_end_matches(')'))),
            None => amount(name, self.evaluate(expression)),
        }
    }

    fn fill(&self, text: &str) -> String {
        let Some((before, rest)) = text.split_once("${") else { return text.to_owned() };
        let (placeholder, after) = rest.split_once('}').expect("a placeholder ends with a brace");
        format!("{before}{}{}", self.placeholder(placeholder), self.fill(after))
    }

    fn named_row(&self, name: &str, exceeded: &str) -> String {
        let row = Limit::ALL.iter().map(|limit| limit.row()).find(|row| row.name == name);
        let Row { scope, source, counts, .. } = row.unwrap_or_else(|| panic!("{name} is no limit"));
        let value = match source {
            Source::Fixed(value) => amount(name, value),
            Source::Setting(key) => self.setting(key),
            Source::FourTimes(key) => format!("4 × `{key}`"),
            Source::Rule => "[by role](../secure/limit-users.md#limit-each-user)".to_owned(),
            Source::QueueOption(option) => {
                format!("[`{option}`](../operate/queues.md#full-queues)")
            }
            Source::Quota => "[by rule](../secure/limit-users.md#quotas)".to_owned(),
            Source::Files => "[by `ulimit -Hn`](../operate/sizing.md#many-connections)".to_owned(),
            Source::Level => {
                "only [below level 9](../operate/upgrade.md#feature-levels)".to_owned()
            }
            Source::Memory => "[by memory](../operate/sizing.md#memory)".to_owned(),
        };
        let shared =
            if matches!(scope, Scope::NodePool | Scope::ClusterPool) { ", shared" } else { "" };
        format!("| {counts} | {scope}{shared} | {value} | {exceeded} | `{name}` |")
    }

    fn row(&self, line: &str) -> String {
        match cells(line)[..] {
            [name, exceeded, _] => self.named_row(name.trim_start_matches('@'), exceeded),
            [resource, per, limit, exceeded, _] => {
                format!("| {resource} | {per} | {limit} | {exceeded} | |")
            }
            _ => panic!("a row needs three or five cells: {line}"),
        }
    }

    /// The tests and constants that the rows of a list name, and that do not exist.
    fn missing<'a>(&self, list: &'a str) -> Vec<&'a str> {
        let mut missing = Vec::new();
        for line in list.lines().filter(|line| line.starts_with('|')) {
            let tests = cells(line).pop().unwrap_or_default().split_whitespace();
            // Tests with this prefix are written in Python.
            let tests = tests.filter(|test| !test.starts_with("test_"));
            missing.extend(tests.filter(|test| !self.functions.contains(*test)));
            let names = line.split('`').skip(1).step_by(2);
            let constants = names.filter(|name| name.contains('_') && name.to_uppercase() == *name);
            missing.extend(constants.filter(|name| !self.constants.contains_key(*name)));
        }
        missing
    }
}

/// The name and the expression in the text after `const`.
fn constant(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.split_once(':')?;
    Some((name, rest.split_once('=')?.1.split_once(';')?.0.trim()))
}

fn cells(line: &str) -> Vec<&str> {
    line.split('|').skip(1).map(str::trim).collect()
}

fn grouped(number: usize) -> String {
    match number / 1000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1000),
    }
}

/// The value of a limit, with a unit if its name says that it counts bytes.
fn amount(name: &str, value: usize) -> String {
    if !name.to_lowercase().contains("bytes") {
        return grouped(value);
    }
    let mut units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")].into_iter();
    let (size, unit) = units.find(|(size, _)| value.is_multiple_of(*size)).unwrap_or((1, "bytes"));
    format!("{} {unit}", grouped(value / size))
}

#[test]
fn the_page_of_limits_is_up_to_date() {
    let template = page(TEMPLATE);
    for name in Limit::NAMES {
        assert!(template.contains(&format!("| @{name} |")), "{TEMPLATE} needs a row for {name}");
    }
    let code = Code::read(&["src"]);
    let block = |block: &str| {
        if !block.starts_with('|') {
            return code.fill(block);
        }
        let rows = block.lines().map(|line| code.fill(&code.row(line)));
        table(&["resource", "per", "limit", "when exceeded", "name"], rows)
    };
    let blocks: Vec<String> = template.trim_end().split("\n\n").map(block).collect();
    check("limits.md", TEMPLATE, &blocks);
}

#[test]
fn the_lists_of_limits_name_existing_tests_and_constants() {
    let code = Code::read(&["src", "storage", "tests"]);
    for path in [TEMPLATE, INTERNAL] {
        let list = page(path);
        let missing = code.missing(&list);
        assert!(missing.is_empty(), "{path} names {missing:?}, which the source does not have");
    }
    let planted = "| a | `PATH_BYTES_MAX`, `ANYTHING_MAX` | b | nothing_is_bounded";
    assert_eq!(code.missing(planted), ["nothing_is_bounded", "ANYTHING_MAX"]);
}
