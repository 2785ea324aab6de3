//! Snapshots: their golden bytes, older versions, and damaged records.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use quorate_domain::command::{
    AcquireLock, AnyUpdate, ChangeSecurity, CloseSession, Command, ControlSessions, DetachSession,
    EditEvent, MoveSession, OpenSession, PublishMessage, PutView, SessionControl, SetByPath,
    SetTopic, SetWill, Subscribe, Update, UpdateWith,
};
use quorate_domain::constraint::Constraint;
use quorate_domain::id::{NodeId, SessionId, TopicId};
use quorate_domain::limits::{self, SNAPSHOT_RECORD_BYTES};
use quorate_domain::machine::snapshot::RestoreError;
use quorate_domain::machine::{Machine, fuzzing, invariants};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::Outcome;
use quorate_domain::session::locks::LockScope;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::TypedValue;

use crate::machine::fixture::{
    Fixture, ONE, TWO, assert_snapshot, open, opening, path, plain, string, update, with,
};
use crate::machine::sample::Sample;

/// A machine with something of everything.
fn fixture() -> Fixture {
    filled(Fixture::new())
}

fn filled(mut fixture: Fixture) -> Fixture {
    fixture.cluster(open(SessionId(3)));
    for command in fuzzing::every_command() {
        // As the cluster, then as a session: at most one of them is refused.
        if matches!(command, Command::ExpireSessions(_)) {
            continue;
        }
        fixture.cluster(command.clone());
        fixture.send(TWO, command);
    }
    let topic = fixture.add("t", with(TopicType::String, &[("PRIORITY", "high")]));
    fixture.send(ONE, update(topic, "value"));
    lock(&mut fixture, &[ONE, TWO]);
    let policy = "when no updates for 1m or this session closes";
    fixture.add("removed", with(TopicType::String, &[("REMOVAL", policy)]));
    fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
    fixture.cluster(Command::MoveSession(MoveSession {
        session: SessionId(3),
        secret_hash: [3; 32],
        next_secret_hash: [4; 32],
        from_epoch: None,
        host: NodeId(12),
        incarnation: 5,
    }));
    fixture
}

/// The first session holds a lock, and the others wait for it.
fn lock(fixture: &mut Fixture, sessions: &[SessionId]) {
    for session in sessions {
        let (name, scope) = (path("lock"), LockScope::Session);
        let acquire = AcquireLock { name, scope, wait: true };
        fixture.send(*session, Command::AcquireLock(acquire));
    }
}

fn whole(machine: &Machine) -> Vec<u8> {
    machine.to_records().flat_map(|record| record.to_vec()).collect()
}

#[test]
fn a_machine_comes_back() {
    for machine in [Machine::new(), fixture().machine] {
        let restored = Machine::from_records(machine.to_records()).unwrap();
        assert_eq!(invariants::check(&restored), Ok(()));
        assert_eq!(restored.hash(), machine.hash());
        assert_eq!(restored.applied(), machine.applied());
        assert!(restored.to_records().eq(machine.to_records()));
    }
}

#[test]
fn a_restored_value_has_a_separate_allocation() {
    let fixture = fixture();
    let records: Vec<Bytes> = fixture.machine.to_records().collect();
    let restored = Machine::from_records(records.clone()).unwrap();
    for topic in restored.topics().iter() {
        let Some(value) = topic.value() else { continue };
        let value = value.as_ptr() as usize;
        for record in &records {
            let at = record.as_ptr() as usize;
            assert!(!(at..at + record.len()).contains(&value));
        }
    }
}

#[test]
fn records_are_pages() {
    let mut fixture = Fixture::new();
    let add = |i| {
        Command::SetTopic(SetTopic {
            path: path(&format!("page/{i:05}")),
            specification: Some(plain(TopicType::String)),
            constraint: Constraint::unconstrained(),
            value: string(&"x".repeat(100)),
        })
    };
    fixture.send_all(ONE, (0..3_000).map(add));
    let large = Bytes::from(vec![b'x'; limits::VALUE_BYTES_MAX]);
    let value = TypedValue { value_type: TopicType::String, bytes: Some(large) };
    let topic = TopicId(2);
    fixture.send(ONE, Command::Update(Update { topic, stream: None, value }));
    let records: Vec<Bytes> = fixture.machine.to_records().collect();
    let over = records.iter().filter(|record| record.len() > SNAPSHOT_RECORD_BYTES).count();
    assert_eq!(over, 1, "only the large value has a record alone");
    let full = records.iter().filter(|record| record.len() > SNAPSHOT_RECORD_BYTES / 2).count();
    assert!(full >= records.len() - 2, "the others are filled");
    let restored = Machine::from_records(records).unwrap();
    assert_eq!(restored.hash(), fixture.machine.hash());
}

#[test]
fn every_cut_and_every_damaged_byte_is_an_error() {
    check_damage(&filled(Fixture::of_level(FeatureLevel::OLDEST)).machine, |_, _| false);
}

/// The security rules are stored as a script, whose keywords have the same meaning in either case.
#[test]
fn only_the_case_of_a_keyword_can_change_in_a_snapshot_with_rules() {
    // An empty list of roles for named sessions changes nothing, in whichever version of the rules its flag puts it.
    check_damage(&fixture().machine, |byte, damaged| {
        byte.eq_ignore_ascii_case(&damaged) || matches!((byte, damaged), (0, 1) | (1, 0))
    });
}

/// Every cut is an error. So is every damaged byte, unless it `may_be_same` and gives the same state.
fn check_damage(machine: &Machine, may_be_same: fn(u8, u8) -> bool) {
    let bytes = whole(machine);
    for cut in 0..bytes.len() {
        let cut = Bytes::copy_from_slice(&bytes[..cut]);
        assert!(Machine::from_records([cut.clone()]).is_err(), "cut at {}", cut.len());
    }
    for at in 0..bytes.len() {
        // Flips two bits of each byte, and every bit of some bytes.
        for bit in [at % 8, (at + 3) % 8] {
            let mut damaged = BytesMut::from(&bytes[..]);
            damaged[at] ^= 1 << bit;
            let may_be_same = may_be_same(bytes[at], damaged[at]);
            if let Ok(read) = Machine::from_records([damaged.freeze()]) {
                let near = String::from_utf8_lossy(&bytes[at.saturating_sub(20)..=at]);
                assert!(may_be_same && whole(&read) == bytes, "bit {bit} of byte {at}: {near:?}");
            }
        }
    }
}

#[test]
fn the_events_of_a_time_series_come_back() {
    let mut fixture = Fixture::of_level(FeatureLevel(5));
    let roles = vec!["TOPIC_CONTROL".to_owned()];
    fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(SessionId(3)) }));
    let series = fixture.add("s", with(TopicType::String, &[("TIME_SERIES", "true")]));
    fixture.add("t", plain(TopicType::String));
    for text in ["A", "B"] {
        fixture.send(ONE, update(series, text));
    }
    let value = TypedValue { value_type: TopicType::String, bytes: None };
    let edit = EditEvent { path: path("s"), original: 0, value };
    let (outcome, _) = fixture.send(SessionId(3), Command::EditEvent(edit));
    assert!(matches!(outcome, Outcome::Event { sequence: 2, .. }));
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(invariants::check(&restored), Ok(()));
    assert!(restored.to_records().eq(fixture.machine.to_records()));
    let events = |machine: &Machine| machine.topic(series).unwrap().series().cloned();
    assert_eq!(events(&restored), events(&fixture.machine));
    assert_eq!(events(&restored).unwrap().len(), 3);
    let bytes = whole(&fixture.machine);
    let golden = include_str!("../../../../../tests/fixtures/snapshots/v9-series.hex");
    assert_snapshot(&fixture.machine, golden);
    for at in 0..bytes.len() {
        let mut damaged = BytesMut::from(&bytes[..]);
        damaged[at] ^= 1 << (at % 8);
        assert!(Machine::from_records([damaged.freeze()]).is_err(), "byte {at}");
    }
}

#[test]
fn subscriptions_receipts_and_remainders_keep_their_bytes() {
    let mut fixture = Fixture::of_level(FeatureLevel(6));
    let subscribe = |name: &str| Subscribe { name: name.to_owned(), ..Sample::sample() };
    let mut message: PublishMessage = Sample::sample();
    message.options.transient = true;
    let mut will: SetWill = Sample::sample();
    will.will.as_mut().unwrap().options = message.options.clone();
    for session in [ONE, TWO] {
        for command in [
            Command::Subscribe(subscribe("g")),
            Command::Subscribe(subscribe("h")),
            Command::Subscribe(Subscribe { wanted: None, keeps_ended: true, ..subscribe("h") }),
            Command::RecordReceipts(Sample::sample()),
            Command::PublishMessage(message.clone()),
            Command::SetWill(will.clone()),
        ] {
            assert_eq!(fixture.send(session, command).0, Outcome::Done);
        }
    }
    fixture.cluster(Command::CloseSession(CloseSession { session: TWO, ..Sample::sample() }));
    let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
    assert_eq!(invariants::check(&restored), Ok(()));
    assert!(restored.sessions().remainder_for(ONE, |_, _| true, |_, _| true).is_some());
    let golden = include_str!("../../../../../tests/fixtures/snapshots/v9-messaging.hex");
    assert_snapshot(&restored, golden);
}

/// A released layout never changes; a different one is a new version.
#[test]
fn the_bytes_do_not_change() {
    let with_everything = |mut fixture: Fixture| {
        let topic = fixture.add("a/b", plain(TopicType::String));
        fixture.send(ONE, update(topic, "x"));
        lock(&mut fixture, &[TWO, ONE]);
        let policy = "when no updates for 1m or this session closes";
        fixture.add("c", with(TopicType::String, &[("REMOVAL", policy)]));
        fixture.send(ONE, Command::SetWill(Sample::sample()));
        fixture
    };
    let golden = include_str!("../../../../../tests/fixtures/snapshots/v5.hex");
    assert_snapshot(
        &with_everything(Fixture::empty_at(FeatureLevel::OLDEST).with_sessions()).machine,
        golden,
    );
    let mut newest = with_everything(Fixture::of_level(FeatureLevel(2)));
    let update = AnyUpdate::ByPath(SetByPath { path: path("a/b"), value: string("y") });
    let headers = Headers::new([("unit", "m")]).unwrap();
    let options = UpdateOptions { headers, ..UpdateOptions::default() };
    newest.send(ONE, Command::UpdateWith(UpdateWith { update, options }));
    let golden = include_str!("../../../../../tests/fixtures/snapshots/v6.hex");
    assert_snapshot(&newest.machine, golden);
    let controlled = |mut fixture: Fixture| {
        let selector = "?a//".to_owned();
        let (scope, select) = (Some(String::new()), true);
        let control = SessionControl::Select { scope, selector, select };
        let sessions = [TWO].into();
        fixture.send(ONE, Command::ControlSessions(ControlSessions { sessions, control }));
        fixture
    };
    let older = controlled(with_everything(Fixture::of_level(FeatureLevel(3))));
    let golden = include_str!("../../../../../tests/fixtures/snapshots/v7.hex");
    assert_snapshot(&older.machine, golden);
    let secured = |level| {
        let mut fixture = controlled(with_everything(Fixture::of_level(level)));
        if level >= FeatureLevel(5) {
            fixture.send(TWO, Command::RegisterHandler(Sample::sample()));
            let roles = vec!["ADMINISTRATOR".to_owned()];
            let open = OpenSession { roles, ..opening(SessionId(4)) };
            fixture.cluster(Command::OpenSession(open));
            let delayed = "map ?a// to d/<path(1)> delay by 1 second".to_owned();
            let delayed = PutView { name: "delayed".to_owned(), specification: delayed };
            for view in [Sample::sample(), delayed] {
                assert_eq!(fixture.send(SessionId(4), Command::PutView(view)).0, Outcome::Done);
            }
            assert!(fixture.machine.topic_at(&path("b/b")).unwrap().info().is_reference());
            let collector = Command::PutCollector(Sample::sample());
            assert_eq!(fixture.send(SessionId(4), collector).0, Outcome::Done);
            let mapping = Command::PutBranchMapping(Sample::sample());
            assert_eq!(fixture.send(SessionId(4), mapping).0, Outcome::Done);
        }
        fixture.cluster(Command::ChangeSecurity(ChangeSecurity {
            expected: 0,
            replaces: false,
            ..ChangeSecurity::sample()
        }));
        fixture.cluster(open(SessionId(3)));
        fixture
    };
    let older = secured(FeatureLevel(4));
    let golden = include_str!("../../../../../tests/fixtures/snapshots/v8.hex");
    assert_snapshot(&older.machine, golden);
    let newest = secured(FeatureLevel(5));
    assert_eq!(newest.machine.sessions().handlers().len(), 1);
    let golden = include_str!("../../../../../tests/fixtures/snapshots/v9.hex");
    assert_snapshot(&newest.machine, golden);
    let restored = Machine::from_records(newest.machine.to_records()).unwrap();
    let security = |machine: &Machine| machine.configuration().security().clone();
    assert_eq!(security(&restored), security(&newest.machine));
}

#[test]
fn version_5_is_read() {
    let hex = include_str!("../../../../../tests/fixtures/snapshots/v5.hex");
    let machine = Machine::from_records([golden(hex)]).unwrap();
    assert_eq!(invariants::check(&machine), Ok(()));
    assert_eq!(machine.configuration().feature_level(), FeatureLevel::OLDEST);
    assert_eq!(machine.sessions().wills().iter().count(), 1);
}

#[test]
fn version_4_is_read() {
    let hex = include_str!("../../../../../tests/fixtures/snapshots/v4.hex");
    let machine = Machine::from_records([golden(hex)]).unwrap();
    assert_eq!(invariants::check(&machine), Ok(()));
    assert!(machine.sessions().locks().get("lock").is_some());
}

#[test]
fn version_3_is_read() {
    let hex = include_str!("../../../../../tests/fixtures/snapshots/v3.hex");
    let machine = Machine::from_records([golden(hex)]).unwrap();
    assert_eq!(invariants::check(&machine), Ok(()));
    assert!(machine.sessions().locks().after(None).next().is_none());
}

fn golden(hex: &str) -> Bytes {
    let digits = hex.trim().as_bytes().chunks(2);
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.map(byte).collect()
}

#[test]
fn version_1_is_read() {
    let plain = include_str!("../../../../../tests/fixtures/snapshots/v1.hex");
    let selected = include_str!("../../../../../tests/fixtures/snapshots/v1-selected.hex");
    for (hex, selections, listeners) in [(plain, 0, 0), (selected, 4, 2)] {
        let machine = Machine::from_records([golden(hex)]).unwrap();
        assert_eq!(invariants::check(&machine), Ok(()));
        assert_eq!(machine.session(ONE).unwrap().selections().len(), selections);
        assert_eq!(machine.session(TWO).unwrap().listeners().count(), listeners);
        let again = Machine::from_records(machine.to_records()).unwrap();
        assert_eq!(again.hash(), machine.hash());
        // Its hash differs between versions 1 and 2, and is checked in both.
        let mut other = golden(hex).to_vec();
        other[0] = 2;
        let read = Machine::from_records([Bytes::from(other)]);
        assert!(matches!(read, Err(RestoreError::Hash { .. })), "{read:?}");
    }
}

#[test]
fn version_2_is_read() {
    let hex = include_str!("../../../../../tests/fixtures/snapshots/v2.hex");
    let machine = Machine::from_records([golden(hex)]).unwrap();
    assert_eq!(invariants::check(&machine), Ok(()));
    assert_eq!(machine.configuration().members().changed(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn hostile_records_are_a_machine_or_an_error(
        input in prop::collection::vec(any::<u8>(), 0..600),
    ) {
        fuzzing::snapshot_restore(&input);
    }
}
