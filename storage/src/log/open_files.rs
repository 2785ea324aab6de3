//! A cache of open files of sealed segments: bounded, so that a long log does not take one
//! descriptor per segment.

use std::collections::VecDeque;
use std::io;

use parking_lot::{Mutex, MutexGuard};

use crate::disk::{DiskFault, Folder, Lack, NamedFile, OpenMode};
use crate::error::ReadError;
use crate::record::{Damage, Position};
use crate::segment::file_name;

/// Most files of sealed segments that are kept open; readers may briefly hold more.
pub const OPEN_FILES_MAX: usize = 64;

/// The most recently read files. Has a separate lock: a slow open delays readers only.
#[derive(Debug)]
pub(crate) struct OpenFiles {
    folder: Folder,
    recent: Mutex<Recent>,
}

#[derive(Debug, Default)]
struct Recent {
    /// In the order of use, the most recent last.
    files: VecDeque<(u64, NamedFile)>,
    /// The first segment that has not been removed.
    first: u64,
    /// Counts replaced and removed files: a file that was opened before such a change is not
    /// cached.
    changes: u64,
}

impl OpenFiles {
    pub(crate) fn new(folder: Folder) -> Self {
        Self { folder, recent: Mutex::default() }
    }

    /// The file of a segment that is, or recently was, part of the log.
    ///
    /// # Errors
    /// [`ReadError::NoSegment`] when it has been removed meanwhile.
    pub(crate) fn get(&self, id: u64) -> Result<NamedFile, ReadError> {
        let changes = {
            let mut recent = self.lock();
            if let Some(file) = recent.take(id) {
                recent.keep(id, file.clone());
                return Ok(file);
            }
            recent.changes
        };
        let opened = match self.open(id) {
            Err(fault) if fault.lack() == Some(Lack::Descriptors) => {
                self.lock().files.clear();
                self.open(id)
            }
            opened => opened,
        };
        let mut recent = self.lock();
        let file = opened.map_err(|fault| match fault.kind {
            io::ErrorKind::NotFound if id < recent.first => ReadError::NoSegment { segment: id },
            // The segment is part of the log and was not purged.
            io::ErrorKind::NotFound => {
                ReadError::damaged(Position { segment: id, offset: 0 }, Damage::Missing)
            }
            _ => ReadError::Disk(fault),
        })?;
        if recent.changes == changes {
            recent.keep(id, file.clone());
        }
        Ok(file)
    }

    /// The segments before this one are about to be removed.
    pub(crate) fn forget_before(&self, first: u64) {
        let mut recent = self.lock();
        recent.first = recent.first.max(first);
        recent.changes += 1;
        recent.files.retain(|(id, _)| *id >= first);
    }

    /// The segment's file has been replaced.
    pub(crate) fn forget(&self, id: u64) {
        let mut recent = self.lock();
        recent.changes += 1;
        recent.take(id);
    }

    fn open(&self, id: u64) -> Result<NamedFile, DiskFault> {
        self.folder.file(&file_name(id), OpenMode::Read)
    }

    fn lock(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock()
    }
}

impl Recent {
    fn take(&mut self, id: u64) -> Option<NamedFile> {
        let place = self.files.iter().position(|(known, _)| *known == id)?;
        self.files.remove(place).map(|(_, file)| file)
    }

    fn keep(&mut self, id: u64, file: NamedFile) {
        // Two readers may have opened it at once.
        self.take(id);
        if self.files.len() >= OPEN_FILES_MAX {
            self.files.pop_front();
        }
        self.files.push_back((id, file));
    }
}
