//! The values that a topic has had, read from the log.
//!
//! The index knows where the topic was set in sealed segments. Newer entries are scanned once, and their postings are kept in
//! memory. A page reads a bounded part of the log, whatever was asked for, and says where the next one begins.

pub(super) mod recent_postings;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate_storage::index::{Completeness, Index as LogIndex, IndexError, IndexedSegment};
use quorate_storage::{Log, ReadError, Record, RecordKind};

use self::recent_postings::{Run, Runs};
use crate::log_state::journal::Read;
use crate::log_state::replay::indexing::{command_keys, id_key, path_key};
use crate::log_state::replay::journal_reader::History;
use crate::log_state::replay::publication::options_of;
use quorate_domain::command::entry::{commands_of, wall_time_of};
use quorate_domain::command::target::Target;
use quorate_domain::command::{Command, RemoteChange};
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, Position, TopicId};
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::message::wrapped;

/// Bytes of values and headers after which a page ends; a single longer value fills a whole page.
const HISTORY_BYTES: usize = 512 * 1024;
/// Bytes of log after which a page ends, even without a value.
const READ_BYTES_MAX: usize = 16 << 20;
/// Bytes of log that are read at once.
const CHUNK_BYTES: usize = 1 << 20;
/// Values within so many entries are read together, up to so many bytes. The log finds a single entry by reading up to
/// 32 KiB before it.
const NEAR_ENTRIES: u64 = 64;
const NEAR_BYTES: usize = 64 << 10;
/// Pages that are read at once, over all sessions of a node.
pub(super) const PAGES_MAX: usize = 2;
/// Reads of a page that is begun again because a segment was indexed or purged meanwhile.
const ATTEMPTS_MAX: usize = 8;

/// Which values of a topic to read.
#[derive(Debug, Clone)]
pub struct HistoryRequest {
    /// The topic, as it exists now. Values of an earlier topic of the same path are not part of its
    /// history.
    pub topic: Arc<TopicInfo>,
    /// The newest entry that is read: that of the state in which the topic was found. Later ones may
    /// belong to another topic of the same path.
    pub last_entry: u64,
    /// Where to begin; none: at the first or the newest value.
    pub from: Option<HistoryFrom>,
    /// From the newest to the oldest.
    pub newest_first: bool,
    /// Most values of a page; the bytes of a page are limited too.
    pub limit: usize,
}

/// Where a history begins. A value there is included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryFrom {
    /// At a command.
    Command(Index),
    /// At a wall time, milliseconds since 1970.
    WallTime(u64),
}

/// A value that a topic has had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastValue {
    /// The command that set it.
    pub index: Index,
    /// The leader's wall clock at that time, milliseconds since 1970.
    pub wall_time_ms: u64,
    /// The value; none is null.
    pub value: Option<Bytes>,
    /// What the publisher sent with it.
    pub headers: Headers,
}

impl PastValue {
    fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len) + self.headers.as_bytes().len()
    }
}

/// Part of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryPage {
    /// In the order that was asked for.
    pub values: Vec<PastValue>,
    /// Where the next page begins; none at the end of the history.
    pub next: Option<Index>,
    /// Older values have been purged from this node: the history is complete from here on. None if
    /// it is complete from the topic's addition.
    pub purged_before: Option<Index>,
}

/// Why a history cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// The log of this node does not reach back to the start of the request.
    #[error("entries before {first} have been purged")]
    Purged {
        /// The first command whose entry is there.
        first: Index,
    },
    /// The index has not caught up with the log, after a start or a repair.
    #[error("the index of the log is being built")]
    NotReady,
    /// The log cannot be read.
    #[error("the log cannot be read: {0}")]
    Read(ReadError),
}

impl From<ReadError> for HistoryError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

/// Why a page cannot be read to its end.
enum Stop {
    /// A segment was indexed or purged meanwhile.
    Changed,
    Error(HistoryError),
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::OutsideOfLog { .. } | ReadError::NoSegment { .. } => Self::Changed,
            error => Self::Error(error.into()),
        }
    }
}

impl From<IndexError> for Stop {
    fn from(error: IndexError) -> Self {
        match error {
            IndexError::UnknownSegment { .. } => Self::Changed,
            IndexError::Unavailable { .. } | IndexError::Disk(_) => {
                Self::Error(HistoryError::NotReady)
            }
        }
    }
}

impl History {
    /// Reads a page of the values that a topic has had. A few are read at once, others wait; a read
    /// whose caller has left still counts until it ends.
    pub(crate) async fn of_topic(
        &self,
        index: &LogIndex,
        request: HistoryRequest,
    ) -> Result<HistoryPage, HistoryError> {
        let topic = request.topic.id;
        let read = async || {
            let permit = Arc::clone(&self.pages).acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let (log, index, request) = (self.log.clone(), index.clone(), request.clone());
            let runs = self.recent_runs();
            let reading = move || {
                let _permit = permit;
                page(&log, &index, &runs, &request)
            };
            let found = self.supervisor.blocking("topic history", reading).await;
            self.with_results(found.unwrap_or(Err(HistoryError::NotReady))?, topic).await
        };
        let found = read().await;
        let Err(HistoryError::Read(damage @ ReadError::Damaged { .. })) = &found else {
            return found;
        };
        // The repair may take longer than the caller waits: it continues without it.
        self.damage_reports.report(damage);
        if !self.damage.repaired(damage).await {
            return found;
        }
        read().await
    }

    /// Completes a page. The log has only the operations of a patch, so its result is taken from the journal.
    async fn with_results(
        &self,
        LoggedPage { mut page, patches }: LoggedPage,
        topic: TopicId,
    ) -> Result<HistoryPage, HistoryError> {
        let (mut journal, mut bytes) = (self.reader(), 0);
        for mut past in std::mem::take(&mut page.values) {
            let (index, entry) = (past.index, past.index.entry());
            if patches.contains(&index) {
                let before = Position::end_of_entry(entry.saturating_sub(1));
                let Read::Blocks(blocks) = Box::pin(journal.after(before, 1)).await else {
                    return Err(HistoryError::Purged { first: Index::new(entry + 1, 0) });
                };
                let mut events = blocks.iter().flat_map(|block| &block.events);
                past.value = events.find_map(|event| published(event, index, topic));
            }
            bytes += past.bytes();
            if bytes > HISTORY_BYTES && !page.values.is_empty() {
                page.next = Some(index);
                break;
            }
            page.values.push(past);
        }
        Ok(page)
    }
}

/// The value of an event, if the command at `index` has published it to this topic.
fn published(event: &Event, index: Index, id: TopicId) -> Option<Bytes> {
    let Effect::Value { topic, value, .. } = &event.effect else { return None };
    value.as_ref().filter(|_| event.position.index == index && topic.id == id).cloned()
}

/// A page as the log has it.
struct LoggedPage {
    page: HistoryPage,
    /// The commands whose values are still missing.
    patches: BTreeSet<Index>,
}

/// Reads a page of a topic's history. Blocks on the disk.
fn page(
    log: &Log,
    index: &LogIndex,
    runs: &Runs,
    request: &HistoryRequest,
) -> Result<LoggedPage, HistoryError> {
    for _ in 0..ATTEMPTS_MAX {
        match Reader::new(log, index, runs, request).page() {
            Err(Stop::Changed) => {}
            Err(Stop::Error(error)) => return Err(error),
            Ok(page) => return Ok(page),
        }
    }
    Err(HistoryError::NotReady)
}

struct Reader<'a> {
    log: &'a Log,
    index: &'a LogIndex,
    runs: &'a Runs,
    request: &'a HistoryRequest,
    keys: [Vec<u8>; 2],
    /// One past the last entry.
    end: u64,
    limit: usize,
    values: Vec<PastValue>,
    patches: BTreeSet<Index>,
    value_bytes: usize,
    read_bytes: usize,
}

/// Whether the page may take more.
#[derive(PartialEq, Eq)]
enum Filled {
    No,
    /// It ends before this command.
    Before(Index),
}

impl<'a> Reader<'a> {
    fn new(log: &'a Log, index: &'a LogIndex, runs: &'a Runs, request: &'a HistoryRequest) -> Self {
        Self {
            log,
            index,
            runs,
            request,
            keys: [id_key(request.topic.id).into(), path_key(&request.topic.path)],
            end: request.last_entry.saturating_add(1),
            limit: request.limit.max(1),
            values: Vec::new(),
            patches: BTreeSet::new(),
            value_bytes: 0,
            read_bytes: 0,
        }
    }

    fn page(mut self) -> Result<LoggedPage, Stop> {
        let added = self.request.topic.added;
        let Completeness { now, at_best } = self.index.completeness(self.log.first_index());
        let purged_before = (at_best > added.entry()).then(|| Index::new(at_best, 0));
        let oldest = purged_before.unwrap_or(added);
        let from = match self.request.from {
            None if self.request.newest_first => Index::new(self.end, 0),
            None => oldest,
            Some(HistoryFrom::Command(index)) => index,
            Some(HistoryFrom::WallTime(wall_ms)) if self.request.newest_first => {
                let behind = self.entry_at(oldest.entry(), wall_ms.saturating_add(1))?;
                Index::new(behind.saturating_sub(1), u16::MAX)
            }
            Some(HistoryFrom::WallTime(wall_ms)) => {
                let entry = self.entry_at(oldest.entry(), wall_ms)?;
                if entry == oldest.entry() && purged_before.is_some() {
                    // There may have been earlier values after that time.
                    return Err(Stop::Error(HistoryError::Purged { first: oldest }));
                }
                Index::new(entry, 0)
            }
        };
        // What is before the topic's addition is no part of its history, purged or not.
        if self.request.newest_first && from < added {
            let page = HistoryPage { values: Vec::new(), next: None, purged_before };
            return Ok(LoggedPage { page, patches: self.patches });
        }
        let from = from.max(added);
        if from < oldest {
            return Err(Stop::Error(HistoryError::Purged { first: oldest }));
        }
        let reach = if self.request.newest_first { oldest } else { from };
        let filled = if self.request.newest_first {
            // Entries that the index does not know yet end the page, if there are others.
            let known = oldest.max(Index::new(now, 0));
            if from < known && now > at_best {
                return Err(Stop::Error(HistoryError::NotReady));
            }
            match self.backward(known, from)? {
                Filled::No if known > oldest => Filled::Before(Index::new(now - 1, u16::MAX)),
                filled => filled,
            }
        } else {
            if reach.entry() < now && now > at_best {
                return Err(Stop::Error(HistoryError::NotReady));
            }
            self.forward(from)?
        };
        if self.log.first_index() > oldest.entry() {
            // Purged meanwhile: values may be missing.
            return Err(Stop::Changed);
        }
        let next = match filled {
            Filled::No => None,
            Filled::Before(index) => Some(index),
        };
        let page = HistoryPage { values: self.values, next, purged_before };
        Ok(LoggedPage { page, patches: self.patches })
    }

    fn forward(&mut self, from: Index) -> Result<Filled, Stop> {
        let (segments, mut next) = segments_from(self.index.segments(), from.entry());
        let mut wanted = from..Index::new(self.end, 0);
        for segment in segments {
            if let Filled::Before(index) = self.take_all(self.in_segment(&segment)?, &mut wanted)? {
                return Ok(Filled::Before(index));
            }
        }
        while next < self.end {
            let run = match self.runs.at(next) {
                Ok(run) => run,
                Err(gap) => self.scan(next..gap.end.min(self.end), CHUNK_BYTES)?,
            };
            if let Filled::Before(index) = self.take_all(self.in_run(&run), &mut wanted)? {
                return Ok(Filled::Before(index));
            }
            next = run.entries.end;
            if self.read_bytes >= READ_BYTES_MAX && next < self.end {
                return Ok(Filled::Before(Index::new(next, 0)));
            }
        }
        Ok(Filled::No)
    }

    /// From `from` down to `oldest`.
    fn backward(&mut self, oldest: Index, from: Index) -> Result<Filled, Stop> {
        let (segments, unindexed) = segments_from(self.index.segments(), oldest.entry());
        let mut wanted = oldest..Index(from.0.saturating_add(1)).min(Index::new(self.end, 0));
        let mut end = self.end.min(from.entry().saturating_add(1));
        let mut count = self.entries_per_chunk();
        while end > unindexed {
            let run = match self.runs.at(end - 1) {
                Ok(run) => run,
                Err(gap) => {
                    let start = end.saturating_sub(count).max(unindexed).max(gap.start);
                    self.scan(start..end, 4 * CHUNK_BYTES)?
                }
            };
            if run.entries.end < end {
                // Larger entries than usual.
                count = (count / 2).max(1);
                continue;
            }
            if let Filled::Before(index) = self.take_all(self.in_run(&run), &mut wanted)? {
                return Ok(Filled::Before(index));
            }
            end = run.entries.start;
            if self.read_bytes >= READ_BYTES_MAX && end > oldest.entry() {
                return Ok(Filled::Before(Index::new(end - 1, u16::MAX)));
            }
        }
        for segment in segments.into_iter().rev() {
            if let Filled::Before(index) = self.take_all(self.in_segment(&segment)?, &mut wanted)? {
                return Ok(Filled::Before(index));
            }
        }
        Ok(Filled::No)
    }

    /// Adds the values of the wanted positions until the page is full, and narrows `wanted` to what follows them. Segments may
    /// share entries with runs, and with each other after a truncation.
    fn take_all(
        &mut self,
        mut positions: Vec<Index>,
        wanted: &mut Range<Index>,
    ) -> Result<Filled, Stop> {
        positions.retain(|index| wanted.contains(index));
        positions.sort_unstable();
        positions.dedup();
        if self.request.newest_first {
            positions.reverse();
        }
        match positions.last() {
            Some(last) if self.request.newest_first => wanted.end = *last,
            Some(last) => wanted.start = Index(last.0 + 1),
            None => {}
        }
        let are_near = |a: &Index, b: &Index| a.entry() / NEAR_ENTRIES == b.entry() / NEAR_ENTRIES;
        // One value more than the limit shows where the next page begins.
        let pages = positions.chunks(self.limit.saturating_add(1));
        for near in pages.flat_map(|page| page.chunk_by(are_near)) {
            if let Filled::Before(index) = self.take_near(near)? {
                return Ok(Filled::Before(index));
            }
        }
        Ok(Filled::No)
    }

    /// Adds the values of positions in neighbouring entries, until the page is full.
    fn take_near(&mut self, positions: &[Index]) -> Result<Filled, Stop> {
        let (Some(first), Some(last)) = (positions.iter().min(), positions.iter().max()) else {
            return Ok(Filled::No);
        };
        let records = self.read(first.entry()..last.entry() + 1, NEAR_BYTES)?;
        for in_entry in positions.chunk_by(|a, b| a.entry() == b.entry()) {
            let Some(last) = in_entry.iter().max() else { continue };
            let entry = last.entry();
            let record = match records.iter().find(|record| record.index == entry) {
                Some(record) => record.clone(),
                None => self.read(entry..entry + 1, 1)?.pop().ok_or(Stop::Changed)?,
            };
            let count = usize::from(last.offset()) + 1;
            let commands: Vec<&[u8]> = commands_of(&record.payload).take(count).collect();
            for index in in_entry {
                if let Some(command) = commands.get(usize::from(index.offset()))
                    && let Some(value) = self.value_in(&record, command, *index)
                    && let Filled::Before(index) = self.take(value)
                {
                    return Ok(Filled::Before(index));
                }
            }
        }
        Ok(Filled::No)
    }

    /// Adds a value, unless the page is full.
    fn take(&mut self, value: PastValue) -> Filled {
        let bytes = value.bytes();
        let is_full = self.values.len() >= self.limit
            || self.value_bytes + bytes > HISTORY_BYTES
            || self.read_bytes > READ_BYTES_MAX;
        if is_full && !self.values.is_empty() {
            return Filled::Before(value.index);
        }
        self.value_bytes += bytes;
        self.values.push(value);
        Filled::No
    }

    /// Where the topic was set in an indexed segment.
    fn in_segment(&self, segment: &IndexedSegment) -> Result<Vec<Index>, Stop> {
        let mut positions = Vec::new();
        for key in &self.keys {
            positions.extend(self.index.postings(segment.id, key)?.into_iter().map(Index));
        }
        Ok(positions)
    }

    /// Where the topic may have been set in a run.
    fn in_run(&self, run: &Run) -> Vec<Index> {
        self.keys.iter().flat_map(|key| run.positions(key)).collect()
    }

    /// The value of the command at `index`; none if the command is for another topic. A patch is noted for later.
    fn value_in(&mut self, record: &Record, command: &[u8], index: Index) -> Option<PastValue> {
        let mut is_of_topic = false;
        command_keys(&record.payload, command, |key| {
            is_of_topic |= self.keys.iter().any(|own| own == key);
        });
        if !is_of_topic {
            return None;
        }
        let command = Command::decode(record.payload.slice_ref(command)).ok();
        if matches!(command, Some(Command::PatchTopic(_))) {
            self.patches.insert(index);
        }
        let value = command.and_then(|command| value_of(&command, &self.request.topic));
        let (value, headers) = value.unwrap_or_default();
        Some(PastValue { index, wall_time_ms: wall_ms_of(record), value, headers })
    }

    /// Makes and keeps a run of entries that are not indexed. It ends early if they exceed `bytes_max`.
    fn scan(&mut self, entries: Range<u64>, bytes_max: usize) -> Result<Arc<Run>, Stop> {
        let records = self.read(entries.clone(), bytes_max)?;
        let entries = entries.start..records.last().ok_or(Stop::Changed)?.index + 1;
        let ineffective = self.index.ineffective(entries.clone()).ok_or(Stop::Changed)?;
        let run = Arc::new(Run::of(entries, &records, &ineffective));
        self.runs.keep(&run);
        Ok(run)
    }

    /// As [`Log::read`], and counts the bytes for the page.
    fn read(&mut self, entries: Range<u64>, bytes_max: usize) -> Result<Vec<Record>, Stop> {
        let records = self.log.read(entries, bytes_max)?;
        self.read_bytes += records.iter().map(|record| record.payload.len()).sum::<usize>();
        Ok(records)
    }

    /// Entries in about a chunk, by the average of the newest segments.
    fn entries_per_chunk(&self) -> u64 {
        let segments = self.log.segments();
        let newest = segments.iter().rev().take(2);
        let (entries, bytes) = newest.fold((0, 0), |(entries, bytes), segment| {
            (
                entries + segment.next_index.saturating_sub(segment.first_index),
                bytes + segment.bytes,
            )
        });
        (entries * CHUNK_BYTES as u64 / bytes.max(1)).max(1)
    }

    /// The first entry at or after a wall time, by binary search.
    fn entry_at(&self, first: u64, wall_ms: u64) -> Result<u64, Stop> {
        let (mut low, mut high) = (first, self.end);
        while low < high {
            let middle = low + (high - low) / 2;
            // Entries without commands have no time: the next one counts.
            let mut at = middle;
            let mut is_before = false;
            while at < high {
                let records = self.log.read(at..at + 1, 1)?;
                if let Some(record) = records.first().filter(|r| r.kind == RecordKind::Commands) {
                    is_before = wall_ms_of(record) < wall_ms;
                    break;
                }
                at += 1;
            }
            if is_before {
                low = at + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}

/// The indexed segments that have entries from `from` on, and the first entry behind them. A segment
/// whose entries are all in earlier ones, which happens after a truncation, is left out.
fn segments_from(mut segments: Vec<IndexedSegment>, from: u64) -> (Vec<IndexedSegment>, u64) {
    let mut end = from;
    segments.retain(|segment| {
        let has_more = segment.next_index > end;
        end = end.max(segment.next_index);
        has_more
    });
    (segments, end)
}

fn wall_ms_of(record: &Record) -> u64 {
    wall_time_of(&record.payload).unwrap_or(0)
}

/// The value to which a command sets a topic, and its headers: copies, since a part of a record keeps all
/// that was read with it in memory.
fn value_of(command: &Command, topic: &TopicInfo) -> Option<(Option<Bytes>, Headers)> {
    let options = options_of(command);
    let (value, options) = match command.target() {
        Target::Id(_, value) => (value, options),
        Target::Path(_, access) => (access.value()?, options),
        Target::Copies(changes) => changes.iter().find_map(|change| match change {
            RemoteChange::Set { path, value, options } if *path == topic.path => {
                Some((value, Some(options)))
            }
            _ => None,
        })?,
        Target::Steps(steps) => (steps.iter().find(|step| step.path == topic.path)?.value()?, None),
        Target::Selector(_) | Target::Nothing => return None,
    };
    let headers = options.map(|options| options.headers.clone()).unwrap_or_default();
    // The state machine does the same to a value or a message of another type.
    let topic_type = topic.specification.topic_type();
    if command.converts_value()
        && let Some(value) = value.converted(topic_type)
    {
        return Some((value.bytes, headers));
    }
    if let Some((value, headers)) = wrapped(topic_type, value, &headers) {
        return Some((value.bytes, headers));
    }
    Some((value.bytes.as_deref().map(Bytes::copy_from_slice), headers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_behind_a_truncated_tail_are_in_one_segment_only() {
        let segment = |id, first_index, next_index| IndexedSegment {
            id,
            first_index,
            next_index,
            postings: 0,
            leaves: 0,
        };
        let all = vec![segment(1, 1, 50), segment(2, 50, 100), segment(3, 80, 90)];
        let (segments, end) = segments_from(all.clone(), 1);
        assert_eq!((segments, end), (all[..2].to_vec(), 100));
        assert_eq!(segments_from(all.clone(), 60), (all[1..2].to_vec(), 100));
        assert_eq!(segments_from(all, 200), (Vec::new(), 200));
    }
}
