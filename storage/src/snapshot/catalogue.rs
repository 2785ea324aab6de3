//! The snapshots in a folder.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::format::{FormatError, SnapshotHead, SnapshotId};
use super::reader::{SnapshotError, SnapshotFault, SnapshotReader, read};
use super::transfer::{Receiving, SnapshotReceiver, TransferError, TransferProgress, partial_id};
use super::writer::{SnapshotWriter, TEMPORARY_SUFFIX, Written, free_min};
use crate::disk::{Disk, Lack, OpenMode, QUARANTINE, prove_names};

/// Number of files in [`QUARANTINE`] at which [`Catalogue::keep_only`] adds no more.
pub const QUARANTINED_FILES_MAX: usize = 8;
/// Most bytes that one call of [`Catalogue::read_range`] returns.
pub const RANGE_BYTES_MAX: usize = 1 << 20;

/// The cluster, and its lineage, that a folder belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner {
    /// The cluster.
    pub cluster_id: u64,
    /// The lineage.
    pub lineage: u64,
}

/// The snapshots of one folder. Shared by reference; every method may be called from any thread,
/// and none holds the lock during disk operations.
#[derive(Debug)]
pub struct Catalogue {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    owner: Option<Owner>,
    shared: Mutex<Shared>,
    progress: TransferProgress,
}

#[derive(Debug, Default)]
struct Shared {
    kept: BTreeMap<SnapshotId, Kept>,
    generation: u64,
    /// By receiver.
    sent: BTreeMap<u64, Sent>,
    /// Listed snapshots that were read for a transfer, which the receiver may resume at any time.
    transferred: BTreeSet<SnapshotId>,
}

/// The last snapshot that was sent to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// The receiver.
    pub member: u64,
    /// Which one.
    pub snapshot: SnapshotId,
    /// The transfer has ended, with or without success.
    pub is_complete: bool,
}

/// A transfer to a member, until this is dropped.
#[derive(Debug)]
pub struct Sending<'a> {
    catalogue: &'a Catalogue,
    member: u64,
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        if let Some(sent) = self.catalogue.lock().sent.get_mut(&self.member) {
            sent.is_complete = true;
        }
    }
}

/// A snapshot in the catalogue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    /// Which one.
    pub id: SnapshotId,
    /// Its header.
    pub head: SnapshotHead,
    /// Number of records.
    pub records: u64,
    /// Length of the file.
    pub file_bytes: u64,
    /// Whether it was completely read and verified since the catalogue was opened.
    pub verified: bool,
}

/// A file that was removed from the catalogue, and the reason.
#[derive(Debug)]
pub struct QuarantinedSnapshot {
    /// Its name.
    pub name: String,
    /// Its new path; `None` for the file of a later version, which is not moved, only not listed.
    pub moved_to: Option<PathBuf>,
    /// The reason.
    pub error: SnapshotError,
}

/// Why an operation on the catalogue failed.
#[derive(Debug, thiserror::Error)]
pub enum CatalogueError {
    /// The disk refused.
    #[error("snapshot folder {}", path.display())]
    Disk {
        /// The file or folder.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A snapshot could not be written or read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The catalogue does not, or no longer, contain it.
    #[error("there is no snapshot at index {} here", id.index)]
    Unknown {
        /// The requested snapshot.
        id: SnapshotId,
    },
}

impl CatalogueError {
    /// The process resource that was missing, if that is the cause.
    #[must_use]
    pub fn lack(&self) -> Option<Lack> {
        match self {
            Self::Disk { source, .. }
            | Self::Snapshot(SnapshotError { fault: SnapshotFault::Disk(source), .. }) => {
                Lack::of(source)
            }
            Self::Snapshot(_) | Self::Unknown { .. } => None,
        }
    }

    /// Whether space ran out, which is temporary.
    #[must_use]
    pub fn is_full(&self) -> bool {
        match self {
            Self::Disk { source, .. } => crate::disk::is_full(source),
            Self::Snapshot(error) => error.is_full(),
            Self::Unknown { .. } => false,
        }
    }
}

/// Removes what interrupted writes have left in a folder of snapshots, which may be missing.
pub(crate) fn remove_unfinished(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let names = match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        names => names?,
    };
    let mut unfinished = names.iter().filter(|name| name.ends_with(TEMPORARY_SUFFIX));
    unfinished.try_for_each(|name| disk.remove(&dir.join(name)))
}

impl Catalogue {
    /// Opens or creates a folder. Leftovers of interrupted writes are removed; damaged files, and
    /// those of another owner if one is given, are moved to [`QUARANTINE`] and reported. Pages are
    /// not read yet: see [`Catalogue::newest_verified`].
    ///
    /// # Errors
    /// [`CatalogueError::Disk`] when the disk refuses.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        owner: Option<Owner>,
    ) -> Result<(Self, Vec<QuarantinedSnapshot>), CatalogueError> {
        let refused = |source| CatalogueError::Disk { path: dir.to_owned(), source };
        let is_new = disk.list(dir).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        disk.create_dir(dir).map_err(refused)?;
        if !is_new {
            // The log is purged on the basis of this list.
            prove_names(&*disk, dir).map_err(|fault| refused(fault.to_io()))?;
        }
        remove_unfinished(&*disk, dir).map_err(refused)?;
        let names = disk.list(dir).map_err(refused)?;
        let catalogue = Self {
            disk,
            dir: dir.to_owned(),
            owner,
            shared: Mutex::default(),
            progress: TransferProgress::default(),
        };
        let mut quarantined = Vec::new();
        for name in names {
            if SnapshotId::from_file_name(&name).is_some() {
                match catalogue.read_head(&name) {
                    Ok(kept) => {
                        catalogue.lock().kept.insert(kept.id, kept);
                    }
                    Err(error) if error.is_damage() => {
                        quarantined.push(catalogue.move_to_quarantine(&name, error)?);
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok((catalogue, quarantined))
    }

    /// The folder.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Free space on its disk, in bytes; none if that cannot be read.
    #[must_use]
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes(&self.dir).ok()
    }

    /// The free space that a snapshot leaves to others, in bytes.
    #[must_use]
    pub fn free_min(&self) -> u64 {
        free_min(&*self.disk, &self.dir)
    }

    /// All snapshots, newest first.
    #[must_use]
    pub fn list(&self) -> Vec<Kept> {
        self.lock().kept.values().rev().cloned().collect()
    }

    /// The newest snapshot; its pages may not have been verified.
    #[must_use]
    pub fn newest(&self) -> Option<Kept> {
        self.lock().kept.values().next_back().cloned()
    }

    /// The oldest snapshot; its pages may not have been verified.
    #[must_use]
    pub fn oldest(&self) -> Option<Kept> {
        self.lock().kept.values().next().cloned()
    }

    /// A number that increases with every change of the list.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.lock().generation
    }

    /// The newest snapshot that passes a complete verification, which this call does. Damaged ones
    /// are quarantined and reported.
    ///
    /// # Errors
    /// [`CatalogueError`] when the disk refuses.
    pub fn newest_verified(
        &self,
    ) -> Result<(Option<SnapshotReader>, Vec<QuarantinedSnapshot>), CatalogueError> {
        let mut quarantined = Vec::new();
        for kept in self.list() {
            match self.verify(kept.id)? {
                Ok(reader) => return Ok((Some(reader), quarantined)),
                Err(one) => quarantined.push(one),
            }
        }
        Ok((None, quarantined))
    }

    /// Verifies a snapshot completely, as the disk has it, not the system's memory. A damaged one is quarantined,
    /// and the report returned.
    ///
    /// # Errors
    /// [`CatalogueError`] when it is not here, or the disk refuses.
    pub fn check(&self, id: SnapshotId) -> Result<Option<QuarantinedSnapshot>, CatalogueError> {
        if !self.lock().kept.contains_key(&id) {
            return Err(CatalogueError::Unknown { id });
        }
        if let Ok(file) = self.disk.open(&self.path(id), OpenMode::Read) {
            file.forget_cached();
        }
        Ok(self.verify(id)?.err())
    }

    /// Removes every snapshot but this one, because they contain a state that proved wrong. They
    /// are quarantined for examination while fewer than [`QUARANTINED_FILES_MAX`] files are there,
    /// and deleted otherwise. Durable when this returns.
    ///
    /// # Errors
    /// [`CatalogueError::Disk`] when the disk refuses; it can be called again.
    pub fn keep_only(&self, id: SnapshotId) -> Result<(), CatalogueError> {
        let refused = |source| CatalogueError::Disk { path: self.dir.clone(), source };
        for other in self.list().into_iter().map(|kept| kept.id).filter(|other| *other != id) {
            let name = other.file_name();
            if !self.disk.list(&self.dir).map_err(refused)?.contains(&name) {
                // An earlier call failed after moving the file.
                self.disk.sync_dir(&self.dir).map_err(refused)?;
            } else if self.quarantined_files()? < QUARANTINED_FILES_MAX {
                self.to_quarantine(&name)?;
            } else {
                self.disk.remove(&self.path(other)).map_err(refused)?;
                self.disk.sync_dir(&self.dir).map_err(refused)?;
            }
            // Stays listed until its removal is durable: the next start would list it again.
            let mut shared = self.lock();
            shared.kept.remove(&other);
            shared.generation += 1;
        }
        Ok(())
    }

    fn quarantined_files(&self) -> Result<usize, CatalogueError> {
        let quarantine = self.dir.join(QUARANTINE);
        match self.disk.list(&quarantine) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(source) => Err(CatalogueError::Disk { path: quarantine, source }),
            Ok(names) => Ok(names.len()),
        }
    }

    /// Quarantines a snapshot that is intact, but whose content is not trusted.
    ///
    /// # Errors
    /// [`CatalogueError::Disk`] when the disk refuses; the snapshot is no longer listed then.
    pub fn discard(&self, id: SnapshotId) -> Result<PathBuf, CatalogueError> {
        {
            let mut shared = self.lock();
            shared.kept.remove(&id);
            shared.generation += 1;
        }
        self.to_quarantine(&id.file_name())
    }

    /// Opens a snapshot for reading; its pages are checked as they are read.
    ///
    /// # Errors
    /// [`CatalogueError`] when it is not listed, or cannot be opened.
    pub fn reader(&self, id: SnapshotId) -> Result<SnapshotReader, CatalogueError> {
        if !self.lock().kept.contains_key(&id) {
            return Err(CatalogueError::Unknown { id });
        }
        Ok(SnapshotReader::open(&*self.disk, &self.path(id))?)
    }

    /// Quarantines a snapshot that a reader found damaged.
    ///
    /// # Errors
    /// [`CatalogueError::Disk`] when the disk refuses; the snapshot is no longer listed then.
    pub fn quarantine(
        &self,
        id: SnapshotId,
        error: SnapshotError,
    ) -> Result<QuarantinedSnapshot, CatalogueError> {
        {
            let mut shared = self.lock();
            shared.kept.remove(&id);
            shared.generation += 1;
        }
        self.move_to_quarantine(&id.file_name(), error)
    }

    /// Begins a snapshot; [`Catalogue::finish`] ends it.
    ///
    /// # Errors
    /// [`SnapshotError`] when the head is too large or the disk refuses.
    pub fn begin(&self, head: SnapshotHead) -> Result<SnapshotWriter, SnapshotError> {
        SnapshotWriter::create(Arc::clone(&self.disk), &self.dir, head)
    }

    /// Makes a snapshot durable, and lists it.
    ///
    /// # Errors
    /// [`SnapshotError`] when the disk refuses; it is not listed then.
    pub fn finish(&self, writer: SnapshotWriter) -> Result<Kept, SnapshotError> {
        debug_assert_eq!(writer.dir(), self.dir, "a writer of another folder");
        let Written { id, head, records, file_bytes } = writer.finish()?;
        Ok(self.insert(Kept { id, head, records, file_bytes, verified: false }))
    }

    /// Writes a whole snapshot.
    ///
    /// # Errors
    /// As [`Catalogue::begin`], [`SnapshotWriter::push`] and [`Catalogue::finish`].
    pub fn write(
        &self,
        head: SnapshotHead,
        records: impl IntoIterator<Item = Bytes>,
    ) -> Result<Kept, SnapshotError> {
        let mut writer = self.begin(head)?;
        writer.extend(records)?;
        self.finish(writer)
    }

    /// Removes all but the `keep` newest (at least one) snapshots, and the unfinished transfers
    /// that are older than the newest. Those that are kept are verified first; damaged ones are
    /// quarantined and do not count. So nothing is removed unless an intact newer one exists.
    ///
    /// # Errors
    /// [`CatalogueError`] when the disk refuses.
    pub fn prune(
        &self,
        keep: usize,
    ) -> Result<(Vec<SnapshotId>, Vec<QuarantinedSnapshot>), CatalogueError> {
        let (mut whole, mut removed, mut quarantined) = (0, Vec::new(), Vec::new());
        for kept in self.list() {
            if whole >= keep.max(1) {
                self.remove(kept.id)?;
                removed.push(kept.id);
            } else if kept.verified {
                whole += 1;
            } else {
                match self.verify(kept.id)? {
                    Ok(_) => whole += 1,
                    Err(one) => quarantined.push(one),
                }
            }
        }
        self.prune_partials()?;
        Ok((removed, quarantined))
    }

    /// Removes these snapshots, except any that is among the `keep` newest intact ones (at least one), and any that was read
    /// for a transfer. The newest are verified first, as by [`prune`](Self::prune). Returns those that were found damaged.
    ///
    /// # Errors
    /// [`CatalogueError`] when the disk refuses.
    pub fn thin(
        &self,
        unwanted: &[SnapshotId],
        keep: usize,
    ) -> Result<Vec<QuarantinedSnapshot>, CatalogueError> {
        let (mut whole, mut quarantined) = (0, Vec::new());
        for kept in self.list() {
            if whole >= keep.max(1) {
                let is_transferred = self.lock().transferred.contains(&kept.id);
                if unwanted.contains(&kept.id) && !is_transferred {
                    self.remove(kept.id)?;
                }
            } else if !kept.verified
                && let Err(damaged) = self.verify(kept.id)?
            {
                quarantined.push(damaged);
            } else {
                whole += 1;
            }
        }
        Ok(quarantined)
    }

    /// Reads part of a snapshot's file for a transfer: at most `bytes_max` and [`RANGE_BYTES_MAX`]
    /// bytes from `offset` on; empty at and past the end.
    ///
    /// # Errors
    /// [`CatalogueError`] when it is not listed, or cannot be read.
    pub fn read_range(
        &self,
        id: SnapshotId,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Bytes, CatalogueError> {
        let file_bytes = {
            let mut shared = self.lock();
            let Shared { kept, transferred, .. } = &mut *shared;
            let file_bytes = kept.get(&id).ok_or(CatalogueError::Unknown { id })?.file_bytes;
            if transferred.insert(id) {
                transferred.retain(|other| kept.contains_key(other));
            }
            file_bytes
        };
        let rest = usize::try_from(file_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let bytes = rest.min(bytes_max).min(RANGE_BYTES_MAX);
        if bytes == 0 {
            return Ok(Bytes::new());
        }
        let path = self.path(id);
        self.disk
            .open(&path, OpenMode::Read)
            .and_then(|file| read(&*file, offset, bytes))
            .map_err(|source| CatalogueError::Disk { path, source })
    }

    /// Notes that a snapshot is being sent to a member. [`Self::sent`] lists it until it is
    /// [forgotten](Self::forget_sent): the member needs the log after it.
    pub fn sending(&self, member: u64, snapshot: SnapshotId) -> Sending<'_> {
        self.lock().sent.insert(member, Sent { member, snapshot, is_complete: false });
        Sending { catalogue: self, member }
    }

    /// The last snapshot that was sent to each member, unless it was forgotten.
    #[must_use]
    pub fn sent(&self) -> Vec<Sent> {
        self.lock().sent.values().copied().collect()
    }

    /// Forgets what was sent to a member.
    pub fn forget_sent(&self, member: u64) {
        self.lock().sent.remove(&member);
    }

    /// Begins or resumes receiving a snapshot whose file has `file_bytes` bytes.
    ///
    /// # Errors
    /// [`TransferError`] when the disk refuses.
    pub fn receive(
        &self,
        id: SnapshotId,
        file_bytes: u64,
    ) -> Result<SnapshotReceiver, TransferError> {
        let mut receiver =
            SnapshotReceiver::open(Arc::clone(&self.disk), &self.dir, id, file_bytes)?;
        receiver.display(self.progress.clone());
        Ok(receiver)
    }

    /// Progress of the snapshot that is being received now.
    #[must_use]
    pub fn receiving(&self) -> Option<Receiving> {
        self.progress.now()
    }

    /// Verifies a received snapshot, gives it its final name, and lists it.
    ///
    /// # Errors
    /// [`TransferError`] when bytes are missing or wrong, or when it belongs to another owner; it
    /// is not listed then.
    pub fn accept(&self, receiver: SnapshotReceiver) -> Result<Kept, TransferError> {
        let mut kept = receiver.finish(|head| self.check_owner(head))?;
        kept.verified = true;
        Ok(self.insert(kept))
    }

    /// Verifies a received snapshot without listing it: it is not loaded at a start, and does not
    /// allow a purge, before [`accept`](Self::accept).
    ///
    /// # Errors
    /// As [`accept`](Self::accept).
    pub fn examine(&self, receiver: &SnapshotReceiver) -> Result<SnapshotReader, TransferError> {
        receiver.examine(|head| self.check_owner(head))?;
        receiver.reader()
    }

    /// Removes partly received snapshots that end before `index`: a newer one replaces them.
    ///
    /// # Errors
    /// [`CatalogueError::Disk`] when the disk refuses.
    pub fn drop_partials_before(&self, index: u64) -> Result<(), CatalogueError> {
        let refused = |source| CatalogueError::Disk { path: self.dir.clone(), source };
        for name in self.disk.list(&self.dir).map_err(refused)? {
            if partial_id(&name).is_some_and(|(id, _)| id.index < index) {
                self.remove_file(self.dir.join(&name))?;
            }
        }
        Ok(())
    }

    fn insert(&self, kept: Kept) -> Kept {
        let mut shared = self.lock();
        shared.kept.insert(kept.id, kept.clone());
        shared.generation += 1;
        kept
    }

    fn read_head(&self, name: &str) -> Result<Kept, SnapshotError> {
        let path = self.dir.join(name);
        let reader = SnapshotReader::open(&*self.disk, &path)?;
        self.check_owner(reader.head()).map_err(|error| SnapshotError::format(&path, error))?;
        Ok(Kept {
            id: reader.id(),
            head: reader.head().clone(),
            records: reader.record_count(),
            file_bytes: reader.file_bytes(),
            verified: false,
        })
    }

    fn check_owner(&self, head: &SnapshotHead) -> Result<(), FormatError> {
        let found = Owner { cluster_id: head.cluster_id, lineage: head.lineage };
        if self.owner.is_some_and(|owner| owner != found) {
            let Owner { cluster_id, lineage } = found;
            return Err(FormatError::Foreign { cluster_id, lineage });
        }
        Ok(())
    }

    /// Verifies a snapshot completely; the inner error is the report of a damaged one, which was
    /// quarantined.
    fn verify(
        &self,
        id: SnapshotId,
    ) -> Result<Result<SnapshotReader, QuarantinedSnapshot>, CatalogueError> {
        let opened = SnapshotReader::open(&*self.disk, &self.path(id));
        match opened.and_then(|reader| reader.verify().map(|()| reader)) {
            Ok(reader) => {
                if let Some(kept) = self.lock().kept.get_mut(&id) {
                    kept.verified = true;
                }
                Ok(Ok(reader))
            }
            Err(error) if error.is_damage() => Ok(Err(self.quarantine(id, error)?)),
            Err(error) => Err(error.into()),
        }
    }

    fn remove(&self, id: SnapshotId) -> Result<(), CatalogueError> {
        {
            let mut shared = self.lock();
            shared.kept.remove(&id);
            shared.generation += 1;
        }
        self.remove_file(self.path(id))
    }

    /// Another thread that prunes at the same time may have removed the file already.
    fn remove_file(&self, path: PathBuf) -> Result<(), CatalogueError> {
        match self.disk.remove(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(CatalogueError::Disk { path, source })
            }
            _ => Ok(()),
        }
    }

    fn prune_partials(&self) -> Result<(), CatalogueError> {
        let Some(newest) = self.newest() else {
            return Ok(());
        };
        self.drop_partials_before(newest.id.index.saturating_add(1))
    }

    fn move_to_quarantine(
        &self,
        name: &str,
        error: SnapshotError,
    ) -> Result<QuarantinedSnapshot, CatalogueError> {
        if matches!(error.fault, SnapshotFault::Format(FormatError::UnknownVersion { .. })) {
            return Ok(QuarantinedSnapshot { name: name.to_owned(), moved_to: None, error });
        }
        let target = self.to_quarantine(name)?;
        Ok(QuarantinedSnapshot { name: name.to_owned(), moved_to: Some(target), error })
    }

    /// Moves a file to the quarantine, under an unused name.
    fn to_quarantine(&self, name: &str) -> Result<PathBuf, CatalogueError> {
        let quarantine = self.dir.join(QUARANTINE);
        let refused = |source| CatalogueError::Disk { path: quarantine.clone(), source };
        self.disk.create_dir(&quarantine).map_err(refused)?;
        let taken = self.disk.list(&quarantine).map_err(refused)?;
        let target = (0_u64..)
            .map(|number| if number == 0 { name.to_owned() } else { format!("{name}.{number}") })
            .find(|candidate| !taken.contains(candidate))
            .map_or_else(|| quarantine.join(name), |free| quarantine.join(free));
        self.disk
            .rename(&self.dir.join(name), &target)
            .and_then(|()| self.disk.sync_dir(&quarantine))
            .and_then(|()| self.disk.sync_dir(&self.dir))
            .map_err(refused)?;
        Ok(target)
    }

    fn path(&self, id: SnapshotId) -> PathBuf {
        self.dir.join(id.file_name())
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        // Every change under the lock is complete before the lock can be poisoned.
        self.shared.lock()
    }
}
