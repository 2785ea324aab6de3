//! Consecutive blocks with an index by topic, so that a reader finds its events without examining the others.
//!
//! The index is built when the first reader needs it, and all later readers share it. It groups the events by topic, and has
//! one table of the topics for each *shape* that readers have asked for. For example, `devices/7/commands` and
//! `devices/8/commands` use one table, and `+/7/commands` uses another.
//!
//! | the patterns cover | the reader |
//! |---|---|
//! | few events | merges the events of their topics |
//! | many events | scans an array of topic numbers, and asks its filter once about each topic |
//! | many topics | does the same, and shares the answers with the readers that have an equal filter |

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};

use super::Block;
use super::excerpt::Excerpt;
use super::filter::{
    Filter, FilterIdentity, Key, Pattern, Shape, control_key, control_keys, key_in,
};
use crate::log_state::replay::budget::{Charge, ReaderBudget, ReaderMemory};
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::Position;
use quorate_domain::topic::info::TopicInfo;

/// Up to this number of unread events, a reader examines each of them instead of using the index.
const UNINDEXED_EVENTS_MAX: usize = 16;
/// The most events that a reader merges from the lists of their topics.
const MERGED_EVENTS_MAX: usize = 1_024;
/// With more covered topics than this, the answers of a filter are shared.
const PRIVATE_TOPICS_MAX: usize = 256;
/// Filters whose answers are kept.
const SHARED_FILTERS_MAX: usize = 16;
/// Tables for shapes with a wildcard. A pattern of a further shape uses the table of its literal branch.
const WILDCARD_TABLES_MAX: usize = 4;

/// What is known about a topic and a filter.
mod verdict {
    pub(super) const NOT_COVERED: u8 = 0;
    pub(super) const UNKNOWN: u8 = 1;
    pub(super) const UNWANTED: u8 = 2;
    pub(super) const WANTED: u8 = 3;
}

/// Pairs of a key and a number, in rising order.
type Table = Arc<[(Key, u32)]>;
/// One [`verdict`] for each topic.
type Verdicts = Arc<[AtomicU8]>;

/// Blocks in the order of their entries. Their events are numbered from zero across all blocks.
#[derive(Debug)]
pub struct IndexedBlocks {
    blocks: Vec<Arc<Block>>,
    /// The number of each block's first event.
    starts: Vec<u32>,
    events: u32,
    index: OnceLock<Index>,
    caches: Mutex<Caches>,
}

#[derive(Debug)]
struct Index {
    /// The number of each event's topic; `u32::MAX` for an event without one.
    topic_of: Vec<u32>,
    /// The events with a topic, ordered by topic.
    by_topic: Vec<u32>,
    /// Where each topic begins in `by_topic`, and the end of the last one.
    topic_starts: Vec<u32>,
    /// The other events, by their control keys.
    controls: Vec<(Key, u32)>,
}

#[derive(Debug)]
struct Caches {
    tables: Vec<(Shape, Table)>,
    verdicts: VecDeque<(FilterIdentity, Verdicts)>,
    charge: Charge,
}

impl Default for IndexedBlocks {
    fn default() -> Self {
        Self::new(Vec::new(), &ReaderBudget::default())
    }
}

impl IndexedBlocks {
    /// The index will count in `budget`.
    #[must_use]
    pub fn new(blocks: Vec<Arc<Block>>, budget: &ReaderBudget) -> Self {
        let mut events = 0;
        let start = |block: &Arc<Block>| {
            let next = events + block.events.len() as u32;
            std::mem::replace(&mut events, next)
        };
        let starts = blocks.iter().map(start).collect();
        let charge = budget.charge(ReaderMemory::Indexes, 0);
        let caches = Mutex::new(Caches { tables: Vec::new(), verdicts: VecDeque::new(), charge });
        Self { blocks, starts, events, index: OnceLock::new(), caches }
    }

    pub(in crate::log_state) fn blocks(&self) -> &[Arc<Block>] {
        &self.blocks
    }

    /// Continues an excerpt until it is full. True: it has reached the end of the last block.
    pub fn select(&self, filter: &dyn Filter, excerpt: &mut Excerpt) -> bool {
        let first = self.first_after(excerpt.until());
        let is_complete = match (self.events - first) as usize {
            0..=UNINDEXED_EVENTS_MAX => self.examine_each(first, filter, excerpt),
            _ => self.look_up(first, filter, excerpt),
        };
        if let Some(last) = self.blocks.last().filter(|_| is_complete) {
            excerpt.pass(Position::end_of_entry(last.entry));
        }
        is_complete
    }

    fn first_after(&self, position: Position) -> u32 {
        let place = self.blocks.partition_point(|block| block.after(position).is_empty());
        match self.blocks.get(place).zip(self.starts.get(place)) {
            Some((block, start)) => {
                start + (block.events.len() - block.after(position).len()) as u32
            }
            None => self.events,
        }
    }

    fn locate(&self, number: u32) -> Option<(&Arc<Block>, usize)> {
        let place = self.starts.partition_point(|start| *start <= number).checked_sub(1)?;
        Some((self.blocks.get(place)?, (number - self.starts.get(place)?) as usize))
    }

    fn event(&self, number: u32) -> Option<&Event> {
        self.locate(number).and_then(|(block, number)| block.events.get(number))
    }

    fn topic(&self, index: &Index, topic: u32) -> Option<&TopicInfo> {
        self.event(*index.events_of(topic).first()?)?.effect.topic()
    }

    fn is_addition_or_removal(&self, number: u32) -> bool {
        let effect = self.event(number).map(|event| &event.effect);
        matches!(effect, Some(Effect::TopicAdded(_) | Effect::TopicRemoved(_)))
    }

    /// Adds events in rising order, until the excerpt is full. Takes at least one. True: it has all.
    fn take(&self, numbers: &[u32], excerpt: &mut Excerpt) -> bool {
        for (taken, number) in numbers.iter().enumerate() {
            if taken > 0 && excerpt.is_full() {
                return false;
            }
            if let Some((block, number)) = self.locate(*number) {
                excerpt.push(block, number);
            }
        }
        true
    }

    fn examine_each(&self, first: u32, filter: &dyn Filter, excerpt: &mut Excerpt) -> bool {
        let is_wanted = |number: &u32| {
            let Some(Event { effect, .. }) = self.event(*number) else { return false };
            match effect.topic() {
                Some(topic) => {
                    filter.follows_other_topics() && self.is_addition_or_removal(*number)
                        || filter.wants(topic)
                }
                None => control_key(effect).is_some_and(|key| control_keys(filter).contains(&key)),
            }
        };
        let numbers: Vec<u32> = (first..self.events).filter(is_wanted).collect();
        excerpt.count_examined((self.events - first) as usize - numbers.len());
        self.take(&numbers, excerpt)
    }

    fn look_up(&self, first: u32, filter: &dyn Filter, excerpt: &mut Excerpt) -> bool {
        let index = self.index.get_or_init(|| {
            excerpt.count_examined(self.events as usize);
            let index = Index::of(&self.blocks);
            self.lock().count_memory(&index);
            index
        });
        let controls = control_keys(filter).into_iter().flat_map(|key| find(&index.controls, key));
        let mut numbers: Vec<u32> =
            controls.map(|(_, number)| *number).filter(|number| *number >= first).collect();
        let few = self.covered(index, filter, PRIVATE_TOPICS_MAX);
        let unread = |topic: &u32| {
            let events = index.events_of(*topic);
            events.get(events.partition_point(|number| *number < first)..).unwrap_or_default()
        };
        let is_short = |topics: &&Vec<u32>| {
            topics.iter().map(|topic| unread(topic).len()).sum::<usize>() <= MERGED_EVENTS_MAX
        };
        let Some(topics) = few.as_ref().filter(is_short) else {
            numbers.sort_unstable();
            let verdicts = match &few {
                Some(topics) => index.verdicts(Some(topics)),
                None => self.shared_verdicts(index, filter),
            };
            return self.scan(index, first, &numbers, &verdicts, filter, excerpt);
        };
        for topic in topics.iter().filter(|topic| !unread(topic).is_empty()) {
            let events = unread(topic).iter().copied();
            if self.topic(index, *topic).is_some_and(|topic| filter.wants(topic)) {
                numbers.extend(events);
                continue;
            }
            excerpt.count_examined(1);
            if filter.follows_other_topics() {
                numbers.extend(events.filter(|number| self.is_addition_or_removal(*number)));
            }
        }
        numbers.sort_unstable();
        self.take(&numbers, excerpt)
    }

    /// `controls` are the wanted events without a topic, in rising order.
    fn scan(
        &self,
        index: &Index,
        first: u32,
        controls: &[u32],
        verdicts: &Verdicts,
        filter: &dyn Filter,
        excerpt: &mut Excerpt,
    ) -> bool {
        let follows_others = filter.follows_other_topics();
        for (number, topic) in (first..).zip(index.topic_of.iter().skip(first as usize)) {
            let verdict = verdicts.get(*topic as usize);
            let is_wanted = match verdict.map(|verdict| (verdict, verdict.load(Ordering::Relaxed)))
            {
                None if controls.binary_search(&number).is_ok() => true,
                None | Some((_, verdict::NOT_COVERED)) => continue,
                Some((_, verdict::UNWANTED)) if !follows_others => continue,
                Some((_, verdict::UNWANTED)) => self.is_addition_or_removal(number),
                Some((_, verdict::WANTED)) => true,
                Some((unknown, _)) => {
                    let wants = self.topic(index, *topic).is_some_and(|topic| filter.wants(topic));
                    let verdict = if wants { verdict::WANTED } else { verdict::UNWANTED };
                    unknown.store(verdict, Ordering::Relaxed);
                    wants || follows_others && self.is_addition_or_removal(number)
                }
            };
            let Some((block, place)) = self.locate(number) else { continue };
            if is_wanted {
                excerpt.push(block, place);
            } else if let Some(event) = block.events.get(place) {
                excerpt.count_examined(1);
                excerpt.pass(event.position);
            }
            if excerpt.is_full() {
                return number + 1 == self.events;
            }
        }
        true
    }

    /// The topics that the patterns of a filter cover, in rising order; `None` if they find more than `most`.
    fn covered(&self, index: &Index, filter: &dyn Filter, most: usize) -> Option<Vec<u32>> {
        let mut topics = Vec::new();
        for pattern in filter.patterns().iter() {
            let Some((table, key)) = self.table_for(index, pattern) else {
                return (index.topics() as usize <= most).then(|| (0..index.topics()).collect());
            };
            let found = find(&table, key);
            if topics.len() + found.len() > most {
                return None;
            }
            topics.extend(found.iter().map(|(_, topic)| *topic));
        }
        topics.sort_unstable();
        topics.dedup();
        Some(topics)
    }

    /// The table and the key with which a pattern finds its topics; `None` if it covers all.
    fn table_for(&self, index: &Index, pattern: &Pattern) -> Option<(Table, Key)> {
        let mut caches = self.lock();
        let has_wildcard = |shape: Shape| shape & (shape + 1) != 0;
        let wildcards = caches.tables.iter().filter(|(shape, _)| has_wildcard(*shape)).count();
        for lookup in [pattern.exact, pattern.branch].into_iter().filter(|it| it.shape != 0) {
            if let Some((_, table)) = caches.tables.iter().find(|(shape, _)| *shape == lookup.shape)
            {
                return Some((Arc::clone(table), lookup.key));
            }
            if has_wildcard(lookup.shape) && wildcards >= WILDCARD_TABLES_MAX {
                continue;
            }
            let row = |topic| Some((key_in(lookup.shape, &self.topic(index, topic)?.path)?, topic));
            let mut rows: Vec<_> = (0..index.topics()).filter_map(row).collect();
            rows.sort_unstable();
            let table = Table::from(rows);
            caches.tables.push((lookup.shape, Arc::clone(&table)));
            caches.count_memory(index);
            return Some((table, lookup.key));
        }
        None
    }

    fn shared_verdicts(&self, index: &Index, filter: &dyn Filter) -> Verdicts {
        let kept = self.lock().verdicts.clone();
        if let Some((_, verdicts)) = kept.iter().find(|(identity, _)| filter.has_identity(identity))
        {
            return Arc::clone(verdicts);
        }
        let covered = self.covered(index, filter, index.topics() as usize);
        let verdicts = index.verdicts(covered.as_deref());
        if let Some(identity) = filter.identity() {
            let mut caches = self.lock();
            caches.verdicts.truncate(SHARED_FILTERS_MAX - 1);
            caches.verdicts.push_front((identity, Arc::clone(&verdicts)));
            caches.count_memory(index);
        }
        verdicts
    }

    fn lock(&self) -> MutexGuard<'_, Caches> {
        self.caches.lock()
    }
}

impl Index {
    fn of(blocks: &[Arc<Block>]) -> Self {
        let mut with_topic = Vec::new();
        let mut controls = Vec::new();
        let mut events = 0;
        for Event { effect, .. } in blocks.iter().flat_map(|block| &block.events) {
            match effect.topic() {
                Some(topic) => with_topic.push((topic.id, events)),
                None => controls.extend(control_key(effect).map(|key| (key, events))),
            }
            events += 1;
        }
        with_topic.sort_unstable();
        controls.sort_unstable();
        let mut topic_of = vec![u32::MAX; events as usize];
        let mut topic_starts = vec![0];
        let mut end = 0;
        for (topic, group) in (0..).zip(with_topic.chunk_by(|one, other| one.0 == other.0)) {
            for (_, number) in group {
                if let Some(slot) = topic_of.get_mut(*number as usize) {
                    *slot = topic;
                }
            }
            end += group.len() as u32;
            topic_starts.push(end);
        }
        let by_topic = with_topic.iter().map(|(_, number)| *number).collect();
        Self { topic_of, by_topic, topic_starts, controls }
    }

    fn topics(&self) -> u32 {
        self.topic_starts.len() as u32 - 1
    }

    fn events_of(&self, topic: u32) -> &[u32] {
        let Some(&[start, end]) = self.topic_starts.get(topic as usize..topic as usize + 2) else {
            return &[];
        };
        self.by_topic.get(start as usize..end as usize).unwrap_or_default()
    }

    /// Verdicts that leave these topics to be decided; `None` leaves all.
    fn verdicts(&self, covered: Option<&[u32]>) -> Verdicts {
        let others = if covered.is_some() { verdict::NOT_COVERED } else { verdict::UNKNOWN };
        let verdicts: Verdicts = (0..self.topics()).map(|_| AtomicU8::new(others)).collect();
        for verdict in covered.into_iter().flatten().filter_map(|it| verdicts.get(*it as usize)) {
            verdict.store(verdict::UNKNOWN, Ordering::Relaxed);
        }
        verdicts
    }
}

impl Caches {
    fn count_memory(&mut self, index: &Index) {
        let numbers = index.topic_of.len() + index.by_topic.len() + index.topic_starts.len();
        let tables = self.tables.iter().map(|(_, table)| size_of_val(&**table));
        let verdicts = self.verdicts.iter().map(|(_, verdicts)| verdicts.len());
        let bytes = numbers * size_of::<u32>()
            + size_of_val(index.controls.as_slice())
            + tables.chain(verdicts).sum::<usize>();
        self.charge.set(bytes as u64);
    }
}

/// The rows of a table that have a key.
fn find(table: &[(Key, u32)], key: Key) -> &[(Key, u32)] {
    let rest = table.get(table.partition_point(|(other, _)| *other < key)..).unwrap_or_default();
    rest.get(..rest.partition_point(|(other, _)| *other == key)).unwrap_or_default()
}
