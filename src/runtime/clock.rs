//! The only source of time.
//!
//! One of the three seams of the design: everything above takes a [`Clock`], so that a simulation under
//! tokio's paused time sees one virtual time for timers, monotonic readings and wall-clock stamps.
//! Sleeping needs no seam, since `tokio::time` follows the paused clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// A source of monotonic and wall-clock time; cheap to copy and to share between tasks.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    source: Source,
}

#[derive(Debug, Clone, Copy)]
enum Source {
    /// The machine's own clocks.
    System,
    /// Wall time that starts at a chosen stamp and advances with the monotonic clock.
    Virtual { started: Instant, wall_ms: u64 },
}

impl Clock {
    /// The machine's own clocks.
    #[must_use]
    pub fn system() -> Self {
        Self { source: Source::System }
    }

    /// A clock whose wall time is `wall_ms` now and advances only with the runtime's monotonic time;
    /// under paused tokio time it is fully virtual.
    #[must_use]
    pub fn starting_at(wall_ms: u64) -> Self {
        Self { source: Source::Virtual { started: now(), wall_ms } }
    }

    /// The monotonic time: never goes back, unrelated to the wall, virtual under paused time.
    #[must_use]
    pub fn now(&self) -> Instant {
        now()
    }

    /// Milliseconds since the Unix epoch by the wall clock, which may jump in both directions.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        match self.source {
            Source::System => system_wall_ms(),
            Source::Virtual { started, wall_ms } => {
                wall_ms.saturating_add(milliseconds(now().saturating_duration_since(started)))
            }
        }
    }

    /// Time since `earlier`; zero if it is in the future.
    #[must_use]
    pub fn since(&self, earlier: Instant) -> Duration {
        now().saturating_duration_since(earlier)
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::system()
    }
}

/// The system's wall time in nanoseconds: spans are shorter than milliseconds.
#[cfg(feature = "otlp")]
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub fn system_wall_ns() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos()
}

/// The whole milliseconds of `duration`, at most `u64::MAX`.
#[must_use]
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Time since the machine's start, on Linux with the time that it was asleep. All its processes read the same.
#[cfg(feature = "server")]
#[must_use]
pub fn since_boot() -> Duration {
    let time = rustix::time::clock_gettime(crate::platform::BOOT_CLOCK);
    Duration::try_from(time).unwrap_or_default()
}

/// The time for which the calling thread has used a core.
#[cfg(feature = "server")]
#[must_use]
pub fn thread_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// A wall time, milliseconds since 1970, as RFC 3339.
#[cfg(feature = "server")]
#[must_use]
pub fn wall_time_text(wall_time_ms: u64) -> String {
    use time::OffsetDateTime;
    use time::format_description::well_known::Rfc3339;
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(wall_time_ms) * 1_000_000);
    let text = time.ok().and_then(|time| time.format(&Rfc3339).ok());
    text.unwrap_or_else(|| wall_time_ms.to_string())
}

/// The machine's monotonic time, even under paused tokio time. A loop that never sleeps would wait for that time for ever.
#[expect(clippy::disallowed_methods, reason = "this file is the reader of time")]
pub(crate) fn real_now() -> std::time::Instant {
    std::time::Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "this file is the reader of time")]
fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "this file is the reader of time")]
fn system_wall_ms() -> u64 {
    // A wall clock before 1970 reads as the epoch: nothing may depend on wall time alone.
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, milliseconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn virtual_wall_time_moves_with_the_runtime() {
        let clock = Clock::starting_at(1_000_000);
        let before = clock.now();
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        assert_eq!(clock.wall_ms(), 1_001_500);
        assert_eq!(clock.since(before), Duration::from_millis(1_500));
    }

    #[test]
    fn the_system_clock_is_past_2020_and_does_not_run_backwards() {
        let clock = Clock::system();
        let before = clock.now();
        assert!(clock.wall_ms() > 1_577_836_800_000);
        assert!(clock.now() >= before);
        assert_eq!(clock.since(before + Duration::from_secs(60)), Duration::ZERO);
    }
}
