//! The events that a filter has selected from a part of the journal.

use std::sync::Arc;

use super::{Block, content_bytes};
use quorate_domain::effect::Event;
use quorate_domain::id::Position;

/// The work for one excerpt, counted in events and topics that were examined. It bounds the time for which a reader keeps
/// its thread.
const EXAMINED_MAX: usize = 1_024;
/// The bytes of an excerpt's events, except for the last one. A reader writes less than this before it selects again.
const BYTES_MAX: usize = 96 * 1024;
/// Bytes that count for an event besides its content.
const EVENT_BYTES: usize = 32;

/// Result of selecting from the journal.
#[derive(Debug)]
pub enum Selected {
    /// The excerpt ends after the position that was asked for, but may have no events.
    Events(Excerpt),
    /// As [`Read::CaughtUp`](super::Read::CaughtUp).
    CaughtUp,
    /// As [`Read::Gone`](super::Read::Gone).
    Gone {
        /// Every event after the end of this entry is still in the ring.
        oldest: u64,
    },
}

/// All events that a filter wants between two positions, in order. It may also have changes of other sessions.
#[derive(Debug)]
pub struct Excerpt {
    /// Each event as its block and its number there.
    events: Vec<(Arc<Block>, usize)>,
    until: Position,
    bytes: usize,
    examined: usize,
}

impl Excerpt {
    /// An empty excerpt that begins after a position.
    #[must_use]
    pub fn after(position: Position) -> Self {
        Self { events: Vec::new(), until: position, bytes: 0, examined: 0 }
    }

    /// The selected events.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.events_in_blocks().map(|(event, _)| event)
    }

    /// The selected events, each with the block that also has the other events of its command.
    pub fn events_in_blocks(&self) -> impl Iterator<Item = (&Event, &Block)> {
        self.events
            .iter()
            .filter_map(|(block, number)| Some((block.events.get(*number)?, &**block)))
    }

    /// The position up to which the excerpt has every wanted event.
    #[must_use]
    pub fn until(&self) -> Position {
        self.until
    }

    /// How many events and topics were examined for it.
    #[must_use]
    pub fn examined(&self) -> usize {
        self.examined
    }

    pub(in crate::log_state) fn is_full(&self) -> bool {
        self.examined >= EXAMINED_MAX || self.bytes >= BYTES_MAX
    }

    pub(in crate::log_state) fn count_examined(&mut self, count: usize) {
        self.examined += count;
    }

    /// No further event up to this position is wanted.
    pub(in crate::log_state) fn pass(&mut self, position: Position) {
        self.until = self.until.max(position);
    }

    pub(super) fn push(&mut self, block: &Arc<Block>, number: usize) {
        let Some(event) = block.events.get(number) else { return };
        self.bytes += EVENT_BYTES + content_bytes(&event.effect);
        self.examined += 1;
        self.pass(event.position);
        self.events.push((Arc::clone(block), number));
    }
}
