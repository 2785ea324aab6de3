//! Queue of events for one local stream.
//!
//! Events reach the program in *chunks*, which are cut by size. A *batch* is cut by meaning: it ends where the session
//! has no part of a command or of initial values outstanding.

use std::collections::VecDeque;
use std::mem;

use crate::deliveries::event::Event;

/// Events in one chunk; a longer one is split, though not between a topic and its initial value.
pub(super) const CHUNK_EVENTS_MAX: usize = 256;
/// Bytes of values in one chunk; a larger one is split, except for a single larger value.
pub(super) const CHUNK_BYTES_MAX: usize = 256 * 1024;
/// Limit of events queued for a full local stream; at the limit the client stops reading from the node.
pub(super) const WAITING_EVENTS_MAX: usize = 4_096;
/// The same limit in bytes of values.
pub(super) const WAITING_BYTES_MAX: usize = 1024 * 1024;

/// Events that a local stream has no room for yet.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    events: VecDeque<Queued>,
    bytes: usize,
    /// The session's count of batch ends, as last seen.
    ends: u64,
    /// The batch of the newest event has not ended.
    is_open: bool,
    /// The last chunk did not end a batch, so the end needs a chunk even if no event follows.
    owes_end: bool,
    /// No batch ends until the subscription has all of its initial values.
    pub(super) awaits_current: bool,
}

#[derive(Debug)]
struct Queued {
    event: Event,
    begins_batch: bool,
}

impl Waiting {
    /// Ends the open batch if the session's count of batch ends has risen.
    pub(super) fn after(&mut self, ends: u64) -> &mut Self {
        if mem::replace(&mut self.ends, ends) != ends {
            self.is_open &= self.awaits_current;
        }
        self
    }

    pub(super) fn push(&mut self, event: Event) {
        self.bytes += event.bytes();
        let begins_batch = !mem::replace(&mut self.is_open, true);
        self.events.push_back(Queued { event, begins_batch });
    }

    pub(super) fn is_full(&self) -> bool {
        self.events.len() >= WAITING_EVENTS_MAX || self.bytes >= WAITING_BYTES_MAX
    }

    pub(super) fn has_chunk(&self) -> bool {
        !self.events.is_empty() || self.owes_end && !self.is_open
    }

    pub(super) fn take_chunk(&mut self) -> Chunk {
        let mut events = Vec::with_capacity(self.events.len().min(CHUNK_EVENTS_MAX));
        let mut bytes = 0;
        let is_initial = |next: &Queued| matches!(next.event, Event::Value { initial: true, .. });
        while events.len() < CHUNK_EVENTS_MAX && bytes < CHUNK_BYTES_MAX
            || self.events.front().is_some_and(is_initial)
        {
            let Some(queued) = self.events.pop_front() else { break };
            bytes += queued.event.bytes();
            events.push(queued);
        }
        self.bytes = self.bytes.saturating_sub(bytes);
        let ends_batch = self.events.front().map_or(!self.is_open, |next| next.begins_batch);
        self.owes_end = !ends_batch;
        Chunk { events: events.into_iter(), ends_batch }
    }
}

/// Events that are passed to the program together.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    events: std::vec::IntoIter<Queued>,
    ends_batch: bool,
}

impl Chunk {
    #[cfg(feature = "server")]
    pub(super) fn peek(&self) -> Option<&Event> {
        self.events.as_slice().first().map(|next| &next.event)
    }

    /// Moves events to the `open` batch, and returns that batch if it ends in this chunk.
    pub(super) fn complete(&mut self, open: &mut Vec<Event>) -> Option<Vec<Event>> {
        while let Some(next) = self.events.as_slice().first() {
            if next.begins_batch && !open.is_empty() {
                return Some(mem::take(open));
            }
            open.extend(self.next());
        }
        (self.ends_batch && !open.is_empty()).then(|| mem::take(open))
    }
}

impl Iterator for Chunk {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.events.next().map(|next| next.event)
    }
}
