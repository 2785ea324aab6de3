//! The surroundings of a command while it is applied: its index, sender and time, and its events.

use super::effect::{Effect, Event};
use super::id::{Index, Origin, Position};
use super::legacy::Rules;
use super::node::capacity::StateLimit;
use super::outcome::{Outcome, Rejection};
use super::work::Work;

/// The result of a command.
pub(super) type Decision = Result<Outcome, Rejection>;

/// The command's index and sender, the time, and the rules that apply to it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Context {
    /// The command's index in the log.
    pub(super) index: Index,
    pub(super) origin: Origin,
    /// Log time of its entry.
    pub(super) log_time_ms: u64,
    /// The leader's wall clock then, in milliseconds since 1970.
    pub(super) wall_time_ms: u64,
    /// The rules of the cluster's feature level before the command.
    pub(super) rules: &'static Rules,
    /// The limit of the state before the command's entry; none before a voter has reported its capacity.
    pub(super) state_limit: Option<StateLimit>,
    pub(super) work: Work,
    /// Whether a value that fits the type of its topic is converted. A local log takes this rule from the cluster.
    pub(super) converts: bool,
}

impl Context {
    /// The work that the command may do.
    pub(super) fn work(&self) -> Work {
        self.work
    }
}

/// The events of one command, appended to those of its entry.
#[derive(Debug)]
pub(super) struct Effects<'a> {
    events: &'a mut Vec<Event>,
    /// How many events other commands of the entry have.
    before: usize,
    pub(super) index: Index,
    /// The cluster's, before the command.
    pub(super) rules: &'static Rules,
    ordinal: u32,
}

impl<'a> Effects<'a> {
    /// None yet.
    pub(super) fn new(events: &'a mut Vec<Event>, context: &Context) -> Self {
        let &Context { index, rules, .. } = context;
        Self { before: events.len(), events, index, rules, ordinal: 0 }
    }

    /// Appends an event.
    pub(super) fn push(&mut self, effect: Effect) {
        let position = Position { index: self.index, ordinal: self.ordinal };
        self.events.push(Event { position, last: false, effect });
        self.ordinal += 1;
    }

    /// The command's events so far.
    pub(super) fn own(&self) -> &[Event] {
        self.events.get(self.before..).unwrap_or_default()
    }

    /// The same, to complete them.
    pub(super) fn own_mut(&mut self) -> &mut [Event] {
        self.events.get_mut(self.before..).unwrap_or_default()
    }

    /// Takes back the events of a command that is rejected after all.
    pub(super) fn discard(&mut self) {
        self.events.truncate(self.before);
        self.ordinal = 0;
    }

    /// The command has no more.
    pub(super) fn finish(self) {
        if self.ordinal > 0
            && let Some(event) = self.events.last_mut()
        {
            event.last = true;
        }
    }
}
