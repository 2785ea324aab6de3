//! Runs the uploader on a separate thread while this node leads, and reports how far the store is behind.

use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::reporter::QUORUM_PATIENCE;
use super::uploader::Uploader;
use crate::NodeError;
use crate::archive::error::{StoreError, UploadError};
use crate::archive::folder;
use crate::archive::status::Origin;
use crate::archive::store::{Access, Store, file_error};
use quorate_domain::command::{Command, RecordBackup};
use quorate_domain::node::backup::BackupRecord;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_replication::Replication;
use quorate_runtime::clock::Clock;
use quorate_runtime::config::ConfigError;
use quorate_runtime::config::settings::{BackupSettings, StoreUrl};
use quorate_runtime::supervisor::{StopSignal, Supervisor};
use quorate_runtime::telemetry::{event, metrics};

/// How often the thread checks whether this node leads, and whether an upload is due.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const GAUGE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a stopping leader waits for the store to take the next object. It allows the largest one at 400 kB/s.
const FINAL_PATIENCE: Duration = Duration::from_secs(20);
/// The same for a follower, whose entries the leader usually uploads.
const FOLLOWER_PATIENCE: Duration = Duration::from_secs(3);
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
    /// Whether the thread has done its final upload.
    ended: oneshot::Receiver<bool>,
}

/// What the thread shares with the node.
#[derive(Debug)]
pub(in crate::archive) struct Context {
    pub(in crate::archive) backup: BackupSettings,
    pub(in crate::archive) replication: Replication,
    pub(in crate::archive) clock: Clock,
    pub(in crate::archive) origin: Option<Origin>,
    is_finishing: AtomicBool,
    uploaded_bytes: AtomicU64,
    logged_at: Mutex<Option<Instant>>,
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
    /// Returns `None` if no store is configured. The node then only reports a backup that it fails to continue.
    pub(crate) fn start(
        backup: &BackupSettings,
        dir: &Path,
        replication: &Replication,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> Result<Option<Self>, NodeError> {
        metrics::backup_progress(0, Duration::ZERO);
        let origin = backup.url.as_ref().and_then(|_| Origin::read(dir));
        let context = Arc::new(Context {
            origin,
            ..Context::new(backup.clone(), replication.clone(), clock)
        });
        // A task, so that the lag also rises while the thread waits for the store.
        supervisor.spawn_until_stop("backup lag", Arc::clone(&context).report_lag());
        let Some(url) = backup.url.clone() else { return Ok(None) };
        let ((wake, woken), (done, ended)) = (mpsc::sync_channel(1), oneshot::channel());
        let (group, shared) = (supervisor.group("continuous backup"), Arc::clone(&context));
        group.spawn_thread("backup upload", move |stop| {
            let is_complete = run(&shared, &url, &woken, &stop);
            drop(shared);
            let _abandoned = done.send(is_complete);
        })?;
        Ok(Some(Self { context, group, wake, ended }))
    }

    /// Uploads the remaining entries, for as long as that makes progress. Returns the reason if a leader has failed to do so.
    /// A node that stops because of a fault is not `patient`.
    pub(crate) async fn finish(mut self, patient: bool) -> Result<(), String> {
        let leads = self.context.replication.is_leader() && self.context.is_served();
        let patience = if leads && patient { FINAL_PATIENCE } else { FOLLOWER_PATIENCE };
        self.context.is_finishing.store(true, Ordering::Relaxed);
        let _has_ended = self.wake.try_send(());
        let uploaded = || self.context.uploaded_bytes.load(Ordering::Relaxed);
        let is_complete = loop {
            let before = uploaded();
            match tokio::time::timeout(patience, &mut self.ended).await {
                Ok(ended) => break ended.unwrap_or(false),
                Err(_) if uploaded() == before || !patient => break false,
                Err(_) => {}
            }
        };
        if is_complete || !leads {
            return Ok(());
        }
        log_failure(&UploadError::Unfinished);
        Err(UploadError::Unfinished.to_string())
    }
}

impl Drop for ContinuousBackup {
    fn drop(&mut self) {
        self.group.signal_stop();
    }
}

impl Context {
    pub(in crate::archive) fn new(
        backup: BackupSettings,
        replication: Replication,
        clock: Clock,
    ) -> Self {
        let stored = Mutex::new((0, clock.now()));
        Self {
            backup,
            replication,
            clock,
            origin: None,
            is_finishing: AtomicBool::new(false),
            uploaded_bytes: AtomicU64::new(0),
            logged_at: Mutex::new(None),
            stored,
            reclaim_due: Mutex::new(clock.now()),
        }
    }

    async fn report_lag(self: Arc<Self>) {
        let has_store = self.backup.url.is_some();
        loop {
            tokio::time::sleep(if has_store { GAUGE_INTERVAL } else { RETRY_PAUSES.1 }).await;
            let record = self.record().filter(|_| self.replication.is_leader());
            let (entry, lag) =
                if has_store || record.is_some() { self.progress() } else { Default::default() };
            metrics::backup_progress(entry, lag);
            if let Some(record) = record.filter(|_| !has_store) {
                self.report_other_store(record).await;
            }
        }
    }

    /// Makes the metrics, the log and the cluster's status show that this leader does not continue the store.
    pub(super) async fn report_other_store(&self, record: BackupRecord) {
        self.record_stored(0, self.clock.now());
        self.fail(&UploadError::OtherStore { entry: record.entry });
        if !record.is_stopped {
            let _repeated_later = self
                .replication
                .propose(&Command::RecordBackup(RecordBackup::Stopped), QUORUM_PATIENCE)
                .await;
        }
    }

    pub(in crate::archive) fn record(&self) -> Option<BackupRecord> {
        self.replication.view().configuration().backup()
    }

    /// A cluster that waits for its feature level cannot record a backup.
    fn is_served(&self) -> bool {
        self.clock.is_compared()
            && self.replication.view().configuration().feature_level() >= FeatureLevel::SERVED
    }

    pub(in crate::archive) fn count_upload(&self, bytes: u64) {
        self.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        metrics::backup_uploaded(bytes);
    }

    /// Counts a failure, and logs it unless another one was logged recently.
    pub(in crate::archive) fn fail(&self, error: &UploadError) {
        metrics::backup_failed();
        let mut logged_at = self.logged_at();
        if self.is_finishing() || logged_at.is_none_or(|at| self.clock.since(at) >= REPEAT_INTERVAL)
        {
            log_failure(error);
            *logged_at = Some(self.clock.now());
        }
    }

    fn logged_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.logged_at.lock()
    }

    pub(in crate::archive) fn is_finishing(&self) -> bool {
        self.is_finishing.load(Ordering::Relaxed)
    }

    /// Whether a failed upload may be followed by a deletion now. Each attempt may download a snapshot.
    pub(in crate::archive) fn may_reclaim(&self) -> bool {
        let mut due = self.reclaim_due.lock();
        let is_due = self.clock.now() >= *due;
        if is_due {
            *due = self.clock.now() + REPEAT_INTERVAL;
        }
        is_due
    }

    /// The newest entry that this node has applied, which is therefore committed.
    pub(in crate::archive) fn applied(&self) -> u64 {
        self.replication.journal().applied_now()
    }

    /// Records that the store can restore `entry`, which was the newest one at that time.
    pub(in crate::archive) fn record_stored(&self, entry: u64, at: Instant) {
        *self.stored() = (entry, at);
    }

    /// The newest stored entry, and for how long later ones have waited. Both are zero on a follower.
    pub(in crate::archive) fn progress(&self) -> (u64, Duration) {
        let (leads, applied) = (self.replication.is_leader(), self.applied());
        let (entry, complete_at) = &mut *self.stored();
        // A leader that has not continued the store inherits the lag.
        if leads && let Some(record) = self.record().filter(|it| it.entry > *entry) {
            return (
                record.entry,
                Duration::from_millis(self.clock.wall_ms().saturating_sub(record.reported_ms)),
            );
        }
        if leads && applied > *entry {
            return (*entry, self.clock.since(*complete_at));
        }
        *complete_at = self.clock.now();
        (if leads { *entry } else { 0 }, Duration::ZERO)
    }

    fn stored(&self) -> MutexGuard<'_, (u64, Instant)> {
        self.stored.lock()
    }
}

/// Returns whether the store has all entries that this node has applied.
fn run(context: &Context, url: &StoreUrl, woken: &mpsc::Receiver<()>, stop: &StopSignal) -> bool {
    let mut retry_pause = RETRY_PAUSES.0;
    loop {
        let (is_last, mut pause) = (context.is_finishing(), POLL_INTERVAL);
        let is_served = context.is_served();
        if is_served && context.replication.is_leader() && !context.replication.is_quarantined() {
            let succeeded = || (retry_pause, *context.logged_at()) = (RETRY_PAUSES.0, None);
            match lead(context, url, woken, stop, succeeded) {
                Ok(()) if context.is_finishing() => return true,
                Err(error) if !error.is_interruption() && context.replication.is_leader() => {
                    context.fail(&error);
                    (pause, retry_pause) = (retry_pause, (2 * retry_pause).min(RETRY_PAUSES.1));
                }
                Ok(()) | Err(_) => {}
            }
        } else if is_served && is_last {
            let store = Store::at(url, &access(&context.backup));
            return store.is_ok_and(|store| {
                Uploader::complete(context, &store.until(stop.clone())).is_ok()
            });
        }
        if is_last || stop.is_stopped() {
            return false;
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
            uploader.upload_and_report()?;
            let (entry, interval) = (uploader.newest(), context.backup.interval);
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
    uploader.finish()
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
    tracing::warn!(event = event::BACKUP_FAILS, %error, "the continuous backup does not reach the cluster's store");
}
