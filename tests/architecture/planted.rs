//! Plants each kind of offence in a small tree.

use std::collections::BTreeMap;

use crate::rules::{COMMAND_TABLE, GOLDEN_COMMANDS, PROTOCOL_PAGE};
use crate::{Offence, offences};

/// A small tree without an offence, with `text` added to what stands at `path`.
fn planted(path: &str, text: &str) -> Vec<Offence> {
    let mut files = BTreeMap::from([("src/lib.rs".to_owned(), String::new())]);
    for (name, modules) in [
        ("domain", ""),
        ("gateway", ""),
        ("model", ""),
        ("node", ""),
        ("replication", "mod cluster; mod peer; mod log_state;"),
        ("runtime", "mod clock; mod supervisor;"),
    ] {
        files.insert(format!("src/{name}/lib.rs"), modules.to_owned());
    }
    for module in ["cluster", "peer", "log_state"] {
        files.insert(format!("src/replication/{module}/mod.rs"), String::new());
    }
    files.insert("src/runtime/clock.rs".to_owned(), String::new());
    files.insert("src/runtime/supervisor/mod.rs".to_owned(), String::new());
    files.insert("src/main.rs".to_owned(), "fn main() { quorate::cli::run() }".to_owned());
    files.insert("src/cli/lib.rs".to_owned(), "mod output;".to_owned());
    files.insert("src/cli/output.rs".to_owned(), "println!();".to_owned());
    files.insert("storage/src/lib.rs".to_owned(), "mod index;".to_owned());
    files.insert("storage/src/index/mod.rs".to_owned(), "mod on_sled;".to_owned());
    files.insert("storage/src/index/on_sled.rs".to_owned(), "use sled::Db;".to_owned());
    assert_eq!(offences(&files), [], "the tree has an offence before anything is planted");
    *files.entry(path.to_owned()).or_default() += text;
    offences(&files)
}

#[test]
fn planted_offences_are_found() {
    let marker = format!("// {}: later", concat!("TO", "DO"));
    for (path, text, expected) in [
        // Floors of the domain.
        (
            "src/model/topic/path.rs",
            "use crate::machine::Machine;",
            "machine::Machine is not on a floor below topic",
        ),
        (
            "src/domain/effect.rs",
            "fn f(_: super::command::Command) {}",
            "not on a floor below effect",
        ),
        ("src/domain/views/mod.rs", "use super::removal;", "not on a floor below views"),
        ("src/domain/apply/select.rs", "use crate::machine;", "not on a floor below command"),
        ("src/domain/outcome.rs", "use super::topic::path_range;", "not on a floor below outcome"),
        ("src/domain/attic.rs", "", "attic is not in the table of floors"),
        // Walls.
        (
            "src/gateway/session/mod.rs",
            "use quorate_transport::{tls, Connection};",
            "src/gateway/session/ may not name transport::Connection",
        ),
        (
            "src/gateway/session/mod.rs",
            "fn f(m: quorate_protocol::ServerMessage) {}",
            "src/gateway/session/ may not name protocol::ServerMessage",
        ),
        (
            "src/gateway/delivery/mod.rs",
            "use super::native::encode::NATIVE;",
            "src/gateway/delivery/ may not name gateway::native",
        ),
        (
            "src/replication/log_state/mod.rs",
            "use crate::peer::Mesh;",
            "may not name replication::peer::Mesh",
        ),
        (
            "src/replication/log_state/mod.rs",
            "use super::cluster;",
            "may not name replication::cluster",
        ),
        (
            "src/replication/log_state/mod.rs",
            "fn f(id: openraft::LogId) {}",
            "may not name openraft::LogId",
        ),
        (
            "src/replication/cluster/mod.rs",
            "use crate::log_state::AppliedLog;",
            "may not name replication::log_state",
        ),
        // Purity.
        ("src/domain/lib.rs", "use std::{fmt, time::Duration};", "may not use std::time::Duration"),
        ("src/domain/lib.rs", "use std::collections::HashMap;", "may not use HashMap"),
        ("src/domain/lib.rs", "type A = imbl::HashSet<u8>;", "may not use HashSet"),
        ("src/domain/lib.rs", "async fn f() {}", "may not use async"),
        ("src/model/lib.rs", "use std::time::Duration;", "may not use std::time::Duration"),
        ("src/domain/lib.rs", "fn f() { std::fs::read(p) }", "may not use std::fs::read"),
        ("src/domain/lib.rs", "use std::net::*;", "may not use std::net::*"),
        ("src/domain/lib.rs", "use std::io;", "may not use std::io"),
        // One place each.
        (
            "storage/src/lib.rs",
            "use sled::Db;",
            "sled is named in storage/src/index/on_sled.rs only",
        ),
        ("src/replication/lib.rs", "fn f(t: sled::Tree) {}", "sled is named in"),
        ("src/node/lib.rs", "fn f() { println!() }", "the one file that prints"),
        ("storage/src/lib.rs", "fn f() { dbg!(1) }", "the one file that prints"),
        ("src/gateway/lib.rs", "fn f() { std::io::stdout() }", "the one file that prints"),
        (
            "src/node/lib.rs",
            "fn f() { std::time::Instant::now() }",
            "the clock is read in src/runtime/clock.rs",
        ),
        (
            "src/gateway/lib.rs",
            "fn f() { SystemTime::now() }",
            "the clock is read in src/runtime/clock.rs",
        ),
        (
            "src/gateway/lib.rs",
            "fn f() { tokio::spawn(g()) }",
            "started in src/runtime/supervisor/ only",
        ),
        (
            "src/node/lib.rs",
            "fn f() { std::thread::spawn(g) }",
            "started in src/runtime/supervisor/ only",
        ),
        // Dead files, markers, names, size.
        ("src/domain/orphan.rs", "", "it is dead"),
        ("src/domain/lost/mod.rs", "mod sub;", "it is dead"),
        ("storage/src/orphan.rs", "", "it is dead"),
        ("tests/cluster/harness.rs", "", "it is dead"),
        ("src/node/lib.rs", &marker, "do it or write an issue"),
        ("tests/later.rs", &marker, "do it or write an issue"),
        ("src/node/lib.rs", "fn f() { unimplemented!() }", "it is not built"),
        (
            "src/node/lib.rs",
            "fn f() { match *state.borrow() { _ => g() } }",
            "a match holds a lock",
        ),
        ("src/domain/util.rs", "", "util says nothing"),
        ("src/gateway/session_manager/mod.rs", "", "session_manager says nothing"),
        // The old idiom, in prose over two lines and in names.
        ("src/node/lib.rs", "// The node goes\n// on.", "\"goes on\": say it"),
        ("src/node/lib.rs", "fn f(was_told: bool) {}", "\"told\": say it"),
        ("storage/src/lib.rs", "struct OldWound;", "\"wound\": say it"),
        ("docs/internals/costs.md", "Where it stands.", "\"stands\": say it"),
        ("README.md", "Rough weather.", "\"weather\": say it"),
        // What pages name.
        (
            "docs/reference/glossary.md",
            "| a | `src/elsewhere.rs` |",
            "there is no src/elsewhere.rs",
        ),
        ("docs/internals/testing.md", "| a | `point_7_is_kept` |", "there is no point_7_is_kept"),
    ] {
        let found = planted(path, text);
        assert!(
            found.iter().any(|offence| offence.rule.contains(expected)),
            "{path} with {text:?}: expected {expected:?}, found {found:?}"
        );
    }
}

#[test]
fn what_the_design_allows_is_no_offence() {
    for (path, text) in [
        ("src/domain/lib.rs", "// use crate::gateway and HashMap, never async\n/* std::fs */"),
        ("src/domain/lib.rs", r##"const A: &str = "tokio::spawn"; const B: &str = r#"HashMap"#;"##),
        ("src/domain/lib.rs", "use crate::id; fn f<'a>(metrics: &'a u8, c: char) { '{' }"),
        ("src/replication/lib.rs", "use openraft::Raft; use crate::{cluster, log_state, peer::M};"),
        ("src/runtime/clock.rs", "fn f() { std::time::Instant::now() }"),
        ("src/runtime/supervisor/mod.rs", "fn f() { tokio::spawn(g()) }"),
        ("src/node/lib.rs", "mod tests { fn f() { println!() } }"),
        ("tests/cluster/main.rs", "mod harness;"),
        (
            "README.md",
            "Flights and\nweather, and what it understands: `src/cli`, `src/node/lib.rs`.",
        ),
        ("tests/cluster/main.rs", "mod harness; // Rough weather."),
    ] {
        let found = planted(path, text);
        let harness = "tests/cluster/harness.rs";
        assert!(found.iter().all(|offence| offence.path == harness), "{path} {text:?}: {found:?}");
    }
}

#[test]
fn lower_floors_stairs_and_tests_are_no_offence() {
    for (path, text) in [
        ("src/domain/session/record.rs", "use crate::{hash, session::state, topic::path};"),
        ("src/domain/command/table.rs", "use crate::apply::select::Select;"),
        ("src/domain/outcome.rs", "use super::topic::path::TopicPath;"),
        ("src/domain/hash.rs", "mod tests { use crate::machine::Machine; }"),
        ("src/domain/views/tests.rs", "use crate::machine::Machine;"),
    ] {
        let found = planted(path, text);
        assert!(found.iter().all(|offence| offence.rule.contains("dead")), "{path}: {found:?}");
    }
}

#[test]
fn lists_of_commands_are_found() {
    let list = |import: &str, count: usize| {
        let arms: String = (0..count).map(|at| format!("Command::Kind{at}(_) | ")).collect();
        planted(
            "src/replication/log_state/mod.rs",
            &format!("{import} fn f() {{ Command::decode(); {arms} {arms} }}"),
        )
    };
    let import = "use quorate_domain::command::Command;";
    assert_eq!(list(import, 5), []);
    assert_eq!(list("use clap::Command;", 6), []);
    let found = list(import, 6);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found.iter().all(|offence| offence.rule.contains("over 5 commands are named")));
}

#[test]
fn commands_without_a_row_or_golden_bytes_are_found() {
    let session = "const SENDER: Sender = Sender::Session;";
    let (row, sample) = ("| 3 put view | `{0 name}` |", r#"{"command":{"put_view":{}}}"#);
    for (rules, page, golden, expected) in [
        (session, row, sample, None),
        (session, "Clients put views.", sample, Some("PutView has no row")),
        (session, row, r#"{"command":{"put_views":{}}}"#, Some("PutView has no sample")),
        ("const SENDER: Sender = Sender::Cluster;", "", "", None),
        ("impl InternalRules for PutView {}", "", "", None),
    ] {
        let files = [
            (COMMAND_TABLE, "$make! {\n    36 = put_view::PutView(views, effects),\n}"),
            ("src/domain/apply/put_view.rs", rules),
            (PROTOCOL_PAGE, page),
            (GOLDEN_COMMANDS, golden),
        ];
        let mut found = offences(&files.map(|(path, text)| (path.into(), text.into())).into());
        found.retain(|offence| offence.rule.starts_with("PutView"));
        let found: Vec<_> = found.iter().filter_map(|one| one.rule.split(" in ").next()).collect();
        assert_eq!(found, expected.as_slice(), "{rules} {page} {golden}");
    }
}

#[test]
fn crowded_folders_are_found() {
    let file = |number: usize| (format!("src/domain/topic/a{number}.rs"), String::new());
    let mut files: BTreeMap<String, String> = (0..15).map(file).collect();
    let declared: String = (0..15).map(|number| format!("mod a{number};")).collect();
    files.insert("src/domain/lib.rs".to_owned(), format!("mod topic {{ {declared} }}"));
    assert_eq!(offences(&files), []);
    files.insert("src/domain/topic/notes.md".to_owned(), String::new());
    let found = offences(&files);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found.iter().all(|offence| offence.rule == "16 entries, over 15"));
}
