//! The outline of the journal: what is needed besides the log and the present state to tell the events of past entries.
//!
//! Most commands that have a value publish it to an existing topic, and most others have no event. The outline keeps nothing
//! for these. For every other command it keeps an *exception record*, without the values that are in the log. It also keeps
//! the topics that were removed, which the present state no longer knows. So reading the past needs no second state machine.
//!
//! Apply decides what is an exception by comparing its events with those that a reader would derive. The outline is in
//! memory and bounded: it covers the newest entries that this process has applied, and older ones need a replayer.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::log_state::journal::content_bytes;
use crate::log_state::replay::budget::{Charge, ReaderBudget, ReaderMemory};
use crate::log_state::replay::publication::{Publication, TopicName};
use quorate_domain::command::Command;
use quorate_domain::command::entry::Proposal;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, TopicId};
use quorate_domain::machine::Machine;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;

/// The outline may take this much memory, or a quarter of the state's if that is more. A small state is cheap to replay.
const BYTES_MIN: u64 = 1024 * 1024;
/// Estimated memory of a record's place in a queue that may be half empty.
const RECORD_BYTES: usize = 2 * size_of::<Record>();
/// Estimated memory of the two entries by which a removed topic is found, without its path.
const REMOVED_BYTES: usize = 128;

/// A shared handle to the outline of one log.
#[derive(Debug, Clone)]
pub(crate) struct Outline(Arc<Mutex<Records>>);

#[derive(Debug)]
struct Records {
    /// The entries that are covered.
    entries: Range<u64>,
    /// In the order of their commands.
    exceptions: VecDeque<Record>,
    /// The topics that the covered entries have removed.
    removed: BTreeMap<TopicId, Arc<TopicInfo>>,
    /// The same by path and by the command that added them.
    removed_at: BTreeMap<(TopicPath, Index), TopicId>,
    bytes: u64,
    charge: Charge,
}

#[derive(Debug, Clone)]
struct Record {
    command: Index,
    exception: Exception,
}

#[derive(Debug, Clone)]
enum Exception {
    /// The command has a value, and no event: it was rejected or repeated, or it changed nothing.
    Silent,
    /// It passed its value through a temporary topic.
    Passed(TopicId),
    Listed(Arc<Listed>),
}

/// All events of a command.
#[derive(Debug)]
struct Listed {
    /// With each event, whether its value was left out because it is the command's.
    events: Vec<(Event, bool)>,
    bytes: usize,
}

impl Default for Outline {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Records::new(&ReaderBudget::default()))))
    }
}

impl Outline {
    /// Counts the outline in this budget from now on.
    pub(crate) fn set_budget(&self, budget: &ReaderBudget) {
        let mut records = self.lock();
        records.charge = budget.charge(ReaderMemory::Outline, records.bytes);
    }

    /// The budget of this log's readers.
    pub(super) fn budget(&self) -> ReaderBudget {
        self.lock().charge.budget().clone()
    }

    /// Drops all records. The outline begins again with the next entry.
    pub(crate) fn clear(&self) {
        let mut records = self.lock();
        *records = Records::new(records.charge.budget());
    }

    /// Whether the events of `entry`, and of all applied entries after it, can be derived.
    pub(super) fn covers(&self, entry: u64) -> bool {
        self.lock().entries.contains(&entry)
    }

    /// Takes an applied entry. To be called before anybody can see `machine`, the state after it: a reader looks here for
    /// the topics that its state lacks.
    pub(crate) fn record(&self, machine: &Machine, proposals: &[Proposal], events: &[Event]) {
        let entry = machine.applied();
        let mut records = self.lock();
        if records.entries.end != entry {
            *records = Records { entries: entry..entry, ..Records::new(records.charge.budget()) };
        }
        records.entries.end = entry + 1;
        let mut rest = events;
        for (offset, proposal) in (0..=u16::MAX).zip(proposals) {
            let command = Index::new(entry, offset);
            let count = rest.iter().take_while(|event| event.position.index == command).count();
            let (own, later) = rest.split_at(count);
            rest = later;
            if let Some(exception) = Exception::of(command, &proposal.command, own) {
                records.push(Record { command, exception });
            }
        }
        let share = records.charge.budget().quarter().saturating_sub(records.charge.of_others());
        records.shrink_to(share.min(BYTES_MIN.max(machine.state_bytes() / 4)));
    }

    /// The events of an entry with these commands; `None` if it is not covered. `view` is any state after the entry.
    pub(super) fn events(
        &self,
        entry: u64,
        proposals: &[Proposal],
        view: &Machine,
    ) -> Option<Vec<Event>> {
        let mut exceptions = self.lock().exceptions_of(entry)?;
        let mut events = Vec::with_capacity(proposals.len());
        for (offset, proposal) in (0..=u16::MAX).zip(proposals) {
            let command = Index::new(entry, offset);
            let publication = || Publication::of(&proposal.command).map(Publication::detached);
            match exceptions.pop_front_if(|it| it.command == command).map(|it| it.exception) {
                None => {
                    let Some(publication) = publication() else { continue };
                    events.push(
                        publication.update(self.topic(&publication, command, view)?, command),
                    );
                }
                Some(Exception::Silent) => {}
                Some(Exception::Passed(topic)) => {
                    events.extend(publication()?.passing(topic, command)?)
                }
                Some(Exception::Listed(listed)) => {
                    events.extend(listed.restored(publication().and_then(|it| it.value.bytes)));
                }
            }
        }
        // The removed topics may have been dropped meanwhile.
        self.covers(entry).then_some(events)
    }

    /// The topic that a command has updated. One that exists in `view` and is older than the command has existed all the
    /// time between them.
    fn topic(
        &self,
        publication: &Publication,
        command: Index,
        view: &Machine,
    ) -> Option<Arc<TopicInfo>> {
        let present = match &publication.topic {
            TopicName::Id(id) => view.topic(*id),
            TopicName::Path(path) => view.topic_at(path),
        };
        if let Some(topic) = present.filter(|topic| publication.names(topic.info(), command)) {
            return Some(Arc::clone(topic.info()));
        }
        let records = self.lock();
        let id = match &publication.topic {
            TopicName::Id(id) => id,
            TopicName::Path(path) => {
                records.removed_at.range(..(path.clone(), command)).next_back()?.1
            }
        };
        records.removed.get(id).filter(|topic| publication.names(topic, command)).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Records {
    fn new(budget: &ReaderBudget) -> Self {
        Self {
            entries: 0..0,
            exceptions: VecDeque::new(),
            removed: BTreeMap::new(),
            removed_at: BTreeMap::new(),
            bytes: 0,
            charge: budget.charge(ReaderMemory::Outline, 0),
        }
    }

    fn push(&mut self, record: Record) {
        for topic in record.removed() {
            self.removed.insert(topic.id, Arc::clone(topic));
            self.removed_at.insert((topic.path.clone(), topic.added), topic.id);
        }
        self.bytes += record.bytes();
        self.exceptions.push_back(record);
    }

    /// Gives up the oldest entries until the rest fits.
    fn shrink_to(&mut self, bytes_max: u64) {
        while let Some(oldest) = self
            .exceptions
            .pop_front_if(|it| self.bytes > bytes_max || it.command.entry() < self.entries.start)
        {
            self.entries.start = oldest.command.entry() + 1;
            self.bytes -= oldest.bytes();
            for topic in oldest.removed() {
                self.removed.remove(&topic.id);
                self.removed_at.remove(&(topic.path.clone(), topic.added));
            }
        }
        if self.exceptions.len() < self.exceptions.capacity() / 4 {
            self.exceptions.shrink_to(2 * self.exceptions.len());
        }
        self.charge.set(self.bytes);
    }

    fn exceptions_of(&self, entry: u64) -> Option<VecDeque<Record>> {
        let first = self.exceptions.partition_point(|it| it.command.entry() < entry);
        let own = self.exceptions.range(first..).take_while(|it| it.command.entry() == entry);
        self.entries.contains(&entry).then(|| own.cloned().collect())
    }
}

impl Record {
    fn bytes(&self) -> u64 {
        let listed = match &self.exception {
            Exception::Listed(listed) => listed.bytes,
            Exception::Silent | Exception::Passed(_) => 0,
        };
        (RECORD_BYTES + listed) as u64
    }

    /// The topics that the command has removed, and that earlier commands may have updated.
    fn removed(&self) -> impl Iterator<Item = &Arc<TopicInfo>> {
        let events = match &self.exception {
            Exception::Listed(listed) => &listed.events[..],
            Exception::Silent | Exception::Passed(_) => &[],
        };
        events.iter().filter_map(|(event, _)| match &event.effect {
            Effect::TopicRemoved(topic) if topic.added < self.command => Some(topic),
            _ => None,
        })
    }
}

impl Exception {
    /// `None` if a reader derives these events from the command.
    fn of(index: Index, command: &Bytes, events: &[Event]) -> Option<Self> {
        if is_bare_update(command, events) {
            return None;
        }
        let Some(publication) = Publication::of(command) else {
            return (!events.is_empty()).then(|| Self::listed(events, None));
        };
        match events {
            [] => Some(Self::Silent),
            [event @ Event { effect: Effect::Value { topic, .. }, .. }]
                if publication.names(topic, index)
                    && publication.update(Arc::clone(topic), index) == *event =>
            {
                None
            }
            [Event { effect: Effect::TopicAdded(topic), .. }, _, _]
                if publication
                    .passing(topic.id, index)
                    .is_some_and(|passing| passing == *events) =>
            {
                Some(Self::Passed(topic.id))
            }
            _ => Some(Self::listed(events, publication.value.bytes.as_ref())),
        }
    }

    /// `logged`: the value that the log has for the command.
    fn listed(events: &[Event], logged: Option<&Bytes>) -> Self {
        let without_logged = |event: &Event| {
            let mut event = event.clone();
            let is_left_out = match &mut event.effect {
                Effect::Value { value, .. } => {
                    value.take_if(|value| Some(&*value) == logged).is_some()
                }
                _ => false,
            };
            (event, is_left_out)
        };
        let events: Vec<_> = events.iter().map(without_logged).collect();
        let content = events.iter().map(|(event, _)| match &event.effect {
            Effect::TopicRemoved(topic) => topic.bytes() + REMOVED_BYTES,
            effect => content_bytes(effect),
        });
        let bytes = 2 * size_of::<Listed>() + size_of_val(&events[..]) + content.sum::<usize>();
        Self::Listed(Arc::new(Listed { events, bytes }))
    }
}

/// Recognises the most frequent command without decoding it: an update by identifier that has published only its value.
fn is_bare_update(command: &[u8], events: &[Event]) -> bool {
    let [
        Event {
            effect: Effect::Value { topic, headers, transient: false, dealt: None, .. }, ..
        },
    ] = events
    else {
        return false;
    };
    headers.is_empty() && Command::updated_topic(command) == Some(topic.id)
}

impl Listed {
    /// The events, with the command's value where it was left out.
    fn restored(&self, logged: Option<Bytes>) -> impl Iterator<Item = Event> {
        self.events.iter().cloned().map(move |(mut event, is_left_out)| {
            if is_left_out && let Effect::Value { value, .. } = &mut event.effect {
                value.clone_from(&logged);
            }
            event
        })
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    use super::*;
    use quorate_domain::command::entry::Payload;
    use quorate_domain::command::{AddTopic, OpenSession, RemoveTopics, SetByPath, Update};
    use quorate_domain::id::{NodeId, Origin, SessionId};
    use quorate_domain::machine::fuzzing::script;
    use quorate_domain::topic::specification::{Specification, TopicType};
    use quorate_domain::topic::value::TypedValue;

    /// Applies the entries, and checks that the outline gives the events of apply for all that it covers. Returns the
    /// outline, and the number of entries that it covers.
    fn compared(entries: &[Payload], budget: &ReaderBudget) -> (Outline, usize) {
        let (outline, mut machine) = (Outline::default(), Machine::new());
        outline.set_budget(budget);
        let mut applied = Vec::new();
        for (entry, payload) in (1..).zip(entries) {
            let events = machine.apply(entry, payload).events;
            outline.record(&machine, &payload.proposals, &events);
            applied.push(events);
        }
        let mut covered = 0;
        for ((entry, payload), events) in (1..).zip(entries).zip(applied) {
            let expected = outline.covers(entry).then_some(events);
            covered += usize::from(expected.is_some());
            assert_eq!(
                outline.events(entry, &payload.proposals, &machine),
                expected,
                "entry {entry}"
            );
        }
        (outline, covered)
    }

    /// One entry for each command of a session.
    fn entries_of(commands: impl IntoIterator<Item = Command>) -> Vec<Payload> {
        let session = SessionId(1);
        let open =
            (Origin::default(), Command::OpenSession(OpenSession::plain(session, NodeId(1), 1)));
        let origin = |request| Origin {
            session,
            epoch: 1,
            role_version: 1,
            request,
            answered_below: request,
        };
        let entry = |(origin, command): (Origin, Command)| Payload {
            proposals: vec![Proposal { origin, command: command.encode() }],
            ..Payload::default()
        };
        [open].into_iter().chain((1..).map(origin).zip(commands)).map(entry).collect()
    }

    fn add() -> Command {
        let specification = Specification::plain(TopicType::String);
        Command::AddTopic(AddTopic { path: TopicPath::parse("a").unwrap(), specification })
    }

    /// Sets the topic by its identifier or by its path, in turn.
    fn set(topic: u64, number: u64) -> Command {
        let value =
            TypedValue { value_type: TopicType::String, bytes: Some(number.to_string().into()) };
        match number % 2 {
            0 => Command::Update(Update { topic: TopicId(topic), stream: None, value }),
            _ => Command::SetByPath(SetByPath { path: TopicPath::parse("a").unwrap(), value }),
        }
    }

    #[test]
    fn the_events_of_random_commands_are_those_of_apply() {
        let mut events = 0;
        for seed in 0..100 {
            let words = (0..400_u64).map(|at| xxh3_64_with_seed(&at.to_le_bytes(), seed));
            let (entries, _) = script(&words.flat_map(u64::to_le_bytes).collect::<Vec<_>>());
            let (outline, covered) = compared(&entries, &ReaderBudget::default());
            assert_eq!(covered, entries.len());
            events += outline.lock().exceptions.len();
        }
        assert!(events > 1_000, "{events}");
    }

    #[test]
    fn updates_take_no_memory() {
        let used = |updates| {
            let budget = ReaderBudget::default();
            let entries =
                entries_of([add()].into_iter().chain((0..updates).map(|number| set(1, number))));
            let (_outline, covered) = compared(&entries, &budget);
            assert_eq!(covered, entries.len());
            budget.used()
        };
        assert_eq!(used(1_000), used(0));
    }

    #[test]
    fn removed_topics_are_found_and_the_oldest_entries_give_way() {
        let remove =
            || Command::RemoveTopics(RemoveTopics { selector: ">a".to_owned(), from: None });
        let life = |topic| [add(), set(topic, 0), set(topic, 1), set(topic, 1), remove()];
        let entries = entries_of((1..=100).flat_map(life));
        assert_eq!(compared(&entries, &ReaderBudget::default()).1, entries.len());
        let budget = ReaderBudget::new(40_000, 0);
        let (outline, covered) = compared(&entries, &budget);
        assert!((10..entries.len() / 2).contains(&covered), "{covered}");
        assert!(budget.used() <= 10_000);
        assert!(outline.lock().removed.len() <= covered / 5 + 1);
        outline.clear();
        assert_eq!((budget.used(), outline.covers(entries.len() as u64)), (0, false));
    }
}
