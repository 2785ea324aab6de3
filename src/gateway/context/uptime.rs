//! The time that a gateway has run, and the time since its node last saw a quorum.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

use quorate_runtime::clock::Clock;

#[derive(Debug)]
pub struct Uptime {
    started: Instant,
    /// When the node last lost its quorum, in microseconds of the gateway's run; zero while it sees one.
    quorum_lost_us: AtomicU64,
    clock: Clock,
}

impl Uptime {
    pub(super) fn new(clock: Clock) -> Self {
        Self { started: clock.now(), quorum_lost_us: AtomicU64::new(0), clock }
    }

    /// When the gateway began.
    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    /// Microseconds since the gateway began, never zero.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        let run = self.clock.since(self.started).as_micros();
        u64::try_from(run).unwrap_or(u64::MAX).max(1)
    }

    /// The node sees a quorum from now on, or has lost it.
    pub(crate) fn note_quorum(&self, quorate: bool) {
        let lost_us = if quorate { 0 } else { self.now_us() };
        self.quorum_lost_us.store(lost_us, Ordering::Relaxed);
    }

    /// Milliseconds since the node was last sure to be current; zero while it sees the quorum.
    #[must_use]
    pub(crate) fn age_ms(&self) -> u64 {
        match self.quorum_lost_us.load(Ordering::Relaxed) {
            0 => 0,
            lost_us => self.now_us().saturating_sub(lost_us) / 1_000,
        }
    }
}
