//! Read-only inspection of a node's folder.
//!
//! [`inspect()`] lists the content, [`verify()`] finds what is wrong with it. Neither changes a
//! byte on disk: to see what a start of the node would find, repair and refuse, everything is
//! opened by the same code over an [`OverlayDisk`]. In addition each segment is read separately, so
//! that damage behind the first hole is found too.
//!
//! The node may be running; then the end of its log may look unproven, and files may appear and
//! disappear.

mod overlay;
mod quarantine;
mod segments;
mod verify;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{Disk, OpenMode, QUARANTINE, RealDisk};
use crate::error::OpenError;
use crate::identity::IdentityFile;
use crate::layout;
use crate::log::append_log::Log;
use crate::log::options::LogOptions;
use crate::recovery::{OpenReport, Tail};
use crate::segment::SegmentHeader;
use crate::snapshot::{SnapshotHead, SnapshotId, SnapshotReader};

pub use crate::recovery::loss::LostPart;
pub use overlay::OverlayDisk;
pub use quarantine::quarantined_bytes;
pub use segments::{Marks, SegmentDamage, SegmentFacts, SegmentState};
pub use verify::{Finding, Severity, Verification, verify};

/// Content of a node's folder.
#[derive(Debug)]
pub struct Inspection {
    /// The folder.
    pub dir: PathBuf,
    /// The node's identity; `None` when it was never written.
    pub identity: Result<Option<IdentityFacts>, OpenError>,
    /// Result of opening the log as a start would; `None` when there is no log, or its cluster is
    /// not known.
    pub log: Option<Result<LogFacts, OpenError>>,
    /// The segments, by id.
    pub segments: Vec<SegmentFacts>,
    /// The snapshots, oldest first. Their pages are not read; [`verify()`] does that.
    pub snapshots: Vec<SnapshotFacts>,
    /// Files that are not part of the state: unfinished, partly received, or quarantined.
    pub leftovers: Vec<PathBuf>,
    /// Totals.
    pub totals: Totals,
}

/// Identity of a node, without its secret key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityFacts {
    /// The cluster.
    pub cluster_id: u64,
    /// The history of the log.
    pub lineage: u64,
    /// The node.
    pub node_id: u64,
    /// The folder's nonce.
    pub nonce: u64,
    /// Number of starts of the node.
    pub incarnation: u64,
}

/// Result of opening the log as a start would.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFacts {
    /// The lowest index that can be read; in an empty log the next one.
    pub first_index: u64,
    /// The index that the next entry will have.
    pub next_index: u64,
    /// The term of the last entry, or of the last purged one.
    pub last_term: Option<u64>,
    /// Index and term of the last purged entry.
    pub purged: Option<(u64, u64)>,
    /// The chain after the last entry.
    pub chain: Option<u64>,
    /// The newest hard state: opaque.
    pub hard_state: Option<Bytes>,
    /// Opening's report on the log's end, the hard state and quarantined files.
    pub report: OpenReport,
}

/// Content of a snapshot file.
#[derive(Debug)]
pub struct SnapshotFacts {
    /// Its file.
    pub path: PathBuf,
    /// The id in its name.
    pub id: SnapshotId,
    /// Length of its file, bytes.
    pub bytes: u64,
    /// Its header and number of records, or what is wrong with it.
    pub content: Result<(SnapshotHead, u64), crate::snapshot::SnapshotError>,
}

/// Totals of a node's folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    /// Bytes of segment files as written; reserved space is not counted.
    pub log_bytes: u64,
    /// Records in segments that could be read.
    pub records: u64,
    /// Entries in segments that could be read, truncated ones included.
    pub entries: u64,
    /// Bytes of snapshot files.
    pub snapshot_bytes: u64,
    /// Bytes of the index, without quarantined ones.
    pub index_bytes: u64,
}

/// A folder that cannot be inspected at all.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The folder has neither an identity nor a log nor a snapshot.
    #[error("{} is not a node's data directory", dir.display())]
    NotANode {
        /// The folder.
        dir: PathBuf,
    },
    /// A file or folder could not be read.
    #[error("cannot read {}", path.display())]
    Disk {
        /// The file or folder.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// The operating system's disk, for tools that need nothing else of this crate.
#[must_use]
pub fn real_disk() -> Arc<dyn Disk> {
    Arc::new(RealDisk)
}

/// Inspects a node's folder. Reads every segment; changes nothing.
///
/// # Errors
/// [`InspectError`] when the folder is not a node's, or cannot be read.
pub fn inspect(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Inspection, InspectError> {
    Ok(Tour::make(disk, dir)?.inspection)
}

/// An inspection, and the disk on which a start was tried.
struct Tour {
    inspection: Inspection,
    overlay: OverlayDisk,
}

impl Tour {
    fn make(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self, InspectError> {
        let overlay = OverlayDisk::new(Arc::clone(disk));
        let identity = IdentityFile::open(Arc::new(overlay.clone()), dir).map(|(_, identity)| {
            identity.map(|identity| IdentityFacts {
                cluster_id: identity.cluster_id,
                lineage: identity.lineage,
                node_id: identity.node_id,
                nonce: identity.nonce,
                incarnation: identity.incarnation,
            })
        });
        let (segments, mut leftovers) = segments::walk_all(disk, &layout::log_dir(dir))?;
        let (snapshots, unfinished) = inspect_snapshots(&**disk, &layout::snapshot_dir(dir))?;
        leftovers.extend(unfinished);
        if matches!(identity, Ok(None)) && segments.is_empty() && snapshots.is_empty() {
            return Err(InspectError::NotANode { dir: dir.to_owned() });
        }
        let owner = match &identity {
            // The files of a log that belongs to no cluster carry its lineage instead.
            Ok(Some(IdentityFacts { cluster_id: 0, lineage, .. })) => Some((*lineage, *lineage)),
            Ok(Some(identity)) => Some((identity.cluster_id, identity.lineage)),
            _ => segments.iter().rev().find_map(|segment| {
                segment
                    .header
                    .map(|SegmentHeader { cluster_id, lineage, .. }| (cluster_id, lineage))
            }),
        };
        let log_is_there = !segments.is_empty() || has_files(&**disk, &layout::log_dir(dir))?;
        let log = owner
            .filter(|_| log_is_there)
            .map(|(cluster_id, lineage)| open_log(&overlay, dir, cluster_id, lineage));
        let refused = [identity.as_ref().err(), log.as_ref().and_then(|log| log.as_ref().err())];
        for error in refused.into_iter().flatten() {
            // A file that may not be read is not reported as damaged.
            if let OpenError::Disk(fault) = error
                && fault.lack().is_some()
            {
                return Err(InspectError::Disk { path: fault.path.clone(), source: fault.to_io() });
            }
        }
        let totals = Totals {
            log_bytes: segments.iter().map(|segment| segment.written_bytes).sum(),
            records: segments.iter().map(|segment| segment.records).sum(),
            entries: segments.iter().map(|segment| segment.entries).sum(),
            snapshot_bytes: snapshots.iter().map(|snapshot| snapshot.bytes).sum(),
            index_bytes: bytes_in(&**disk, &layout::index_dir(dir))?,
        };
        let dir = dir.to_owned();
        let inspection = Inspection { dir, identity, log, segments, snapshots, leftovers, totals };
        Ok(Self { inspection, overlay })
    }
}

impl Inspection {
    /// Whether a start would fail because of damage.
    #[must_use]
    pub fn would_refuse(&self) -> bool {
        self.identity.is_err() || matches!(self.log, Some(Err(_)))
    }

    /// Whether a start would find no damage, not even at the log's end.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        !self.would_refuse() && !matches!(self.tail(), Some(Tail::Cut(_)))
    }

    /// Whether the damage is a hole in the log, which a member of a cluster repairs from the
    /// others.
    #[must_use]
    pub fn has_hole(&self) -> bool {
        self.identity.is_ok() && matches!(self.log, Some(Err(OpenError::Hole(_))))
    }

    /// State of the log's end: whether it would be cut, or was cut and the doubt is not cleared.
    #[must_use]
    pub fn tail(&self) -> Option<Tail> {
        self.log.as_ref()?.as_ref().ok().map(|log| log.report.tail)
    }
}

/// The entry that a node has last recorded as committed and flushed, if that record is readable. Changes nothing.
#[must_use]
pub fn stored_commit_index(disk: &Arc<dyn Disk>, dir: &Path) -> Option<u64> {
    let overlay = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    let folder = crate::disk::Folder::existing(overlay, dir);
    let content = crate::MirroredFile::open_in(folder, "committed").ok()?.1?;
    // The content begins with its version.
    crate::format::read_u64(&content, 1).filter(|_| content.first() == Some(&1))
}

fn open_log(
    overlay: &OverlayDisk,
    dir: &Path,
    cluster_id: u64,
    lineage: u64,
) -> Result<LogFacts, OpenError> {
    let mut options = LogOptions::new(cluster_id, lineage);
    // Opening writes to memory here: a new segment can be small.
    options.segment_bytes = 1 << 20;
    options.tail_bytes_max = 1 << 20;
    let disk: Arc<dyn Disk> = Arc::new(overlay.clone());
    options.known_flushed = stored_commit_index(&disk, dir);
    let (log, _writer, report) = Log::open(disk, &layout::log_dir(dir), options)?;
    let next_index = log.next_index();
    Ok(LogFacts {
        first_index: log.first_index(),
        next_index,
        last_term: log.last().map(|(_, term)| term),
        purged: log.purged(),
        chain: next_index.checked_sub(1).and_then(|last| log.chain_at(last).ok()),
        hard_state: log.hard_state(),
        report,
    })
}

fn inspect_snapshots(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<(Vec<SnapshotFacts>, Vec<PathBuf>), InspectError> {
    let (mut snapshots, mut leftovers) = (Vec::new(), Vec::new());
    for name in names_in(disk, dir)? {
        let path = dir.join(&name);
        let Some(id) = SnapshotId::from_file_name(&name) else {
            leftovers.push(path);
            continue;
        };
        let bytes = size_of(disk, &path)?;
        let content = SnapshotReader::open(disk, &path)
            .map(|reader| (reader.head().clone(), reader.record_count()));
        snapshots.push(SnapshotFacts { path, id, bytes, content });
    }
    let quarantine = dir.join(QUARANTINE);
    leftovers.extend(names_in(disk, &quarantine)?.into_iter().map(|name| quarantine.join(name)));
    Ok((snapshots, leftovers))
}

/// The names of the files in a folder; empty when there is no such folder.
fn names_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, InspectError> {
    match disk.list(dir) {
        Ok(names) => Ok(names),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) => Err(InspectError::Disk { path: dir.to_owned(), source }),
    }
}

fn has_files(disk: &dyn Disk, dir: &Path) -> Result<bool, InspectError> {
    Ok(!names_in(disk, dir)?.is_empty())
}

fn bytes_in(disk: &dyn Disk, dir: &Path) -> Result<u64, InspectError> {
    names_in(disk, dir)?.iter().map(|name| size_of(disk, &dir.join(name))).sum()
}

fn size_of(disk: &dyn Disk, path: &Path) -> Result<u64, InspectError> {
    match disk.open(path, OpenMode::Read).and_then(|file| file.size()) {
        Ok(bytes) => Ok(bytes),
        // Removed after the folder was listed: the node may be running.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(source) => Err(InspectError::Disk { path: path.to_owned(), source }),
    }
}
