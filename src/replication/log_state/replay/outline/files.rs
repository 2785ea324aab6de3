//! The files of the outline, one for each chunk.
//!
//! ```text
//! log-outline/FIRST.outline = header · losses · exceptions
//! header = MAGIC · first entry · end of entries · chain · oldest lost · (length · hash) of losses and of exceptions · hash
//! ```
//!
//! All fields of the header are little-endian u64, and the hashes are XXH3. `chain` is the log's chain after the last entry.
//! It ties the file to the entries that it was made from, whatever another release or a repair has done to the log since.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_storage::{Disk, DiskFile, Log, OpenMode, ReadError};
use xxhash_rust::xxh3::xxh3_64;

use super::chunk::{Chunk, Content, Place, Section};

/// In the directory of the log and the snapshots.
const FOLDER: &str = "log-outline";
const SUFFIX: &str = ".outline";
const MAGIC: u64 = u64::from_le_bytes(*b"QOUTLIN1");
const HEADER_WORDS: usize = 10;
const HEADER_BYTES: usize = HEADER_WORDS * size_of::<u64>();

/// The folder of one log's outline. It is created with the first file.
#[derive(Debug)]
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    log: Log,
}

#[derive(Debug)]
struct Header {
    first: u64,
    end: u64,
    chain: u64,
    oldest_lost: u64,
    losses: Extent,
    exceptions: Extent,
}

/// The length and the hash of a section.
#[derive(Debug, Clone, Copy)]
struct Extent {
    bytes: u64,
    hash: u64,
}

/// Removes the outline of the log in `dir` as far as possible, to free space for a start.
pub(crate) fn remove_files(disk: &dyn Disk, dir: &Path) {
    let dir = dir.join(FOLDER);
    for name in disk.list(&dir).unwrap_or_default() {
        // The start waits for other space then.
        let _kept = disk.remove(&dir.join(name));
    }
}

/// Whether an error of a read means that the file will never be of use.
pub(super) fn is_unusable(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
}

impl Files {
    /// For the log in `dir`.
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path, log: Log) -> Self {
        Self { disk, dir: dir.join(FOLDER), log }
    }

    /// The chunks that earlier runs have written. Files that cannot be used are removed, and `report` gets the
    /// first entries of those that a crash does not explain.
    ///
    /// Files that reach `unflushed_from`, the first entry after the newest snapshot, may have been torn by a crash, or may have
    /// entries that the log has lost. They are checked completely, so that apply records their entries again if necessary.
    /// With `checks_all` the other files are too, instead of when they are read.
    pub(super) fn find(
        &self,
        unflushed_from: u64,
        checks_all: bool,
        mut report: impl FnMut(u64, &io::Error),
    ) -> io::Result<Vec<Chunk>> {
        let names = match self.disk.list(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let mut chunks = Vec::new();
        for first in names.iter().filter_map(|name| name.strip_suffix(SUFFIX)?.parse().ok()) {
            match self.examine(first, unflushed_from, checks_all) {
                Ok(chunk) => chunks.push(chunk),
                Err(error) if is_unusable(&error) => {
                    // A received snapshot replaces the log without a flush of the files of the former one.
                    if (self.log.first_index()..unflushed_from).contains(&first) {
                        report(first, &error);
                    }
                    // The next start finds it again.
                    let _kept = self.remove(first);
                }
                Err(error) => super::log_trouble(&error),
            }
        }
        Ok(chunks)
    }

    fn examine(&self, first: u64, unflushed_from: u64, checks_all: bool) -> io::Result<Chunk> {
        let file = self.disk.open(&self.path(first), OpenMode::Read)?;
        let header = Header::read(&*file, first)?;
        let is_flushed = header.end <= unflushed_from;
        if !is_flushed || (checks_all && header.end > self.log.first_index()) {
            self.check_chain(&header)?;
            header.section(&*file, Section::Losses)?;
            header.section(&*file, Section::Exceptions)?;
        }
        Ok(header.chunk(is_flushed))
    }

    /// Writes a chunk without a flush, if that leaves `free_min` bytes free. `None` if its entries have been purged.
    pub(super) fn write(
        &self,
        chunk: &Chunk,
        content: &Content,
        free_min: u64,
    ) -> io::Result<Option<Chunk>> {
        let (first, end) = (chunk.entries.start, chunk.entries.end);
        if end <= self.log.first_index() {
            return Ok(None);
        }
        if !self.has_room(free_min.saturating_add(chunk.bytes)) {
            return Err(ErrorKind::StorageFull.into());
        }
        let chain = match self.log.chain_at(end - 1) {
            Err(_) if end <= self.log.first_index() => return Ok(None),
            chain => chain.map_err(io::Error::other)?,
        };
        let header = Header {
            first,
            end,
            chain,
            oldest_lost: chunk.oldest_lost,
            losses: Extent::of(&content.losses),
            exceptions: Extent::of(&content.exceptions),
        };
        let create = || self.disk.open(&self.path(first), OpenMode::Replace);
        let file = match create() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.disk.create_dir(&self.dir).and_then(|()| create())?
            }
            file => file?,
        };
        let head = [&header.encode()[..], &content.losses].concat();
        let written = file.write_all_at(&head, 0);
        let written =
            written.and_then(|()| file.write_all_at(&content.exceptions, head.len() as u64));
        if written.is_err() {
            // The next attempt replaces a file that remains.
            let _kept = self.remove(first);
        }
        written.map(|()| Some(header.chunk(false)))
    }

    /// Whether the disk has so many bytes free.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        let free = self.dir.parent().and_then(|parent| self.disk.free_bytes(parent).ok());
        free.is_none_or(|free| free >= bytes)
    }

    /// One section of a chunk's file, with every byte checked.
    pub(super) fn read(&self, chunk: &Chunk, section: Section) -> io::Result<Bytes> {
        let file = self.disk.open(&self.path(chunk.entries.start), OpenMode::Read)?;
        let header = Header::read(&*file, chunk.entries.start)?;
        if header.end != chunk.entries.end {
            return Err(invalid("its entries have changed"));
        }
        self.check_chain(&header)?;
        header.section(&*file, section)
    }

    fn check_chain(&self, header: &Header) -> io::Result<()> {
        match self.log.chain_at(header.end - 1) {
            Ok(chain) if chain == header.chain => Ok(()),
            Ok(_) => Err(invalid("it was made from other entries than the log has")),
            Err(ReadError::OutsideOfLog { .. }) if header.end > self.log.first_index() => {
                Err(invalid("the log lacks its entries"))
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Flushes the content of a file, unless it has been removed.
    pub(super) fn flush(&self, first: u64) -> io::Result<()> {
        let file = self.disk.open(&self.path(first), OpenMode::Write);
        unless_missing(file.and_then(|file| file.sync_data()))
    }

    /// Makes the names of new files, and the removals, durable.
    pub(super) fn flush_names(&self) -> io::Result<()> {
        unless_missing(self.disk.sync_dir(&self.dir))
    }

    pub(super) fn remove(&self, first: u64) -> io::Result<()> {
        unless_missing(self.disk.remove(&self.path(first)))
    }

    fn path(&self, first: u64) -> PathBuf {
        self.dir.join(format!("{first:020}{SUFFIX}"))
    }
}

impl Header {
    fn encode(&self) -> Vec<u8> {
        let &Self { first, end, chain, oldest_lost, losses, exceptions } = self;
        let sections = [losses.bytes, losses.hash, exceptions.bytes, exceptions.hash];
        let words = [MAGIC, first, end, chain, oldest_lost].into_iter().chain(sections);
        let mut bytes: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    /// The header of the file that is named after the entry `first`.
    fn read(file: &dyn DiskFile, first: u64) -> io::Result<Self> {
        let mut words = [[0; size_of::<u64>()]; HEADER_WORDS];
        file.read_exact_at(words.as_flattened_mut(), 0)?;
        let [_, _, end, chain, oldest_lost, lost, lost_hash, excepted, excepted_hash, _] =
            words.map(u64::from_le_bytes);
        let losses = Extent { bytes: lost, hash: lost_hash };
        let exceptions = Extent { bytes: excepted, hash: excepted_hash };
        let header = Self { first, end, chain, oldest_lost, losses, exceptions };
        if header.encode() != words.as_flattened() || end <= first {
            return Err(invalid("its header is damaged, or of another version"));
        }
        match file.size()? == header.file_bytes() {
            true => Ok(header),
            false => Err(invalid("its length does not match its header")),
        }
    }

    fn file_bytes(&self) -> u64 {
        self.losses.bytes.saturating_add(self.exceptions.bytes).saturating_add(HEADER_BYTES as u64)
    }

    fn section(&self, file: &dyn DiskFile, section: Section) -> io::Result<Bytes> {
        let (extent, offset) = match section {
            Section::Losses => (self.losses, 0),
            Section::Exceptions => (self.exceptions, self.losses.bytes),
        };
        let mut bytes = vec![0; usize::try_from(extent.bytes).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, HEADER_BYTES as u64 + offset)?;
        match xxh3_64(&bytes) == extent.hash {
            true => Ok(bytes.into()),
            false => Err(invalid("its content is damaged")),
        }
    }

    fn chunk(&self, is_flushed: bool) -> Chunk {
        Chunk {
            entries: self.first..self.end,
            oldest_lost: self.oldest_lost,
            bytes: self.file_bytes(),
            place: Place::File { is_flushed },
        }
    }
}

impl Extent {
    fn of(section: &[u8]) -> Self {
        Self { bytes: section.len() as u64, hash: xxh3_64(section) }
    }
}

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
