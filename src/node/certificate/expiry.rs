//! Says in good time that a certificate ends: [`WARN_BEFORE`] for the first time, then daily, and once it has ended.

use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::event;

/// How long before its expiry a certificate is warned of, and how often.
const WARN_BEFORE: Duration = Duration::from_secs(30 * 24 * 3600);
const WARN_EVERY: Duration = Duration::from_secs(24 * 3600);

/// What was logged of one certificate.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Expiry {
    /// When its end was last logged, and whether it had passed by then.
    pub(crate) warned: Option<(Instant, bool)>,
}

impl Expiry {
    /// Logs the end of the certificate in `file` if that is due. Returns the seconds left, negative after the end.
    pub(crate) fn announce(&mut self, clock: Clock, ends_at_ms: u64, file: &Path) -> f64 {
        let (now, now_ms) = (clock.now(), clock.wall_ms());
        let left = Duration::from_millis(ends_at_ms.saturating_sub(now_ms));
        let has_ended = left.is_zero();
        let is_due = self
            .warned
            .is_none_or(|(warned, had_ended)| now >= warned + WARN_EVERY || had_ended != has_ended);
        if left <= WARN_BEFORE && is_due {
            self.warned = Some((now, has_ended));
            let file = file.display();
            if has_ended {
                tracing::error!(event = event::CERTIFICATE_ENDS, %file, "the certificate has expired");
            } else {
                let days = left.as_secs() / (24 * 3600);
                tracing::warn!(event = event::CERTIFICATE_ENDS, %file, days, "the certificate expires soon");
            }
        }
        (ends_at_ms as f64 - now_ms as f64) / 1_000.0
    }
}
