//! Decides whether a reader repeats a failed request to S3. The uploader has its own loop, which lists the store again.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use super::error::StoreError;
use quorate_cli::output;
use quorate_runtime::clock::Clock;

/// How long one request may keep failing.
const PATIENCE: Duration = Duration::from_secs(600);
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);
const NOTE_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Retries {
    pub(super) are_enabled: bool,
    /// Before the first answer, a failed connection probably means a wrong endpoint.
    has_answered: Cell<bool>,
    noted_at: Cell<Option<Instant>>,
}

impl Retries {
    pub(super) async fn run<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let clock = Clock::system();
        let (began, mut pause) = (clock.now(), PAUSE_MIN);
        loop {
            let result = attempt().await;
            self.has_answered.set(self.has_answered.get() || result.is_ok());
            let error = match result {
                Err(error) if self.may_pass(&error) && clock.since(began) < PATIENCE => error,
                result => return result,
            };
            if self.noted_at.get().is_none_or(|at| clock.since(at) >= NOTE_INTERVAL) {
                self.noted_at.set(Some(clock.now()));
                let left = PATIENCE.saturating_sub(clock.since(began)).as_secs();
                output::note(format!("warning: {error}; trying again for up to {left} s"));
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    fn may_pass(&self, error: &StoreError) -> bool {
        self.are_enabled
            && matches!(error, StoreError::Request { .. } | StoreError::Timeout { .. })
            && error
                .http_status()
                .map_or_else(|| self.has_answered.get(), |it| matches!(it, 408 | 429 | 500 | 502..))
    }
}
