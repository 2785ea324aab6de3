//! A disk whose flushes are measured: the share of the disk in an update's latency, and whether the
//! disk is what slows a node down.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use quorate_storage::disk::{Disk, DiskFile, OpenMode};
use tokio::time::Instant;

use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::metrics::disk_flushed;

/// The flushes in progress, and how long the last ones took; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Flushes {
    begun: Arc<Mutex<BTreeMap<u64, Instant>>>,
    took: Arc<Mutex<[Duration; 2]>>,
}

impl Flushes {
    /// The shorter duration of the last two: a single slow flush says nothing of the disk.
    pub(crate) fn usual(&self) -> Duration {
        let [older, newer] = *self.took.lock();
        older.min(newer)
    }

    /// Start time of the oldest one in progress.
    pub(crate) fn since(&self) -> Option<Instant> {
        self.lock().values().min().copied()
    }

    /// Runs a flush and returns its duration.
    fn run(&self, flush: impl FnOnce() -> io::Result<()>) -> io::Result<Duration> {
        let clock = Clock::system();
        let started = clock.now();
        let number = {
            let mut begun = self.lock();
            let number = begun.last_key_value().map_or(0, |(last, _)| last + 1);
            begun.insert(number, started);
            number
        };
        let flushed = flush();
        self.lock().remove(&number);
        let took = flushed.map(|()| clock.since(started))?;
        let mut last = self.took.lock();
        let [_, newer] = *last;
        *last = [newer, took];
        Ok(took)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        // Every change under the lock is complete.
        self.begun.lock()
    }
}

/// Wraps a disk; the duration of each file flush is recorded in `quorate_disk_flush_seconds`.
#[derive(Debug)]
pub(crate) struct MeasuredDisk {
    inner: Arc<dyn Disk>,
    flushes: Flushes,
}

#[derive(Debug)]
struct MeasuredFile {
    inner: Arc<dyn DiskFile>,
    flushes: Flushes,
}

impl MeasuredDisk {
    /// Measures the flushes of `inner`.
    pub(crate) fn new(inner: Arc<dyn Disk>, flushes: Flushes) -> Self {
        Self { inner, flushes }
    }
}

impl Disk for MeasuredDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let inner = self.inner.open(path, mode)?;
        Ok(Arc::new(MeasuredFile { inner, flushes: self.flushes.clone() }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.flushes.run(|| self.inner.sync_dir(dir)).map(drop)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.inner.free_bytes(dir)
    }

    fn total_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.inner.total_bytes(dir)
    }

    fn list_folders(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list_folders(dir)
    }
}

impl DiskFile for MeasuredFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        self.inner.write_at(bytes, offset)
    }

    fn forget_cached(&self) {
        self.inner.forget_cached();
    }

    fn sync_data(&self) -> io::Result<()> {
        disk_flushed(self.flushes.run(|| self.inner.sync_data())?);
        Ok(())
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.inner.truncate(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.inner.allocate(bytes)
    }

    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }

    fn has_name(&self) -> io::Result<bool> {
        self.inner.has_name()
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<Range<u64>>> {
        self.inner.next_data(offset)
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::RealDisk;

    use super::*;

    #[test]
    fn a_flush_that_is_under_way_says_since_when() {
        let flushes = Flushes::default();
        assert_eq!(flushes.since(), None);
        let mut seen = None;
        let before = Clock::system().now();
        flushes
            .run(|| {
                seen = flushes.since();
                flushes.run(|| Ok(())).map(drop)?;
                assert_eq!(flushes.since(), seen, "the oldest counts");
                Ok(())
            })
            .unwrap();
        assert!(seen.is_some_and(|since| since >= before));
        assert_eq!(flushes.since(), None);
        assert!(flushes.run(|| Err(io::ErrorKind::Other.into())).is_err());
        assert_eq!(flushes.since(), None, "one that has failed is over");
    }

    #[test]
    fn it_does_what_the_disk_below_does_and_measures_flushes() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        metrics::with_local_recorder(&recorder, || {
            let disk = MeasuredDisk::new(Arc::new(RealDisk), Flushes::default());
            disk.create_dir(&path("d")).unwrap();
            let file = disk.open(&path("d/a"), OpenMode::Replace).unwrap();
            file.allocate(1 << 20).unwrap();
            file.write_at(b"abc", 5).unwrap();
            file.sync_data().unwrap();
            file.sync_data().unwrap();
            assert_eq!(file.next_data(1 << 20).unwrap(), None);
            assert_eq!(
                file.next_data(5).unwrap(),
                RealDisk.open(&path("d/a"), OpenMode::Read).unwrap().next_data(5).unwrap()
            );
            file.truncate(8).unwrap();
            assert_eq!(file.size().unwrap(), 8);
            disk.rename(&path("d/a"), &path("d/b")).unwrap();
            disk.sync_dir(&path("d")).unwrap();
            assert_eq!(disk.list(&path("d")).unwrap(), ["b"]);
            let mut bytes = [0; 16];
            assert_eq!(
                disk.open(&path("d/b"), OpenMode::Read).unwrap().read_at(&mut bytes, 0).unwrap(),
                8
            );
            assert_eq!(&bytes[..8], b"\0\0\0\0\0abc");
            disk.remove(&path("d/b")).unwrap();
            assert!(disk.list(&path("d")).unwrap().is_empty());
        });
        let text = handle.render();
        assert!(text.contains("quorate_disk_flush_seconds_count 2"), "{text}");
    }
}
