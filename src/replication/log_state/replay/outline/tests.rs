use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_storage::disk::SimulatedDisk;
use quorate_storage::{Disk, Log, LogOptions, Record, RecordKind, Writer};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use quorate_domain::command::entry::Payload;
use quorate_domain::command::step::{Step, StepAction};
use quorate_domain::command::{
    AddMember, AddTopic, Command, NodeStarted, OpenSession, PublishMessage, RemoveTopics,
    SetByPath, SetOrAdd, TopicAction, Transact, Update,
};
use quorate_domain::constraint::Constraint;
use quorate_domain::effect::{ChangedSession, CloseReason, Effect, SessionChange};
use quorate_domain::id::{Index, NodeId, Origin, Position, SessionId, TopicId};
use quorate_domain::machine::Machine;
use quorate_domain::machine::fuzzing::script;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::TypedValue;

const FOLDER: &str = "node/log-outline";

/// A log of entries from 0 on, with the state after them and the events of each.
struct Applied {
    log: Log,
    writer: Writer,
    entries: Vec<Payload>,
    events: Vec<Vec<Event>>,
    machine: Machine,
}

impl Applied {
    fn of(entries: Vec<Payload>) -> Self {
        let entries: Vec<_> = [Payload::default()].into_iter().chain(entries).collect();
        let disk = Arc::new(SimulatedDisk::new());
        let options = LogOptions { segment_bytes: 256 << 10, ..LogOptions::new(1, 2) };
        let (log, mut writer, _) = Log::open(disk, Path::new("log"), options).unwrap();
        let record = |(index, payload): (u64, &Payload)| {
            let commands: Vec<&[u8]> = payload.proposals.iter().map(|it| &it.command[..]).collect();
            Record { kind: RecordKind::Commands, index, term: 1, payload: commands.concat().into() }
        };
        log.append((0..).zip(&entries).map(record).collect(), Box::new(drop)).unwrap();
        while log.durable() < Some(entries.len() as u64 - 1) {
            writer.step(None);
        }
        let mut machine = Machine::new();
        let events =
            (0..).zip(&entries).map(|(entry, it)| machine.apply(entry, it).events).collect();
        Self { log, writer, entries, events, machine }
    }

    fn end(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The outline after a start from a snapshot that ends before the entry `next`.
    fn open(&self, disk: &SimulatedDisk, next: u64) -> Outline {
        let outline = Outline::default();
        let files = Files::new(Arc::new(disk.clone()), Path::new("node"), self.log.clone());
        outline.open(files, next, 0, false);
        outline
    }

    /// Records these entries, in chunks of so many.
    fn record(&self, outline: &Outline, entries: Range<u64>, per_chunk: u64) {
        for entry in entries {
            let at = entry as usize;
            outline.record(entry, &self.entries[at].proposals, &self.events[at]);
            if (entry + 1).is_multiple_of(per_chunk) {
                outline.seal();
            }
        }
    }

    /// A disk with the flushed outline of all entries.
    fn written(&self, per_chunk: u64) -> SimulatedDisk {
        let disk = SimulatedDisk::new();
        let outline = self.open(&disk, 0);
        self.record(&outline, 0..self.end(), per_chunk);
        outline.seal();
        outline.flush();
        disk
    }

    /// Checks that the outline gives the events of apply wherever it gives any. Returns the entries for which it gives none.
    fn lacking(&self, outline: &Outline) -> Vec<u64> {
        let (mut next, mut lacking) = (0, Vec::new());
        while next < self.end() {
            let entries = &self.entries[next as usize..];
            let end = outline.derive(next, entries, &self.machine, |entry, _, events| {
                assert_eq!(events, self.events[entry as usize], "entry {entry}");
                true
            });
            lacking.extend((end == next).then_some(next));
            next = end.max(next + 1);
        }
        lacking
    }
}

fn files_on(disk: &SimulatedDisk) -> Vec<PathBuf> {
    let names = disk.list(Path::new(FOLDER)).unwrap_or_default();
    names.iter().map(|name| Path::new(FOLDER).join(name)).collect()
}

fn random(seed: u64) -> Applied {
    let words = (0..400_u64).map(|at| xxh3_64_with_seed(&at.to_le_bytes(), seed));
    Applied::of(script(&words.flat_map(u64::to_le_bytes).collect::<Vec<_>>()).0)
}

/// One entry for each command of a session.
fn of_commands(commands: impl IntoIterator<Item = Command>) -> Applied {
    let session = SessionId(1);
    let open = (Origin::default(), Command::OpenSession(OpenSession::plain(session, NodeId(1), 1)));
    let origin =
        |request| Origin { session, epoch: 1, role_version: 1, request, answered_below: request };
    let entry = |(origin, command): (Origin, Command)| Payload {
        proposals: vec![Proposal { origin, command: command.encode() }],
        ..Payload::default()
    };
    Applied::of([open].into_iter().chain((1..).map(origin).zip(commands)).map(entry).collect())
}

fn at_newest_level(commands: impl IntoIterator<Item = Command>) -> Applied {
    let mut entries = of_commands(commands).entries;
    let member = AddMember { name: "n1".to_owned(), nonce: 1, replica: false };
    let of_cluster =
        |command: Command| Proposal { origin: Origin::default(), command: command.encode() };
    entries[0].proposals.push(of_cluster(Command::AddMember(member)));
    let node =
        Applied::of(entries.clone()).machine.configuration().members().named("n1").unwrap().0;
    let started = NodeStarted { node, incarnation: 1, feature_level: FeatureLevel::NEWEST };
    entries[0].proposals.push(of_cluster(Command::NodeStarted(started)));
    Applied::of(entries)
}

fn path() -> TopicPath {
    TopicPath::parse("a").unwrap()
}

fn add() -> Command {
    let specification = Specification::plain(TopicType::String);
    Command::AddTopic(AddTopic { path: path(), specification })
}

/// Sets the topic by its identifier or by its path, in turn.
fn set(topic: u64, number: u64) -> Command {
    let value =
        TypedValue { value_type: TopicType::String, bytes: Some(number.to_string().into()) };
    match number % 2 {
        0 => Command::Update(Update { topic: TopicId(topic), stream: None, value }),
        _ => Command::SetByPath(SetByPath { path: path(), value }),
    }
}

/// So many topics of one path, each of which is added, updated and removed in five entries.
fn lives(topics: u64) -> Applied {
    let remove = || Command::RemoveTopics(RemoveTopics { selector: ">a".to_owned(), from: None });
    let life = |topic| [add(), set(topic, 0), set(topic, 1), set(topic, 1), remove()];
    of_commands((1..=topics).flat_map(life))
}

#[test]
fn the_events_of_random_commands_are_those_of_apply_before_and_after_a_restart() {
    let mut kinds = BTreeSet::new();
    for seed in 0..100 {
        let (applied, in_memory) = (random(seed), Outline::default());
        applied.record(&in_memory, 0..applied.end(), 1_000);
        assert_eq!(applied.lacking(&in_memory), [0; 0], "seed {seed}");
        let restarted = applied.open(&applied.written(7), applied.end());
        assert_eq!(applied.lacking(&restarted), [0; 0], "seed {seed}");
        kinds.extend(applied.events.iter().flatten().map(|event| match event.effect {
            Effect::TopicAdded(_) => "added",
            Effect::TopicRemoved(_) => "removed",
            Effect::Value { .. } => "value",
            Effect::SelectionsChanged { .. } => "selections",
            Effect::Session(_) => "session",
            Effect::LockPassed { .. } => "lock",
            Effect::Configuration => "configuration",
            Effect::BranchMappings { .. } => "mappings",
        }));
    }
    kinds.remove("lock");
    assert_eq!(kinds.len(), 7, "{kinds:?}");
}

#[test]
fn the_long_values_of_a_transaction_are_taken_from_the_log() {
    const VALUE_BYTES: usize = 10_000;
    let steps = ["a", "b", "c"].map(|name| {
        let value = TypedValue {
            value_type: TopicType::String,
            bytes: Some(name.repeat(VALUE_BYTES).into()),
        };
        let action =
            StepAction::Set { specification: Some(Specification::plain(TopicType::String)), value };
        Step { path: TopicPath::parse(name).unwrap(), constraint: Constraint::no_topic(), action }
    });
    let applied = at_newest_level([Command::Transact(Transact::new(steps.into()).unwrap())]);
    assert_eq!(applied.machine.topics().len(), 3);
    let outline = applied.open(&applied.written(100), applied.end());
    assert_eq!(applied.lacking(&outline), [0; 0]);
    let chunk = outline.chunk_with(applied.end() - 1).unwrap();
    assert!(outline.read(&chunk, Section::Exceptions).unwrap().len() < VALUE_BYTES);
}

/// Random commands rarely pass a lock, deal a value to a shared subscription, or change a session.
#[test]
fn rare_events_are_kept_too() {
    let mut applied = of_commands([add(), set(1, 0)]);
    let Effect::Session(opened) = applied.events[1][0].effect.clone() else { panic!() };
    let changed =
        |change| Effect::Session(Arc::new(ChangedSession { change, ..(*opened).clone() }));
    let Event { position, effect: mut value, .. } = applied.events[3].remove(0);
    let Effect::Value { dealt, .. } = &mut value else { panic!() };
    *dealt = Some(Arc::new(vec![Index(5), Index(6)]));
    let effects = [
        value,
        Effect::LockPassed { name: "door".into(), session: SessionId(9) },
        changed(SessionChange::Moved { from: NodeId(4) }),
        changed(SessionChange::Detached),
        changed(SessionChange::Changed { before: Arc::clone(&opened.profile) }),
        changed(SessionChange::Closed(CloseReason::Expired)),
    ];
    applied.events[3].extend((0..).zip(effects).map(|(ordinal, effect)| Event {
        position: Position { ordinal, ..position },
        last: ordinal == 5,
        effect,
    }));
    assert_eq!(applied.lacking(&applied.open(&applied.written(2), applied.end())), [0; 0]);
}

#[test]
fn updates_take_no_space() {
    let bytes = |updates| {
        let applied = of_commands([add()].into_iter().chain((0..updates).map(|it| set(1, it))));
        let outline = applied.open(&applied.written(u64::MAX), applied.end());
        assert_eq!(applied.lacking(&outline), [0; 0]);
        outline.files_bytes()
    };
    assert_eq!(bytes(1_000), bytes(0));
}

#[test]
fn converted_values_take_no_space_and_payloads_keep_their_bytes() {
    let json = |number: u64| TypedValue {
        value_type: TopicType::Json,
        bytes: Some(format!("\"{number}\"").into()),
    };
    let options = UpdateOptions::default;
    let message = |number, topic| {
        let update = SetByPath { path: path(), value: json(number) };
        Command::PublishMessage(PublishMessage {
            update,
            options: options(),
            number: None,
            is_will: false,
            topic,
        })
    };
    let writes = |number| {
        let (specification, constraint) = (None, Constraint::unconstrained());
        let set = SetOrAdd {
            path: path(),
            specification,
            constraint,
            value: json(number),
            options: options(),
        };
        [
            Command::SetOrAdd(set),
            message(number + 1, TopicAction::Convert),
            message(number, TopicAction::Keep),
        ]
    };
    let bytes = |rounds| {
        let applied = at_newest_level([add()].into_iter().chain((0..rounds).flat_map(writes)));
        let outline = applied.open(&applied.written(u64::MAX), applied.end());
        assert_eq!(applied.lacking(&outline), [0; 0]);
        outline.files_bytes()
    };
    assert_eq!(bytes(100), bytes(0));
}

#[test]
fn messages_are_recognised_without_decoding() {
    let value = TypedValue { value_type: TopicType::String, bytes: None };
    for topic in [TopicAction::Keep, TopicAction::Remove] {
        let message = Command::PublishMessage(PublishMessage {
            update: SetByPath { path: path(), value: value.clone() },
            options: UpdateOptions::default(),
            number: None,
            is_will: false,
            topic,
        });
        assert!(Command::is_publication(&message.encode()));
    }
    assert!(!Command::is_publication(&add().encode()));
}

#[test]
fn a_damaged_or_missing_file_costs_its_entries_and_gives_no_wrong_event() {
    let applied = lives(2);
    let disk = applied.written(4);
    assert_eq!(applied.lacking(&applied.open(&disk, applied.end())), [0; 0]);
    // It has the entries 4 to 7. Entry 3 updates the topic that entry 6 removes.
    let file = &files_on(&disk)[1];
    let intact = disk.bytes(file).unwrap();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 0x10;
        for damaged in [flipped, intact[..at].to_vec()] {
            disk.put(file, damaged);
            let outline = applied.open(&disk, applied.end());
            applied.lacking(&outline);
            assert_eq!(applied.lacking(&outline), [3, 4, 5, 6, 7], "byte {at}");
            outline.flush();
            assert!(!files_on(&disk).contains(file));
        }
    }
    assert_eq!(applied.lacking(&applied.open(&disk, applied.end())), [3, 4, 5, 6, 7]);
}

#[test]
fn files_that_were_made_from_other_entries_are_not_used() {
    // Another release has truncated the log after entry 5, and has appended other entries.
    let other = of_commands([add()].into_iter().chain([0, 1, 1, 2, 3, 4, 5].map(|it| set(1, it))));
    let after_snapshot = other.open(&lives(2).written(3), other.end());
    assert_eq!(other.lacking(&after_snapshot), [6, 7, 8, 9]);
    // A start without a snapshot records them again.
    let restarted = other.open(&lives(2).written(3), 0);
    other.record(&restarted, 0..other.end(), 3);
    assert_eq!(other.lacking(&restarted), [0; 0]);
}

#[test]
fn a_crash_at_any_point_loses_no_record() {
    const SNAPSHOT_END: u64 = 9;
    let applied = lives(4);
    let mut with_snapshot = BTreeSet::new();
    for (operations, is_killed) in (0..60).flat_map(|count| [(count, false), (count, true)]) {
        let disk = SimulatedDisk::new();
        let outline = applied.open(&disk, 0);
        disk.go_down_after(operations);
        applied.record(&outline, 0..SNAPSHOT_END, 3);
        outline.flush();
        // The snapshot is written after the flush.
        let next = if disk.is_down() { 0 } else { SNAPSHOT_END };
        with_snapshot.insert(next > 0);
        applied.record(&outline, SNAPSHOT_END..applied.end(), 3);
        let _down = outline.write();
        if is_killed {
            disk.kill_process();
        } else {
            disk.crash(operations);
        }
        let restarted = applied.open(&disk, next);
        applied.record(&restarted, next..applied.end(), 4);
        assert_eq!(applied.lacking(&restarted), [0; 0], "after {operations} operations");
    }
    assert_eq!(with_snapshot.len(), 2);
}

#[test]
fn a_torn_file_is_reported_only_if_it_had_been_flushed() {
    let mut applied = lives(2);
    let disk = applied.written(4);
    let file = files_on(&disk).remove(1);
    let reported = |log: &Log, snapshot_end| {
        disk.put(&file, vec![0; 100]);
        let files = Files::new(Arc::new(disk.clone()), Path::new("node"), log.clone());
        let mut reported = Vec::new();
        files.find(snapshot_end, false, |first, _| reported.push(first)).unwrap();
        assert!(!files_on(&disk).contains(&file));
        reported
    };
    assert_eq!(reported(&applied.log, applied.end()), [4]);
    assert_eq!(reported(&applied.log, 4), [0; 0], "it is newer than the snapshot");
    applied.log.reset_to(99, 1, 7, Box::new(drop)).unwrap();
    applied.writer.step(None);
    assert_eq!(reported(&applied.log, 100), [0; 0], "a received snapshot has replaced the log");
}

#[test]
fn files_go_with_the_log_and_the_oldest_give_way() {
    let applied = lives(6);
    let disk = applied.written(8);
    let outline = applied.open(&disk, applied.end());
    let keep = |first_entry, bytes_max| {
        outline.keep_within(OutlineRoom { first_entry, bytes_max, free_min: 0 });
        outline.write().unwrap();
        (files_on(&disk).len(), applied.lacking(&outline).len())
    };
    assert_eq!(keep(7, u64::MAX), (4, 0));
    assert_eq!(keep(8, u64::MAX), (3, 8));
    assert_eq!(keep(8, outline.files_bytes() - 1), (2, 16));
    outline.clear();
    outline.flush();
    assert_eq!((files_on(&disk).len(), outline.covers(applied.end() - 1)), (0, false));
}

#[test]
fn records_wait_in_bounded_memory_while_the_disk_has_no_room() {
    let long = |number: u64| {
        let path = TopicPath::parse(&format!("{}/{number}", "x".repeat(900))).unwrap();
        Command::AddTopic(AddTopic { path, specification: Specification::plain(TopicType::String) })
    };
    let (applied, disk) = (of_commands((0..4_000).map(long)), SimulatedDisk::new());
    disk.set_bytes(100 << 20);
    let (outline, budget) = (applied.open(&disk, 0), ReaderBudget::new(0, 0));
    outline.set_budget(&budget);
    let room = OutlineRoom { first_entry: 0, bytes_max: u64::MAX, free_min: 100 << 20 };
    outline.keep_within(room);
    applied.record(&outline, 0..applied.end(), u64::MAX);
    outline.seal();
    outline.flush();
    assert!(files_on(&disk).is_empty() && !outline.covers(0));
    let bytes_max = UNWRITTEN_BYTES_MIN + CHUNK_BYTES as u64;
    assert!((CHUNK_BYTES as u64..bytes_max).contains(&budget.used()), "{}", budget.used());
    outline.keep_within(OutlineRoom { free_min: 0, ..room });
    outline.flush();
    assert!(budget.used() == 0 && outline.covers(applied.end() - 1));
}
