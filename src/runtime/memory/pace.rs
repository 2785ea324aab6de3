//! Whether a client transfers a large message fast enough to keep its memory while others wait. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// The time that a transfer gets besides the time that its bytes earn.
const GRACE: Duration = Duration::from_secs(5);
/// The bytes that earn one second.
const BYTES_PER_SECOND: u64 = 32 * 1024;
/// The most time that a client can save up. A kernel takes bytes in bursts, between which a steady reader looks stalled.
const SAVED_MAX: Duration = Duration::from_secs(15);

/// The time up to which the transferred bytes of a client have paid.
#[derive(Debug, Default)]
pub(super) struct Pace(Option<Instant>);

fn time_for(bytes: u64) -> Duration {
    Duration::from_micros(bytes * 1_000_000 / BYTES_PER_SECOND)
}

impl Pace {
    pub(super) fn record(&mut self, bytes: u64, now: Instant) {
        let paid_until = self.0.map_or(now, |until| until.max(now));
        self.0 = Some((paid_until + time_for(bytes)).min(now + SAVED_MAX));
    }

    /// Whether a transfer of `bytes` has stalled, or takes too long as a whole. It gets `factor` times the usual time.
    pub(super) fn is_overdue(&self, since: Instant, bytes: u64, factor: u32, now: Instant) -> bool {
        let paid_until = self.0.map_or(since, |until| until.max(since));
        now > paid_until.min(since + time_for(bytes) * factor) + GRACE * factor
    }
}
