//! What the index of the log gets from replication: the topics that a record sets, and the commands
//! that had no effect.
//!
//! ```text
//! posting key = "i" · topic id u64 BE     of updates by identifier
//!             | "p" · path                of other commands that set a value
//! ```

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::index::{
    Index, IndexDamage, IndexLocation, IndexOptions, IndexReport, IndexState, IndexStep,
    IndexWorker, Replay, Replayed,
};
use quorate_storage::snapshot::{Catalogue, Owner};
use quorate_storage::{Log, Record, RecordKind};

use crate::log_state::journal::Journal;
use crate::log_state::replay::damage_reports::DamageReports;
use crate::log_state::replay::replayer::{ReplayError, Replayer};
use crate::log_state::retention::log_bytes_after;
use quorate_domain::command::entry::commands_of;
use quorate_domain::command::target::Target;
use quorate_domain::command::{Command, RemoteChange};
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::TopicId;
use quorate_domain::topic::path::TopicPath;
use quorate_runtime::config::settings::LimitSettings;
use quorate_runtime::memory::MemoryPlan;
use quorate_runtime::supervisor::{Next, SpawnError, Supervisor, Waiting};
use quorate_runtime::telemetry::event;
use quorate_runtime::telemetry::repeated::Repeated;

/// How long the worker collects entries before it writes.
const GATHER: Duration = Duration::from_secs(2);
/// Most entries that one step replays.
const REPLAYED_ENTRIES_MAX: usize = 4_096;
/// How often it looks for work where it may not wait.
const IDLE_PAUSE: Duration = Duration::from_millis(200);
/// Disk space that one step may take, and the same for a step that opens an existing index: sled fills the rest of its
/// last segment with zeros then.
const STEP_BYTES: u64 = 1 << 20;
const OPENING_BYTES: u64 = 17 << 20;

/// What the index reads from.
#[derive(Debug)]
pub(crate) struct IndexSources {
    pub(crate) place: IndexLocation,
    pub(crate) log: Log,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) journal: Journal,
    pub(crate) owner: Owner,
    /// Has damage repaired that the index finds in the log.
    pub(crate) damage_reports: DamageReports,
}

/// Starts the index's thread.
pub(crate) fn start(sources: IndexSources, supervisor: &Supervisor) -> Result<Index, SpawnError> {
    let IndexSources { place, log, catalogue, journal, owner, damage_reports } = sources;
    let is_new = log.last().is_none();
    let mut space = matches!(place, IndexLocation::Folder(_)).then(|| IndexSpace {
        log: log.clone(),
        catalogue: Arc::clone(&catalogue),
        is_logged: false,
    });
    // What the machine has decides here, whatever the settings plan with.
    let memory = MemoryPlan::of(&LimitSettings::default());
    let state_bytes_max = memory.state_bytes.saturating_add(memory.reader_bytes);
    let options = IndexOptions {
        owner,
        keys: Arc::new(posting_keys),
        replay: replay(log.clone(), catalogue, journal, damage_reports.clone(), state_bytes_max),
    };
    let (index, worker) = IndexWorker::new(place, log, options);
    let mut driver = Driver {
        worker,
        index: index.clone(),
        is_new,
        logged_off: false,
        refused: Repeated::default(),
        unreadable: Repeated::default(),
        damage_reports,
    };
    supervisor.spawn_steps("index", move |stop, waiting| {
        if stop.is_stopped() {
            driver.index.close();
        }
        let bytes = match driver.index.status().state {
            IndexState::Serving => STEP_BYTES,
            IndexState::Opening if driver.is_new => STEP_BYTES,
            _ => OPENING_BYTES,
        };
        if space.as_mut().is_some_and(|space| space.lacks(bytes)) {
            return if stop.is_stopped() { Next::Done } else { Next::Pause(IDLE_PAUSE) };
        }
        driver.step(waiting)
    })?;
    Ok(index)
}

/// Keeps an index on disk out of the space that the next snapshot needs: the index never frees any.
struct IndexSpace {
    log: Log,
    catalogue: Arc<Catalogue>,
    is_logged: bool,
}

impl IndexSpace {
    /// Whether the next snapshot might not fit after the index has taken `bytes`, whatever the node removes.
    fn lacks(&mut self, bytes: u64) -> bool {
        let Some(free) = self.catalogue.free_bytes() else { return false };
        let (snapshots, segments) = (self.catalogue.list(), self.log.segments());
        let newest = snapshots.first();
        let grown = log_bytes_after(&segments, newest.map(|kept| kept.id.index));
        let covered = segments.iter().map(|segment| segment.bytes).sum::<u64>() - grown;
        let older: u64 = snapshots.iter().skip(1).map(|kept| kept.file_bytes).sum();
        let needed = bytes + grown + newest.map_or(0, |kept| kept.file_bytes);
        let lacks = free.saturating_add(covered + older) < needed;
        if lacks && !std::mem::replace(&mut self.is_logged, true) {
            tracing::warn!(event = event::INDEX_TROUBLE, free, "the index waits for disk space");
        }
        lacks
    }
}

/// Drives the worker, and remembers what was logged.
struct Driver {
    worker: IndexWorker,
    index: Index,
    /// The log was empty at the start: a missing index is not a lost one.
    is_new: bool,
    logged_off: bool,
    refused: Repeated,
    unreadable: Repeated,
    damage_reports: DamageReports,
}

impl Driver {
    fn step(&mut self, waiting: Waiting) -> Next {
        let step = self.worker.step((waiting == Waiting::Allowed).then_some(GATHER));
        match step {
            IndexStep::Written { .. } => {
                if let Some(repeated) = self.refused.over() {
                    tracing::info!(
                        event = event::INDEX_TROUBLE,
                        repeated,
                        "the index is being written again"
                    );
                }
                return Next::Idle(IDLE_PAUSE);
            }
            IndexStep::Idle => return Next::Idle(IDLE_PAUSE),
            IndexStep::Working => {}
            IndexStep::Segment(segment) => {
                tracing::debug!(?segment, "a segment is indexed");
            }
            IndexStep::Rebuilding(IndexReport { damage: IndexDamage::Missing, .. })
                if std::mem::take(&mut self.is_new) => {}
            IndexStep::Rebuilding(report) => tracing::warn!(
                event = event::INDEX_REBUILT,
                damage = %report.damage,
                moved_to = report.moved_to.as_deref().map(Path::display).map(tracing::field::display),
                "the index is rebuilt"
            ),
            IndexStep::Unreadable { segment, error } => {
                self.damage_reports.report(&error);
                if self.unreadable.is_new(&error) {
                    tracing::warn!(event = event::INDEX_TROUBLE, segment, %error, "a segment cannot be indexed");
                }
            }
            IndexStep::Refused { call, error } => {
                if self.refused.is_new(format_args!("{call} {error}")) {
                    tracing::warn!(event = event::INDEX_TROUBLE, call, %error, "a disk operation of the index failed");
                }
                // However much is waiting to be indexed.
                return Next::Pause(IDLE_PAUSE);
            }
            IndexStep::Off => {
                if !std::mem::replace(&mut self.logged_off, true) {
                    tracing::warn!(
                        event = event::INDEX_TROUBLE,
                        "the index stays off until the next start"
                    );
                }
                return Next::Idle(IDLE_PAUSE);
            }
            IndexStep::Closed => return Next::Done,
        }
        Next::Again
    }
}

/// The posting key of updates by identifier.
pub(crate) fn id_key(topic: TopicId) -> [u8; 9] {
    let mut key = [b'i'; 9];
    let [_, id @ ..] = &mut key;
    *id = topic.0.to_be_bytes();
    key
}

/// The posting key of commands that set a topic by its path.
pub(crate) fn path_key(path: &TopicPath) -> Vec<u8> {
    [b"p", path.as_str().as_bytes()].concat()
}

/// One posting for each command that sets a value.
pub(crate) fn posting_keys(record: &Record, post: &mut dyn FnMut(&[u8], u16)) {
    if record.kind != RecordKind::Commands {
        return;
    }
    for (number, command) in (0..=u16::MAX).zip(commands_of(&record.payload)) {
        command_keys(&record.payload, command, |key| post(key, number));
    }
}

/// Passes on the posting keys of a command, which is a part of `payload`.
pub(super) fn command_keys(payload: &Bytes, command: &[u8], mut post: impl FnMut(&[u8])) {
    if let Some(topic) = Command::updated_topic(command) {
        post(&id_key(topic));
        return;
    }
    let Ok(command) = Command::decode(payload.slice_ref(command)) else { return };
    match command.target() {
        Target::Path(path, access) if access.value().is_some() => post(&path_key(path)),
        Target::Path(path, _) if matches!(command, Command::PatchTopic(_)) => post(&path_key(path)),
        Target::Copies(changes) => {
            for change in changes {
                if let RemoteChange::Set { path, options, .. } = change
                    && !options.transient
                {
                    post(&path_key(path));
                }
            }
        }
        Target::Steps(steps) => {
            for step in steps.iter().filter(|step| step.value().is_some()) {
                post(&path_key(&step.path));
            }
        }
        // Updates by identifier were posted above, without decoding.
        Target::Id(..) | Target::Path(..) | Target::Selector(_) | Target::Nothing => {}
    }
}

/// The bitmap of an entry's commands that set no value, or a transient one. Empty if all did.
pub(crate) fn ineffective(commands: usize, events: &[Event]) -> Vec<u8> {
    // Values of reference topics may come from earlier commands.
    let is_set = |event: &&Event| match &event.effect {
        Effect::Value { topic, transient, .. } => !transient && !topic.is_reference(),
        _ => false,
    };
    let values = || events.iter().filter(is_set);
    // One command can set several topics: those of a remote server or of a transaction.
    let (mut setting, mut last) = (0, None);
    for event in values() {
        setting += usize::from(last.replace(event.position.index) != Some(event.position.index));
    }
    if setting == commands {
        return Vec::new();
    }
    let mut bitmap = vec![0xff; commands.div_ceil(8)];
    for event in values() {
        let number = event.position.index.offset();
        if let Some(byte) = bitmap.get_mut(usize::from(number / 8)) {
            *byte &= !(1 << (number % 8));
        }
    }
    bitmap
}

/// Applies entries again, for an index that was lost or that could not keep up. What cannot be read is
/// reported, and logged once; the index waits for its repair.
///
/// A former state and the present one may together be larger than `states_bytes_max`, which would end the process at every
/// start. The index begins after the next snapshot then.
fn replay(
    log: Log,
    catalogue: Arc<Catalogue>,
    journal: Journal,
    damage_reports: DamageReports,
    states_bytes_max: u64,
) -> Replay {
    let mut replayer: Option<Replayer> = None;
    let mut logged: Option<String> = None;
    let mut unreadable = move |entry: u64, fault: &ReplayError| {
        if let Some(damage) = fault.damage() {
            damage_reports.report(damage);
        }
        let error = fault.to_string();
        if logged.as_ref() != Some(&error) {
            tracing::warn!(
                event = event::INDEX_TROUBLE,
                entry,
                error,
                "the index cannot read the log"
            );
            logged = Some(error);
        }
        Replayed::NotNow
    };
    Box::new(move |entries: Range<u64>, each: &mut dyn FnMut(u64, &[u8])| {
        // Only applied entries are committed; others may still be truncated.
        let end = entries.end.min(journal.applied_now().saturating_add(1));
        if entries.start >= end {
            return Replayed::NotNow;
        }
        let present_bytes = journal.view().map_or(0, |view| view.state_bytes());
        let state_bytes_max = states_bytes_max.saturating_sub(present_bytes);
        let snapshots = catalogue.list();
        let after_snapshot = |entry: u64| {
            let mut indices = snapshots.iter().rev().map(|kept| kept.id.index);
            indices.find(|index| *index >= entry).map(|index| Replayed::StartsAt(index + 1))
        };
        let base = snapshots.iter().find(|kept| kept.id.index < entries.start);
        let ready = match replayer.take().filter(|former| former.next() == entries.start) {
            Some(former) => Ok(former),
            None => {
                let is_large = base.is_some_and(|base| base.file_bytes > state_bytes_max);
                if let Some(skipped) = after_snapshot(entries.start).filter(|_| is_large) {
                    return skipped;
                }
                // The entries up to the start are applied below, where the memory is checked.
                Replayer::at(&log, &catalogue, base.map_or(0, |base| base.id.index + 1))
            }
        };
        let mut machine = match ready {
            Ok(machine) => machine,
            Err(ReplayError::StartsAt { entry }) => return Replayed::StartsAt(entry),
            Err(fault) => return unreadable(entries.start, &fault),
        };
        let mut left = REPLAYED_ENTRIES_MAX;
        while machine.next() < end && left > 0 {
            let stepped = machine.step(end, |entry, _, applied| {
                if entry >= entries.start {
                    each(entry, &ineffective(applied.outcomes.len(), &applied.events));
                    left -= 1;
                }
                left > 0
            });
            match stepped {
                Ok(()) => {}
                Err(ReplayError::StartsAt { entry }) => return Replayed::StartsAt(entry),
                Err(fault) => return unreadable(machine.next(), &fault),
            }
            if machine.state_bytes() > state_bytes_max
                && machine.next() < end
                && let Some(skipped) = after_snapshot(machine.next().max(entries.start))
            {
                return skipped;
            }
        }
        let done = machine.next();
        // The state is large: it is kept only while there is more to replay.
        if done < end {
            replayer = Some(machine);
        }
        Replayed::UpTo(done)
    })
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::{FaultyDisk, SimulatedDisk};
    use quorate_storage::index::POSTING_KEY_BYTES_MAX;
    use quorate_storage::{LogOptions, ReadError, Step};

    use super::*;
    use quorate_domain::command::entry::{Payload, Proposal};
    use quorate_domain::command::{OpenTopic, PublishWill, SetByPath, Update};
    use quorate_domain::id::{Index as CommandIndex, Origin, Position, SessionId};
    use quorate_domain::limits::PATH_BYTES_MAX;
    use quorate_domain::session::wills::Will;
    use quorate_domain::topic::headers::Headers;
    use quorate_domain::topic::specification::{Specification, TopicType};
    use quorate_domain::topic::value::TypedValue;

    #[test]
    fn the_longest_paths_have_keys_of_their_own() {
        let longest = TopicPath::parse(&"x".repeat(PATH_BYTES_MAX)).unwrap();
        assert!(path_key(&longest).len() <= POSTING_KEY_BYTES_MAX);
    }

    #[test]
    fn commands_that_set_a_value_are_posted_by_topic_or_path() {
        let path = TopicPath::parse("a/b").unwrap();
        let value = || TypedValue { value_type: TopicType::String, bytes: Some(Bytes::new()) };
        let commands = [
            Command::Update(Update { topic: TopicId(7), stream: None, value: value() }),
            Command::OpenTopic(OpenTopic { path: path.clone() }),
            Command::SetByPath(SetByPath { path: path.clone(), value: value() }),
            Command::PublishWill(PublishWill {
                session: SessionId(1),
                will: Will {
                    path: path.clone(),
                    value: value(),
                    delay_ms: 0,
                    options: Default::default(),
                    removes_topic: false,
                },
            }),
        ];
        let proposal =
            |command: Command| Proposal { origin: Origin::default(), command: command.encode() };
        let proposals = commands.into_iter().map(proposal).collect();
        let payload = Payload { proposals, ..Payload::default() }.encode();
        let record = Record { kind: RecordKind::Commands, index: 5, term: 1, payload };
        let mut posted = Vec::new();
        posting_keys(&record, &mut |key, number| posted.push((key.to_vec(), number)));
        assert_eq!(
            posted,
            [(id_key(TopicId(7)).to_vec(), 0), (path_key(&path), 2), (path_key(&path), 3)]
        );
        let blank = Record { kind: RecordKind::Blank, payload: Bytes::new(), ..record };
        posting_keys(&blank, &mut |_, _| panic!("a blank entry sets nothing"));
    }

    #[test]
    fn commands_that_set_no_value_are_marked() {
        let event = |offset, effect| Event {
            position: Position { index: CommandIndex::new(9, offset), ordinal: 0 },
            last: true,
            effect,
        };
        let published = |offset, derivation| {
            let topic = Arc::new(quorate_domain::topic::info::TopicInfo {
                owner_needs_permission: false,
                id: TopicId(1),
                path: TopicPath::parse("a").unwrap(),
                specification: Arc::new(Specification::plain(TopicType::String)),
                added: CommandIndex::new(1, 0),
                derivation,
            });
            let (value, headers) = (None, Headers::none());
            event(offset, Effect::Value { topic, value, headers, transient: false, dealt: None })
        };
        let value = |offset| published(offset, 0);
        assert!(ineffective(3, &[value(0), value(1), value(2)]).is_empty());
        assert!(ineffective(0, &[]).is_empty());
        // Views pass values of earlier commands on.
        let reference = published(2, 1);
        let events = [value(0), event(1, Effect::Configuration), reference, value(9)];
        assert_eq!(ineffective(10, &events), [0b1111_1110, 0b1111_1101]);
    }

    #[test]
    fn a_former_state_that_is_too_large_is_skipped() {
        let disk = Arc::new(SimulatedDisk::new());
        let (log, _writer, _) =
            Log::open(disk.clone(), "log".as_ref(), LogOptions::new(1, 2)).unwrap();
        let payload = Payload::default().encode();
        let record =
            |index| Record { kind: RecordKind::Commands, index, term: 1, payload: payload.clone() };
        log.append((0..10).map(record).collect(), Box::new(drop)).unwrap();
        let catalogue = Arc::new(Catalogue::open(disk, "snapshots".as_ref(), None).unwrap().0);
        let mut machine = quorate_domain::machine::Machine::new();
        for index in 0..7 {
            machine.apply(index, &Payload::default());
            if index == 2 || index == 6 {
                let (state_hash, meta) = (machine.hash(), Bytes::new());
                let head = quorate_storage::snapshot::SnapshotHead {
                    lineage: 1,
                    cluster_id: 2,
                    index,
                    term: 1,
                    chain: 0,
                    state_hash,
                    meta,
                };
                catalogue.write(head, machine.clone().to_records()).unwrap();
            }
        }
        let replayed = |entries, bytes_max| {
            let (journal, (reports, _)) = (Journal::new(9, 1 << 20), DamageReports::new());
            let mut replay =
                replay(log.clone(), Arc::clone(&catalogue), journal, reports, bytes_max);
            let mut offered = Vec::new();
            (replay(entries, &mut |entry, _| offered.push(entry)), offered)
        };
        assert_eq!(replayed(5..8, u64::MAX), (Replayed::UpTo(8), vec![5, 6, 7]));
        assert_eq!(replayed(5..8, 1), (Replayed::StartsAt(7), vec![]));
        assert_eq!(replayed(8..10, 1), (Replayed::UpTo(10), vec![8, 9]), "the node has this state");
    }

    #[test]
    fn damage_that_the_index_finds_is_reported() {
        let disk = FaultyDisk::new(Arc::new(SimulatedDisk::new()));
        let options =
            LogOptions { segment_bytes: 1 << 16, tail_bytes_max: 0, ..LogOptions::new(1, 2) };
        let (log, mut writer, _) =
            Log::open(Arc::new(disk.clone()), "log".as_ref(), options).unwrap();
        let payload = Payload::default().encode();
        let record =
            |index| Record { kind: RecordKind::Commands, index, term: 1, payload: payload.clone() };
        // What is flushed leaves memory with the next append.
        for entries in [0..10, 10..11] {
            log.append(entries.map(record).collect(), Box::new(Result::unwrap)).unwrap();
            while !matches!(writer.step(None), Step::Idle { .. }) {}
        }
        let segment = log.segments().pop().unwrap().path;
        let inside = log.located(3).unwrap().position.offset + 20;
        let catalogue = Catalogue::open(Arc::new(disk.clone()), "snapshots".as_ref(), None);
        let (damage_reports, mut reported) = DamageReports::new();
        let journal = Journal::new(9, 1 << 20);
        let mut replay =
            replay(log, Arc::new(catalogue.unwrap().0), journal, damage_reports, u64::MAX);
        let mut all = || replay(0..10, &mut |_, _| ());
        disk.flip(&segment, inside, 0x10);
        assert!(matches!(all(), Replayed::NotNow));
        assert!(matches!(reported.try_recv(), Ok(ReadError::Damaged { .. })));
        // Repair: flip the same bit back.
        disk.flip(&segment, inside, 0x10);
        assert!(matches!(all(), Replayed::UpTo(10)));
        assert!(reported.try_recv().is_err());
    }
}
