//! Receives a snapshot's file in byte ranges: in order, resumable, verified when complete.
//!
//! The bytes are written to a partial file that is named after the snapshot and its length. A
//! restart checks the pages of that file and continues behind the last intact one, so a crash that
//! loses or damages its end costs at most one flush interval of the transfer.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::catalogue::Kept;
use super::format::{
    FOOTER_BYTES, FormatError, HEADER_FIXED_BYTES, PAGE_HEAD_BYTES, SnapshotHead, SnapshotId,
    decode_header, decode_page, header_bytes, page_body_bytes,
};
use super::reader::{SnapshotError, SnapshotReader, read};
use crate::disk::{Disk, DiskFile, OpenMode};

/// File name suffix of a partial file.
const PARTIAL_SUFFIX: &str = ".partial";
/// Bytes between flushes of the partial file.
const FLUSH_EVERY_BYTES: u64 = 8 << 20;

/// Progress of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receiving {
    /// The snapshot.
    pub id: SnapshotId,
    /// Bytes received: the offset to request next.
    pub received: u64,
    /// Bytes of the whole file.
    pub file_bytes: u64,
}

/// Shows the progress of the transfer that is under way; clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct TransferProgress(Arc<Mutex<Option<Receiving>>>);

impl TransferProgress {
    pub(super) fn now(&self) -> Option<Receiving> {
        *self.0.lock()
    }

    fn set(&self, status: Option<Receiving>) {
        *self.0.lock() = status;
    }
}

/// Ends the display when the receiver is dropped.
#[derive(Debug, Default)]
struct Displayed(TransferProgress);

impl Drop for Displayed {
    fn drop(&mut self) {
        self.0.set(None);
    }
}

/// Why a transfer failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The range does not begin where the last one ended.
    #[error("a range begins at {given} instead of {expected}")]
    Offset {
        /// Where it should begin.
        expected: u64,
        /// Where it begins.
        given: u64,
    },
    /// More bytes than were announced.
    #[error("the file has {file_bytes} bytes and the range ends at {end}")]
    TooLong {
        /// Announced.
        file_bytes: u64,
        /// Given.
        end: u64,
    },
    /// Some bytes are missing.
    #[error("only {received} of {file_bytes} bytes were received")]
    Incomplete {
        /// Bytes received.
        received: u64,
        /// Bytes announced.
        file_bytes: u64,
    },
    /// The complete file is not the announced snapshot. It was removed; the sender still has it.
    #[error("what was received is not the snapshot that was announced")]
    Rejected(#[source] SnapshotError),
    /// The disk refused.
    #[error("the partial file")]
    Disk(#[source] SnapshotError),
}

/// A snapshot that is being received from another node. If it is dropped unfinished, the partial
/// file remains.
#[derive(Debug)]
pub struct SnapshotReceiver {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    partial: PathBuf,
    file: Arc<dyn DiskFile>,
    status: Receiving,
    flushed: u64,
    displayed: Displayed,
}

impl SnapshotReceiver {
    /// Begins a transfer, or resumes that of an earlier call or process.
    ///
    /// # Errors
    /// [`TransferError::Disk`].
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        id: SnapshotId,
        file_bytes: u64,
    ) -> Result<Self, TransferError> {
        let name = partial_name(id, file_bytes);
        let partial = dir.join(&name);
        let refused = |error| TransferError::Disk(SnapshotError::disk(&partial, error));
        let known = disk.list(dir).map_err(refused)?.contains(&name);
        let mode = if known { OpenMode::Write } else { OpenMode::Replace };
        let file = disk.open(&partial, mode).map_err(refused)?;
        let mut received = 0;
        if known {
            received = sound_prefix(&*file, file_bytes).map_err(refused)?;
            file.truncate(received).map_err(refused)?;
        } else {
            disk.sync_dir(dir).map_err(refused)?;
        }
        let status = Receiving { id, received, file_bytes };
        let (dir, displayed) = (dir.to_owned(), Displayed::default());
        Ok(Self { disk, dir, partial, file, status, flushed: received, displayed })
    }

    /// Shows its progress there until it is dropped.
    pub(super) fn display(&mut self, progress: TransferProgress) {
        progress.set(Some(self.status));
        self.displayed = Displayed(progress);
    }

    /// The progress.
    #[must_use]
    pub fn status(&self) -> Receiving {
        self.status
    }

    /// Whether all bytes were received.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.status.received == self.status.file_bytes
    }

    /// Takes the next range.
    ///
    /// # Errors
    /// [`TransferError`]; the range is not accepted then, and the transfer may continue at
    /// [`Receiving::received`]. After a failed flush that is the start.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<Receiving, TransferError> {
        let Receiving { received, file_bytes, .. } = self.status;
        if offset != received {
            return Err(TransferError::Offset { expected: received, given: offset });
        }
        let end = received.saturating_add(bytes.len() as u64);
        if end > file_bytes {
            return Err(TransferError::TooLong { file_bytes, end });
        }
        let refused = |error| TransferError::Disk(SnapshotError::disk(&self.partial, error));
        self.file.write_all_at(bytes, offset).map_err(refused)?;
        if end - self.flushed >= FLUSH_EVERY_BYTES {
            if let Err(error) = self.file.sync_data() {
                let refusal = refused(error);
                self.start_over();
                return Err(refusal);
            }
            self.flushed = end;
        }
        self.status.received = end;
        self.displayed.0.set(Some(self.status));
        Ok(self.status)
    }

    /// Discards what was received: after a failed flush the data is readable, but may not be on
    /// disk.
    fn start_over(&mut self) {
        if self.file.truncate(0).is_err() {
            // Without a name it can be neither resumed nor finished.
            let _: std::io::Result<()> = self.disk.remove(&self.partial);
        }
        self.status.received = 0;
        self.flushed = 0;
    }

    /// Flushes, verifies every byte, and gives the file its final name.
    pub(super) fn finish(
        mut self,
        check: impl FnOnce(&SnapshotHead) -> Result<(), FormatError>,
    ) -> Result<Kept, TransferError> {
        let refused = |error| TransferError::Disk(SnapshotError::disk(&self.partial, error));
        if self.is_complete()
            && let Err(error) = self.file.sync_data()
        {
            let refusal = refused(error);
            self.start_over();
            return Err(refusal);
        }
        let kept = self.examine(check)?;
        self.disk
            .rename(&self.partial, &self.dir.join(kept.id.file_name()))
            .and_then(|()| self.disk.sync_dir(&self.dir))
            .map_err(refused)?;
        Ok(kept)
    }

    /// Verifies every byte. A file that is not the announced snapshot is removed.
    pub(super) fn examine(
        &self,
        check: impl FnOnce(&SnapshotHead) -> Result<(), FormatError>,
    ) -> Result<Kept, TransferError> {
        let Receiving { received, file_bytes, .. } = self.status;
        if !self.is_complete() {
            return Err(TransferError::Incomplete { received, file_bytes });
        }
        match self.verified(check) {
            Ok(kept) => Ok(kept),
            Err(error) if error.is_damage() => {
                let refused =
                    |error| TransferError::Disk(SnapshotError::disk(&self.partial, error));
                self.disk.remove(&self.partial).map_err(refused)?;
                Err(TransferError::Rejected(error))
            }
            Err(error) => Err(TransferError::Disk(error)),
        }
    }

    /// Opens the complete partial file as a snapshot.
    pub(super) fn reader(&self) -> Result<SnapshotReader, TransferError> {
        SnapshotReader::open(&*self.disk, &self.partial).map_err(TransferError::Disk)
    }

    fn verified(
        &self,
        check: impl FnOnce(&SnapshotHead) -> Result<(), FormatError>,
    ) -> Result<Kept, SnapshotError> {
        let reader = SnapshotReader::open(&*self.disk, &self.partial)?;
        if reader.id() != self.status.id {
            return Err(SnapshotError::format(&self.partial, FormatError::Name));
        }
        check(reader.head()).map_err(|error| SnapshotError::format(&self.partial, error))?;
        reader.verify()?;
        Ok(Kept {
            id: reader.id(),
            head: reader.head().clone(),
            records: reader.record_count(),
            file_bytes: reader.file_bytes(),
            verified: true,
        })
    }
}

fn partial_name(id: SnapshotId, file_bytes: u64) -> String {
    format!("{}.{file_bytes}{PARTIAL_SUFFIX}", id.file_name())
}

/// The snapshot and the length in a partial file's name.
pub(super) fn partial_id(name: &str) -> Option<(SnapshotId, u64)> {
    let (file_name, length) = name.strip_suffix(PARTIAL_SUFFIX)?.rsplit_once('.')?;
    Some((SnapshotId::from_file_name(file_name)?, length.parse().ok()?))
}

/// Length of the intact header and pages of a partial file, from which the transfer can be resumed;
/// the complete file is verified at the end.
fn sound_prefix(file: &dyn DiskFile, file_bytes: u64) -> std::io::Result<u64> {
    let size = file.size()?.min(file_bytes.saturating_sub(FOOTER_BYTES as u64));
    if size < HEADER_FIXED_BYTES as u64 {
        return Ok(0);
    }
    let Ok(length) = header_bytes(&read(file, 0, 16)?) else {
        return Ok(0);
    };
    if size < length as u64 || decode_header(&read(file, 0, length)?).is_err() {
        return Ok(0);
    }
    let (mut offset, mut pages) = (length as u64, 0);
    while size - offset >= PAGE_HEAD_BYTES as u64 {
        let Ok(body_bytes) = page_body_bytes(&read(file, offset, PAGE_HEAD_BYTES)?) else {
            break;
        };
        let page_bytes = PAGE_HEAD_BYTES + body_bytes;
        if size - offset < page_bytes as u64
            || decode_page(&read(file, offset, page_bytes)?, pages).is_err()
        {
            break;
        }
        offset += page_bytes as u64;
        pages += 1;
    }
    Ok(offset)
}
