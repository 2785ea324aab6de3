//! Fills a hole with entries of other nodes, or starts a new log behind a snapshot.
//!
//! A repaired segment is written to a new file, flushed, and renamed over the damaged one; the
//! damaged bytes are copied to `quarantine/` before. So a crash leaves the damaged log or the
//! repaired one, and repairing again produces the same bytes. Sound records keep their offsets:
//! lost marks are replaced by a mark or by filler of the same length.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::diagnose::RepairPlan;
use super::opening::Opening;
use crate::damage::Cut;
use crate::disk::{Disk, DiskFault, Folder, OpenMode, QUARANTINE};
use crate::error::OpenError;
use crate::log::hard_state::HardStateFile;
use crate::log::manifest::{self, Bound, Manifest, ManifestFile};
use crate::log::options::LogOptions;
use crate::log::visible::End;
use crate::record::{
    DURABLE_MARK_BYTES, Frame, MARK_HEAD_BYTES, NumberedState, PAYLOAD_BYTES_MAX, Position, Record,
    RecordKind, write_durable_mark, write_mark,
};
use crate::segment::{
    ActiveSegment, CarriedTail, HEADER_BYTES, Head, SegmentHeader, file_name, id_of,
};

/// File name suffix of a segment that is being repaired.
pub(super) const REPAIR_SUFFIX: &str = ".repair";

/// Why a hole was not filled. The log is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RepairError {
    /// The records are not consecutive, are not entries, or end at another index.
    #[error("entries up to {expected} are needed, the given ones end before {found}")]
    OtherEntries {
        /// One past the last that is needed.
        expected: u64,
        /// One past the last that was given.
        found: u64,
    },
    /// The entries belong to another history than the log before the hole.
    #[error("the entries from {from} on do not follow the log before the hole")]
    DoesNotFollow {
        /// The first one.
        from: u64,
    },
    /// The entries belong to another history than the log behind the hole.
    #[error("the chain before entry {next_index} is {found:016x} instead of {expected:016x}")]
    OtherChain {
        /// One past the last entry.
        next_index: u64,
        /// The chain in the sound part.
        expected: u64,
        /// The chain after the given entries.
        found: u64,
    },
    /// The entries do not fit into the damaged range.
    #[error("{bytes} bytes of entries do not fit into {damaged_bytes} damaged bytes")]
    DoesNotFit {
        /// Bytes of the entries.
        bytes: usize,
        /// Bytes of the damaged range.
        damaged_bytes: usize,
    },
    /// The newest hard state may have been lost with the damage, and its second copy is damaged.
    #[error("the newest hard state cannot be proven")]
    HardStateUnproven,
    /// The files cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl From<DiskFault> for RepairError {
    fn from(fault: DiskFault) -> Self {
        Self::Open(fault.into())
    }
}

/// Entries for a hole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairEntries {
    /// The chain before the first entry.
    pub chain_before: u64,
    /// Consecutive entries, up to the end of the hole.
    pub records: Vec<Record>,
}

/// Result of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repaired {
    /// The segment's file.
    pub path: PathBuf,
    /// Number of entries that were written.
    pub entries: usize,
    /// The quarantined copy of the damaged bytes; none if the file was missing.
    pub quarantined: Option<PathBuf>,
    /// Whether every entry has the offset that it had before.
    pub in_place: bool,
}

/// Fills the hole of a closed log. If the plan has no chain, the caller guarantees that the entries
/// are committed in the cluster.
///
/// # Errors
/// [`RepairError`]; the log is unchanged then.
pub fn repair(
    disk: Arc<dyn Disk>,
    dir: &Path,
    plan: &RepairPlan,
    replacement: &RepairEntries,
) -> Result<Repaired, RepairError> {
    let folder = Folder::open(disk, dir)?;
    let patch = patch(plan, replacement)?;
    let (_, found) = HardStateFile::open(&folder)?;
    if patch.may_hide_hard_state && !found.sound {
        return Err(RepairError::HardStateUnproven);
    }
    if plan.is_open_ended {
        // Recorded before the evidence is replaced.
        let mut manifest = ManifestFile::open(&folder)?;
        if let Some(current) = manifest.current().filter(|current| current.cut.is_none()) {
            let (segment, offset) = (plan.hole.segment, plan.hole.offset);
            let cut = Cut { from_index: plan.needed.end, segment, offset, is_accepted: false };
            manifest.save(Manifest { cut: Some(cut), ..current })?;
        }
    }
    replace(&folder, plan, patch)
}

/// The bytes that replace the damaged range.
pub(crate) struct Patch {
    pub(crate) bytes: Vec<u8>,
    entries: usize,
    pub(crate) in_place: bool,
    pub(crate) may_hide_hard_state: bool,
}

/// Checks the replacement entries, and encodes them to the length of the damaged range.
pub(crate) fn patch(plan: &RepairPlan, replacement: &RepairEntries) -> Result<Patch, RepairError> {
    let content = content(plan, replacement)?;
    let header = plan.header.filter(|_| plan.damaged_range.start == 0);
    let damaged_bytes =
        usize::try_from(plan.damaged_range.end - plan.damaged_range.start).unwrap_or(usize::MAX);
    let head_bytes = if header.is_some() { HEADER_BYTES } else { 0 };
    let mut bytes = Vec::with_capacity(damaged_bytes.min(content.len() + damaged_bytes));
    if let Some(header) = &header {
        bytes.extend_from_slice(&header.encode());
    }
    let does_not_fit = RepairError::DoesNotFit { bytes: content.len(), damaged_bytes };
    let Some(slack) = damaged_bytes.checked_sub(head_bytes + content.len()) else {
        return Err(does_not_fit);
    };
    let before = plan.end_before();
    match slack {
        0 => bytes.extend_from_slice(&content),
        // Each group begins with a mark.
        DURABLE_MARK_BYTES.. => {
            let place = Position {
                segment: plan.hole.segment,
                offset: plan.damaged_range.start + bytes.len() as u64,
            };
            let rest = slack - DURABLE_MARK_BYTES;
            if rest == 0 || rest >= MARK_HEAD_BYTES {
                let next_index = before.map_or(plan.needed.start, |end| end.next_index);
                write_durable_mark(&mut bytes, next_index, place);
                bytes.extend_from_slice(&content);
                write_filler(&mut bytes, rest);
            } else {
                bytes.extend_from_slice(&content);
                write_filler(&mut bytes, slack);
            }
        }
        MARK_HEAD_BYTES.. => {
            bytes.extend_from_slice(&content);
            write_filler(&mut bytes, slack);
        }
        _ => return Err(does_not_fit),
    }
    let entries = replacement.records.len();
    let in_place = slack == 0 || slack == DURABLE_MARK_BYTES || entries == 0;
    Ok(Patch { bytes, entries, in_place, may_hide_hard_state: slack > 0 })
}

/// Encodes the entries after checking that they connect the log before the hole with the log behind
/// it.
fn content(plan: &RepairPlan, replacement: &RepairEntries) -> Result<Vec<u8>, RepairError> {
    let RepairEntries { chain_before, records } = replacement;
    let expected = plan.needed.end;
    let from = records.first().map_or(expected, |record| record.index);
    let does_not_follow = RepairError::DoesNotFollow { from };
    let start = plan.end_at(from).filter(|end| end.chain == *chain_before);
    let start = start.ok_or_else(|| does_not_follow.clone())?;
    let mut end = start;
    let mut bytes = Vec::new();
    let broke_off = plan.end_before().is_some_and(|before| before.next_index > from);
    if broke_off && !(records.is_empty() && plan.cut_behind) {
        let payload = end.chain.to_le_bytes();
        write_mark(&mut bytes, RecordKind::Truncate, end.next_index, end.last_term, &payload);
    }
    for record in records {
        if record.index != end.next_index || !record.kind.is_entry() {
            let found = end.next_index;
            return Err(RepairError::OtherEntries { expected, found });
        }
        if record.term < end.last_term {
            return Err(does_not_follow);
        }
        let frame = Frame::new(record.clone(), end.chain);
        frame.write(&mut bytes);
        let next_index = record.index.saturating_add(1);
        end = End { next_index, last_term: record.term, chain: frame.chain() };
    }
    if end.next_index != expected {
        return Err(RepairError::OtherEntries { expected, found: end.next_index });
    }
    match plan.chain {
        Some(chain) if chain != end.chain => {
            let (expected, found) = (chain, end.chain);
            Err(RepairError::OtherChain { next_index: end.next_index, expected, found })
        }
        _ => Ok(bytes),
    }
}

/// Filler of exactly so many bytes: none, or at least one mark.
pub(super) fn write_filler(bytes: &mut Vec<u8>, mut count: usize) {
    const LONGEST: usize = MARK_HEAD_BYTES + PAYLOAD_BYTES_MAX;
    while count > 0 {
        let whole = if count <= LONGEST {
            count
        } else if count - LONGEST >= MARK_HEAD_BYTES {
            LONGEST
        } else {
            LONGEST - MARK_HEAD_BYTES
        };
        let payload = vec![0; whole.saturating_sub(MARK_HEAD_BYTES)];
        write_mark(bytes, RecordKind::Filler, 0, 0, &payload);
        count -= whole;
    }
}

/// Replaces the damaged segment by the repaired one.
fn replace(folder: &Folder, plan: &RepairPlan, patch: Patch) -> Result<Repaired, RepairError> {
    let name = file_name(plan.hole.segment);
    let old = match folder.file_if_there(&name, OpenMode::Read)? {
        Some(file) => Some(file.read_up_to(usize::MAX)?),
        None => None,
    };
    let place = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
    let (start, end) = (place(plan.damaged_range.start), place(plan.damaged_range.end));
    let mut quarantined = None;
    let mut bytes = Vec::new();
    if let Some(old) = &old {
        let damaged = old.get(start..end.min(old.len())).unwrap_or_default();
        quarantined = Some(keep(folder, QUARANTINE, &name, plan.damaged_range.start, damaged)?);
        bytes.extend_from_slice(old.get(..start).unwrap_or(old));
    }
    // A file that ends before the damaged range is never diagnosed with this range.
    bytes.resize(start, 0);
    bytes.extend_from_slice(&patch.bytes);
    bytes.extend_from_slice(old.as_deref().and_then(|old| old.get(end..)).unwrap_or_default());
    write_whole(folder, &name, &bytes)?;
    let path = folder.path_of(&name);
    Ok(Repaired { path, entries: patch.entries, quarantined, in_place: patch.in_place })
}

/// Writes a segment to a new file, and renames that over the file of this name.
pub(super) fn write_whole(folder: &Folder, name: &str, bytes: &[u8]) -> Result<(), DiskFault> {
    // Reserved space becomes a file hole; it is reserved again before it is written to.
    let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let repairing = format!("{name}{REPAIR_SUFFIX}");
    let file = folder.file(&repairing, OpenMode::Replace)?;
    file.write(bytes.get(..written).unwrap_or(bytes), 0)?;
    file.truncate(bytes.len() as u64)?;
    file.sync()?;
    folder.rename(&repairing, name)?;
    folder.sync()
}

/// Copies unreadable bytes to the folder `inside` the log's, durable when this returns.
pub(crate) fn keep(
    folder: &Folder,
    inside: &str,
    name: &str,
    offset: u64,
    damaged: &[u8],
) -> Result<PathBuf, DiskFault> {
    let copies = folder.inside(inside)?;
    let kept = format!("{name}.{offset:08x}");
    copies.replace(&kept, damaged)?;
    copies.sync()?;
    Ok(copies.path_of(&kept))
}

/// Replaces a log that entries cannot repair: the new log begins behind a snapshot that ends at
/// `index` and covers the whole old one. Every segment moves to `quarantine/`. The newest hard
/// state is carried over; its second copy must prove it, since the damage may include newer ones.
/// If the log is open-ended ([`Unrepairable::is_open_ended`]), its old end is not known, and is
/// recorded as doubtful like a cut one ([`Tail::Cut`]).
///
/// [`Unrepairable::is_open_ended`]: super::diagnose::Unrepairable::is_open_ended
/// [`Tail::Cut`]: super::Tail::Cut
///
/// # Errors
/// [`RepairError::HardStateUnproven`]; [`RepairError::Open`] when the disk refuses.
pub fn begin_after(
    disk: Arc<dyn Disk>,
    dir: &Path,
    options: &LogOptions,
    index: u64,
    term: u64,
    chain: u64,
    is_open_ended: bool,
) -> Result<Vec<PathBuf>, RepairError> {
    let folder = Folder::open(disk, dir)?;
    let mut manifest = ManifestFile::open(&folder)?;
    let (_, found) = HardStateFile::open(&folder)?;
    let Some(current) = manifest.current() else {
        return Err(OpenError::CopiesDamaged { path: folder.path_of(manifest::NAME) }.into());
    };
    if !found.sound {
        return Err(RepairError::HardStateUnproven);
    }
    let names = folder.list()?;
    let ids: Vec<u64> = names.iter().filter_map(|name| id_of(name)).collect();
    let last = ids.iter().copied().max().unwrap_or(current.first_segment);
    let header = SegmentHeader {
        segment: last.max(current.first_segment) + 1,
        cluster_id: options.cluster_id,
        lineage: options.lineage,
        first_index: index + 1,
        previous_term: term,
        chain,
        previous_end: 0,
    };
    let head = Head::new(
        &header,
        NumberedState::newer(None, found.newest.as_ref()),
        &CarriedTail::default(),
    );
    let mut fresh = ActiveSegment::prepare(&folder, header, &head)?;
    // Recorded before the evidence is moved away.
    let offset = HEADER_BYTES as u64;
    let doubt = Cut { from_index: index + 1, segment: header.segment, offset, is_accepted: false };
    let cut = current.cut.or_else(|| is_open_ended.then_some(doubt));
    if cut != current.cut {
        manifest.save(Manifest { cut, ..current })?;
    }
    // Until the manifest is saved, a crash leaves a log with a hole that only this function can
    // repair.
    let quarantine = folder.inside(QUARANTINE)?;
    let mut quarantined = Vec::new();
    for id in ids {
        let kept = free_name(&quarantine, &file_name(id))?;
        folder.move_to(&file_name(id), &quarantine, &kept)?;
        quarantined.push(quarantine.path_of(&kept));
    }
    fresh.publish(&folder)?;
    manifest.save(Manifest {
        first_segment: header.segment,
        purged: Some(Bound { index, term, chain }),
        cut,
        hard_state_unproven: current.hard_state_unproven,
    })?;
    Ok(quarantined)
}

/// An unused name in the quarantine.
pub(super) fn free_name(quarantine: &Folder, name: &str) -> Result<String, DiskFault> {
    let taken = quarantine.list()?;
    let numbered = |number: u32| {
        if number == 0 { name.to_owned() } else { format!("{name}.{number}") }
    };
    let free = (0..).map(numbered).find(|candidate| !taken.contains(candidate));
    Ok(free.unwrap_or_else(|| name.to_owned()))
}

impl Opening {
    /// Removes files of interrupted repairs.
    pub(super) fn remove_unfinished_repairs(&self, names: &[String]) -> Result<(), DiskFault> {
        for name in names.iter().filter(|name| name.ends_with(REPAIR_SUFFIX)) {
            self.folder.remove(name)?;
        }
        Ok(())
    }
}
