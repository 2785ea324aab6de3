//! Finds the commands that removed topics, so that a user can restore the state just before one of them.

use std::collections::VecDeque;

use super::error::ReadError;
use super::replay::{Reader, apply};
use super::verify::since;
use crate::archive::listing::History;
use crate::archive::name::HistoryId;
use quorate_domain::command::Command;
use quorate_domain::command::entry::Payload;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::selector::Selector;
use quorate_domain::topic::path::TopicPath;

/// One request that removed topics. A large removal consists of several commands.
#[derive(Debug)]
pub(crate) struct Removal {
    pub(crate) history: HistoryId,
    /// Its first command.
    pub(crate) position: Index,
    pub(crate) wall_time_ms: u64,
    pub(crate) session: SessionId,
    /// `None` if the cluster removed the topics, or the session ended in the same entry.
    pub(crate) principal: Option<String>,
    pub(crate) command: String,
    /// How many of the selected topics it removed.
    pub(crate) topics: usize,
    pub(crate) first_topic: TopicPath,
}

/// A search, and what it has found.
#[derive(Debug)]
pub(crate) struct Removals {
    selector: Selector,
    since_ms: u64,
    limit: usize,
    /// The newest removals, oldest first.
    pub(crate) found: VecDeque<Removal>,
    /// The number of older removals beyond the limit.
    pub(crate) omitted: u64,
}

impl Removals {
    pub(crate) fn new(selector: Selector, since_ms: u64, limit: usize) -> Self {
        Self { selector, since_ms, limit, found: VecDeque::new(), omitted: 0 }
    }

    /// Replays the restorable periods of a history.
    pub(crate) fn search(
        &mut self,
        reader: &Reader<'_>,
        history: &History,
    ) -> Result<(), ReadError> {
        let history = &since(history, self.since_ms);
        for period in history.periods() {
            let snapshot = history.snapshots.iter().find(|it| it.name.last == period.first);
            let Some(snapshot) = snapshot.filter(|_| period.until_ms >= self.since_ms) else {
                continue;
            };
            let mut state = reader.begin(history, snapshot, period.last)?;
            for (object, entries) in reader.entries(history, period.first, period.last) {
                for entry in entries? {
                    let (payload, applied) = apply(&mut state, object.name, entry, None)?;
                    if payload.wall_time_ms < self.since_ms {
                        continue;
                    }
                    for events in
                        applied.events.chunk_by(|a, b| a.position.index == b.position.index)
                    {
                        self.note(history.id, &state.machine, &payload, events);
                    }
                }
            }
        }
        Ok(())
    }

    /// Looks at the events of one command.
    fn note(&mut self, history: HistoryId, machine: &Machine, payload: &Payload, events: &[Event]) {
        let mut removed = events.iter().filter_map(|event| match &event.effect {
            // The topic of a message that is not retained lives only within its command.
            Effect::TopicRemoved(topic)
                if topic.added != event.position.index
                    && !topic.is_reference()
                    && self.selector.matches(&topic.path) =>
            {
                Some((event.position.index, &topic.path))
            }
            _ => None,
        });
        let Some((position, first_topic)) = removed.next() else { return };
        let topics = 1 + removed.count();
        let Some(proposal) = payload.proposals.get(usize::from(position.offset())) else { return };
        let (session, command) =
            (proposal.origin.session, Command::decode(proposal.command.clone()));
        if matches!(command, Ok(Command::RemoveSpentTopics(_))) {
            // They had no value.
            return;
        }
        let continues = matches!(&command, Ok(Command::RemoveTopics(page)) if page.from.is_some());
        let command =
            command.map_or_else(|_| "unknown".to_owned(), |it| it.describe(machine.topics()));
        if continues
            && let Some(begun) =
                self.found.iter_mut().rfind(|it| it.session == session && it.command == command)
        {
            begun.topics += topics;
            return;
        }
        self.found.push_back(Removal {
            history,
            position,
            wall_time_ms: payload.wall_time_ms,
            session,
            principal: machine.session(session).map(|session| session.principal().to_owned()),
            command,
            topics,
            first_topic: first_topic.clone(),
        });
        if self.found.len() > self.limit {
            self.found.pop_front();
            self.omitted += 1;
        }
    }
}
