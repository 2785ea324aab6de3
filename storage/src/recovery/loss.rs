//! Opens a damaged log without the lost entries: the last resort of a node that has no peer to
//! repair it.
//!
//! At each hole the log keeps what can still be applied: everything behind the hole, if a snapshot
//! covers the hole; otherwise everything before it. Discarded segments move to `quarantine/`;
//! nothing is deleted. The remaining log opens like any other. The caller begins a new lineage
//! first, so that positions of the old history are not mistaken for positions of the new one.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::diagnose::{Diagnosis, RepairPlan, Unrepairable, survey};
use super::repair::{
    RepairEntries, RepairError, begin_after, free_name, repair, write_filler, write_whole,
};
use crate::damage::{Cut, Hole};
use crate::disk::{Disk, DiskFault, Folder, OpenMode, QUARANTINE};
use crate::error::OpenError;
use crate::log::append_log::Log;
use crate::log::hard_state::HardStateFile;
use crate::log::manifest::{self, Bound, Manifest, ManifestFile};
use crate::log::options::LogOptions;
use crate::record::{MARK_HEAD_BYTES, Position, RecordKind, write_durable_mark};
use crate::segment::{HEADER_BYTES, ScanFault, Scanner, SegmentHeader, file_name, id_of};

/// Most holes that one call removes; each takes a read of the whole log.
const HOLES_MAX: usize = 4_096;

/// The last entry of a verified snapshot, and the chain after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotEnd {
    /// Its last entry.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// The chain after it.
    pub chain: u64,
}

/// A hole, and what is lost with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostPart {
    /// The hole.
    pub hole: Hole,
    /// Entries that will be missing from the state. Empty if a snapshot contains their effect.
    pub lost: Range<u64>,
    /// Entries whose effect is in a snapshot, but that can no longer be read.
    pub unreadable: Range<u64>,
}

/// What was discarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// In the order of the log; empty when the log had no hole.
    pub parts: Vec<LostPart>,
    /// The entries that remain in the log.
    pub kept: Range<u64>,
    /// The quarantined files.
    pub quarantined: Vec<PathBuf>,
}

/// What a member of a cluster loses with the damage to its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberLoss {
    /// Only marks were damaged, or entries whose effect is in a snapshot. The end of the log is in no doubt.
    Nothing,
    /// The entries from this one on may be lost.
    From(u64),
}

/// Why the loss could not be accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LossError {
    /// Neither a part of the log nor a snapshot is left.
    #[error("{hole}; nothing before it is left, and there is no snapshot that covers it")]
    NothingLeft {
        /// The hole.
        hole: Hole,
    },
    /// The log has more holes than one call removes; call again.
    #[error("more than {HOLES_MAX} holes")]
    TooManyHoles,
    /// A step failed.
    #[error(transparent)]
    Repair(#[from] RepairError),
}

impl From<DiskFault> for LossError {
    fn from(fault: DiskFault) -> Self {
        Self::Repair(fault.into())
    }
}

impl From<OpenError> for LossError {
    fn from(error: OpenError) -> Self {
        Self::Repair(error.into())
    }
}

/// Makes a damaged log open again, without what is lost. `snapshot` is the newest verified one.
///
/// A crash in between leaves a log that still does not open, or the finished one.
///
/// # Errors
/// [`LossError`].
pub fn accept_loss(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    options: &LogOptions,
    snapshot: Option<SnapshotEnd>,
) -> Result<Loss, LossError> {
    remove_holes(disk, dir, options, snapshot, false)
}

fn remove_holes(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    options: &LogOptions,
    snapshot: Option<SnapshotEnd>,
    has_peers: bool,
) -> Result<Loss, LossError> {
    let mut loss = Loss { parts: Vec::new(), kept: 0..0, quarantined: Vec::new() };
    for _ in 0..HOLES_MAX {
        let recovery = LossRecovery {
            disk: Arc::clone(disk),
            folder: Folder::open(Arc::clone(disk), dir)?,
            dir,
            options,
            snapshot,
            has_peers,
        };
        match survey(Arc::clone(disk), dir, options)? {
            Diagnosis::Sound => {
                let (log, _writer, _) = Log::open(Arc::clone(disk), dir, options.clone())?;
                loss.kept = log.first_index()..log.next_index();
                return Ok(loss);
            }
            Diagnosis::Repairable(plan) => recovery.apply(&plan, &mut loss)?,
            Diagnosis::Unrepairable(Unrepairable { hole, next_index, .. }) => {
                let before = hole.index;
                recovery.discard_from(hole, before, next_index, &mut loss)?;
            }
        }
    }
    Err(LossError::TooManyHoles)
}

/// Removes the holes of a member's log as [`accept_loss`] does, and records that an operator accepts the loss of its end, if
/// that is in doubt. Returns `None` if nothing is damaged.
///
/// The doubt remains until it is cleared, so that the node still tells its peers that it may lack what it has acknowledged.
///
/// # Errors
/// [`LossError`].
pub fn accept_damaged_end(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    options: &LogOptions,
    snapshot: Option<SnapshotEnd>,
) -> Result<Option<MemberLoss>, LossError> {
    let loss = remove_holes(disk, dir, options, snapshot, true)?;
    let mut manifest = ManifestFile::open(&Folder::open(Arc::clone(disk), dir)?)?;
    if let Some(current) = manifest.current()
        && let Some(cut) = current.cut
    {
        manifest.save(Manifest { cut: Some(Cut { is_accepted: true, ..cut }), ..current })?;
        return Ok(Some(MemberLoss::From(cut.from_index)));
    }
    let had_hole = !loss.parts.is_empty() || !loss.quarantined.is_empty();
    Ok(had_hole.then_some(MemberLoss::Nothing))
}

struct LossRecovery<'a> {
    disk: Arc<dyn Disk>,
    folder: Folder,
    dir: &'a Path,
    options: &'a LogOptions,
    snapshot: Option<SnapshotEnd>,
    /// Other members rely on what this log has acknowledged, so the loss of its end is recorded.
    has_peers: bool,
}

impl LossRecovery<'_> {
    /// Records that the log may lack the entries from `index` on, except for those in the snapshot. It is called before the
    /// evidence is moved away.
    fn record_cut(&self, hole: &Hole, index: u64) -> Result<(), LossError> {
        if !self.has_peers {
            return Ok(());
        }
        let mut manifest = ManifestFile::open(&self.folder)?;
        let from_index = index.max(self.snapshot.map_or(0, |snapshot| snapshot.index + 1));
        if let Some(current) = manifest.current()
            && current.cut.is_none_or(|earlier| from_index < earlier.from_index)
        {
            let (segment, offset) = (hole.segment, hole.offset);
            let cut = Some(Cut { from_index, segment, offset, is_accepted: true });
            manifest.save(Manifest { cut, ..current })?;
        }
        Ok(())
    }

    fn apply(&self, plan: &RepairPlan, loss: &mut Loss) -> Result<(), LossError> {
        let end = plan.needed.end;
        if plan.is_open_ended {
            self.record_cut(&plan.hole, end)?;
        }
        // Only marks are lost: nothing is missing.
        if let Some(chain) = plan.chain.filter(|_| plan.needed.is_empty()) {
            let replacement = RepairEntries { chain_before: chain, records: Vec::new() };
            match repair(Arc::clone(&self.disk), self.dir, plan, &replacement) {
                Ok(repaired) => {
                    loss.quarantined.extend(repaired.quarantined);
                    return Ok(());
                }
                Err(RepairError::DoesNotFit { .. } | RepairError::DoesNotFollow { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let covered = self.snapshot.filter(|snapshot| end <= snapshot.index.saturating_add(1));
        match (covered, plan.chain) {
            (Some(snapshot), Some(chain)) if snapshot.index < plan.next_index => {
                self.skip(plan, snapshot, chain, loss)
            }
            _ => {
                let before = plan.needed.start;
                self.discard_from(plan.hole.clone(), before, plan.next_index, loss)
            }
        }
    }

    /// Starts the log behind the hole; a snapshot contains what precedes it.
    fn skip(
        &self,
        plan: &RepairPlan,
        snapshot: SnapshotEnd,
        chain: u64,
        loss: &mut Loss,
    ) -> Result<(), LossError> {
        let end = plan.needed.end;
        let segment = plan.hole.segment;
        let name = file_name(segment);
        let mut manifest = ManifestFile::open(&self.folder)?;
        let Some(current) = manifest.current() else {
            return Err(
                OpenError::CopiesDamaged { path: self.folder.path_of(manifest::NAME) }.into()
            );
        };
        if !HardStateFile::open(&self.folder)?.1.sound {
            return Err(RepairError::HardStateUnproven.into());
        }
        let damaged_end = usize::try_from(plan.damaged_range.end).unwrap_or(usize::MAX);
        let header = SegmentHeader {
            segment,
            cluster_id: self.options.cluster_id,
            lineage: self.options.lineage,
            first_index: end,
            previous_term: if end == snapshot.index + 1 { snapshot.term } else { 0 },
            chain,
            previous_end: 0,
        };
        let mut bytes = header.encode().to_vec();
        let place = Position { segment, offset: bytes.len() as u64 };
        write_durable_mark(&mut bytes, end, place);
        match damaged_end.checked_sub(bytes.len()) {
            Some(0) => {}
            Some(filler @ MARK_HEAD_BYTES..) => write_filler(&mut bytes, filler),
            _ => {
                let (hole, before) = (plan.hole.clone(), plan.needed.start);
                return self.discard_from(hole, before, plan.next_index, loss);
            }
        }
        let old = self.export_from(&name, loss)?;
        bytes.extend_from_slice(old.get(damaged_end..).unwrap_or_default());
        write_whole(&self.folder, &name, &bytes)?;
        self.move_to_quarantine(|id| id < segment, loss)?;
        let bound = match current.purged {
            Some(bound) if bound.index >= snapshot.index => bound,
            _ => Bound { index: snapshot.index, term: snapshot.term, chain: snapshot.chain },
        };
        manifest.save(Manifest { first_segment: segment, purged: Some(bound), ..current })?;
        let first = current.purged.map_or(0, |bound| bound.index + 1);
        let hole = plan.hole.clone();
        loss.parts.push(LostPart { hole, lost: end..end, unreadable: first..end });
        Ok(())
    }

    /// Ends the log before the hole; if a snapshot reaches further, starts a new log behind the
    /// snapshot instead.
    fn discard_from(
        &self,
        hole: Hole,
        before: u64,
        next_index: u64,
        loss: &mut Loss,
    ) -> Result<(), LossError> {
        self.record_cut(&hole, before)?;
        let manifest = ManifestFile::open(&self.folder)?;
        let purged = manifest.current().and_then(|current| current.purged);
        let first = purged.map_or(0, |bound| bound.index + 1);
        let end = next_index.max(before);
        if let Some(snapshot) = self.snapshot.filter(|snapshot| snapshot.index >= before) {
            let SnapshotEnd { index, term, chain } = snapshot;
            let disk = Arc::clone(&self.disk);
            let quarantine = begin_after(disk, self.dir, self.options, index, term, chain, false)?;
            loss.quarantined.extend(quarantine);
            let lost = (index + 1).min(end)..end;
            loss.parts.push(LostPart { hole, unreadable: first..lost.start, lost });
            return Ok(());
        }
        if let Some(bound) = purged.filter(|_| before == first && hole.offset < HEADER_BYTES as u64)
            && manifest.current().is_some_and(|current| current.first_segment == hole.segment)
        {
            let Bound { index, term, chain } = bound;
            let disk = Arc::clone(&self.disk);
            let quarantine = begin_after(disk, self.dir, self.options, index, term, chain, false)?;
            loss.quarantined.extend(quarantine);
            loss.parts.push(LostPart { hole, lost: before..end, unreadable: before..before });
            return Ok(());
        }
        if before < first || before == 0 && purged.is_none() && hole.offset < HEADER_BYTES as u64 {
            return Err(LossError::NothingLeft { hole });
        }
        let segment = hole.segment;
        self.move_to_quarantine(|id| id > segment, loss)?;
        if hole.offset < HEADER_BYTES as u64 {
            self.move_to_quarantine(|id| id == segment, loss)?;
            // The segment that is now the last one has a footer, which the last one must not have.
            let before_it = segment.saturating_sub(1);
            if let Some(end) = self.footer_of(before_it)? {
                self.end_at(before_it, end, before, loss)?;
            }
        } else {
            self.end_at(segment, hole.offset, before, loss)?;
        }
        loss.parts.push(LostPart { hole, lost: before..end, unreadable: before..before });
        Ok(())
    }

    /// Ends a segment at an offset, where `next_index` is the next entry.
    fn end_at(
        &self,
        segment: u64,
        offset: u64,
        next_index: u64,
        loss: &mut Loss,
    ) -> Result<(), LossError> {
        let name = file_name(segment);
        let mut bytes = self.export_from(&name, loss)?;
        bytes.truncate(usize::try_from(offset).unwrap_or(usize::MAX));
        let place = Position { segment, offset: bytes.len() as u64 };
        write_durable_mark(&mut bytes, next_index, place);
        Ok(write_whole(&self.folder, &name, &bytes)?)
    }

    /// Offset of a segment's footer, if it has one. Bytes behind the footer are ignored, such as
    /// reserved space whose release was never flushed.
    fn footer_of(&self, segment: u64) -> Result<Option<u64>, LossError> {
        let Some(file) = self.folder.file_if_there(&file_name(segment), OpenMode::Read)? else {
            return Ok(None);
        };
        let mut scanner = Scanner::new(file, segment, HEADER_BYTES as u64, u64::MAX);
        loop {
            match scanner.advance() {
                Ok(Some(located)) if located.record.kind == RecordKind::Footer => {
                    return Ok(Some(located.position.offset));
                }
                Ok(Some(_)) => {}
                Ok(None) | Err(ScanFault::Damage(_)) => return Ok(None),
                Err(ScanFault::Disk(fault)) => return Err(fault.into()),
            }
        }
    }

    /// Copies a segment to the quarantine, and returns its bytes.
    fn export_from(&self, name: &str, loss: &mut Loss) -> Result<Vec<u8>, LossError> {
        let Some(file) = self.folder.file_if_there(name, OpenMode::Read)? else {
            return Ok(Vec::new());
        };
        let bytes = file.read_up_to(usize::MAX)?;
        let quarantine = self.folder.inside(QUARANTINE)?;
        let kept = free_name(&quarantine, name)?;
        quarantine.replace(&kept, &bytes)?;
        quarantine.sync()?;
        loss.quarantined.push(quarantine.path_of(&kept));
        Ok(bytes)
    }

    /// Moves segments to the quarantine, the newest first, so that the rest never has a gap.
    fn move_to_quarantine(
        &self,
        which: impl Fn(u64) -> bool,
        loss: &mut Loss,
    ) -> Result<(), LossError> {
        let quarantine = self.folder.inside(QUARANTINE)?;
        let names = self.folder.list()?;
        for name in names.iter().rev().filter(|name| id_of(name).is_some_and(&which)) {
            let kept = free_name(&quarantine, name)?;
            self.folder.move_to(name, &quarantine, &kept)?;
            loss.quarantined.push(quarantine.path_of(&kept));
        }
        Ok(())
    }
}
