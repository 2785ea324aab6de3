//! Waits for space at the start: opening writes, and a full disk is no reason to exit.

use std::fmt::Display;
use std::time::Duration;

use quorate_runtime::telemetry::event;

/// Interval between two attempts.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Repeats an attempt that fails for lack of space until there is some; returns any other result.
pub(crate) async fn when_there_is_space<T, E: Display, F: Future<Output = Result<T, E>>>(
    is_disk_full: impl Fn(&E) -> bool,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    let mut is_missing = false;
    loop {
        match attempt().await {
            Err(error) if is_disk_full(&error) => {
                if !std::mem::replace(&mut is_missing, true) {
                    tracing::warn!(event = event::DISK_FULL, %error, "no space to start");
                }
                tokio::time::sleep(SPACE_INTERVAL).await;
            }
            result => {
                if is_missing {
                    tracing::info!(event = event::DISK_RECOVERED, "there is space to start");
                }
                return result;
            }
        }
    }
}
