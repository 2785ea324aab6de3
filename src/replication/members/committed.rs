//! Remembers across restarts which entry is known to be committed, and handles a cluster that has
//! continued without it: because a majority was started from older copies of their directories, or
//! has lost the ends of their logs.
//!
//! ```text
//! DIR/committed.* = version u8 · index u64 · chain u64
//! ```
//!
//! Such entries are never cut silently. A starting node asks a leader that a quorum confirms
//! whether it has the newest one; if not, the node copies the missing ones to
//! `DIR/committed.FIRST-LAST/`, logs which they are, and starts from the leader's snapshot. A node
//! that meets such a leader while it runs exits, since its state cannot be rolled back, and does
//! this at its next start.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use quorate_storage::MirroredFile;
use quorate_storage::disk::Folder;
use quorate_storage::record::chain_of;
use quorate_storage::snapshot::Catalogue;
use quorate_storage::{Disk, Log, OpenError};
use tokio::sync::mpsc;

use crate::cluster::PeerFault;
use crate::consensus::log_store::raise_term;
use crate::consensus::raft_types::{Types, parts};
use crate::consensus::state_store::Raft;
use crate::directory::marker::Marker;
use crate::error::StartError;
use crate::log_state::state::AppliedState;
use crate::log_state::storage::{restart_after, when_there_is_space};
use crate::peer::IncomingStream;
use crate::repair::log_repair::{ROUND_PAUSE, Repair, refuse};
use crate::repair::records::{FetchedEntries, LogBounds, ask_for, fetch_log_bounds};
use quorate_domain::id::NodeId;
use quorate_runtime::supervisor::{Exit, ExitCode, StopSignal, Supervisor, offload};
use quorate_runtime::telemetry::{event, metrics};

const NAME: &str = "committed";
const VERSION: u8 = 1;
const CONTENT_BYTES: usize = 17;
/// Interval at which the newest committed entry is stored, if it has changed; also at the stop.
const STORE_EVERY: Duration = Duration::from_secs(5);
/// How long a start waits for a leader, if enough members run to elect one.
const LEADER_PATIENCE: Duration = Duration::from_secs(1);

/// An entry that was committed, and the chain after it: a log with the same chain there has the same
/// entries up to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) index: u64,
    chain: u64,
}

impl Committed {
    fn is_in(self, log: &Log) -> bool {
        log.chain_at(self.index).is_ok_and(|chain| chain == self.chain)
    }

    fn to_bytes(self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(CONTENT_BYTES);
        buffer.put_u8(VERSION);
        buffer.put_u64_le(self.index);
        buffer.put_u64_le(self.chain);
        buffer.freeze()
    }

    /// `None` for content of another version.
    fn take(mut bytes: Bytes) -> Option<Self> {
        if bytes.len() != CONTENT_BYTES || bytes.get_u8() != VERSION {
            return None;
        }
        Some(Self { index: bytes.get_u64_le(), chain: bytes.get_u64_le() })
    }
}

/// The file. If it cannot be read or written, only this knowledge is lost; the node runs.
#[derive(Debug)]
pub(crate) struct CommittedFile {
    file: Option<MirroredFile>,
    stored: Option<Committed>,
}

impl CommittedFile {
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path) -> Self {
        let open = || MirroredFile::open_in(Folder::existing(Arc::clone(disk), dir), NAME);
        match open() {
            Ok((file, content)) => {
                Self { file: Some(file), stored: content.and_then(Committed::take) }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read the stored commit index");
                // Both copies are damaged: without them the next content can be stored.
                let reopens = matches!(error, OpenError::CopiesDamaged { .. })
                    && MirroredFile::quarantine(Arc::clone(disk), dir, NAME).is_ok();
                let opened = reopens.then(|| open().ok());
                Self { file: opened.flatten().map(|(file, _)| file), stored: None }
            }
        }
    }

    /// The entry in the file.
    pub(crate) fn stored_index(&self) -> Option<u64> {
        self.stored.map(|stored| stored.index)
    }

    /// The newest entry of the log that is known to be committed: by this file, by a snapshot, or
    /// because the log was purged up to it.
    pub(crate) fn newest_in(&self, log: &Log, catalogue: &Catalogue) -> Option<Committed> {
        let snapshots = catalogue.list().into_iter();
        let snapshots =
            snapshots.map(|kept| Committed { index: kept.id.index, chain: kept.head.chain });
        let purged = log.purged().and_then(|(index, _)| {
            log.chain_at(index).ok().map(|chain| Committed { index, chain })
        });
        let known = snapshots.chain(self.stored).chain(purged);
        known.filter(|known| known.is_in(log)).max_by_key(|known| known.index)
    }

    /// Keeps the file up to date until `stop`, and stores it once more then.
    pub(crate) async fn run(
        mut self,
        applied: AppliedState,
        log: Log,
        supervisor: Supervisor,
        mut stop: StopSignal,
    ) {
        let loaded = applied.last().map(|last| last.index);
        loop {
            let stops = tokio::time::timeout(STORE_EVERY, stop.stopped()).await.is_ok();
            // A first record of the loaded snapshot would tell a backup that nothing after that snapshot was committed.
            let is_known = self.stored.is_some() || applied.last().map(|last| last.index) > loaded;
            let (applied, log) = (applied.clone(), log.clone());
            let noting = move || {
                if is_known {
                    self.note_newest(&applied, &log);
                }
                self
            };
            match supervisor.blocking("committed file", noting).await {
                Ok(file) if !stops => self = file,
                Ok(_) | Err(_) => return,
            }
        }
    }

    fn note_newest(&mut self, applied: &AppliedState, log: &Log) {
        if let Some(newest) = self.newer(applied, log)
            && let Some(file) = &mut self.file
        {
            match file.save(&newest.to_bytes()) {
                Ok(()) => self.stored = Some(newest),
                Err(fault) => {
                    tracing::debug!(%fault, "the newest committed entry cannot be stored")
                }
            }
        }
    }

    /// The newest applied entry that is durable here, if it is newer than the stored one.
    fn newer(&self, applied: &AppliedState, log: &Log) -> Option<Committed> {
        let index = applied.last()?.index.min(log.durable()?);
        // After a start, less is applied than was committed before.
        if self.stored.is_some_and(|stored| stored.index >= index && stored.is_in(log)) {
            return None;
        }
        log.chain_at(index).ok().map(|chain| Committed { index, chain })
    }
}

/// Stops the node when a leader's request contradicts what this node knows to be committed. The
/// engine does not compare; it takes such entries for the leader's.
pub(crate) fn is_contradicted(
    raft: &Raft,
    supervisor: &Supervisor,
    request: &AppendEntriesRequest<Types>,
) -> bool {
    let (committed, term) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.local_committed.as_ref().map(parts), metrics.current_term)
    };
    // An earlier leader may send entries that were never committed; the engine refuses them.
    let committed = committed.filter(|_| request.vote.leader_id.term >= term);
    let Some((first, last)) = committed.and_then(|last| contradicted(last, request)) else {
        return false;
    };
    end(supervisor, first, last);
    true
}

/// Stops the node, whose state cannot be rolled back; returns the reason. Its next start begins
/// with the leader's state.
pub(crate) fn end(supervisor: &Supervisor, first: u64, last: u64) -> String {
    let reason = format!(
        "a leader does not have entries {first} to {last}, which were committed; \
         start this node again: it quarantines them and continues with the cluster's state"
    );
    supervisor.request_exit(Exit { code: ExitCode::POISONED, reason: reason.clone() });
    tracing::error!(
        event = event::COMMITTED_LOST,
        first,
        last,
        "a leader lacks committed entries; the node exits without truncating its log"
    );
    reason
}

/// The first and last committed entries that a request contradicts: up to there no term is higher
/// than its own.
fn contradicted(
    (term, last): (u64, u64),
    request: &AppendEntriesRequest<Types>,
) -> Option<(u64, u64)> {
    let previous = request.prev_log_id.iter().map(parts);
    let ids = previous.chain(request.entries.iter().map(|entry| parts(&entry.id())));
    let mut known = ids.take_while(|(_, index)| *index <= last);
    known.find(|(of, _)| *of > term).map(|(_, first)| (first, last))
}

/// The start of a node that knows entries to be committed, before it takes part in consensus.
#[derive(Debug)]
pub(crate) struct Rejoining {
    pub(crate) repair: Repair,
    pub(crate) log: Log,
    pub(crate) catalogue: Arc<Catalogue>,
    /// The newest of them.
    pub(crate) known: Committed,
    /// Created before the cluster's entries replace those that it lost.
    pub(crate) lineage_over: Marker,
}

impl Rejoining {
    /// Returns true when the cluster has continued without such entries: log and snapshots are then
    /// the leader's. Without a reachable leader nothing is known, and nothing changes. Streams that
    /// peers open while the leader's snapshot is fetched are closed unanswered.
    pub(crate) async fn run(
        &self,
        streams: &mut mpsc::Receiver<IncomingStream>,
    ) -> Result<bool, StartError> {
        let finding = tokio::time::timeout(LEADER_PATIENCE, self.leader_that_lacks_it());
        let Ok(Some(leader)) = finding.await else { return Ok(false) };
        tokio::select! {
            () = refuse(streams) => Err(StartError::Stopped),
            rejoined = self.rejoin(leader) => rejoined.map(|()| true),
        }
    }

    async fn rejoin(&self, leader: NodeId) -> Result<(), StartError> {
        let first = self.first_lacked_by(leader).await;
        let last = self.known.index;
        metrics::committed_lost(last - first + 1);
        tracing::error!(
            event = event::COMMITTED_LOST,
            first,
            last,
            first_term = self.log.term_at(first),
            last_term = self.log.term_at(last),
            leader = self.repair.name_of(leader.0),
            "the cluster has continued without entries that were committed; they are quarantined"
        );
        // The chain identifies this history among others that had such entries.
        let chain = self.known.chain;
        let copy = self.repair.dir.join(format!("{NAME}.{first}-{last}.{chain:016x}"));
        when_there_is_space(StartError::is_disk_full, || self.quarantine(first, &copy)).await?;
        let entry = loop {
            match when_there_is_space(StartError::is_disk_full, || self.take_over()).await? {
                Some(entry) => break entry,
                None => tokio::time::sleep(ROUND_PAUSE).await,
            }
        };
        tracing::warn!(
            event = event::LOG_REPLACED,
            entry,
            quarantined = %copy.display(),
            "the log restarts after a peer's snapshot"
        );
        Ok(())
    }

    /// Copies the entries from `first` on to the folder `copy`, and records that the lineage is over.
    async fn quarantine(&self, first: u64, copy: &Path) -> Result<(), StartError> {
        let (log, to) = (self.log.clone(), copy.to_owned());
        let copying = move || log.export_from(first, &to);
        let copied = self.repair.supervisor.blocking("log copy", copying).await;
        copied.map_err(|_| StartError::Stopped)??;
        let noted = self.lineage_over.make().await;
        noted.map_err(|source| StartError::State { dir: self.repair.dir.clone(), source })
    }

    /// Returns the leader if it does not have what was committed.
    async fn leader_that_lacks_it(&self) -> Option<NodeId> {
        let (leader, _) = self.leader().await?;
        let run = |peer| self.repair.peers.hello(peer).map(|hello| hello.incarnation);
        let asked = run(leader);
        if self.is_shared_by(leader, self.known.index).await.ok()?? {
            return None;
        }
        // The leader itself answered, not a later run of it whose log was cut at its start.
        let (still, _) = self.leader().await?;
        if still != leader || run(still) != asked {
            return None;
        }
        Some(leader)
    }

    /// The first entry that the leader does not have, as far as can be determined; the first of the
    /// log when it no longer answers.
    async fn first_lacked_by(&self, leader: NodeId) -> u64 {
        let (mut first, mut end) = (self.log.first_index(), self.known.index);
        while first < end {
            let middle = first + (end - first) / 2;
            match self.is_shared_by(leader, middle).await {
                // What the leader has purged can no longer be compared.
                Ok(Some(true) | None) => first = middle + 1,
                Ok(Some(false)) => end = middle,
                Err(_) => return self.log.first_index(),
            }
        }
        end
    }

    /// The leader, if a quorum confirms it now; `None` where too few members run to elect one
    /// without this node.
    async fn leader(&self) -> Option<(NodeId, LogBounds)> {
        let peers = &self.repair.peers;
        let quorum = peers.roster().voters().count() / 2 + 1;
        loop {
            let mut running = peers.connected_voters();
            running.retain(|peer| peers.hello(*peer).is_some_and(|hello| !hello.provisional));
            if running.len() < quorum {
                return None;
            }
            for peer in running {
                match fetch_log_bounds(peers, peer.0).await {
                    Ok(log_bounds) if log_bounds.leads => return Some((peer, log_bounds)),
                    Ok(_) | Err(_) => {}
                }
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    /// Whether a leader has the same entries up to `index`; `None` when that cannot be determined.
    async fn is_shared_by(&self, leader: NodeId, index: u64) -> Result<Option<bool>, PeerFault> {
        let Ok(own) = offload(|| self.log.chain_at(index)) else { return Ok(None) };
        let given = ask_for(&self.repair.peers, leader.0, index..index + 1).await?;
        Ok(match given {
            FetchedEntries::Entries { chain_before, records } => {
                records.first().map(|record| chain_of(record, chain_before) == own)
            }
            FetchedEntries::Short { .. } => Some(false),
            FetchedEntries::Purged { .. } => None,
        })
    }

    /// Replaces log and snapshots by the leader's snapshot; returns the entry that it ends at.
    async fn take_over(&self) -> Result<Option<u64>, StartError> {
        let Some((leader, log_bounds)) = self.leader().await else { return Ok(None) };
        // At least up to the end of this node's log, so that nothing is read across the two; or all
        // there is.
        let end = self.log.next_index().min(log_bounds.committed_next);
        let entry = end.saturating_sub(1);
        let Ok(kept) = self.repair.fetch(&self.catalogue, leader.0, entry).await else {
            return Ok(None);
        };
        let (catalogue, id) = (Arc::clone(&self.catalogue), kept.id);
        let keeping = move || catalogue.keep_only(id);
        let kept_only = self.repair.supervisor.blocking("quarantine of snapshots", keeping).await;
        kept_only.map_err(|_| StartError::Stopped)??;
        let state_fault =
            |source: io::Error| StartError::State { dir: self.repair.dir.clone(), source };
        // The vote first: until the log has changed, the next start repeats all of this.
        let own = self.repair.peers.own().0;
        raise_term(&self.log, own).await.map_err(state_fault)?;
        restart_after(&self.log, &kept.head).await.map_err(state_fault)?;
        Ok(Some(id.index))
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;
    use quorate_storage::disk::SimulatedDisk;
    use quorate_storage::{LogOptions, Record, RecordKind};

    use super::*;
    use crate::consensus::raft_types::{Entry, Kind, Leader, Payload, Vote, log_id};

    #[test]
    fn a_leader_contradicts_what_was_committed_by_a_newer_entry_in_its_place() {
        let request = |previous, entries: &[(u64, u64)]| AppendEntriesRequest {
            vote: Vote { leader_id: Leader { term: 9, voted_for: 1 }, committed: true },
            prev_log_id: Some(previous),
            entries: entries
                .iter()
                .map(|(term, index)| {
                    let payload = Payload::checked(Kind::Blank, Bytes::new()).unwrap();
                    Entry::new(log_id(*term, *index), payload)
                })
                .collect(),
            leader_commit: None,
        };
        let committed = (3, 50);
        for (request, expected) in [
            (request(log_id(3, 50), &[(9, 51), (9, 52)]), None),
            (request(log_id(2, 40), &[(3, 41), (3, 42)]), None),
            (request(log_id(3, 49), &[(3, 50), (9, 51)]), None),
            (request(log_id(3, 48), &[(3, 49), (9, 50), (9, 51)]), Some((50, 50))),
            (request(log_id(9, 45), &[]), Some((45, 50))),
            (request(log_id(9, 60), &[]), None),
        ] {
            assert_eq!(contradicted(committed, &request), expected, "{request:?}");
        }
    }

    #[test]
    fn what_is_known_counts_only_for_the_log_that_it_was_noted_of() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let (catalogue, _) =
            Catalogue::open(Arc::clone(&disk), "n1/snapshots".as_ref(), None).unwrap();
        let log_of = |dir: &str, term: u64| {
            let options = LogOptions::new(1, 2);
            let (log, mut writer, _) = Log::open(Arc::clone(&disk), dir.as_ref(), options).unwrap();
            let payload = Bytes::new();
            let record =
                |index| Record { kind: RecordKind::Blank, index, term, payload: payload.clone() };
            log.append((0..5).map(record).collect(), Box::new(Result::unwrap)).unwrap();
            writer.step(None);
            log
        };
        let (log, other) = (log_of("one", 1), log_of("other", 2));
        let known = Committed { index: 3, chain: log.chain_at(3).unwrap() };
        let mut file = CommittedFile::open(&disk, "n1".as_ref());
        assert_eq!(file.newest_in(&log, &catalogue), None);
        file.file.as_mut().unwrap().save(&known.to_bytes()).unwrap();
        let file = CommittedFile::open(&disk, "n1".as_ref());
        assert_eq!(file.newest_in(&log, &catalogue), Some(known));
        assert_eq!(file.newest_in(&other, &catalogue), None);
        assert_eq!(&known.to_bytes()[..9], b"\x01\x03\0\0\0\0\0\0\0");
        assert_eq!(Committed::take(Bytes::from_static(b"\x02")), None);
    }
}
