//! Continues one history in the store from this node's log and state. It holds one object and one snapshot part at a time.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::snapshot::{self, SnapshotHead};
use tokio::time::Instant;

use super::reporter::Reporter;
use super::retention;
use super::service::Context;
use crate::archive::compression::{compress_entries, compress_snapshot};
use crate::archive::entries::Encoder;
use crate::archive::error::UploadError;
use crate::archive::listing::History;
use crate::archive::name::{HistoryId, ObjectKind, ObjectName};
use crate::archive::store::Store;
use quorate_domain::machine::Machine;
use quorate_runtime::clock::milliseconds;
use quorate_runtime::telemetry::{event, metrics};

/// How much of the log is read at once.
const READ_BYTES: usize = 1 << 20;
/// S3 requires at least 5 MiB for each part but the last.
const PART_BYTES_MIN: u64 = 8 << 20;
/// S3 allows 10,000 parts. The rest is a margin for a file that is larger than the state in memory.
const PARTS_PLANNED_MAX: u64 = 2_500;
/// The longest time between two listings of the store, which find expired and lost objects.
const REVIEW_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// The longest pause after a failed periodic snapshot.
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(300);

pub(in crate::archive) struct Uploader<'a> {
    context: &'a Context,
    store: &'a Store,
    /// The object that the next one continues.
    end: ObjectName,
    /// The newest complete snapshot of this period. Without one, the uploaded entries cannot be restored yet.
    snapshot: Option<ObjectName>,
    /// `None` on a follower.
    reporter: Option<Reporter<'a>>,
    entries_due: Instant,
    review_due: Instant,
    snapshot_allowed: Instant,
    /// The entry of the last periodic or requested snapshot, which may have failed.
    attempted_snapshot: u64,
}

impl<'a> Uploader<'a> {
    /// Lists the store and brings it up to date. If the log does not continue the store, a snapshot begins a new period.
    pub(in crate::archive) fn resume(
        context: &'a Context,
        store: &'a Store,
    ) -> Result<Self, UploadError> {
        let id = history_of(&sound_state(context)?)?;
        let history = store.history(id)?;
        let mut reporter = Reporter::resume(context, store, &history)?;
        let resumed = Self::catch_up(context, store, &history);
        // A full store takes nothing until its expired objects are gone.
        if matches!(resumed, Err(UploadError::Store(_))) && context.may_reclaim() {
            let (now_ms, retain) = (context.clock.wall_ms(), context.backup.retain);
            tolerate(retention::apply(store, &history, now_ms, retain, |oldest| {
                sound_state(context)?;
                announce_expiry(Some(&mut reporter), oldest)
            }))?;
        }
        let uploader = Self { reporter: Some(reporter), ..resumed? };
        uploader.note_stored(context.clock.now());
        Ok(uploader)
    }

    /// Uploads the entries that a stopping follower has applied and the store lacks. If the whole cluster stops, the leader may
    /// have finished before this node acknowledged its last write.
    pub(in crate::archive) fn complete(
        context: &'a Context,
        store: &'a Store,
    ) -> Result<(), UploadError> {
        let history = store.history(history_of(&sound_state(context)?)?)?;
        let Some((snapshot, end)) = end_of(&history) else { return Ok(()) };
        Self::after(context, store, end, Some(snapshot)).upload_entries()
    }

    /// The last upload of a leader.
    pub(in crate::archive) fn finish(mut self) -> Result<(), UploadError> {
        self.upload_and_report()?;
        let other = self.reporter.as_ref().and_then(Reporter::other_store);
        other.map_or(Ok(()), |record| Err(UploadError::OtherStore { entry: record.entry }))
    }

    /// An uploader that continues the object `end`.
    pub(in crate::archive) fn after(
        context: &'a Context,
        store: &'a Store,
        end: ObjectName,
        snapshot: Option<ObjectName>,
    ) -> Self {
        let now = context.clock.now();
        Self {
            context,
            store,
            end,
            snapshot,
            reporter: None,
            entries_due: now,
            review_due: now,
            snapshot_allowed: now,
            attempted_snapshot: 0,
        }
    }

    fn catch_up(
        context: &'a Context,
        store: &'a Store,
        history: &History,
    ) -> Result<Self, UploadError> {
        let log = context.replication.log();
        let at = |end, snapshot| Self::after(context, store, end, snapshot);
        let mut uploader = match end_of(history) {
            Some((snapshot, end)) if end.last + 1 >= log.first_index() => {
                if end.last >= log.next_index() || log.chain_at(end.last)? != end.chain {
                    return Err(UploadError::OtherHistory { name: end });
                }
                at(end, Some(snapshot))
            }
            stored => {
                let machine = sound_state(context)?;
                let (name, head) = describe(context, &machine)?;
                if name.history != history.id {
                    return Err(UploadError::Interrupted);
                }
                let name = ObjectName { begins_period: true, ..name };
                let mut uploader = at(name, None);
                uploader.upload_snapshot(name, &head, &machine)?;
                if let Some((_, end)) = stored {
                    metrics::backup_gap();
                    tracing::warn!(
                        event = event::BACKUP_GAP,
                        after = end.last,
                        before = name.last,
                        "the continuous backup has a gap"
                    );
                }
                uploader
            }
        };
        uploader.upload_entries()?;
        Ok(uploader)
    }

    /// Does whatever is due. A failed snapshot or deletion does not stop the upload of entries.
    pub(in crate::archive) fn step(&mut self) -> Result<(), UploadError> {
        let Context { clock, backup, .. } = self.context;
        self.upload_entries_if_due()?;
        if self.is_snapshot_due() {
            let machine = sound_state(self.context)?;
            let (name, head) = describe(self.context, &machine)?;
            // The entries first, so that the snapshot never appears behind a gap.
            self.upload_entries()?;
            self.attempted_snapshot = name.last;
            tolerate(self.upload_snapshot(name, &head, &machine))?;
            self.upload_and_report()?;
            self.snapshot_allowed = clock.now() + backup.snapshot_interval.min(SNAPSHOT_PAUSE_MAX);
        }
        if clock.now() >= self.review_due {
            let history = self.store.history(self.end.history)?;
            if end_of(&history).is_none_or(|(_, end)| end.last < self.end.last) {
                return Err(UploadError::Lost { entry: self.end.last });
            }
            let store = self.store;
            tolerate(retention::apply(
                store,
                &history,
                clock.wall_ms(),
                backup.retain,
                |oldest| {
                    announce_expiry(self.reporter.as_mut(), oldest)?;
                    self.keep_up()
                },
            ))?;
            let interval = backup.retain.min(backup.snapshot_interval).min(REVIEW_INTERVAL_MAX);
            self.review_due = clock.now() + interval;
        }
        Ok(())
    }

    /// Uploads all entries that this node has applied.
    pub(in crate::archive) fn upload_entries(&mut self) -> Result<(), UploadError> {
        let began = self.context.clock.now();
        self.entries_due = began + self.context.backup.interval;
        let (newest, hash) = self.state().map(|machine| (machine.applied(), machine.hash()))?;
        while let Some((name, bytes)) = self.encode_entries(newest, hash)? {
            self.put(&name, compress_entries(bytes))?;
            self.end = name;
        }
        self.note_stored(began);
        Ok(())
    }

    /// Uploads to another store than the cluster's do not reduce the lag.
    fn note_stored(&self, at: Instant) {
        let is_own = self
            .reporter
            .as_ref()
            .map_or_else(|| self.context.record().is_none(), |it| it.other_store().is_none());
        if self.snapshot.is_some() && is_own {
            self.context.record_stored(self.end.last, at);
        }
    }

    pub(in crate::archive) fn upload_and_report(&mut self) -> Result<(), UploadError> {
        let complete_ms = self.reporter.as_ref().and_then(Reporter::confirm);
        self.upload_entries()?;
        match (&mut self.reporter, self.snapshot) {
            (Some(reporter), Some(snapshot)) => {
                reporter.report(self.end.last, snapshot.last, complete_ms)
            }
            _ => Ok(()),
        }
    }

    pub(in crate::archive) fn newest(&self) -> u64 {
        self.end.last
    }

    fn upload_entries_if_due(&mut self) -> Result<(), UploadError> {
        // A small log may be purged within one interval, so an upload is also due when half of a purged log is waiting.
        let first = self.context.replication.log().first_index();
        let waiting = self.context.applied().saturating_sub(self.end.last);
        let is_urgent = first > 0 && waiting > self.end.last.saturating_sub(first);
        if is_urgent || self.context.clock.now() >= self.entries_due {
            match self.reporter.as_ref().is_some_and(Reporter::is_due) {
                true => self.upload_and_report()?,
                false => self.upload_entries()?,
            }
        }
        Ok(())
    }

    /// The next object, which ends at or before the entry `newest` with the state hash `hash`.
    fn encode_entries(
        &self,
        newest: u64,
        hash: u64,
    ) -> Result<Option<(ObjectName, Bytes)>, UploadError> {
        let replication = &self.context.replication;
        let mut encoder = Encoder::new(self.end.history, self.end.chain, self.end.latest_ms);
        let mut next = self.end.last + 1;
        while next <= newest && !encoder.is_full() {
            for record in replication.log().read(next..newest + 1, READ_BYTES)? {
                encoder.push(
                    &record,
                    if next == newest { Some(hash) } else { replication.hash_at(next) },
                );
                next += 1;
                if encoder.is_full() {
                    break;
                }
            }
        }
        let Some((name, bytes)) = encoder.finish() else { return Ok(None) };
        if replication.log().chain_at(name.last)? != name.chain {
            return Err(UploadError::OtherHistory { name: self.end });
        }
        let begins_period = self.snapshot.is_none() && self.end.kind == ObjectKind::Snapshot;
        Ok(Some((ObjectName { begins_period, ..name }, bytes)))
    }

    fn is_snapshot_due(&self) -> bool {
        let Context { clock, backup, .. } = self.context;
        let is_old = |snapshot: ObjectName| {
            let age_ms = clock.wall_ms().abs_diff(snapshot.latest_ms);
            snapshot.last < self.end.last && age_ms >= milliseconds(backup.snapshot_interval)
        };
        let wanted = self.context.record().map_or(0, |it| it.wanted_snapshot);
        (clock.now() >= self.snapshot_allowed || wanted > self.attempted_snapshot)
            && self.snapshot.is_some_and(|it| is_old(it) || it.last < wanted)
    }

    fn upload_snapshot(
        &mut self,
        name: ObjectName,
        head: &SnapshotHead,
        machine: &Machine,
    ) -> Result<(), UploadError> {
        let part_bytes = PART_BYTES_MIN.max(machine.state_bytes() / PARTS_PLANNED_MAX) as usize;
        let mut head = head.clone();
        let messages = self
            .store
            .block_on(self.context.replication.messages_for_snapshot(machine, &mut head))?;
        let records =
            messages.into_iter().map(|it| it.to_bytes().into()).chain(machine.to_records());
        let plain = snapshot::encode(&head, records).map(|it| it.map_err(io::Error::other));
        let mut pieces = compress_snapshot(plain);
        let (mut piece, mut bytes) = (Bytes::new(), 0);
        // Some stores require parts of equal size.
        let mut next_part = || -> Result<Bytes, UploadError> {
            let mut part = Vec::with_capacity(part_bytes);
            while part.len() < part_bytes {
                if piece.is_empty() {
                    let Some(next) = pieces.next() else { break };
                    piece = next.map_err(UploadError::Encode)?;
                }
                part.extend_from_slice(&piece.split_to(piece.len().min(part_bytes - part.len())));
            }
            bytes += part.len();
            Ok(part.into())
        };
        let mut part = next_part()?;
        if part.len() < part_bytes {
            self.put(&name, part)?;
        } else {
            let mut upload = self.store.begin(&name)?;
            while !part.is_empty() {
                let length = part.len() as u64;
                upload.put(part.into())?;
                self.context.count_upload(length);
                self.keep_up()?;
                part = next_part()?;
            }
            upload.complete()?;
        }
        self.snapshot = Some(name);
        tracing::info!(
            event = event::BACKUP_SNAPSHOT,
            entry = name.last,
            bytes,
            "a snapshot was uploaded"
        );
        Ok(())
    }

    /// Called between the parts of a long transfer, so that new entries neither wait for it nor are purged during it.
    fn keep_up(&mut self) -> Result<(), UploadError> {
        self.state()?;
        let can_wait = self.snapshot.is_some() && self.context.is_finishing();
        if can_wait || !self.context.replication.is_leader() {
            self.upload_entries()?;
            return Err(UploadError::Interrupted);
        }
        self.upload_entries_if_due()
    }

    fn put(&self, name: &ObjectName, bytes: Bytes) -> Result<(), UploadError> {
        self.state()?;
        let length = bytes.len() as u64;
        self.store.put(name, bytes)?;
        self.context.count_upload(length);
        Ok(())
    }

    /// The newest state, as long as it may be uploaded to this history.
    fn state(&self) -> Result<Machine, UploadError> {
        let machine = sound_state(self.context)?;
        (history_of(&machine)? == self.end.history)
            .then_some(machine)
            .ok_or(UploadError::Interrupted)
    }
}

fn announce_expiry(
    reporter: Option<&mut Reporter<'_>>,
    oldest: Option<u64>,
) -> Result<(), UploadError> {
    reporter.zip(oldest).map_or(Ok(()), |(reporter, oldest)| reporter.expire_before(oldest))
}

fn sound_state(context: &Context) -> Result<Machine, UploadError> {
    let replication = &context.replication;
    (!replication.is_quarantined()).then(|| replication.view()).ok_or(UploadError::Interrupted)
}

/// A cluster has no history until it has been bootstrapped.
fn history_of(machine: &Machine) -> Result<HistoryId, UploadError> {
    let identity = machine.configuration().identity().ok_or(UploadError::Interrupted)?;
    Ok(HistoryId { cluster: identity.cluster, lineage: identity.lineage })
}

/// The newest snapshot, and the last object that can be restored from it.
fn end_of(history: &History) -> Option<(ObjectName, ObjectName)> {
    let snapshot = history.snapshots.last()?;
    let end = history.entries_after(snapshot.name.last).last().unwrap_or(snapshot);
    Some((snapshot.name, end.name))
}

fn describe(
    context: &Context,
    machine: &Machine,
) -> Result<(ObjectName, SnapshotHead), UploadError> {
    let (history, index, log) =
        (history_of(machine)?, machine.applied(), context.replication.log());
    let head = SnapshotHead {
        cluster_id: history.cluster.0,
        lineage: history.lineage.0,
        index,
        chain: log.chain_at(index)?,
        term: log.term_at(index).ok_or(UploadError::Interrupted)?,
        state_hash: machine.hash(),
        meta: Bytes::new(),
    };
    Ok((ObjectName::snapshot(history, index, machine.wall_time_ms(), head.chain), head))
}

/// Reports the failure of work that will be repeated later.
pub(in crate::archive) fn tolerate(result: Result<(), UploadError>) -> Result<(), UploadError> {
    match result {
        Err(error) if !error.is_interruption() => {
            metrics::backup_failed();
            tracing::warn!(
                event = event::BACKUP_MAINTENANCE_FAILS,
                %error,
                "a backup snapshot or status cannot be uploaded, or expired objects cannot be deleted"
            );
            Ok(())
        }
        result => result,
    }
}
