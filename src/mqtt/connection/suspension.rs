//! Notices that the process has not run for a while, as in a suspended virtual machine.
//!
//! The kernel keeps accepting connections meanwhile. A CONNECT that is read afterwards looks new, although its client may have
//! given up long ago. Clients with TLS or WebSocket cannot send CONNECT before the node has answered.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use quorate_runtime::clock::Clock;

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// A longer time between two ticks is a suspension.
const GAP_MAX: Duration = Duration::from_secs(2);
/// The time that a node gets after a suspension to read the connections that have waited.
const BACKLOG_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Suspension(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    tick: Option<Instant>,
    resumed: Option<Instant>,
}

impl Suspension {
    pub(crate) async fn watch(self: Arc<Self>, clock: Clock) {
        loop {
            self.lock().tick(clock.now());
            tokio::time::sleep(TICK_INTERVAL).await;
        }
    }

    /// Whether a CONNECT that is read now may have waited through a suspension.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        let times = self.lock();
        times.is_tick_late(now) || times.resumed.is_some_and(|at| now < at + BACKLOG_TIME)
    }

    fn lock(&self) -> MutexGuard<'_, Times> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Times {
    fn tick(&mut self, now: Instant) {
        if self.is_tick_late(now) {
            self.resumed = Some(now);
        }
        self.tick = Some(now);
    }

    fn is_tick_late(&self, now: Instant) -> bool {
        self.tick.is_some_and(|at| now > at + GAP_MAX)
    }
}
