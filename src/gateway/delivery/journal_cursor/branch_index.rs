//! The newest entries with a value in each branch, so that a reader passes the others without reading them.
//!
//! A device selects little of what a fleet publishes. Without this, each one that comes back reads all that was published in
//! its absence, from memory or by applying the log again. Only a node with lasting sessions of MQTT has the index.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use quorate_domain::effect::Effect;
use quorate_domain::id::Position;
use quorate_replication::Replication;
use quorate_replication::log_state::{Block, Journal, Read};
use quorate_runtime::entropy::HashMap;
use quorate_runtime::supervisor::Supervisor;

/// Branches that are remembered, in 21 MB. At the limit the older half is forgotten.
const INDEXED_BRANCHES_MAX: usize = 400_000;
/// Entries that are remembered of each.
const ENTRIES: usize = 4;
/// Events that are indexed before other tasks take their turn.
const EVENTS_PER_STEP: usize = 1_024;
/// Between two updates while no reader asks.
const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct BranchIndex {
    journal: Journal,
    indexed: Mutex<Indexed>,
}

/// Complete for the entries above `after`, up to `until`.
#[derive(Debug, Default)]
struct Indexed {
    /// By the hash of the branch's path: newest first, then zeros. Branches of one hash count as one.
    entries: HashMap<u64, [u64; ENTRIES]>,
    after: u64,
    until: u64,
    /// Of the journal, when the index began.
    resets: u64,
}

impl BranchIndex {
    /// Begins with the events in memory, and follows the journal until the group stops.
    pub(crate) fn start(replication: &Replication, supervisor: &Supervisor) -> Arc<Self> {
        let index =
            Arc::new(Self { journal: replication.journal().clone(), indexed: Mutex::default() });
        let followed = Arc::clone(&index);
        supervisor.spawn_until_stop("branch index", async move {
            loop {
                while followed.updated().1 {
                    tokio::task::yield_now().await;
                }
                tokio::time::sleep(INTERVAL).await;
            }
        });
        let extending = Arc::clone(&index).extend_backwards(replication.clone());
        supervisor.spawn_until_stop("branch index of the past", extending);
        index
    }

    /// Reads the log once for all sessions whose positions have left the memory.
    async fn extend_backwards(self: Arc<Self>, replication: Replication) {
        let Indexed { after: first, resets, .. } = *self.updated().0;
        let view = replication.view();
        let mut entries: Vec<u64> = view
            .sessions()
            .queue_positions()
            .map(|it| it.index.entry().saturating_sub(1))
            .collect();
        drop(view);
        entries.sort_unstable();
        let purged =
            entries.partition_point(|it| !replication.remembers(Position::end_of_entry(*it)));
        let Some(&after) = entries.get(purged).filter(|oldest| **oldest < first) else { return };
        let mut whole = Indexed { after, until: after, resets, ..Indexed::default() };
        let (mut reader, mut events) = (replication.journal_reader(), 0);
        loop {
            match reader.after(Position::end_of_entry(whole.until), 1).await {
                Read::Blocks(blocks) => events += whole.add_blocks(&blocks),
                Read::CaughtUp => break,
                Read::Gone { .. } => return,
            }
            if events >= EVENTS_PER_STEP {
                events = 0;
                tokio::task::yield_now().await;
            }
        }
        *self.updated().0 = whole;
    }

    /// A later position up to which no value follows `after` in these branches, if one is known.
    pub(crate) fn quiet_until<'a>(
        &self,
        branches: impl Iterator<Item = &'a str>,
        after: Position,
    ) -> Option<Position> {
        self.updated().0.quiet_until(branches, after)
    }

    /// The index after one more step; true if the journal may have more.
    fn updated(&self) -> (MutexGuard<'_, Indexed>, bool) {
        let mut indexed = self.indexed.lock().unwrap_or_else(PoisonError::into_inner);
        let (resets, applied, mut events) = (self.journal.resets(), self.journal.applied_now(), 0);
        if indexed.resets != resets {
            *indexed = Indexed { resets, ..Indexed::default() };
        }
        while events < EVENTS_PER_STEP {
            match self.journal.after(Position::end_of_entry(indexed.until), 1) {
                Read::CaughtUp => {
                    indexed.until = indexed.until.max(applied);
                    return (indexed, false);
                }
                Read::Gone { oldest } => (indexed.after, indexed.until) = (oldest, oldest),
                Read::Blocks(blocks) => events += indexed.add_blocks(&blocks),
            }
        }
        (indexed, true)
    }
}

impl Indexed {
    /// Takes the next blocks; gives the number of their events.
    fn add_blocks(&mut self, blocks: &[Arc<Block>]) -> usize {
        for event in blocks.iter().flat_map(|block| &block.events) {
            self.until = event.position.index.entry();
            if let Effect::Value { topic, .. } = &event.effect {
                topic.path.prefixes().for_each(|branch| self.add(branch));
            }
        }
        blocks.iter().map(|block| block.events.len()).sum()
    }

    /// The entry `until` has a value in this branch.
    fn add(&mut self, branch: &str) {
        if self.entries.len() >= INDEXED_BRANCHES_MAX {
            let mut newest: Vec<u64> = self.entries.values().map(|entries| entries[0]).collect();
            self.after = self.after.max(*newest.select_nth_unstable(INDEXED_BRANCHES_MAX / 2).1);
            let kept: Vec<_> =
                self.entries.drain().filter(|(_, entries)| entries[0] > self.after).collect();
            self.entries.extend(kept);
        }
        let entries = self.entries.entry(xxh3_64(branch.as_bytes())).or_default();
        if entries[0] != self.until {
            entries.rotate_right(1);
            entries[0] = self.until;
        }
    }

    fn quiet_until<'a>(
        &self,
        branches: impl Iterator<Item = &'a str>,
        after: Position,
    ) -> Option<Position> {
        let is_ahead = |entry| Position::end_of_entry(entry) > after;
        let mut until = Some(self.until).filter(|_| !is_ahead(self.after))?;
        for entries in branches.filter_map(|branch| self.entries.get(&xxh3_64(branch.as_bytes()))) {
            // If all are ahead, forgotten ones may be too.
            let ahead = entries.iter().position(|entry| !is_ahead(*entry))?;
            until = entries.iter().take(ahead).fold(until, |until, next| until.min(next - 1));
        }
        is_ahead(until).then(|| Position::end_of_entry(until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::Index;

    fn quiet(indexed: &Indexed, branches: &[&str], after: u64) -> Option<u64> {
        let until = indexed.quiet_until(branches.iter().copied(), Position::end_of_entry(after));
        until.map(|until| until.index.entry())
    }

    #[test]
    fn a_reader_passes_only_entries_that_are_known_to_have_no_value_for_it() {
        let mut indexed = Indexed { after: 5, ..Indexed::default() };
        for (entry, branch) in
            [(10, "a"), (20, "a"), (25, "b"), (30, "a"), (40, "a"), (50, "a"), (60, "c")]
        {
            indexed.until = entry;
            indexed.add(branch);
        }
        let of_a = [5, 20, 29, 30, 50, 60].map(|after| quiet(&indexed, &["a"], after));
        assert_eq!(of_a, [None, Some(29), None, Some(39), Some(60), None]);
        assert_eq!([4, 5].map(|after| quiet(&indexed, &["c", "b", "d"], after)), [None, Some(24)]);
        let inside = Position { index: Index::new(25, 0), ordinal: 0 };
        assert_eq!(indexed.quiet_until(["b"].into_iter(), inside), None);
    }

    #[test]
    fn entries_of_forgotten_branches_are_not_passed() {
        let (mut indexed, last) = (Indexed::default(), INDEXED_BRANCHES_MAX as u64 + 1);
        for entry in 1..=last {
            indexed.until = entry;
            indexed.add(&entry.to_string());
        }
        assert_eq!(indexed.entries.len(), INDEXED_BRANCHES_MAX / 2);
        assert_eq!([1, last - 9].map(|after| quiet(&indexed, &["9"], after)), [None, Some(last)]);
    }
}
