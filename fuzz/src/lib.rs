//! The fuzz targets as functions, so that a stable test replays their corpora.
//!
//! `fuzz_targets/` has a file for each; `tests/replay.rs` runs every committed input, and every
//! input that once failed, through the same function.

/// A target: takes any bytes, and panics only if there is a bug.
pub type Target = fn(&[u8]);

/// Every target by its name, which is also the name of its corpus folder.
pub const TARGETS: &[(&str, Target)] = &[
    ("record", quorate_storage::fuzzing::record_decode),
    ("segment", segment_open),
    ("log_operations", log_operations),
    ("snapshot_file", quorate_storage::snapshot::fuzzing::snapshot_decode),
    ("snapshot_state", quorate::domain::machine::fuzzing::snapshot_restore),
    ("machine_commands", quorate::domain::machine::fuzzing::machine_commands),
    ("command", quorate::domain::machine::fuzzing::command_bytes),
    ("client_frame", quorate::protocol::fuzzing::client_frames),
    ("server_frame", quorate::protocol::fuzzing::server_frames),
    ("event_frame", quorate::protocol::fuzzing::event_frames),
    ("bulk_frame", quorate::protocol::fuzzing::bulk_frames),
    ("peer_frame", peer_frames),
    #[cfg(feature = "replication")]
    ("consensus_message", quorate::replication::fuzzing::consensus_messages),
    #[cfg(feature = "replication")]
    ("json_line", json_lines),
    #[cfg(feature = "replication")]
    ("mqtt_client", quorate::gateway::mqtt_fuzzing::client_packets),
    #[cfg(feature = "replication")]
    ("proxy_header", quorate::gateway::tcp::fuzz_proxy_header),
    #[cfg(feature = "replication")]
    ("forwarded_header", quorate::gateway::tcp::fuzz_forwarded_header),
    #[cfg(feature = "replication")]
    ("mqtt_server", quorate::gateway::mqtt_fuzzing::server_packets),
    #[cfg(feature = "replication")]
    ("web_token", quorate::gateway::session::credentials::external::fuzz_web_token),
    #[cfg(feature = "replication")]
    ("ticket", quorate::gateway::fuzz_ticket),
    ("selector", quorate::domain::selector::fuzz_selector),
    ("constraint", quorate::domain::constraint::fuzz_constraint),
    ("session_filter", quorate::domain::session::filter::fuzz_session_filter),
    ("security_script", quorate::domain::security::script::fuzz_security_script),
    ("removal_policy", quorate::domain::removal::fuzz_removal_policy),
    ("topic_view", quorate::domain::views::fuzz_topic_view),
];

/// A log's only segment; the storage crate's test checks the content.
fn segment_open(bytes: &[u8]) {
    let _entries = quorate_storage::fuzzing::segment_open(bytes);
}

/// Messages of peers: hellos in frames, and proposals encoded as a log entry.
fn peer_frames(bytes: &[u8]) {
    quorate::protocol::fuzzing::peer_frames(bytes);
    quorate::domain::machine::fuzzing::entry_payload(bytes);
}

/// Lines of JSON clients; a node checks the commands among them.
#[cfg(feature = "replication")]
fn json_lines(bytes: &[u8]) {
    let handle = quorate::gateway::session::request::fuzz_command;
    quorate::protocol::fuzzing::json_lines(bytes, handle);
}

/// Log operations with reboots against a model; the statistics are for the crash-point test.
fn log_operations(bytes: &[u8]) {
    let _statistics = quorate_storage::fuzzing::log_operations(bytes);
}

/// Runs one target.
pub fn run(name: &str, bytes: &[u8]) {
    let target = TARGETS.iter().find(|(known, _)| *known == name);
    let (_, target) = target.expect("fuzz_targets/ names targets of the table only");
    target(bytes);
}
