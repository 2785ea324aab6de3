//! What the log did to one topic or session: its entries are applied again, without changing a file.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_storage::{Disk, RecordKind};

use crate::log_state::replay::offline::{OfflineError, OfflineReplica};
use quorate_domain::command::Command;
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::target::{Access, Target};
use quorate_domain::effect::{ChangedSession, Effect, Event, SessionChange};
use quorate_domain::id::{Index, SessionId, TopicId};
use quorate_domain::machine::Machine;
use quorate_domain::outcome::Outcome;
use quorate_domain::topic::path::TopicPath;

/// Bytes of log that are read at once.
const PAGE_BYTES: usize = 1 << 20;

/// What is explained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// Every topic that has been at this path.
    Topic(TopicPath),
    /// A session: its commands, and what others did to it.
    Session(SessionId),
}

/// A command that concerned the subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explained {
    /// The command.
    pub index: Index,
    /// The leader's wall clock at that time, milliseconds since 1970.
    pub wall_time_ms: u64,
    /// The session that sent it; [`SessionId::CLUSTER`] for commands of the cluster.
    pub session: SessionId,
    /// What the command asked for, for people.
    pub command: String,
    /// What it did, for people.
    pub outcome: String,
}

/// Applies the log of a node's folder, and passes each command that concerned the subject to `each`,
/// until that returns false. Returns the first entry that was applied: what happened before is in no
/// snapshot and no log. The newest entries of a cluster's node may not be committed.
///
/// # Errors
/// [`OfflineError`].
pub fn explain(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    subject: &Subject,
    mut each: impl FnMut(Explained) -> bool,
) -> Result<u64, OfflineError> {
    let log_state = OfflineReplica::open(disk, dir)?;
    let (log, (first, machine)) = (&log_state.log, log_state.beginning()?);
    let mut explainer = Explainer::new(machine, subject);
    let mut next = first;
    while next < log.next_index() {
        for record in log.read(next..log.next_index(), PAGE_BYTES)? {
            next = record.index + 1;
            if record.kind != RecordKind::Commands {
                explainer.machine.pass(record.index);
                continue;
            }
            let payload = Payload::decode(record.payload);
            let payload = payload.map_err(|error| OfflineError::Replay(io::Error::other(error)))?;
            if !explainer.apply(record.index, &payload, &mut each) {
                return Ok(first);
            }
        }
    }
    Ok(first)
}

struct Explainer<'a> {
    machine: Machine,
    subject: &'a Subject,
    /// Every topic that has been at the path.
    topics: BTreeSet<TopicId>,
}

impl<'a> Explainer<'a> {
    fn new(machine: Machine, subject: &'a Subject) -> Self {
        let mut topics = BTreeSet::new();
        if let Subject::Topic(path) = subject {
            topics.extend(machine.topic_at(path).map(|topic| topic.info().id));
        }
        Self { machine, subject, topics }
    }

    /// Applies an entry; false when `each` has enough.
    fn apply(
        &mut self,
        entry: u64,
        payload: &Payload,
        each: &mut dyn FnMut(Explained) -> bool,
    ) -> bool {
        let applied = self.machine.apply(entry, payload);
        let mut events = &applied.events[..];
        let answers = applied.outcomes.iter();
        for ((number, proposal), answer) in (0..=u16::MAX).zip(&payload.proposals).zip(answers) {
            let index = Index::new(entry, number);
            let count = events.iter().take_while(|event| event.position.index == index).count();
            let (own, rest) = events.split_at(count);
            events = rest;
            let command = Command::decode(proposal.command.clone()).ok();
            let concerns = own.iter().any(|event| self.is_event_of_subject(event))
                || self.is_command_of_subject(proposal, command.as_ref());
            if !concerns {
                continue;
            }
            let command = command
                .map_or_else(|| "unknown".to_owned(), |it| it.describe(self.machine.topics()));
            let effects: Vec<String> =
                own.iter().filter(|event| self.is_event_of_subject(event)).map(effect).collect();
            let outcome = match (&answer.outcome, &effects[..]) {
                _ if answer.index != index => format!("repetition of {}", answer.index),
                (Outcome::Rejected(reason), _) => format!("refused: {reason}"),
                (Outcome::StepRejected { step, reason }, _) => {
                    format!("refused at step {step}: {reason}")
                }
                (Outcome::Unchanged, _) => "unchanged".to_owned(),
                (_, []) => "done".to_owned(),
                (_, effects) => effects.join(", "),
            };
            let (wall_time_ms, session) = (payload.wall_time_ms, proposal.origin.session);
            if !each(Explained { index, wall_time_ms, session, command, outcome }) {
                return false;
            }
        }
        true
    }

    fn is_event_of_subject(&mut self, event: &Event) -> bool {
        match (self.subject, &event.effect) {
            (
                Subject::Topic(path),
                Effect::TopicAdded(topic)
                | Effect::TopicRemoved(topic)
                | Effect::Value { topic, .. },
            ) => {
                let is_it = topic.path == *path;
                if is_it {
                    self.topics.insert(topic.id);
                }
                is_it
            }
            (Subject::Session(id), Effect::SelectionsChanged { session, .. }) => session == id,
            (Subject::Session(id), Effect::Session(changed)) => changed.session == *id,
            (Subject::Session(id), Effect::LockPassed { session, .. }) => session == id,
            _ => false,
        }
    }

    fn is_command_of_subject(&self, proposal: &Proposal, command: Option<&Command>) -> bool {
        let own = match self.subject {
            Subject::Session(id) => return proposal.origin.session == *id,
            Subject::Topic(path) => path,
        };
        match command.map_or(Target::Nothing, Command::target) {
            Target::Id(topic, _) => self.topics.contains(&topic),
            // These concern the topic only if an event of theirs does.
            Target::Path(_, Access::LeaveWill)
            | Target::Selector(_)
            | Target::Copies(_)
            | Target::Nothing => false,
            Target::Path(path, _) => path == own,
            Target::Steps(steps) => steps.iter().any(|step| step.path == *own),
        }
    }
}

fn effect(event: &Event) -> String {
    match &event.effect {
        Effect::TopicAdded(topic) => {
            format!("added as {} {}", topic.specification.topic_type().name(), topic.id)
        }
        Effect::TopicRemoved(_) => "removed".to_owned(),
        Effect::Value { value, transient, .. } => {
            let value = value.as_ref().map_or_else(
                || "null value".to_owned(),
                |value| format!("value of {} bytes", value.len()),
            );
            if *transient { format!("transient {value}") } else { value }
        }
        Effect::SelectionsChanged { .. } => "selections changed".to_owned(),
        Effect::Session(changed) => {
            let ChangedSession { host, epoch, change, .. } = &**changed;
            match change {
                SessionChange::Opened => format!("opened on node {host}, epoch {epoch}"),
                SessionChange::Moved { .. } => format!("moved to node {host}, epoch {epoch}"),
                SessionChange::Detached => "detached".to_owned(),
                SessionChange::Changed { .. } => "roles or properties changed".to_owned(),
                SessionChange::Closed(reason) => format!("closed: {reason:?}"),
            }
        }
        Effect::LockPassed { name, .. } => format!("holds the lock {name}"),
        Effect::Configuration => "configuration changed".to_owned(),
        Effect::BranchMappings { .. } => "branch mappings changed".to_owned(),
    }
}
