//! The handle of the index: offers, status and reads.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::indexed_segment::IndexedSegment;
use super::ineffective::{Blocks, Ineffective};
use super::location::IndexDamage;
use super::postings::{begins_below, leaf_key, read_leaf};
use super::store::{Store, StoreError, Tree};

/// A handle of the index; clones are the same index.
#[derive(Debug, Clone)]
pub struct Index {
    pub(super) shared: Arc<Shared>,
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    offers: Mutex<Offers>,
    changed: Condvar,
    view: RwLock<View>,
}

/// What apply offers, and signals to the worker.
#[derive(Debug, Default)]
pub(super) struct Offers {
    /// Of entries in segments that are not indexed yet.
    pub(super) blocks: Blocks,
    /// One past the highest offered entry.
    pub(super) end: u64,
    /// Offers that did not fit since the start.
    pub(super) dropped: u64,
    wake: bool,
    pub(super) closed: bool,
}

/// The readers' view; only the worker changes it.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) store: Option<Store>,
    pub(super) state: IndexState,
    pub(super) segments: BTreeMap<u64, IndexedSegment>,
    /// Entries below this one can be replayed no more; 0 if all can.
    pub(super) known_from: u64,
    /// Damage that a reader found; the worker then rebuilds the index.
    pub(super) found: Option<IndexDamage>,
}

/// State of the index.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum IndexState {
    /// It is not open yet. Reads are refused.
    #[default]
    Opening,
    /// It answers reads. Segments may still be missing.
    Serving,
    /// The disk refuses; the worker retries. Reads are refused.
    Refused {
        /// The disk's error.
        kind: io::ErrorKind,
    },
    /// It failed too often since the start, and is disabled. Reads are refused.
    Off,
}

/// Status of the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexStatus {
    /// Its state.
    pub state: IndexState,
    /// Number of indexed segments.
    pub segments: usize,
    /// Bytes of offers in memory.
    pub offered_bytes: usize,
    /// Offers that did not fit into memory since the start. They are replayed.
    pub dropped: u64,
}

/// The first entry from which on the index knows every command, up to the newest offered one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Completeness {
    /// Now.
    pub now: u64,
    /// When it has caught up with the log.
    pub at_best: u64,
}

/// Why the index does not answer a read.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// It is not serving now.
    #[error("the index is not available: {state:?}")]
    Unavailable {
        /// Its state.
        state: IndexState,
    },
    /// The segment is not, or no longer, indexed.
    #[error("segment {segment} is not indexed")]
    UnknownSegment {
        /// Its id.
        segment: u64,
    },
    /// The disk refused.
    #[error("the index cannot be read")]
    Disk(#[source] io::Error),
}

/// Why a read of the store failed.
enum Failure {
    Store(StoreError),
    Damage(&'static str),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl Index {
    /// Quarantines and rebuilds the index, because what it was offered proved wrong.
    pub fn invalidate(&self, what: &'static str) {
        self.shared.offers().blocks = Blocks::default();
        self.shared.view_mut().found = Some(IndexDamage::Incomplete { what });
        self.wake();
    }

    /// Offers an applied entry: `bitmap` has a bit for each command that had no effect, see
    /// [`Ineffective`]. Every applied entry must be offered, in order, even one without such
    /// commands. Never blocks.
    pub fn offer(&self, entry: u64, bitmap: &[u8]) {
        debug_assert!(bitmap.len() <= super::BITMAP_BYTES_MAX, "an entry has 65,536 commands");
        let mut offers = self.shared.offers();
        offers.end = offers.end.max(entry.saturating_add(1));
        if !offers.blocks.push(entry, bitmap) {
            offers.dropped += 1;
        }
    }

    /// Wakes the worker: a segment was sealed, or the log was purged.
    pub fn wake(&self) {
        self.shared.offers().wake = true;
        self.shared.changed.notify_all();
    }

    /// Asks the worker to write what is durable, and to end.
    pub fn close(&self) {
        self.shared.offers().closed = true;
        self.shared.changed.notify_all();
    }

    /// Status of the index.
    #[must_use]
    pub fn status(&self) -> IndexStatus {
        let (state, segments) = {
            let view = self.shared.view();
            (view.state.clone(), view.segments.len())
        };
        let offers = self.shared.offers();
        let (offered_bytes, dropped) = (offers.blocks.bytes(), offers.dropped);
        IndexStatus { state, segments, offered_bytes, dropped }
    }

    /// The indexed segments, oldest first.
    #[must_use]
    pub fn segments(&self) -> Vec<IndexedSegment> {
        self.shared.view().segments.values().copied().collect()
    }

    /// From where on the index is complete, for a log that begins at `first_index`.
    #[must_use]
    pub fn completeness(&self, first_index: u64) -> Completeness {
        let (indexed, known_from) = {
            let view = self.shared.view();
            let mut rows = view.segments.values().rev();
            let newest = rows.next().map(|newest| newest.first_index..newest.next_index);
            let indexed = newest.map(|newest| {
                let joined = rows.map_while({
                    let mut start = newest.start;
                    move |row| {
                        let joins = row.next_index >= start;
                        start = start.min(row.first_index);
                        joins.then_some(start)
                    }
                });
                joined.last().unwrap_or(newest.start)..newest.end
            });
            (indexed, view.known_from)
        };
        let (start, end) = indexed.map_or((first_index, first_index), |range| {
            (range.start.max(first_index), range.end.max(first_index))
        });
        let at_best = if known_from > end { known_from } else { start };
        let offered = self.shared.offers().blocks.newest();
        let now = if offered.start <= end.max(known_from) { at_best } else { offered.start };
        Completeness { now, at_best }
    }

    /// The commands without effect in a range of entries that are in no indexed segment. `None` if
    /// the index does not know them: not yet, or not any more.
    #[must_use]
    pub fn ineffective(&self, entries: Range<u64>) -> Option<Ineffective> {
        self.shared.offers().blocks.of(entries)
    }

    /// Positions (`entry << 16 | number`) of the commands in an indexed segment that had an effect
    /// and for which the key function gave this key, in the order of the log. Keys are cut at
    /// [`POSTING_KEY_BYTES_MAX`](super::POSTING_KEY_BYTES_MAX): the caller checks the records.
    ///
    /// # Errors
    /// [`IndexError::UnknownSegment`] when the segment is not indexed.
    pub fn postings(&self, segment: u64, key: &[u8]) -> Result<Vec<u64>, IndexError> {
        let (store, segment) = {
            let view = self.shared.view();
            let (Some(store), IndexState::Serving) = (&view.store, &view.state) else {
                return Err(IndexError::Unavailable { state: view.state.clone() });
            };
            let known = view.segments.get(&segment).copied();
            (store.clone(), known.ok_or(IndexError::UnknownSegment { segment })?)
        };
        let damage = match read_postings(&store, &segment, key) {
            Ok(positions) => return Ok(positions),
            Err(Failure::Store(StoreError::Disk { source, .. })) => {
                return Err(IndexError::Disk(source));
            }
            Err(Failure::Store(StoreError::Broken { call, what })) => {
                IndexDamage::Broken { call, what }
            }
            Err(Failure::Damage(what)) => IndexDamage::Incomplete { what },
        };
        self.report(&store, damage);
        Err(IndexError::Unavailable { state: IndexState::Opening })
    }

    /// Reports damage to the worker, if the store is still the one that was read.
    fn report(&self, store: &Store, damage: IndexDamage) {
        let mut view = self.shared.view_mut();
        if view.store.as_ref().is_some_and(|now| now.is_same(store)) {
            view.state = IndexState::Opening;
            view.found.get_or_insert(damage);
        }
        drop(view);
        self.wake();
    }
}

impl Shared {
    pub(super) fn offers(&self) -> MutexGuard<'_, Offers> {
        // Every change under the lock is complete before the lock can be poisoned.
        self.offers.lock()
    }

    pub(super) fn view(&self) -> RwLockReadGuard<'_, View> {
        self.view.read()
    }

    pub(super) fn view_mut(&self) -> RwLockWriteGuard<'_, View> {
        self.view.write()
    }

    /// Waits until [`Index::wake`] or [`Index::close`] is called, or the time is over.
    pub(super) fn wait(&self, time: Duration) {
        let idle = |offers: &mut Offers| !offers.wake && !offers.closed;
        let mut offers = self.offers();
        self.changed.wait_while_for(&mut offers, idle, time);
        offers.wake = false;
    }
}

fn read_postings(store: &Store, segment: &IndexedSegment, key: &[u8]) -> Result<Vec<u64>, Failure> {
    const DAMAGE: Failure = Failure::Damage("a leaf of postings");
    let leaf = |number| store.get(Tree::Postings, &leaf_key(segment.id, number))?.ok_or(DAMAGE);
    // Binary search for the first leaf that may contain the key.
    let (mut low, mut high) = (0, segment.leaves);
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        if begins_below(&leaf(middle)?, key).ok_or(DAMAGE)? {
            low = middle;
        } else {
            high = middle;
        }
    }
    let mut positions = Vec::new();
    for number in low..segment.leaves {
        if !read_leaf(&leaf(number)?, key, &mut positions).ok_or(DAMAGE)? {
            break;
        }
    }
    Ok(positions)
}
