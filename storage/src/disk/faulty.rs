//! Wraps a disk and makes chosen calls fail, report false success, or read flipped bits.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::fault::DiskOperation;
use super::{Disk, DiskFile, OpenMode};

/// How long a test waits for a call that it holds.
const PATIENCE: Duration = Duration::from_secs(60);

/// Fault of a chosen call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// It fails with EIO and has no effect.
    Io,
    /// It fails with ENOSPC and has no effect.
    Full,
    /// It fails with EMFILE and has no effect: the process has no descriptors left.
    Descriptors,
    /// It fails with ENOMEM and has no effect.
    Memory,
    /// A write writes only the first half, and returns that length.
    ShortWrite,
    /// It reports success and has no effect.
    Lie,
}

/// A disk over another; clones share the faults.
#[derive(Debug, Clone)]
pub struct FaultyDisk {
    inner: Arc<dyn Disk>,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Debug, Default)]
struct Faults {
    calls: BTreeMap<DiskOperation, u64>,
    planned: Vec<Planned>,
    /// A folder, and the number of flushes in it up to the one that fails.
    failing_flush: Option<(PathBuf, u64)>,
    refused: BTreeSet<DiskOperation>,
    full: bool,
    free: Option<u64>,
    fills: Option<Fill>,
    flips: Vec<Flip>,
    held: Option<(DiskOperation, Holding)>,
    /// The end of a folder's path, and the hold on the next flush in that folder.
    held_flush: Option<(PathBuf, Holding)>,
}

/// The disk's side of a [`HeldCall`].
#[derive(Debug)]
struct Holding {
    begins: SyncSender<()>,
    dropped: Receiver<()>,
}

impl Holding {
    fn new() -> (Self, HeldCall) {
        let ((begins, begun), (until, dropped)) = (mpsc::sync_channel(1), mpsc::sync_channel(1));
        (Self { begins, dropped }, HeldCall { begun, _until: until })
    }

    fn wait(self) {
        let _nobody_waits = self.begins.send(());
        let _is_dropped = self.dropped.recv();
    }
}

#[derive(Debug)]
struct Planned {
    operation: DiskOperation,
    at: u64,
    kind: FaultKind,
}

#[derive(Debug)]
struct Fill {
    suffix: String,
    bytes: u64,
}

#[derive(Debug)]
struct Flip {
    path: PathBuf,
    offset: u64,
    mask: u8,
}

/// A call that does not continue before this is dropped, as it also is when a test fails.
#[derive(Debug)]
pub struct HeldCall {
    begun: Receiver<()>,
    _until: SyncSender<()>,
}

impl HeldCall {
    /// Waits until the call has begun. False: there was none for a minute.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.begun.recv_timeout(PATIENCE).is_ok()
    }
}

impl FaultyDisk {
    /// Wraps `inner`, without any faults yet.
    pub fn new(inner: Arc<dyn Disk>) -> Self {
        Self { inner, faults: Arc::default() }
    }

    /// The `nth` call of `operation` from now, 1 being the next, has the fault `kind`, once.
    pub fn fail(&self, operation: DiskOperation, nth: u64, kind: FaultKind) {
        let mut faults = self.lock();
        let at = faults.calls.get(&operation).copied().unwrap_or(0) + nth;
        faults.planned.push(Planned { operation, at, kind });
    }

    /// The `nth` flush of a file in `dir` from now fails with EIO, once. Flushes of other files do not count, so that
    /// background work cannot take the fault.
    pub fn fail_flush_in(&self, dir: &Path, nth: u64) {
        self.lock().failing_flush = Some((dir.to_owned(), nth));
    }

    /// While refused, every call of `operation` fails with EIO.
    pub fn refuse(&self, operation: DiskOperation, refused: bool) {
        let mut faults = self.lock();
        if refused {
            faults.refused.insert(operation);
        } else {
            faults.refused.remove(&operation);
        }
    }

    /// While full, everything that would take space fails with ENOSPC.
    pub fn set_full(&self, full: bool) {
        let mut faults = self.lock();
        faults.full = full;
        // Also cancels an earlier [`Self::fill_by`].
        faults.fills = None;
    }

    /// Sets the free space that the disk reports; writes are not limited by it.
    pub fn report_free(&self, bytes: u64) {
        self.lock().free = Some(bytes);
    }

    /// The disk becomes full when a file whose name ends with `suffix` would grow beyond `bytes`.
    pub fn fill_by(&self, suffix: &str, bytes: u64) {
        self.lock().fills = Some(Fill { suffix: suffix.to_owned(), bytes });
    }

    /// Reads of `path` see the byte at `offset` combined with `mask` by exclusive or.
    pub fn flip(&self, path: &Path, offset: u64, mask: u8) {
        self.lock().flips.push(Flip { path: path.to_owned(), offset, mask });
    }

    /// The next call of `operation` waits until the result is dropped.
    #[must_use]
    pub fn hold(&self, operation: DiskOperation) -> HeldCall {
        let (holding, call) = Holding::new();
        self.lock().held = Some((operation, holding));
        call
    }

    /// The next flush of a file in a folder whose path ends with `folder` waits until the result is dropped. Flushes of
    /// other files continue, so that background work cannot take its place.
    #[must_use]
    pub fn hold_flush_in(&self, folder: &str) -> HeldCall {
        let (holding, call) = Holding::new();
        self.lock().held_flush = Some((folder.into(), holding));
        call
    }

    /// How often `operation` has been called.
    pub fn calls(&self, operation: DiskOperation) -> u64 {
        self.lock().calls.get(&operation).copied().unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock()
    }

    /// Counts a call. Returns an error, the fault of a call that reports success (`Some`), or
    /// `None` for a normal call.
    fn call(&self, operation: DiskOperation, takes_space: bool) -> io::Result<Option<FaultKind>> {
        let held = self.lock().held.take_if(|(held, ..)| *held == operation);
        if let Some((_, holding)) = held {
            holding.wait();
        }
        let mut faults = self.lock();
        let count = faults.calls.entry(operation).or_default();
        *count += 1;
        let now = *count;
        let planned =
            faults.planned.iter().position(|fault| fault.operation == operation && fault.at == now);
        let kind = planned.map(|place| faults.planned.swap_remove(place).kind);
        match kind {
            Some(FaultKind::Io) => Err(rustix::io::Errno::IO.into()),
            Some(FaultKind::Full) => Err(rustix::io::Errno::NOSPC.into()),
            Some(FaultKind::Descriptors) => Err(rustix::io::Errno::MFILE.into()),
            Some(FaultKind::Memory) => Err(rustix::io::Errno::NOMEM.into()),
            None if faults.refused.contains(&operation) => Err(rustix::io::Errno::IO.into()),
            None if faults.full && takes_space => Err(rustix::io::Errno::NOSPC.into()),
            quiet => Ok(quiet),
        }
    }
}

impl Disk for FaultyDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        match self.call(DiskOperation::CreateDir, false)? {
            Some(_) => Ok(()),
            None => self.inner.create_dir(path),
        }
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.call(DiskOperation::Open, mode == OpenMode::Replace)?;
        let inner = self.inner.open(path, mode)?;
        Ok(Arc::new(FaultyFile { disk: self.clone(), path: path.to_owned(), inner }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.call(DiskOperation::List, false)?;
        self.inner.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self.call(DiskOperation::Rename, false)? {
            Some(_) => Ok(()),
            None => self.inner.rename(from, to),
        }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match self.call(DiskOperation::Remove, false)? {
            Some(_) => Ok(()),
            None => self.inner.remove(path),
        }
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        match self.call(DiskOperation::SyncDir, false)? {
            Some(_) => Ok(()),
            None => self.inner.sync_dir(dir),
        }
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let faults = self.lock();
        if faults.full { Ok(0) } else { faults.free.map_or_else(|| self.inner.free_bytes(dir), Ok) }
    }

    fn total_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.inner.total_bytes(dir)
    }

    fn list_folders(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list_folders(dir)
    }
}

#[derive(Debug)]
struct FaultyFile {
    disk: FaultyDisk,
    path: PathBuf,
    inner: Arc<dyn DiskFile>,
}

impl DiskFile for FaultyFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.call(DiskOperation::Read, false)?;
        let count = self.inner.read_at(buffer, offset)?;
        for flip in self.disk.lock().flips.iter().filter(|flip| flip.path == self.path) {
            let place = flip.offset.checked_sub(offset).and_then(|at| usize::try_from(at).ok());
            if let Some(byte) = place.and_then(|at| buffer.get_mut(..count)?.get_mut(at)) {
                *byte ^= flip.mask;
            }
        }
        Ok(count)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let end = offset + bytes.len() as u64;
        let mut faults = self.disk.lock();
        let fills = faults.fills.take_if(|fill| {
            end > fill.bytes && self.path.to_string_lossy().ends_with(&fill.suffix)
        });
        faults.full |= fills.is_some();
        drop(faults);
        match self.disk.call(DiskOperation::Write, true)? {
            Some(FaultKind::ShortWrite) if bytes.len() > 1 => {
                let (half, _) = bytes.split_at(bytes.len() / 2);
                self.inner.write_at(half, offset)
            }
            Some(FaultKind::Lie) => Ok(bytes.len()),
            _ => self.inner.write_at(bytes, offset),
        }
    }

    fn forget_cached(&self) {
        self.inner.forget_cached();
    }

    fn sync_data(&self) -> io::Result<()> {
        let is_due = |(dir, remaining): &mut (PathBuf, u64)| {
            *remaining = remaining.saturating_sub(u64::from(self.path.starts_with(dir)));
            *remaining == 0
        };
        if self.disk.lock().failing_flush.take_if(is_due).is_some() {
            return Err(rustix::io::Errno::IO.into());
        }
        let is_in = |folder: &Path| self.path.parent().is_some_and(|it| it.ends_with(folder));
        let held = self.disk.lock().held_flush.take_if(|(folder, _)| is_in(folder));
        if let Some((_, holding)) = held {
            holding.wait();
        }
        match self.disk.call(DiskOperation::Sync, false)? {
            Some(_) => Ok(()),
            None => self.inner.sync_data(),
        }
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        match self.disk.call(DiskOperation::Truncate, false)? {
            Some(_) => Ok(()),
            None => self.inner.truncate(bytes),
        }
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        match self.disk.call(DiskOperation::Allocate, true)? {
            Some(_) => Ok(()),
            None => self.inner.allocate(bytes),
        }
    }

    fn size(&self) -> io::Result<u64> {
        self.disk.call(DiskOperation::Size, false)?;
        self.inner.size()
    }

    fn has_name(&self) -> io::Result<bool> {
        self.inner.has_name()
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<Range<u64>>> {
        self.disk.call(DiskOperation::Read, false)?;
        self.inner.next_data(offset)
    }
}
