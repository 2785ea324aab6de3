//! A reader of the journal that continues from disk where the ring has dropped events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_storage::Log;
use quorate_storage::snapshot::Catalogue;
use tokio::sync::Semaphore;

use crate::log_state::journal::{Block, Journal, Read};
use crate::log_state::replay::damage_reports::{DamageHandler, DamageReports};
use crate::log_state::replay::replayer::{ReplayError, Replayer, reaches};
use crate::log_state::replay::replayer_pool::{Done, Grant, Lease, Page, ReplayerPool};
use crate::log_state::replay::topic_history::PAGES_MAX;
use quorate_domain::id::Position;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// Blocks that one turn on disk produces,
const BLOCKS_PER_TURN: usize = 1_024;
/// and their bytes, except for the last block: the memory that a reader holds.
const BYTES_PER_TURN: usize = 1024 * 1024;

/// What the readers need to read the log; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct History {
    pub(super) journal: Journal,
    pub(super) log: Log,
    catalogue: Arc<Catalogue>,
    pool: ReplayerPool<Replayer>,
    /// Entries applied again for all readers, and records of snapshots loaded.
    done: Arc<AtomicU64>,
    pub(super) supervisor: Supervisor,
    clock: Clock,
    pub(super) damage: DamageHandler,
    /// For readers that do not wait until a repair has ended.
    pub(super) damage_reports: DamageReports,
    /// Permits for pages of topics' histories.
    pub(super) pages: Arc<Semaphore>,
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
            done,
            supervisor,
            clock,
            damage,
            damage_reports,
            pages,
        }
    }

    pub(crate) fn reader(&self) -> JournalReader {
        JournalReader { history: self.clone(), page: Page::default() }
    }

    /// Frees or drops idle replayers; to be called regularly.
    pub(crate) fn free_idle(&self) {
        self.pool.free_idle(self.clock.now());
    }

    /// Drops all of them: what they started from may be wrong.
    pub(crate) fn forget_all(&self) {
        self.pool.forget_all();
    }

    /// Cost of reading from disk in this run: entries applied and records of snapshots loaded.
    pub(crate) fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// Whether all events after `position` can be read, from the ring or from disk.
    pub(crate) fn reaches(&self, position: Position) -> bool {
        match self.journal.after(position, 1) {
            Read::Gone { .. } => reaches(&self.log, &self.catalogue, first_entry(position)),
            Read::Blocks(_) | Read::CaughtUp => true,
        }
    }
}

/// The first entry that may hold events after `position`.
fn first_entry(position: Position) -> u64 {
    let entry = position.index.entry();
    if position >= Position::end_of_entry(entry) { entry + 1 } else { entry }
}

/// Reads the journal for one session: from the ring, or by applying the log again. Disk is read in
/// background turns; a session that keeps up never needs it.
#[derive(Debug)]
pub struct JournalReader {
    history: History,
    /// Read from disk and perhaps not consumed to its end.
    page: Page,
}

impl JournalReader {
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
            if !self.page.entries.contains(&start) && !self.make(start, oldest).await {
                return Read::Gone { oldest };
            }
            let is_unread = |block: &&Arc<Block>| {
                block.events.last().is_some_and(|last| last.position > position)
            };
            let blocks: Vec<_> =
                self.page.blocks.iter().filter(is_unread).take(max_blocks).cloned().collect();
            if !blocks.is_empty() {
                return Read::Blocks(blocks);
            }
            // No events up to where this turn on disk ended: the ring or another turn continues.
            let end = self.page.entries.end.saturating_sub(1);
            position = position.max(Position::end_of_entry(end));
        }
    }

    /// Reads the blocks of a page of entries from `start` on, no further than `last`; false when
    /// the log does not reach that far.
    async fn make(&mut self, start: u64, last: u64) -> bool {
        // The previous page is dropped before the next is read.
        self.page = Page::default();
        loop {
            let turn = self.history.pool.ask(start, self.history.clock.now());
            let made = match turn.await {
                Ok(Grant::Page(page)) => Ok(page),
                Ok(Grant::Lease(lease)) => match self.turn(lease, start, last).await {
                    Some(made) => made,
                    None => return false,
                },
                Err(_) => return false,
            };
            match made {
                Ok(page) => {
                    self.page = page;
                    return true;
                }
                Err(error) => {
                    // Damage is repaired, or the reader starts over.
                    let damage = error.damage().cloned();
                    let Some(damage) = damage else { return false };
                    if !self.history.damage.repaired(&damage).await {
                        return false;
                    }
                }
            }
        }
    }

    /// One turn on disk; `None` when the node stops.
    async fn turn(
        &self,
        lease: Lease<Replayer>,
        start: u64,
        last: u64,
    ) -> Option<Result<Page, ReplayError>> {
        let history = self.history.clone();
        // The replayer is returned even if the reader is gone.
        let turn = move || history.carry_out(lease, start, last);
        let made = self.history.supervisor.blocking("journal on disk", turn).await.ok()?;
        Some(made.inspect_err(|error| {
            tracing::debug!(%error, start, "the journal on disk does not reach that far");
        }))
    }
}

impl History {
    /// Reads a page with the replayer of a lease, or a new one. Reads the disk.
    fn carry_out(
        &self,
        mut lease: Lease<Replayer>,
        start: u64,
        last: u64,
    ) -> Result<Page, ReplayError> {
        let (mut replayer, before) = match lease.machine.take() {
            Some(mut replayer) => {
                let before = replayer.done();
                replayer.seek(start)?;
                (replayer, before)
            }
            None => (Replayer::at(&self.log, &self.catalogue, start)?, 0),
        };
        let sought = replayer.done() - before;
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        let end = last.saturating_add(1);
        while replayer.next() < end && blocks.is_empty() {
            replayer.step(end, |entry, log_time_ms, applied| {
                if let Some(block) = Block::of(entry, log_time_ms, applied.events) {
                    bytes += block.bytes;
                    blocks.push(block);
                }
                blocks.len() < BLOCKS_PER_TURN && bytes < BYTES_PER_TURN
            })?;
        }
        self.done.fetch_add(replayer.done() - before, Ordering::Relaxed);
        let page = Page { entries: start..replayer.next(), blocks: Arc::new(blocks) };
        let is_last = replayer.next() >= end;
        let done = Done { machine: replayer, sought, page: page.clone(), is_last };
        lease.give_back(done, self.clock.now());
        Ok(page)
    }
}
