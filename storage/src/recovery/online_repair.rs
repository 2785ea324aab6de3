//! Repairs an open log, after a read has found damage.
//!
//! A repair is possible only if it does not move any entry, since the offset index of the open log
//! refers to them. That excludes damage that includes marks in the middle of a group; the next
//! opening repairs it. A sealed segment is written to a new file that is renamed over the damaged
//! one; in the active one, which the writer has open, only the damaged bytes are overwritten.

use std::path::{Path, PathBuf};

use crate::disk::{DiskFault, Folder, OpenMode, QUARANTINE};
use crate::error::{OpenError, ReadError};
use crate::log::append_log::Log;
use crate::log::hard_state::FoundState;
use crate::recovery::diagnose::{Limit, Probe, RepairPlan, probe};
use crate::recovery::repair::{RepairEntries, RepairError, keep, patch, repair};
use crate::recovery::replay::Replay;
use crate::segment::{HEADER_BYTES, SegmentHeader, file_name};

/// Why damage in an open log was not repaired.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OnlineRepairError {
    /// Only the next opening can repair it.
    #[error("this damage cannot be repaired while the log is open")]
    NotInPlace,
    /// The given entries do not fill it, or the disk fails.
    #[error(transparent)]
    Repair(#[from] RepairError),
    /// The segment has been purged.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl OnlineRepairError {
    /// The failed file operation, if that is the cause.
    fn fault(&self) -> Option<&DiskFault> {
        match self {
            Self::Repair(RepairError::Open(OpenError::Disk(fault)))
            | Self::Read(ReadError::Disk(fault)) => Some(fault),
            _ => None,
        }
    }
}

impl From<DiskFault> for OnlineRepairError {
    fn from(fault: DiskFault) -> Self {
        Self::Repair(fault.into())
    }
}

/// Name of an empty file that marks a folder of copied segments as complete.
const COPIED: &str = "complete";

impl Log {
    /// Copies every segment with entries from `first` on to the folder `to`: for entries that are
    /// about to be discarded although they were committed. The copies are durable when this
    /// returns, and the log does not change. A complete copy is kept, an incomplete one is written
    /// again, so `to` must be different for each history. No code removes it.
    ///
    /// # Errors
    /// [`DiskFault`]; an incomplete folder may remain.
    pub fn export_from(&self, first: u64, to: &Path) -> Result<(), DiskFault> {
        let quarantine = Folder::open(self.shared.folder.disk(), to)?;
        if quarantine.file_if_there(COPIED, OpenMode::Read)?.is_some() {
            return Ok(());
        }
        for segment in self.segments().iter().filter(|segment| segment.next_index > first) {
            let name = file_name(segment.id);
            // A segment that was purged meanwhile has no entries from `first` on.
            let Some(file) = self.shared.folder.file_if_there(&name, OpenMode::Read)? else {
                continue;
            };
            let bytes = file.read_up_to(usize::MAX)?;
            // Behind the last record there is only reserved space.
            let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            quarantine.replace(&name, bytes.get(..written).unwrap_or(&bytes))?;
        }
        quarantine.sync()?;
        quarantine.replace(COPIED, &[])?;
        quarantine.sync()
    }

    /// The first damage in the flushed part of a segment, and which entries would fill it. `None`
    /// when it is sound, or was repaired meanwhile. Reads the segment from the disk, not from memory;
    /// changes nothing.
    ///
    /// # Errors
    /// [`OnlineRepairError::NotInPlace`] for damage with too few sound records around it.
    pub fn repair_plan(&self, segment: u64) -> Result<Option<RepairPlan>, OnlineRepairError> {
        let (handle, sealed, next_index) = {
            let state = self.shared.lock();
            let summary = state.segments.get(&segment).map(|segment| segment.summary.clone());
            let summary = summary.ok_or(ReadError::NoSegment { segment })?;
            (state.segment(segment)?, summary.sealed, state.visible.durable_next)
        };
        let file = handle.file().map_err(|error| match error {
            // The file is missing.
            ReadError::Damaged { .. } => OnlineRepairError::NotInPlace,
            error => error.into(),
        })?;
        file.forget_cached();
        let header_of = |bytes: Vec<u8>| SegmentHeader::decode(&bytes);
        let Some(header) = header_of(file.read_up_to(HEADER_BYTES)?) else {
            return Err(OnlineRepairError::NotInPlace);
        };
        let folder = &self.shared.folder;
        let successor = folder.file_if_there(&file_name(segment + 1), OpenMode::Read)?;
        let next = match successor {
            Some(file) => header_of(file.read_up_to(HEADER_BYTES)?),
            None => None,
        };
        let limit = match next {
            Some(next) => Limit::Sealed(next),
            None if sealed => Limit::Footer,
            None => Limit::Last,
        };
        match probe(&file, &header, limit, &mut Replay::new(None))? {
            Probe::Sound { .. } => Ok(None),
            Probe::RepairPlan(plan) => Ok(Some(RepairPlan { next_index, ..*plan })),
            Probe::Unrepairable { .. } => Err(OnlineRepairError::NotInPlace),
        }
    }

    /// Fills damage that [`Self::repair_plan`] found; see [`repair`] for the requirements on the
    /// entries. Blocks for the flush.
    ///
    /// # Errors
    /// [`OnlineRepairError`]; the log is unchanged then, except for a copy in the quarantine. After
    /// a failed flush the log is poisoned: the flush also covered the writer's file or folder, and
    /// the system reports lost writes only once.
    pub fn repair(
        &self,
        plan: &RepairPlan,
        replacement: &RepairEntries,
    ) -> Result<PathBuf, OnlineRepairError> {
        self.fill(plan, replacement).inspect_err(|error| {
            if let Some(fault) = error.fault().filter(|fault| fault.is_failed_flush()) {
                self.shared.poison(fault.clone());
            }
        })
    }

    fn fill(
        &self,
        plan: &RepairPlan,
        replacement: &RepairEntries,
    ) -> Result<PathBuf, OnlineRepairError> {
        let patch = patch(plan, replacement)?;
        if !patch.in_place {
            return Err(OnlineRepairError::NotInPlace);
        }
        let segment = plan.hole.segment;
        let folder = &self.shared.folder;
        let name = file_name(segment);
        // Purges wait, so that none removes the file that is being replaced.
        let _manifest = self.shared.manifest.lock();
        let sealed = {
            let state = self.shared.lock();
            let found = state.segments.get(&segment).map(|segment| segment.summary.sealed);
            found.ok_or(ReadError::NoSegment { segment })?
        };
        if patch.may_hide_hard_state && !FoundState::is_sound_under_writer(folder)? {
            return Err(RepairError::HardStateUnproven.into());
        }
        if sealed {
            let repaired = repair(folder.disk(), folder.path(), plan, replacement)?;
            let file = folder.file(&name, OpenMode::Write)?;
            let mut state = self.shared.lock();
            state.files.forget(segment);
            if let Some(segment) = state.segments.get_mut(&segment) {
                segment.file = segment.file.take().map(|_| file);
            }
            return Ok(repaired.path);
        }
        let handle = self.shared.lock().segment(segment)?;
        let file = handle.file()?;
        let bytes = patch.bytes.len();
        let mut damaged = vec![0; bytes];
        let count = file.read(&mut damaged, plan.damaged_range.start)?;
        damaged.truncate(count);
        keep(folder, QUARANTINE, &name, plan.damaged_range.start, &damaged)?;
        self.shared.flush_for_repair(|| {
            file.write(&patch.bytes, plan.damaged_range.start)?;
            file.sync()
        })?;
        Ok(file.path().to_owned())
    }
}
