//! Which entries have events in which branches, so that a reader passes the others without reading them.
//!
//! Events are summarised while they are in the ring, or else when the first reader gets them from disk. When
//! the summaries exceed their memory, the oldest one absorbs its neighbour and keeps only the newest entries of each branch. A
//! device that rarely gets a message then still finds it directly, and a busy branch is read page by page.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::log_state::journal::Block;
use crate::log_state::journal::filter::{Key, keys_of};
use crate::log_state::replay::budget::{Charge, ReaderBudget, ReaderMemory};

/// The memory of all summaries in a cluster without sessions, unless an eighth of the readers' budget is less.
const SUMMARIES_BYTES_MAX: u64 = 16 << 20;
/// Their further memory for each session. A fleet adds a posting whenever a device connects or leaves, and would otherwise displace
/// the summaries that its sleeping devices need.
const SUMMARY_BYTES_PER_SESSION: u64 = 128;
/// Neighbours are merged up to this number of postings, so that a reader consults few summaries.
const MERGED_POSTINGS_MAX: usize = 65_536;
/// The entries that the oldest summary keeps of each branch.
const THINNED_ENTRIES: usize = 4;
/// The most entries that one summary covers, so that their offsets fit into a posting.
const ENTRIES_MAX: u64 = 1 << 31;

/// A key, and the offset of an entry with that key. The lowest bit says that the earlier entries of the summary may have the
/// key too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Posting(Key, u32);

impl Posting {
    fn offset(self) -> u64 {
        u64::from(self.1 >> 1)
    }

    fn covers_earlier(self) -> bool {
        self.1 & 1 != 0
    }
}

#[derive(Debug)]
struct Summary {
    entries: Range<u64>,
    /// In rising order.
    postings: Vec<Posting>,
    _charge: Charge,
}

/// The summaries of one log.
#[derive(Debug, Default)]
pub(super) struct Summaries {
    known: Mutex<Known>,
    /// Held while a summary is added, so that readers wait only while the result is stored.
    adding: Mutex<()>,
    sessions: AtomicU64,
}

#[derive(Debug, Clone, Default)]
struct Known {
    /// By first entry. They do not overlap.
    summaries: Arc<BTreeMap<u64, Arc<Summary>>>,
    /// Summaries of an earlier generation may describe the events of a wrong state.
    generation: u64,
    /// The end of the newest summary that was dropped for lack of memory.
    dropped_until: u64,
}

impl Summaries {
    /// Records the number of sessions, on which the memory of the summaries depends.
    pub(super) fn set_sessions(&self, sessions: usize) {
        self.sessions.store(sessions as u64, Ordering::Relaxed);
    }

    /// The first entry from `start` on that may have one of the keys, or that no summary covers.
    pub(super) fn next(&self, keys: &[Key], mut start: u64, generation: u64) -> u64 {
        let summaries = self.of_generation(generation);
        while let Some(summary) = covering(&summaries, start) {
            let found = keys.iter().filter_map(|key| summary.next(*key, start)).min();
            match found {
                Some(entry) => return entry,
                None => start = summary.entries.end,
            }
        }
        start
    }

    /// Summarises the blocks of a range of entries, up to the first entry that another summary covers. Takes milliseconds.
    pub(super) fn add(
        &self,
        entries: &Range<u64>,
        blocks: &[Arc<Block>],
        generation: u64,
        budget: &ReaderBudget,
    ) {
        let _adding = self.adding.lock();
        let mut summaries = BTreeMap::clone(&self.of_generation(generation));
        let start = covering(&summaries, entries.start).map_or(entries.start, |it| it.entries.end);
        let later = summaries.range(start..).next().map_or(u64::MAX, |(first, _)| *first);
        let end = entries.end.min(later).min(start + ENTRIES_MAX);
        if start >= end {
            return;
        }
        let mut new = Summary::of(start..end, blocks, budget);
        if let Some(before) = start.checked_sub(1).and_then(|last| covering(&summaries, last))
            && before.postings.len() + new.postings.len() <= MERGED_POSTINGS_MAX
            && let Some(merged) = before.merged(&new, usize::MAX, budget)
        {
            new = merged;
        }
        summaries.insert(new.entries.start, Arc::new(new));
        let dropped_until = shrink(&mut summaries, self.sessions.load(Ordering::Relaxed), budget);
        let dropped_until = dropped_until.max(self.dropped_until(generation));
        let mut known = self.lock();
        if known.generation <= generation {
            *known = Known { summaries: Arc::new(summaries), generation, dropped_until };
        }
    }

    /// A new summary of the entries before this one would not stay.
    pub(super) fn dropped_until(&self, generation: u64) -> u64 {
        let known = self.lock();
        if known.generation == generation { known.dropped_until } else { 0 }
    }

    fn of_generation(&self, generation: u64) -> Arc<BTreeMap<u64, Arc<Summary>>> {
        let known = self.lock().clone();
        if known.generation == generation { known.summaries } else { Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }
}

fn covering(summaries: &BTreeMap<u64, Arc<Summary>>, entry: u64) -> Option<&Arc<Summary>> {
    let (_, summary) = summaries.range(..=entry).next_back()?;
    summary.entries.contains(&entry).then_some(summary)
}

/// Thins out or drops the oldest summaries until all fit into their memory. Returns the end of the last one that it dropped, or 0.
fn shrink(
    summaries: &mut BTreeMap<u64, Arc<Summary>>,
    sessions: u64,
    budget: &ReaderBudget,
) -> u64 {
    let bytes_max =
        (SUMMARIES_BYTES_MAX + sessions * SUMMARY_BYTES_PER_SESSION).min(budget.limit() / 8);
    // The oldest summary is sorted again whenever it absorbs a neighbour, so it does not grow with the sessions.
    let oldest_bytes_max = bytes_max.min(SUMMARIES_BYTES_MAX) / 2;
    let mut dropped_until = 0;
    while summaries.values().map(|summary| summary.bytes()).sum::<u64>() > bytes_max
        && let Some((first, oldest)) = summaries.pop_first()
    {
        let next = summaries.get(&oldest.entries.end);
        let merged = next.and_then(|next| oldest.merged(next, THINNED_ENTRIES, budget));
        if let Some(merged) = merged.filter(|merged| merged.bytes() <= oldest_bytes_max) {
            summaries.remove(&oldest.entries.end);
            summaries.insert(first, Arc::new(merged));
        } else {
            dropped_until = oldest.entries.end;
        }
    }
    dropped_until
}

impl Summary {
    fn of(entries: Range<u64>, blocks: &[Arc<Block>], budget: &ReaderBudget) -> Self {
        let mut postings = Vec::new();
        for block in blocks.iter().filter(|block| entries.contains(&block.entry)) {
            let offset = ((block.entry - entries.start) << 1) as u32;
            for event in &block.events {
                keys_of(&event.effect, |key| postings.push(Posting(key, offset)));
            }
        }
        postings.sort_unstable();
        postings.dedup();
        Self::new(entries, postings, budget)
    }

    fn new(entries: Range<u64>, mut postings: Vec<Posting>, budget: &ReaderBudget) -> Self {
        postings.shrink_to_fit();
        let charge = budget.charge(ReaderMemory::Indexes, size_of_val(postings.as_slice()) as u64);
        Self { entries, postings, _charge: charge }
    }

    fn bytes(&self) -> u64 {
        (size_of::<Self>() + size_of_val(self.postings.as_slice())) as u64
    }

    /// This summary and the one that directly follows it, with at most so many exact entries of each key.
    fn merged(&self, next: &Self, entries_max: usize, budget: &ReaderBudget) -> Option<Self> {
        let entries = self.entries.start..next.entries.end;
        if entries.end - entries.start > ENTRIES_MAX {
            return None;
        }
        let shift = ((next.entries.start - entries.start) << 1) as u32;
        let shifted =
            next.postings.iter().map(|Posting(key, offset)| Posting(*key, offset + shift));
        let mut all: Vec<Posting> = self.postings.iter().copied().chain(shifted).collect();
        // The stable sort finds the two runs.
        all.sort();
        let mut postings = Vec::with_capacity(all.len());
        for of_key in all.chunk_by(|one, other| one.0 == other.0) {
            let (older, newest) = of_key.split_at(of_key.len().saturating_sub(entries_max));
            postings.extend(older.last().map(|Posting(key, offset)| Posting(*key, offset | 1)));
            postings.extend(newest);
        }
        Some(Self::new(entries, postings, budget))
    }

    /// The first entry from `start` on that may have a key. `start` is one of the summary's entries.
    fn next(&self, key: Key, start: u64) -> Option<u64> {
        let from = Posting(key, ((start - self.entries.start) << 1) as u32);
        let found = self.postings.get(self.postings.partition_point(|it| *it < from))?;
        let entry = self.entries.start + found.offset();
        (found.0 == key).then_some(if found.covers_earlier() { start } else { entry })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_state::journal::filter::branch_keys;
    use crate::log_state::journal::tests::{Branches, values};

    fn keys(branch: &str) -> Vec<Key> {
        branch_keys(&Branches::of(&[branch])).unwrap()
    }

    #[test]
    fn a_reader_passes_only_entries_that_are_known_to_have_nothing_for_it() {
        let (summaries, budget) = (Summaries::default(), ReaderBudget::default());
        let blocks = [values(12, &["a/1", "b/1"]), values(25, &["a/2"]), values(44, &["a/1"])];
        for entries in [10..20, 15..30, 40..50] {
            summaries.add(&entries, &blocks, 0, &budget);
        }
        let next = |branch, start| summaries.next(&keys(branch), start, 0);
        assert_eq!([5, 10, 13, 40, 45].map(|start| next("a/1", start)), [5, 12, 30, 44, 50]);
        assert_eq!(["a", "a/2", "c"].map(|branch| next(branch, 13)), [25, 25, 30]);
        assert_eq!(summaries.next(&keys("c"), 10, 1), 10);
        assert_eq!(branch_keys(&Branches::of(&["a", ""])), None);
    }

    #[test]
    fn a_fleet_does_not_displace_the_summaries_of_its_sleeping_devices() {
        let budget = ReaderBudget::default();
        let first_kept = |sessions| {
            let of_entry = |entry: u64| {
                let postings = (0..1 << 16).map(|key| Posting(((entry as Key) << 16) + key, 0));
                (entry, Arc::new(Summary::new(entry..entry + 1, postings.collect(), &budget)))
            };
            let mut summaries = (0..56).map(of_entry).collect();
            let dropped_until = shrink(&mut summaries, sessions, &budget);
            let first = summaries.into_keys().next();
            assert_eq!(first, Some(dropped_until));
            first
        };
        assert!(first_kept(0) > Some(0));
        assert_eq!(first_kept(200_000), Some(0));
    }

    #[test]
    fn summaries_at_their_limit_keep_the_entries_of_quiet_branches() {
        let (summaries, budget) = (Summaries::default(), ReaderBudget::new(16 << 20, 0));
        let busy: Vec<String> = (0..1_000).map(|number| format!("busy/{number}")).collect();
        let busy: Vec<&str> = busy.iter().map(String::as_str).collect();
        for entry in 0..600 {
            let block = values(entry, if entry == 7 { &["quiet/1"] } else { &busy });
            summaries.add(&(entry..entry + 1), &[block], 0, &budget);
            assert!(budget.used_for(ReaderMemory::Indexes) <= 2 << 20);
        }
        assert_eq!([0, 8].map(|start| summaries.next(&keys("quiet"), start, 0)), [7, 600]);
        for start in (0..600).filter(|start| *start != 7) {
            assert_eq!(summaries.next(&keys("busy/5"), start, 0), start);
        }
    }
}
