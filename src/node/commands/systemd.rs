//! Notifications for a systemd unit of `Type=notify`. Without `NOTIFY_SOCKET` nothing is sent.

use std::convert::Infallible;

use sd_notify::NotifyState;
use tokio::sync::watch;

use crate::addresses::{ListenSetting, MISSING_INTERVAL, missing_address};
use quorate_runtime::telemetry::health::{Facts, Verdict};

/// Whether systemd has started this process.
pub(super) fn is_service() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Reports what a starting node is doing.
pub(super) async fn report_start(listen: &[ListenSetting]) -> Infallible {
    let mut reported = None;
    while let Some(reason) = missing_address(listen) {
        if reported.as_ref() != Some(&reason) {
            notify(&[NotifyState::Status(&format!("starting: {reason}"))]);
            reported = Some(reason);
        }
        tokio::time::sleep(MISSING_INTERVAL).await;
    }
    notify(&[NotifyState::Status("starting: reading the log, or waiting for other nodes")]);
    std::future::pending().await
}

/// Reports readiness as soon as `/ready` does, and each later answer as the status of the unit.
pub(super) async fn report_health(mut health: watch::Receiver<Facts>) -> Infallible {
    let mut reported = String::new();
    loop {
        let ready = health.borrow_and_update().ready.clone();
        let status = match &ready {
            Verdict::Yes => "ready".to_owned(),
            // A line break would begin another notification.
            Verdict::No { reason, .. } => format!("not ready: {}", reason.replace('\n', " ")),
        };
        if status != reported {
            notify(&[NotifyState::Status(&status)]);
            if ready.is_yes() {
                notify(&[NotifyState::Ready]);
            }
            reported = status;
        }
        if health.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

pub(super) fn report_stop() {
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "systemd cannot be notified at NOTIFY_SOCKET");
    }
}
