//! One sample of every message: its bytes must never change, and every cut of them must fail.
//!
//! `tests/fixtures/protocol/messages.txt` holds a line `name hex` for each sample; the bytes of a
//! released message never change. Commands, reads and their answers have no sample here: theirs are decoded from
//! these lines, and `json/golden.rs` holds each field to its name.

mod client_messages;
mod events;
mod later_values;
mod server_messages;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Write as _};

use bytes::{Bytes, BytesMut};

use self::client_messages::{client_messages, resume};
use self::events::{bulk_messages, event_messages};
use self::server_messages::server_messages;
use crate::command::ClientCommand;
use crate::delivery::{BulkMessage, EventMessage};
use crate::handshake::Credentials;
use crate::json::samples::native_messages;
use crate::read::Row;
use crate::server_message::{Acknowledged, Acknowledgement};
use crate::topic::{WireSpecification, WireValue};
use crate::{ClientMessage, DecodeError, ServerMessage, frame, kind};
use quorate_model::id::{Index, Position, TopicId};
use quorate_model::topic::headers::Headers;
use quorate_model::topic::path::TopicPath;

const GOLDEN: &str = include_str!("../../../../tests/fixtures/protocol/messages.txt");

fn position() -> Position {
    Position { index: Index::new(78, 3), ordinal: 2 }
}

fn path() -> TopicPath {
    TopicPath::parse("a/b").unwrap()
}

fn specification() -> WireSpecification {
    let properties = [("CONFLATION", "off")].map(|(key, value)| (key.into(), value.into()));
    WireSpecification { topic_type: 2, properties: BTreeMap::from(properties) }
}

fn value() -> WireValue {
    WireValue { value_type: 2, bytes: Some(Bytes::from_static(b"{}")) }
}

fn headers() -> Headers {
    Headers::new([("content-type", "text/csv")]).unwrap()
}

fn row() -> Row {
    Row {
        path: "a/b".into(),
        topic: TopicId(7),
        specification: specification(),
        value: Some(Bytes::from_static(b"{}")),
        version: Some(Index(5)),
        size: Some(2),
        headers: None,
        derived: None,
    }
}

/// The messages of these kinds in the golden file, with their names.
fn recorded<M>(kinds: &[u8], decode: fn(u8, Bytes) -> Result<M, DecodeError>) -> Vec<(String, M)> {
    let wanted = native_messages().filter(|(_, kind, _)| kinds.contains(kind));
    wanted.map(|(name, kind, body)| (name.to_owned(), decode(kind, body).expect(name))).collect()
}

/// Encodes, decodes and cuts one message; returns its line of the golden file.
fn check<M: Debug + PartialEq>(
    name: &str,
    message: &M,
    put: impl Fn(&M, &mut BytesMut),
    decode: impl Fn(u8, Bytes) -> Result<M, DecodeError>,
) -> String {
    let mut buffer = BytesMut::new();
    put(message, &mut buffer);
    let whole = buffer.clone().freeze();
    let payload = frame::take_payload(&mut buffer, frame::PAYLOAD_BYTES_MAX).unwrap().unwrap();
    assert!(buffer.is_empty(), "{name}: bytes after the frame");
    let (kind, body) = frame::kind_and_body(payload).unwrap();
    assert_eq!(decode(kind, body.clone()).as_ref(), Ok(message), "{name}");
    for cut in 0..body.len() {
        // A cut in the last part, whose length follows from the frame's, decodes to another message.
        assert_ne!(decode(kind, body.slice(..cut)).as_ref(), Ok(message), "{name} cut at {cut}");
    }
    let long = Bytes::from(vec![0; kind::body_bytes_max(kind) + 1]);
    assert!(matches!(decode(kind, long), Err(DecodeError::TooLong { .. })), "{name}");
    for other in [0, 10, 32, 44, 64, 75, 96, 101, 255] {
        assert_eq!(decode(other, body.clone()), Err(DecodeError::UnknownKind { kind: other }));
    }
    let mut line = format!("{name} ");
    for byte in whole {
        write!(line, "{byte:02x}").unwrap();
    }
    line
}

#[test]
fn every_message_has_its_golden_bytes_and_no_cut_is_taken_for_it() {
    let mut lines = Vec::new();
    for (name, message) in client_messages() {
        lines.push(check(&name, &message, ClientMessage::put, ClientMessage::decode));
    }
    for (name, message) in server_messages() {
        lines.push(check(&name, &message, ServerMessage::put, ServerMessage::decode));
    }
    for (name, message) in event_messages() {
        lines.push(check(&name, &message, EventMessage::put, EventMessage::decode));
    }
    for (name, message) in bulk_messages() {
        lines.push(check(&name, &message, BulkMessage::put, BulkMessage::decode));
    }
    let written: BTreeSet<&str> = lines.iter().map(String::as_str).collect();
    let golden: BTreeSet<&str> = GOLDEN.lines().collect();
    let differing: Vec<_> = written.symmetric_difference(&golden).collect();
    assert!(differing.is_empty(), "only written, or only in the file: {differing:#?}");
}

/// Bodies whose last part has an explicit length fail at every cut.
#[test]
fn cuts_of_closed_bodies_are_errors() {
    let open = |message: &ServerMessage| {
        matches!(message, ServerMessage::Close { .. } | ServerMessage::Acknowledged(_))
    };
    for (name, message) in server_messages() {
        let mut buffer = BytesMut::new();
        message.put(&mut buffer);
        let body = buffer.freeze().slice(frame::OVERHEAD_BYTES..);
        for cut in (0..body.len()).filter(|_| !open(&message)) {
            let found = ServerMessage::decode(message.kind(), body.slice(..cut));
            // An idle heartbeat without its interval is an ordinary heartbeat.
            let is_heartbeat = matches!(found, Ok(ServerMessage::Heartbeat { .. })) && cut == 8;
            assert!(found.is_err() || is_heartbeat, "{name} cut at {cut}: {found:?}");
        }
    }
    for (name, message) in client_messages() {
        let mut buffer = BytesMut::new();
        message.put(&mut buffer);
        let body = buffer.freeze().slice(frame::OVERHEAD_BYTES..);
        for cut in 0..body.len() {
            match ClientMessage::decode(message.kind(), body.slice(..cut)) {
                Err(_)
                | Ok(ClientMessage::Update { .. } | ClientMessage::Read { read: Err(_), .. }) => {}
                Ok(ClientMessage::Command { body, .. }) => {
                    assert!(ClientCommand::decode(&body).is_err(), "{name} cut at {cut}");
                }
                Ok(found) => assert_eq!(found, message, "{name} cut at {cut}"),
            }
        }
    }
}

#[test]
fn hostile_lengths_and_counts_are_refused() {
    // A CBOR list that claims 2^32 nodes, one that nests, a run of no requests, a run past the end
    // of numbers, a form and a flag that do not exist.
    let command = |hex: &[u8]| ClientCommand::decode(&Bytes::copy_from_slice(hex));
    assert!(command(b"\x82\x02\xa1\x02\x9a\xff\xff\xff\xff").is_err());
    let mut nested = b"\x82\x02\xa1\x07".to_vec();
    nested.extend(std::iter::repeat_n(0x81, 60_000));
    assert!(command(&nested).is_err());
    let mut many = b"\x82\x02\xa1\x02\x98\x41".to_vec();
    many.extend(std::iter::repeat_n([0x82, 0x00, 0x80], 65).flatten());
    assert!(command(&many).is_err());

    let acknowledged =
        |body: &[u8]| ServerMessage::decode(kind::ACKNOWLEDGED, Bytes::copy_from_slice(body));
    let count = Err(DecodeError::Field { field: "count" });
    assert_eq!(acknowledged(&[0; 21]), count);
    let mut past = [0xff; 21];
    past[0] = 0;
    past[17..].copy_from_slice(&1_u32.to_le_bytes());
    assert_eq!(acknowledged(&past), count);
    assert_eq!(acknowledged(&[2]), Err(DecodeError::Field { field: "form" }));

    let mut value = vec![0; 21];
    value[12] = 1 << 5;
    let value = EventMessage::decode(kind::VALUE, Bytes::from(value));
    assert_eq!(value, Err(DecodeError::Field { field: "flags" }));
    let mut properties = vec![0; 9];
    properties.extend([0xff, 0xff]);
    let item = [vec![0; 9], properties].concat();
    let item = BulkMessage::decode(kind::ITEM, Bytes::from(item));
    assert_eq!(item, Err(DecodeError::Field { field: "properties" }));
}

#[test]
fn unknown_fields_are_skipped_and_passwords_stay_out_of_logs() {
    for body in [
        // {0: 1, 1: "c", 2: [0, {}], 4: 5, 99: [1, {2: "x"}]}
        &b"\xa5\x00\x01\x01\x61c\x02\x82\x00\xa0\x04\x05\x18\x63\x82\x01\xa1\x02\x61x"[..],
        // {_ 0: 1, 1: (_ "c"), 2: [_ 0, [_ ]], 4: 5, 2^64 - 1: "x"}
        b"\xbf\x00\x01\x01\x7f\x61c\xff\x02\x9f\x00\x9f\xff\xff\x04\x05\
          \x1b\xff\xff\xff\xff\xff\xff\xff\xff\x61x\xff",
    ] {
        let decoded = ClientMessage::decode(kind::HELLO, Bytes::from_static(body)).unwrap();
        let ClientMessage::Hello(hello) = decoded else { panic!("{decoded:?}") };
        assert_eq!((hello.version, hello.reconnect_timeout_ms, &*hello.client), (1, Some(5), "c"));
    }

    let secret = Credentials::Password { principal: "admin".into(), password: "hush".into() };
    assert!(!format!("{secret:?}").contains("hush"));
    assert!(!format!("{:?}", resume()).contains("secret"));
}

/// Every single-byte change of every sample decodes or fails with a named error, and what decodes
/// survives a round trip.
#[test]
fn flipped_bytes_never_panic() {
    for line in GOLDEN.lines() {
        let hex = line.split_once(' ').unwrap().1.as_bytes();
        let bytes: Vec<u8> = hex
            .chunks(2)
            .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
            .collect();
        for at in 0..bytes.len() {
            for change in [1, 0x80, 0xff, 0x20] {
                let mut changed = bytes.clone();
                changed[at] ^= change;
                crate::fuzzing::client_frames(&changed);
                crate::fuzzing::server_frames(&changed);
                crate::fuzzing::event_frames(&changed);
                crate::fuzzing::bulk_frames(&changed);
            }
        }
    }
}

#[test]
fn acknowledgements_join_into_runs() {
    use crate::server_message::AcknowledgementWriter;
    let mut writer = AcknowledgementWriter::default();
    let mut buffer = BytesMut::new();
    writer.put(&mut buffer);
    assert!(buffer.is_empty() && writer.is_empty());
    for request in 1..=3 {
        writer.push(request, Index::new(9, request as u16), Acknowledged::Done);
    }
    writer.push(4, Index::new(9, 7), Acknowledged::Done);
    writer.push(5, Index::new(9, 8), Acknowledged::Unchanged);
    writer.push(6, Index::new(9, 9), Acknowledged::Done);
    assert!(!writer.is_empty());
    writer.put(&mut buffer);
    let payload = frame::take_payload(&mut buffer, 1_000).unwrap().unwrap();
    let (kind, body) = frame::kind_and_body(payload).unwrap();
    let run = |first_request, offset, count| Acknowledgement::Run {
        first_request,
        first_index: Index::new(9, offset),
        count,
    };
    assert_eq!(
        ServerMessage::decode(kind, body),
        Ok(ServerMessage::Acknowledged(vec![
            run(1, 1, 3),
            run(4, 7, 1),
            Acknowledgement::One {
                request: 5,
                index: Index::new(9, 8),
                result: Acknowledged::Unchanged
            },
            run(6, 9, 1),
        ]))
    );
    assert!(writer.is_empty());
}
