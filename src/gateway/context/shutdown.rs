//! The progress of a node's drain and stop, and the waits that a stop cuts short.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use quorate_replication::DrainPlan;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// Time for a client that has its last message to close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Shutdown {
    /// Set when the node is to be drained.
    pub(crate) drain: watch::Sender<Option<DrainPlan>>,
    is_leaving: AtomicBool,
    /// When the connections of a stopping node end at the latest.
    stops_by: OnceLock<Instant>,
    supervisor: Supervisor,
    clock: Clock,
}

impl Shutdown {
    pub(super) fn new(supervisor: Supervisor, clock: Clock) -> Self {
        Self {
            drain: watch::Sender::new(None),
            is_leaving: AtomicBool::new(false),
            stops_by: OnceLock::new(),
            supervisor,
            clock,
        }
    }

    /// Records that the node has begun to hand its clients over.
    pub(crate) fn leave(&self) {
        self.is_leaving.store(true, Ordering::SeqCst);
    }

    /// Whether the node has begun to hand its clients over.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::SeqCst)
    }

    /// Sets when connections end at the latest; to be called before the gateway's stop signal.
    pub(crate) fn stop_by(&self, latest: Instant) {
        let _first_counts = self.stops_by.set(latest);
    }

    /// When the connections of this node, which is stopping, end at the latest.
    #[must_use]
    pub fn stops_by(&self) -> Instant {
        self.stops_by.get().copied().unwrap_or_else(|| self.clock.now())
    }

    /// Completes when a client that has its last message has had the time to close the connection. Clients
    /// of a stopping node have less.
    pub async fn close_timeout(&self) {
        let mut stop = self.supervisor.stop_signal();
        let stopping = async {
            stop.stopped().await;
            tokio::time::sleep_until(self.stops_by()).await;
        };
        tokio::select! {
            () = tokio::time::sleep(CLOSE_TIMEOUT) => {}
            () = stopping => {}
        }
    }

    /// Waits before a client that broke a limit or a rule may go on. A node that stops does not wait for that.
    pub async fn pause(&self, time: Duration) {
        let mut stop = self.supervisor.stop_signal();
        tokio::select! {
            () = tokio::time::sleep(time) => {}
            () = stop.stopped() => {}
        }
    }
}
