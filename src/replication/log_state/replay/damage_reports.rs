//! Damage that is found while the log is read, and its repair by a handler of the source of the log.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_storage::ReadError;
use tokio::sync::mpsc;

use quorate_runtime::supervisor::StopSignal;

/// Pause after a failed repair, doubled each time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Repairs damage in the log. Returns true when the read can be repeated.
#[derive(Clone)]
pub(crate) struct DamageHandler(Arc<dyn Fn(ReadError) -> BoxFuture<'static, bool> + Send + Sync>);

impl DamageHandler {
    pub(crate) fn new(
        repair: impl Fn(ReadError) -> BoxFuture<'static, bool> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(repair))
    }

    /// Whether `error` is damage that has been repaired.
    pub(crate) async fn repaired(&self, error: &ReadError) -> bool {
        (self.0)(error.clone()).await
    }
}

impl std::fmt::Debug for DamageHandler {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("DamageHandler")
    }
}

/// Where a thread reports damage; it continues at once and tries again later.
#[derive(Debug, Clone)]
pub(crate) struct DamageReports {
    sender: mpsc::Sender<ReadError>,
}

impl DamageReports {
    /// The reporting end, and the receiver for [`repair`].
    pub(crate) fn new() -> (Self, mpsc::Receiver<ReadError>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self { sender }, receiver)
    }

    /// Reports a read error. While another one is waiting for its repair the report is dropped: the
    /// thread will find the damage again.
    pub(crate) fn report(&self, error: &ReadError) {
        if matches!(error, ReadError::Damaged { .. }) {
            let _waits = self.sender.try_send(error.clone());
        }
    }
}

/// Repairs what is reported, until `stop`.
pub(crate) async fn repair(
    mut damage_reports: mpsc::Receiver<ReadError>,
    handler: DamageHandler,
    mut stop: StopSignal,
) {
    let repairing = async {
        let mut pause = PAUSE_MIN;
        while let Some(damage) = damage_reports.recv().await {
            if handler.repaired(&damage).await {
                pause = PAUSE_MIN;
            } else {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    };
    tokio::select! {
        () = stop.stopped() => {}
        () = repairing => {}
    }
}
