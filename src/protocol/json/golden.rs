//! The line of every message: clients' lines are read as the same message as the native frame, nodes' lines are
//! written exactly so. Events are written by their front, which has the same test.
//!
//! `tests/fixtures/protocol/messages.json.txt` has a line `name json` for each line of a sample.

use bytes::BytesMut;

use super::samples::{JSON, lines_of, native_messages};
use super::{ClientLine, decode, put, put_message};
use crate::command::ClientCommand;
use crate::delivery::BulkMessage;
use crate::{ClientMessage, ServerMessage, frame, kind};

/// Samples without a line: records of updates, for which JSON clients have commands; a read without a session; a delta;
/// heads of bulk streams.
const NATIVE_ONLY: [&str; 9] = [
    "update",
    "update-options",
    "sessionless-read",
    "update-stream",
    "update-path",
    "update-null",
    "value-delta",
    "bulk-initial",
    "bulk-fetch",
];

/// A client's line as the native message that means the same.
fn native_of(line: &str) -> ClientMessage {
    match decode(line.as_bytes()).unwrap() {
        ClientLine::Hello(line) => ClientMessage::Hello(line.hello),
        ClientLine::Command { request, command } => {
            let mut buffer = BytesMut::new();
            ClientMessage::put_command(&mut buffer, request, &command.unwrap());
            let body = buffer.freeze().slice(frame::OVERHEAD_BYTES + 8..);
            ClientMessage::Command { request, body }
        }
        ClientLine::Read { correlation, read } => {
            ClientMessage::Read { correlation, read: Ok(read.unwrap()) }
        }
        ClientLine::AckedBelow(below) => ClientMessage::AckedBelow { below },
        ClientLine::Goodbye => ClientMessage::Goodbye,
        ClientLine::CallAnswer { call, answer } => ClientMessage::CallAnswer { call, answer },
        ClientLine::Seen(position) => panic!("there is no native message for {position}"),
    }
}

#[test]
fn every_message_has_its_golden_line() {
    for (name, kind, body) in native_messages() {
        let lines = lines_of(name);
        assert_eq!(lines.is_empty(), NATIVE_ONLY.contains(&name), "{name}");
        if lines.is_empty() {
            continue;
        }
        let mut written = BytesMut::new();
        match kind {
            kind if kind::is_of_client(kind) => {
                let expected = ClientMessage::decode(kind, body).unwrap();
                if let ClientMessage::Command { body, .. } = &expected {
                    ClientCommand::decode(body).unwrap();
                }
                assert_eq!(native_of(&lines), expected, "{name}");
                continue;
            }
            kind::ROW => {
                let BulkMessage::Row(row) = BulkMessage::decode(kind, body).unwrap() else {
                    panic!("{name} is a row");
                };
                put(&mut written, &row);
                written.extend_from_slice(b"\n");
            }
            kind::WELCOME..=kind::CALL => {
                put_message(&mut written, &ServerMessage::decode(kind, body).unwrap());
            }
            _ => continue,
        }
        assert_eq!(String::from_utf8_lossy(&written), lines, "{name}");
    }
}

/// A new sample of a client begins as its line: the failure shows its bytes.
#[test]
fn every_golden_line_has_its_bytes() {
    for (name, json) in JSON.lines().filter_map(|line| line.split_once(' ')) {
        if native_messages().all(|(known, ..)| known != name) {
            let mut frame = BytesMut::new();
            native_of(json).put(&mut frame);
            panic!("messages.txt lacks the line: {name} {frame:x}");
        }
    }
}

/// Every single-byte change of every line is a message, or fails with an error.
#[test]
fn changed_lines_never_panic() {
    for line in JSON.lines() {
        let (_, json) = line.split_once(' ').unwrap();
        for at in 0..json.len() {
            for change in [1, 0x80, !json.as_bytes()[at]] {
                let mut changed = json.as_bytes().to_vec();
                changed[at] ^= change;
                crate::fuzzing::json_lines(&changed, drop);
            }
        }
    }
}
