//! The entries of one scope of selections, and the sums over them.

use std::sync::Arc;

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

/// The entries of one scope. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Scope {
    /// Each named subscription has such a scope, which needs no allocation.
    One(Selection),
    /// At least two, with the sums that a change of another scope needs.
    Several(Arc<(Sums, Vec<Selection>)>),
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
    /// `None` without entries.
    pub(super) fn new(name: &str, entries: Vec<Selection>) -> Option<Self> {
        match <[Selection; 1]>::try_from(entries) {
            Ok([only]) => Some(Self::One(only)),
            Err(entries) if entries.is_empty() => None,
            Err(entries) => Some(Self::Several(Arc::new((Sums::of(name, &entries), entries)))),
        }
    }

    pub(super) fn entries(&self) -> &[Selection] {
        match self {
            Self::One(only) => std::slice::from_ref(only),
            Self::Several(several) => &several.1,
        }
    }

    pub(super) fn sums(&self, name: &str) -> Sums {
        match self {
            Self::One(_) => Sums::of(name, self.entries()),
            Self::Several(several) => several.0,
        }
    }

    /// What is known of the first segments of all paths that it selects.
    pub(super) fn segments(&self) -> Vec<Option<&str>> {
        match self {
            Self::One(only) => only.selector.literal_segments(SegmentIndex::SEGMENTS),
            Self::Several(_) => Vec::new(),
        }
    }

    pub(super) fn with(self, name: &str, entry: Selection) -> Self {
        let sums = self.sums(name).with(&entry);
        let mut entries = match self {
            Self::One(only) => vec![only],
            Self::Several(several) => Arc::unwrap_or_clone(several).1,
        };
        entries.push(entry);
        Self::Several(Arc::new((sums, entries)))
    }
}

impl Sums {
    fn of(name: &str, entries: &[Selection]) -> Self {
        let hash = ItemSum::from_iter([digest(name.as_bytes())]);
        let empty = Self { bytes: SCOPE_BYTES + name.len(), hash, ..Self::default() };
        entries.iter().fold(empty, Self::with)
    }

    /// The sums of a scope with a further entry.
    fn with(self, Selection { select, selector }: &Selection) -> Self {
        let words = [self.hash.value(), selector.digest(), u64::from(*select)];
        Self {
            entries: self.entries + 1,
            compiled_bytes: self.compiled_bytes + selector.compiled_bytes(),
            bytes: self.bytes + ENTRY_BYTES + selector.bytes(),
            hash: ItemSum::from_iter([item(ItemKind::Scope, words)]),
        }
    }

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
