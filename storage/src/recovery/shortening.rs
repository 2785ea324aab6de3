//! Shortens a log before it is opened.
//!
//! Opening a log needs space: for the rest of its last segment, and for the node's first entries. Only
//! a running node purges, so without this step a log that has filled the disk could never be opened or
//! purged.

use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, Folder, prove_names};
use crate::inspect::OverlayDisk;
use crate::log::append_log::Log;
use crate::log::log_state::SegmentSummary;
use crate::log::manifest::{Manifest, ManifestFile};
use crate::log::options::LogOptions;
use crate::segment::{file_name, id_of};
use crate::snapshot::{Catalogue, Owner, remove_unfinished};

/// Purges all segments that the newest intact snapshot covers, and removes their files. Returns the
/// last entry that is purged, `None` if there is nothing to purge, or if log or snapshots cannot be read:
/// opening them says why.
pub fn shorten(
    disk: &Arc<dyn Disk>,
    log_dir: &Path,
    snapshot_dir: &Path,
    options: LogOptions,
) -> Option<u64> {
    remove_unfinished(&**disk, snapshot_dir).ok()?;
    // The log is purged on the basis of these names, and the overlay flushes nothing.
    prove_names(&**disk, snapshot_dir).ok()?;
    // What opening would find, without a change on the disk.
    let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    let owner = Owner { cluster_id: options.cluster_id, lineage: options.lineage };
    let (catalogue, _) = Catalogue::open(Arc::clone(&overlay), snapshot_dir, Some(owner)).ok()?;
    let snapshot = catalogue.newest_verified().ok()?.0?.head().clone();
    let (log, _writer, _) = Log::open(overlay, log_dir, options).ok()?;
    let continues = log.term_at(snapshot.index) == Some(snapshot.term)
        && log.chain_at(snapshot.index).is_ok_and(|chain| chain == snapshot.chain);
    if !continues {
        return None;
    }
    let folder = Folder::existing(Arc::clone(disk), log_dir);
    let on_disk: Vec<u64> = folder.list().ok()?.iter().filter_map(|name| id_of(name)).collect();
    let is_covered =
        |segment: &SegmentSummary| segment.sealed && segment.next_index <= snapshot.index + 1;
    let mut purged: Option<Manifest> = None;
    for segment in log.segments().into_iter().take_while(is_covered) {
        log.purge(segment.next_index.checked_sub(1)?).ok()?;
        // The last segment may exist in the overlay only.
        purged = log.manifest().filter(|now| on_disk.contains(&now.first_segment)).or(purged);
    }
    let (first_segment, bound) = purged.and_then(|now| Some((now.first_segment, now.purged?)))?;
    let mut manifest = ManifestFile::open(&folder).ok()?;
    let current = manifest.current()?;
    if first_segment <= current.first_segment {
        return None;
    }
    manifest.save(current.with_purged(first_segment, bound)).ok()?;
    for id in on_disk.into_iter().filter(|id| *id < first_segment) {
        // Opening the log removes what is left.
        let _left = folder.remove(&file_name(id));
    }
    Some(bound.index)
}
