//! Waits for space at the start: opening writes, and a full disk is no reason to exit.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Sleep;

use quorate_runtime::telemetry::event;

/// Interval between two attempts.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Repeats an attempt that fails for lack of space until there is some; returns any other result.
pub(crate) async fn when_there_is_space<T, E: Display, F: Future<Output = Result<T, E>>>(
    is_disk_full: impl Fn(&E) -> bool,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    let mut space = SpaceWait::default();
    loop {
        match attempt().await {
            Err(error) if is_disk_full(&error) => space.pause(&error).await,
            result => {
                space.end();
                return result;
            }
        }
    }
}

/// The pauses between attempts that fail for lack of space. The beginning and the end of the wait are logged once.
#[derive(Debug, Default)]
pub(crate) struct SpaceWait {
    is_waiting: bool,
}

impl SpaceWait {
    /// The pause after an attempt that has failed with this error.
    pub(crate) fn pause<E: Display>(&mut self, error: &E) -> Sleep {
        if !std::mem::replace(&mut self.is_waiting, true) {
            tracing::warn!(event = event::DISK_FULL, %error, "no space to start");
        }
        tokio::time::sleep(SPACE_INTERVAL)
    }

    /// Records an attempt that did not lack space.
    pub(crate) fn end(&mut self) {
        if std::mem::take(&mut self.is_waiting) {
            tracing::info!(event = event::DISK_RECOVERED, "there is space to start");
        }
    }
}
