//! Takes snapshots of the local log, purges what they cover, and refuses commands while there is no space.

use std::io;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Fuse, FusedFuture};
use quorate_storage::LogError;
use quorate_storage::snapshot::Kept;

use super::reserve::Reserve;
use crate::log_state::AppliedLog;
use crate::log_state::pending::AdmissionState;
use crate::log_state::replay::journal_reader::History;
use crate::log_state::shrinkage::{JournalRelease, Shrinkage};
use crate::log_state::snapshot_and_purge_plan::{PurgeLog, Upkeep};
use quorate_runtime::supervisor::{StopSignal, offload};
use quorate_runtime::telemetry::event;
use quorate_runtime::telemetry::repeated::Repeated;

/// Interval at which the log's health is checked.
const HEALTH_INTERVAL: Duration = Duration::from_millis(50);

/// The task.
pub(super) struct Keeper {
    pub(super) log_state: AppliedLog,
    pub(super) history: History,
    pub(super) upkeep: Upkeep,
    pub(super) reserve: Reserve,
}

impl Keeper {
    /// Runs until `stop`.
    pub(super) async fn run(mut self, mut stop: StopSignal) {
        let mut logged = Repeated::default();
        let mut purged = PurgeLog::new("the local log", &self.log_state.log);
        // It waits for space, and the log may be purged meanwhile.
        let mut writing: Fuse<BoxFuture<'static, io::Result<Kept>>> = Fuse::terminated();
        let mut pause = Duration::ZERO;
        let (mut shrinkage, mut release) = (Shrinkage::default(), JournalRelease::default());
        loop {
            tokio::select! {
                () = stop.stopped() => return,
                written = &mut writing, if !writing.is_terminated() => {
                    if let Err(error) = written {
                        self.log_error(&error, &mut logged);
                    }
                    continue;
                }
                () = tokio::time::sleep(pause.min(HEALTH_INTERVAL)) => {}
                () = self.upkeep.health.space_is_wanted() => pause = Duration::ZERO,
            }
            self.log_state.pending.set_admission_state(match self.upkeep.health.lacks() {
                Some(_) => AdmissionState::DiskFull,
                None => AdmissionState::Open,
            });
            pause = pause.saturating_sub(HEALTH_INTERVAL);
            if !pause.is_zero() {
                continue;
            }
            // This frees states, asks the file system for its free space, and reads old entries.
            let plan = offload(|| {
                self.history.free_idle();
                release.poll(&self.log_state, self.upkeep.clock.now());
                self.reserve.keep();
                self.upkeep.plan(&self.log_state, &mut shrinkage, None)
            });
            pause = plan.after;
            purged.update(&self.log_state.log, plan.newest);
            if let Some((newest, upto)) = plan.newest.zip(plan.purge_upto)
                && self.upkeep.is_whole(newest, &mut logged).await
                && let Err(error) = self.purge(upto).await
            {
                self.log_error(&error, &mut logged);
            }
            self.upkeep.prune(plan.snapshots_min, &mut logged).await;
            if plan.snapshot_is_due && writing.is_terminated() {
                let log_state = self.log_state.clone();
                writing = async move { log_state.write_snapshot().await }.boxed().fuse();
            }
        }
    }

    async fn purge(&self, upto: u64) -> io::Result<()> {
        let log = self.log_state.log.clone();
        let purged = self.log_state.supervisor.blocking("local log purge", move || log.purge(upto));
        match purged.await.map_err(io::Error::other)? {
            // The next purge includes it.
            Ok(()) | Err(LogError::DiskFull(_)) => Ok(()),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    fn log_error(&self, error: &io::Error, logged: &mut Repeated) {
        if logged.is_new(error) {
            tracing::warn!(event = event::SNAPSHOTS_NOT_PRUNED, %error, "cannot purge the old entries of the local log");
        }
    }
}
