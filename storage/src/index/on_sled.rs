//! The index on a real disk. No other file uses sled.
//!
//! sled 0.34.7 serves as an ordered map whose content can be rebuilt. Its weaknesses are handled
//! here:
//! - its `flush` reaches the page cache only, so each flush here is followed by an `fdatasync` of
//!   its file, and the directory is made durable once it was created;
//! - records above a quarter of sled's segment go to files that sled never makes durable, so its
//!   segments are 4 MiB and our values below 48 KiB;
//! - it panics on damaged files, so panics are caught in every call, and a store that panicked once
//!   is not used again. A panic on one of sled's own threads cannot be caught here: calls fail from
//!   then on, for the life of the process.

use std::fs::File;
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::store::{Batch, Page, StoreError, Tree, fill_page};

/// Bytes of sled's segments. Its write buffer has the same size and becomes resident as the segment fills, so the memory of
/// a node rises and falls by this much.
const SEGMENT_BYTES: usize = 4 << 20;
/// The same in an index that an earlier release has created. sled cannot change the size of an existing store.
const FORMER_SEGMENT_BYTES: usize = 16 << 20;
/// Size of sled's cache, bytes; scans take more.
const CACHE_BYTES: u64 = 16 << 20;
/// The file with sled's records, in the pinned version. Beside it is `blobs/`, which stays empty.
const FILE: &str = "db";
/// The file with sled's settings, which is written once: lines of text, and a checksum.
const SETTINGS_FILE: &str = "conf";

/// An open sled. Clones share it.
#[derive(Clone)]
pub(super) struct SledStore {
    open: Arc<Open>,
}

struct Open {
    /// `None` only while it is dropped.
    inner: Option<Inner>,
}

struct Inner {
    db: sled::Db,
    trees: Vec<sled::Tree>,
    /// A second handle of sled's file, for the `fdatasync` that sled omits.
    file: File,
}

impl SledStore {
    /// Opens the directory, or creates it.
    pub(super) fn open(dir: &Path) -> Result<Self, StoreError> {
        refuse_if_locked(&dir.join(FILE))?;
        let inner = guarded("open", || {
            let db = sled::Config::new()
                .path(dir)
                .cache_capacity(CACHE_BYTES)
                .segment_size(segment_bytes(dir)?)
                .flush_every_ms(None)
                .open()?;
            let mut trees = Vec::with_capacity(Tree::ALL.len());
            for tree in Tree::ALL {
                trees.push(db.open_tree(tree.name())?);
            }
            // Opening may have created pages and files; make them durable first.
            db.flush()?;
            let file = File::options().read(true).write(true).open(dir.join(FILE))?;
            file.sync_all()?;
            File::open(dir.join(SETTINGS_FILE))?.sync_all()?;
            File::open(dir)?.sync_all()?;
            if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                File::open(parent)?.sync_all()?;
            }
            Ok(Inner { db, trees, file })
        })?;
        Ok(Self { open: Arc::new(Open { inner: Some(inner) }) })
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.open, &other.open)
    }

    pub(super) fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let tree = self.tree(tree)?;
        guarded("get", || Ok(tree.get(key)?.map(|value| Bytes::copy_from_slice(&value))))
    }

    pub(super) fn scan(
        &self,
        tree: Tree,
        range: (Bound<&[u8]>, Bound<&[u8]>),
        items_max: usize,
        bytes_max: usize,
    ) -> Result<Page, StoreError> {
        let tree = self.tree(tree)?;
        guarded("scan", || {
            let items = tree.range::<&[u8], _>(range).map(|item| item.map(copied));
            fill_page(items, items_max, bytes_max)
        })
    }

    pub(super) fn apply(&self, batch: &Batch) -> Result<(), StoreError> {
        let tree = self.tree(batch.tree())?;
        guarded("apply", || {
            let mut changes = sled::Batch::default();
            for (key, value) in batch.changes() {
                match value {
                    Some(value) => changes.insert(&key[..], &value[..]),
                    None => changes.remove(&key[..]),
                }
            }
            tree.apply_batch(changes)
        })
    }

    pub(super) fn flush(&self) -> Result<(), StoreError> {
        let inner = self.inner()?;
        guarded("flush", || {
            inner.db.flush()?;
            inner.file.sync_data()?;
            Ok(())
        })
    }

    fn inner(&self) -> Result<&Inner, StoreError> {
        self.open.inner.as_ref().ok_or_else(closed)
    }

    fn tree(&self, tree: Tree) -> Result<&sled::Tree, StoreError> {
        self.inner()?.trees.get(tree as usize).ok_or_else(closed)
    }
}

impl std::fmt::Debug for SledStore {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("SledStore")
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        // sled flushes when it is dropped, and panics if its files are damaged. The result is
        // ignored: earlier calls have reported the damage, or it does not matter any more.
        let inner = self.inner.take();
        let _: Result<(), _> = catch_unwind(AssertUnwindSafe(|| drop(inner)));
    }
}

/// The size of the segments of the store in `dir`, or of a new one.
fn segment_bytes(dir: &Path) -> Result<usize, sled::Error> {
    let settings = match std::fs::read(dir.join(SETTINGS_FILE)) {
        Err(error) if is_refusal(error.kind()) => return Err(error.into()),
        read => read.unwrap_or_default(),
    };
    let is_set =
        |bytes: &usize| settings.starts_with(format!("segment_size: {bytes}\n").as_bytes());
    match [SEGMENT_BYTES, FORMER_SEGMENT_BYTES].into_iter().find(is_set) {
        Some(bytes) => Ok(bytes),
        // With a wrong size, sled would overlook records.
        None if dir.join(FILE).exists() => {
            Err(sled::Error::Unsupported("the size of its segments is unknown".to_owned()))
        }
        None => Ok(SEGMENT_BYTES),
    }
}

fn closed() -> StoreError {
    StoreError::Broken { call: "get", what: "the store is closed".to_owned() }
}

fn copied((key, value): (sled::IVec, sled::IVec)) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value))
}

/// Runs one call of sled: a panic or reported damage becomes [`StoreError::Broken`], a disk error
/// [`StoreError::Disk`].
fn guarded<T>(
    call: &'static str,
    run: impl FnOnce() -> Result<T, sled::Error>,
) -> Result<T, StoreError> {
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(source))) if is_refusal(source.kind()) => {
            Err(StoreError::Disk { call, source })
        }
        Ok(Err(error)) => Err(StoreError::Broken { call, what: error.to_string() }),
        Err(panic) => Err(StoreError::Broken { call, what: panic_text(&*panic) }),
    }
}

/// A store that is still open, here or in another process, is not damaged. sled reports both by the
/// same kind of error, so the lock is checked first.
fn refuse_if_locked(file: &Path) -> Result<(), StoreError> {
    let Ok(file) = File::open(file) else {
        return Ok(());
    };
    match file.try_lock() {
        Ok(()) | Err(std::fs::TryLockError::Error(_)) => Ok(()),
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(StoreError::Disk { call: "open", source: io::ErrorKind::ResourceBusy.into() })
        }
    }
}

/// Whether the disk refused the request, as opposed to returning wrong bytes.
fn is_refusal(kind: io::ErrorKind) -> bool {
    matches!(
        kind,
        io::ErrorKind::StorageFull
            | io::ErrorKind::QuotaExceeded
            | io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::OutOfMemory
            | io::ErrorKind::WouldBlock
            | io::ErrorKind::ResourceBusy
    )
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
        .unwrap_or_else(|| "a panic without a text".to_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// sled releases its lock shortly after the last handle is dropped.
    fn open_when_unlocked(dir: &Path) -> Result<SledStore, StoreError> {
        for _ in 0..6_000 {
            if refuse_if_locked(&dir.join(FILE)).is_ok() {
                break;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        SledStore::open(dir)
    }

    #[test]
    fn a_new_store_has_a_write_buffer_of_4_mebibytes() {
        let scratch = tempfile::tempdir().unwrap();
        let _store = SledStore::open(scratch.path()).unwrap();
        assert_eq!(segment_bytes(scratch.path()).unwrap(), 4 << 20);
    }

    #[test]
    fn the_store_of_an_earlier_release_keeps_its_content() {
        let scratch = tempfile::tempdir().unwrap();
        {
            let config = sled::Config::new().path(scratch.path()).segment_size(16 << 20);
            let db = config.flush_every_ms(None).open().unwrap();
            db.open_tree(Tree::Meta.name()).unwrap().insert("key", "value").unwrap();
            db.flush().unwrap();
        }
        let store = open_when_unlocked(scratch.path()).unwrap();
        assert_eq!(store.get(Tree::Meta, b"key").unwrap().unwrap(), "value");
    }

    #[test]
    fn a_store_without_its_settings_is_broken() {
        let scratch = tempfile::tempdir().unwrap();
        drop(SledStore::open(scratch.path()).unwrap());
        std::fs::remove_file(scratch.path().join(SETTINGS_FILE)).unwrap();
        let opened = open_when_unlocked(scratch.path());
        assert!(matches!(opened, Err(StoreError::Broken { call: "open", .. })), "{opened:?}");
    }
}
