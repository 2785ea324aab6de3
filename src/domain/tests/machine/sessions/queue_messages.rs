//! The command `QueueMessages`, and receipts with progress or copies.

use std::sync::Arc;

use bytes::Bytes;
use quorate_domain::command::{Command, QueueMessages, RecordReceipts, SetCapacity, SetMemberRole};
use quorate_domain::id::{Index, Position};
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::MemberRole;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::messaging::copies::{COPIES_BYTES_MAX, RetainedCopies, RetainedCopy};
use quorate_domain::session::messaging::progress::{Progress, RetainedMessage};
use quorate_domain::session::messaging::queue::QueuedMessage;
use quorate_domain::session::messaging::receipts::Receipts;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::topic::specification::TopicType;

use crate::machine::fixture::{Fixture, ONE, path};

/// A position in the first entry, which every fixture has applied.
fn at(ordinal: u32) -> Position {
    Position { index: Index::new(1, 0), ordinal }
}

fn message(ordinal: u32, name: &str) -> QueuedMessage {
    QueuedMessage {
        position: at(ordinal),
        path: path(name),
        topic_type: TopicType::Binary,
        value: Some(Bytes::from_static(b"value")),
        headers: Headers::new([("mqtt-qos", "1")]).unwrap(),
        transient: true,
        dealt: vec![Index(3)],
    }
}

fn add(fixture: &mut Fixture, added: Vec<QueuedMessage>) -> Outcome {
    let until = added.last().unwrap().position;
    let command = QueueMessages { until, added, ..QueueMessages::default() };
    fixture.cluster(Command::QueueMessages(command)).0
}

fn queued(machine: &Machine) -> Vec<u32> {
    let messages = machine.sessions().queue().messages_after(Position::START);
    messages.map(|it| it.position.ordinal).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn the_items_of_the_queue_keep_their_bytes() {
    let mut fixture = Fixture::new();
    add(&mut fixture, vec![message(1, "a")]);
    let snapshot: String = fixture.machine.to_records().map(|record| hex(&record)).collect();
    let golden = include_str!("../../../../../tests/fixtures/snapshots/v9-queue-items.hex").trim();
    assert!(golden.starts_with("29") && snapshot.contains(golden), "{snapshot}");
}

#[test]
fn a_late_copy_of_a_command_brings_no_removed_message_back() {
    let mut fixture = Fixture::new();
    let first = vec![message(1, "a"), message(2, "b")];
    assert_eq!(add(&mut fixture, first.clone()), Outcome::Done);
    let removal = QueueMessages { removed: vec![at(1)], ..QueueMessages::default() };
    assert_eq!(fixture.cluster(Command::QueueMessages(removal)).0, Outcome::Done);
    assert_eq!(add(&mut fixture, first), Outcome::Unchanged);
    assert_eq!(add(&mut fixture, vec![message(1, "a"), message(3, "a")]), Outcome::Done);
    assert_eq!(queued(&fixture.machine), [2, 3]);

    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    let queue = restored.sessions().queue();
    assert_eq!(queue.messages_after(at(2)).collect::<Vec<_>>(), [&message(3, "a")]);
    assert_eq!((queue.until(), restored.state_bytes()), (at(3), fixture.machine.state_bytes()));
}

#[test]
fn the_queue_counts_as_state_and_takes_a_quarter_of_its_limit_at_most() {
    let mut fixture = Fixture::new();
    let node = fixture.machine.configuration().members().iter().next().unwrap().0;
    let voter = SetMemberRole { node, role: Some(MemberRole::Voter), asked_by: None };
    assert_eq!(fixture.cluster(Command::SetMemberRole(voter)).0, Outcome::Done);
    let (each, before) = (message(1, "a").bytes(), fixture.machine.state_bytes());
    fixture.cluster(Command::SetCapacity(SetCapacity { node, state_bytes: 4 * 3 * each }));
    add(&mut fixture, (1..=5).map(|ordinal| message(ordinal, "a")).collect());
    assert_eq!(queued(&fixture.machine), [1, 2, 3]);
    assert_eq!(fixture.machine.state_bytes(), before + 3 * each);
}

#[test]
fn pages_have_every_message_of_their_ranges_in_order() {
    let mut fixture = Fixture::new();
    let name = |ordinal: u32| match ordinal % 1_000 {
        1 => "few/z",
        2 => "few/a",
        _ => "many",
    };
    for page in 0..5 {
        let ordinals = (1..=1_000).map(|ordinal| page * 1_000 + ordinal);
        add(&mut fixture, ordinals.map(|ordinal| message(ordinal, name(ordinal))).collect());
    }
    let read = |range: PathRange, first: u32, last: u32| {
        let (mut after, mut found, ranges) = (at(first - 1), Vec::new(), [range]);
        while after < at(last) {
            let (page, end) = fixture.machine.sessions().queue().page(&ranges, after, at(last));
            found.extend(page.iter().map(|it| it.position.ordinal));
            after = end;
        }
        found
    };
    assert_eq!(read(PathRange::branch(&path("few")), 2, 2_001), [2, 1_001, 1_002, 2_001]);
    assert_eq!(read(PathRange::ALL, 5, 4_900), (5..=4_900).collect::<Vec<_>>());
}

#[test]
fn progress_needs_the_newest_level_and_outlasts_a_snapshot() {
    let cursor = RetainedMessage { renewed: Index(9), path: path("a/b") };
    let (open, open_retained) = (vec![at(2)], vec![cursor.key()]);
    let progress = Progress { finished: at(4), open, cursor: Some(cursor), open_retained };
    let receipts =
        Receipts { position: at(1), progress: Some(Box::new(progress)), ..Receipts::default() };
    let open: Vec<_> = (1..=5).filter(|ordinal| receipts.is_open(at(*ordinal))).collect();
    assert_eq!(open, [2, 5]);

    let record = || Command::RecordReceipts(RecordReceipts(receipts.clone()));
    let (golden, bytes) =
        (include_str!("../../../../../tests/fixtures/commands/v2.txt"), hex(&record().encode()));
    assert!(golden.lines().any(|line| line == bytes), "{bytes}");
    let refused = Fixture::of_level(FeatureLevel(6)).send(ONE, record()).0;
    assert_eq!(refused, Outcome::Rejected(Rejection::Undecodable));
    let mut fixture = Fixture::new();
    assert_eq!(fixture.send(ONE, record()).0, Outcome::Done);
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(restored.sessions().messaging(ONE).unwrap().receipts(), &receipts);
}

const UNDECODABLE: Outcome = Outcome::Rejected(Rejection::Undecodable);

/// Receipts whose only copy has so many bytes of content.
fn with_copy(bytes: usize) -> Receipts {
    let copy = RetainedCopy {
        message: RetainedMessage { renewed: Index(9), path: path("a/b") },
        after: Position::end_of_entry(1),
        number: 60_001,
        content: Bytes::from(vec![7; bytes]),
    };
    let copies = RetainedCopies { complete: Index(9), messages: vec![copy] };
    Receipts { copies: Some(Arc::new(copies)), ..Receipts::default() }
}

fn record_receipts(fixture: &mut Fixture, receipts: Receipts) -> Outcome {
    fixture.send(ONE, Command::RecordReceipts(RecordReceipts(receipts))).0
}

#[test]
fn copies_need_the_newest_level_and_outlast_a_snapshot() {
    assert_eq!(record_receipts(&mut Fixture::of_level(FeatureLevel(6)), with_copy(5)), UNDECODABLE);
    let mut fixture = Fixture::new();
    assert_eq!(record_receipts(&mut fixture, with_copy(5)), Outcome::Done);
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(restored.sessions().messaging(ONE).unwrap().receipts(), &with_copy(5));
}

#[test]
fn copies_count_as_memory_of_their_session_and_have_a_limit() {
    let mut fixture = Fixture::new();
    let [small, large] = [1, 10_001].map(|bytes| {
        assert_eq!(record_receipts(&mut fixture, with_copy(bytes)), Outcome::Done);
        fixture.machine.sessions().usage().bytes
    });
    assert!(large >= small + 10_000, "{small} {large}");
    assert_eq!(record_receipts(&mut fixture, with_copy(COPIES_BYTES_MAX)), UNDECODABLE);
}
