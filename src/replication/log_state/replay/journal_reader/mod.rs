//! A reader of the journal that continues from disk where the ring has dropped events.
//!
//! Events are derived from the log where the outline covers them, which takes the memory of one page. Others need a
//! replayer, which is as large as the state was. A reader for which the budget has no room finds its events gone.
//!
//! The reader of a session also gets pages from another member, if this node's log lacks them.

mod members;
mod ring_summaries;
mod summaries;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_storage::snapshot::Catalogue;
use quorate_storage::{Log, RecordKind};
use tokio::sync::{Mutex, Semaphore, oneshot};

pub(crate) use self::members::MemberLogs;

use self::summaries::Summaries;
use crate::log_state::journal::filter::{Key, branch_keys};
use crate::log_state::journal::{Block, Excerpt, Filter, IndexedBlocks, Journal, Read, Selected};
use crate::log_state::replay::budget::{Charge, ReaderBudget, ReaderMemory};
use crate::log_state::replay::damage_reports::{DamageHandler, DamageReports};
use crate::log_state::replay::replayer::{ReplayError, Replayer, reaches, snapshot_bytes};
use crate::log_state::replay::replayer_pool::{
    Done, Grant, Lease, MACHINES_MAX, Page, ReplayerPool,
};
use crate::log_state::replay::topic_history::PAGES_MAX;
use crate::log_state::replay::topic_history::recent_postings::{RecentPostings, Runs};
use quorate_domain::command::entry::Payload;
use quorate_domain::effect::Event;
use quorate_domain::id::Position;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::metrics;

/// Blocks that one turn on disk produces,
const BLOCKS_PER_TURN: usize = 1_024;
/// and their bytes, except for the last block: the memory that a reader holds.
const BYTES_PER_TURN: usize = 1024 * 1024;
/// Commands after which a turn with the outline takes no further entry. Their events fill a page.
const COMMANDS_PER_TURN: usize = 8_192;
/// A page does not reach out for a needed entry that is more than so many entries away.
const SPARSE_ENTRIES: u64 = 256;
/// Pages from disk that one selection passes without an event, before the reader lets other tasks run.
const PAGES_PER_SELECTION: usize = 16;
/// The assumed largest ratio between the memory of a state and the length of its snapshot.
const SNAPSHOT_GROWTH_MAX: u64 = 8;

/// What the readers need to read the log; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct History {
    pub(super) journal: Journal,
    pub(super) log: Log,
    catalogue: Arc<Catalogue>,
    pool: ReplayerPool<CountedReplayer>,
    /// Schedules the pages that are derived with the outline.
    derivations: ReplayerPool<()>,
    /// Schedules the pages that come from other members.
    transfers: ReplayerPool<()>,
    summaries: Arc<Summaries>,
    /// Held by the reader that reads entries without a summary. The others then pass these entries by their new summary, instead of
    /// each looking at every page.
    exploring: Arc<Mutex<()>>,
    /// How often all that was read has been dropped.
    forgotten: Arc<AtomicU64>,
    /// Events and topics that selections have examined.
    examined: Arc<AtomicU64>,
    /// Entries applied again for all readers, and records of snapshots loaded.
    done: Arc<AtomicU64>,
    too_large: Arc<TooLarge>,
    pub(super) supervisor: Supervisor,
    clock: Clock,
    pub(super) damage: DamageHandler,
    /// For readers that do not wait until a repair has ended.
    pub(super) damage_reports: DamageReports,
    /// Permits for pages of topics' histories.
    pub(super) pages: Arc<Semaphore>,
    recent_postings: Arc<RecentPostings>,
}

impl History {
    pub(crate) fn new(
        journal: Journal,
        log: Log,
        catalogue: Arc<Catalogue>,
        supervisor: Supervisor,
        clock: Clock,
        damage: DamageHandler,
        damage_reports: DamageReports,
    ) -> Self {
        let (pool, done) = (ReplayerPool::new(), Arc::default());
        let pages = Arc::new(Semaphore::new(PAGES_MAX));
        Self {
            journal,
            log,
            catalogue,
            pool,
            derivations: ReplayerPool::new(),
            transfers: ReplayerPool::new(),
            summaries: Arc::default(),
            exploring: Arc::default(),
            forgotten: Arc::default(),
            examined: Arc::default(),
            done,
            too_large: Arc::default(),
            supervisor,
            clock,
            damage,
            damage_reports,
            pages,
            recent_postings: Arc::default(),
        }
    }

    pub(crate) fn reader(&self) -> JournalReader {
        JournalReader { history: Arc::new(self.clone()), members: None, page: Page::default() }
    }

    /// Frees or drops idle replayers and indexes; to be called regularly.
    pub(crate) fn free_idle(&self) {
        let now = self.clock.now();
        self.pool.free_idle(now);
        self.derivations.free_idle(now);
        self.transfers.free_idle(now);
        self.recent_postings.free_idle(now);
        self.journal.free_unused_indexes();
    }

    /// Where topics were set in the entries that histories have scanned.
    pub(super) fn recent_runs(&self) -> Arc<Runs> {
        let budget = self.journal.outline().budget();
        self.recent_postings.runs(self.generation(), self.clock.now(), &budget)
    }

    /// Drops all of them: what they started from may be wrong.
    pub(crate) fn forget_all(&self) {
        self.forgotten.fetch_add(1, Ordering::Relaxed);
        self.pool.forget_all();
        self.derivations.forget_all();
        self.transfers.forget_all();
    }

    /// Rises whenever the events that were read before may have been those of a wrong state.
    fn generation(&self) -> u64 {
        self.forgotten.load(Ordering::Relaxed) + self.journal.resets()
    }

    /// The first entry from `start` on that may have an event with one of the keys. `None` means all keys.
    fn next_wanted(&self, keys: Option<&[Key]>, start: u64) -> u64 {
        keys.map_or(start, |keys| self.summaries.next(keys, start, self.generation()))
    }

    fn is_summarised(&self, entry: u64) -> bool {
        self.next_wanted(Some(&[]), entry) > entry
    }

    /// The events and topics that all selections of this run have examined.
    pub(crate) fn examined(&self) -> u64 {
        self.examined.load(Ordering::Relaxed)
    }

    /// Cost of reading from disk in this run: entries applied and records of snapshots loaded.
    pub(crate) fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// Whether all events after `position` can be read, from the ring or from disk.
    pub(crate) fn reaches(&self, position: Position) -> bool {
        match self.journal.after(position, 1) {
            Read::Gone { .. } => {
                let start = first_entry(position);
                reaches(&self.log, &self.catalogue, start) && self.lacks_room(start).is_none()
            }
            Read::Blocks(_) | Read::CaughtUp => true,
        }
    }

    /// The size of a replayer that a reader from the entry `start` needs, if that is known to be too large.
    fn lacks_room(&self, start: u64) -> Option<u64> {
        let outline = self.journal.outline();
        let bytes = self.too_large.bytes.load(Ordering::Relaxed);
        let is_refused = start <= self.too_large.entry.load(Ordering::Relaxed)
            && bytes > outline.budget().room_for_replayers()
            && (!outline.covers(start) || start == self.too_large.failed.load(Ordering::Relaxed));
        is_refused.then_some(bytes)
    }
}

/// The newest entry for which a replayer had no room, and the largest such replayer. A client that returns with the same
/// position then learns at once that its events are gone, instead of failing at the same place again and again.
#[derive(Debug, Default)]
struct TooLarge {
    entry: AtomicU64,
    bytes: AtomicU64,
    /// The entry that was refused last. The outline may cover it, and still lack a topic that was removed in a later gap.
    failed: AtomicU64,
}

/// The entries that a reader needs from disk.
#[derive(Debug, Clone, Copy)]
struct Span {
    start: u64,
    /// The first entry after `start` that the reader may need.
    next: u64,
    last: u64,
    /// The reader would be content with a summary of `start`, which is missing.
    is_exploring: bool,
}

impl Span {
    fn whole(start: u64, last: u64) -> Self {
        Self { start, next: start + 1, last, is_exploring: false }
    }
}

/// The first entry that may hold events after `position`.
fn first_entry(position: Position) -> u64 {
    let entry = position.index.entry();
    if position >= Position::end_of_entry(entry) { entry + 1 } else { entry }
}

/// Reads the journal for one session: from the ring, or from the log. Disk is read in
/// background turns; a session that keeps up never needs it.
#[derive(Debug)]
pub struct JournalReader {
    history: Arc<History>,
    members: Option<MemberLogs>,
    /// Read from disk and perhaps not consumed to its end.
    page: Page,
}

impl JournalReader {
    /// The same reader, which asks other members for what this node lacks.
    pub(crate) fn with_members(self, members: MemberLogs) -> Self {
        Self { members: Some(members), ..self }
    }

    /// The next events after `position` that a filter wants. It waits only if the first of them may have left the ring.
    pub async fn select(&mut self, position: Position, filter: &dyn Filter) -> Selected {
        let budget = self.history.journal.outline().budget();
        let mut excerpt = Excerpt::after(position);
        let mut pages_from_disk = 0;
        let keys = branch_keys(filter);
        while !excerpt.is_full() {
            let start = first_entry(excerpt.until());
            let wanted = self.history.next_wanted(keys.as_deref(), start);
            if wanted > start {
                excerpt.pass(Position::end_of_entry(wanted - 1));
            }
            match self.history.journal.page_after(excerpt.until(), &budget) {
                Ok(Some(page)) => {
                    self.page = Page::default();
                    if !page.select(filter, &mut excerpt) {
                        break;
                    }
                }
                Ok(None) if excerpt.until() == position => {
                    self.page = Page::default();
                    return Selected::CaughtUp;
                }
                Ok(None) => break,
                // The events that it has are not held back while the disk is read.
                Err(_) if excerpt.events().next().is_some() => break,
                Err(_) if pages_from_disk == PAGES_PER_SELECTION => break,
                Err(oldest) => {
                    pages_from_disk += 1;
                    // Boxed, because most readers never leave the ring.
                    if Box::pin(self.select_from_disk(oldest, filter, &mut excerpt)).await {
                        continue;
                    }
                    if excerpt.until() == position {
                        return Selected::Gone { oldest };
                    }
                    break;
                }
            }
        }
        self.history.examined.fetch_add(excerpt.examined() as u64, Ordering::Relaxed);
        Selected::Events(excerpt)
    }

    /// Continues an excerpt with one page. The ring begins after the entry `oldest`. False: the next events are gone.
    async fn select_from_disk(
        &mut self,
        oldest: u64,
        filter: &dyn Filter,
        excerpt: &mut Excerpt,
    ) -> bool {
        let start = first_entry(excerpt.until());
        if !self.page.entries.contains(&start) {
            let keys = branch_keys(filter);
            let next = self.history.next_wanted(keys.as_deref(), start + 1);
            let is_exploring = keys.is_some()
                && !self.history.is_summarised(start)
                && start >= self.history.summaries.dropped_until(self.history.generation())
                && self.history.journal.outline().covers(start);
            if !self.make(Span { start, next, last: oldest, is_exploring }).await {
                return false;
            }
            if self.page.entries.is_empty() {
                return true;
            }
        }
        if self.page.blocks.select(filter, excerpt) {
            excerpt.pass(Position::end_of_entry(self.page.entries.end.saturating_sub(1)));
        }
        if self.page.charge.is_none() {
            self.page = Page::default();
        }
        true
    }

    /// Like [`Journal::after`], but [`Read::Gone`] only for what neither the ring nor the disk
    /// holds. Cheapest where it continues from the end of the last read.
    pub async fn after(&mut self, position: Position, max_blocks: usize) -> Read {
        let mut position = position;
        loop {
            let oldest = match self.history.journal.after(position, max_blocks) {
                Read::Gone { oldest } => oldest,
                found => {
                    self.page = Page::default();
                    return found;
                }
            };
            let start = first_entry(position);
            if !self.page.entries.contains(&start) && !self.make(Span::whole(start, oldest)).await {
                return Read::Gone { oldest };
            }
            let is_unread = |block: &&Arc<Block>| {
                block.events.last().is_some_and(|last| last.position > position)
            };
            let unread = self.page.blocks.blocks().iter().filter(is_unread);
            let blocks: Vec<_> = unread.take(max_blocks).cloned().collect();
            let end = self.page.entries.end.saturating_sub(1);
            if self.page.charge.is_none() {
                self.page = Page::default();
            }
            if !blocks.is_empty() {
                return Read::Blocks(blocks);
            }
            // No events up to where this turn on disk ended: the ring or another turn continues.
            position = position.max(Position::end_of_entry(end));
        }
    }

    /// Reads the blocks of a page of entries; false when the log does not reach that far, or there is no memory to apply it again.
    async fn make(&mut self, span: Span) -> bool {
        let Span { start, last, .. } = span;
        let recent = [&self.history.derivations, &self.history.transfers];
        // The previous page is dropped before the next is read.
        self.page = recent.into_iter().find_map(|pool| pool.recent(start)).unwrap_or_default();
        if self.page.entries.contains(&start) {
            return true;
        }
        let (history, members) = (Arc::clone(&self.history), self.members.clone());
        let mut stop = history.supervisor.stop_signal();
        let (_waits, left) = oneshot::channel::<()>();
        // In a task, because other readers may wait for the same turn on disk while this one is not polled.
        let making = async move {
            let making = async {
                match history.page_of_own_log(span).await {
                    Some(page) => Some(page),
                    None => history.page_of_members(members.as_ref()?, start, last).await,
                }
            };
            tokio::select! {
                biased;
                () = stop.stopped() => None,
                _ = left => None,
                page = making => page,
            }
        };
        let Ok(Some(page)) = self.history.supervisor.complete("page of the journal", making).await
        else {
            return false;
        };
        self.page = page;
        true
    }
}

impl History {
    async fn page_of_own_log(&self, span: Span) -> Option<Page> {
        let start = span.start;
        loop {
            let error = match self.page(span).await? {
                Ok(page) => return Some(page),
                Err(error) => error,
            };
            tracing::debug!(%error, start, "the journal on disk does not reach that far");
            if let ReplayError::NoRoom { bytes } = error {
                self.too_large.entry.fetch_max(start, Ordering::Relaxed);
                self.too_large.failed.store(start, Ordering::Relaxed);
                self.too_large.bytes.fetch_max(bytes, Ordering::Relaxed);
                metrics::reader_gave_way();
            }
            // Damage is repaired, or the reader starts over.
            let damage = error.damage().cloned()?;
            if !self.damage.repaired(&damage).await {
                return None;
            }
        }
    }

    /// Waits for a turn on disk, and reads a page in it. `None` when the node stops. The page is empty if an exploring reader
    /// can use a summary by now.
    async fn page(&self, span: Span) -> Option<Result<Page, ReplayError>> {
        let Span { start, last, .. } = span;
        if let Some(page) = self.pool.recent(start) {
            return Some(Ok(page));
        }
        let turn = if span.is_exploring { Some(self.exploring.lock().await) } else { None };
        if span.is_exploring && self.is_summarised(start) {
            // Each turn summarises a further page. Otherwise every page would take a turn of each waiting reader.
            let unknown = self.next_wanted(Some(&[]), start);
            if unknown <= last {
                let _summarised = self.derived_page(Span::whole(unknown, last)).await?;
            }
            return Some(Ok(Page::default()));
        }
        if let Some(derived) = self.derived_page(span).await?.transpose() {
            return Some(derived);
        }
        drop(turn);
        if let Some(bytes) = self.lacks_room(start) {
            return Some(Err(ReplayError::NoRoom { bytes }));
        }
        // Half of the budget remains for other readers, unless one replayer alone needs more.
        let fitting = self.journal.outline().budget().limit() / 2 / self.state_bytes().max(1);
        self.pool.set_machines_max(fitting.clamp(1, MACHINES_MAX as u64) as usize);
        match self.pool.ask(start, self.clock.now()).await.ok()? {
            Grant::Page(page) => Some(Ok(page)),
            Grant::Lease(lease) => {
                let history = self.clone();
                // The replayer is returned even if the reader is gone.
                let turn = move || history.carry_out(lease, start, last);
                self.supervisor.blocking("journal on disk", turn).await.ok()
            }
        }
    }

    /// Waits for a turn, and reads a page with the outline if that has what it needs. `None` when the node stops.
    async fn derived_page(&self, span: Span) -> Option<Result<Option<Page>, ReplayError>> {
        let start = span.start;
        if !self.journal.outline().covers(start) || !reaches(&self.log, &self.catalogue, start) {
            return Some(Ok(None));
        }
        let lease = match self.derivations.ask(start, self.clock.now()).await.ok()? {
            Grant::Page(page) => return Some(Ok(Some(page))),
            Grant::Lease(lease) => lease,
        };
        let history = self.clone();
        let turn = move || {
            let generation = history.generation();
            let page = history.derive(span)?;
            Ok(page.inspect(|page| history.share(lease, page, generation)))
        };
        self.supervisor.blocking("journal on disk", turn).await.ok()
    }

    /// Records the summary of a new page, and passes the page to the readers that wait for it. Takes milliseconds.
    fn share(&self, lease: Lease<()>, page: &Page, generation: u64) {
        self.summarise(&page.entries, page.blocks.blocks(), generation);
        let done = Done { machine: (), sought: 0, page: page.clone(), is_last: true };
        lease.give_back(done, self.clock.now());
    }

    fn summarise(&self, entries: &Range<u64>, blocks: &[Arc<Block>], generation: u64) {
        if let Some(view) = self.journal.view() {
            self.summaries.set_sessions(view.sessions().len());
        }
        self.summaries.add(entries, blocks, generation, &self.journal.outline().budget());
    }

    /// Reads a page with the outline; `None` if that lacks something for it. Reads the disk.
    fn derive(&self, Span { start, next, last, .. }: Span) -> Result<Option<Page>, ReplayError> {
        // If nobody needs a further entry that a page could reach, the one entry makes the page.
        let next = self.derivations.first_waiting_after(start).map_or(next, |it| it.min(next));
        let last = if next > start + SPARSE_ENTRIES { start } else { last };
        let records = self.log.read(start..last.saturating_add(1), BYTES_PER_TURN);
        let records = records.map_err(io::Error::other)?;
        let Some(view) = self.journal.view() else { return Ok(None) };
        let (mut payloads, mut commands) = (Vec::new(), 0);
        for record in records {
            let payload = match record.kind == RecordKind::Commands {
                true => Payload::decode(record.payload).map_err(io::Error::other)?,
                false => Payload::default(),
            };
            commands += payload.proposals.len();
            payloads.push(payload);
            if commands >= COMMANDS_PER_TURN {
                break;
            }
        }
        if next >= start + payloads.len() as u64 {
            payloads.truncate(1);
        }
        let mut blocks = Blocks::default();
        let next =
            self.journal.outline().derive(start, &payloads, &view, |entry, payload, events| {
                blocks.push(entry, payload.log_time_ms, events);
                !blocks.is_full()
            });
        Ok((next > start).then(|| blocks.into_page(start..next, &self.journal.outline().budget())))
    }

    /// Reads a page with the replayer of a lease, or a new one. Reads the disk.
    fn carry_out(
        &self,
        mut lease: Lease<CountedReplayer>,
        start: u64,
        last: u64,
    ) -> Result<Page, ReplayError> {
        let budget = self.journal.outline().budget();
        let generation = self.generation();
        // One that has to start over is dropped before the next is loaded.
        let (mut counted, before) =
            match lease.machine.take().filter(|it| it.replayer.leads_to(start)) {
                Some(counted) => {
                    let before = counted.replayer.done();
                    (counted, before)
                }
                None => {
                    let mut charge = budget.charge(ReaderMemory::Replayers, 0);
                    take_room(&mut charge, self.expected_bytes(start))?;
                    let replayer = Replayer::before(&self.log, &self.catalogue, start)?;
                    (CountedReplayer { replayer, charge }, 0)
                }
            };
        let CountedReplayer { replayer, charge } = &mut counted;
        while replayer.next() < start {
            replayer.step(start, |_, _, _| true)?;
            take_room(charge, replayer.state_bytes())?;
        }
        let sought = replayer.done() - before;
        let mut blocks = Blocks::default();
        let end = last.saturating_add(1);
        while replayer.next() < end && blocks.blocks.is_empty() {
            replayer.step(end, |entry, log_time_ms, applied| {
                blocks.push(entry, log_time_ms, applied.events);
                !blocks.is_full()
            })?;
            take_room(charge, replayer.state_bytes())?;
        }
        self.done.fetch_add(replayer.done() - before, Ordering::Relaxed);
        let page = blocks.into_page(start..replayer.next(), &budget);
        self.summarise(&page.entries, page.blocks.blocks(), generation);
        let is_last = replayer.next() >= end || self.journal.outline().covers(replayer.next());
        let done = Done { machine: counted, sought, page: page.clone(), is_last };
        lease.give_back(done, self.clock.now());
        Ok(page)
    }

    /// The memory that a new replayer for `entry` is expected to take at once. A snapshot does not say how large its state
    /// is, and small topics take several times their bytes on disk. The present state is the best guess then.
    fn expected_bytes(&self, entry: u64) -> u64 {
        let on_disk = snapshot_bytes(&self.log, &self.catalogue, entry);
        on_disk.map_or(0, |bytes| {
            self.state_bytes().clamp(bytes, bytes.saturating_mul(SNAPSHOT_GROWTH_MAX))
        })
    }

    fn state_bytes(&self) -> u64 {
        self.journal.view().map_or(0, |view| view.state_bytes())
    }
}

/// A replayer, and its memory in the readers' budget.
#[derive(Debug)]
struct CountedReplayer {
    replayer: Replayer,
    charge: Charge,
}

/// Counts a replayer with this size, if the budget has room for it.
fn take_room(charge: &mut Charge, bytes: u64) -> Result<(), ReplayError> {
    charge.set(bytes);
    match charge.of_others().saturating_add(bytes) <= charge.budget().room_for_replayers() {
        true => Ok(()),
        false => Err(ReplayError::NoRoom { bytes }),
    }
}

/// The blocks of a page that is being read.
#[derive(Debug, Default)]
struct Blocks {
    blocks: Vec<Arc<Block>>,
    bytes: usize,
}

impl Blocks {
    fn push(&mut self, entry: u64, log_time_ms: u64, events: Vec<Event>) {
        if let Some(block) = Block::of(entry, log_time_ms, events) {
            self.bytes += block.bytes;
            self.blocks.push(block);
        }
    }

    fn is_full(&self) -> bool {
        self.blocks.len() >= BLOCKS_PER_TURN || self.bytes >= BYTES_PER_TURN
    }

    fn into_page(self, entries: Range<u64>, budget: &ReaderBudget) -> Page {
        let charge = budget.charge(ReaderMemory::Pages, self.bytes as u64);
        let has_room = budget.used_for(ReaderMemory::Pages) <= budget.quarter();
        let blocks = Arc::new(IndexedBlocks::new(self.blocks, budget));
        Page { entries, blocks, charge: has_room.then(|| Arc::new(charge)) }
    }
}
