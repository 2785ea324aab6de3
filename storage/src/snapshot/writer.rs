//! Writes a snapshot record by record, under a temporary name until the last byte is durable.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

use super::format::{
    FOOTER_BYTES, Footer, FormatError, PageBuilder, SnapshotHead, SnapshotId, encode_footer,
    encode_header,
};
use super::reader::SnapshotError;
use crate::disk::{Disk, DiskFile, OpenMode};

/// File name suffix of an unfinished snapshot.
pub(super) const TEMPORARY_SUFFIX: &str = ".writing";
/// Bytes between flushes. A single flush at the end would delay the log's flushes, which share the
/// device.
const FLUSH_EVERY_BYTES: u64 = 8 << 20;
/// Free space below which a snapshot is not continued after a flush, since the log needs it meanwhile:
/// this part of the disk,
const FREE_PART_MIN: u64 = 32;
/// and no more than this.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// The space that a snapshot in this folder leaves free.
pub(super) fn free_min(disk: &dyn Disk, dir: &Path) -> u64 {
    disk.total_bytes(dir)
        .map_or(FREE_BYTES_MIN, |total| (total / FREE_PART_MIN).min(FREE_BYTES_MIN))
}

/// An unfinished snapshot. If it is dropped before [`SnapshotWriter::finish`], its file is removed.
#[derive(Debug)]
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    temporary: PathBuf,
    file: Arc<dyn DiskFile>,
    head: SnapshotHead,
    page: PageBuilder,
    progress: Progress,
    hash: Xxh3Hasher,
    leaves_space: bool,
}

#[derive(Debug, Default)]
struct Progress {
    offset: u64,
    flushed: u64,
    pages: u64,
    records: u64,
    finished: bool,
    /// A write or a flush failed: earlier bytes may be lost, too.
    broken: bool,
}

/// The running hash, wrapped because the library's type has no `Debug`.
struct Xxh3Hasher(Box<Xxh3>);

impl std::fmt::Debug for Xxh3Hasher {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Xxh3")
    }
}

/// A finished, durable snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// Its id.
    pub id: SnapshotId,
    /// Its header.
    pub head: SnapshotHead,
    /// Number of records.
    pub records: u64,
    /// Length of the file.
    pub file_bytes: u64,
}

impl SnapshotWriter {
    /// Begins a file in a folder that exists. One writer at a time per index and term.
    ///
    /// # Errors
    /// [`SnapshotError`] when the head is too large or the disk refuses.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        head: SnapshotHead,
    ) -> Result<Self, SnapshotError> {
        let temporary = dir.join(format!("{:020}-{:020}{TEMPORARY_SUFFIX}", head.index, head.term));
        let header =
            encode_header(&head).map_err(|error| SnapshotError::format(&temporary, error))?;
        let file = disk
            .open(&temporary, OpenMode::Replace)
            .map_err(|error| SnapshotError::disk(&temporary, error))?;
        let mut writer = Self {
            disk,
            dir: dir.to_owned(),
            temporary,
            file,
            head,
            page: PageBuilder::default(),
            progress: Progress::default(),
            hash: Xxh3Hasher(Box::default()),
            leaves_space: true,
        };
        writer.write(&header)?;
        Ok(writer)
    }

    /// Lets the snapshot take the space that it would leave to the log, for a log that waits for this snapshot.
    pub fn use_all_space(&mut self) {
        self.leaves_space = false;
    }

    /// Adds a record.
    ///
    /// # Errors
    /// [`SnapshotError`] when it is larger than the format allows or the disk refuses. The file
    /// cannot be finished after the latter.
    pub fn push(&mut self, record: &[u8]) -> Result<(), SnapshotError> {
        if self.page.is_full_for(record.len()) {
            self.seal_page()?;
        }
        self.page.push(record).map_err(|error| SnapshotError::format(&self.temporary, error))?;
        self.progress.records += 1;
        Ok(())
    }

    /// Adds all records of an iterator.
    ///
    /// # Errors
    /// As [`SnapshotWriter::push`].
    pub fn extend(
        &mut self,
        records: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), SnapshotError> {
        records.into_iter().try_for_each(|record| self.push(&record))
    }

    /// Bytes written so far, for progress.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.progress.offset
    }

    /// Ends the file, flushes it, and gives it its final name. The snapshot is durable when this
    /// returns. After an error there is none; if the final flush of the folder failed, there may be
    /// a complete one.
    ///
    /// # Errors
    /// [`SnapshotError`] when the disk refuses.
    pub fn finish(mut self) -> Result<Written, SnapshotError> {
        self.seal_page()?;
        if self.progress.broken {
            let error = std::io::Error::other("a part of it could not be written");
            return Err(SnapshotError::disk(&self.temporary, error));
        }
        let content_hash = self.hash.0.digest();
        let footer = Footer {
            pages: self.progress.pages,
            records: self.progress.records,
            file_bytes: self.progress.offset + FOOTER_BYTES as u64,
            content_hash,
        };
        self.write(&encode_footer(&footer))?;
        let id = SnapshotId { index: self.head.index, term: self.head.term, content_hash };
        let path = self.dir.join(id.file_name());
        self.file
            .sync_data()
            .and_then(|()| self.disk.rename(&self.temporary, &path))
            .map_err(|error| SnapshotError::disk(&self.temporary, error))?;
        self.progress.finished = true;
        self.disk.sync_dir(&self.dir).map_err(|error| SnapshotError::disk(&self.dir, error))?;
        Ok(Written {
            id,
            head: self.head.clone(),
            records: footer.records,
            file_bytes: footer.file_bytes,
        })
    }

    /// The folder that it writes into.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    fn seal_page(&mut self) -> Result<(), SnapshotError> {
        if self.page.is_empty() {
            return Ok(());
        }
        let page = self.page.seal(self.progress.pages);
        self.progress.pages += 1;
        self.write(&page)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        // Reset at the end, if nothing fails.
        let was_broken = std::mem::replace(&mut self.progress.broken, true);
        let refused = |error| SnapshotError::disk(&self.temporary, error);
        self.file.write_all_at(bytes, self.progress.offset).map_err(refused)?;
        self.hash.0.update(bytes);
        self.progress.offset += bytes.len() as u64;
        if self.progress.offset - self.progress.flushed >= FLUSH_EVERY_BYTES {
            self.file.sync_data().map_err(refused)?;
            self.progress.flushed = self.progress.offset;
            if self.leaves_space
                && self.disk.free_bytes(&self.dir).map_err(refused)?
                    < free_min(&*self.disk, &self.dir)
            {
                return Err(refused(rustix::io::Errno::NOSPC.into()));
            }
        }
        self.progress.broken = was_broken;
        Ok(())
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if !self.progress.finished {
            // A file that cannot be removed now is removed when the catalogue is opened next.
            let _: std::io::Result<()> = self.disk.remove(&self.temporary);
        }
    }
}

impl From<FormatError> for super::reader::SnapshotFault {
    fn from(error: FormatError) -> Self {
        Self::Format(error)
    }
}
