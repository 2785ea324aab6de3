//! Verifies the parts of a backup as they arrive, writes them, and reports the result.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use indicatif::HumanBytes;
use quorate_storage::snapshot::{SnapshotFault, SnapshotHead, SnapshotStream};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use super::Destination;
use crate::output;
use quorate_client::{BackupSummary, ClusterId};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// Parts that wait to be verified and written.
const PARTS_WAITING_MAX: usize = 4;
/// The time between two lines of progress if standard error is not a terminal.
const PROGRESS_LINE_EVERY: Duration = Duration::from_secs(10);
/// Bytes between flushes. A single flush at the end would delay the log of a node on the same disk.
const FLUSH_EVERY_BYTES: usize = 8 << 20;

/// A complete backup.
#[derive(Debug)]
pub struct Saved {
    summary: BackupSummary,
    head: SnapshotHead,
    bytes: u64,
}

/// Writes a backup to its destination. `part_at` gives the bytes from an offset on, and `None` at the end.
///
/// # Errors
/// Those of `part_at`, damaged bytes, or a failed write. A file does not get its name then.
pub async fn save(
    destination: &Destination,
    summary: BackupSummary,
    part_at: impl AsyncFnMut(u64) -> anyhow::Result<Option<Bytes>>,
) -> anyhow::Result<Saved> {
    let not_written = || format!("cannot write {}", destination.name());
    let (sender, parts) = mpsc::channel(PARTS_WAITING_MAX);
    let file = destination.writer().with_context(not_written)?;
    let unflushed = destination.can_start_over().then_some(0);
    let copy = Tee { parts, unread: Bytes::new(), file, unflushed };
    let (done, verified) = oneshot::channel();
    // A write to a pipe cannot be cancelled, and must not delay a signal.
    Supervisor::new("backup").spawn_thread("backup output", move |_| {
        let _interrupted = done.send(verify(copy));
    })?;
    let received = receive(part_at, sender).await;
    // After a failure too, since the thread must not write during the next attempt.
    let verified = verified.await.with_context(not_written)?;
    received?;
    let (head, bytes) = verified.map_err(|fault| match fault {
        SnapshotFault::Disk(error) => anyhow::Error::new(error).context(not_written()),
        SnapshotFault::Format(error) => {
            anyhow::anyhow!("the backup arrived damaged: {error}; try again, or use another node")
        }
    })?;
    destination.complete()?;
    Ok(Saved { summary, head, bytes })
}

async fn receive(
    mut part_at: impl AsyncFnMut(u64) -> anyhow::Result<Option<Bytes>>,
    parts: mpsc::Sender<Bytes>,
) -> anyhow::Result<()> {
    let (progress, clock) = (output::progress_in_bytes(None), Clock::system());
    progress.set_message("backed up");
    let (mut offset, mut next_line) = (0, clock.now() + PROGRESS_LINE_EVERY);
    while let Some(part) = part_at(offset).await? {
        offset += part.len() as u64;
        if parts.send(part).await.is_err() {
            // The thread reports its reason.
            break;
        }
        progress.set_position(offset);
        if progress.is_hidden() && clock.now() >= next_line {
            output::note(format!("{} so far", HumanBytes(offset)));
            next_line = clock.now() + PROGRESS_LINE_EVERY;
        }
    }
    Ok(())
}

fn verify(copy: Tee) -> Result<(SnapshotHead, u64), SnapshotFault> {
    let mut records = SnapshotStream::open(copy)?;
    records.try_for_each(|record| record.map(drop))?;
    Ok((records.head().clone(), records.bytes_read()))
}

/// Reads the parts, and writes each of them to the destination.
struct Tee {
    parts: mpsc::Receiver<Bytes>,
    unread: Bytes,
    file: File,
    /// Bytes since the last flush; `None` for a stream.
    unflushed: Option<usize>,
}

impl Read for Tee {
    fn read(&mut self, mut buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.unread = self.parts.blocking_recv().unwrap_or_default();
            self.file.write_all(&self.unread)?;
            self.unflushed = self.unflushed.map(|bytes| bytes + self.unread.len());
            if self.unflushed >= Some(FLUSH_EVERY_BYTES) {
                self.file.sync_data()?;
                self.unflushed = Some(0);
            }
        }
        let length = buffer.len().min(self.unread.len());
        buffer.write(&self.unread.split_to(length))
    }
}

impl Saved {
    /// Prints what the backup holds, on standard error if the backup has gone to standard output.
    pub fn print(&self, destination: &Destination, as_json: bool) {
        let BackupSummary { entry, wall_time_ms, topics } = self.summary;
        let (cluster, time) = (ClusterId(self.head.cluster_id), output::time(wall_time_ms));
        let is_piped = destination.is_standard_output();
        let text = if as_json {
            let object = json!({
                "of_cluster": cluster.to_string(), "entry": entry, "time": time, "topics": topics,
                "bytes": self.bytes, "state_hash": format!("{:016x}", self.head.state_hash),
            });
            object.to_string()
        } else {
            let name = if is_piped { "the backup".to_owned() } else { destination.name() };
            format!(
                "{name} has {topics} topics: the state of cluster {cluster} after entry {entry}, {time}"
            )
        };
        if is_piped { output::note(text) } else { output::line(text) }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use quorate_storage::snapshot::encode;

    use super::*;

    fn backup(record_bytes: usize) -> Vec<u8> {
        let meta = Bytes::new();
        let head = SnapshotHead {
            lineage: 1,
            cluster_id: 2,
            index: 3,
            term: 4,
            chain: 5,
            state_hash: 6,
            meta,
        };
        let records = std::iter::once(Bytes::from(vec![7; record_bytes]));
        encode(&head, records).flat_map(Result::unwrap).collect()
    }

    async fn save_bytes(destination: &Destination, bytes: &[u8]) -> anyhow::Result<Saved> {
        let mut parts = bytes.chunks(50).map(Bytes::copy_from_slice);
        let summary = BackupSummary { entry: 3, wall_time_ms: 0, topics: 0 };
        save(destination, summary, async |_| Ok(parts.next())).await
    }

    #[tokio::test]
    async fn only_an_intact_backup_gets_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let (destination, whole) = (Destination::open(&path).unwrap(), backup(500));
        let mut flipped = whole.clone();
        flipped[300] ^= 1;
        for damaged in [&flipped[..], &whole[..whole.len() - 1], &whole.repeat(2), &[]] {
            let error = save_bytes(&destination, damaged).await.unwrap_err();
            assert!(error.to_string().contains("damaged") && !path.exists(), "{error}");
        }
        save_bytes(&destination, &backup(9)).await.unwrap();
        drop(destination);
        assert_eq!(std::fs::read(&path).unwrap(), backup(9));
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }

    #[tokio::test]
    async fn a_file_that_was_created_during_the_backup_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let destination = Destination::open(&path).unwrap();
        std::fs::write(&path, "other").unwrap();
        save_bytes(&destination, &backup(9)).await.unwrap_err();
        drop(destination);
        assert_eq!(std::fs::read(&path).unwrap(), b"other");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }
}
