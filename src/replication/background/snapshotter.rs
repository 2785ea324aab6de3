//! Has snapshots taken and the log purged, by the plan of [`Upkeep`]; reports the size of the
//! quarantine.
//!
//! Both are requested from the Raft library, which keeps entries that it is sending. While the log waits for space they are
//! done without it, and it is informed afterwards: it may be waiting for the flush of a vote or for room in the log's queue, and
//! takes no request until then.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use quorate_storage::snapshot::Sent;
use quorate_storage::{Disk, inspect};
use tokio::sync::watch;
use tokio::time::Instant;

use super::oldest_entry::OldestEntry;
use crate::cluster::Peers;
use crate::consensus::raft_types::{LogId, Types};
use crate::consensus::state_store::Raft;
use crate::handle::Replication;
use crate::log_state::replay::journal_reader::History;
use crate::log_state::retention::log_bytes_after;
use crate::log_state::shrinkage::{JournalRelease, Shrinkage};
use crate::log_state::snapshot_and_purge_plan::{Plan, PurgeLog, Upkeep};
use crate::log_state::{AppliedLog, RequestedSnapshot};
use crate::status::NodeState;
use quorate_domain::id::{NodeId, Position};
use quorate_runtime::supervisor::{StopSignal, Supervisor, offload};
use quorate_runtime::telemetry::repeated::Repeated;
use quorate_runtime::telemetry::{event, metrics};

/// Interval at which the size of the quarantine is checked.
const QUARANTINE_EVERY: Duration = Duration::from_secs(60);
/// Size from which the quarantine is reported, and again whenever it has doubled.
const QUARANTINE_BYTES_REPORTED: u64 = 256 << 20;

/// A snapshot that was not written after so long is requested again.
const REQUEST_AGAIN: Duration = Duration::from_secs(60);

/// A member that was sent a snapshot has the log after it once it lacks no more entries than this, and none that
/// may be purged.
const BEHIND_ENTRIES_MAX: u64 = 100;
/// Length of the log that is kept for such a member, as a multiple of the snapshot: as much as is written
/// while the snapshot is sent, if both take the same time, and again while it is checked and loaded.
const KEPT_PER_SNAPSHOT: u64 = 2;
/// At least this much is kept.
const KEPT_BYTES_MIN: u64 = 64 << 20;

/// The entry of the snapshot that was requested last, and when.
#[derive(Debug, Default)]
struct Requested(Option<(Option<u64>, Instant)>);

/// What was done without the library: the entry of the newest snapshot then, and the last purged one.
#[derive(Debug, Default)]
struct Unreported {
    snapshot: Option<u64>,
    purged: Option<u64>,
}

/// The task that takes snapshots and purges.
#[derive(Debug)]
pub(crate) struct Snapshotter {
    pub(crate) raft: Raft,
    pub(crate) log_state: AppliedLog,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) upkeep: Upkeep,
    pub(crate) history: History,
    pub(crate) oldest_entry: OldestEntry,
    pub(crate) peers: Peers,
    pub(crate) supervisor: Supervisor,
    pub(crate) state: watch::Receiver<NodeState>,
}

impl Replication {
    /// The entry of this node's newest snapshot.
    #[must_use]
    pub fn newest_snapshot(&self) -> Option<u64> {
        self.core.log_state.catalogue.newest().map(|kept| kept.id.index)
    }

    /// Returns once this node has applied `entry` and has a snapshot of it, without a time limit; `None` if it stops before.
    /// Cancel-safe.
    pub async fn request_snapshot(&self, entry: u64) -> Option<RequestedSnapshot> {
        let core = &self.core;
        let (mut applied, mut stop) =
            (core.log_state.journal.applied(), core.groups.consensus.stop_signal());
        let written = async {
            applied.wait_for(|now| *now >= entry).await.ok()?;
            Some(core.log_state.request_snapshot(&core.health).await)
        };
        tokio::select! {
            biased;
            () = stop.stopped() => None,
            written = written => written,
        }
    }
}

impl Requested {
    /// Whether the snapshot may still come. It never does if the library was writing an older one for another member: it
    /// ignores requests meanwhile.
    fn is_awaited(&self, newest: Option<u64>, now: Instant) -> bool {
        self.0.is_some_and(|(entry, at)| newest < entry && now < at + REQUEST_AGAIN)
    }
}

impl Snapshotter {
    /// Runs until `stop`.
    pub(crate) async fn run(self, mut stop: StopSignal) {
        let mut requested = Requested::default();
        let mut unreported = Unreported::default();
        let mut newest_before = None;
        let (mut shrinkage, mut release) = (Shrinkage::default(), JournalRelease::default());
        let mut quarantined = tokio::time::interval(QUARANTINE_EVERY);
        let mut reported_at = QUARANTINE_BYTES_REPORTED;
        let (mut logged, mut kept_for) = (Repeated::default(), Repeated::default());
        let mut purged = PurgeLog::new("the log", &self.upkeep.log);
        let (mut pause, mut queued) = (Duration::ZERO, 0);
        loop {
            tokio::select! {
                () = stop.stopped() => return,
                _ = quarantined.tick() => {
                    self.report_quarantine(&mut reported_at).await;
                    continue;
                }
                () = tokio::time::sleep(pause) => {}
                () = self.upkeep.health.space_is_wanted() => {}
            }
            // This frees states, asks the file system for its free space, and reads old entries.
            let plan = offload(|| {
                self.history.free_idle();
                self.oldest_entry.update(&self.upkeep.log);
                release.poll(&self.log_state, self.upkeep.clock.now());
                let held =
                    [self.kept_for_members(&mut kept_for), self.kept_for_sessions(&mut queued)];
                let held = held.into_iter().flatten().min();
                self.upkeep.plan(&self.log_state, &mut shrinkage, held)
            });
            pause = plan.after;
            purged.update(&self.upkeep.log, plan.newest);
            // The resync needs this log, and a wrong state covers nothing.
            if *self.state.borrow() == NodeState::Quarantined {
                continue;
            }
            // The newest was found damaged and quarantined, or the library has finished an older one and ignored the request.
            if plan.newest != std::mem::replace(&mut newest_before, plan.newest) {
                requested = Requested::default();
            }
            if plan.waits_for_space {
                self.free_space(&plan, &mut unreported, &mut logged).await;
                continue;
            }
            if self.report(&unreported).await.is_err() {
                return;
            }
            let now = self.upkeep.clock.now();
            if plan.snapshot_is_due && !requested.is_awaited(plan.newest, now) {
                requested = Requested(Some((plan.applied, now)));
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            if let Some((newest, upto)) = plan.newest.zip(plan.purge_upto) {
                if !self.upkeep.is_whole(newest, &mut logged).await {
                    continue;
                }
                if self.raft.trigger().purge_log(upto).await.is_err() {
                    return;
                }
                self.purge_again(upto).await;
            }
            self.upkeep.prune(plan.snapshots_min, &mut logged).await;
        }
    }

    /// Follows the plan without the library.
    async fn free_space(&self, plan: &Plan, unreported: &mut Unreported, logged: &mut Repeated) {
        if plan.snapshot_is_due && !self.log_state.is_writing_snapshot() {
            unreported.snapshot = plan.applied;
            let log_state = self.log_state.clone();
            let mut stop = self.supervisor.stop_signal();
            // A separate task: it may wait for the space that the purge frees.
            self.supervisor.spawn("snapshot for space", async move {
                tokio::select! {
                    () = stop.stopped() => {}
                    // The next plan wants it again, and the library's own attempt reports the error.
                    _written = log_state.write_snapshot() => {}
                }
            });
        }
        // The newest snapshot may be one that was received and is not installed yet.
        if let Some((newest, upto)) = plan.newest.zip(plan.purge_upto.min(plan.applied))
            && self.upkeep.is_whole(newest, logged).await
        {
            let log = self.upkeep.log.clone();
            if let Ok(Ok(())) = self.supervisor.blocking("purge", move || log.purge(upto)).await {
                unreported.purged = unreported.purged.max(Some(upto));
            }
        }
        self.upkeep.prune(plan.snapshots_min, logged).await;
    }

    /// Has the library repeat what it does not know of yet. It purges no further than its own newest snapshot.
    async fn report(&self, unreported: &Unreported) -> Result<(), Fatal<Types>> {
        let (snapshot, purged) = {
            let metrics = self.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.snapshot.as_ref().map(LogId::index), metrics.purged.as_ref().map(LogId::index))
        };
        if snapshot < unreported.snapshot.max(unreported.purged) {
            self.raft.trigger().snapshot().await?;
        }
        match unreported.purged.filter(|upto| purged < Some(*upto)) {
            Some(upto) => self.raft.trigger().purge_log(upto).await,
            None => Ok(()),
        }
    }

    /// Purges what the library has purged already in its view: it asks once, and a disk without space may have refused.
    async fn purge_again(&self, upto: u64) {
        let log = self.upkeep.log.clone();
        let purged = self.raft.data_metrics().borrow_watched().purged.as_ref().map(|id| id.index());
        if purged >= Some(upto) && log.first_index() <= upto {
            // A refusal was logged before, and the next plan has this purge again.
            let _refused = self.supervisor.blocking("purge", move || log.purge(upto)).await;
        }
    }

    /// The entry after which the log is kept: members that have been sent a snapshot need what follows it, or they
    /// would be sent one after the other. A log that is too long for that is not kept.
    fn kept_for_members(&self, logged: &mut Repeated) -> Option<u64> {
        let Upkeep { log, catalogue, .. } = &self.upkeep;
        let sent = catalogue.sent();
        if sent.is_empty() {
            return None;
        }
        let confirmed =
            self.raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
        let (segments, next) = (log.segments(), log.next_index());
        let (newest, bytes) =
            catalogue.newest().map_or((0, 0), |newest| (newest.id.index, newest.file_bytes));
        let bytes_max = bytes.saturating_mul(KEPT_PER_SNAPSHOT).max(KEPT_BYTES_MIN);
        let mut kept_after = None;
        for sent in sent {
            let Sent { member, snapshot, .. } = sent;
            let last = confirmed.get(&member);
            let last = last.map(|last| last.as_ref().map_or(0, |last| last.index()));
            let needed = needed_after(&sent, last, newest, next);
            let is_short = |has: &u64| log_bytes_after(&segments, Some(*has)) <= bytes_max;
            let Some(after) = needed.filter(is_short) else {
                catalogue.forget_sent(member);
                continue;
            };
            if logged.is_new(format_args!("{member} {}", snapshot.index)) {
                let name = self.peers.roster().name(NodeId(member)).map(ToString::to_string);
                let entry = snapshot.index;
                tracing::info!(
                    event = event::LOG_KEPT,
                    name,
                    entry,
                    bytes_max,
                    "the log after a snapshot is kept for the member that receives it"
                );
            }
            kept_after = Some(kept_after.map_or(after, |least: u64| least.min(after)));
        }
        kept_after
    }

    /// The entry after which the log is kept until the messages that sessions wait for have been copied into the queue. No
    /// session needs the entries up to `queued`, which is raised here.
    fn kept_for_sessions(&self, queued: &mut u64) -> Option<u64> {
        let Upkeep { log, catalogue, .. } = &self.upkeep;
        let snapshots: Vec<u64> = catalogue.list().iter().map(|kept| kept.id.index).collect();
        let newest = *snapshots.first()?;
        if *queued < newest {
            let view = self.log_state.state.view();
            *queued = match view.sessions().unqueued_after() {
                None => newest,
                Some(after) if after == Position::end_of_entry(after.index.entry()) => {
                    after.index.entry()
                }
                Some(after) => after.index.entry().saturating_sub(1),
            };
        }
        // Events can be read only where the log continues from a snapshot.
        let base = snapshots.into_iter().find(|entry| *entry <= *queued);
        Some(base.unwrap_or_else(|| log.first_index().saturating_sub(1)))
    }

    /// Reports the size of the quarantine; nothing in it is removed.
    async fn report_quarantine(&self, reported_at: &mut u64) {
        let (disk, dir) = (Arc::clone(&self.disk), self.dir.clone());
        let measuring = move || inspect::quarantined_bytes(&*disk, &dir);
        let Ok(Ok(bytes)) = self.supervisor.blocking("quarantine", measuring).await else { return };
        metrics::quarantine_bytes(bytes);
        if bytes >= *reported_at {
            *reported_at = bytes.saturating_mul(2);
            tracing::warn!(
                event = event::QUARANTINE_LARGE,
                bytes,
                "the quarantine directory is large"
            );
        }
    }
}

/// The entry after which a member that was sent a snapshot still needs the log; none if it needs nothing that may be
/// purged. It has confirmed the log up to `last`; none: this node does not lead any more, or the member is gone. `newest` is
/// the entry of the newest snapshot, and `next` the end of the log.
fn needed_after(sent: &Sent, last: Option<u64>, newest: u64, next: u64) -> Option<u64> {
    let has = last?.max(sent.snapshot.index);
    let is_behind = has < newest || next.saturating_sub(has) > BEHIND_ENTRIES_MAX;
    (!sent.is_complete || is_behind).then_some(has)
}

#[cfg(test)]
mod tests {
    use quorate_storage::snapshot::SnapshotId;

    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn a_member_that_receives_a_snapshot_needs_the_log_after_it_until_it_has_caught_up() {
        let sent = |is_complete| {
            let snapshot = SnapshotId { index: 50, term: 1, content_hash: 0 };
            Sent { member: 2, snapshot, is_complete }
        };
        // During the transfer, however little there is yet.
        assert_eq!(needed_after(&sent(false), Some(0), 50, 51), Some(50));
        // Then as long as something that it lacks may be purged, or it is far behind.
        assert_eq!(needed_after(&sent(true), Some(0), 60, 70), Some(50));
        assert_eq!(needed_after(&sent(true), Some(55), 60, 70), Some(55));
        assert_eq!(needed_after(&sent(true), Some(65), 60, 500), Some(65));
        assert_eq!(needed_after(&sent(true), Some(65), 60, 70), None);
        // Another node leads, or the member is gone.
        assert_eq!(needed_after(&sent(false), None, 50, 51), None);
    }

    #[test]
    fn a_snapshot_that_does_not_come_is_requested_again() {
        let now = Clock::system().now();
        assert!(!Requested::default().is_awaited(None, now));
        let requested = Requested(Some((Some(9), now)));
        assert!(requested.is_awaited(None, now) && requested.is_awaited(Some(8), now));
        assert!(!requested.is_awaited(Some(9), now));
        assert!(!requested.is_awaited(Some(8), now + REQUEST_AGAIN));
    }
}
