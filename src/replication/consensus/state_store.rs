//! The Raft library's state machine, over a [`AppliedLog`].

use std::io;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures::{Stream, TryStreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use quorate_storage::snapshot::Kept;

use crate::consensus::log_store::LogStore;
use crate::consensus::raft_codec::{
    CodecError, put_log_id, put_membership, take_log_id, take_membership,
};
use crate::consensus::raft_types::{
    Entry, Kind, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, log_id, parts,
};
use crate::log_state::snapshots::SnapshotFile;
use crate::log_state::state::{EntryId, Turn};
use crate::log_state::{AppliedLog, Content, Ordered};

/// The consensus engine of this node.
pub(crate) type Raft = openraft::Raft<Types, StateStore>;

/// Commands, or events of few commands, that are applied before the thread yields to other tasks,
/// such as elections, which a long replay would delay otherwise.
const APPLIED_PER_TURN: usize = 1_024;

/// The work since the thread last yielded, as commands or events and as time.
struct Held {
    amount: usize,
    turn: Turn,
}

/// The adapter; clones share the replica.
#[derive(Debug, Clone)]
pub(crate) struct StateStore {
    pub(crate) log_state: AppliedLog,
    /// Where the entries behind placeholders are read.
    log: Option<LogStore>,
}

impl StateStore {
    /// A replica that keeps the membership with its state.
    pub(crate) fn new(log_state: AppliedLog) -> Self {
        {
            let mut state = log_state.state.lock();
            if state.meta.is_empty() {
                state.meta = membership_bytes(&StoredMembership::default());
            }
        }
        Self { log_state, log: None }
    }

    /// Reads the entries for which `log` gives [placeholders](LogStore::with_placeholders), one page at a time.
    pub(crate) fn with_log(self, log: LogStore) -> Self {
        Self { log: Some(log), ..self }
    }

    /// Applies an entry; `held` counts the work since the thread last yielded.
    async fn apply_entry(&self, entry: &Entry, held: &mut Held) -> io::Result<()> {
        held.amount += self.log_state.apply_in_turns(ordered(entry), &mut held.turn).await?;
        if held.amount >= APPLIED_PER_TURN {
            held.amount = 0;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn apply_unread(&self, mut unread: Range<u64>, held: &mut Held) -> io::Result<()> {
        let log = self.log.as_ref().ok_or_else(|| io::Error::other("apply has no log to read"))?;
        while !unread.is_empty() {
            let page = log.next_page(&mut unread).await?;
            if page.is_empty() {
                break;
            }
            for entry in page {
                self.apply_entry(&entry, held).await?;
            }
        }
        Ok(())
    }
}

fn ordered(entry: &Entry) -> Ordered {
    let (term, index) = parts(&entry.id());
    let content = match entry.payload().kind() {
        Kind::Commands => Content::Commands(entry.payload().bytes().clone()),
        Kind::Blank | Kind::Membership => {
            let membership = entry.get_membership();
            let stored = membership.map(|voters| StoredMembership::new(Some(entry.id()), voters));
            Content::Other { meta: stored.as_ref().map(membership_bytes) }
        }
    };
    Ordered { id: EntryId { term, index }, content }
}

impl RaftStateMachine<Types> for StateStore {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let (last, meta) = {
            let state = self.log_state.state.lock();
            (state.last, state.meta.clone())
        };
        let membership = membership_of(&meta).map_err(io::Error::other)?;
        Ok((last.map(|last| log_id(last.term, last.index)), membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        let mut held = Held { amount: 0, turn: Turn::begin() };
        while let Some((entry, responder)) = entries.try_next().await? {
            match entry.unread() {
                Some(unread) => self.apply_unread(unread, &mut held).await?,
                None => self.apply_entry(&entry, &mut held).await?,
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let applied = self.log_state.state.last().map(|last| log_id(last.term, last.index));
        if applied.is_some() && applied == meta.last_log_id {
            return Ok(());
        }
        // The library drops the log that the snapshot covers only afterwards, and until then delays
        // all its other operations on it: the replica does so first.
        self.log_state.install(&snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<SnapshotFile>>, io::Error> {
        // Those that reached down to the log were damaged and have been quarantined. The library
        // treats a missing snapshot below a purged log as fatal.
        let AppliedLog { catalogue, log, state, .. } = &self.log_state;
        let next = catalogue.newest().map_or(0, |kept| kept.id.index + 1);
        if log.first_index() > next && state.last().is_some() {
            return self.build_snapshot().await.map(Some);
        }
        catalogue.newest().map(|kept| snapshot_of(&kept)).transpose()
    }
}

impl RaftSnapshotBuilder<Types> for StateStore {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot<SnapshotFile>, io::Error> {
        snapshot_of(&self.log_state.write_snapshot().await?)
    }
}

/// The membership as a replica keeps it: its entry and its voters.
pub(crate) fn membership_bytes(membership: &StoredMembership) -> Bytes {
    let mut buffer = BytesMut::with_capacity(96);
    put_log_id(&mut buffer, membership.log_id().as_ref());
    put_membership(&mut buffer, membership.membership());
    buffer.freeze()
}

pub(crate) fn membership_of(meta: &Bytes) -> Result<StoredMembership, CodecError> {
    let mut buffer = meta.clone();
    let id = take_log_id(&mut buffer)?;
    Ok(StoredMembership::new(id, take_membership(&mut buffer)?))
}

/// A snapshot of the catalogue as the Raft library knows it.
pub(crate) fn snapshot_of(kept: &Kept) -> Result<Snapshot<SnapshotFile>, io::Error> {
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(kept.id.term, kept.id.index)),
        last_membership: membership_of(&kept.head.meta).map_err(io::Error::other)?,
    };
    Ok(Snapshot { meta, snapshot: SnapshotFile { id: kept.id, file_bytes: kept.file_bytes } })
}
