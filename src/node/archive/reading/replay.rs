//! Loads a snapshot and applies the entries after it. It checks the checksum chain and every recorded state hash.

use std::collections::VecDeque;
use std::io;

use quorate_storage::RecordKind;

use super::error::ReadError;
use super::point::{Point, route};
use crate::archive::entries::ArchivedEntry;
use crate::archive::error::StoreError;
use crate::archive::listing::{History, Object};
use crate::archive::name::ObjectName;
use crate::archive::store::Store;
use quorate_cli::compression::read_decompressed;
use quorate_cli::output::ProgressBar;
use quorate_domain::command::entry::Payload;
use quorate_domain::effect::Event;
use quorate_domain::id::Position;
use quorate_domain::machine::Applied;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::session::messaging::queue::QueuedMessage;
use quorate_replication::BackupState;
use quorate_replication::log_state::Outdated;

/// Reads a store, and shows how many of the needed bytes it has read.
pub(crate) struct Reader<'a> {
    pub(crate) store: &'a Store,
    pub(crate) progress: ProgressBar,
}

/// The values of a replay that the queue of messages has not examined yet.
#[derive(Default)]
pub(crate) struct RecentMessages {
    /// No message after this position is missing.
    pub(crate) since: Position,
    pub(crate) messages: VecDeque<QueuedMessage>,
}

impl Reader<'_> {
    /// The state at a point. A damaged object is avoided if other objects lead to the same point, for example an older
    /// snapshot and its entries. The errors of the avoided objects are returned with the state.
    pub(crate) fn state_at(
        &self,
        history: &History,
        point: Point,
    ) -> Result<(BackupState, Vec<ReadError>), ReadError> {
        self.read(history, point, &mut RecentMessages::default())
    }

    /// Checks that a history has a point, without a replay.
    pub(crate) fn check_point(&self, history: &History, point: Point) -> Result<(), ReadError> {
        route(self.store, history, point).map(drop)
    }

    /// As [`Self::state_at`], with the messages for persistent sessions that only the log had at that point.
    pub(crate) fn state_with_messages(
        &self,
        history: &History,
        point: Point,
    ) -> Result<(BackupState, Vec<ReadError>, RecentMessages), ReadError> {
        let mut recent = RecentMessages::default();
        let (mut state, mut avoided) = self.read(history, point, &mut recent)?;
        // Snapshots below feature level 8 do not carry the messages that precede them.
        if let Some(after) = state.machine.unqueued_after().filter(|it| *it < recent.since) {
            let mut earlier = history.clone();
            earlier.snapshots.retain(|it| Position::end_of_entry(it.name.last) <= after);
            if route(self.store, &earlier, point).is_ok_and(|(_, last)| last >= state.head.index) {
                drop(state);
                (state, avoided) = self
                    .read(&earlier, point, &mut recent)
                    .or_else(|_| self.read(history, point, &mut recent))?;
            }
        }
        Ok((state, avoided, recent))
    }

    fn read(
        &self,
        history: &History,
        point: Point,
        recent: &mut RecentMessages,
    ) -> Result<(BackupState, Vec<ReadError>), ReadError> {
        let (mut snapshot, last) = route(self.store, history, point)?;
        // Without the damaged object, "newest" or a time could mean an earlier entry.
        let (point, commands) = match point {
            Point::Before(index) => (point, Some(index.offset())),
            _ => (Point::Entry(last), None),
        };
        let (mut history, mut avoided) = (history.clone(), Vec::new());
        loop {
            let error = match self.replay(&history, &snapshot, last, commands, recent) {
                Ok(state) => return Ok((state, avoided)),
                // Intact objects that contradict each other do not say which one is right.
                Err(error @ (ReadError::Hash { .. } | ReadError::Chain { .. })) => {
                    return Err(error);
                }
                Err(error) => error,
            };
            let Some(name) = error.object() else { return Err(error) };
            history.snapshots.retain(|object| object.name != name);
            history.entries.retain(|object| object.name != name);
            let Ok((other, _)) = route(self.store, &history, point) else { return Err(error) };
            snapshot = other;
            avoided.push(error);
        }
    }

    /// With `commands`, only so many commands of the last entry are applied.
    fn replay(
        &self,
        history: &History,
        snapshot: &Object,
        last: u64,
        commands: Option<u16>,
        recent: &mut RecentMessages,
    ) -> Result<BackupState, ReadError> {
        let mut state = self.begin(history, snapshot, last)?;
        *recent = match state.messages.take() {
            Some(messages) => RecentMessages { since: Position::START, messages: messages.into() },
            None => RecentMessages {
                since: Position::end_of_entry(snapshot.name.last),
                messages: VecDeque::new(),
            },
        };
        for (object, entries) in self.entries(history, snapshot.name.last, last) {
            state.bytes += object.bytes;
            let mut events = Vec::new();
            for entry in entries? {
                let commands = commands.filter(|_| entry.record.index == last);
                if commands != Some(0) {
                    events.push(apply(&mut state, object.name, entry, commands)?.1.events);
                }
            }
            let after = state.machine.unqueued_after();
            let is_recent = |position| after.is_some_and(|after| position > after);
            while recent.messages.pop_front_if(|it| !is_recent(it.position)).is_some() {}
            recent.messages.extend(
                events
                    .iter()
                    .flatten()
                    .filter(|it| is_recent(it.position))
                    .filter_map(Event::message),
            );
        }
        Ok(state)
    }

    /// Loads a snapshot, and sets the length of the progress bar for a replay up to `last`.
    pub(super) fn begin(
        &self,
        history: &History,
        snapshot: &Object,
        last: u64,
    ) -> Result<BackupState, ReadError> {
        let bytes: u64 = needed(history, snapshot.name.last, last).map(|object| object.bytes).sum();
        self.progress.set_length(self.progress.position() + snapshot.bytes + bytes);
        self.snapshot(snapshot.name)
    }

    pub(super) fn snapshot(&self, name: ObjectName) -> Result<BackupState, ReadError> {
        let read = read_decompressed(
            self.progress.wrap_read(self.store.reader(&name)?),
            BackupState::read,
        );
        let state = read.map_err(|cause| match cause.kind() {
            _ if Outdated::is_in(&cause) => ReadError::Newer { name, cause },
            io::ErrorKind::InvalidData | io::ErrorKind::Unsupported => {
                ReadError::Snapshot { name, cause }
            }
            _ => ReadError::Download { name, cause },
        })?;
        let (head, id) = (&state.head, name.history);
        let found =
            [head.cluster_id, head.lineage, head.index, head.chain, state.machine.wall_time_ms()];
        if found != [id.cluster.0, id.lineage.0, name.last, name.chain, name.latest_ms] {
            return Err(ReadError::Misnamed { name });
        }
        Ok(state)
    }

    /// The entries that follow `applied`, up to `last`, with their objects. Each object is checked completely.
    pub(super) fn entries<'a>(
        &'a self,
        history: &'a History,
        mut applied: u64,
        last: u64,
    ) -> impl Iterator<Item = (&'a Object, Result<Vec<ArchivedEntry>, StoreError>)> {
        self.store.read_ahead(needed(history, applied, last)).map(move |(object, mut entries)| {
            self.progress.inc(object.bytes);
            if let Ok(entries) = &mut entries {
                entries.retain(|entry| applied < entry.record.index && entry.record.index <= last);
            }
            applied = object.name.last;
            (object, entries)
        })
    }
}

/// The objects that lead from the state after `applied` to the state after `last`.
fn needed(history: &History, mut applied: u64, last: u64) -> impl Iterator<Item = &Object> {
    let objects = history.entries_after(applied);
    objects.take_while(move |object| std::mem::replace(&mut applied, object.name.last) < last)
}

/// Applies the next entry, which is from the object `name`. With `commands`, only so many of its commands are applied.
pub(super) fn apply(
    state: &mut BackupState,
    name: ObjectName,
    archived: ArchivedEntry,
    commands: Option<u16>,
) -> Result<(Payload, Applied), ReadError> {
    let ArchivedEntry { record, previous_chain, chain, state_hash } = archived;
    let (BackupState { head, machine, .. }, entry) = (state, record.index);
    if previous_chain != head.chain {
        return Err(ReadError::Chain { name, entry });
    }
    let result = if record.kind == RecordKind::Commands {
        let payload = Payload::decode(record.payload);
        let mut payload = payload.map_err(|cause| ReadError::Payload { name, entry, cause })?;
        payload.proposals.truncate(commands.map_or(usize::MAX, usize::from));
        let applied = machine.apply(entry, &payload);
        Outdated::check(machine, FeatureLevel::NEWEST)
            .map_err(|outdated| ReadError::Newer { name, cause: io::Error::other(outdated) })?;
        (payload, applied)
    } else {
        machine.pass(entry);
        Default::default()
    };
    let replayed = machine.hash();
    (head.index, head.term, head.chain, head.state_hash) = (entry, record.term, chain, replayed);
    match state_hash {
        Some(recorded) if commands.is_none() && recorded != replayed => {
            Err(ReadError::Hash { name, entry, recorded, replayed })
        }
        _ => Ok(result),
    }
}
