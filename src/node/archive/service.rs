//! Runs the uploader on a separate thread while this node leads, and reports how far the store is behind.

use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::error::{StoreError, UploadError};
use super::folder;
use super::store::{Access, Store, file_error};
use super::uploader::Uploader;
use crate::NodeError;
use quorate_replication::Replication;
use quorate_runtime::clock::Clock;
use quorate_runtime::config::ConfigError;
use quorate_runtime::config::settings::{BackupSettings, StoreUrl};
use quorate_runtime::supervisor::{StopSignal, Supervisor};
use quorate_runtime::telemetry::{event, metrics};

/// How often the thread checks whether this node leads, and whether an upload is due.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const GAUGE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a stop waits for the final upload.
const FINAL_PATIENCE: Duration = Duration::from_secs(1);
/// The pause after a failure doubles from the first value to the second.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));
/// How often a lasting failure is logged, and expired objects are deleted during it.
const REPEAT_INTERVAL: Duration = Duration::from_secs(300);

/// The running backup of a node. Dropping it cancels the upload in progress.
#[derive(Debug)]
pub(crate) struct ContinuousBackup {
    context: Arc<Context>,
    /// A separate group, because a stop must not wait for a thread that hangs in a network file system.
    group: Supervisor,
    wake: mpsc::SyncSender<()>,
    /// Closes when the thread ends.
    ended: oneshot::Receiver<()>,
}

/// What the thread shares with the node.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) backup: BackupSettings,
    pub(super) replication: Replication,
    pub(super) clock: Clock,
    is_finishing: AtomicBool,
    /// The newest entry that can be restored, and the last time at which the store lacked nothing.
    stored: Mutex<(u64, Instant)>,
    reclaim_due: Mutex<Instant>,
}

/// Refuses settings with which no upload could succeed, or whose store would be lost with the data directory `dir`.
/// This does not contact the store.
pub(crate) fn check(backup: &BackupSettings, dir: &Path) -> Result<(), ConfigError> {
    if let Some(StoreUrl::Directory(store)) = &backup.url
        && resolved(store).starts_with(resolved(dir))
    {
        return Err(ConfigError::Value {
            key: "backup.url",
            value: store.display().to_string(),
            limit: "the store is inside the node's data directory, and would be lost with it"
                .to_owned(),
            fix: "choose a directory outside it that all voters share, or use `quorate dev --backup DIR`",
        });
    }
    if let Some(url @ StoreUrl::S3 { .. }) = &backup.url {
        Store::at(url, &access(backup)).map_err(|error| ConfigError::Value {
            key: "backup.url",
            value: url.to_string(),
            limit: error.to_string(),
            fix: "remove the setting to run without a continuous backup",
        })?;
    }
    Ok(())
}

/// An absolute path without links and `..`, which need not exist yet.
fn resolved(path: &Path) -> PathBuf {
    let mut resolved = std::env::current_dir().unwrap_or_default();
    for part in path.components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    resolved
}

impl ContinuousBackup {
    /// Returns `None` if no store is configured.
    pub(crate) fn start(
        backup: &BackupSettings,
        replication: &Replication,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> Result<Option<Self>, NodeError> {
        metrics::backup_progress(0, Duration::ZERO);
        let Some(url) = backup.url.clone() else { return Ok(None) };
        let context = Arc::new(Context::new(backup.clone(), replication.clone(), clock));
        let ((wake, woken), (running, ended)) = (mpsc::sync_channel(1), oneshot::channel());
        let (group, shared) = (supervisor.group("continuous backup"), Arc::clone(&context));
        group.spawn_thread("backup upload", move |stop| {
            run(&shared, &url, &woken, &stop);
            drop((shared, running));
        })?;
        // A task, so that the lag also rises while the thread waits for the store.
        let shared = Arc::clone(&context);
        supervisor.spawn_until_stop("backup lag", async move {
            loop {
                tokio::time::sleep(GAUGE_INTERVAL).await;
                let (entry, lag) = shared.progress();
                metrics::backup_progress(entry, lag);
            }
        });
        Ok(Some(Self { context, group, wake, ended }))
    }

    /// Uploads the remaining entries, if the store takes them in time.
    pub(crate) async fn finish(mut self) {
        self.context.is_finishing.store(true, Ordering::Relaxed);
        let _has_ended = self.wake.try_send(());
        if tokio::time::timeout(FINAL_PATIENCE, &mut self.ended).await.is_err() {
            log_failure(&UploadError::Unfinished);
        }
    }
}

impl Drop for ContinuousBackup {
    fn drop(&mut self) {
        self.group.signal_stop();
    }
}

impl Context {
    pub(super) fn new(backup: BackupSettings, replication: Replication, clock: Clock) -> Self {
        let stored = Mutex::new((0, clock.now()));
        Self {
            backup,
            replication,
            clock,
            is_finishing: AtomicBool::new(false),
            stored,
            reclaim_due: Mutex::new(clock.now()),
        }
    }

    pub(super) fn is_finishing(&self) -> bool {
        self.is_finishing.load(Ordering::Relaxed)
    }

    /// Whether a failed upload may be followed by a deletion now. Each attempt may download a snapshot.
    pub(super) fn may_reclaim(&self) -> bool {
        let mut due = self.reclaim_due.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = self.clock.now() >= *due;
        if is_due {
            *due = self.clock.now() + REPEAT_INTERVAL;
        }
        is_due
    }

    /// The newest entry that this node has applied, which is therefore committed.
    pub(super) fn applied(&self) -> u64 {
        self.replication.journal().applied_now()
    }

    /// Records that the store can restore `entry`, which was the newest one at that time.
    pub(super) fn record_stored(&self, entry: u64, at: Instant) {
        *self.stored() = (entry, at);
    }

    /// The newest stored entry, and for how long later ones have waited. Both are zero on a follower.
    pub(super) fn progress(&self) -> (u64, Duration) {
        let (leads, applied) = (self.replication.is_leader(), self.applied());
        let (entry, complete_at) = &mut *self.stored();
        if leads && applied > *entry {
            return (*entry, self.clock.since(*complete_at));
        }
        *complete_at = self.clock.now();
        (if leads { *entry } else { 0 }, Duration::ZERO)
    }

    fn stored(&self) -> MutexGuard<'_, (u64, Instant)> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn run(context: &Context, url: &StoreUrl, woken: &mpsc::Receiver<()>, stop: &StopSignal) {
    let (clock, mut retry_pause, mut logged_at) = (context.clock, RETRY_PAUSES.0, None);
    loop {
        let (is_last, mut pause) = (context.is_finishing(), POLL_INTERVAL);
        if context.replication.is_leader() && !context.replication.is_quarantined() {
            let succeeded = || (retry_pause, logged_at) = (RETRY_PAUSES.0, None);
            match lead(context, url, woken, stop, succeeded) {
                Ok(()) if context.is_finishing() => return,
                Err(error) if !error.is_interruption() && context.replication.is_leader() => {
                    metrics::backup_failed();
                    if is_last || logged_at.is_none_or(|at| clock.since(at) >= REPEAT_INTERVAL) {
                        log_failure(&error);
                        logged_at = Some(clock.now());
                    }
                    (pause, retry_pause) = (retry_pause, (2 * retry_pause).min(RETRY_PAUSES.1));
                }
                Ok(()) | Err(_) => {}
            }
        }
        if is_last || stop.is_stopped() {
            return;
        }
        if !context.is_finishing() {
            let _timeout = woken.recv_timeout(pause);
        }
    }
}

/// Uploads until this node stops leading. Each call reads the credentials and lists the store again, so nothing that was
/// assumed before a failure is used after it.
fn lead(
    context: &Context,
    url: &StoreUrl,
    woken: &mpsc::Receiver<()>,
    stop: &StopSignal,
    succeeded: impl FnOnce(),
) -> Result<(), UploadError> {
    // A new leader may not have applied its log yet, and only applied entries are uploaded.
    let inherited = context.replication.log().next_index().saturating_sub(1);
    let store = open(url, &context.backup)?.until(stop.clone());
    let mut uploader = Uploader::resume(context, &store)?;
    succeeded();
    let mut is_announced = false;
    while context.replication.is_leader() && !context.is_finishing() && !stop.is_stopped() {
        if !is_announced && context.replication.view().applied() >= inherited {
            uploader.upload_entries()?;
            let (entry, interval) = (context.stored().0, context.backup.interval);
            tracing::info!(
                event = event::BACKUP_RUNS,
                %url,
                entry,
                ?interval,
                "the continuous backup has reached this entry, and uploads later ones at each interval"
            );
            is_announced = true;
        }
        uploader.step()?;
        let _timeout = woken.recv_timeout(POLL_INTERVAL);
    }
    // Applied entries stay committed, and there may be no next leader.
    uploader.upload_entries()
}

fn open(url: &StoreUrl, backup: &BackupSettings) -> Result<Store, StoreError> {
    if let Some(path) = url.directory() {
        folder::create(path).map_err(file_error(path))?;
    }
    Store::at(url, &access(backup))
}

fn access(backup: &BackupSettings) -> Access {
    Access { credentials_file: backup.credentials_file.clone(), iam_role: backup.iam_role }
}

fn log_failure(error: &UploadError) {
    tracing::warn!(event = event::BACKUP_FAILS, %error, "the continuous backup cannot upload");
}
