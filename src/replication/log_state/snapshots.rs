//! Snapshots of a log state: written from O(1) clones of its state, and loaded in place of it.

use std::convert::Infallible;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::snapshot::{
    CatalogueError, Kept, QuarantinedSnapshot, SnapshotHead, SnapshotId, SnapshotReader,
};
use quorate_storage::{Log, LogState};

use super::replay::budget::ReaderMemory;
use crate::log_state::replay::replayer::restore;
use crate::log_state::replay::start_time::{ReplayBacklog, load_time, pause_after};
use crate::log_state::state::EntryId;
use crate::log_state::storage::{Preloaded, continue_from};
use crate::log_state::{AppliedLog, Outdated};
use quorate_domain::machine::Machine;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{Exit, ExitCode, offload};
use quorate_runtime::telemetry::{event, metrics};

/// Interval at which a snapshot checks whether its last entry has become durable.
const DURABLE_POLL: Duration = Duration::from_millis(5);
/// Pause before another attempt to write a snapshot when there was no space; doubled after each one
/// up to the maximum, since an attempt may write almost the whole state.
const FULL_PAUSE: Duration = Duration::from_secs(1);
const FULL_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Interval at which the free space is checked during a pause.
const SPACE_INTERVAL: Duration = Duration::from_millis(250);
/// The largest state of which a stop takes a snapshot, and how long it waits for that. A service manager kills a node
/// that takes much longer.
const STOP_STATE_BYTES_MAX: u64 = 256 << 20;
const STOP_PATIENCE: Duration = Duration::from_secs(5);

/// A smaller state stays in memory while a snapshot is installed, since freeing it first is not worth a pause.
const FREED_STATE_BYTES_MIN: u64 = 32 << 20;

/// A snapshot in the catalogue of the node that holds this.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotFile {
    pub(crate) id: SnapshotId,
    pub(crate) file_bytes: u64,
}

impl AppliedLog {
    /// Loads the newest intact snapshot, if there is one, before anything else is applied; returns
    /// its head.
    pub(crate) fn load_newest(&self) -> io::Result<Option<SnapshotHead>> {
        let (reader, quarantined) = self.catalogue.newest_verified().map_err(io::Error::other)?;
        log_quarantined(&quarantined);
        let Some(reader) = reader else { return Ok(None) };
        self.load(&reader)?;
        Ok(Some(reader.head().clone()))
    }

    /// As [`load_newest`](Self::load_newest), but reads nothing if `preloaded` is that snapshot.
    pub(crate) fn load_newest_with(
        &self,
        preloaded: Option<Preloaded>,
    ) -> io::Result<Option<SnapshotHead>> {
        match preloaded.and_then(|preloaded| preloaded.if_newest_in(&self.catalogue)) {
            Some((head, machine)) => self.replace_state(&head, machine).map(|()| Some(head)),
            None => self.load_newest(),
        }
    }

    /// Replaces the state by a snapshot of the catalogue, and lets the log continue from it.
    pub(crate) async fn install(&self, snapshot: &SnapshotFile) -> io::Result<()> {
        #[cfg(feature = "otlp")]
        let _span = quorate_runtime::telemetry::traces::operation("install snapshot");
        let reader = offload(|| self.catalogue.reader(snapshot.id)).map_err(io::Error::other)?;
        continue_from(&self.log, reader.head()).await?;
        let present = self.state.size().now;
        let both = present.saturating_add(present.max(snapshot.file_bytes));
        let loaded = if present < FREED_STATE_BYTES_MIN
            || self.journal.outline().budget().has_room_for_states(both)
        {
            let log_state = self.clone();
            let loaded = self.supervisor.blocking("snapshot install", move || {
                // It is freed without the lock, which the replication thread needs.
                let _former = log_state.state.view();
                log_state.load(&reader)
            });
            loaded.await.map_err(io::Error::other)?
        } else {
            self.load_in_place(&reader);
            Ok(())
        };
        loaded.inspect_err(|error| {
            // The first request counts, and consensus would report a failure of the storage.
            if Outdated::is_in(error) {
                let reason = format!("the snapshot from the cluster cannot be installed: {error}");
                self.supervisor.request_exit(Exit { code: ExitCode::WRONG_CLUSTER, reason });
            }
        })?;
        self.pending.requeue_after_snapshot();
        metrics::snapshot_installed();
        tracing::info!(
            event = event::SNAPSHOT_INSTALLED,
            entry = snapshot.id.index,
            bytes = snapshot.file_bytes,
            "a snapshot was installed"
        );
        Ok(())
    }

    /// Whether a snapshot is being written, or waits for space.
    pub(crate) fn is_writing_snapshot(&self) -> bool {
        self.state.snapshot_turn.try_lock().is_err()
    }

    /// Whether a start would take too long without another snapshot. The newest one has this length.
    pub(super) fn start_needs_snapshot(&self, snapshot_bytes: u64) -> bool {
        let state = self.state.lock();
        state.backlog.is_due(load_time(&state.machine), snapshot_bytes, Clock::system().now())
    }

    /// Before a stop: writes a snapshot if the state has shrunk a lot since the newest one, and what is left is small.
    pub(crate) async fn write_snapshot_if_shrunk(&self) {
        let size = self.state.size();
        let is_sound = self.log.state() == LogState::Writable && self.supervisor.exit().is_none();
        if is_sound && size.has_shrunk() && size.now <= STOP_STATE_BYTES_MAX {
            // Without it the next start applies the log, and takes the snapshot then.
            let _written = tokio::time::timeout(STOP_PATIENCE, self.write_snapshot()).await;
        }
    }

    /// Writes a snapshot of the newest applied state, unless there is one of it already. One is written at a time.
    pub(crate) async fn write_snapshot(&self) -> io::Result<Kept> {
        let _turn = self.state.snapshot_turn.lock().await;
        let (machine, last, meta, resyncs) = {
            let mut state = self.state.lock();
            let bytes = state.machine.state_bytes();
            state.peak.snapshot_begins(bytes);
            state.backlog.snapshot_begins();
            self.journal.outline().seal();
            (state.machine.clone(), state.last, state.meta.clone(), state.resyncs)
        };
        let Some(EntryId { term, index }) = last else {
            return Err(io::Error::other("nothing has been applied yet"));
        };
        // A newer one may have been received and not be installed: it is not this node's state yet.
        if let Some(kept) = self.catalogue.list().into_iter().find(|kept| kept.id.index == index) {
            return Ok(kept);
        }
        // Entries that other members have flushed may be applied before this node has, and a snapshot waits for that.
        // Not on a full disk, where the flush waits for the snapshot: it is then ahead of the log like one that was
        // received, and after a crash the log restarts behind it.
        if index >= self.log.next_index() {
            return Err(io::Error::other(format!("entry {index} is not in this node's log")));
        }
        while self.log.durable().is_none_or(|durable| durable < index) {
            match self.log.state() {
                LogState::Poisoned(poison) => return Err(io::Error::other(poison)),
                LogState::DiskFull(fault) if fault.lack().is_none() => break,
                LogState::Writable | LogState::DiskFull(_) => {
                    tokio::time::sleep(DURABLE_POLL).await
                }
            }
        }
        let chain = match offload(|| self.log.chain_at(index)) {
            Ok(chain) => chain,
            Err(error) => {
                // The log has started over from a newer one meanwhile.
                let newer = self.catalogue.newest().filter(|kept| kept.id.index > index);
                return newer.ok_or_else(|| io::Error::other(error));
            }
        };
        let head = SnapshotHead {
            lineage: self.owner.lineage,
            cluster_id: self.owner.cluster_id,
            index,
            term,
            chain,
            state_hash: machine.hash(),
            meta,
        };
        let written = tokio::select! {
            biased;
            written = Box::pin(self.write(head, machine.clone())) => written?,
            never = self.count_replaced(machine.state_bytes()) => match never {},
        };
        // This clone alone holds what has been replaced or removed meanwhile.
        offload(|| drop(machine));
        if self.state.lock().resyncs != resyncs {
            // The state that it was made from has been found wrong meanwhile.
            offload(|| self.catalogue.discard(written.id)).map_err(io::Error::other)?;
            let newest = self.catalogue.newest();
            return newest.ok_or_else(|| io::Error::other("the state was found wrong"));
        }
        self.state.lock().peak.snapshot_is_written();
        tracing::info!(
            event = event::SNAPSHOT_WRITTEN,
            entry = written.id.index,
            bytes = written.file_bytes,
            records = written.records,
            "a snapshot was written"
        );
        Ok(written)
    }

    /// Counts what a former state of this size keeps in memory, so that readers and large messages get less meanwhile.
    async fn count_replaced(&self, state_bytes: u64) -> Infallible {
        let mut charge = self.journal.outline().budget().charge(ReaderMemory::Snapshots, 0);
        let before = self.journal.written();
        loop {
            tokio::time::sleep(SPACE_INTERVAL).await;
            let written = self.journal.written().saturating_sub(before);
            charge.set(
                (written + state_bytes).saturating_sub(self.state.size().now).min(state_bytes),
            );
        }
    }

    /// Writes a snapshot; waits while the disk is full, since nothing depends on this one. Removes
    /// all older ones but the newest intact one then.
    async fn write(&self, head: SnapshotHead, machine: Machine) -> io::Result<Kept> {
        let (mut pause, mut is_logged) = (FULL_PAUSE, false);
        if self.catalogue.list().len() > 1 && self.free_bytes() < self.newest_bytes() {
            self.keep_one_snapshot().await?;
        }
        loop {
            let catalogue = Arc::clone(&self.catalogue);
            let (head, state) = (head.clone(), machine.clone());
            let started = Clock::system().now();
            #[cfg(feature = "otlp")]
            let _span = quorate_runtime::telemetry::traces::operation("write snapshot");
            let log_waits = waits_for_space(&self.log);
            let outline = self.journal.outline().clone();
            let write = move || {
                // No start records the entries again that the snapshot covers.
                outline.flush();
                let mut writer = catalogue.begin(head)?;
                if log_waits {
                    writer.use_all_space();
                }
                writer.extend(state.to_records())?;
                catalogue.finish(writer)
            };
            let written = self.supervisor.blocking("snapshot", write).await;
            match written.map_err(io::Error::other)? {
                Err(error) if error.is_full() => {
                    if !std::mem::replace(&mut is_logged, true) {
                        tracing::warn!(event = event::DISK_FULL, %error, "no space for a snapshot");
                        if self.keep_one_snapshot().await? {
                            continue;
                        }
                    }
                    self.await_space(pause, log_waits).await;
                    pause = (2 * pause).min(FULL_PAUSE_MAX);
                }
                Ok(kept) => {
                    let (took, now) = (Clock::system().since(started), Clock::system().now());
                    metrics::snapshot_written(kept.file_bytes, took);
                    let pause = pause_after(&machine, took);
                    self.state.lock().backlog.snapshot_is_written(pause, now);
                    return Ok(kept);
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }

    fn free_bytes(&self) -> u64 {
        offload(|| self.catalogue.free_bytes()).unwrap_or(u64::MAX)
    }

    fn newest_bytes(&self) -> u64 {
        self.catalogue.newest().map_or(0, |newest| newest.file_bytes)
    }

    /// Waits until the disk has more space than now, but no longer than `pause`. A log that begins to wait frees the space
    /// that it has reserved.
    async fn await_space(&self, pause: Duration, log_waited: bool) {
        let clock = Clock::system();
        let began = clock.now();
        let (free, newest) = (self.free_bytes(), self.newest_bytes());
        let more = free.saturating_add(offload(|| self.catalogue.free_min()));
        let enough = if free < newest { more.min(newest) } else { more };
        while clock.since(began) < pause
            && self.free_bytes() <= enough
            && (log_waited || !waits_for_space(&self.log))
        {
            tokio::time::sleep(SPACE_INTERVAL).await;
        }
    }

    /// Removes all snapshots but the newest intact one; false if there was no other.
    async fn keep_one_snapshot(&self) -> io::Result<bool> {
        self.log.forget_spare_room();
        let catalogue = Arc::clone(&self.catalogue);
        let pruning = move || {
            // It may have been damaged since it was verified.
            let damaged =
                catalogue.newest().map(|newest| catalogue.check(newest.id)).transpose()?;
            let (removed, mut quarantined) = catalogue.prune(1)?;
            quarantined.extend(damaged.flatten());
            Ok::<_, CatalogueError>((removed, quarantined))
        };
        let pruned = self.supervisor.blocking("snapshot prune", pruning).await;
        let (removed, quarantined) = pruned.map_err(io::Error::other)?.map_err(io::Error::other)?;
        log_quarantined(&quarantined);
        Ok(!removed.is_empty())
    }

    fn load(&self, reader: &SnapshotReader) -> io::Result<()> {
        self.replace_state(reader.head(), restore(reader)?)
    }

    /// Frees the state before it loads a snapshot whose checksums have been verified. The lock is held meanwhile, so the node
    /// pauses and nobody sees an empty state. This runs on the applying thread, to which the allocator returns the freed memory.
    fn load_in_place(&self, reader: &SnapshotReader) {
        let SnapshotHead { index, term, ref meta, .. } = *reader.head();
        let mut state = self.state.lock();
        state.set_machine(Machine::default());
        let readable =
            |machine| self.check_level(&machine).map(|()| machine).map_err(io::Error::other);
        let machine = restore(reader).and_then(readable).unwrap_or_else(|error| {
            // An orderly stop would serve the empty state. The next start checks the snapshot again, as after a crash.
            let _unseen = writeln!(
                io::stderr(),
                "the snapshot from the cluster cannot be installed: {error}"
            );
            let code =
                if Outdated::is_in(&error) { ExitCode::WRONG_CLUSTER } else { ExitCode::POISONED };
            std::process::exit(code.0.into())
        });
        state.replace(machine, EntryId { term, index }, meta.clone());
        state.backlog = ReplayBacklog::default();
        drop(state);
        self.journal.reset(index);
    }

    fn replace_state(&self, head: &SnapshotHead, machine: Machine) -> io::Result<()> {
        let SnapshotHead { index, term, ref meta, .. } = *head;
        self.check_level(&machine).map_err(io::Error::other)?;
        {
            let mut state = self.state.lock();
            state.replace(machine, EntryId { term, index }, meta.clone());
            state.backlog = ReplayBacklog::default();
        }
        self.journal.reset(index);
        Ok(())
    }
}

/// Whether a log cannot be written before space is freed.
pub(super) fn waits_for_space(log: &Log) -> bool {
    matches!(log.state(), LogState::DiskFull(fault) if fault.lack().is_none())
}

/// Logs snapshots that were found damaged.
pub(crate) fn log_quarantined(quarantined: &[QuarantinedSnapshot]) {
    for damaged in quarantined {
        tracing::warn!(
            event = event::SNAPSHOT_QUARANTINED,
            file = damaged.name,
            error = %damaged.error,
            "a damaged snapshot was quarantined"
        );
    }
}
