//! Queue of events for one local stream.
//!
//! Events are collected in [`Waiting`] without a lock, and move to the stream's [`Inbox`] once for each turn of the
//! connection. They reach the program in *chunks*, which are cut by size. A *batch* is cut by meaning: it ends where the
//! session has no part of a command or of initial values outstanding.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::Mutex;

use super::backlog::Backlog;
use super::compaction;
use crate::deliveries::event::Event;

/// Events in one chunk; a longer one is split, though not between a topic and its initial value.
pub(super) const CHUNK_EVENTS_MAX: usize = 256;
/// Counted bytes in one chunk; a larger one is split, except for a single larger value.
pub(super) const CHUNK_BYTES_MAX: usize = 256 * 1024;
/// The capacity that an empty buffer keeps, since a client may have a thousand streams.
const SPARE_EVENTS_MAX: usize = 128;

/// How the flow control treats an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It counts in the backlog until it is read.
    Plain,
    /// It does not count, because it shares its memory with the table of topics.
    Current,
    /// A stored value outside of transactions and replays, which a newer value may replace if its topic allows that.
    Replaceable,
    /// A compaction is about to drop it.
    Replaced,
}

#[derive(Debug)]
pub(super) struct Queued {
    pub(super) event: Event,
    pub(super) begins_batch: bool,
    pub(super) role: Role,
    /// The bytes that it adds to the backlog.
    pub(super) cost: usize,
    /// When it entered the inbox, by the client's clock.
    pub(super) queued_ms: u64,
}

impl Queued {
    pub(super) fn cost_of(event: &Event) -> usize {
        size_of::<Self>() + event.bytes()
    }
}

/// Events that have not moved to the inbox yet.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    events: VecDeque<Queued>,
    /// The session's count of batch ends, as last seen.
    ends: u64,
    /// The batch of the newest event has not ended.
    is_open: bool,
    /// No batch ends until the subscription has all of its initial values.
    pub(super) awaits_current: bool,
}

impl Waiting {
    /// Ends the open batch if the session's count of batch ends has risen.
    pub(super) fn after(&mut self, ends: u64) -> &mut Self {
        if mem::replace(&mut self.ends, ends) != ends {
            self.is_open &= self.awaits_current;
        }
        self
    }

    pub(super) fn push(&mut self, event: Event, role: Role) {
        let cost = if role == Role::Current { 0 } else { Queued::cost_of(&event) };
        let begins_batch = !mem::replace(&mut self.is_open, true);
        self.events.push_back(Queued { event, begins_batch, role, cost, queued_ms: 0 });
    }

    /// Passes the events on. Returns whether the end of their batch is still to be passed on.
    pub(super) fn move_to(&mut self, inbox: &Inbox, now_ms: u64) -> bool {
        if self.events.is_empty() && self.is_open {
            return true;
        }
        let (mut bytes, mut is_compactable) = (0, false);
        for queued in &mut self.events {
            queued.queued_ms = now_ms;
            bytes += queued.cost;
            is_compactable |= compaction::concerns(queued);
        }
        inbox.change(|unread| {
            if unread.events.is_empty() {
                mem::swap(&mut unread.events, &mut self.events);
            } else {
                unread.events.append(&mut self.events);
            }
            unread.bytes += bytes;
            unread.is_open = self.is_open;
            unread.is_compactable |= is_compactable;
            inbox.backlog.add(bytes);
        });
        release_spare(&mut self.events);
        self.is_open
    }
}

fn release_spare(empty: &mut VecDeque<Queued>) {
    if empty.capacity() > SPARE_EVENTS_MAX {
        *empty = VecDeque::new();
    }
}

/// The events that the program has not read, shared by the client's task and the stream.
#[derive(Debug)]
pub(super) struct Inbox {
    unread: Mutex<Unread>,
    backlog: Arc<Backlog>,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they vary independently")]
struct Unread {
    events: VecDeque<Queued>,
    /// This stream's part of the backlog.
    bytes: usize,
    /// The batch of the newest event has not ended.
    is_open: bool,
    /// The last chunk did not end a batch, so the end needs a chunk even if no event follows.
    owes_end: bool,
    /// Events have arrived that no compaction has decided on.
    is_compactable: bool,
    is_closed: bool,
    reader: Option<Waker>,
}

impl Unread {
    fn has_chunk(&self) -> bool {
        !self.events.is_empty() || self.owes_end && !self.is_open
    }

    /// Fills an empty chunk, and returns the bytes that leave the backlog.
    fn fill(&mut self, chunk: &mut Chunk) -> usize {
        let (mut count, mut bytes) = (0, 0);
        for next in &self.events {
            let is_full = count >= CHUNK_EVENTS_MAX || bytes >= CHUNK_BYTES_MAX;
            if is_full && !matches!(next.event, Event::Value { initial: true, .. }) {
                break;
            }
            (count, bytes) = (count + 1, bytes + next.cost);
        }
        if count == self.events.len() {
            mem::swap(&mut self.events, &mut chunk.events);
        } else {
            chunk.events.extend(self.events.drain(..count));
        }
        chunk.ends_batch = self.events.front().map_or(!self.is_open, |next| next.begins_batch);
        self.owes_end = !chunk.ends_batch;
        // The events of a closed stream have left the backlog already.
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        bytes
    }
}

impl Inbox {
    pub(super) fn new(backlog: Arc<Backlog>) -> Arc<Self> {
        Arc::new(Self { unread: Mutex::default(), backlog })
    }

    /// Wakes the reader if the change gives it something to do.
    fn change(&self, change: impl FnOnce(&mut Unread)) {
        let mut unread = self.unread.lock();
        change(&mut unread);
        let has_news = unread.has_chunk() || unread.is_closed;
        let reader = unread.reader.take_if(|_| has_news);
        drop(unread);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// The stream ends after its unread events, which no longer hold other streams back.
    pub(super) fn close(&self) {
        self.change(|unread| {
            unread.is_closed = true;
            self.backlog.remove(mem::take(&mut unread.bytes));
        });
    }

    /// Whether a compaction may help, and the oldest event has waited since before this time.
    pub(super) fn is_stalled(&self, since_ms: u64) -> bool {
        let unread = self.unread.lock();
        unread.is_compactable && unread.events.front().is_some_and(|it| it.queued_ms < since_ms)
    }

    /// Drops the replaced values that were queued before this time.
    pub(super) fn compact(&self, before_ms: u64) {
        let mut unread = self.unread.lock();
        unread.is_compactable = compaction::compact(&mut unread.events, before_ms);
        if !unread.is_closed {
            let bytes = unread.events.iter().map(|queued| queued.cost).sum();
            self.backlog.add(bytes);
            self.backlog.remove(mem::replace(&mut unread.bytes, bytes));
        }
    }
}

/// The program's end of a local stream.
#[derive(Debug)]
pub(crate) struct Reader {
    inbox: Arc<Inbox>,
    pub(super) chunk: Chunk,
}

impl Reader {
    pub(super) fn new(inbox: Arc<Inbox>) -> Self {
        Self { inbox, chunk: Chunk::default() }
    }

    /// Replaces the exhausted chunk if events have arrived.
    pub(super) fn try_refill(&mut self) -> Option<()> {
        (self.refill(None) == Poll::Ready(true)).then_some(())
    }

    /// Replaces the exhausted chunk; `false` if the stream has ended.
    pub(super) fn poll_refill(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        // A program that always finds events must still let other tasks run.
        let budget = ready!(tokio::task::coop::poll_proceed(context));
        let is_filled = ready!(self.refill(Some(context.waker())));
        budget.made_progress();
        Poll::Ready(is_filled)
    }

    fn refill(&mut self, waker: Option<&Waker>) -> Poll<bool> {
        release_spare(&mut self.chunk.events);
        let mut unread = self.inbox.unread.lock();
        if unread.has_chunk() {
            self.inbox.backlog.remove(unread.fill(&mut self.chunk));
            return Poll::Ready(true);
        }
        if unread.is_closed {
            return Poll::Ready(false);
        }
        if let Some(waker) = waker {
            unread.reader = Some(waker.clone());
        }
        Poll::Pending
    }
}

/// Events that are passed to the program together.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    events: VecDeque<Queued>,
    ends_batch: bool,
}

impl Chunk {
    #[cfg(feature = "server")]
    pub(super) fn peek(&self) -> Option<&Event> {
        self.events.front().map(|next| &next.event)
    }

    /// Moves events to the `open` batch, and returns that batch if it ends in this chunk.
    pub(super) fn complete(&mut self, open: &mut Vec<Event>) -> Option<Vec<Event>> {
        while let Some(next) = self.events.front() {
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
        self.events.pop_front().map(|next| next.event)
    }
}
