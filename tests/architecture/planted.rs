//! Plants each kind of offence in a small tree.

use std::collections::BTreeMap;

use crate::rules::{COMMAND_TABLE, GOLDEN_COMMANDS, PROTOCOL_PAGE};
use crate::{Offence, offences};

/// A small tree without an offence, with `text` added to what stands at `path`.
fn planted(path: &str, text: &str) -> Vec<Offence> {
    let modules = "cli node gateway probes replication replica cluster peer client transport \
                   protocol config telemetry supervisor clock domain";
    let mut files = BTreeMap::new();
    let mut lib = String::from("//! The map.\n");
    for module in modules.split(' ') {
        lib += &format!("pub mod {module};\n");
        let is_file = ["node", "clock"].contains(&module);
        let path =
            if is_file { format!("src/{module}.rs") } else { format!("src/{module}/mod.rs") };
        files.insert(path, String::new());
    }
    files.insert("src/lib.rs".to_owned(), lib);
    files.insert("src/main.rs".to_owned(), "fn main() { quorate::cli::run() }".to_owned());
    files.insert("src/cli/mod.rs".to_owned(), "mod output;".to_owned());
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
        // Directions.
        ("src/domain/mod.rs", "use crate::protocol::frame;", "domain may not use protocol::frame"),
        ("src/domain/mod.rs", "fn f() { crate::gateway::f() }", "domain may not use gateway::f"),
        ("src/domain/mod.rs", "use super::clock::Clock;", "domain may not use clock::Clock"),
        ("src/domain/mod.rs", "mod tests { use super::super::node; }", "domain may not use node"),
        ("src/domain/mod.rs", "use quorate_storage::Log;", "domain may not use storage::Log"),
        (
            "src/protocol/mod.rs",
            "use crate::domain::machine::Machine;",
            "protocol may not use domain",
        ),
        ("src/protocol/mod.rs", "use crate::config::Settings;", "protocol may not use config"),
        ("src/transport/mod.rs", "use crate::protocol::request;", "transport may not use protocol"),
        ("src/transport/mod.rs", "use crate::domain::id;", "transport may not use domain::id"),
        ("src/peer/mod.rs", "use crate::replication::view;", "peer may not use replication::view"),
        ("src/peer/mod.rs", "use crate::client::Client;", "peer may not use client::Client"),
        (
            "src/replication/mod.rs",
            "use crate::transport::Frame;",
            "replication may not use transport",
        ),
        ("src/replica/mod.rs", "use crate::peer::Mesh;", "replica may not use peer::Mesh"),
        ("src/replica/mod.rs", "use crate::cluster::Peers;", "replica may not use cluster::Peers"),
        (
            "src/replica/mod.rs",
            "use super::replication::NodeState;",
            "replica may not use replication::NodeState",
        ),
        ("src/cluster/mod.rs", "use crate::replica::Replica;", "cluster may not use replica"),
        ("src/gateway/mod.rs", "use crate::{domain, probes::Page};", "gateway may not use probes"),
        ("src/gateway/mod.rs", "use crate::{domain::{id}, peer};", "gateway may not use peer"),
        ("src/gateway/mod.rs", "use quorate_storage::Log;", "gateway may not use storage::Log"),
        ("src/cli/mod.rs", "use crate::gateway::Gateway;", "cli may not use gateway::Gateway"),
        ("src/cli/mod.rs", "use quorate_storage::log::Log;", "cli may not use storage::log::Log"),
        (
            "src/cli/mod.rs",
            "use crate::transport::Endpoint;",
            "cli may not use transport::Endpoint",
        ),
        ("src/main.rs", "use quorate::gateway::Gateway;", "main may not use gateway::Gateway"),
        ("src/client/mod.rs", "use crate::node::Node;", "client may not use node::Node"),
        ("src/gateway/mod.rs", "use crate::Shortcut;", "gateway may not use Shortcut"),
        // Floors of the domain.
        (
            "src/domain/topic/path.rs",
            "use crate::domain::machine::Machine;",
            "machine::Machine is not on a floor below topic",
        ),
        (
            "src/domain/effect.rs",
            "fn f(_: super::command::Command) {}",
            "not on a floor below effect",
        ),
        ("src/domain/views/mod.rs", "use super::removal;", "not on a floor below views"),
        (
            "src/domain/apply/select.rs",
            "use crate::domain::machine;",
            "not on a floor below command",
        ),
        ("src/domain/outcome.rs", "use super::topic::path_range;", "not on a floor below outcome"),
        ("src/domain/attic.rs", "", "attic is not in the table of floors"),
        // Walls.
        (
            "src/gateway/session/mod.rs",
            "use crate::{domain, transport::Connection};",
            "src/gateway/session/ may not name transport::Connection",
        ),
        (
            "src/gateway/session/mod.rs",
            "fn f(m: crate::protocol::ServerMessage) {}",
            "src/gateway/session/ may not name protocol::ServerMessage",
        ),
        (
            "src/gateway/delivery/mod.rs",
            "use super::native::encode::NATIVE;",
            "src/gateway/delivery/ may not name gateway::native",
        ),
        // Purity.
        ("src/domain/mod.rs", "use std::{fmt, time::Duration};", "may not use std::time::Duration"),
        ("src/domain/mod.rs", "use std::collections::HashMap;", "may not use HashMap"),
        ("src/domain/mod.rs", "type A = imbl::HashSet<u8>;", "may not use HashSet"),
        ("src/domain/mod.rs", "async fn f() {}", "may not use async"),
        ("src/domain/mod.rs", "use tokio::sync::mpsc;", "may not use tokio::sync::mpsc"),
        ("src/domain/mod.rs", "fn f() { getrandom::fill(b) }", "may not use getrandom::fill"),
        ("src/domain/mod.rs", "fn f() { tracing::info!() }", "may not use tracing::info"),
        ("src/domain/mod.rs", "use metrics;", "may not use metrics"),
        ("src/domain/mod.rs", "fn f() { std::fs::read(p) }", "may not use std::fs::read"),
        ("src/domain/mod.rs", "use std::net::*;", "may not use std::net::*"),
        ("src/domain/mod.rs", "use std::io;", "may not use std::io"),
        // One place each.
        ("src/gateway/mod.rs", "use openraft::Raft;", "openraft is named in src/replication/ only"),
        (
            "src/replica/mod.rs",
            "fn f(id: openraft::LogId) {}",
            "openraft is named in src/replication/ only",
        ),
        ("src/peer/mod.rs", "use quinn::Endpoint;", "quinn is named in src/transport/ only"),
        (
            "storage/src/lib.rs",
            "use sled::Db;",
            "sled is named in storage/src/index/on_sled.rs only",
        ),
        ("src/replication/mod.rs", "fn f(t: sled::Tree) {}", "sled is named in"),
        ("src/node.rs", "fn f() { println!() }", "the one file that prints"),
        ("storage/src/lib.rs", "fn f() { dbg!(1) }", "the one file that prints"),
        ("src/probes/mod.rs", "fn f() { std::io::stdout() }", "the one file that prints"),
        (
            "src/node.rs",
            "fn f() { std::time::Instant::now() }",
            "the clock is read in src/clock.rs",
        ),
        ("src/gateway/mod.rs", "fn f() { SystemTime::now() }", "the clock is read in src/clock.rs"),
        ("src/gateway/mod.rs", "fn f() { tokio::spawn(g()) }", "started in src/supervisor/ only"),
        ("src/node.rs", "fn f() { std::thread::spawn(g) }", "started in src/supervisor/ only"),
        // Dead files, markers, names, size.
        ("src/domain/orphan.rs", "", "it is dead"),
        ("src/domain/lost/mod.rs", "mod sub;", "it is dead"),
        ("storage/src/orphan.rs", "", "it is dead"),
        ("tests/cluster/harness.rs", "", "it is dead"),
        ("src/node.rs", &marker, "do it or write an issue"),
        ("tests/later.rs", &marker, "do it or write an issue"),
        ("src/node.rs", "fn f() { unimplemented!() }", "it is not built"),
        ("src/node.rs", "fn f() { match *state.borrow() { _ => g() } }", "a match holds a lock"),
        ("src/domain/util.rs", "", "util says nothing"),
        ("src/gateway/session_manager/mod.rs", "", "session_manager says nothing"),
        ("src/unlisted/mod.rs", "", "unlisted is not in the layer table"),
        // The old idiom, in prose over two lines and in names.
        ("src/node.rs", "// The node goes\n// on.", "\"goes on\": say it"),
        ("src/node.rs", "fn f(was_told: bool) {}", "\"told\": say it"),
        ("storage/src/lib.rs", "struct OldWound;", "\"wound\": say it"),
        ("docs/internals/limits.md", "Where it stands.", "\"stands\": say it"),
        ("README.md", "Rough weather.", "\"weather\": say it"),
        // What pages name.
        (
            "docs/internals/glossary.md",
            "| a | `src/elsewhere.rs` |",
            "there is no src/elsewhere.rs",
        ),
        (
            "docs/internals/limits.md",
            "| a | `node::tests::it_is_bounded` |",
            "there is no node::tests::it",
        ),
        ("docs/internals/limits.md", "| a | `ANYTHING_MAX` |", "there is no ANYTHING_MAX"),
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
        ("src/domain/mod.rs", "// use crate::gateway and HashMap, never async\n/* std::fs */"),
        ("src/domain/mod.rs", r##"const A: &str = "tokio::spawn"; const B: &str = r#"HashMap"#;"##),
        ("src/domain/mod.rs", "use crate::domain::id; fn f<'a>(metrics: &'a u8, c: char) { '{' }"),
        ("src/protocol/mod.rs", "use crate::domain::{id::Index, limits, topic::path::TopicPath};"),
        (
            "src/transport/mod.rs",
            "use crate::{clock, protocol::frame::Frame, supervisor}; use quinn::A;",
        ),
        ("src/peer/mod.rs", "use crate::{config, domain::id, protocol, telemetry, transport};"),
        (
            "src/replication/mod.rs",
            "use openraft::Raft; use quorate_storage::Log; use crate::{cluster, peer::M, replica};",
        ),
        (
            "src/gateway/mod.rs",
            "use crate::{replication, protocol::request, transport, supervisor};",
        ),
        ("src/cli/mod.rs", "use crate::transport::tls; use quorate_storage::inspect::walk;"),
        ("src/cli/mod.rs", "use crate::domain::topic::value; use crate::node::Node;"),
        ("src/node.rs", "use crate::{gateway, probes, replication, peer, clock, domain};"),
        ("src/clock.rs", "fn f() { std::time::Instant::now() }"),
        ("src/supervisor/mod.rs", "fn f() { tokio::spawn(g()) }"),
        ("src/node.rs", "mod tests { fn f() { println!() } }"),
        ("tests/cluster/main.rs", "mod harness;"),
        ("src/domain/mod.rs", "use super::domain::id;"),
        ("README.md", "Flights and\nweather, and what it understands: `src/cli`, `src/node.rs`."),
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
        ("src/domain/session/record.rs", "use crate::domain::{hash, session::state, topic::path};"),
        ("src/domain/command/table.rs", "use crate::domain::apply::select::Select;"),
        ("src/domain/outcome.rs", "use super::topic::path::TopicPath;"),
        ("src/domain/hash.rs", "mod tests { use crate::domain::machine::Machine; }"),
        ("src/domain/views/tests.rs", "use crate::domain::machine::Machine;"),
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
            "src/replica/mod.rs",
            &format!("{import} fn f() {{ Command::decode(); {arms} {arms} }}"),
        )
    };
    let import = "use crate::domain::command::Command;";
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
    files.insert("src/lib.rs".to_owned(), "mod domain;".to_owned());
    files.insert("src/domain/mod.rs".to_owned(), format!("mod topic {{ {declared} }}"));
    assert_eq!(offences(&files), []);
    files.insert("src/domain/topic/notes.md".to_owned(), String::new());
    let found = offences(&files);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found.iter().all(|offence| offence.rule == "16 entries, over 15"));
}
