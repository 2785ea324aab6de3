//! The Raft library's log, over the log of `quorate-storage`.
//!
//! *Readable* is when `append` returns, *durable* is when the library's callback runs, from the
//! writer's completion. Votes go through the same ordered queue as entries, so a vote can never be
//! durable after an entry that was written later.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use quorate_storage::snapshot::Catalogue;
use quorate_storage::{Completion, Log, LogError, Poisoned, ReadError, Record, RecordKind};

use crate::consensus::network::announcements::Announcements;
use crate::consensus::pace::Pace;
use crate::consensus::raft_codec::{take_vote, vote_bytes};
use crate::consensus::raft_types::{
    Entry, Kind, Leader, LogId, Payload, Types, Vote, log_id, parts,
};
use crate::log_state::state::AppliedState;
use crate::log_state::storage::{QUEUE_FULL_PAUSE, durably};
use crate::members::committed;
use crate::repair::online_repair::LogRepairer;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{Supervisor, offload};
use quorate_runtime::telemetry::repeated::Repeated;
use quorate_runtime::telemetry::{event, metrics};

/// Bytes of entries in one append request; a longer entry is sent alone.
const REQUEST_BYTES: usize = 1024 * 1024;
/// Bytes of entries read at a time where the library asks for a range of unlimited length.
const PAGE_BYTES: usize = 4 * 1024 * 1024;
/// How often, and at what interval, a read is repeated for which the process lacks descriptors,
/// memory or permissions: others may release some.
const LACKING_TRIES_MAX: u32 = 100;
const LACKING_PAUSE: Duration = Duration::from_millis(100);

/// The log as the Raft library sees it; clones read and write the same log.
#[derive(Debug, Clone)]
pub(crate) struct LogStore {
    log: Log,
    catalogue: Arc<Catalogue>,
    supervisor: Supervisor,
    log_repairer: Option<LogRepairer>,
    /// What is known to be committed and is never cut: entries applied in this run, and the newest
    /// known from an earlier one.
    committed: Option<(AppliedState, Option<u64>)>,
    /// Purges that failed for lack of space.
    unpurged: Arc<Mutex<Repeated>>,
    /// Learns how long flushes take.
    pace: Option<Pace>,
    /// Learns what is appended and flushed.
    announcements: Announcements,
    /// Held by a purge in the background; has the error of the last one. `None`: the library waits for each purge.
    purging: Option<Arc<tokio::sync::Mutex<Option<io::Error>>>>,
    /// This node's id and the terms that it has led in this run, if apply reads the entries of all other terms itself.
    led: Option<(u64, Arc<Mutex<BTreeSet<u64>>>)>,
}

impl LogStore {
    pub(crate) fn new(log: Log, catalogue: Arc<Catalogue>, supervisor: Supervisor) -> Self {
        let (unpurged, led, announcements) = (Arc::default(), None, Announcements::default());
        let (log_repairer, committed, pace, purging) = (None, None, None, None);
        Self {
            log,
            catalogue,
            supervisor,
            log_repairer,
            committed,
            unpurged,
            pace,
            announcements,
            purging,
            led,
        }
    }

    /// Gives the library placeholders for the entries that are to be applied, see
    /// [`StateStore::with_log`](super::state_store::StateStore::with_log). The library holds all of them in memory before it
    /// applies the first, and at a start that is the whole log after the snapshot. The exception are the entries that `own`
    /// has proposed in this run: the library answers each of them, and only a few are under way at a time.
    pub(crate) fn with_placeholders(self, own: u64) -> Self {
        Self { led: Some((own, Arc::default())), ..self }
    }

    /// The placeholder for the entries of one term at the start of `range`, unless they have to be read.
    fn placeholder(&self, range: &Range<u64>) -> Option<Entry> {
        let (_, led) = self.led.as_ref()?;
        let term = self.log.term_at(range.start)?;
        if led.lock().contains(&term) {
            return None;
        }
        let (mut last, mut end) = (range.start, range.end);
        while end - last > 1 {
            let middle = last + (end - last) / 2;
            match self.log.term_at(middle) == Some(term) {
                true => last = middle,
                false => end = middle,
            }
        }
        Some(Entry::placeholder(range.start, log_id(term, last)))
    }

    /// The next entries of `unread` that the log holds, which it removes from that range; none at its end.
    pub(super) async fn next_page(&self, unread: &mut Range<u64>) -> io::Result<Vec<Entry>> {
        let held = self.held(&*unread);
        let page = self.read(held.clone(), PAGE_BYTES).await?;
        unread.start = held.start + page.len() as u64;
        Ok(page)
    }

    /// Does not let the library wait for purges. It sends and answers no heartbeat meanwhile, and on a slow disk the flushes
    /// of a purge take longer than an election timeout.
    pub(crate) fn purging_in_background(self) -> Self {
        Self { purging: Some(Arc::default()), ..self }
    }

    /// Tells `pace` how long flushes take.
    pub(crate) fn with_pace(self, pace: Pace) -> Self {
        Self { pace: Some(pace), ..self }
    }

    pub(crate) fn with_announcements(self, announcements: Announcements) -> Self {
        Self { announcements, ..self }
    }

    /// Never cuts what has been applied, nor what is at `known` or before it.
    pub(crate) fn with_committed(self, applied: AppliedState, known: Option<u64>) -> Self {
        Self { committed: Some((applied, known)), ..self }
    }

    /// Stops the node instead of cutting entries that are known to be committed.
    fn refuse_to_cut(&self, first: u64) -> io::Result<()> {
        let Some((applied, known)) = &self.committed else { return Ok(()) };
        let last = (*known).max(applied.last().map(|last| last.index));
        match last.filter(|last| *last >= first) {
            Some(last) => Err(io::Error::other(committed::end(&self.supervisor, first, last))),
            None => Ok(()),
        }
    }

    /// Repairs damaged entries from the other members.
    pub(crate) fn with_repairer(self, log_repairer: LogRepairer) -> Self {
        Self { log_repairer: Some(log_repairer), ..self }
    }

    /// The part of `range` that the log holds.
    fn held(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        start.max(self.log.first_index())..end.min(self.log.next_index())
    }

    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut tries = 0;
        loop {
            match (read_records(&self.log, range.clone(), bytes_max), &self.log_repairer) {
                (Ok(records), _) => return records.into_iter().map(entry_of).collect(),
                (Err(ReadError::Disk(fault)), _)
                    if fault.lack().is_some() && tries < LACKING_TRIES_MAX =>
                {
                    if tries == 0 {
                        tracing::warn!(event = event::PROCESS_LACKS, %fault, "the log cannot be read");
                    }
                    tries += 1;
                    tokio::time::sleep(LACKING_PAUSE).await;
                }
                (Err(error), Some(log_repairer)) if log_repairer.repaired_or_exit(&error).await => {
                }
                (Err(error), _) => return Err(io::Error::other(error)),
            }
        }
    }

    /// Purges up to an entry that is durable.
    async fn purge_now(&self, index: u64) -> io::Result<()> {
        let log = self.log.clone();
        let purged = self.supervisor.blocking("purge", move || log.purge(index)).await;
        let mut unpurged = self.unpurged.lock();
        match purged {
            // Nothing was purged and nothing depends on it: the next purge includes it.
            Ok(Err(LogError::DiskFull(fault))) => {
                if unpurged.is_new(&fault) {
                    tracing::warn!(event = event::DISK_FULL, %fault, "a purge cannot be recorded");
                }
                Ok(())
            }
            // The same: it is a later purge that removes the damaged record, and a start that repairs it.
            Ok(Err(LogError::Read(error @ ReadError::Damaged { .. }))) => {
                tracing::error!(event = event::LOG_HOLE, %error, "the log is not purged there");
                Ok(())
            }
            Ok(result) => {
                unpurged.over();
                result.map_err(io::Error::other)
            }
            Err(lost) => Err(io::Error::other(lost)),
        }
    }

    fn stored_vote(&self) -> io::Result<Option<Vote>> {
        let Some(mut bytes) = self.log.hard_state() else { return Ok(None) };
        take_vote(&mut bytes).map(Some).map_err(io::Error::other)
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, io::Error> {
        let mut held = self.held(&range);
        let mut entries = Vec::new();
        while held.start < held.end {
            let page = self.read(held.clone(), PAGE_BYTES).await?;
            held.start += page.len() as u64;
            entries.extend(page);
        }
        Ok(entries)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        match self.read(start..end, REQUEST_BYTES).await {
            // A purge for lack of space does not wait for the library, which may still want those entries. To the library
            // this is an empty request, see `LogAgreement::is_stuck`; an error would end the node.
            Err(_) if start < self.log.first_index() => Ok(Vec::new()),
            read => read,
        }
    }

    async fn entries_stream<R>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let store = self.clone();
        let held = store.held(&range);
        futures::stream::unfold((store, held), |(store, mut held)| async move {
            if held.start >= held.end {
                return None;
            }
            let page = match store.placeholder(&held) {
                Some(placeholder) => Ok(vec![placeholder]),
                None => store.read(held.clone(), PAGE_BYTES).await,
            };
            let last = page.as_ref().ok().and_then(|entries| entries.last());
            held.start = last.map_or(held.end, |last| last.id().index() + 1);
            Some((page, (store, held)))
        })
        .map(|page| match page {
            Ok(entries) => futures::stream::iter(entries.into_iter().map(Ok).collect::<Vec<_>>()),
            Err(error) => futures::stream::iter(vec![Err(error)]),
        })
        .flatten()
        .boxed()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.stored_vote()
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let id = |(index, term)| log_id(term, index);
        Ok(LogState {
            last_purged_log_id: self.log.purged().map(id),
            last_log_id: self.log.last().map(id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if let Some((own, led)) = &self.led
            && vote.committed
            && vote.leader_id.voted_for == *own
        {
            led.lock().insert(vote.leader_id.term);
        }
        let bytes = vote_bytes(vote);
        let given = Clock::system().now();
        durably(|done| self.log.save_hard_state(bytes.clone(), done)).await?;
        if let Some(pace) = &self.pace {
            pace.flushed(given, Clock::system().since(given));
        }
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries = entries.into_iter().inspect(|entry| self.announcements.appending(entry));
        let records: Vec<Record> = entries.map(record_of).collect();
        let last = records.last().map(|record| log_id(record.term, record.index));
        let given = Clock::system().now();
        #[cfg(feature = "otlp")]
        quorate_runtime::telemetry::traces::appending(
            records.iter().map(|record| record.index),
            given,
        );
        let pace = self.pace.clone();
        let mut waiting = Some((records, callback));
        while let Some((records, callback)) = waiting.take() {
            // The log accepts all entries or none, so refused entries may be offered again; until
            // then the callback is kept outside of the completion.
            let slot = Arc::new(Mutex::new(Some(callback)));
            let (inside, pace) = (Arc::clone(&slot), pace.clone());
            let announcements = self.announcements.clone();
            let done: Completion = Box::new(move |result: Result<(), Poisoned>| {
                let callback = inside.lock().take();
                let took = Clock::system().since(given);
                metrics::log_flushed(took);
                #[cfg(feature = "otlp")]
                quorate_runtime::telemetry::traces::flushed(given);
                if let Some(pace) = pace {
                    pace.flushed(given, took);
                }
                if let Some(last) = last.filter(|_| result.is_ok()) {
                    announcements.flushed(last);
                }
                if let Some(callback) = callback {
                    callback.io_completed(result.map_err(io::Error::other));
                }
            });
            match self.log.append(records.clone(), done) {
                Ok(()) => return Ok(()),
                Err(LogError::QueueFull { .. }) => {
                    let callback = slot.lock().take();
                    waiting = callback.map(|callback| (records, callback));
                    tokio::time::sleep(QUEUE_FULL_PAUSE).await;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let kept = last.map(|id| id.index());
        if kept.is_some_and(|kept| kept.saturating_add(1) >= self.log.next_index()) {
            return Ok(());
        }
        self.refuse_to_cut(kept.map_or(0, |kept| kept.saturating_add(1)))?;
        durably(|done| self.log.truncate_after(kept, done)).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let (term, index) = parts(&upto);
        if index >= self.log.next_index() {
            // A snapshot was installed past the end of the log: the log restarts after it.
            let snapshots = self.catalogue.list();
            let found =
                snapshots.iter().find(|kept| kept.id.index == index && kept.id.term == term);
            let chain = found.map(|kept| kept.head.chain).ok_or_else(|| {
                io::Error::other(format!("no snapshot ends at entry {index} of term {term}"))
            })?;
            let _no_purge = match &self.purging {
                Some(purging) => Some(purging.lock().await),
                None => None,
            };
            return durably(|done| self.log.reset_to(index, term, chain, done)).await;
        }
        if self.log.durable().is_none_or(|durable| durable < index) {
            // Committed and readable, but not yet written: wait for the writer.
            durably(|done| self.log.append(Vec::new(), done)).await?;
        }
        let Some(purging) = self.purging.clone() else { return self.purge_now(index).await };
        if let Some(error) = purging.try_lock().ok().and_then(|mut failure| failure.take()) {
            return Err(error);
        }
        let store = self.clone();
        self.supervisor.spawn("purge", async move {
            let mut failure = purging.lock().await;
            if let Err(error) = store.purge_now(index).await {
                *failure = Some(error);
            }
        });
        Ok(())
    }
}

/// Stores a vote for `own` in a term above every one that this node has voted in. In the discarded
/// history another member may have led the same term, and that member would follow neither leader.
pub(crate) async fn raise_term(log: &Log, own: u64) -> io::Result<()> {
    let Some(mut bytes) = log.hard_state() else { return Ok(()) };
    let former = take_vote(&mut bytes).map_err(io::Error::other)?;
    let bytes = vote_for(own, former.leader_id.term + 1);
    durably(|done| log.save_hard_state(bytes.clone(), done)).await
}

/// Elections whose votes can be lost with the end of the log and the file beside it: far fewer fit into what is
/// written between two flushes.
const LOST_TERMS_MAX: u64 = 1_000;

/// As [`raise_term`], for a node whose newest votes are lost.
pub(crate) async fn leave_lost_terms(log: &Log, own: u64) -> io::Result<()> {
    let bytes = vote_after_lost_terms(log, own)?;
    durably(|done| log.save_hard_state(bytes.clone(), done)).await
}

/// A vote for `own` above every term whose vote may be lost: replicas may have received entries of such terms, and
/// would take others of the same terms for them.
pub(crate) fn vote_after_lost_terms(log: &Log, own: u64) -> io::Result<Bytes> {
    let vote = log.hard_state().map(|mut bytes| take_vote(&mut bytes)).transpose();
    let voted = vote.map_err(io::Error::other)?.map_or(0, |vote| vote.leader_id.term);
    let written = log.last().map_or(0, |(_, term)| term);
    Ok(vote_for(own, voted.max(written) + LOST_TERMS_MAX))
}

fn vote_for(own: u64, term: u64) -> Bytes {
    let leader_id = Leader { term, voted_for: own };
    vote_bytes(&Vote { leader_id, committed: false })
}

/// As [`Log::read`]. Other tasks continue while it waits for the disk.
pub(crate) fn read_records(
    log: &Log,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<Vec<Record>, ReadError> {
    if log.is_in_memory(range.start) {
        return log.read(range, bytes_max);
    }
    offload(|| log.read(range, bytes_max))
}

fn record_of(entry: Entry) -> Record {
    let (term, index) = parts(&entry.id());
    let kind = match entry.payload().kind() {
        Kind::Blank => RecordKind::Blank,
        Kind::Commands => RecordKind::Commands,
        Kind::Membership => RecordKind::Membership,
    };
    Record { kind, index, term, payload: entry.payload().bytes().clone() }
}

pub(crate) fn entry_of(record: Record) -> io::Result<Entry> {
    let kind = match record.kind {
        RecordKind::Blank => Kind::Blank,
        RecordKind::Commands => Kind::Commands,
        RecordKind::Membership => Kind::Membership,
        other => {
            let what = format!("entry {} has the kind of a mark: {other:?}", record.index);
            return Err(io::Error::other(what));
        }
    };
    let payload = Payload::checked(kind, record.payload).map_err(io::Error::other)?;
    Ok(Entry::new(log_id(record.term, record.index), payload))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use futures::FutureExt;
    use quorate_storage::disk::SimulatedDisk;
    use quorate_storage::{Disk, LogOptions, Step};

    use super::*;

    #[tokio::test]
    async fn a_purge_waits_for_what_is_readable_and_not_durable_yet() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let options = LogOptions::new(1, 2);
        let (log, mut writer, _) = Log::open(Arc::clone(&disk), Path::new("log"), options).unwrap();
        let (catalogue, _) = Catalogue::open(disk, Path::new("snapshots"), None).unwrap();
        let mut store = LogStore::new(log.clone(), Arc::new(catalogue), Supervisor::new("test"));
        let entries: Vec<Entry> = (0..5).map(|index| Entry::new_blank(log_id(1, index))).collect();
        store.append(entries, IOFlushed::noop()).await.unwrap();
        let mut purge = Box::pin(store.purge(log_id(1, 3)));
        assert!((&mut purge).now_or_never().is_none(), "nothing is flushed yet");
        while let Step::Flushed { .. } = writer.step(None) {}
        purge.await.unwrap();
        assert_eq!(log.first_index(), 4);
    }

    #[tokio::test]
    async fn entries_that_were_purged_without_the_library_are_an_empty_request() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let options = LogOptions::new(1, 2);
        let (log, mut writer, _) = Log::open(Arc::clone(&disk), Path::new("log"), options).unwrap();
        let (catalogue, _) = Catalogue::open(disk, Path::new("snapshots"), None).unwrap();
        let mut store = LogStore::new(log.clone(), Arc::new(catalogue), Supervisor::new("test"));
        let entries: Vec<Entry> = (0..5).map(|index| Entry::new_blank(log_id(1, index))).collect();
        store.append(entries, IOFlushed::noop()).await.unwrap();
        while let Step::Flushed { .. } = writer.step(None) {}
        log.purge(2).unwrap();
        assert_eq!(store.limited_get_log_entries(1, 5).await.unwrap(), []);
        assert_eq!(store.limited_get_log_entries(3, 5).await.unwrap().len(), 2);
        assert!(store.limited_get_log_entries(5, 6).await.is_err(), "it was never there");
    }

    #[tokio::test]
    async fn what_is_known_to_be_committed_is_not_cut() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let options = LogOptions::new(1, 2);
        let (log, mut writer, _) = Log::open(Arc::clone(&disk), Path::new("log"), options).unwrap();
        let (catalogue, _) = Catalogue::open(disk, Path::new("snapshots"), None).unwrap();
        let supervisor = Supervisor::new("test");
        let store = LogStore::new(log.clone(), Arc::new(catalogue), supervisor.clone());
        let mut store = store.with_committed(AppliedState::default(), Some(3));
        let entries: Vec<Entry> = (0..6).map(|index| Entry::new_blank(log_id(1, index))).collect();
        store.append(entries, IOFlushed::noop()).await.unwrap();
        let mut cut = Box::pin(store.truncate_after(Some(log_id(1, 3))));
        assert!((&mut cut).now_or_never().is_none(), "nothing is flushed yet");
        while let Step::Flushed { .. } = writer.step(None) {}
        cut.await.unwrap();
        assert_eq!((log.next_index(), supervisor.exit()), (4, None));
        assert!(store.truncate_after(Some(log_id(1, 2))).await.is_err());
        assert_eq!(log.next_index(), 4);
        assert!(supervisor.exit().is_some_and(|exit| exit.reason.contains("entries 3 to 3")));
    }
}
