//! Stores that are built from a known log, with overlaps, gaps and damage.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use quorate_storage::record::chain_of;
use quorate_storage::snapshot::{SnapshotHead, encode};
use quorate_storage::{Record, RecordKind};

use super::{Point, ReadError, Reader, Removals, choose};
use crate::archive::entries::Encoder;
use crate::archive::listing::History;
use crate::archive::name::{HistoryId, ObjectName};
use crate::archive::status::Status;
use crate::archive::store::{Access, Store};
use quorate_cli::output::ProgressBar;
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::{AddTopic, Command, OpenSession, RemoveTopics};
use quorate_domain::id::{ClusterId, Index, Lineage, NodeId, Origin, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::selector::Selector;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};

const SESSION: SessionId = SessionId(1);

/// A log, with the chain and the state after each entry, and a store for parts of it.
struct Fixture {
    id: HistoryId,
    log: Vec<(Record, u64, Machine)>,
    store: Store,
    dir: tempfile::TempDir,
}

impl Fixture {
    /// Entry 0 opens a session. Entries 1 to 9 add a topic each, at the times 10 to 90.
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path().to_str().unwrap(), &Access::default()).unwrap();
        let id = HistoryId { cluster: ClusterId(1), lineage: Lineage(2) };
        let mut fixture = Self { id, log: Vec::new(), store, dir };
        let open = OpenSession {
            session: SESSION,
            secret_hash: [1; 32],
            principal: "ann".to_owned(),
            roles: vec!["client".to_owned()],
            properties: BTreeMap::new(),
            reconnect_timeout_ms: 60_000,
            host: NodeId(1),
            incarnation: 1,
            seen: 0,
        };
        fixture.append(0, &[Command::OpenSession(open)]);
        (1..=9).for_each(|entry| fixture.append(entry * 10, &[add(&format!("a/{entry}"))]));
        fixture
    }

    fn append(&mut self, wall_time_ms: u64, commands: &[Command]) {
        let (chain, mut machine) =
            self.log.last().map(|it| (it.1, it.2.clone())).unwrap_or_default();
        let proposal = |(number, command): (u64, &Command)| {
            let origin = machine.session(SESSION).map(|session| {
                let request = session.answered().last() + number;
                Origin { session: SESSION, epoch: 1, role_version: 1, request, answered_below: 0 }
            });
            Proposal { origin: origin.unwrap_or_default(), command: command.encode() }
        };
        let (index, proposals) =
            (self.log.len() as u64, (1..).zip(commands).map(proposal).collect());
        let payload = Payload { log_time_ms: index, wall_time_ms, proposals };
        assert!(machine.apply(index, &payload).outcomes.iter().all(|it| !it.outcome.is_rejected()));
        let record =
            Record { kind: RecordKind::Commands, index, term: 1, payload: payload.encode() };
        let chain = chain_of(&record, chain);
        self.log.push((record, chain, machine));
    }

    fn snapshot(&self, entry: usize) -> ObjectName {
        let (Record { index, .. }, chain, machine) = self.log[entry].clone();
        let (cluster_id, lineage, state_hash) =
            (self.id.cluster.0, self.id.lineage.0, machine.hash());
        let head = SnapshotHead {
            lineage,
            cluster_id,
            index,
            term: 1,
            chain,
            state_hash,
            meta: Bytes::new(),
        };
        let name = ObjectName::snapshot(self.id, index, machine.wall_time_ms(), chain);
        self.store
            .put(&name, encode(&head, machine.to_records()).flat_map(Result::unwrap).collect())
            .unwrap();
        name
    }

    fn entries(&self, first: usize, last: usize) -> ObjectName {
        let mut encoder = Encoder::new(self.id, self.log[first - 1].1, 0);
        for (record, _, machine) in &self.log[first..=last] {
            encoder.push(record, Some(machine.hash()));
        }
        let (name, bytes) = encoder.finish().unwrap();
        self.store.put(&name, bytes).unwrap();
        name
    }

    fn path(&self, name: ObjectName) -> PathBuf {
        self.dir.path().join(name.to_string())
    }

    fn damage(&self, name: ObjectName) {
        let mut bytes = std::fs::read(self.path(name)).unwrap();
        bytes[100] ^= 1;
        std::fs::write(self.path(name), bytes).unwrap();
    }

    fn reader(&self) -> Reader<'_> {
        Reader { store: &self.store, progress: ProgressBar::hidden() }
    }

    fn history(&self) -> History {
        self.store.history(self.id).unwrap()
    }

    /// The entry that a point leads to. Its state must be the one of the log.
    fn at(&self, point: Point) -> Result<u64, ReadError> {
        let (state, _) = self.reader().state_at(&self.history(), point)?;
        let (_, chain, machine) = &self.log[state.head.index as usize];
        assert_eq!((state.head.chain, state.machine.hash()), (*chain, machine.hash()));
        Ok(state.head.index)
    }

    fn problems(&self) -> Vec<ReadError> {
        self.reader().verify(&self.history(), 0).unwrap().problems
    }
}

fn add(path: &str) -> Command {
    let specification = Specification::plain(TopicType::Json);
    Command::AddTopic(AddTopic { path: TopicPath::parse(path).unwrap(), specification })
}

#[test]
fn every_entry_and_time_is_restored_through_overlapping_objects() {
    let it = Fixture::new();
    let _names =
        [it.snapshot(1), it.entries(2, 5), it.entries(4, 7), it.snapshot(6), it.entries(8, 9)];
    for entry in 1..=9 {
        assert_eq!(it.at(Point::Entry(entry)).unwrap(), entry);
    }
    for ms in 10..=90 {
        assert_eq!(it.at(Point::Time(ms)).unwrap(), ms / 10);
    }
    assert_eq!(it.at(Point::Newest).unwrap(), 9);
    for (early, late) in [(Point::Entry(0), Point::Entry(10)), (Point::Time(9), Point::Time(91))] {
        assert!(matches!(it.at(early), Err(ReadError::Outside { .. })));
        assert!(matches!(it.at(late), Err(ReadError::AfterEnd { entry: 9, .. })));
    }
    let verified = it.reader().verify(&it.history(), 0).unwrap();
    assert_eq!((verified.objects.len(), verified.entries, verified.problems.len()), (5, 8, 0));
}

#[test]
fn a_time_stops_before_the_first_later_entry_when_the_clock_goes_back() {
    let mut it = Fixture::new();
    it.append(55, &[add("b")]);
    let _names = [it.snapshot(1), it.entries(2, 10), it.snapshot(10)];
    assert_eq!(it.at(Point::Time(65)).unwrap(), 6);
    assert_eq!(it.at(Point::Time(90)).unwrap(), 10);
}

#[test]
fn missing_objects_are_named_and_no_older_state_passes_for_the_newest() {
    let it = Fixture::new();
    let [first, ..] = [it.snapshot(1), it.entries(2, 3), it.entries(6, 9)];
    for point in [Point::Newest, Point::Entry(4), Point::Entry(7), Point::Time(35)] {
        assert!(matches!(it.at(point), Err(ReadError::MissingEntries { first: 4, last: 5, .. })));
    }
    assert!(matches!(it.problems()[..], [ReadError::MissingEntries { first: 4, last: 5, .. }]));
    it.snapshot(7);
    assert_eq!((it.at(Point::Entry(3)).unwrap(), it.at(Point::Time(85)).unwrap()), (3, 8));
    assert!(it.reader().verify(&it.history(), 75).unwrap().problems.is_empty());
    std::fs::remove_file(it.path(first)).unwrap();
    assert!(matches!(it.at(Point::Entry(3)), Err(ReadError::MissingSnapshot { entry: 1, .. })));
    assert!(matches!(it.problems()[..], [ReadError::MissingSnapshot { entry: 1, .. }]));
}

#[test]
fn entries_that_were_purged_before_their_upload_are_a_gap_and_not_damage() {
    let it = Fixture::new();
    let [.., name] = [it.snapshot(1), it.entries(2, 3), it.entries(8, 9), it.snapshot(7)];
    assert!(matches!(it.problems()[..], [ReadError::MissingEntries { first: 4, last: 7, .. }]));
    std::fs::rename(it.path(name), it.path(ObjectName { begins_period: true, ..name })).unwrap();
    assert!(it.problems().is_empty());
    for point in [Point::Entry(5), Point::Time(35)] {
        assert!(matches!(it.at(point), Err(ReadError::Outside { .. })));
    }
    // The gap does not hide an object that was lost before it.
    it.entries(5, 5);
    assert!(matches!(it.problems()[..], [ReadError::MissingEntries { first: 4, last: 4, .. }]));
    let mut interrupted = it.history();
    interrupted.entries[1].name.begins_period = true;
    assert!(matches!(super::point::absent_after(&interrupted, 3), (4, None)));
}

#[test]
fn damaged_objects_are_named_and_avoided_where_possible() {
    let it = Fixture::new();
    let [_, _, snapshot, newest] =
        [it.snapshot(1), it.entries(2, 6), it.snapshot(6), it.entries(7, 9)];
    it.damage(snapshot);
    assert_eq!(it.at(Point::Newest).unwrap(), 9);
    it.damage(newest);
    assert_eq!(it.at(Point::Newest).unwrap_err().object(), Some(newest));
    assert_eq!(it.at(Point::Time(65)).unwrap(), 6);
    let named: Vec<_> = it.problems().iter().filter_map(ReadError::object).collect();
    assert_eq!(named, [snapshot, newest]);
}

#[test]
fn intact_objects_of_another_log_or_state_are_refused() {
    let mut it = Fixture::new();
    let [first, _] = [it.snapshot(1), it.entries(2, 5)];
    for entry in [5, 7] {
        it.log[entry].2 = it.log[2].2.clone();
        it.log[entry].2.pass(entry as u64);
    }
    let wrong = it.entries(6, 7);
    assert!(matches!(it.at(Point::Newest), Err(ReadError::Hash { entry: 7, .. })));
    std::fs::remove_file(it.path(wrong)).unwrap();
    let wrong = it.snapshot(5);
    assert!(matches!(it.problems()[..], [ReadError::Hash { name, .. }] if name == wrong));
    std::fs::copy(it.path(first), it.path(wrong)).unwrap();
    assert!(matches!(it.problems()[..], [ReadError::Misnamed { name }] if name == wrong));
    it.log[5].1 += 1;
    it.entries(6, 6);
    assert!(matches!(it.at(Point::Newest), Err(ReadError::Chain { entry: 6, .. })));
}

#[test]
fn the_state_before_a_removal_has_the_earlier_commands_of_its_entry() {
    let mut it = Fixture::new();
    let remove = RemoveTopics { selector: "?a//".to_owned(), from: None };
    it.append(100, &[add("a/last"), Command::RemoveTopics(remove)]);
    let _names = [it.snapshot(1), it.entries(2, 10), it.snapshot(10)];
    let mut removals = Removals::new(Selector::parse("?.*//").unwrap(), 0, 5);
    removals.search(&it.reader(), &it.history()).unwrap();
    let found: Vec<_> =
        removals.found.iter().map(|it| (it.position, it.topics, it.principal.as_deref())).collect();
    assert_eq!(found, [(Index::new(10, 1), 10, Some("ann"))]);
    let (state, _) = it.reader().state_at(&it.history(), Point::Before(found[0].0)).unwrap();
    assert_eq!(state.machine.topics().len(), 10);
    assert_eq!(it.at(Point::Before(Index::new(10, 0))).unwrap(), 9);
}

#[test]
fn only_a_plain_succession_needs_no_identifier() {
    let mut it = Fixture::new();
    let _names = [it.snapshot(1), it.entries(2, 4)];
    let origin = Some(crate::archive::Origin { history: it.id.to_string(), entry: 4 });
    it.id.cluster = ClusterId(3);
    let _names = [it.snapshot(6), it.entries(7, 9)];
    let chosen = |first: Option<Status>, second: Option<Status>| {
        let mut histories = it.store.list().unwrap();
        (histories[0].status, histories[1].status) = (first, second);
        [Point::Newest, Point::Entry(2), Point::Time(20), Point::Time(80)]
            .map(|point| choose(&histories, point).map_or(0, |it| it.id.cluster.0))
    };
    let until = |complete_ms| Some(Status { complete_ms, ..Status::default() });
    let restored = Status { origin, began_ms: 60, ..Status::default() };
    assert_eq!(chosen(None, Some(restored.clone())), [0, 0, 1, 0]);
    assert_eq!(chosen(until(50), Some(restored.clone())), [3, 1, 1, 3]);
    assert_eq!(
        chosen(until(70), Some(restored.clone())),
        [0, 0, 1, 0],
        "a clone of an idle cluster"
    );
    assert_eq!(
        chosen(until(50), Some(Status { name: "staging".into(), ..restored.clone() })),
        [0, 0, 1, 0]
    );
    assert_eq!(
        chosen(until(50), Some(Status { origin: None, ..restored })),
        [0, 0, 1, 0],
        "an empty cluster"
    );
    assert_eq!(chosen(None, None), [0, 0, 1, 3], "the store of an earlier release");
}

#[test]
fn the_status_proves_idleness_and_tells_lost_objects_from_expired_ones() {
    let it = Fixture::new();
    let [first, old, middle, _, newest] =
        [it.snapshot(1), it.entries(2, 5), it.snapshot(5), it.entries(6, 7), it.entries(8, 9)];
    let status =
        Status { entry: 9, complete_ms: 500, snapshots: [1, 5].into(), ..Status::default() };
    it.store.put_status(it.id, &status).unwrap();
    assert_eq!(it.at(Point::Time(500)).unwrap(), 9);
    assert!(matches!(it.at(Point::Time(501)), Err(ReadError::AfterEnd { .. })));

    it.store.delete(&[middle, newest]).unwrap();
    assert!(matches!(
        it.problems()[..],
        [
            ReadError::LostSnapshot { entry: 5, .. },
            ReadError::MissingEntries { first: 8, last: 9, .. }
        ]
    ));
    for point in [Point::Newest, Point::Time(500)] {
        assert!(matches!(it.at(point), Err(ReadError::MissingEntries { first: 8, .. })));
    }

    let _again = [it.snapshot(5), it.entries(8, 9)];
    let listed = it.history();
    it.store.put_status(it.id, &Status { oldest: 5, snapshots: [5].into(), ..status }).unwrap();
    for expired in [first, old] {
        it.store.delete(&[expired]).unwrap();
        assert!(
            it.problems().is_empty() && it.reader().verify(&listed, 0).unwrap().problems.is_empty()
        );
    }
}
