//! Whether the workers can send heartbeats on time.
//!
//! A heartbeat queues behind the other sessions of its worker, for example when all of them resume. Clients take a
//! late heartbeat for a failure and connect to other nodes, which costs far more than the heartbeats do. So a node with
//! many sessions announces longer intervals.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// Sessions per worker above which a node is crowded.
const CROWDED_ABOVE: usize = 1_000;
/// How long each session of a worker may delay a heartbeat. This covers several updates to all sessions.
const MARGIN_PER_SESSION: Duration = Duration::from_micros(500);
/// With this margin, an idle client still fails over within a reconnect timeout of 30 s.
const MARGIN_MAX: Duration = Duration::from_secs(10);
/// Without an overload, the margin only has to cover a change of the rules, which wakes all sessions at once.
const CALM_MARGIN_DIVISOR: u32 = 5;
/// How often a worker measures its delay.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A heartbeat waits for two turns, one of its session and one of its connection, and clients tolerate 500 ms.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(250);
/// How long a worker counts as overloaded after a longer delay.
const OVERLOAD_HOLD: Duration = Duration::from_secs(10);

/// The load of this node's workers.
#[derive(Debug, Default)]
pub(crate) struct WorkerLoad {
    sessions_per_worker: AtomicUsize,
    overloaded_workers: AtomicUsize,
    is_measured: AtomicBool,
}

impl WorkerLoad {
    /// To be called for each new connection of a session. `sessions` counts them. The workers measure their load from the
    /// time when the node is first crowded, so that a small node has no timers for that.
    pub(crate) fn watch(
        self: &Arc<Self>,
        supervisor: &Supervisor,
        clock: Clock,
        sessions: impl Fn() -> usize + Clone + Send + 'static,
    ) {
        let workers = supervisor.worker_count();
        let per_worker = move || sessions().div_ceil(workers);
        if per_worker() > CROWDED_ABOVE && !self.is_measured.swap(true, Ordering::Relaxed) {
            for number in 0..workers {
                let probe = Arc::clone(self).probe(clock, per_worker.clone());
                supervisor.on_worker(number, || supervisor.spawn_until_stop("load probe", probe));
            }
        }
    }

    /// Whether one update to all sessions takes a noticeable time.
    pub(super) fn is_crowded(&self) -> bool {
        self.sessions_per_worker.load(Ordering::Relaxed) > CROWDED_ABOVE
    }

    /// Whether a worker of a crowded node has recently been too late for the heartbeats of active sessions.
    pub(super) fn is_overloaded(&self) -> bool {
        self.overloaded_workers.load(Ordering::Relaxed) > 0
    }

    /// By how much a heartbeat to an idle session may be late.
    pub(super) fn margin(&self, is_overloaded: bool) -> Duration {
        if !self.is_crowded() {
            return Duration::ZERO;
        }
        let sessions = self.sessions_per_worker.load(Ordering::Relaxed);
        let margin = MARGIN_PER_SESSION.saturating_mul(sessions.try_into().unwrap_or(u32::MAX));
        margin.min(MARGIN_MAX) / if is_overloaded { 1 } else { CALM_MARGIN_DIVISOR }
    }

    /// Measures how long the tasks of the current worker wait for a turn. The timers of sessions cannot show that, because
    /// a client that does not read can delay its own.
    async fn probe(self: Arc<Self>, clock: Clock, per_worker: impl Fn() -> usize) {
        let mut overloaded_until: Option<Instant> = None;
        loop {
            self.sessions_per_worker.store(per_worker(), Ordering::Relaxed);
            let due = clock.now() + PROBE_INTERVAL;
            tokio::time::sleep_until(due).await;
            let delay = clock.since(due);
            if delay > DELAY_MAX && self.is_crowded() {
                if overloaded_until.replace(clock.now() + OVERLOAD_HOLD).is_none() {
                    self.begin_overload(delay);
                }
            } else if overloaded_until.take_if(|until| *until <= due).is_some() {
                self.overloaded_workers.fetch_sub(1, Ordering::Relaxed);
            }
        }
    }

    fn begin_overload(&self, delay: Duration) {
        if self.overloaded_workers.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::info!(
                event = event::WORKERS_OVERLOADED,
                delay_ms = quorate_runtime::clock::milliseconds(delay),
                sessions_per_worker = self.sessions_per_worker.load(Ordering::Relaxed),
                "the workers are overloaded, so subscribers get heartbeats less often"
            );
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    /// The load of a node with one worker, which is measured while the supervisor exists.
    pub(in crate::context) async fn load_of(sessions: usize) -> (Arc<WorkerLoad>, Supervisor) {
        let (load, supervisor) = (Arc::<WorkerLoad>::default(), Supervisor::new("test"));
        load.watch(&supervisor, Clock::system(), move || sessions);
        sleep(PROBE_INTERVAL).await;
        (load, supervisor)
    }

    /// Lets time pass in which no task runs.
    pub(in crate::context) async fn stall(milliseconds: u64) {
        advance(Duration::from_millis(milliseconds)).await;
        sleep(PROBE_INTERVAL).await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_margin_grows_with_the_sessions_up_to_a_limit() {
        for (sessions, margin_ms) in
            [(1_000, 0), (2_000, 1_000), (20_000, 10_000), (usize::MAX, 10_000)]
        {
            assert_eq!(load_of(sessions).await.0.margin(true).as_millis(), margin_ms);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_worker_of_a_crowded_node_is_overloaded_for_a_while() {
        let ((small, unused), (crowded, _running)) = (load_of(1_000).await, load_of(1_001).await);
        stall(200).await;
        assert!(!crowded.is_overloaded());
        for _ in 0..2 {
            stall(400).await;
            sleep(Duration::from_secs(9)).await;
            assert!(crowded.is_overloaded() && !small.is_overloaded());
        }
        sleep(Duration::from_secs(2)).await;
        assert!(!crowded.is_overloaded());
        assert_eq!(unused.running(), 0);
    }
}
