//! The outline of the journal: what is needed besides the log and the present state to derive the events of past entries.
//!
//! Most commands publish their value to an existing topic, and most others have no event. The outline keeps nothing for
//! these. For every other command it keeps an *exception record*, without the values that are in the log. It also keeps the
//! removed topics and the replaced branch mappings, which the present state no longer knows. So reading the past needs no
//! second state machine.
//!
//! Apply appends the records to a chunk in memory, and a task writes each full chunk to a file. A start applies the log after
//! the newest snapshot again, which records those entries anew. So the files are flushed only before a snapshot, and no write
//! of a client waits for them.
//!
//! The records are not in the index store, for three reasons. That store is rebuilt with a replayer, for which a full node
//! has no room. It does not return the space of purged rows. And earlier releases write to it, whereas they never open these
//! files.
//!
//! ```text
//! apply ─► open chunk ─► sealed in memory ─► file ─► flushed before a snapshot ─► removed with the log
//! ```

mod chunk;
mod derivation;
mod event_codec;
mod exception;
mod files;
mod refill;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

pub(crate) use self::files::remove_files;

use self::chunk::{Chunk, OpenChunk, Place, Section};
use self::files::Files;
use crate::log_state::replay::budget::{Charge, ReaderBudget, ReaderMemory};
use quorate_domain::command::entry::Proposal;
use quorate_domain::effect::Event;
use quorate_runtime::supervisor::{StopSignal, Supervisor};
use quorate_runtime::telemetry::event;
use quorate_runtime::telemetry::repeated::Repeated;

/// A chunk is sealed after the entry with which it reaches this length.
const CHUNK_BYTES: usize = 512 << 10;
/// The sealed chunks that wait for the disk may take a quarter of the readers' budget, within these bounds.
const UNWRITTEN_BYTES_MIN: u64 = 1 << 20;
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;
/// The files may take this much, however little of the log is kept.
const FILES_BYTES_MIN: u64 = 64 << 20;

/// A shared handle to the outline of one log.
#[derive(Debug, Clone)]
pub(crate) struct Outline(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    chunks: Mutex<Chunks>,
    /// Without them the outline is only in memory.
    files: OnceLock<Files>,
    /// Held while files are written or removed.
    writing: Mutex<()>,
    has_work: Notify,
}

#[derive(Debug)]
struct Chunks {
    open: OpenChunk,
    /// By first entry. They may overlap, and there may be gaps between them.
    sealed: BTreeMap<u64, Chunk>,
    /// The first entries of chunks whose files are still to be removed.
    obsolete: Vec<u64>,
    /// The memory of the sealed chunks.
    unwritten_bytes: u64,
    /// Free space that a new file has to leave on the disk.
    free_min: u64,
    /// Rises when all chunks are dropped.
    generation: u64,
    charge: Charge,
}

/// What the log and its disk allow the files of the outline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OutlineRoom {
    /// The first entry of the log. Files that end before it are removed.
    pub(crate) first_entry: u64,
    /// The largest length of all files. The oldest are removed first.
    pub(crate) bytes_max: u64,
    /// Free space that a new file has to leave on the disk.
    pub(crate) free_min: u64,
}

/// The largest length of the files for a log that may be this long.
pub(crate) fn files_bytes_max(log_bytes: u64) -> u64 {
    log_bytes.max(FILES_BYTES_MIN)
}

impl Default for Outline {
    fn default() -> Self {
        let chunks = Chunks {
            open: OpenChunk::at(0),
            sealed: BTreeMap::new(),
            obsolete: Vec::new(),
            unwritten_bytes: 0,
            free_min: 0,
            generation: 0,
            charge: ReaderBudget::default().charge(ReaderMemory::Outline, 0),
        };
        Self(Arc::new(Shared {
            chunks: Mutex::new(chunks),
            files: OnceLock::new(),
            writing: Mutex::new(()),
            has_work: Notify::new(),
        }))
    }
}

impl Outline {
    /// Counts the outline in this budget from now on.
    pub(crate) fn set_budget(&self, budget: &ReaderBudget) {
        let mut chunks = self.lock();
        chunks.charge = budget.charge(ReaderMemory::Outline, chunks.memory_bytes());
    }

    /// The budget of this log's readers.
    pub(crate) fn budget(&self) -> ReaderBudget {
        self.lock().charge.budget().clone()
    }

    /// Whether the outline has the records of `entry`. Their file may still turn out to be damaged.
    pub(super) fn covers(&self, entry: u64) -> bool {
        let chunks = self.lock();
        chunks.open.entries.contains(&entry) || chunks.sealed_with(entry).is_some()
    }

    /// Takes an applied entry. To be called before anybody can see the state after it: a reader looks here for the topics
    /// that its state lacks.
    pub(crate) fn record(&self, entry: u64, proposals: &[Proposal], events: &[Event]) {
        let mut chunks = self.lock();
        if chunks.open.entries.is_empty() || chunks.open.entries.end != entry {
            self.seal_open(&mut chunks);
            if chunks.sealed_with(entry).is_some() {
                // An earlier run has recorded it.
                return;
            }
            chunks.open = OpenChunk::at(entry);
        }
        let before = chunks.open.memory_bytes();
        chunks.open.push(proposals, events);
        if chunks.open.bytes() >= CHUNK_BYTES {
            self.seal_open(&mut chunks);
        } else if chunks.open.memory_bytes() != before {
            chunks.count_memory();
        }
    }

    /// Ends the open chunk. A snapshot does that at its entry, since a crash may take later entries from the log, and a chunk
    /// is valid only while the log has its last entry.
    pub(crate) fn seal(&self) {
        self.seal_open(&mut self.lock());
    }

    fn seal_open(&self, chunks: &mut Chunks) {
        if chunks.open.entries.is_empty() {
            return;
        }
        let chunk = std::mem::replace(&mut chunks.open, OpenChunk::at(0)).seal();
        chunks.sealed.insert(chunk.entries.start, chunk);
        chunks.limit_unwritten();
        self.0.has_work.notify_one();
    }

    /// Drops all records, since they may be those of a wrong state. [`flush`](Self::flush) removes their files durably.
    pub(crate) fn clear(&self) {
        let mut chunks = self.lock();
        chunks.open = OpenChunk::at(0);
        chunks.generation += 1;
        chunks.drop_where(|_| true);
        self.0.has_work.notify_one();
    }

    /// The length of all files.
    pub(crate) fn files_bytes(&self) -> u64 {
        self.lock().files_bytes()
    }

    /// Drops the chunks that exceed this room, and has the task remove their files.
    pub(crate) fn keep_within(&self, room: OutlineRoom) {
        let mut chunks = self.lock();
        chunks.free_min = room.free_min;
        let mut bytes = chunks.files_bytes();
        chunks.drop_where(|chunk| {
            let is_written = !chunk.is_in_memory();
            let goes =
                chunk.entries.end <= room.first_entry || (is_written && bytes > room.bytes_max);
            if goes && is_written {
                bytes -= chunk.bytes;
            }
            goes
        });
        if !chunks.obsolete.is_empty() || chunks.sealed.values().any(Chunk::is_in_memory) {
            self.0.has_work.notify_one();
        }
    }

    /// The task that writes and removes files.
    async fn run(self, supervisor: Supervisor, mut stop: StopSignal) {
        let mut logged = Repeated::default();
        loop {
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = self.0.has_work.notified() => {}
            }
            let outline = self.clone();
            // The next check of the log's space repeats a failed attempt.
            if let Ok(Err(error)) = supervisor.blocking("outline", move || outline.write()).await
                && !is_lack_of_space(&error)
                && logged.is_new(error.kind())
            {
                log_trouble(&error);
            }
        }
    }

    /// Removes the obsolete files, and writes the sealed chunks. Blocks on the disk.
    fn write(&self) -> io::Result<()> {
        let Some(files) = self.0.files.get() else { return Ok(()) };
        let _writing = self.0.writing.lock();
        loop {
            let mut chunks = self.lock();
            // Removals come first, since a new file may get the name of an obsolete one.
            if let Some(first) = chunks.obsolete.pop() {
                drop(chunks);
                files.remove(first).inspect_err(|_| self.lock().obsolete.push(first))?;
                continue;
            }
            let unwritten = chunks.sealed.values().find_map(|chunk| match &chunk.place {
                Place::Memory(content) => Some((chunk.clone(), content.clone())),
                Place::File { .. } => None,
            });
            let Some((chunk, content)) = unwritten else { return Ok(()) };
            let (first, free_min, generation) =
                (chunk.entries.start, chunks.free_min, chunks.generation);
            drop(chunks);
            let written = files.write(&chunk, &content, free_min)?;
            let mut chunks = self.lock();
            match written {
                Some(written) if chunks.generation == generation => {
                    chunks.sealed.insert(first, written);
                }
                Some(_) => chunks.obsolete.push(first),
                None => _ = chunks.sealed.remove(&first),
            }
            chunks.limit_unwritten();
        }
    }

    /// Makes the sealed chunks durable, as far as the disk takes them. Nothing depends on it but the cost of reading the past,
    /// so a failure is only logged. Blocks on the disk.
    pub(crate) fn flush(&self) {
        let written = self.write();
        if let Err(error) = self.flush_files().and(written)
            && !is_lack_of_space(&error)
        {
            log_trouble(&error);
        }
    }

    fn flush_files(&self) -> io::Result<()> {
        let Some(files) = self.0.files.get() else { return Ok(()) };
        let is_unflushed =
            |chunk: &&Chunk| matches!(chunk.place, Place::File { is_flushed: false });
        let unflushed: Vec<u64> =
            self.lock().sealed.values().filter(is_unflushed).map(|it| it.entries.start).collect();
        for first in unflushed {
            files.flush(first)?;
            if let Some(Chunk { place: Place::File { is_flushed }, .. }) =
                self.lock().sealed.get_mut(&first)
            {
                *is_flushed = true;
            }
        }
        files.flush_names()
    }

    /// The chunk with the records of `entry`.
    fn chunk_with(&self, entry: u64) -> Option<Chunk> {
        let chunks = self.lock();
        match chunks.open.entries.contains(&entry) {
            true => Some(chunks.open.copy(Section::Exceptions)),
            false => chunks.sealed_with(entry).cloned(),
        }
    }

    /// The chunks that may have removed or replaced something that existed during these entries, oldest first.
    fn chunks_with_losses(&self, entries: &Range<u64>) -> Vec<Chunk> {
        let chunks = self.lock();
        let is_wanted =
            |end: u64, oldest_lost: u64| end > entries.start && oldest_lost < entries.end;
        let sealed = chunks.sealed.values().filter(|it| is_wanted(it.entries.end, it.oldest_lost));
        let open = is_wanted(chunks.open.entries.end, chunks.open.oldest_lost)
            .then(|| chunks.open.copy(Section::Losses));
        sealed.cloned().chain(open).collect()
    }

    /// One section of a chunk. A chunk whose file is missing, damaged or not of this log is dropped. Blocks on the disk.
    fn read(&self, chunk: &Chunk, section: Section) -> io::Result<Bytes> {
        let files = match (&chunk.place, self.0.files.get()) {
            (Place::Memory(content), _) => return Ok(content.of(section).clone()),
            (Place::File { .. }, Some(files)) => files,
            (Place::File { .. }, None) => return Err(io::ErrorKind::NotFound.into()),
        };
        files.read(chunk, section).inspect_err(|error| {
            if files::is_unusable(error) {
                self.discard(chunk, error);
            }
        })
    }

    /// Drops a chunk that cannot be used. One that was dropped before is not reported.
    fn discard(&self, chunk: &Chunk, error: &io::Error) {
        if self.lock().drop_where(|kept| kept.entries == chunk.entries) > 0 {
            log_unusable(chunk.entries.start, error);
            self.0.has_work.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Chunks> {
        self.0.chunks.lock()
    }
}

impl Chunks {
    fn sealed_with(&self, entry: u64) -> Option<&Chunk> {
        let earlier = self.sealed.range(..=entry).rev();
        earlier.map(|(_, chunk)| chunk).find(|chunk| entry < chunk.entries.end)
    }

    fn files_bytes(&self) -> u64 {
        self.sealed.values().filter(|chunk| !chunk.is_in_memory()).map(|chunk| chunk.bytes).sum()
    }

    fn memory_bytes(&self) -> u64 {
        self.unwritten_bytes + self.open.memory_bytes()
    }

    fn count_memory(&mut self) {
        self.charge.set(self.memory_bytes());
    }

    /// Drops the oldest chunks that wait for the disk until the rest fits. The newest is kept, however large it is.
    fn limit_unwritten(&mut self) {
        let share = self.charge.budget().quarter().saturating_sub(self.charge.of_others());
        let bytes_max = share.clamp(UNWRITTEN_BYTES_MIN, UNWRITTEN_BYTES_MAX);
        let unwritten = self.sealed.values().filter(|chunk| chunk.is_in_memory());
        let mut older: u64 = unwritten.rev().skip(1).map(|chunk| chunk.bytes).sum();
        self.drop_where(|chunk| {
            let goes = chunk.is_in_memory() && older > bytes_max;
            if goes {
                older -= chunk.bytes;
            }
            goes
        });
    }

    /// Asks `goes` about each sealed chunk, oldest first. Returns how many were dropped.
    fn drop_where(&mut self, mut goes: impl FnMut(&Chunk) -> bool) -> usize {
        let (before, mut unwritten_bytes) = (self.sealed.len(), 0);
        self.sealed.retain(|first, chunk| {
            let goes = goes(chunk);
            match (goes, chunk.is_in_memory()) {
                (true, false) => self.obsolete.push(*first),
                (false, true) => unwritten_bytes += chunk.bytes,
                (true, true) | (false, false) => {}
            }
            !goes
        });
        self.unwritten_bytes = unwritten_bytes;
        self.count_memory();
        before - self.sealed.len()
    }
}

/// The log reports a full disk itself.
fn is_lack_of_space(error: &io::Error) -> bool {
    quorate_storage::disk::is_full(error)
}

fn log_trouble(error: &dyn std::error::Error) {
    tracing::warn!(event = event::INDEX_TROUBLE, %error, "the outline of past events is incomplete");
}

fn log_unusable(entry: u64, error: &io::Error) {
    tracing::warn!(
        event = event::INDEX_TROUBLE,
        entry,
        %error,
        "a file of the outline of past events cannot be used, and is removed"
    );
}
