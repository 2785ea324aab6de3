//! Deletes the objects of one history that no restore within the retention period needs.

use std::io;
use std::time::Duration;

use quorate_storage::snapshot::SnapshotStream;

use crate::archive::error::UploadError;
use crate::archive::folder;
use crate::archive::listing::History;
use crate::archive::name::ObjectName;
use crate::archive::store::{Store, file_error};
use quorate_cli::compression::read_decompressed;
use quorate_runtime::clock::milliseconds;
use quorate_runtime::telemetry::event;

/// The most objects that S3 deletes in one request.
const BATCH_MAX: usize = 1_000;
/// How far this node's clock is believed beyond the store's time of the last upload. This limits what a wrong clock can delete.
const CLOCK_LEAD_MS_MAX: u64 = 3_600_000;

/// Deletes what precedes the newest snapshot that is at least `retain` old, after reading that snapshot back. `meanwhile` is
/// called between the steps, and can end the work with an error. Before each deletion, it gets the entry of that snapshot.
pub(in crate::archive) fn apply(
    store: &Store,
    history: &History,
    now_ms: u64,
    retain: Duration,
    mut meanwhile: impl FnMut(Option<u64>) -> Result<(), UploadError>,
) -> Result<(), UploadError> {
    if let Some((base, expired)) = expired(history, now_ms, retain) {
        verify(store, base, &mut || meanwhile(None))?;
        for batch in expired.chunks(BATCH_MAX) {
            meanwhile(Some(base.last))?;
            store.delete(batch)?;
        }
        tracing::info!(
            event = event::BACKUP_EXPIRED,
            objects = expired.len(),
            before = base.last,
            "expired backup objects were deleted"
        );
    }
    if let Some(root) = store.directory() {
        folder::remove_unfinished(root, history.id, now_ms).map_err(file_error(root))?;
    }
    Ok(())
}

/// The snapshot from which the oldest retained time is restored, and the objects before it, if there are any. Snapshots come first, so
/// that an interrupted deletion does not look like a gap.
fn expired(
    history: &History,
    now_ms: u64,
    retain: Duration,
) -> Option<(ObjectName, Vec<ObjectName>)> {
    let now_ms = now_ms.min(history.written_ms.saturating_add(CLOCK_LEAD_MS_MAX));
    let oldest_ms = now_ms.saturating_sub(milliseconds(retain));
    let snapshots = history.snapshots.iter().map(|object| object.name);
    // One snapshot from a leader with a slow clock must not make the recent ones before it expire, and one from
    // the future must not keep all later ones.
    let past = snapshots.clone().filter(|name| name.latest_ms <= now_ms);
    let base = past.take_while(|name| name.latest_ms <= oldest_ms).last()?;
    let entries =
        history.entries.iter().map(|object| object.name).filter(|name| name.last <= base.last);
    let expired: Vec<_> = snapshots.filter(|name| name.last < base.last).chain(entries).collect();
    (!expired.is_empty()).then_some((base, expired))
}

fn verify(
    store: &Store,
    name: ObjectName,
    meanwhile: &mut impl FnMut() -> Result<(), UploadError>,
) -> Result<(), UploadError> {
    let checked = read_decompressed(store.reader(&name)?, |source| {
        check(source, name, meanwhile).map_err(io::Error::other)
    });
    checked.map_err(|cause| {
        cause.downcast().unwrap_or_else(|cause| UploadError::Unverified { name, cause })
    })
}

fn check(
    source: &mut dyn io::Read,
    name: ObjectName,
    meanwhile: &mut impl FnMut() -> Result<(), UploadError>,
) -> Result<(), UploadError> {
    let unverified = |fault| UploadError::Unverified { name, cause: io::Error::other(fault) };
    let mut records = SnapshotStream::open(source).map_err(unverified)?;
    if (records.head().index, records.head().chain) != (name.last, name.chain) {
        let cause = io::Error::other("it contains another state than its name says");
        return Err(UploadError::Unverified { name, cause });
    }
    let mut checked = 0;
    while records.next().transpose().map_err(unverified)?.is_some() {
        if records.bytes_read() > checked {
            checked = records.bytes_read();
            meanwhile()?;
        }
    }
    Ok(())
}
