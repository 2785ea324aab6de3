//! Samples with a value of a later version: the rest of the message is read.

use bytes::Bytes;

use super::GOLDEN;
use crate::command::ClientCommand;
use crate::delivery::EventMessage;
use crate::{CborFault, DecodeError, ServerMessage, frame, kind};

/// The sample `name` with 23 in the place of a known value, as text.
fn decoded(name: &str, known: &str, later: &str) -> String {
    let prefix = format!("{name} ");
    let sample = GOLDEN.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap();
    assert!(sample.contains(known), "{name}");
    let hex = sample.replace(known, later);
    let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
    let frame = Bytes::from(bytes.collect::<Result<Vec<_>, _>>().unwrap());
    let (kind, body) = (frame[frame::OVERHEAD_BYTES - 1], frame.slice(frame::OVERHEAD_BYTES..));
    match kind {
        kind::EVENTS..=kind::DELTA => format!("{:?}", EventMessage::decode(kind, body).unwrap()),
        _ => format!("{:?}", ServerMessage::decode(kind, body).unwrap()),
    }
}

#[test]
fn a_later_value_costs_neither_the_session_nor_the_rest_of_an_answer() {
    for (name, known, later, expected) in [
        ("welcome-reset", "8202a20001", "8202a20017", "Reset { reason: Purged"),
        ("reset", "00020b", "00170b", "Reset { reason: Purged, lineage"),
        ("notified-added", "04000000000700", "04000000170700", "change: Unknown"),
        ("read-reply-locks", "05010602", "05170602", "scope: Session, waiting: 2"),
        ("read-reply-views", "06010701", "06010717", "state: Working"),
        ("read-reply-remotes", "a3000201", "a3001701", "Link { state: Retrying, since_ms: 1000"),
        (
            "read-reply-session-events",
            "0182008002",
            "01821781a002",
            "FormerProperties { values: {}",
        ),
        ("read-reply-handlers", "a30002", "a30017", "Handlers { handlers: [], next: None }"),
        ("read-reply-collectors", "82038102", "82178102", "Collectors { collectors: [] }"),
    ] {
        let found = decoded(name, known, later);
        assert!(found.contains(expected), "{name}: {found}");
    }
}

#[test]
fn a_command_with_a_later_value_is_refused() {
    let command = |scope: u8| {
        let bytes = [&b"\x82\x09\xa3\x00\x61a\x01"[..], &[scope], b"\x02\xf4"].concat();
        ClientCommand::decode(&Bytes::from(bytes))
    };
    assert!(command(1).is_ok());
    let refused = command(23).unwrap_err();
    assert!(matches!(refused, DecodeError::Cbor { fault: CborFault::Variant, .. }), "{refused}");
}
