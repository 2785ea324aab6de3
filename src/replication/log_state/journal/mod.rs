//! The event journal: a ring of recent events in memory, one block per applied entry.
//!
//! Blocks are shared, never copied; the ring is bounded in bytes. A reader whose position has left
//! the ring gets [`Read::Gone`] and reads older events from disk or starts over.
//!
//! A session that catches up *selects* its events with a [`Filter`], through an index that all readers share.

mod excerpt;
pub(super) mod filter;
mod indexed_blocks;
mod ring_pages;
#[cfg(test)]
pub(super) mod tests;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

pub use self::excerpt::{Excerpt, Selected};
pub use self::filter::{Filter, FilterIdentity, Patterns, SessionChanges};
pub use self::indexed_blocks::IndexedBlocks;

use self::ring_pages::RingPages;
use crate::log_state::replay::budget::ReaderBudget;
use crate::log_state::replay::outline::Outline;
use crate::log_state::state::AppliedState;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::Position;
use quorate_domain::machine::Machine;
use quorate_runtime::supervisor::offload;

/// Events of blocks that are kept in memory, in bytes.
pub const RING_BYTES_DEFAULT: usize = 64 * 1024 * 1024;
/// Bytes counted for an event besides its content: the struct and its share of allocations.
const EVENT_BYTES: usize = 128;
/// Bytes counted for a block besides its events.
const BLOCK_BYTES: usize = 96;
/// Bytes that count as written when the whole state is replaced: more than any state has.
const RESET_BYTES: u64 = 1 << 42;
/// Every entry whose index is a multiple of this is a [milestone](Journal::milestones).
pub(crate) const MILESTONE_EVERY: u64 = 64;
/// Freeing more events than this takes milliseconds.
const FREED_IN_PLACE_MAX: usize = 16_384;

/// The events of one applied entry. Entries without events have no block.
#[derive(Debug, PartialEq, Eq)]
pub struct Block {
    /// The entry's log index.
    pub entry: u64,
    /// Log time of the entry, milliseconds.
    pub log_time_ms: u64,
    /// Bytes counted for the block in the ring's bound.
    pub bytes: usize,
    /// In position order; never empty.
    pub events: Vec<Event>,
}

impl Block {
    /// The block of one entry; `None` when it had no events.
    #[must_use]
    pub fn of(entry: u64, log_time_ms: u64, mut events: Vec<Event>) -> Option<Arc<Self>> {
        if events.is_empty() {
            return None;
        }
        // Allocated for one event per command: an entry whose commands changed little leaves much
        // unused.
        if events.len() < events.capacity() / 2 {
            events.shrink_to_fit();
        }
        let content: usize = events.iter().map(|event| content_bytes(&event.effect)).sum();
        let bytes = BLOCK_BYTES + events.capacity() * EVENT_BYTES + content;
        Some(Arc::new(Self { entry, log_time_ms, bytes, events }))
    }

    /// Reads a little of each event before the block is dropped: its memory has left the
    /// processor's caches long ago, and many such reads wait in parallel, but drops wait one after
    /// the other.
    fn prefetch(&self) {
        let seen = self.events.iter().map(|event| match &event.effect {
            Effect::Value { topic, value, .. } => {
                topic.id.0
                    ^ value.as_ref().and_then(|value| value.first()).map_or(0, |at| u64::from(*at))
            }
            _ => 0,
        });
        std::hint::black_box(seen.fold(0, std::ops::BitXor::bitxor));
    }

    /// The events after `position`; all of them when the block starts after it.
    #[must_use]
    pub fn after(&self, position: Position) -> &[Event] {
        let skip = self.events.partition_point(|event| event.position <= position);
        self.events.get(skip..).unwrap_or_default()
    }
}

/// Memory that only the event keeps alive, once the state has changed.
fn content_bytes(effect: &Effect) -> usize {
    match effect {
        Effect::Value { value, headers, dealt, .. } => {
            let dealt = dealt.as_ref().map_or(0, |dealt| size_of_val(&dealt[..]));
            value.as_ref().map_or(0, bytes::Bytes::len) + headers.as_bytes().len() + dealt
        }
        Effect::TopicAdded(topic) | Effect::TopicRemoved(topic) => topic.bytes(),
        Effect::SelectionsChanged { change, .. } => change.bytes(),
        Effect::Session(changed) => changed.bytes(),
        Effect::LockPassed { name, .. } => name.len(),
        Effect::Configuration => 0,
        Effect::BranchMappings { kept, .. } => *kept,
    }
}

/// Result of reading the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Read {
    /// Blocks in order, the first of which may begin before the position asked for: see
    /// [`Block::after`].
    Blocks(Vec<Arc<Block>>),
    /// Nothing after the position has been applied yet; wait on [`Journal::applied`].
    CaughtUp,
    /// Events after the position have left the ring.
    Gone {
        /// Every event after the end of this entry is still in the ring.
        oldest: u64,
    },
}

/// A shared handle to the ring.
#[derive(Debug, Clone)]
pub struct Journal {
    ring: Arc<Mutex<Ring>>,
    applied: Arc<watch::Sender<u64>>,
    milestones: Arc<watch::Sender<u64>>,
    quarter_filled: Arc<Notify>,
    bytes_max: usize,
    /// The part of `bytes_max` that the node can spare at present.
    capacity: Arc<AtomicUsize>,
    written: Arc<AtomicU64>,
    outline: Outline,
    /// The state whose events these are, from the opening of the outline on.
    state: Arc<OnceLock<AppliedState>>,
}

#[derive(Debug)]
struct Ring {
    blocks: VecDeque<Arc<Block>>,
    bytes: usize,
    /// Events of this entry and of all below it are not in the ring.
    gone: u64,
    applied: u64,
    resets: u64,
    pages: RingPages,
}

impl Ring {
    fn after(entry: u64, resets: u64) -> Self {
        let pages = RingPages::default();
        Self { blocks: VecDeque::new(), bytes: 0, gone: entry, applied: entry, resets, pages }
    }

    /// The place of the first block with an event after `position`. An error has the newest entry whose events are gone.
    fn place_after(&self, position: Position) -> Result<usize, u64> {
        // Entry 0 initializes the log and never has events: nothing can be missing below entry 1.
        if self.gone > 0 && position < Position::end_of_entry(self.gone) {
            return Err(self.gone);
        }
        Ok(self.blocks.partition_point(|block| {
            block.events.last().is_none_or(|event| event.position <= position)
        }))
    }
}

impl Journal {
    /// An empty ring of a node whose state has applied entry `applied`.
    #[must_use]
    pub fn new(applied: u64, bytes_max: usize) -> Self {
        Self {
            ring: Arc::new(Mutex::new(Ring::after(applied, 0))),
            applied: Arc::new(watch::Sender::new(applied)),
            milestones: Arc::new(watch::Sender::new(applied)),
            quarter_filled: Arc::default(),
            bytes_max,
            capacity: Arc::new(bytes_max.into()),
            written: Arc::default(),
            outline: Outline::default(),
            state: Arc::default(),
        }
    }

    /// Puts all that is needed to read past events under this budget. Before, there is no limit.
    pub fn limit_readers(&self, budget: &ReaderBudget) {
        self.outline.set_budget(budget);
    }

    /// The present bound of the ring in bytes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.capacity.load(Ordering::Relaxed)
    }

    /// The present bound, if it is lower than the configured one.
    #[must_use]
    pub fn reduced_capacity(&self) -> Option<usize> {
        Some(self.capacity()).filter(|bytes| *bytes < self.bytes_max)
    }

    /// Lowers the bound of the ring from the next entry on, or raises it again up to the configured one.
    pub fn set_capacity(&self, bytes: usize) {
        self.capacity.store(bytes.min(self.bytes_max), Ordering::Relaxed);
    }

    /// Drops the outline, so that readers have to apply the log again. Tests compare the two ways.
    #[doc(hidden)]
    pub fn forget_outline(&self) {
        self.outline.clear();
    }

    /// Bytes counted for all events since the start. It shows how much of a former state may have been replaced.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// The outline, to record the entries that are applied to `state`.
    pub(super) fn outline_of(&self, state: &AppliedState) -> &Outline {
        self.state.get_or_init(|| state.clone());
        &self.outline
    }

    /// The outline, to be read and maintained.
    pub(crate) fn outline(&self) -> &Outline {
        &self.outline
    }

    /// The newest state; `None` before the outline has been opened.
    pub(super) fn view(&self) -> Option<Machine> {
        self.state.get().map(AppliedState::view)
    }

    /// Bytes counted for the events in the ring.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Up to `max_blocks` blocks with events after `position`.
    #[must_use]
    pub fn after(&self, position: Position, max_blocks: usize) -> Read {
        let ring = self.lock();
        let first = match ring.place_after(position) {
            Ok(first) => first,
            Err(oldest) => return Read::Gone { oldest },
        };
        let blocks: Vec<_> = ring.blocks.range(first..).take(max_blocks).cloned().collect();
        if blocks.is_empty() { Read::CaughtUp } else { Read::Blocks(blocks) }
    }

    /// The shared page that begins with or before the first event after `position`; `None` if there is no such event yet. An
    /// error has the newest entry whose events have left the ring.
    pub(super) fn page_after(
        &self,
        position: Position,
        budget: &ReaderBudget,
    ) -> Result<Option<Arc<IndexedBlocks>>, u64> {
        let mut ring = self.lock();
        let place = ring.place_after(position)?;
        let Ring { blocks, pages, .. } = &mut *ring;
        Ok(pages.page(blocks, place, budget))
    }

    /// Frees the indexes that no reader has used since the last call.
    pub(super) fn free_unused_indexes(&self) {
        let unused = self.lock().pages.take_unused();
        drop(unused);
    }

    /// The newest entry whose events can be read, with or without events. Changes after the events
    /// are available.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// As [`applied`](Self::applied), for readers that need not be woken for each update. It changes for an entry with any
    /// event other than a value, after a reset, at every 64th entry, and for each quarter of the ring that is filled.
    #[must_use]
    pub fn milestones(&self) -> watch::Receiver<u64> {
        self.milestones.subscribe()
    }

    /// The newest entry whose events can be read.
    #[must_use]
    pub fn applied_now(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Appends the events of an entry and wakes the readers. Entries come in log order.
    pub(crate) fn push(&self, entry: u64, block: Option<Arc<Block>>) {
        let fills_quarter = block.as_ref().is_some_and(|block| self.fills_quarter(block));
        let mut events = block.iter().flat_map(|block| &block.events);
        let is_milestone = entry.is_multiple_of(MILESTONE_EVERY)
            || fills_quarter
            || events.any(|event| !matches!(event.effect, Effect::Value { .. }));
        let mut gone = Vec::new();
        let mut gone_pages = {
            let mut ring = self.lock();
            ring.applied = ring.applied.max(entry);
            if let Some(block) = block {
                self.written.fetch_add(block.bytes as u64, Ordering::Relaxed);
                ring.bytes += block.bytes;
                ring.pages.push(&block);
                ring.blocks.push_back(block);
            }
            // The newest block stays even if it alone exceeds the bound: its readers are waiting.
            while ring.bytes > self.capacity() && ring.blocks.len() > 1 {
                if let Some(old) = ring.blocks.pop_front() {
                    ring.bytes -= old.bytes;
                    ring.gone = old.entry;
                    gone.push(old);
                }
            }
            ring.pages.pop(gone.len())
        };
        self.applied.send_replace(entry);
        if is_milestone {
            self.milestones.send_replace(entry);
        }
        if fills_quarter {
            self.quarter_filled.notify_one();
        }
        if gone.iter().map(|block| block.events.len()).sum::<usize>() > FREED_IN_PLACE_MAX {
            offload(|| {
                gone.clear();
                gone_pages.clear();
            });
        }
        // Readers do not wait for this.
        for block in gone {
            block.prefetch();
        }
    }

    /// Whether the next block completes a quarter of the ring.
    fn fills_quarter(&self, block: &Block) -> bool {
        let (written, quarter) = (self.written(), (self.capacity() as u64 / 4).max(1));
        written % quarter + block.bytes as u64 >= quarter
    }

    /// Waits until another quarter of the ring has been filled. Only one task may wait here.
    pub(super) async fn quarter_filled(&self) {
        self.quarter_filled.notified().await;
    }

    /// Drops the events of `entry` and of all entries below it, as if the ring had no room for them.
    pub(super) fn release_upto(&self, entry: u64) {
        let mut ring = self.lock();
        let count = ring.blocks.partition_point(|block| block.entry <= entry);
        let gone: Vec<_> = ring.blocks.drain(..count).collect();
        ring.blocks.shrink_to_fit();
        let _gone_pages = ring.pages.pop(count);
        ring.bytes -= gone.iter().map(|block| block.bytes).sum::<usize>();
        ring.gone = gone.last().map_or(ring.gone, |block| block.entry);
        // Readers do not wait while the blocks are freed.
        drop(ring);
    }

    /// Drops everything: the state was replaced by a snapshot at `entry`, so there are no events
    /// between what readers have seen and what follows.
    pub(crate) fn reset(&self, entry: u64) {
        self.written.fetch_add(RESET_BYTES, Ordering::Relaxed);
        // The blocks are freed without the lock.
        let _former = {
            let mut ring = self.lock();
            let empty = Ring::after(entry, ring.resets + 1);
            std::mem::replace(&mut *ring, empty)
        };
        self.applied.send_replace(entry);
        self.milestones.send_replace(entry);
    }

    /// How often that has happened. The events before may have been those of a wrong state.
    pub fn resets(&self) -> u64 {
        self.lock().resets
    }

    fn lock(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock()
    }
}
