//! The steps of opening a log; the rules are in the documentation of [`crate::recovery`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::replay::Replay;
use crate::damage::{Cut, Hole, TornWrite};
use crate::disk::{Disk, Folder, OpenMode};
use crate::error::OpenError;
use crate::log::append_log::Log;
use crate::log::group_commit::{Writer, WriterStart, segment_of};
use crate::log::hard_state::{FoundState, HardStateFile};
use crate::log::log_state::{LogState, Queue, Segment, Shared, State};
use crate::log::manifest::{self, Manifest, ManifestFile};
use crate::log::open_files::OpenFiles;
use crate::log::options::LogOptions;
use crate::log::visible::Visible;
use crate::record::{Damage, NumberedState, chain_seed};
use crate::segment::{
    ActiveSegment, CarriedTail, Head, SegmentHeader, file_name, id_of, id_of_new, new_file_name,
};

/// State of the log's end at opening.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tail {
    /// Every acknowledged entry is there.
    Proven,
    /// The end was damaged after the last durable mark, now or at an earlier opening whose doubt is
    /// not yet cleared. An acknowledged group may be missing: a member must not vote before its log
    /// has reached a leader's commit index.
    Cut(Cut),
}

/// Result of opening.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenReport {
    /// The end of the log.
    pub tail: Tail,
    /// The torn write that this opening cut off. It leaves no doubt.
    pub torn: Option<TornWrite>,
    /// Whether the hard state is known to be the newest. If not, the node must rejoin under a new
    /// id.
    pub hard_state_proven: bool,
    /// Records checked.
    pub records: u64,
    /// Bytes checked.
    pub bytes: u64,
    /// Segments on disk now.
    pub segments: usize,
    /// Files that this opening quarantined.
    pub quarantined: Vec<PathBuf>,
}

/// State of an opening.
pub(super) struct Opening {
    pub(super) folder: Folder,
    pub(super) options: LogOptions,
    pub(super) manifest: ManifestFile,
    pub(super) segments: Vec<Segment>,
    pub(super) quarantined: Vec<PathBuf>,
}

impl Log {
    /// Opens or creates the log in `dir`. See [`crate::recovery`] for the rules.
    ///
    /// Crash-safe and idempotent. Every record in the log is durable when this returns.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: LogOptions,
    ) -> Result<(Self, Writer, OpenReport), OpenError> {
        let folder = Folder::open(disk, dir)?;
        let mut manifest = ManifestFile::open(&folder)?;
        if manifest.current().is_none() {
            make(&folder, &options, &mut manifest)?;
        }
        let (hard_state_file, found_state) = HardStateFile::open(&folder)?;
        let mut opening =
            Opening { folder, options, manifest, segments: Vec::new(), quarantined: Vec::new() };
        let manifest = opening.current_manifest()?;
        let ids = opening.tidy(&manifest)?;
        let mut replay = Replay::new(manifest.purged);
        let last = opening.walk_sealed(&ids, &mut replay)?;
        let (active, torn) = opening.recover_tail(last, &mut replay, &found_state)?;
        opening.finish(replay, active, torn, hard_state_file, found_state)
    }
}

/// Creates a log: its hard state and its first segment are durable before the manifest refers to them.
fn make(
    folder: &Folder,
    options: &LogOptions,
    manifest: &mut ManifestFile,
) -> Result<(), OpenError> {
    let is_segment = |name: &String| id_of(name).is_some();
    if folder.list()?.iter().any(is_segment) || !HardStateFile::create(folder)? {
        return Err(OpenError::CopiesDamaged { path: folder.path_of(manifest::NAME) });
    }
    let header = SegmentHeader {
        segment: 1,
        cluster_id: options.cluster_id,
        lineage: options.lineage,
        first_index: 0,
        previous_term: 0,
        chain: chain_seed(options.cluster_id),
        previous_end: 0,
    };
    let head = Head::new(&header, None, &CarriedTail::default());
    ActiveSegment::prepare(folder, header, &head)?;
    folder.sync()?;
    let first = Manifest { first_segment: 1, purged: None, cut: None, hard_state_unproven: false };
    Ok(manifest.save(first)?)
}

/// The last segment and its header.
pub(super) struct LastSegment {
    pub(super) id: u64,
    pub(super) header: SegmentHeader,
}

impl Opening {
    pub(super) fn current_manifest(&self) -> Result<Manifest, OpenError> {
        let missing = || OpenError::CopiesDamaged { path: self.folder.path_of(manifest::NAME) };
        self.manifest.current().ok_or_else(missing)
    }

    /// Removes leftovers of purges and interrupted rotations, renames a prepared first segment, and
    /// returns the ids of the segments, which have no gap.
    fn tidy(&self, manifest: &Manifest) -> Result<Vec<u64>, OpenError> {
        let first = manifest.first_segment;
        let names = self.folder.list()?;
        self.remove_unfinished_repairs(&names)?;
        let mut ids: Vec<u64> = names.iter().filter_map(|name| id_of(name)).collect();
        if !ids.contains(&first) && names.contains(&new_file_name(first)) {
            self.folder.rename(&new_file_name(first), &file_name(first))?;
            ids.push(first);
        }
        for id in names.iter().filter_map(|name| id_of_new(name)) {
            self.folder.remove(&new_file_name(id))?;
        }
        for id in ids.extract_if(.., |id| *id < first) {
            self.folder.remove(&file_name(id))?;
        }
        // Also makes durable the names that are relied on from here on.
        self.folder.sync()?;
        ids.sort_unstable();
        let last = ids.last().copied().unwrap_or(first);
        match (first..=last).find(|id| !ids.contains(id)) {
            None => Ok(ids),
            Some(id) => {
                let index = self.next_index_before(&ids, id, manifest);
                Err(self.hole(id, 0, index, Damage::Missing))
            }
        }
    }

    /// For the report of a missing segment: the first index that it may have contained.
    fn next_index_before(&self, ids: &[u64], missing: u64, manifest: &Manifest) -> u64 {
        let start = manifest.purged.map_or(0, |bound| bound.index + 1);
        let mut replay = Replay::new(manifest.purged);
        let before = ids.iter().copied().take_while(|id| *id < missing);
        for id in before {
            if self.walk_one(id, None, &mut replay).is_err() {
                break;
            }
        }
        replay.next_index().map_or(start, |next| next.max(start))
    }

    pub(super) fn hole(&self, segment: u64, offset: u64, index: u64, damage: Damage) -> OpenError {
        self.hole_in(segment, offset, index, damage).into()
    }

    pub(super) fn hole_in(&self, segment: u64, offset: u64, index: u64, damage: Damage) -> Hole {
        let path = self.folder.path_of(&file_name(segment));
        Hole { segment, path, offset, index, damage }
    }

    /// Reads and checks a header.
    pub(super) fn header(&self, id: u64, next_index: u64) -> Result<SegmentHeader, OpenError> {
        use crate::segment::{HEADER_BYTES, HeaderFault};
        let name = file_name(id);
        let file = self.folder.file(&name, OpenMode::Read)?;
        let bytes = file.read_up_to(HEADER_BYTES)?;
        let path = self.folder.path_of(&name);
        let header = match SegmentHeader::read(&bytes) {
            Ok(header) if header.segment == id => header,
            Ok(_) | Err(HeaderFault::Damaged) => {
                return Err(self.hole(id, 0, next_index, Damage::Header));
            }
            Err(HeaderFault::UnknownVersion(found)) => {
                let known = crate::format::VERSION;
                return Err(OpenError::UnknownFormat { path, found, known });
            }
        };
        let (expected, found) = (self.options.cluster_id, header.cluster_id);
        if expected != found {
            return Err(OpenError::OtherCluster { path, expected, found });
        }
        Ok(header)
    }

    /// Reads every segment but the last, and returns that one's header.
    fn walk_sealed(&mut self, ids: &[u64], replay: &mut Replay) -> Result<LastSegment, OpenError> {
        let first = self.current_manifest()?.first_segment;
        let last = ids.last().copied().unwrap_or(first);
        for id in first..last {
            let segment = self.walk_one(id, Some(id + 1), replay)?;
            self.segments.push(segment);
        }
        let header = self.header(last, replay.index_or_start())?;
        self.check_follows(&header, replay)?;
        Ok(LastSegment { id: last, header })
    }

    pub(super) fn check_follows(
        &self,
        header: &SegmentHeader,
        replay: &Replay,
    ) -> Result<(), OpenError> {
        let seed = chain_seed(self.options.cluster_id);
        if replay.follows(header, seed) {
            return Ok(());
        }
        Err(self.hole(header.segment, 0, replay.index_or_start(), Damage::Header))
    }

    /// Checks the hard state, and builds the open log.
    fn finish(
        mut self,
        replay: Replay,
        active: ActiveSegment,
        torn: Option<TornWrite>,
        hard_state_file: HardStateFile,
        found_state: FoundState,
    ) -> Result<(Log, Writer, OpenReport), OpenError> {
        let mut manifest = self.current_manifest()?;
        let purged = manifest.purged;
        let end = replay.end();
        if !replay.leads_through_bound() {
            let offset = active.end();
            return Err(self.hole(
                active.header().segment,
                offset,
                end.next_index,
                Damage::Missing,
            ));
        }
        let in_log = replay.hard_state().cloned();
        let newest = NumberedState::newer(in_log.as_ref(), found_state.newest.as_ref()).cloned();
        let was_there = in_log.is_some() || found_state.newest.is_some();
        // A damaged tail may have contained a newer state only if the second copy is damaged as
        // well.
        if manifest.cut.is_some() && was_there && !found_state.sound {
            manifest.hard_state_unproven = true;
            self.manifest.save(manifest)?;
        }
        save_again(&hard_state_file, &found_state, newest.as_ref())?;
        self.segments.push(segment_of(&active));
        if let Some(segment) = self.segments.last_mut() {
            segment.summary.next_index = end.next_index;
        }
        let report = OpenReport {
            tail: manifest.cut.map_or(Tail::Proven, Tail::Cut),
            torn,
            hard_state_proven: !manifest.hard_state_unproven,
            records: replay.records(),
            bytes: replay.bytes(),
            segments: self.segments.len(),
            quarantined: self.quarantined,
        };
        let (points, terms) = replay.into_places();
        let mut visible = Visible::new(purged, end, terms, points);
        if let Some(bound) = purged {
            visible.purge(bound);
        }
        let segments =
            self.segments.into_iter().map(|segment| (segment.summary.id, segment)).collect();
        let state = State {
            visible,
            queue: Queue::default(),
            segments,
            files: Arc::new(OpenFiles::new(self.folder.clone())),
            hard_state: newest.clone(),
            health: LogState::Writable,
            closed: false,
            preallocated: None,
            repair_flushes: false,
            room: None,
        };
        let shared = Arc::new(Shared::new(self.folder, self.options, state, self.manifest));
        let start = WriterStart { active, end, hard_state: newest, hard_state_file };
        let writer = Writer::new(Arc::clone(&shared), start);
        Ok((Log { shared }, writer, report))
    }
}

/// Makes the file of the hard state hold `newest`, durably: what was found there may not have been flushed.
fn save_again(
    file: &HardStateFile,
    found: &FoundState,
    newest: Option<&NumberedState>,
) -> Result<(), OpenError> {
    match newest {
        Some(newest) if found.sound && found.newest.as_ref() == Some(newest) => {
            file.save(newest)?
        }
        None if found.sound => {}
        _ => file.repair(newest)?,
    }
    Ok(())
}
