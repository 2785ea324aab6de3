//! Diagnoses a damaged log: which entries would fill the hole.
//!
//! Each group of records begins with a durable mark that contains its own position, so behind
//! damage reading can continue at the next such mark. The bytes between the damage and that mark
//! are the *damaged range*. The sound records behind it determine which entry must follow, and its
//! chain, which proves the entries that fill the range.
//!
//! Where no sound record follows (at the end of the log), that chain is not known. Then only
//! entries that are committed in the cluster may fill the range.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::opening::Opening;
use super::replay::Replay;
use crate::damage::Hole;
use crate::disk::{Disk, DiskFault, Folder, NamedFile, OpenMode};
use crate::error::OpenError;
use crate::format::read_u64;
use crate::log::manifest::ManifestFile;
use crate::log::options::LogOptions;
use crate::log::visible::End;
use crate::record::{DURABLE_MARK_BYTES, Damage, MARK_HEAD_BYTES, RecordKind, chain_seed};
use crate::segment::{HEADER_BYTES, Located, ScanFault, Scanner, SegmentHeader, file_name, id_of};

/// Result of examining a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Diagnosis {
    /// There is no hole.
    Sound,
    /// A hole that entries of other nodes can fill.
    Repairable(RepairPlan),
    /// A hole with too few sound records around it to determine what would fill it. A snapshot that
    /// covers the whole log can replace the log.
    Unrepairable(Unrepairable),
}

/// A hole that entries cannot fill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unrepairable {
    /// The hole.
    pub hole: Hole,
    /// The end of the log, as far as it is known: one past the last index.
    pub next_index: u64,
    /// The log may have been longer: its newest segment is missing.
    pub is_open_ended: bool,
}

/// A hole, and the entries that would fill it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairPlan {
    /// The hole.
    pub hole: Hole,
    /// The entries that are needed; empty when only marks are lost.
    pub needed: Range<u64>,
    /// The chain after the last of them, if sound records determine it.
    pub chain: Option<u64>,
    /// The end of the log, as far as it is known: one past the last index.
    pub next_index: u64,
    /// The ends that the log had within this segment before the damage, in ascending order.
    pub(crate) known: Vec<End>,
    /// The header, where that is lost.
    pub(crate) header: Option<SegmentHeader>,
    /// The bytes that a repair replaces.
    pub(crate) damaged_range: Range<u64>,
    /// A truncation follows the damaged range, so that entries lost in it do not matter.
    pub(crate) cut_behind: bool,
    /// Nothing behind the damage says how far the log reached: records may be missing without a trace.
    pub(crate) is_open_ended: bool,
}

impl RepairPlan {
    /// The lowest index from which replacement entries may begin, if those in `needed` do not
    /// connect: the damage may include a truncation.
    #[must_use]
    pub fn lowest(&self) -> u64 {
        self.known.first().map_or(self.needed.start, |end| end.next_index)
    }

    /// The same damage for a cluster that has no entries from `next_index` on: the end of the log,
    /// which was never committed, is discarded. Only where no chain is known.
    #[must_use]
    pub fn ending_at(&self, next_index: u64) -> Self {
        let mut plan = self.clone();
        if self.chain.is_none() && next_index < self.needed.end {
            plan.needed = self.needed.start.min(next_index)..next_index;
        }
        plan
    }

    /// The same damage with the chain that its end has in the cluster.
    #[must_use]
    pub fn with_chain(&self, chain: u64) -> Self {
        Self { chain: self.chain.or(Some(chain)), ..self.clone() }
    }

    /// Length of the damaged range, bytes.
    #[must_use]
    pub fn damaged_bytes(&self) -> u64 {
        self.damaged_range.end - self.damaged_range.start
    }

    /// The plan to write a segment's rebuilt `header`. If its whole file is lost, `successor` is the header of the next
    /// segment, which says what it held.
    fn of_header(
        hole: Hole,
        header: SegmentHeader,
        successor: Option<SegmentHeader>,
        next_index: u64,
    ) -> Self {
        let after = successor.unwrap_or(header);
        Self {
            hole,
            needed: header.first_index..after.first_index,
            chain: Some(after.chain),
            next_index,
            known: vec![End::before(&header)],
            header: Some(header),
            damaged_range: 0..successor.map_or(HEADER_BYTES as u64, |next| next.previous_end),
            cut_behind: false,
            is_open_ended: false,
        }
    }

    /// The log's end before the damage, at `next_index`.
    pub(super) fn end_at(&self, next_index: u64) -> Option<End> {
        self.known.iter().find(|end| end.next_index == next_index).copied()
    }

    /// The log's end where the damage begins.
    pub(super) fn end_before(&self) -> Option<End> {
        self.known.last().copied()
    }
}

/// Where a segment's records are expected to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// Before the segment with this header.
    Sealed(SegmentHeader),
    /// At its footer; the header that follows is lost.
    Footer,
    /// At its last durable mark, as far as it is proven.
    Last,
}

/// Finds the first hole of a log. Changes nothing.
///
/// # Errors
/// [`OpenError`] when the log cannot be examined at all.
pub fn survey(
    disk: Arc<dyn Disk>,
    dir: &Path,
    options: &LogOptions,
) -> Result<Diagnosis, OpenError> {
    let folder = Folder::open(disk, dir)?;
    let manifest = ManifestFile::open(&folder)?;
    let options = options.clone();
    let opening =
        Opening { folder, options, manifest, segments: Vec::new(), quarantined: Vec::new() };
    opening.survey()
}

/// The end of the predecessor.
#[derive(Debug, Clone, Copy)]
struct Before {
    end: End,
    records_end: u64,
    lineage: u64,
}

impl Opening {
    fn survey(&self) -> Result<Diagnosis, OpenError> {
        let manifest = self.current_manifest()?;
        let first = manifest.first_segment;
        let mut ids: Vec<u64> = self.folder.list()?.iter().filter_map(|name| id_of(name)).collect();
        ids.retain(|id| *id >= first);
        let last = ids.iter().copied().max().unwrap_or(first);
        let log_next = self.last_known_index(&ids)?;
        let mut replay = Replay::new(manifest.purged);
        let mut before: Option<Before> = None;
        let beyond = |hole| {
            Diagnosis::Unrepairable(Unrepairable {
                hole,
                next_index: log_next,
                is_open_ended: false,
            })
        };
        for id in first..=last {
            let next = if id < last { self.sound_header(id + 1)? } else { None };
            let limit = match next {
                Some(next) => Limit::Sealed(next),
                None if id < last => Limit::Footer,
                None => Limit::Last,
            };
            let index = replay.index_or_start();
            let hole = |offset, damage| self.hole_in(id, offset, index, damage);
            let file = self.folder.file_if_there(&file_name(id), OpenMode::Read)?;
            let Some(header) = self.sound_header(id)? else {
                let damage = if file.is_some() { Damage::Header } else { Damage::Missing };
                let Some(header) = self.lost_header(id, before, file.as_ref())? else {
                    return Ok(beyond(hole(0, damage)));
                };
                let successor = match (file, limit) {
                    (Some(_), _) => None,
                    (None, Limit::Sealed(next)) if next.previous_end > HEADER_BYTES as u64 => {
                        Some(next)
                    }
                    (None, _) => return Ok(beyond(hole(0, damage))),
                };
                let plan = RepairPlan::of_header(hole(0, damage), header, successor, log_next);
                return Ok(Diagnosis::Repairable(plan));
            };
            let Some(file) = file else { return Ok(beyond(hole(0, Damage::Missing))) };
            if !replay.follows(&header, chain_seed(self.options.cluster_id)) {
                return Ok(beyond(hole(0, Damage::Header)));
            }
            match probe(&file, &header, limit, &mut replay)? {
                Probe::Sound { is_sealed: true, .. } if id == last => {
                    let next_index = replay.end().next_index;
                    return Ok(Diagnosis::Unrepairable(Unrepairable {
                        hole: self.hole_in(id + 1, 0, next_index, Damage::Missing),
                        next_index: next_index.max(log_next),
                        is_open_ended: true,
                    }));
                }
                Probe::Sound { records_end, .. } => {
                    let (end, lineage) = (replay.end(), header.lineage);
                    before = Some(Before { end, records_end, lineage });
                }
                Probe::RepairPlan(plan) => {
                    return Ok(Diagnosis::Repairable(RepairPlan { next_index: log_next, ..*plan }));
                }
                Probe::Unrepairable { offset, damage } => return Ok(beyond(hole(offset, damage))),
            }
        }
        if replay.leads_through_bound() {
            return Ok(Diagnosis::Sound);
        }
        let offset = before.map_or(0, |before| before.records_end);
        Ok(beyond(self.hole_in(last, offset, replay.end().next_index, Damage::Missing)))
    }

    /// The header of a segment, if it exists and is sound.
    fn sound_header(&self, id: u64) -> Result<Option<SegmentHeader>, OpenError> {
        let Some(file) = self.folder.file_if_there(&file_name(id), OpenMode::Read)? else {
            return Ok(None);
        };
        let bytes = file.read_up_to(HEADER_BYTES)?;
        let cluster_id = self.options.cluster_id;
        let fits = |header: &SegmentHeader| header.segment == id && header.cluster_id == cluster_id;
        Ok(SegmentHeader::decode(&bytes).filter(fits))
    }

    /// Rebuilds a lost header from what precedes it.
    fn lost_header(
        &self,
        id: u64,
        before: Option<Before>,
        file: Option<&NamedFile>,
    ) -> Result<Option<SegmentHeader>, OpenError> {
        let manifest = self.current_manifest()?;
        let cluster_id = self.options.cluster_id;
        let lineage = before.map_or(self.options.lineage, |before| before.lineage);
        let header = |end: End, previous_end| SegmentHeader {
            segment: id,
            cluster_id,
            lineage,
            first_index: end.next_index,
            previous_term: end.last_term,
            chain: end.chain,
            previous_end,
        };
        if let Some(before) = before {
            return Ok(Some(header(before.end, before.records_end)));
        }
        let Some(bound) = manifest.purged else {
            let chain = chain_seed(cluster_id);
            let start = End { next_index: 0, last_term: 0, chain };
            return Ok((id == manifest.first_segment).then(|| header(start, 0)));
        };
        // Its predecessors are purged: the first entry contains the chain before it.
        let Some(file) = file else { return Ok(None) };
        let mut scanner = Scanner::new(file.clone(), id, HEADER_BYTES as u64, u64::MAX);
        while let Ok(Some(located)) = scanner.advance() {
            if located.record.kind.is_entry() {
                let next_index = located.record.index;
                let last_term = located.record.term.min(bound.term);
                let end = End { next_index, last_term, chain: located.previous_chain };
                return Ok((next_index <= bound.index + 1).then(|| header(end, 0)));
            }
            if located.record.kind == RecordKind::Truncate {
                return Ok(None);
            }
        }
        Ok(None)
    }

    /// One past the highest index that a sound header, mark or entry contains: how far the log may
    /// have reached.
    fn last_known_index(&self, ids: &[u64]) -> Result<u64, OpenError> {
        let manifest = self.current_manifest()?;
        let mut next_index = manifest.purged.map_or(0, |bound| bound.index + 1);
        for id in ids {
            if let Some(header) = self.sound_header(*id)? {
                next_index = next_index.max(header.first_index);
            }
        }
        let Some(last) = ids.iter().max() else { return Ok(next_index) };
        let Some(file) = self.folder.file_if_there(&file_name(*last), OpenMode::Read)? else {
            return Ok(next_index);
        };
        let mut at = HEADER_BYTES as u64;
        loop {
            let mut scanner = Scanner::new(file.clone(), *last, at, u64::MAX);
            while let Ok(Some(located)) = scanner.advance() {
                let index = located.record.index;
                match located.record.kind {
                    RecordKind::Durable => next_index = next_index.max(index),
                    kind if kind.is_entry() => next_index = next_index.max(index + 1),
                    _ => {}
                }
            }
            match scanner.durable_mark_after(scanner.offset() + 1)? {
                Some(mark) => at = mark,
                None => return Ok(next_index),
            }
        }
    }
}

/// Result of examining one segment.
pub(crate) enum Probe {
    Sound { records_end: u64, is_sealed: bool },
    RepairPlan(Box<RepairPlan>),
    Unrepairable { offset: u64, damage: Damage },
}

/// Reads one segment, and examines the surroundings of the first damage.
pub(crate) fn probe(
    file: &NamedFile,
    header: &SegmentHeader,
    limit: Limit,
    replay: &mut Replay,
) -> Result<Probe, DiskFault> {
    replay.begin(header);
    let records_limit = match limit {
        Limit::Sealed(next) => next.previous_end,
        Limit::Footer | Limit::Last => u64::MAX,
    };
    let mut known = vec![End::before(header)];
    let mut scanner =
        Scanner::new(file.clone(), header.segment, HEADER_BYTES as u64, records_limit);
    let Walked { damage, footer, marked } = walk(&mut scanner, replay, &mut known)?;
    let offset = scanner.offset();
    let damage = match (damage, limit) {
        (Some(damage), _) => damage,
        (None, Limit::Sealed(next)) if next.previous_end != offset => Damage::Missing,
        (None, Limit::Footer) if !footer => Damage::Missing,
        // The head's mark was flushed before the file got its name.
        (None, Limit::Last) if !marked => Damage::Header,
        // Zeros, followed by a mark that was once flushed.
        (None, Limit::Last) if !footer && scanner.durable_mark_after(offset)?.is_some() => {
            Damage::Trailing
        }
        _ => return Ok(Probe::Sound { records_end: offset, is_sealed: footer }),
    };
    let before = replay.end();
    let index = before.next_index;
    let hole =
        Hole { segment: header.segment, path: file.path().to_owned(), offset, index, damage };
    let behind = look_behind(file, header.segment, offset, records_limit)?;
    let is_open_ended = behind.is_none() && matches!(limit, Limit::Last);
    let (damaged_end, next, chain, cut_behind) = match (behind, limit) {
        (Some(Behind { mark, end: Some((next, chain)), is_cut, .. }), _) => {
            (mark, next, Some(chain), is_cut)
        }
        (_, Limit::Sealed(next)) => (next.previous_end, next.first_index, Some(next.chain), false),
        (Some(Behind { mark, marked, .. }), Limit::Last) => {
            // If only one mark is lost, the log's end did not change.
            let one_mark = mark == offset + DURABLE_MARK_BYTES as u64 && marked == index;
            (mark, marked, one_mark.then_some(before.chain), false)
        }
        (None, Limit::Last) if !marked && is_in_head(file, header, offset)? => {
            // The mark of the head: no group follows it, since each begins with a mark.
            let written = scanner.written_end_after(offset)?.unwrap_or(offset);
            let mark_end = offset + DURABLE_MARK_BYTES as u64;
            let damaged_end = if written <= mark_end {
                mark_end
            } else {
                written.max(mark_end + MARK_HEAD_BYTES as u64)
            };
            (damaged_end, header.first_index, Some(header.chain), false)
        }
        // An unproven tail is no hole.
        (None, Limit::Last) => {
            return Ok(Probe::Sound { records_end: offset, is_sealed: false });
        }
        (_, Limit::Footer) => return Ok(Probe::Unrepairable { offset, damage }),
    };
    Ok(Probe::RepairPlan(Box::new(RepairPlan {
        hole,
        needed: index.min(next)..next,
        chain,
        next_index: next,
        known,
        header: None,
        damaged_range: offset..damaged_end,
        cut_behind,
        is_open_ended,
    })))
}

/// Result of [`walk`].
struct Walked {
    damage: Option<Damage>,
    /// It ended at a footer.
    footer: bool,
    /// It read a durable mark.
    marked: bool,
}

/// Reads up to the limit, the footer, the end of the written part or the first damage.
fn walk(
    scanner: &mut Scanner,
    replay: &mut Replay,
    known: &mut Vec<End>,
) -> Result<Walked, DiskFault> {
    let mut walked = Walked { damage: None, footer: false, marked: false };
    loop {
        let offset = scanner.offset();
        let located = match scanner.advance() {
            Ok(Some(located)) => located,
            Ok(None) => return Ok(walked),
            Err(ScanFault::Disk(fault)) => return Err(fault),
            Err(ScanFault::Damage(damage)) => {
                return Ok(Walked { damage: Some(damage), ..walked });
            }
        };
        if located.record.kind == RecordKind::Footer {
            scanner.back_to(offset);
            return Ok(Walked { footer: true, ..walked });
        }
        if let Err(damage) = replay.accept(&located) {
            scanner.back_to(offset);
            return Ok(Walked { damage: Some(damage), ..walked });
        }
        walked.marked |= located.record.kind == RecordKind::Durable;
        let end = replay.end();
        if located.record.kind == RecordKind::Truncate {
            known.retain(|known| known.next_index < end.next_index);
        }
        if known.last() != Some(&end) {
            known.push(end);
        }
    }
}

/// The first sound records behind damage.
struct Behind {
    /// The first durable mark from which everything can be read up to a record that determines
    /// `end`.
    mark: u64,
    /// The next index in that mark, or in a later one.
    marked: u64,
    /// The next index and the chain before it, if a record contains them.
    end: Option<(u64, u64)>,
    /// That record is a truncation.
    is_cut: bool,
}

fn look_behind(
    file: &NamedFile,
    segment: u64,
    offset: u64,
    limit: u64,
) -> Result<Option<Behind>, DiskFault> {
    let mut behind = None;
    let mut from = offset;
    loop {
        let scanner = Scanner::new(file.clone(), segment, from, limit);
        let Some(mark) = scanner.durable_mark_after(from)?.filter(|mark| *mark < limit) else {
            return Ok(behind);
        };
        let mut scanner = Scanner::new(file.clone(), segment, mark, limit);
        let mut marked = 0;
        let damaged = loop {
            let located: Located = match scanner.advance() {
                Ok(Some(located)) => located,
                Ok(None) => break scanner.durable_mark_after(scanner.offset())?.is_some(),
                Err(ScanFault::Disk(fault)) => return Err(fault),
                Err(ScanFault::Damage(_)) => break true,
            };
            let record = &located.record;
            let end = match record.kind {
                RecordKind::Durable => {
                    marked = record.index;
                    continue;
                }
                RecordKind::HardState | RecordKind::Filler => continue,
                RecordKind::Truncate => {
                    read_u64(&record.payload, 0).map(|chain| (record.index, chain))
                }
                RecordKind::Footer => None,
                RecordKind::Blank | RecordKind::Commands | RecordKind::Membership => {
                    Some((record.index, located.previous_chain))
                }
            };
            let is_cut = record.kind == RecordKind::Truncate;
            return Ok(Some(Behind { mark, marked, end, is_cut }));
        };
        behind = Some(Behind { mark, marked, end: None, is_cut: false });
        if !damaged {
            return Ok(behind);
        }
        // Damaged again before the end was determined: both belong to one damaged range.
        from = scanner.offset() + 1;
    }
}

/// Whether at most a hard state is between the header and `offset`.
fn is_in_head(file: &NamedFile, header: &SegmentHeader, offset: u64) -> Result<bool, DiskFault> {
    let mut scanner = Scanner::new(file.clone(), header.segment, HEADER_BYTES as u64, offset);
    loop {
        match scanner.advance() {
            Ok(Some(located)) if located.record.kind == RecordKind::HardState => {}
            Ok(Some(_)) => return Ok(false),
            Ok(None) | Err(ScanFault::Damage(_)) => return Ok(scanner.offset() == offset),
            Err(ScanFault::Disk(fault)) => return Err(fault),
        }
    }
}
