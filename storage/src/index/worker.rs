//! The worker of the index: opens, writes and rebuilds it, step by step.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::handle::{Index, IndexState, Shared};
use super::indexed_segment::IndexedSegment;
use super::ineffective::Block;
use super::location::{IndexDamage, IndexLocation, IndexReport, Opened};
use super::postings::{PostingsBuilder, leaf_key};
use super::store::{BATCH_KEYS_MAX, Batch, Store, StoreError, Tree};
use crate::error::ReadError;
use crate::log::append_log::Log;
use crate::log::log_state::SegmentSummary;
use crate::record::Record;
use crate::snapshot::Owner;

/// Number of consecutive failures without progress after which the index stays disabled until the
/// node restarts: the cause is not in its files.
pub const QUARANTINES_MAX: u32 = 3;
/// Bytes of log that are in memory at once while a segment is scanned.
const SCAN_BYTES: usize = 4 << 20;
/// The version of everything in the index. An index of another version is rebuilt, not converted.
const FORMAT: u16 = 3;
/// The key in the tree `meta`; its value is the format u16, the cluster id u64 and the lineage u64.
const MARK_KEY: &[u8] = b"mark";

/// Extracts the keys of a record: each call of the second argument is one posting, with a key and
/// the number of the command in the record. Deterministic.
pub type KeyFunction = Arc<dyn Fn(&Record, &mut dyn FnMut(&[u8], u16)) + Send + Sync>;

/// Applies entries again, to a separate state that starts from a snapshot, and passes each one and
/// the bitmap that apply would have offered to the second argument. Bounded: it may end before the
/// range does, and is then called for the rest.
pub type Replay = Box<dyn FnMut(Range<u64>, &mut dyn FnMut(u64, &[u8])) -> Replayed + Send>;

/// Result of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replayed {
    /// All entries from the start of the range up to, not including, this one were replayed.
    UpTo(u64),
    /// Entries below this one cannot be replayed: the oldest snapshot ends just before it.
    StartsAt(u64),
    /// Not possible now; the worker retries later.
    NotNow,
}

/// What the index needs to know about the log's content.
pub struct IndexOptions {
    /// The owner of the log.
    pub owner: Owner,
    /// Extracts the keys of records.
    pub keys: KeyFunction,
    /// Makes up for offers that were dropped, or made before the index existed.
    pub replay: Replay,
}

/// Result of a step.
#[derive(Debug)]
pub enum IndexStep {
    /// Nothing to do.
    Idle,
    /// Did a part of opening, replaying or pruning.
    Working,
    /// The index is being rebuilt. To be logged as a warning.
    Rebuilding(IndexReport),
    /// Offers up to this entry are durable.
    Written {
        /// The first entry whose offer is not.
        end: u64,
    },
    /// A sealed segment was indexed.
    Segment(IndexedSegment),
    /// A segment could not be read; retried after the next wait.
    Unreadable {
        /// Its id.
        segment: u64,
        /// Why.
        error: ReadError,
    },
    /// The disk refused; retried after the next wait.
    Refused {
        /// In which call.
        call: &'static str,
        /// The disk's error.
        error: io::Error,
    },
    /// It failed more than [`QUARANTINES_MAX`] times in a row, and stays disabled.
    Off,
    /// [`Index::close`] was called and everything that could be written is durable, or the disk
    /// refuses.
    Closed,
}

/// Owns the index; see the module documentation.
pub struct IndexWorker {
    shared: Arc<Shared>,
    location: IndexLocation,
    log: Log,
    options: IndexOptions,
    phase: Phase,
    failures: Failures,
}

/// Failures so far.
#[derive(Debug, Default)]
struct Failures {
    /// Found, but the old index could not be moved yet.
    pending: Option<IndexDamage>,
    quarantined: u32,
    /// The reason for the next rebuild has been reported.
    reported: bool,
    /// The disk refused: wait before the next attempt.
    pause: bool,
}

enum Phase {
    Closed,
    Serving(ActiveIndex),
    Off,
}

/// An open store.
struct ActiveIndex {
    store: Store,
    /// Offers below this entry are in the store.
    written: u64,
    /// Entries below this one cannot be replayed.
    known_from: u64,
    /// Postings of purged segments may be in the store.
    is_pruning: bool,
    unreadable: BTreeSet<u64>,
}

/// Why a step ended early.
#[derive(Debug)]
enum Trouble {
    Store(StoreError),
    Damage(IndexDamage),
}

impl From<StoreError> for Trouble {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl Trouble {
    fn incomplete(what: &'static str) -> Self {
        Self::Damage(IndexDamage::Incomplete { what })
    }
}

impl IndexWorker {
    /// Creates the handle and the worker. Nothing is opened before the first step, so the index can
    /// neither delay nor prevent a node's start.
    #[must_use]
    pub fn new(location: IndexLocation, log: Log, options: IndexOptions) -> (Index, Self) {
        let shared = Arc::new(Shared::default());
        let index = Index { shared: Arc::clone(&shared) };
        let on_seal = index.clone();
        log.on_seal(Arc::new(move |_: &SegmentSummary| on_seal.wake()));
        let (phase, failures) = (Phase::Closed, Failures::default());
        (index, Self { shared, location, log, options, phase, failures })
    }

    /// Does one bounded step. If there is nothing to do at once it first waits for up to `wait`, so
    /// that offers are written in batches; `None` does not wait.
    pub fn step(&mut self, wait: Option<Duration>) -> IndexStep {
        if std::mem::take(&mut self.failures.pause) {
            self.wait(wait);
            if self.shared.offers().closed {
                // Do not delay the shutdown by further attempts.
                return IndexStep::Closed;
            }
        }
        let found = self.shared.view_mut().found.take().or_else(|| self.failures.pending.take());
        let done = match (found, &mut self.phase) {
            (Some(damage), _) => Err(Trouble::Damage(damage)),
            (None, Phase::Closed) => self.open(),
            (None, Phase::Serving(_)) => self.work(wait),
            (None, Phase::Off) => {
                self.wait(wait);
                Ok(if self.shared.offers().closed { IndexStep::Closed } else { IndexStep::Off })
            }
        };
        match done {
            Ok(step) => step,
            Err(Trouble::Store(StoreError::Disk { call, source })) => self.refused(call, source),
            Err(Trouble::Store(StoreError::Broken { call, what })) => {
                self.quarantine(IndexDamage::Broken { call, what })
            }
            Err(Trouble::Damage(damage)) => self.quarantine(damage),
        }
    }

    fn wait(&self, wait: Option<Duration>) {
        if let Some(time) = wait {
            self.shared.wait(time);
        }
    }

    fn refused(&mut self, call: &'static str, error: io::Error) -> IndexStep {
        self.close_store(IndexState::Refused { kind: error.kind() });
        self.failures.pause = true;
        IndexStep::Refused { call, error }
    }

    fn quarantine(&mut self, damage: IndexDamage) -> IndexStep {
        self.close_store(IndexState::Opening);
        let moved_to = match self.location.move_to_quarantine() {
            Ok(moved_to) => moved_to,
            Err(error) => {
                self.failures.pending = Some(damage);
                return self.refused("quarantine", error);
            }
        };
        self.failures.quarantined += 1;
        self.failures.reported = true;
        if self.failures.quarantined > QUARANTINES_MAX {
            self.shared.view_mut().state = IndexState::Off;
            self.phase = Phase::Off;
        }
        IndexStep::Rebuilding(IndexReport { damage, moved_to })
    }

    /// Closes the store; calls in progress finish.
    fn close_store(&mut self, state: IndexState) {
        let mut view = self.shared.view_mut();
        view.state = state;
        view.found = None;
        view.segments.clear();
        view.known_from = 0;
        let store = view.store.take();
        drop(view);
        self.phase = Phase::Closed;
        drop(store);
    }

    fn open(&mut self) -> Result<IndexStep, Trouble> {
        let Opened { store, fresh } = self.location.open()?;
        let mut step = IndexStep::Working;
        match store.get(Tree::Meta, MARK_KEY)? {
            Some(mark) => self.check_owner(mark)?,
            None if fresh => {
                let Owner { cluster_id, lineage } = self.options.owner;
                let mut mark = BytesMut::with_capacity(18);
                mark.put_u16_le(FORMAT);
                mark.put_u64_le(cluster_id);
                mark.put_u64_le(lineage);
                change(&store, Tree::Meta, [(Bytes::from_static(MARK_KEY), Some(mark.freeze()))])?;
                if !std::mem::take(&mut self.failures.reported) && self.log.last().is_some() {
                    let damage = IndexDamage::Missing;
                    step = IndexStep::Rebuilding(IndexReport { damage, moved_to: None });
                }
            }
            None => return Err(Trouble::incomplete("its owner")),
        }
        let segments = indexed_segments(&store)?;
        let blocks = written_blocks(&store)?;
        let ends = segments.values().map(|segment| segment.next_index);
        let indexed_end = ends.chain(blocks.iter().map(|block| block.entries.end)).max();
        let log_end = self.log.next_index();
        if let Some(indexed_end) = indexed_end.filter(|end| *end > log_end) {
            return Err(Trouble::Damage(IndexDamage::AheadOfLog { indexed_end, log_end }));
        }
        {
            let mut offers = self.shared.offers();
            blocks.into_iter().for_each(|block| offers.blocks.insert(block));
        }
        let mut view = self.shared.view_mut();
        view.store = Some(store.clone());
        view.segments = segments;
        view.state = IndexState::Serving;
        self.phase = Phase::Serving(ActiveIndex {
            store,
            written: 0,
            known_from: 0,
            is_pruning: true,
            unreadable: BTreeSet::new(),
        });
        Ok(step)
    }

    fn check_owner(&self, mut mark: Bytes) -> Result<(), Trouble> {
        let format = mark.try_get_u16_le().map_err(|_| Trouble::incomplete("its owner"))?;
        if format != FORMAT {
            return Err(Trouble::Damage(IndexDamage::Format { found: format }));
        }
        if mark.len() != 16 {
            return Err(Trouble::incomplete("its owner"));
        }
        let (cluster_id, lineage) = (mark.get_u64_le(), mark.get_u64_le());
        if (Owner { cluster_id, lineage }) != self.options.owner {
            return Err(Trouble::Damage(IndexDamage::Foreign { cluster_id, lineage }));
        }
        Ok(())
    }

    fn work(&mut self, wait: Option<Duration>) -> Result<IndexStep, Trouble> {
        let Self { shared, log, options, phase, failures, .. } = self;
        let Phase::Serving(active) = phase else { return Ok(IndexStep::Idle) };
        if !shared.offers().closed {
            let step = active.advance(shared, log, options)?;
            if !matches!(step, IndexStep::Idle) {
                if let IndexStep::Segment(_) = step {
                    failures.quarantined = 0;
                }
                return Ok(step);
            }
            if let Some(time) = wait {
                shared.wait(time);
            }
            active.unreadable.clear();
        }
        let step = active.write_offers(shared, log)?;
        if let IndexStep::Written { .. } = step {
            failures.quarantined = 0;
        }
        Ok(match step {
            IndexStep::Idle if shared.offers().closed => IndexStep::Closed,
            step => step,
        })
    }
}

impl ActiveIndex {
    /// Does the next part of bringing the index up to date with the log.
    fn advance(
        &mut self,
        shared: &Shared,
        log: &Log,
        options: &mut IndexOptions,
    ) -> Result<IndexStep, Trouble> {
        let segments = log.segments();
        let first_segment = segments.first().map_or(0, |segment| segment.id);
        if self.forget_segments(shared, first_segment)? {
            return Ok(IndexStep::Working);
        }
        let next = {
            let view = shared.view();
            let is_new = |segment: &&SegmentSummary| !view.segments.contains_key(&segment.id);
            segments.iter().find(is_new).cloned()
        };
        let Some(segment) = next else { return Ok(IndexStep::Idle) };
        let start = segment.first_index.max(log.first_index()).max(self.known_from);
        if self.forget_offers(shared, start)? {
            return Ok(IndexStep::Working);
        }
        let (covered, gap_end) = {
            let offers = shared.offers();
            let covered = offers.blocks.covered_from(start);
            (covered, offers.blocks.next_after(covered).unwrap_or(offers.end))
        };
        let durable = log.durable().map_or(0, |index| index.saturating_add(1));
        let is_complete = segment.sealed && segment.next_index <= durable;
        if is_complete && covered >= segment.next_index {
            return self.index_segment(shared, log, options, &segment, start);
        }
        if covered < gap_end {
            return Ok(self.replay(shared, options, covered..gap_end));
        }
        Ok(IndexStep::Idle)
    }

    /// Replays entries whose offers are missing.
    fn replay(
        &mut self,
        shared: &Shared,
        options: &mut IndexOptions,
        entries: Range<u64>,
    ) -> IndexStep {
        let start = entries.start;
        let replayed = (options.replay)(entries, &mut |entry, bitmap| {
            shared.offers().blocks.push_missing(entry, bitmap);
        });
        match replayed {
            Replayed::StartsAt(first) if first > start => {
                self.begin_at(shared, first);
                IndexStep::Working
            }
            Replayed::UpTo(next) if next > start => {
                // Without room even for the oldest ones, the index begins behind them.
                if shared.offers().blocks.covered_from(start) == start {
                    self.begin_at(shared, next);
                }
                IndexStep::Working
            }
            _ => IndexStep::Idle,
        }
    }

    /// Entries below this one will never be known.
    fn begin_at(&mut self, shared: &Shared, entry: u64) {
        self.known_from = entry;
        shared.view_mut().known_from = entry;
    }

    fn index_segment(
        &mut self,
        shared: &Shared,
        log: &Log,
        options: &IndexOptions,
        segment: &SegmentSummary,
        start: u64,
    ) -> Result<IndexStep, Trouble> {
        if self.unreadable.contains(&segment.id) {
            return Ok(IndexStep::Idle);
        }
        let mut builder = PostingsBuilder::default();
        let mut next = start;
        while next < segment.next_index {
            let records = match log.read(next..segment.next_index, SCAN_BYTES) {
                Ok(records) => records,
                // The entries have been purged meanwhile.
                Err(_) if next < log.first_index() => return Ok(IndexStep::Working),
                Err(error) => {
                    self.unreadable.insert(segment.id);
                    return Ok(IndexStep::Unreadable { segment: segment.id, error });
                }
            };
            let end = records.last().map_or(segment.next_index, |last| last.index + 1);
            let Some(ineffective) = shared.offers().blocks.of(next..end) else {
                return Ok(IndexStep::Working);
            };
            for record in &records {
                (options.keys)(record, &mut |key, number| {
                    if !ineffective.contains(record.index, number) {
                        builder.add(key, record.index << 16 | u64::from(number));
                    }
                });
            }
            next = end;
        }
        let postings = builder.len() as u64;
        let leaves = (0..).zip(builder.into_leaves());
        let leaves = leaves.map(|(number, leaf)| (leaf_key(segment.id, number), Some(leaf)));
        let leaves: Vec<_> = leaves.collect();
        let indexed = IndexedSegment {
            id: segment.id,
            first_index: start.min(segment.next_index),
            next_index: segment.next_index,
            postings,
            leaves: u32::try_from(leaves.len()).unwrap_or(u32::MAX),
        };
        change(&self.store, Tree::Postings, leaves)?;
        let row = (IndexedSegment::key(segment.id), Some(indexed.encode()));
        change(&self.store, Tree::Segments, [row])?;
        shared.view_mut().segments.insert(indexed.id, indexed);
        Ok(IndexStep::Segment(indexed))
    }

    /// Removes rows of segments that the log has purged; `true` if there were any.
    fn forget_segments(&mut self, shared: &Shared, first: u64) -> Result<bool, Trouble> {
        let purged: Vec<u64> = shared.view().segments.range(..first).map(|(id, _)| *id).collect();
        if !purged.is_empty() {
            let rows = purged.iter().map(|id| (IndexedSegment::key(*id), None));
            change(&self.store, Tree::Segments, rows)?;
            shared.view_mut().segments.retain(|id, _| *id >= first);
            self.is_pruning = true;
        }
        if !std::mem::take(&mut self.is_pruning) {
            return Ok(false);
        }
        let end = leaf_key(first, 0);
        let range = (Bound::Unbounded, Bound::Excluded(&end[..]));
        let page = self.store.scan(Tree::Postings, range, BATCH_KEYS_MAX, 1 << 20)?;
        change(&self.store, Tree::Postings, page.items.into_iter().map(|(key, _)| (key, None)))?;
        self.is_pruning = !page.complete;
        Ok(true)
    }

    /// Removes offers of entries below `start`, which are indexed; `true` if there were any.
    fn forget_offers(&self, shared: &Shared, start: u64) -> Result<bool, Trouble> {
        if !shared.offers().blocks.forget_below(start) {
            return Ok(false);
        }
        let blocks = written_blocks(&self.store)?.into_iter();
        let indexed = blocks.filter(|block| block.entries.end <= start);
        let rows = indexed.map(|block| (Block::key(block.entries.start), None));
        change(&self.store, Tree::Ineffective, rows)?;
        Ok(true)
    }

    /// Writes the offers of durable entries, so that they need not be replayed after a restart.
    fn write_offers(&mut self, shared: &Shared, log: &Log) -> Result<IndexStep, Trouble> {
        let durable = log.durable().map_or(0, |index| index.saturating_add(1));
        let rows: Vec<_> = {
            let offers = shared.offers();
            let end = offers.blocks.newest().end.min(durable);
            if end <= self.written {
                return Ok(IndexStep::Idle);
            }
            let blocks = offers.blocks.from(self.written).map(|block| block.before(end));
            let rows = blocks.filter(|block| !block.entries.is_empty());
            self.written = end;
            rows.map(|block| (Block::key(block.entries.start), Some(block.encode()))).collect()
        };
        change(&self.store, Tree::Ineffective, rows)?;
        Ok(IndexStep::Written { end: self.written })
    }
}

/// Changes rows of a tree, and makes the changes durable.
fn change(
    store: &Store,
    tree: Tree,
    rows: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
) -> Result<(), StoreError> {
    let mut batch = Batch::new(tree);
    for (key, value) in rows {
        if batch.is_full() {
            store.apply(&std::mem::replace(&mut batch, Batch::new(tree)))?;
        }
        match value {
            Some(value) => batch.put(key, value),
            None => batch.remove(key),
        }
        .expect("rows are below the store's limits, and the batch has room");
    }
    if !batch.is_empty() {
        store.apply(&batch)?;
        store.flush()?;
    }
    Ok(())
}

fn indexed_segments(store: &Store) -> Result<BTreeMap<u64, IndexedSegment>, Trouble> {
    let mut segments = BTreeMap::new();
    for (key, value) in all_rows(store, Tree::Segments)? {
        let segment = IndexedSegment::decode(&key, &value);
        let segment = segment.ok_or_else(|| Trouble::incomplete("a segment's row"))?;
        if let Some(last) = segment.leaves.checked_sub(1) {
            let leaf = store.get(Tree::Postings, &leaf_key(segment.id, last))?;
            leaf.ok_or_else(|| Trouble::incomplete("a segment's last leaf"))?;
        }
        segments.insert(segment.id, segment);
    }
    Ok(segments)
}

fn written_blocks(store: &Store) -> Result<Vec<Block>, Trouble> {
    let rows = all_rows(store, Tree::Ineffective)?.into_iter();
    let blocks: Option<Vec<_>> = rows.map(|(key, value)| Block::decode(&key, &value)).collect();
    blocks.ok_or_else(|| Trouble::incomplete("a block of commands without effect"))
}

/// All rows of a tree that is always small.
fn all_rows(store: &Store, tree: Tree) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
    Ok(store.scan(tree, (Bound::Unbounded, Bound::Unbounded), usize::MAX, usize::MAX)?.items)
}

impl std::fmt::Debug for IndexWorker {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut formatter = formatter.debug_struct("IndexWorker");
        formatter.field("location", &self.location).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for IndexOptions {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("IndexOptions").field("owner", &self.owner).finish_non_exhaustive()
    }
}
