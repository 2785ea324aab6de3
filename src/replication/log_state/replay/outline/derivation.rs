//! Derives the events of past entries from their commands, the outline and a later state.
//!
//! What the later state has lost is searched for in the later chunks. Each match is exact, so a gap between the chunks can
//! make a derivation fail, but cannot make it wrong.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::Outline;
use super::chunk::Section;
use super::event_codec::{Fields, Omitted};
use super::exception::{Exception, Loss, exceptions_of, losses_of};
use crate::log_state::replay::publication::{LoggedValues, Publication, TopicName};
use quorate_domain::command::Command;
use quorate_domain::command::entry::Payload;
use quorate_domain::effect::Event;
use quorate_domain::id::{Index, Position, TopicId};
use quorate_domain::machine::Machine;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::trees::SessionTrees;

/// The commands of consecutive entries, and what is known of them.
struct Derivation<'a> {
    outline: &'a Outline,
    view: &'a Machine,
    entries: Range<u64>,
    exceptions: BTreeMap<Index, Exception<'a>>,
    /// The publications without a record.
    updates: BTreeMap<Index, Update>,
    /// The branch mappings before each of their changes; found when they are first needed.
    mappings: Option<BTreeMap<Index, Arc<SessionTrees>>>,
}

struct Update {
    publication: Publication,
    /// `None` until it is found.
    topic: Option<Arc<TopicInfo>>,
}

/// How an update names a topic that has been removed since.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    Id(TopicId),
    Path(String),
}

impl Outline {
    /// Passes the events of consecutive entries from `first` on to `each`, until that returns false or the records end.
    /// Returns the entry after the last one that was passed. `view` is any state after the entries. Blocks on the disk.
    pub(in crate::log_state::replay) fn derive(
        &self,
        first: u64,
        payloads: &[Payload],
        view: &Machine,
        mut each: impl FnMut(u64, &Payload, Vec<Event>) -> bool,
    ) -> u64 {
        let Some(chunk) = self.chunk_with(first) else { return first };
        let Ok(section) = self.read(&chunk, Section::Exceptions) else { return first };
        let Some(exceptions) = exceptions_of(&section) else { return first };
        let entries = first..chunk.entries.end.min(first + payloads.len() as u64);
        let exceptions = exceptions.into_iter().filter(|(at, _)| entries.contains(&at.entry()));
        let mut derivation = Derivation {
            outline: self,
            view,
            entries: entries.clone(),
            exceptions: exceptions.collect(),
            updates: BTreeMap::new(),
            mappings: None,
        };
        derivation.find_updates(payloads);
        for (entry, payload) in entries.clone().zip(payloads) {
            let Some(events) = derivation.events(entry, payload) else { return entry };
            if !each(entry, payload, events) {
                return entry + 1;
            }
        }
        entries.end
    }
}

/// The commands of an entry, with their indices.
fn commands(entry: u64, payload: &Payload) -> impl Iterator<Item = (Index, &Bytes)> {
    let numbered = (0..=u16::MAX).zip(&payload.proposals);
    numbered.map(move |(offset, proposal)| (Index::new(entry, offset), &proposal.command))
}

impl Derivation<'_> {
    /// Finds the topics of all plain updates. A topic that exists in the view and is older than a command has existed all the
    /// time between them.
    fn find_updates(&mut self, payloads: &[Payload]) {
        let mut missing: BTreeMap<Name, Vec<Index>> = BTreeMap::new();
        let entries = self.entries.clone().zip(payloads);
        for (index, command) in entries.flat_map(|(entry, payload)| commands(entry, payload)) {
            if !Command::is_publication(command) || self.exceptions.contains_key(&index) {
                continue;
            }
            let Some(publication) = Publication::of(command) else { continue };
            let present = match &publication.topic {
                TopicName::Id(id) => self.view.topic(*id),
                TopicName::Path(path) => self.view.topic_at(path),
            };
            let topic = present.map(|topic| topic.info());
            let topic = topic.filter(|topic| publication.names(topic, index)).cloned();
            if topic.is_none() {
                let name = match &publication.topic {
                    TopicName::Id(id) => Name::Id(*id),
                    TopicName::Path(path) => Name::Path(path.as_str().to_owned()),
                };
                missing.entry(name).or_default().push(index);
            }
            self.updates.insert(index, Update { publication, topic });
        }
        if !missing.is_empty() {
            self.find_removed(missing);
        }
    }

    /// Finds the topics of these updates among the removed ones. The indices of each name are in order.
    fn find_removed(&mut self, mut missing: BTreeMap<Name, Vec<Index>>) {
        for chunk in self.outline.chunks_with_losses(&self.entries) {
            let Ok(section) = self.outline.read(&chunk, Section::Losses) else { continue };
            for (removed, loss) in losses_of(&section).unwrap_or_default() {
                let Loss::Topic(fields) = loss else { continue };
                let Some((id, added, path)) = { fields }.topic_head() else { continue };
                if added.entry() >= self.entries.end {
                    continue;
                }
                for name in [Name::Id(id), Name::Path(path.to_owned())] {
                    let Some(indices) = missing.get_mut(&name) else { continue };
                    let start = indices.partition_point(|index| *index <= added);
                    let end = indices.partition_point(|index| *index < removed).max(start);
                    let topic = (start < end).then(|| { fields }.topic()).flatten();
                    for index in indices.drain(start..end) {
                        if let Some(update) = self.updates.get_mut(&index) {
                            update.topic.clone_from(&topic);
                        }
                    }
                    if indices.is_empty() {
                        missing.remove(&name);
                    }
                }
            }
            if missing.is_empty() {
                return;
            }
        }
    }

    /// Undoes the changes of the view's branch mappings, newest first, as long as none is missing.
    fn find_mappings(&self) -> BTreeMap<Index, Arc<SessionTrees>> {
        let (mut trees, mut found) = (self.view.configuration().trees().clone(), BTreeMap::new());
        for chunk in self.outline.chunks_with_losses(&self.entries).iter().rev() {
            let Ok(section) = self.outline.read(chunk, Section::Losses) else { continue };
            for (index, loss) in losses_of(&section).unwrap_or_default().into_iter().rev() {
                let Loss::Mapping(mut fields) = loss else { continue };
                let is_next = fields.u32() == Some(trees.version().wrapping_sub(1));
                if is_next
                    && index.entry() >= self.entries.start
                    && let Some(former) = fields.until_end(Fields::mapping)
                {
                    trees.undo(former);
                    if index.entry() < self.entries.end {
                        found.insert(index, Arc::new(trees.clone()));
                    }
                }
            }
        }
        found
    }

    /// The events of an entry; `None` if something is missing for them.
    fn events(&mut self, entry: u64, payload: &Payload) -> Option<Vec<Event>> {
        let mut events = Vec::with_capacity(payload.proposals.len());
        for (index, command) in commands(entry, payload) {
            match self.exceptions.get(&index).copied() {
                None if Command::is_publication(command) => {
                    let Update { publication, topic } = self.updates.remove(&index)?;
                    events.push(publication.detached().update(topic?, index));
                }
                None | Some(Exception::Silent) => {}
                Some(Exception::Passed(topic)) => {
                    events.extend(Publication::of(command)?.detached().passing(topic, index)?);
                }
                Some(Exception::Listed(fields)) => {
                    self.list(index, command, fields, &mut events)?
                }
            }
        }
        Some(events)
    }

    fn list(
        &mut self,
        index: Index,
        command: &Bytes,
        fields: Fields<'_>,
        events: &mut Vec<Event>,
    ) -> Option<()> {
        let mut listed = ListedCommand { derivation: self, index, command, values: None };
        let effects = fields.until_end(|fields| fields.effect(&mut listed))?;
        let count = u32::try_from(effects.len()).ok()?;
        events.extend((0..count).zip(effects).map(|(ordinal, effect)| Event {
            position: Position { index, ordinal },
            last: ordinal + 1 == count,
            effect,
        }));
        Some(())
    }
}

/// A command whose listed events are being read.
struct ListedCommand<'a, 'b> {
    derivation: &'a mut Derivation<'b>,
    index: Index,
    command: &'a Bytes,
    /// Copies of its values, once an event has needed one.
    values: Option<LoggedValues>,
}

impl Omitted for ListedCommand<'_, '_> {
    fn value(&mut self, topic: &TopicInfo) -> Option<Bytes> {
        if self.values.is_none() {
            self.values = LoggedValues::of(self.command, |value| Bytes::copy_from_slice(value));
        }
        self.values.as_ref()?.at(&topic.path).cloned()
    }

    fn mappings(&mut self) -> Option<Arc<SessionTrees>> {
        if self.derivation.mappings.is_none() {
            self.derivation.mappings = Some(self.derivation.find_mappings());
        }
        self.derivation.mappings.as_mut()?.remove(&self.index)
    }
}
