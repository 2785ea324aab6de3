//! Follows the acknowledgements that the position of the receipts cannot express: those after an unacknowledged message, and
//! those of retained messages. Pure.
//!
//! Only the unacknowledged messages before the newest acknowledged one are listed. So a client that acknowledges its events in
//! order adds nothing to its receipts.

use super::Bound;
use quorate_domain::id::{Index, Position};
use quorate_domain::session::messaging::progress::{OPEN_MESSAGES_MAX, Progress, RetainedMessage};
use quorate_domain::topic::path::TopicPath;

#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// That of earlier connections. Its cursor is up to date, and it lacks the retained messages that were sent again.
    earlier: Progress,
    /// The newest event with a message that this connection's client has acknowledged.
    acknowledged: Position,
}

impl Tracker {
    pub(super) fn new(recorded: Option<&Progress>) -> Self {
        Self { earlier: recorded.cloned().unwrap_or_default(), acknowledged: Position::START }
    }

    /// What was finished before the events and retained messages that this connection has not met.
    pub(super) fn earlier(&self) -> &Progress {
        &self.earlier
    }

    /// The path up to which a subscription has no retained message left.
    pub(super) fn finished_path(&self, renewed: Index) -> Option<&TopicPath> {
        let cursor = self.earlier.cursor.as_ref().filter(|it| it.renewed == renewed)?;
        self.earlier.open_retained.iter().all(|it| it.renewed != renewed).then_some(&cursor.path)
    }

    /// A retained message is in flight.
    pub(super) fn sent(&mut self, message: &RetainedMessage) {
        self.earlier.open_retained.retain(|key| *key != message.key());
    }

    pub(super) fn acknowledged(&mut self, bound: Bound) {
        match bound {
            Bound::Event { at, .. } => self.acknowledged = self.acknowledged.max(at),
            Bound::Retained(message) => {
                self.earlier.cursor = self.earlier.cursor.take().max(Some(message));
            }
            Bound::None | Bound::Remainder(_) => {}
        }
    }

    /// The progress through the events. All up to `handled` have been sent or dropped.
    pub(super) fn of_events(&self, in_flight: &[&Bound], handled: Position) -> Progress {
        let finished = self.earlier.finished.max(self.acknowledged.min(handled));
        let sent = in_flight.iter().filter_map(|bound| match bound {
            Bound::Event { at, .. } if *at <= finished => Some(*at),
            _ => None,
        });
        let unmet = self.earlier.open.iter().copied().filter(|at| *at > handled);
        let mut open: Vec<_> = sent.chain(unmet).collect();
        open.sort_unstable();
        open.dedup();
        Progress { finished, open, ..Progress::default() }
    }

    /// Adds the progress through the retained messages. Subscriptions up to `complete` have acknowledged all of them, and those
    /// up to `walked` have been sent all.
    pub(super) fn add_retained(
        &self,
        progress: &mut Progress,
        in_flight: &[&Bound],
        complete: Index,
        walked: Index,
    ) {
        let Some(cursor) = self.earlier.cursor.as_ref().filter(|it| it.renewed > complete) else {
            return;
        };
        let sent = in_flight.iter().filter_map(|bound| match bound {
            Bound::Retained(message) if message <= cursor => Some(message.key()),
            _ => None,
        });
        let unmet = self.earlier.open_retained.iter().copied().filter(|it| it.renewed > walked);
        // There are more only if the walk has passed the unmet ones, whose topics are gone.
        progress.open_retained = sent.chain(unmet).take(OPEN_MESSAGES_MAX).collect();
        progress.cursor = Some(cursor.clone());
    }
}
