//! Checks that the protocol's copies of domain definitions, and its page, match the originals.

use bytes::{Bytes, BytesMut};
use quorate::domain::command::{Command, SetByPath, Update};
use quorate::domain::id::{StreamId, TopicId};
use quorate::domain::outcome::Rejection;
use quorate::domain::topic::path::TopicPath;
use quorate::domain::topic::specification::TopicType;
use quorate::domain::topic::value::TypedValue;
use quorate::protocol::ErrorCode;
use quorate::protocol::record::{Target, put_record};

const TYPES: [TopicType; 5] =
    [TopicType::String, TopicType::Json, TopicType::Binary, TopicType::Int64, TopicType::Double];

/// An update record of a client is the command exactly as the log stores it.
#[test]
fn update_records_are_the_logs_own_bytes() {
    let path = TopicPath::parse("a/b").unwrap();
    let targets = [
        Target::Topic(TopicId(0x0102_0304_0506_0708)),
        Target::Stream(TopicId(7), StreamId(8)),
        Target::Path(path),
    ];
    for target in targets {
        for value_type in TYPES {
            for bytes in [Some(Bytes::from_static(b"12345678")), None] {
                if bytes.is_none() && !value_type.allows_null() {
                    continue;
                }
                let mut record = BytesMut::new();
                put_record(&mut record, &target, value_type as u8, bytes.as_deref());
                let record = record.freeze();
                let value = TypedValue { value_type, bytes: bytes.clone() };
                let command = match &target {
                    Target::Topic(topic) => {
                        Command::Update(Update { topic: *topic, stream: None, value })
                    }
                    Target::Stream(topic, stream) => {
                        Command::Update(Update { topic: *topic, stream: Some(*stream), value })
                    }
                    Target::Path(path) => {
                        Command::SetByPath(SetByPath { path: path.clone(), value })
                    }
                };
                assert_eq!(command.encode(), record, "{command:?}");
                assert_eq!(Command::decode(record).unwrap(), command);
            }
        }
    }
}

/// Every rejection in the log has an error code on the wire, with the same number.
#[test]
fn rejections_are_wire_error_codes() {
    use Rejection as R;
    let pairs = [
        (R::Undecodable, ErrorCode::Undecodable),
        (R::NoSuchSession, ErrorCode::NoSuchSession),
        (R::StaleEpoch, ErrorCode::StaleEpoch),
        (R::StaleRoles, ErrorCode::StaleRoles),
        (R::KeyReused, ErrorCode::KeyReused),
        (R::TooManyKeys, ErrorCode::TooManyKeys),
        (R::InvalidPatch, ErrorCode::InvalidPatch),
        (R::PatchFailed, ErrorCode::PatchFailed),
        (R::Gap, ErrorCode::Gap),
        (R::Forgotten, ErrorCode::Forgotten),
        (R::WrongSecret, ErrorCode::WrongSecret),
        (R::RefusedByHost, ErrorCode::RefusedByHost),
        (R::TooMany, ErrorCode::TooMany),
        (R::StaleHost, ErrorCode::StaleHost),
        (R::SessionExists, ErrorCode::SessionExists),
        (R::InvalidScope, ErrorCode::InvalidScope),
        (R::InvalidSessionChange, ErrorCode::InvalidSessionChange),
        (R::ClientIdTaken, ErrorCode::ClientIdTaken),
        (R::ClientIdBusy, ErrorCode::ClientIdBusy),
        (R::InvalidQueue, ErrorCode::InvalidQueue),
        (R::NoSuchQueue, ErrorCode::NoSuchQueue),
        (R::QueueFull, ErrorCode::QueueFull),
        (R::QueueNotEmpty, ErrorCode::QueueNotEmpty),
        (R::QueueNameTaken, ErrorCode::QueueNameTaken),
        (R::StaleReceipt, ErrorCode::StaleReceipt),
        (R::InvalidReceipt, ErrorCode::InvalidReceipt),
        (R::InvalidDelay, ErrorCode::InvalidDelay),
        (R::NoSuchTopic, ErrorCode::NoSuchTopic),
        (R::ExistsMismatch, ErrorCode::ExistsMismatch),
        (R::InvalidPath, ErrorCode::InvalidPath),
        (R::InvalidSpecification, ErrorCode::InvalidSpecification),
        (R::IncompatibleValue, ErrorCode::IncompatibleValue),
        (R::UnsatisfiedConstraint, ErrorCode::UnsatisfiedConstraint),
        (R::InvalidStream, ErrorCode::InvalidStream),
        (R::ValueTooLarge, ErrorCode::ValueTooLarge),
        (R::InvalidSelector, ErrorCode::InvalidSelector),
        (R::InvalidConstraint, ErrorCode::InvalidConstraint),
        (R::ExclusiveWriter, ErrorCode::ExclusiveWriter),
        (R::OverlappingWriter, ErrorCode::OverlappingWriter),
        (R::ReferenceTopic, ErrorCode::ReferenceTopic),
        (R::InvalidView, ErrorCode::InvalidView),
        (R::PermissionDenied, ErrorCode::PermissionDenied),
        (R::ConfigurationConflict, ErrorCode::ConfigurationConflict),
        (R::InvalidScript, ErrorCode::InvalidScript),
        (R::AlreadyBootstrapped, ErrorCode::AlreadyBootstrapped),
        (R::Overloaded, ErrorCode::Overloaded),
        (R::NodeNameTaken, ErrorCode::NodeNameTaken),
        (R::NoSuchMember, ErrorCode::NoSuchMember),
        (R::MemberNeeded, ErrorCode::MemberNeeded),
        (R::TooManySessions, ErrorCode::TooManySessions),
        (R::NotTimeSeries, ErrorCode::NotTimeSeries),
        (R::NoSuchEvent, ErrorCode::NoSuchEvent),
        (R::EventTooEarly, ErrorCode::EventTooEarly),
        (R::HandlerExists, ErrorCode::HandlerExists),
        (R::InvalidCollector, ErrorCode::InvalidCollector),
        (R::InvalidBranchMapping, ErrorCode::InvalidBranchMapping),
        (R::InvalidRemote, ErrorCode::InvalidRemote),
        (R::RemoteBranchTaken, ErrorCode::RemoteBranchTaken),
        (R::RemoteTopic, ErrorCode::RemoteTopic),
        (R::RemoteMoved, ErrorCode::RemoteMoved),
        (R::TooExpensive, ErrorCode::TooExpensive),
        (R::NoSuchIssuer, ErrorCode::NoSuchIssuer),
        (R::TooManyRevocations, ErrorCode::TooManyRevocations),
        (R::QuotaExceeded, ErrorCode::QuotaExceeded),
        (R::StateLimit, ErrorCode::StateLimit),
    ];
    for (rejection, code) in pairs {
        assert_eq!(rejection.code(), code.number(), "{rejection:?}");
    }
    // A rejection that is not listed above has no number in common with a listed one.
    for number in 0..1_000 {
        if let Some(rejection) = Rejection::from_code(number) {
            let listed = pairs.iter().any(|(known, _)| *known == rejection);
            assert!(listed, "{rejection:?} has no name on the wire");
        }
    }
}

/// The table of reads in `docs/reference/protocol.md` has the number and the name of every query and answer.
#[test]
fn the_page_of_the_protocol_lists_every_read() {
    let page = include_str!("../../../docs/reference/protocol.md");
    let source = include_str!("../../../src/protocol/read/mod.rs");
    for (kind, column) in [("pub enum Query {", 1), ("pub enum Answer {", 3)] {
        let cells = page.lines().filter_map(|line| line.split('|').nth(column));
        // Some are links.
        let listed: Vec<String> = cells
            .map(|cell| cell.trim().replace('[', "").split(']').next().unwrap().to_owned())
            .collect();
        let (_, rest) = source.split_once(kind).unwrap();
        let (variants, _) = rest.split_once("\n}").unwrap();
        let (mut number, mut count) = ("", 0);
        for line in variants.lines().filter_map(|line| line.strip_prefix("    ")) {
            if let Some(rest) = line.strip_prefix("#[n(") {
                number = rest.trim_end_matches(")]");
            }
            // Fields are indented further.
            if !line.starts_with(|first: char| first.is_ascii_uppercase()) {
                continue;
            }
            let mut name = String::new();
            for letter in line.chars().take_while(char::is_ascii_alphanumeric) {
                if letter.is_ascii_uppercase() && !name.is_empty() {
                    name.push(' ');
                }
                name.push(letter.to_ascii_lowercase());
            }
            let wanted = format!("{number} {name}");
            assert!(listed.contains(&wanted), "{kind} {wanted} is not in the table of reads");
            count += 1;
        }
        assert!(count > 30, "{kind} {count}");
    }
}
