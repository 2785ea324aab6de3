//! The entries of one scope of selections, and the sums over them.

use super::{SegmentIndex, Selector};
use crate::hash::{ItemKind, ItemSum, digest, item};

/// Estimated memory of a scope without its name and its entries, in bytes.
const SCOPE_BYTES: usize = 160;
/// Estimated memory of an entry without its selector, in bytes.
pub(super) const ENTRY_BYTES: usize = 32;

/// One entry of a scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// False: it subtracts.
    pub select: bool,
    /// The topics that it adds or subtracts.
    pub selector: Selector,
}

/// The entries of one scope, with the sums that a change of another scope needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) sums: Sums,
    pub(super) entries: Vec<Selection>,
}

/// Sums over entries, so that they need not be visited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Sums {
    pub(super) entries: usize,
    pub(super) compiled_bytes: usize,
    pub(super) bytes: usize,
    /// The share of the state hash. That of a scope is a chain over its entries, since their order
    /// counts, and begins with the scope's name.
    pub(super) hash: ItemSum,
}

impl Scope {
    pub(super) fn new(name: &str, room: usize) -> Self {
        let hash = ItemSum::from_iter([digest(name.as_bytes())]);
        let sums = Sums { bytes: SCOPE_BYTES + name.len(), hash, ..Sums::default() };
        Self { entries: Vec::with_capacity(room), sums }
    }

    /// What is known of the first segments of all paths that it selects.
    pub(super) fn segments(&self) -> Vec<Option<&str>> {
        match self.entries.as_slice() {
            [only] => only.selector.literal_segments(SegmentIndex::SEGMENTS),
            _ => Vec::new(),
        }
    }

    pub(super) fn push(&mut self, entry: Selection) {
        let (sums, selector) = (&mut self.sums, &entry.selector);
        sums.entries += 1;
        sums.compiled_bytes += selector.compiled_bytes();
        sums.bytes += ENTRY_BYTES + selector.bytes();
        let words = [sums.hash.value(), selector.digest(), u64::from(entry.select)];
        sums.hash = ItemSum::from_iter([item(ItemKind::Scope, words)]);
        self.entries.push(entry);
    }
}

impl Sums {
    pub(super) fn add(&mut self, other: Self) {
        self.entries += other.entries;
        self.compiled_bytes += other.compiled_bytes;
        self.bytes += other.bytes;
        self.hash.add(other.hash.value());
    }

    pub(super) fn remove(&mut self, other: Self) {
        self.entries -= other.entries;
        self.compiled_bytes -= other.compiled_bytes;
        self.bytes -= other.bytes;
        self.hash.remove(other.hash.value());
    }
}
