//! One function for each kind of offence.

use std::collections::{BTreeMap, BTreeSet};

use crate::rules::{
    ANNEXES, COMMAND_LISTS, COMMAND_TABLE, COMMANDS_NAMED_MAX, CRATE_FILES, DATA_NAME, EMPTY_NAMES,
    ENTRIES_PER_FOLDER_MAX, FLOORS, GOLDEN_COMMANDS, IMPURE, IMPURE_WORDS, KEPT_IN, LISTS,
    NOT_ON_THE_WIRE, OLD_IDIOM, PLAIN_ENGLISH, PROTOCOL_PAGE, PURE, STAIRS, WALLS,
};
use crate::source::Source;

pub(crate) type Report<'a> = &'a mut dyn FnMut(usize, String);

/// The walls inside of folders.
pub(crate) fn check_walls(path: &str, source: &Source, report: Report<'_>) {
    for (room, closed) in WALLS.iter().filter(|(room, _)| path.starts_with(room)) {
        for used in &source.paths {
            let text = used.segments.join("::");
            let text = text.strip_prefix("crate::").unwrap_or(&text);
            for target in *closed {
                if text == *target || text.starts_with(&format!("{target}::")) {
                    report(used.line, format!("{room} may not name {text}"));
                }
            }
        }
    }
}

/// The floors of the domain.
pub(crate) fn check_floors(path: &str, source: &Source, report: Report<'_>) {
    let Some(file) = in_pure_crate(path) else { return };
    if file == "lib.rs" || is_for_tests(path) {
        return;
    }
    let first = file.split(['/', '.']).next().unwrap_or(file);
    let Some((room, floor)) = room_of(first) else {
        report(1, format!("{first} is not in the table of floors"));
        return;
    };
    for used in source.paths.iter().filter(|used| !used.in_tests) {
        let text = used.segments.join("::");
        let target = PURE.iter().find_map(|name| text.strip_prefix(&format!("crate::{name}::")));
        let Some(target) = target else { continue };
        let named = room_of(target.split("::").next().unwrap_or(target));
        let is_below = named.is_some_and(|(other, lower)| other == room || lower < floor);
        let has_stairs = STAIRS.iter().any(|(from, to)| {
            *from == file && (target == *to || target.starts_with(&format!("{to}::")))
        });
        if !is_below && !has_stairs {
            report(used.line, format!("{target} is not on a floor below {room}"));
        }
    }
}

/// No file keeps a list of commands by hand.
pub(crate) fn check_command_lists(path: &str, source: &Source, report: Report<'_>) {
    let is_exempt = is_for_tests(path) || COMMAND_LISTS.iter().any(|list| path.starts_with(list));
    if !path.starts_with("src/") || is_exempt {
        return;
    }
    let product = || source.paths.iter().filter(|used| !used.in_tests);
    // The command line has a `Command` too.
    if !product().any(|used| used.segments.join("::").starts_with("crate::domain::command::")) {
        return;
    }
    let mut named = BTreeSet::new();
    for used in product() {
        if let [.., kind, variant] = used.segments.as_slice()
            && kind == "Command"
            && variant.starts_with(char::is_uppercase)
            && named.insert(variant)
            && named.len() == COMMANDS_NAMED_MAX + 1
        {
            report(
                used.line,
                format!("over {COMMANDS_NAMED_MAX} commands are named: ask the command instead"),
            );
        }
    }
}

/// Each row of the table of commands is the cluster's own, or has a row on the protocol's page and golden bytes.
pub(crate) fn check_wire_commands(files: &BTreeMap<String, String>, report: Report<'_>) {
    let text_of = |path: &str| files.get(path).map_or("", String::as_str);
    let described: BTreeSet<&str> = (text_of(PROTOCOL_PAGE).lines())
        .filter_map(|line| line.split('|').nth(1)?.trim().split_once(' '))
        .filter(|(variant, _)| variant.parse::<u16>().is_ok())
        .map(|(_, words)| words)
        .collect();
    for (line, number) in text_of(COMMAND_TABLE).lines().zip(1..) {
        let Some((kind, row)) = line.trim().split_once(" = ") else { continue };
        let Some((command, _)) = row.split_once('(') else { continue };
        let Some((file, name)) = command.split_once("::") else { continue };
        let is_its_file = |path: &str| {
            path.starts_with("src/domain/apply/") && path.ends_with(&format!("/{file}.rs"))
        };
        let rules = files.iter().find(|(path, _)| is_its_file(path)).map_or("", |it| it.1);
        let is_internal = rules.contains(&format!("impl InternalRules for {name} "))
            || rules.contains("const SENDER: Sender = Sender::Cluster;");
        if kind.parse::<u16>().is_err() || is_internal || NOT_ON_THE_WIRE.contains(&name) {
            continue;
        }
        if !described.contains(file.replace('_', " ").as_str()) {
            report(number, format!("{name} has no row in {PROTOCOL_PAGE}"));
        }
        if !text_of(GOLDEN_COMMANDS).contains(&format!(r#""command":{{"{file}":"#)) {
            report(number, format!("{name} has no sample in {GOLDEN_COMMANDS}"));
        }
    }
}

/// The room that a module of the domain belongs to, and the number of its floor.
fn room_of(module: &str) -> Option<(&str, usize)> {
    let annex = ANNEXES.iter().find(|(annex, _)| *annex == module);
    let room = annex.map_or(module, |(_, room)| room);
    Some((room, FLOORS.iter().position(|rooms| rooms.contains(&room))?))
}

/// Whether a whole file of `src/` is compiled for tests only.
fn is_for_tests(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("/tests.rs") || path.ends_with("/fixture.rs")
}

/// The path of a file within its crate, if that is a pure one.
fn in_pure_crate(path: &str) -> Option<&str> {
    PURE.iter().find_map(|name| path.strip_prefix(&format!("src/{name}/")))
}

/// The domain decides and does nothing else.
pub(crate) fn check_purity(path: &str, source: &Source, report: Report<'_>) {
    // The test program of the domain reads its cases from files.
    if in_pure_crate(path).is_none() || path.starts_with("src/domain/tests/") {
        return;
    }
    for used in &source.paths {
        let text = used.segments.join("::");
        // A single word may be a variable; only as the head of a path is it a crate.
        let is_path = used.segments.len() > 1 || used.imported;
        for impure in IMPURE {
            if is_path && (text == *impure || text.starts_with(&format!("{impure}::"))) {
                report(used.line, format!("the domain is pure and may not use {text}"));
            }
        }
    }
    for token in &source.tokens {
        if IMPURE_WORDS.contains(&token.text.as_str()) {
            report(token.line, format!("the domain is pure and may not use {}", token.text));
        }
    }
}

/// Libraries, printing, the clock and spawning each have one place.
pub(crate) fn check_kept_places(path: &str, source: &Source, report: Report<'_>) {
    if !(path.starts_with("src/") || path.starts_with("storage/src/")) {
        return;
    }
    for used in &source.paths {
        let first = used.segments.first().map_or("", String::as_str);
        let is_path = used.segments.len() > 1 || used.imported;
        for (name, place) in KEPT_IN {
            if is_path && first == *name && !path.starts_with(place) {
                report(used.line, format!("{name} is named in {place} only"));
            }
        }
        if used.in_tests {
            continue;
        }
        let ends_with = |tail: &[&str]| {
            used.segments.len() >= tail.len()
                && used
                    .segments
                    .iter()
                    .rev()
                    .zip(tail.iter().rev())
                    .all(|(one, other)| one == other)
        };
        let reads_clock = ends_with(&["Instant", "now"]) || ends_with(&["SystemTime", "now"]);
        if reads_clock && path != "src/runtime/clock.rs" {
            report(used.line, "the clock is read in src/runtime/clock.rs only".to_owned());
        }
        let spawns = ends_with(&["tokio", "spawn"])
            || ends_with(&["task", "spawn"])
            || ends_with(&["task", "spawn_blocking"])
            || ends_with(&["thread", "spawn"]);
        if spawns && path.starts_with("src/") && !path.starts_with("src/runtime/supervisor/") {
            report(
                used.line,
                "tasks and threads are started in src/runtime/supervisor/ only".to_owned(),
            );
        }
        if ends_with(&["io", "stdout"]) && path != "src/cli/output.rs" {
            report(used.line, "src/cli/output.rs is the one file that prints".to_owned());
        }
    }
    for pair in source.tokens.windows(2) {
        let [word, next] = pair else { continue };
        let prints =
            ["print", "println", "eprint", "eprintln", "dbg"].contains(&word.text.as_str());
        if prints && next.text == "!" && !word.in_tests && path != "src/cli/output.rs" {
            report(word.line, "src/cli/output.rs is the one file that prints".to_owned());
        }
    }
}

/// Nothing is left for later without being an issue.
pub(crate) fn check_markers(path: &str, text: &str, source: &Source, report: Report<'_>) {
    // Written apart, so that this file does not find itself.
    let markers =
        [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("HA", "CK"), concat!("X", "XX")];
    for (number, line) in text.lines().enumerate() {
        let words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
        if let Some(word) = words.into_iter().find(|word| markers.contains(word)) {
            report(number + 1, format!("{word}: do it or write an issue"));
        }
    }
    for pair in source.tokens.windows(2) {
        let [word, next] = pair else { continue };
        if ["todo", "unimplemented"].contains(&word.text.as_str()) && next.text == "!" {
            report(word.line, format!("{}! in {path}: it is not built", word.text));
        }
    }
}

/// No `match` keeps the read lock of a watch channel through its arms: a second read there deadlocks with a waiting writer.
pub(crate) fn check_guards(path: &str, text: &str, report: Report<'_>) {
    let lines = text.lines().zip(1..).filter(|_| path.starts_with("src/"));
    for (line, number) in lines {
        let matched = line.split_once("match ").map_or("", |(_, rest)| rest);
        if matched.contains(".borrow") && matched.contains('{') {
            report(number, "a match holds a lock: copy the value first".to_owned());
        }
    }
}

/// The words of the old idiom are not used again.
pub(crate) fn check_idiom(path: &str, text: &str, report: Report<'_>) {
    if !PLAIN_ENGLISH.iter().any(|part| path.starts_with(part)) {
        return;
    }
    let lines = text.lines().zip(1..);
    let words: Vec<(String, usize)> = lines
        .flat_map(|(line, number)| words_of(line).into_iter().map(move |word| (word, number)))
        .collect();
    let idiom: BTreeMap<&str, &str> = OLD_IDIOM
        .split(", ")
        .map(|phrase| (phrase.split(' ').next().unwrap_or(phrase), phrase))
        .collect();
    for (place, (word, line)) in words.iter().enumerate() {
        let Some(phrase) = idiom.get(word.as_str()) else { continue };
        let rest = words.iter().skip(place).map(|(word, _)| word.as_str());
        let is_it = phrase.split(' ').eq(rest.take(phrase.split(' ').count()));
        let before = words.get(place.saturating_sub(2)..=place).unwrap_or_default();
        if is_it && !before.iter().map(|(word, _)| word).eq(&DATA_NAME) {
            report(*line, format!("{phrase:?}: say it in plain technical English"));
        }
    }
}

/// The words of a line in lower case; a name is as many as it is made of.
fn words_of(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut before = ' ';
    for letter in line.chars() {
        if !letter.is_alphanumeric() || before.is_lowercase() && letter.is_uppercase() {
            words.push(String::new());
        }
        if letter.is_alphanumeric() {
            words.last_mut().expect("there is one").extend(letter.to_lowercase());
        }
        before = letter;
    }
    words.retain(|word| !word.is_empty());
    words
}

/// What a page names in the source must exist: files and folders in all pages, and tests in `internals/testing.md`.
pub(crate) fn check_pages(files: &BTreeMap<String, String>) -> Vec<(String, usize, String)> {
    let sources: Vec<&String> =
        files.iter().filter(|(path, _)| path.ends_with(".rs")).map(|(_, text)| text).collect();
    let is_defined = |definition: String| sources.iter().any(|text| text.contains(&definition));
    let exists = |page: &str, name: &str| {
        let folders = ["src/", "storage/", "tests/", "benches/"];
        if folders.iter().any(|folder| name.starts_with(folder)) {
            let path = name.trim_end_matches('/');
            return name.contains(['*', ' ']) || files.keys().any(|file| file.starts_with(path));
        }
        let last = name.rsplit("::").next().unwrap_or(name);
        // A long name on this page is that of a test.
        let is_test = page == "docs/internals/testing.md"
            && last.matches('_').count() > 2
            && last.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '_'));
        !is_test || is_defined(format!("fn {last}("))
    };
    let pages = files.iter().filter(|(path, _)| path.ends_with(".md"));
    let lines = pages.flat_map(|(page, text)| text.lines().zip(1..).map(move |line| (page, line)));
    lines
        .flat_map(|(page, (line, number))| {
            let names = line.split('`').skip(1).step_by(2);
            names.map(move |name| (page, number, name))
        })
        .filter(|(page, _, name)| !exists(page, name))
        .map(|(page, number, name)| (page.clone(), number, format!("there is no {name}")))
        .collect()
}

/// Files that no root reaches by `mod` declarations.
pub(crate) fn dead_files(sources: &BTreeMap<&str, Source>) -> Vec<(String, String)> {
    let mut reached: BTreeSet<String> = BTreeSet::new();
    let mut open: Vec<String> =
        sources.keys().filter(|path| is_root(path)).map(|path| (*path).to_owned()).collect();
    while let Some(path) = open.pop() {
        let Some(source) = sources.get(path.as_str()) else { continue };
        if !reached.insert(path.clone()) {
            continue;
        }
        for module in &source.modules {
            open.extend(module.files(&path, is_root(&path)));
        }
    }
    let rule = "no mod declaration reaches this file: it is dead";
    sources
        .keys()
        .filter(|path| !reached.contains(**path))
        .map(|path| ((*path).to_owned(), rule.to_owned()))
        .collect()
}

/// Where a compiler starts to read.
fn is_root(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    let parts = match parts.as_slice() {
        ["storage" | "fuzz", rest @ ..] => rest,
        whole => whole,
    };
    match parts {
        ["src", "lib.rs" | "main.rs"]
        | ["src", _, "lib.rs"]
        | ["src", "domain", "tests", "main.rs"]
        | ["tests", "support", "lib.rs"]
        | ["tests", "identity", "crowds", "quic", "main.rs"]
        | ["tests", "conformance", "drivers", "rust", "main.rs"]
        | ["tests", "mqtt", "codecs", "main.rs"]
        | ["benches", "micro", _]
        | ["build.rs"] => true,
        ["tests" | "benches" | "examples", file] => file.ends_with(".rs"),
        ["tests" | "benches" | "examples", _, "main.rs"] | ["fuzz_targets", _, ..] => true,
        // An application of its own.
        ["tests" | "benches", .., "src", "main.rs"] => true,
        _ => false,
    }
}

/// Names without meaning, and folders that hold too many things to take in.
pub(crate) fn bad_names(files: &BTreeMap<String, String>) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut folders: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for path in files.keys() {
        let parts: Vec<&str> = path.split('/').collect();
        for (depth, part) in parts.iter().enumerate() {
            let folder = parts.get(..depth).unwrap_or(&[]).join("/");
            if !CRATE_FILES.contains(part) {
                folders.entry(folder).or_default().insert((*part).to_owned());
            }
            let stem = part.strip_suffix(".rs").unwrap_or(part);
            if path.ends_with(".rs") && stem.split('_').any(|word| EMPTY_NAMES.contains(&word)) {
                found.push((path.clone(), format!("{stem} says nothing about what it holds")));
            }
        }
    }
    for (folder, entries) in folders {
        let is_source = entries.iter().any(|entry| entry.ends_with(".rs"));
        let is_list = LISTS.contains(&folder.as_str());
        if is_source && !is_list && entries.len() > ENTRIES_PER_FOLDER_MAX {
            let rule = format!("{} entries, over {ENTRIES_PER_FOLDER_MAX}", entries.len());
            found.push((folder, rule));
        }
    }
    found
}
