//! Log and snapshots of a node's directory, read without a node and without changing a file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::identity::IdentityFile;
use quorate_storage::inspect::OverlayDisk;
use quorate_storage::snapshot::{Catalogue, CatalogueError, Owner, SnapshotId};
use quorate_storage::{Disk, Log, LogOptions, OpenError, ReadError, RecordKind, layout};

use super::clock_check::{ClockCheck, ClockWentBack};
use super::replayer::first_reachable;
use crate::log_state::replay::replayer::{ReplayError, Replayer, restore};
use quorate_domain::command::entry::{Payload, wall_time_of};
use quorate_domain::effect::Event;
use quorate_domain::id::Index;
use quorate_domain::id::Position;
use quorate_domain::machine::Machine;
use quorate_runtime::clock::wall_time_text;

/// Bytes reserved for a segment that opening the log creates in memory.
const SEGMENT_BYTES: u64 = 1 << 20;

/// Bytes of log that are read at once.
const PAGE_BYTES: usize = 1 << 20;

/// How often the newest state of a running node is looked for.
const ATTEMPTS_MAX: usize = 8;

/// Why a node's directory cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The folder has no identity.
    #[error("{} is not the directory of a node", dir.display())]
    NotANode {
        /// The folder.
        dir: PathBuf,
    },
    /// The log cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The snapshots cannot be read.
    #[error(transparent)]
    Snapshots(#[from] CatalogueError),
    /// The log does not hold that entry.
    #[error("the log has entries {first} to {last}, not {entry}")]
    NoSuchEntry {
        /// Which one.
        entry: u64,
        /// The first state that can be computed.
        first: u64,
        /// The newest entry.
        last: u64,
    },
    /// The log does not cover that time.
    #[error("the log covers {} to {}; specify a time in that period", wall_time_text(*from_ms), wall_time_text(*until_ms))]
    NoSuchTime {
        /// The wall time of its first entry.
        from_ms: u64,
        /// The highest wall time of its entries.
        until_ms: u64,
    },
    /// The time does not name one entry.
    #[error(transparent)]
    Clock(#[from] ClockWentBack),
    /// An entry or a snapshot cannot be decoded.
    #[error("the log cannot be applied")]
    Replay(#[source] io::Error),
}

/// A directory, open for reading.
#[derive(Debug)]
pub(crate) struct OfflineReplica {
    pub(crate) log: Log,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) owner: Owner,
}

impl OfflineReplica {
    /// Opens a node's directory. The node may be running: its newest entries may be missing then.
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self, OfflineError> {
        let disk: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
        let (_, identity) = IdentityFile::open(Arc::clone(&disk), dir)?;
        let identity = identity.ok_or_else(|| OfflineError::NotANode { dir: dir.to_owned() })?;
        // A local log belongs to no cluster: its files carry its lineage instead.
        let cluster_id = match identity.cluster_id {
            0 => identity.lineage,
            id => id,
        };
        let owner = Owner { cluster_id, lineage: identity.lineage };
        let options = LogOptions {
            segment_bytes: SEGMENT_BYTES,
            ..LogOptions::new(owner.cluster_id, owner.lineage)
        };
        let (log, _writer, _) = Log::open(Arc::clone(&disk), &layout::log_dir(dir), options)?;
        let (catalogue, _) = Catalogue::open(disk, &layout::snapshot_dir(dir), Some(owner))?;
        Ok(Self { log, catalogue: Arc::new(catalogue), owner })
    }

    /// The first state that can be computed, and the entry that is applied to it next.
    pub(crate) fn beginning(&self) -> Result<(u64, Machine), OfflineError> {
        let at = |entry| {
            let replayer = Replayer::at(&self.log, &self.catalogue, entry);
            replayer.map(|replayer| (entry, replayer.into_machine()))
        };
        let started = match at(self.log.first_index()) {
            Err(ReplayError::StartsAt { entry }) => at(entry),
            started => started,
        };
        started.map_err(replay_fault)
    }

    /// The newest snapshot, if it ends after the log: it was received, or written on a full disk. Its entry is committed.
    pub(crate) fn snapshot_ahead(&self) -> Option<SnapshotId> {
        self.catalogue.newest().map(|kept| kept.id).filter(|id| id.index >= self.log.next_index())
    }

    /// The newest entry whose state can be computed.
    pub(crate) fn newest(&self) -> Option<u64> {
        self.snapshot_ahead().map(|id| id.index).or_else(|| self.log.next_index().checked_sub(1))
    }

    /// As [`Self::state_after`], for use without the log. The flag says whether the log had all messages that the queue lacked.
    pub(crate) fn state_with_messages(&self, entry: u64) -> Result<(Machine, bool), OfflineError> {
        let machine = self.state_after(entry)?;
        let Some(after) = machine.unqueued_after().filter(|it| *it < Position::end_of_entry(entry))
        else {
            return Ok((machine, true));
        };
        let first = after.index.entry().max(first_reachable(&self.log, &self.catalogue));
        if first > entry || entry >= self.log.next_index() {
            return Ok((machine, false));
        }
        let is_complete =
            first.checked_sub(1).is_none_or(|before| Position::end_of_entry(before) <= after);
        drop(machine);
        let mut replayer = Replayer::at(&self.log, &self.catalogue, first).map_err(replay_fault)?;
        let mut messages = Vec::new();
        while replayer.next() <= entry {
            let stepped = replayer.step(entry + 1, |_, _, applied| {
                messages.extend(applied.events.iter().filter_map(Event::message));
                true
            });
            stepped.map_err(replay_fault)?;
        }
        let mut machine = replayer.into_machine();
        machine.queue_recent(messages);
        Ok((machine, is_complete))
    }

    /// The state after `entry`.
    pub(crate) fn state_after(&self, entry: u64) -> Result<Machine, OfflineError> {
        if let Some(id) = self.snapshot_ahead().filter(|id| id.index == entry) {
            return restore(&self.catalogue.reader(id)?).map_err(OfflineError::Replay);
        }
        let last = self.log.next_index().saturating_sub(1);
        let missing = |first| OfflineError::NoSuchEntry { entry, first, last };
        if entry > last {
            return Err(missing(self.beginning()?.0.saturating_sub(1)));
        }
        match Replayer::at(&self.log, &self.catalogue, entry + 1) {
            Ok(replayer) => Ok(replayer.into_machine()),
            Err(ReplayError::StartsAt { entry }) => Err(missing(entry.saturating_sub(1))),
            Err(error) => Err(replay_fault(error)),
        }
    }
}

fn replay_fault(error: ReplayError) -> OfflineError {
    match error {
        ReplayError::Read(error) => OfflineError::Replay(error),
        error @ (ReplayError::StartsAt { .. } | ReplayError::NoRoom { .. }) => {
            OfflineError::Replay(io::Error::other(error))
        }
    }
}

/// The state after an entry of a node's log, by default after the newest.
pub fn state_after(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    entry: Option<u64>,
) -> Result<Machine, OfflineError> {
    let mut attempts = 1;
    loop {
        let state = OfflineReplica::open(disk, dir).and_then(|log_state| {
            log_state.state_after(entry.or_else(|| log_state.newest()).unwrap_or(0))
        });
        match state {
            // The log of a running node is purged meanwhile.
            Err(_) if entry.is_none() && attempts < ATTEMPTS_MAX => attempts += 1,
            state => return state,
        }
    }
}

/// The state after the last entry before the first one whose wall time is later than `wall_ms`.
pub fn state_at_time(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    wall_ms: u64,
) -> Result<Machine, OfflineError> {
    let log_state = OfflineReplica::open(disk, dir)?;
    let (mut next, end) = (log_state.log.first_index(), log_state.log.next_index());
    let (mut from_ms, mut until_ms) = (None, 0);
    let (mut found, mut clock) = (None, ClockCheck::new(wall_ms));
    while next < end {
        for record in log_state.log.read(next..end, PAGE_BYTES)? {
            next = record.index + 1;
            let time =
                wall_time_of(&record.payload).filter(|_| record.kind == RecordKind::Commands);
            let Some(time) = time else { continue };
            if (*from_ms.get_or_insert(time)..time).contains(&wall_ms) {
                found.get_or_insert(record.index - 1);
            }
            clock.note(record.index, time);
            until_ms = until_ms.max(time);
        }
    }
    clock.finish()?;
    match (found, from_ms) {
        (Some(entry), _) => log_state.state_after(entry),
        (None, Some(_)) if wall_ms == until_ms => log_state.state_after(end - 1),
        _ => Err(OfflineError::NoSuchTime { from_ms: from_ms.unwrap_or(0), until_ms }),
    }
}

/// The state just before a command, which includes the commands that precede it in its entry.
pub fn state_before(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    command: Index,
) -> Result<Machine, OfflineError> {
    let (log_state, entry) = (OfflineReplica::open(disk, dir)?, command.entry());
    let mut machine = log_state.state_after(entry.saturating_sub(1))?;
    if command.offset() > 0
        && let Some(record) = log_state.log.read(entry..entry + 1, PAGE_BYTES)?.pop()
        && record.kind == RecordKind::Commands
    {
        let payload = Payload::decode(record.payload);
        let mut payload = payload.map_err(|error| OfflineError::Replay(io::Error::other(error)))?;
        payload.proposals.truncate(command.offset().into());
        machine.apply(entry, &payload);
    }
    Ok(machine)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_storage::Identity;
    use quorate_storage::disk::SimulatedDisk;
    use quorate_storage::snapshot::SnapshotHead;

    use super::*;

    #[test]
    fn the_newest_state_is_that_of_a_snapshot_ahead_of_the_log() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let dir = Path::new("n1");
        let identity = Identity {
            cluster_id: 1,
            lineage: 2,
            node_id: 3,
            nonce: 4,
            incarnation: 5,
            stateless_reset_key: [6; 64],
            extra: Bytes::new(),
        };
        IdentityFile::open(Arc::clone(&disk), dir).unwrap().0.save(&identity).unwrap();
        let mut machine = Machine::new();
        machine.pass(7);
        let head = SnapshotHead {
            lineage: 2,
            cluster_id: 1,
            index: 7,
            term: 1,
            chain: 0,
            state_hash: machine.hash(),
            meta: Bytes::new(),
        };
        let snapshots = layout::snapshot_dir(dir);
        let (catalogue, _) = Catalogue::open(Arc::clone(&disk), &snapshots, None).unwrap();
        catalogue.write(head, machine.to_records()).unwrap();
        assert_eq!(state_after(&disk, dir, None).unwrap().applied(), 7);
    }
}
