//! The only source of time.
//!
//! One of the three seams of the design: everything above takes a [`Clock`], so that a simulation under
//! tokio's paused time sees one virtual time for timers, monotonic readings and wall-clock stamps.
//! Sleeping needs no seam, since `tokio::time` follows the paused clock.
//!
//! The wall time of a [node's clock](Clock::for_node) is the voters' common time, which replication sets.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::watch;
use tokio::time::Instant;

/// A machine whose clock differs from the common time by this much is reported.
pub const CLOCK_OFFSET_MS_MAX: u64 = 2_000;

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
    /// Wall time that can differ from that of the machine.
    Node(&'static NodeTime),
}

/// What all copies of a node's clock share.
#[derive(Debug)]
struct NodeTime {
    machine: Clock,
    /// An error that a test adds to the machine's wall time.
    error_us: AtomicI64,
    /// The origin of the steady time.
    started: Instant,
    /// The wall time at `started`, or [`FOLLOWS_MACHINE`].
    common_us: AtomicI64,
    is_compared: watch::Sender<bool>,
}

const FOLLOWS_MACHINE: i64 = i64::MIN;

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

    /// The clock of a node on this machine, whose wall time can be [set](Self::set_common) for all copies. The clock of a node
    /// is returned as it is.
    #[must_use]
    pub fn for_node(self) -> Self {
        if self.node().is_some() {
            return self;
        }
        // A node leaks these few bytes once, so that a clock stays `Copy` and a reading touches no reference count.
        let shared = Box::leak(Box::new(NodeTime {
            machine: self,
            error_us: AtomicI64::new(0),
            started: now(),
            common_us: AtomicI64::new(FOLLOWS_MACHINE),
            is_compared: watch::Sender::new(false),
        }));
        Self { source: Source::Node(shared) }
    }

    fn node(&self) -> Option<&'static NodeTime> {
        match self.source {
            Source::Node(node) => Some(node),
            Source::System | Source::Virtual { .. } => None,
        }
    }

    /// The monotonic time: never goes back, unrelated to the wall, virtual under paused time.
    #[must_use]
    pub fn now(&self) -> Instant {
        now()
    }

    /// The wall time in milliseconds since the Unix epoch, which may jump in both directions. On a node it is the common time.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        u64::try_from(self.wall_us() / 1_000).unwrap_or(0)
    }

    /// The wall time in microseconds.
    #[must_use]
    pub fn wall_us(&self) -> i64 {
        match self.node().map(|node| node.common_us.load(Ordering::Relaxed)) {
            None | Some(FOLLOWS_MACHINE) => self.machine_us(),
            Some(common_us) => common_us.saturating_add(self.steady_us()),
        }
    }

    /// The wall time by the machine's own clock, in microseconds.
    #[must_use]
    pub fn machine_us(&self) -> i64 {
        match self.source {
            Source::System => system_wall_us(),
            Source::Virtual { started, wall_ms } => {
                microseconds(Duration::from_millis(wall_ms) + self.since(started))
            }
            Source::Node(node) => {
                node.machine.machine_us().saturating_add(node.error_us.load(Ordering::Relaxed))
            }
        }
    }

    /// How many milliseconds the machine's clock is ahead of the wall time.
    #[must_use]
    pub fn offset_ms(&self) -> i64 {
        self.machine_us().saturating_sub(self.wall_us()) / 1_000
    }

    /// The monotonic microseconds since a node's clock was created; 0 for any other clock.
    #[must_use]
    pub fn steady_us(&self) -> i64 {
        self.node().map_or(0, |node| microseconds(self.since(node.started)))
    }

    /// Makes a node's wall time this many microseconds more than its [steady time](Self::steady_us), whatever the machine's clock
    /// does from now on. With `None`, the wall time follows the machine's clock, as it does at first.
    pub fn set_common(&self, offset_us: Option<i64>) {
        if let Some(node) = self.node() {
            node.common_us.store(offset_us.unwrap_or(FOLLOWS_MACHINE), Ordering::Relaxed);
        }
    }

    /// Declares that the node may act on its wall time.
    pub fn mark_compared(&self) {
        if let Some(node) = self.node() {
            node.is_compared.send_if_modified(|is_compared| !std::mem::replace(is_compared, true));
        }
    }

    /// False while a starting node has only its machine's word for the time. It must do nothing irreversible by that time.
    #[must_use]
    pub fn is_compared(&self) -> bool {
        self.node().is_none_or(|node| *node.is_compared.borrow())
    }

    /// Waits until the clock [is compared](Self::is_compared).
    pub async fn compared(&self) {
        if let Some(node) = self.node() {
            // The sender is never dropped.
            let _closed = node.is_compared.subscribe().wait_for(|it| *it).await.is_err();
        }
    }

    /// Sets the clock of a node's machine wrong by this much, for tests.
    #[doc(hidden)]
    pub fn set_machine_error(&self, error_ms: i64) {
        if let Some(node) = self.node() {
            node.error_us.store(error_ms.saturating_mul(1_000), Ordering::Relaxed);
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

fn microseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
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
fn system_wall_us() -> i64 {
    // A wall clock before 1970 reads as the epoch: nothing may depend on wall time alone.
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, microseconds)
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

    #[tokio::test(start_paused = true)]
    async fn the_common_time_of_a_node_ignores_jumps_of_its_machine() {
        let clock = Clock::starting_at(1_000_000).for_node();
        let copy = clock.for_node();
        clock.set_machine_error(5_000);
        assert_eq!((copy.wall_ms(), copy.offset_ms(), copy.is_compared()), (1_005_000, 0, false));
        clock.set_common(Some(1_000_000_000));
        clock.mark_compared();
        copy.compared().await;
        clock.set_machine_error(-60_000);
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        assert_eq!((copy.wall_ms(), copy.offset_ms()), (1_001_500, -60_000));
        clock.set_common(None);
        assert_eq!(copy.wall_ms(), 941_500);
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
