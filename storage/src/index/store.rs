//! The interface of the two stores of the index: sled on a real disk, and for simulation an ordered
//! map in memory that loses unflushed changes at a crash. The tests in `contract.rs` run on both.

use std::io;
use std::ops::Bound;

use bytes::Bytes;

use super::in_memory::MemoryStore;
use super::on_sled::SledStore;

/// Most keys in one batch.
pub const BATCH_KEYS_MAX: usize = 1_024;
/// Values are shorter than this. A leaf of sled holds up to 20 of them after a merge, and must stay below 1 MiB:
/// sled would write a larger one to a separate file that it never flushes.
pub const VALUE_BYTES_LIMIT: usize = 48 << 10;
/// Longest key, bytes.
pub(super) const KEY_BYTES_MAX: usize = 64;

/// The trees of the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tree {
    /// Indexed segments.
    Segments,
    /// Per indexed segment, packed leaves of key → positions.
    Postings,
    /// Commands without effect, of entries that are in no indexed segment.
    Ineffective,
    /// Format and owner.
    Meta,
}

impl Tree {
    /// Every tree, in a fixed order.
    pub const ALL: [Self; 4] = [Self::Segments, Self::Postings, Self::Ineffective, Self::Meta];

    /// The name on disk, which must not change.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Segments => "segments",
            Self::Postings => "postings",
            Self::Ineffective => "ineffective",
            Self::Meta => "meta",
        }
    }
}

/// Changes of one tree that become readable together.
#[derive(Debug, Clone)]
pub(super) struct Batch {
    tree: Tree,
    changes: Vec<(Bytes, Option<Bytes>)>,
}

/// Why a batch refuses a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum BatchError {
    /// The batch has [`BATCH_KEYS_MAX`] keys.
    #[error("the batch is full: {BATCH_KEYS_MAX} keys")]
    Full,
    /// The value is not below [`VALUE_BYTES_LIMIT`].
    #[error("a value of {bytes} bytes is not below {VALUE_BYTES_LIMIT}")]
    ValueTooLarge {
        /// Its length.
        bytes: usize,
    },
    /// The key is longer than [`KEY_BYTES_MAX`].
    #[error("a key of {bytes} bytes is longer than {KEY_BYTES_MAX}")]
    KeyTooLarge {
        /// Its length.
        bytes: usize,
    },
}

impl Batch {
    /// An empty batch for one tree.
    pub(super) fn new(tree: Tree) -> Self {
        Self { tree, changes: Vec::new() }
    }

    /// The tree that it changes.
    pub(super) fn tree(&self) -> Tree {
        self.tree
    }

    /// Whether it has no changes.
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Whether it has [`BATCH_KEYS_MAX`] keys.
    pub(super) fn is_full(&self) -> bool {
        self.changes.len() >= BATCH_KEYS_MAX
    }

    /// Adds a value. Of two under one key the later counts.
    ///
    /// # Errors
    /// [`BatchError`] when a limit is reached; the batch is unchanged then.
    pub(super) fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), BatchError> {
        if value.len() >= VALUE_BYTES_LIMIT {
            return Err(BatchError::ValueTooLarge { bytes: value.len() });
        }
        self.change(key, Some(value))
    }

    /// Adds a removal.
    ///
    /// # Errors
    /// [`BatchError`] when a limit is reached; the batch is unchanged then.
    pub(super) fn remove(&mut self, key: Bytes) -> Result<(), BatchError> {
        self.change(key, None)
    }

    fn change(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), BatchError> {
        if self.is_full() {
            return Err(BatchError::Full);
        }
        if key.len() > KEY_BYTES_MAX {
            return Err(BatchError::KeyTooLarge { bytes: key.len() });
        }
        self.changes.push((key, value));
        Ok(())
    }

    pub(super) fn changes(&self) -> &[(Bytes, Option<Bytes>)] {
        &self.changes
    }
}

/// Part of a tree, in key order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Page {
    /// Keys and values.
    pub(super) items: Vec<(Bytes, Bytes)>,
    /// Whether the range ends here; otherwise the next page begins after the last key.
    pub(super) complete: bool,
}

/// Why a call of a store failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    /// It panicked, or found its files damaged. It must not be used again.
    #[error("the store failed in {call}: {what}")]
    Broken {
        /// Which call.
        call: &'static str,
        /// The message, for people.
        what: String,
    },
    /// The disk refused (full, no permission …). The store's content is intact.
    #[error("the disk refused in {call}")]
    Disk {
        /// Which call.
        call: &'static str,
        /// The disk's error.
        source: io::Error,
    },
}

/// One of the two stores.
#[derive(Debug, Clone)]
pub(super) enum Store {
    /// On a real disk.
    Sled(SledStore),
    /// In memory, for simulation.
    Memory(MemoryStore),
}

impl Store {
    /// Whether both are handles of the same open store.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Sled(one), Self::Sled(other)) => one.is_same(other),
            (Self::Memory(one), Self::Memory(other)) => one.is_same(other),
            (Self::Sled(_), Self::Memory(_)) | (Self::Memory(_), Self::Sled(_)) => false,
        }
    }

    /// One value.
    pub(super) fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self {
            Self::Sled(store) => store.get(tree, key),
            Self::Memory(store) => Ok(store.get(tree, key)),
        }
    }

    /// Keys and values of a range in order: at most `items_max`, and no further one once
    /// `bytes_max` are reached, so a page of a range that is not empty is not empty.
    pub(super) fn scan(
        &self,
        tree: Tree,
        range: (Bound<&[u8]>, Bound<&[u8]>),
        items_max: usize,
        bytes_max: usize,
    ) -> Result<Page, StoreError> {
        if is_empty(range) {
            return Ok(Page { items: Vec::new(), complete: true });
        }
        match self {
            Self::Sled(store) => store.scan(tree, range, items_max, bytes_max),
            Self::Memory(store) => Ok(store.scan(tree, range, items_max, bytes_max)),
        }
    }

    /// Makes a batch readable; it is durable after the next [`Store::flush`].
    pub(super) fn apply(&self, batch: &Batch) -> Result<(), StoreError> {
        match self {
            Self::Sled(store) => store.apply(batch),
            Self::Memory(store) => {
                store.apply(batch);
                Ok(())
            }
        }
    }

    /// Makes everything applied durable.
    pub(super) fn flush(&self) -> Result<(), StoreError> {
        match self {
            Self::Sled(store) => store.flush(),
            Self::Memory(store) => store.flush(),
        }
    }
}

/// Fills a page from an ordered iterator; shared by both stores, so that they page alike.
pub(super) fn fill_page<E>(
    items: impl Iterator<Item = Result<(Bytes, Bytes), E>>,
    items_max: usize,
    bytes_max: usize,
) -> Result<Page, E> {
    let mut page = Page { items: Vec::new(), complete: false };
    let mut bytes = 0;
    for item in items {
        if page.items.len() >= items_max.max(1) || (bytes >= bytes_max && bytes > 0) {
            return Ok(page);
        }
        let (key, value) = item?;
        bytes += key.len() + value.len();
        page.items.push((key, value));
    }
    page.complete = true;
    Ok(page)
}

/// Whether a range is empty; ordered maps panic on such ranges.
fn is_empty(range: (Bound<&[u8]>, Bound<&[u8]>)) -> bool {
    match range {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start), Bound::Excluded(end))
        | (Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => start >= end,
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
    }
}
