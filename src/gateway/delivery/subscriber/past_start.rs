//! Where a replay begins if the position that its client names is inside a command.
//!
//! `78.3` names both a command and its first event. A client that received the event needs the rest of the command, and a
//! client that knows only the command must not receive a part of it. Beginning with the whole command serves both. That
//! happens only if the session selects a later event of the command, so a client that has all of it receives nothing twice.

use std::time::Duration;

use crate::delivery::interest::Interest;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, Position};
use quorate_domain::limits::TRANSACTION_STEPS_MAX;
use quorate_domain::topic::info::TopicInfo;
use quorate_replication::log_state::{JournalReader, Read};

/// The events that a session remembers until its first selection. Each step of a transaction can add a topic and set it.
const LATER_EVENTS_MAX: usize = 2 * TRANSACTION_STEPS_MAX;
/// How long the command is searched for in the log. Clients wait only a few seconds for a welcome.
const READ_PATIENCE: Duration = Duration::from_secs(2);

/// The position that a client has named, and the events of the same command that follow it.
#[derive(Debug, Clone)]
pub(crate) struct PastStart {
    named: Position,
    /// `None` if they are too many or were not read in time. The command is then repeated, which leaves no gap.
    later: Option<Vec<LaterEvent>>,
}

#[derive(Debug, Clone)]
struct LaterEvent {
    topic: TopicInfo,
    /// Listeners are not notified of values.
    is_value: bool,
}

impl PastStart {
    /// For a client that has the events up to `named`, and continues right after them.
    pub(crate) fn exactly(named: Position) -> Self {
        Self { named, later: Some(Vec::new()) }
    }

    /// For a client that must receive the command of `named` whole or not at all.
    pub(crate) async fn between_commands(named: Position, mut journal: JournalReader) -> Self {
        if named == Position::end_of_command(named.index) {
            return Self::exactly(named);
        }
        let later = match tokio::time::timeout(READ_PATIENCE, journal.after(named, 1)).await {
            Ok(Read::Blocks(blocks)) => {
                let events = blocks.iter().flat_map(|block| block.after(named));
                let of_command = events.take_while(|event| event.position.index == named.index);
                let later: Vec<_> =
                    of_command.filter_map(LaterEvent::of).take(LATER_EVENTS_MAX + 1).collect();
                (later.len() <= LATER_EVENTS_MAX).then_some(later)
            }
            Ok(Read::CaughtUp) => Some(Vec::new()),
            Ok(Read::Gone { .. }) | Err(_) => None,
        };
        Self { named, later }
    }

    /// The position after which the events of a session with this interest begin.
    pub(crate) fn position(&self, interest: &Interest) -> Position {
        let is_wanted = |event: &LaterEvent| event.is_wanted_by(interest);
        if self.later.as_ref().is_none_or(|later| later.iter().any(is_wanted)) {
            Position::end_of_command(Index(self.named.index.0.saturating_sub(1)))
        } else {
            self.named
        }
    }
}

impl LaterEvent {
    fn of(event: &Event) -> Option<Self> {
        let is_value = matches!(event.effect, Effect::Value { .. });
        Some(Self { topic: event.effect.topic()?.clone(), is_value })
    }

    fn is_wanted_by(&self, interest: &Interest) -> bool {
        let path = &self.topic.path;
        interest.wants(&self.topic)
            || !self.is_value
                && interest.may_read(path)
                && interest.listeners().iter().any(|listener| listener.selections.matches(path))
    }
}
