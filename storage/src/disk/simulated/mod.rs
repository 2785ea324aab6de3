//! A disk in memory that keeps durable and unflushed bytes separately, and can crash.
//!
//! What survives [`SimulatedDisk::crash`]: bytes that were synced, names whose folder was synced,
//! and of everything newer a subset that the seed selects: nothing, all, a prefix, or any mixture
//! of 512-byte sectors and name changes, in any order. That is stricter than any real file system.
//! Folders are durable when they are created.

mod damage;
mod file;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use self::file::SimulatedFile;
use super::{Disk, DiskFile, OpenMode};

/// A disk in memory; clones are the same disk.
#[derive(Debug, Clone, Default)]
pub struct SimulatedDisk {
    world: Arc<Mutex<World>>,
}

#[derive(Debug, Default)]
struct World {
    files: BTreeMap<u64, Inode>,
    names: Names,
    dirs: BTreeSet<PathBuf>,
    power: Power,
    /// The newest writes that a flush has made durable, and that are not all zeros.
    flushed: VecDeque<(u64, Range<usize>)>,
}

/// The file of each name, now and after a crash.
#[derive(Debug, Default)]
struct Names {
    current: BTreeMap<PathBuf, u64>,
    durable: BTreeMap<PathBuf, u64>,
    pending: Vec<NameChange>,
}

impl Names {
    /// Whether a file is a segment of a log, finished or not.
    fn is_segment(&self, inode: u64) -> bool {
        let is_it = |(path, of): (&PathBuf, &u64)| {
            let name = path.file_name().map(|name| name.to_string_lossy());
            *of == inode && name.is_some_and(|name| name.contains(".seg"))
        };
        self.current.iter().any(is_it)
    }
}

/// Changes of names in one folder that happen together.
#[derive(Debug)]
struct NameChange {
    dir: PathBuf,
    updates: Vec<(PathBuf, Option<u64>)>,
}

#[derive(Debug, Default)]
struct Inode {
    current: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Change>,
    /// Number of the first changes that a late flush has reported as durable.
    reported: usize,
}

#[derive(Debug)]
enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Resize(usize),
}

#[derive(Debug, Default)]
struct Power {
    /// Handles of an earlier generation are invalid.
    generation: u64,
    /// Changing operations since the disk was made.
    operations: u64,
    /// The operation during which the machine goes down.
    down_at: Option<u64>,
    down: bool,
    /// The machine goes down during the next flush of a file.
    down_in_flush: bool,
    reported: Reported,
    /// Nothing can be written behind the end of a file.
    full: bool,
    /// Size of the disk; none: without a limit.
    bytes: Option<u64>,
    /// Number of flushes until one fails.
    flushes_left: Option<u64>,
}

/// What is durable after a flush that reports success.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Reported {
    #[default]
    Everything,
    Nothing,
    /// Only what was written before the previous flush.
    Before,
}

impl World {
    /// Bytes by which the files can still grow.
    fn free_bytes(&self) -> u64 {
        match self.power.bytes {
            _ if self.power.full => 0,
            Some(bytes) => {
                let named = self.names.current.values().filter_map(|inode| self.files.get(inode));
                bytes.saturating_sub(named.map(|file| file.current.len() as u64).sum())
            }
            None => u64::MAX,
        }
    }
}

impl SimulatedDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Changing operations (everything but reading and listing) so far.
    pub fn operations(&self) -> u64 {
        self.lock().power.operations
    }

    /// The machine goes down during the `count`th changing operation from now, 1 being the next.
    /// From then on every call fails until [`Self::crash`].
    pub fn go_down_after(&self, count: u64) {
        let mut world = self.lock();
        world.power.down_at = Some(world.power.operations.saturating_add(count));
    }

    /// The machine goes down during the next flush of a file, which makes nothing durable.
    pub fn go_down_in_flush(&self) {
        self.lock().power.down_in_flush = true;
    }

    /// Whether the machine went down.
    pub fn is_down(&self) -> bool {
        self.lock().power.down
    }

    /// The `count`th flush of a file from now, 1 being the next, fails as Linux does it: the bytes
    /// stay readable, but no later flush will write them unless they are written again.
    pub fn fail_flush_after(&self, count: u64) {
        self.lock().power.flushes_left = Some(count);
    }

    /// Ends the process and starts another: open handles become invalid, everything stays readable,
    /// and unflushed data is still not durable.
    pub fn kill_process(&self) {
        let mut world = self.lock();
        world.power.generation += 1;
        world.power.down = false;
        world.power.down_at = None;
        world.power.down_in_flush = false;
        world.power.flushes_left = None;
    }

    /// From now on flushes of log segments report success and do nothing: a deliberate fault that a
    /// durability check must detect.
    pub fn lie_about_flushes(&self) {
        self.lock().power.reported = Reported::Nothing;
    }

    /// From now on flushes of log segments report success one flush too early, like a writer that
    /// acknowledges before it flushes: another deliberate fault.
    pub fn flush_late(&self) {
        self.lock().power.reported = Reported::Before;
    }

    /// Limits the disk to so many bytes in files.
    pub fn set_bytes(&self, bytes: u64) {
        self.lock().power.bytes = Some(bytes);
    }

    /// While full, files cannot grow.
    pub fn set_full(&self, full: bool) {
        self.lock().power.full = full;
    }

    /// The bytes of a file as a reader sees them now; for tests that damage or compare files.
    pub fn bytes(&self, path: &Path) -> Option<Vec<u8>> {
        let world = self.lock();
        let inode = world.names.current.get(path)?;
        world.files.get(inode).map(|file| file.current.clone())
    }

    /// Creates or replaces a file, durable; for tests that damage files.
    pub fn put(&self, path: &Path, bytes: Vec<u8>) {
        let mut world = self.lock();
        let inode = world.files.last_key_value().map_or(1, |(last, _)| last + 1);
        world
            .files
            .insert(inode, Inode { current: bytes.clone(), durable: bytes, ..Inode::default() });
        world.names.current.insert(path.to_owned(), inode);
        world.names.durable.insert(path.to_owned(), inode);
    }

    /// Another disk with the same files, all durable; for tests that try many damages of one state.
    pub fn fork(&self) -> Self {
        let world = self.lock();
        let copy = Self::new();
        let mut inodes = BTreeMap::new();
        for (path, inode) in &world.names.current {
            if let Some(file) = world.files.get(inode) {
                copy.put(path, file.current.clone());
                inodes.insert(*inode, copy.lock().names.current.get(path).copied());
            }
        }
        let flushed = world.flushed.iter();
        let flushed = flushed.filter_map(|(inode, range)| {
            Some((inodes.get(inode).copied().flatten()?, range.clone()))
        });
        copy.lock().flushed = flushed.collect();
        copy.lock().dirs = world.dirs.clone();
        copy
    }

    fn lock(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    /// The state, if the machine is up; counts a changing operation. The second part is true if the
    /// machine goes down during it: the change is begun, and the caller gets an error.
    fn change(&self) -> io::Result<(MutexGuard<'_, World>, bool)> {
        let mut world = self.lock();
        world.power.check(world.power.generation)?;
        let goes_down = world.power.count();
        Ok((world, goes_down))
    }

    fn rename_one(world: &mut World, updates: Vec<(PathBuf, Option<u64>)>) {
        let mut by_dir: BTreeMap<PathBuf, Vec<(PathBuf, Option<u64>)>> = BTreeMap::new();
        for (path, inode) in updates {
            apply_name(&mut world.names.current, path.clone(), inode);
            by_dir.entry(parent(&path)).or_default().push((path, inode));
        }
        for (dir, updates) in by_dir {
            world.names.pending.push(NameChange { dir, updates });
        }
    }
}

impl Power {
    fn check(&self, generation: u64) -> io::Result<()> {
        if self.down || generation != self.generation { Err(down()) } else { Ok(()) }
    }

    fn flush_fails(&mut self) -> bool {
        let fails = self.flushes_left == Some(1);
        self.flushes_left = self.flushes_left.and_then(|left| left.checked_sub(1));
        fails
    }

    fn count(&mut self) -> bool {
        self.operations += 1;
        self.down = self.down_at.is_some_and(|at| self.operations >= at);
        self.down
    }
}

fn down() -> io::Error {
    io::Error::other("the simulated machine is down")
}

fn done(goes_down: bool) -> io::Result<()> {
    if goes_down { Err(down()) } else { Ok(()) }
}

fn parent(path: &Path) -> PathBuf {
    path.parent().map(Path::to_owned).unwrap_or_default()
}

fn apply_name(names: &mut BTreeMap<PathBuf, u64>, path: PathBuf, inode: Option<u64>) {
    match inode {
        Some(inode) => names.insert(path, inode),
        None => names.remove(&path),
    };
}

fn apply_change(content: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Resize(len) => content.resize(*len, 0),
        Change::Write { offset, bytes } => {
            let end = offset + bytes.len();
            if content.len() < end {
                content.resize(end, 0);
            }
            if let Some(place) = content.get_mut(*offset..end) {
                place.copy_from_slice(bytes);
            }
        }
    }
}

impl Disk for SimulatedDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let (mut world, goes_down) = self.change()?;
        world.dirs.extend(path.ancestors().map(Path::to_owned));
        done(goes_down)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut world = self.lock();
        world.power.check(world.power.generation)?;
        let inode = match (world.names.current.get(path).copied(), mode) {
            (Some(inode), OpenMode::Read | OpenMode::Write) => inode,
            (None, OpenMode::Read | OpenMode::Write) => {
                return Err(io::ErrorKind::NotFound.into());
            }
            (found, OpenMode::Replace) => {
                if !world.dirs.contains(&parent(path)) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                let goes_down = world.power.count();
                let inode = found.unwrap_or_else(|| {
                    let inode = world.files.last_key_value().map_or(1, |(last, _)| last + 1);
                    world.files.insert(inode, Inode::default());
                    Self::rename_one(&mut world, vec![(path.to_owned(), Some(inode))]);
                    inode
                });
                if let Some(file) = world.files.get_mut(&inode) {
                    file.current.clear();
                    file.pending.push(Change::Resize(0));
                }
                done(goes_down)?;
                inode
            }
        };
        let generation = world.power.generation;
        drop(world);
        Ok(Arc::new(SimulatedFile { disk: self.clone(), inode, generation }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let world = self.lock();
        world.power.check(world.power.generation)?;
        if !world.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let names = world.names.current.keys().filter(|path| path.parent() == Some(dir));
        Ok(names.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (mut world, goes_down) = self.change()?;
        let Some(inode) = world.names.current.get(from).copied() else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let updates = vec![(from.to_owned(), None), (to.to_owned(), Some(inode))];
        Self::rename_one(&mut world, updates);
        done(goes_down)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let (mut world, goes_down) = self.change()?;
        if !world.names.current.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Self::rename_one(&mut world, vec![(path.to_owned(), None)]);
        done(goes_down)
    }

    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        Ok(self.lock().free_bytes())
    }

    fn total_bytes(&self, _dir: &Path) -> io::Result<u64> {
        Ok(self.lock().power.bytes.unwrap_or(u64::MAX))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let (mut world, goes_down) = self.change()?;
        done(goes_down)?;
        let names = &mut world.names;
        for change in names.pending.extract_if(.., |change| change.dir == dir) {
            for (path, inode) in change.updates {
                apply_name(&mut names.durable, path, inode);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(disk: &SimulatedDisk, path: &str, bytes: &[u8]) -> Arc<dyn DiskFile> {
        disk.create_dir(Path::new("d")).unwrap();
        let file = disk.open(Path::new(path), OpenMode::Replace).unwrap();
        file.write_all_at(bytes, 0).unwrap();
        file
    }

    #[test]
    fn synced_bytes_under_a_synced_name_survive_every_seed() {
        for seed in 0..200 {
            let disk = SimulatedDisk::new();
            write(&disk, "d/a", b"kept").sync_data().unwrap();
            disk.sync_dir(Path::new("d")).unwrap();
            disk.crash(seed);
            assert_eq!(disk.bytes(Path::new("d/a")).unwrap(), b"kept");
        }
    }

    #[test]
    fn a_missing_sync_of_file_or_folder_loses_under_some_seed() {
        let lost = |sync_file: bool, sync_dir: bool| {
            (0..200).any(|seed| {
                let disk = SimulatedDisk::new();
                let file = write(&disk, "d/a", b"kept");
                if sync_file {
                    file.sync_data().unwrap();
                }
                if sync_dir {
                    disk.sync_dir(Path::new("d")).unwrap();
                }
                disk.crash(seed);
                disk.bytes(Path::new("d/a")).is_none_or(|bytes| bytes != b"kept")
            })
        };
        assert!(lost(false, true));
        assert!(lost(true, false));
        assert!(!lost(true, true));
    }

    #[test]
    fn a_write_can_be_torn() {
        let torn = (0..200).any(|seed| {
            let disk = SimulatedDisk::new();
            let file = write(&disk, "d/a", &[0; 2048]);
            file.sync_data().unwrap();
            disk.sync_dir(Path::new("d")).unwrap();
            file.write_all_at(&[1; 2048], 0).unwrap();
            disk.crash(seed);
            let bytes = disk.bytes(Path::new("d/a")).unwrap();
            bytes.contains(&0) && bytes.contains(&1)
        });
        assert!(torn);
    }

    #[test]
    fn after_going_down_every_call_fails_until_the_crash_and_old_handles_stay_dead() {
        let disk = SimulatedDisk::new();
        let file = write(&disk, "d/a", b"x");
        disk.go_down_after(1);
        assert!(file.sync_data().is_err());
        assert!(disk.is_down());
        assert!(disk.list(Path::new("d")).is_err());
        disk.crash(1);
        assert!(disk.list(Path::new("d")).is_ok());
        assert!(file.size().is_err());
    }

    #[test]
    fn a_machine_that_goes_down_in_a_flush_has_flushed_nothing() {
        // A single byte: a longer write can also be torn.
        for seed in 0..50 {
            let disk = SimulatedDisk::new();
            let file = write(&disk, "d/a", b"o");
            file.sync_data().unwrap();
            disk.sync_dir(Path::new("d")).unwrap();
            disk.go_down_in_flush();
            file.write_all_at(b"n", 0).unwrap();
            assert!(!disk.is_down());
            assert!(file.sync_data().is_err());
            assert!(disk.is_down());
            disk.crash(seed);
            let bytes = disk.bytes(Path::new("d/a")).unwrap();
            assert!(bytes == b"o" || bytes == b"n", "as if it had not been flushed");
            write(&disk, "d/b", b"x").sync_data().unwrap();
        }
    }

    #[test]
    fn damage_meets_the_newest_flushed_writes_of_one_kind_of_file() {
        let damaged = |seed| {
            let disk = SimulatedDisk::new();
            let (log, other) = (write(&disk, "d/a.seg", &[1; 64]), write(&disk, "d/b", &[1; 64]));
            log.sync_data().unwrap();
            log.write_all_at(&[2; 64], 64).unwrap();
            log.sync_data().unwrap();
            other.sync_data().unwrap();
            log.write_all_at(&[3; 64], 128).unwrap();
            disk.sync_dir(Path::new("d")).unwrap();
            assert!(disk.damage_flushed("seg", 1, seed).is_some());
            assert_eq!(disk.bytes(Path::new("d/b")).unwrap(), [1; 64]);
            disk.bytes(Path::new("d/a.seg")).unwrap()
        };
        for seed in 0..50 {
            let bytes = damaged(seed);
            assert_eq!(bytes[..64], [1; 64]);
            assert_ne!(bytes[64..128], [2; 64]);
            assert_eq!(bytes, damaged(seed));
        }
        assert_eq!(SimulatedDisk::new().damage_flushed("seg", 1, 1), None);
    }

    #[test]
    fn a_rename_is_whole_or_not_at_all() {
        for seed in 0..200 {
            let disk = SimulatedDisk::new();
            write(&disk, "d/a", b"old").sync_data().unwrap();
            write(&disk, "d/b", b"new").sync_data().unwrap();
            disk.sync_dir(Path::new("d")).unwrap();
            disk.rename(Path::new("d/b"), Path::new("d/a")).unwrap();
            disk.crash(seed);
            let a = disk.bytes(Path::new("d/a")).unwrap();
            assert_eq!(a == b"new", disk.bytes(Path::new("d/b")).is_none());
        }
    }
}
