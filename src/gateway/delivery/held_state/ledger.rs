//! An estimate of the memory that former versions of one log's state keep alive.
//!
//! Versions share all that did not change between them. So each costs what was replaced between it and the next one that is
//! kept, and at most its own size. What was replaced follows from what was written, less the growth of the state. The
//! estimate is too high where the same topics are written again and again.

use std::collections::BTreeMap;
use std::ops::Bound;

/// The figures of a log at one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Mark {
    /// Bytes of all events since the node started.
    pub(super) written: u64,
    pub(super) state_bytes: u64,
}

impl Mark {
    /// Bytes that were replaced or removed between this mark and a later one.
    pub(super) fn replaced_until(self, later: Self) -> u64 {
        let written = later.written.saturating_sub(self.written);
        written.saturating_add(self.state_bytes).saturating_sub(later.state_bytes)
    }

    /// The memory that this version keeps alive beside a later one.
    fn cost_beside(self, later: Self) -> u64 {
        self.replaced_until(later).min(self.state_bytes)
    }
}

/// The versions that are held, and their memory.
#[derive(Debug)]
pub(super) struct Ledger {
    present: Mark,
    /// The mark of each version and the number of its readers, by entry.
    versions: BTreeMap<u64, (Mark, usize)>,
    bytes: u64,
}

impl Ledger {
    /// From the entry and the mark of each reader's version.
    pub(super) fn new(present: Mark, held: impl Iterator<Item = (u64, Mark)>) -> Self {
        let mut versions = BTreeMap::new();
        for (entry, mark) in held {
            versions.entry(entry).or_insert((mark, 0)).1 += 1;
        }
        let marks = || versions.values().map(|(mark, _)| *mark);
        let pairs = marks().zip(marks().skip(1).chain([present]));
        let bytes = pairs.map(|(mark, later)| mark.cost_beside(later)).sum();
        Self { present, versions, bytes }
    }

    /// The memory of all versions beyond that of the present state.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// One reader no longer holds the version of this entry.
    pub(super) fn remove(&mut self, entry: u64) {
        let Some((mark, readers)) = self.versions.get_mut(&entry) else { return };
        *readers -= 1;
        if *readers > 0 {
            return;
        }
        let mark = *mark;
        self.versions.remove(&entry);
        let next = self.versions.range((Bound::Excluded(entry), Bound::Unbounded)).next();
        let next = next.map_or(self.present, |(_, (next, _))| *next);
        if let Some((_, (previous, _))) = self.versions.range(..entry).next_back() {
            self.bytes = self.bytes + previous.cost_beside(next) - previous.cost_beside(mark);
        }
        self.bytes -= mark.cost_beside(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(written: u64, state_bytes: u64) -> Mark {
        Mark { written, state_bytes }
    }

    #[test]
    fn a_version_costs_what_was_replaced_and_at_most_its_size() {
        let cost = |present| Ledger::new(present, [(1, mark(0, 100))].into_iter()).bytes();
        assert_eq!(cost(mark(30, 100)), 30, "values were replaced");
        assert_eq!(cost(mark(30, 130)), 0, "topics were added");
        assert_eq!(cost(mark(1, 41)), 60, "topics were removed");
        assert_eq!(cost(mark(900, 100)), 100, "everything was replaced");
    }

    #[test]
    fn versions_share_what_did_not_change_between_them() {
        let held = [(1, 0), (1, 0), (2, 10), (3, 500)];
        let held = held.into_iter().map(|(entry, written)| (entry, mark(written, 100)));
        let mut ledger = Ledger::new(mark(520, 100), held);
        assert_eq!(ledger.bytes(), 10 + 100 + 20);
        for (entry, left) in [(2, 100 + 20), (1, 100 + 20), (3, 100), (1, 0)] {
            ledger.remove(entry);
            assert_eq!(ledger.bytes(), left, "without {entry}");
        }
    }
}
