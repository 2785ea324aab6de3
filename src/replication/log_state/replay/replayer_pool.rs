//! Schedules the readers that apply the log again over a few replayers.
//!
//! There are few replayers, since each may be as large as the state, and positioning one is
//! expensive: a snapshot is loaded and the log after it applied up to the reader's position. So a
//! replayer stays with the readers that continue from its position until it has applied as much for
//! them as its positioning cost; then it goes to the reader that has waited longest. The total
//! applied is at most twice what the readers need, plus the positioning for each. Readers at the
//! same position share one page.
//!
//! Pages that need no replayer are scheduled by pools without a machine. Many waiting readers are then served in one sweep
//! over the log, in which each page is made once.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::log_state::journal::IndexedBlocks;
use crate::log_state::replay::budget::Charge;

/// Replayers, and so readers of one node that apply the log again at the same time.
pub(super) const MACHINES_MAX: usize = 2;
/// A reader at most this many entries ahead of a replayer continues from its position.
const NEAR_ENTRIES: u64 = 1_024;
/// A replayer that has not yet repaid its positioning is taken from readers that do not return for
/// this long.
const GRACE: Duration = Duration::from_millis(250);
/// A replayer that has not been used for this long is dropped.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// With more waiting readers than this, a replayer serves those on its way to the one that has waited longest. Otherwise
/// devices that each need one page would cause a positioning each.
const WAITING_MANY: usize = 16;
/// Pages that are kept for readers that need them a little later.
const PAGES_KEPT: usize = 4;
/// Further pages of one entry are kept up to these totals. A fleet reads each message of a common topic as such a page.
const SMALL_PAGES_KEPT: usize = 128;
const SMALL_PAGES_BYTES: usize = 4 << 20;

/// All blocks of a range of entries.
#[derive(Debug, Clone, Default)]
pub(super) struct Page {
    pub(super) entries: Range<u64>,
    pub(super) blocks: Arc<IndexedBlocks>,
    /// Counts the page in the readers' budget. `None` if that has no room: no reader may keep the page between its reads.
    pub(super) charge: Option<Arc<Charge>>,
}

impl Page {
    fn bytes(&self) -> usize {
        self.blocks.blocks().iter().map(|block| block.bytes).sum()
    }
}

/// What a reader receives when it is its turn.
#[derive(Debug)]
pub(super) enum Grant<M> {
    /// Another reader has caused it to be read.
    Page(Page),
    /// The reader has to produce it, with this replayer.
    Lease(Lease<M>),
}

/// The replayers and the readers waiting for them; clones share both.
#[derive(Debug)]
pub(super) struct ReplayerPool<M> {
    state: Arc<Mutex<State<M>>>,
}

impl<M> Clone for ReplayerPool<M> {
    fn clone(&self) -> Self {
        Self { state: Arc::clone(&self.state) }
    }
}

#[derive(Debug)]
struct State<M> {
    idle: Vec<Idle<M>>,
    /// Replayers in use.
    used: usize,
    /// The most replayers for which there is memory.
    machines_max: usize,
    /// In the order of their arrival.
    waiting: BTreeMap<u64, Waiting<M>>,
    next_ticket: u64,
    pages: VecDeque<Page>,
    /// Rises when what the replayers have started from may be wrong.
    generation: u64,
}

#[derive(Debug)]
struct Idle<M> {
    machine: M,
    /// The entry that it applies next.
    next: u64,
    /// Entries that it still has to apply for readers at its position.
    due: u64,
    since: Instant,
}

#[derive(Debug)]
struct Waiting<M> {
    start: u64,
    turn: oneshot::Sender<Grant<M>>,
}

/// The use of one replayer, until it is returned or dropped.
#[derive(Debug)]
pub(super) struct Lease<M> {
    pool: ReplayerPool<M>,
    /// `None`: one is to be created.
    pub(super) machine: Option<M>,
    due: u64,
    generation: u64,
    given: Instant,
    is_held: bool,
}

impl<M> ReplayerPool<M> {
    pub(super) fn new() -> Self {
        let state = State {
            idle: Vec::new(),
            used: 0,
            machines_max: MACHINES_MAX,
            waiting: BTreeMap::new(),
            next_ticket: 0,
            pages: VecDeque::new(),
            generation: 0,
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Requests the page that begins with the entry `start`.
    pub(super) fn ask(&self, start: u64, now: Instant) -> oneshot::Receiver<Grant<M>> {
        let (turn, receiver) = oneshot::channel();
        let mut state = self.lock();
        if let Some(page) = state.page(start) {
            // Fails if the reader is gone.
            let _given = turn.send(Grant::Page(page.clone()));
            return receiver;
        }
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.waiting.insert(ticket, Waiting { start, turn });
        drop(state);
        self.grant(now);
        receiver
    }

    /// Has at most so many replayers from now on. Readers wait for their turn.
    pub(super) fn set_machines_max(&self, machines_max: usize) {
        let mut state = self.lock();
        state.machines_max = machines_max;
        let kept = machines_max.saturating_sub(state.used).min(state.idle.len());
        let surplus = state.idle.split_off(kept);
        drop(state);
        drop(surplus);
    }

    /// The first entry after `start` for which a reader waits.
    pub(super) fn first_waiting_after(&self, start: u64) -> Option<u64> {
        self.lock().waiting.values().map(|one| one.start).filter(|other| *other > start).min()
    }

    /// A recent page with the entry `start`.
    pub(super) fn recent(&self, start: u64) -> Option<Page> {
        self.lock().page(start).cloned()
    }

    /// Takes replayers from readers that do not return, and drops unused ones.
    pub(super) fn free_idle(&self, now: Instant) {
        let mut state = self.lock();
        state.idle.retain(|idle| now.saturating_duration_since(idle.since) < IDLE_MAX);
        if state.idle.is_empty() && state.used == 0 {
            state.pages.clear();
        }
        drop(state);
        self.grant(now);
    }

    /// Drops all replayers and pages: what they started from may be wrong.
    pub(super) fn forget_all(&self) {
        let mut state = self.lock();
        state.idle.clear();
        state.pages.clear();
        state.generation += 1;
    }

    /// Assigns replayers to waiting readers, as far as they suffice.
    fn grant(&self, now: Instant) {
        loop {
            let mut state = self.lock();
            let Some((ticket, idle)) = state.choose(now) else { return };
            let Some(waiting) = state.waiting.remove(&ticket) else { return };
            state.used += 1;
            let generation = state.generation;
            drop(state);
            let (machine, due) = idle.map_or((None, 0), |idle| (Some(idle.machine), idle.due));
            let pool = self.clone();
            let lease = Lease { pool, machine, due, generation, given: now, is_held: true };
            // If the reader is gone, this frees the replayer again.
            let _gone = waiting.turn.send(Grant::Lease(lease));
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<M>> {
        self.state.lock()
    }
}

impl<M> State<M> {
    fn page(&self, start: u64) -> Option<&Page> {
        self.pages.iter().find(|page| page.entries.contains(&start))
    }

    fn keep(&mut self, page: Page) {
        self.pages.push_back(page);
        while self.pages.len() > PAGES_KEPT && !self.are_pages_small() {
            self.pages.pop_front();
        }
    }

    fn are_pages_small(&self) -> bool {
        let longer = self.pages.iter().filter(|page| page.entries.end > page.entries.start + 1);
        longer.count() <= PAGES_KEPT
            && self.pages.len() <= SMALL_PAGES_KEPT
            && self.pages.iter().map(Page::bytes).sum::<usize>() <= SMALL_PAGES_BYTES
    }

    /// Among many readers, the first that a replayer passes from the entry `next` to `start`.
    fn first_on_the_way(&self, next: u64, start: u64) -> Option<u64> {
        let way = if next <= start { next..start } else { 0..start };
        let many = (self.waiting.len() > WAITING_MANY).then_some(&self.waiting)?;
        let passed =
            many.iter().filter(|(_, one)| way.contains(&one.start) && !one.turn.is_closed());
        passed.min_by_key(|(_, one)| one.start).map(|(ticket, _)| *ticket)
    }

    /// The next reader and its replayer; without one a new one is created. `None`: no reader's turn
    /// yet.
    fn choose(&mut self, now: Instant) -> Option<(u64, Option<Idle<M>>)> {
        while let Some(first) = self.waiting.first_entry()
            && first.get().turn.is_closed()
        {
            first.remove();
        }
        let (longest, start) =
            self.waiting.first_key_value().map(|(key, one)| (*key, one.start))?;
        if let Some(place) = self.idle.iter().position(|idle| idle.is_near(start)) {
            return Some((longest, Some(self.idle.swap_remove(place))));
        }
        if self.idle.len() + self.used < self.machines_max {
            return Some((longest, None));
        }
        // One that has repaid its positioning, or is unused; preferably one that need not go back.
        let free = self.idle.iter().enumerate().filter(|(_, idle)| idle.is_free(now));
        let best = free.max_by_key(|(_, idle)| (idle.next <= start).then_some(idle.next));
        if let Some(place) = best.map(|(place, _)| place) {
            let idle = self.idle.swap_remove(place);
            let ticket = self.first_on_the_way(idle.next, start).unwrap_or(longest);
            return Some((ticket, Some(Idle { due: 0, ..idle })));
        }
        // The others wait until the continuing readers have had their share.
        let (place, ticket) = self.idle.iter().enumerate().find_map(|(place, idle)| {
            let mut on = self.waiting.iter();
            let next = on.find(|(_, one)| idle.is_near(one.start) && !one.turn.is_closed());
            next.map(|(ticket, _)| (place, *ticket))
        })?;
        Some((ticket, Some(self.idle.swap_remove(place))))
    }
}

impl<M> Idle<M> {
    fn is_near(&self, start: u64) -> bool {
        start.checked_sub(self.next).is_some_and(|ahead| ahead <= NEAR_ENTRIES)
    }

    fn is_free(&self, now: Instant) -> bool {
        self.due == 0 || now.saturating_duration_since(self.since) >= GRACE
    }
}

/// The result of a reader's turn.
#[derive(Debug)]
pub(super) struct Done<M> {
    pub(super) machine: M,
    /// Entries applied, or records loaded, to reach the page.
    pub(super) sought: u64,
    pub(super) page: Page,
    /// The reader needs no further page.
    pub(super) is_last: bool,
}

impl<M> Lease<M> {
    /// Returns the replayer, and sends the page to all readers waiting for it.
    pub(super) fn give_back(mut self, done: Done<M>, now: Instant) {
        let Done { machine, sought, page, is_last } = done;
        self.is_held = false;
        let mut readers = Vec::new();
        {
            let mut state = self.pool.lock();
            state.used -= 1;
            if state.generation == self.generation {
                let served = page.entries.end - page.entries.start;
                let due = if is_last { 0 } else { (self.due + sought).saturating_sub(served) };
                state.idle.push(Idle { machine, next: page.entries.end, due, since: now });
                let here =
                    state.waiting.iter().filter(|(_, one)| page.entries.contains(&one.start));
                let here: Vec<u64> = here.map(|(ticket, _)| *ticket).collect();
                readers.extend(here.iter().filter_map(|ticket| state.waiting.remove(ticket)));
                state.keep(page.clone());
            }
        }
        for reader in readers {
            // Fails if the reader is gone.
            let _gone = reader.turn.send(Grant::Page(page.clone()));
        }
        self.pool.grant(now);
    }
}

impl<M> Drop for Lease<M> {
    /// The reader is gone, or the log could not be read: the next turn starts over.
    fn drop(&mut self) {
        if self.is_held {
            self.pool.lock().used -= 1;
            self.pool.grant(self.given);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: u64 = 100;

    /// Readers of a log of `end` entries without a snapshot: the position that each waits for, and
    /// the number of entries applied for all of them.
    struct Scenario {
        pool: ReplayerPool<u64>,
        end: u64,
        now: Instant,
        readers: Vec<(u64, Option<oneshot::Receiver<Grant<u64>>>)>,
        applied: u64,
    }

    impl Scenario {
        fn new(end: u64, starts: impl IntoIterator<Item = u64>) -> Self {
            let readers = starts.into_iter().map(|start| (start, None)).collect();
            Self {
                pool: ReplayerPool::new(),
                end,
                now: quorate_runtime::clock::Clock::system().now(),
                readers,
                applied: 0,
            }
        }

        /// Every reader asks, and takes its turn if it has one. False: no reader had one.
        fn round(&mut self) -> bool {
            let mut any = false;
            for (position, asked) in &mut self.readers {
                if *position >= self.end {
                    continue;
                }
                let turn = asked.get_or_insert_with(|| self.pool.ask(*position, self.now));
                let Ok(grant) = turn.try_recv() else { continue };
                (any, *asked) = (true, None);
                *position = match grant {
                    Grant::Page(page) => page.entries.end,
                    Grant::Lease(mut lease) => {
                        let at = lease.machine.take().filter(|next| next <= position);
                        let sought = *position - at.unwrap_or(0);
                        let end = (*position + PAGE).min(self.end);
                        self.applied += sought + end - *position;
                        let page = Page { entries: *position..end, ..Page::default() };
                        let is_last = end == self.end;
                        lease.give_back(Done { machine: end, sought, page, is_last }, self.now);
                        end
                    }
                };
            }
            any
        }
    }

    #[tokio::test]
    async fn readers_far_apart_cost_no_more_than_a_few_times_their_distances() {
        const END: u64 = 50_000;
        let starts = [0, 10_000, 20_000, 30_000, 40_000];
        let ways: u64 = starts.iter().map(|start| END - start).sum();
        let mut scenario = Scenario::new(END, starts);
        while scenario.readers.iter().any(|(position, _)| *position < END) {
            assert!(scenario.round(), "some reader's turn: {:?}", scenario.readers);
        }
        assert!(scenario.applied <= 3 * ways, "{} entries for {ways}", scenario.applied);
    }

    #[tokio::test]
    async fn many_readers_of_one_page_each_share_the_positioning() {
        const END: u64 = 1_000_000;
        let mut scenario = Scenario::new(END, (0..500).rev().map(|reader| reader * 2_000));
        while scenario.round() {
            scenario.readers.retain(|(position, _)| position % 2_000 == 0);
            scenario.now += GRACE;
            scenario.pool.free_idle(scenario.now);
        }
        assert!(scenario.readers.is_empty());
        // One by one they cost 250 times the log.
        assert!(scenario.applied <= 25 * END, "{}", scenario.applied);
    }

    #[tokio::test]
    async fn readers_at_one_place_share_what_is_made() {
        const END: u64 = 5_000;
        let mut scenario = Scenario::new(END, [1_000; 50]);
        while scenario.round() {}
        assert!(scenario.readers.iter().all(|(position, _)| *position == END));
        assert!(scenario.applied <= 2 * END, "{}", scenario.applied);
    }

    #[tokio::test]
    async fn a_reader_that_does_not_return_delays_no_other() {
        let mut scenario = Scenario::new(50_000, [30_000, 40_000]);
        assert!(scenario.round());
        // Both continue slowly; a third waits for one of their replayers.
        let mut third = scenario.pool.ask(5_000, scenario.now);
        assert!(third.try_recv().is_err());
        scenario.now += GRACE;
        scenario.pool.free_idle(scenario.now);
        let Ok(Grant::Lease(lease)) = third.try_recv() else { panic!("it waits") };
        // One that is abandoned goes to a waiting reader at once.
        let mut fourth = scenario.pool.ask(5_000, scenario.now);
        let Ok(Grant::Lease(_second)) = fourth.try_recv() else { panic!("it waits") };
        let mut fifth = scenario.pool.ask(5_000, scenario.now);
        assert!(fifth.try_recv().is_err());
        drop(lease);
        assert!(matches!(fifth.try_recv(), Ok(Grant::Lease(Lease { machine: None, .. }))));
    }

    #[tokio::test]
    async fn readers_take_turns_where_there_is_memory_for_one_replayer() {
        let mut scenario = Scenario::new(5_000, [0, 3_000]);
        scenario.pool.set_machines_max(1);
        while scenario.round() {
            let state = scenario.pool.lock();
            assert_eq!(state.idle.len() + state.used, 1);
        }
        assert!(scenario.readers.iter().all(|(position, _)| *position == 5_000));
    }

    #[tokio::test]
    async fn replayers_that_may_be_wrong_are_not_used_again() {
        let scenario = Scenario::new(1_000, []);
        let Ok(Grant::Lease(lease)) = scenario.pool.ask(0, scenario.now).try_recv() else {
            panic!()
        };
        scenario.pool.forget_all();
        let page = Page { entries: 0..PAGE, ..Page::default() };
        lease.give_back(Done { machine: 0, sought: 0, page, is_last: false }, scenario.now);
        let again = scenario.pool.ask(0, scenario.now).try_recv();
        assert!(matches!(again, Ok(Grant::Lease(Lease { machine: None, .. }))), "{again:?}");
    }
}
