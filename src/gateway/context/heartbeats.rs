//! When a session gets its heartbeats: at its usual interval while it is active, and less often while it is idle.
//!
//! The node decides alone, and each heartbeat tells the client when the next one is due. The session, its timer and its
//! event sources share one [`Heartbeats`]. Under [load](WorkerLoad), events alone do less to keep a session active.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::task::AtomicWaker;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::worker_load::{DELAY_MAX, WorkerLoad};

/// Between two heartbeats to an idle session. A NAT may forget a UDP flow after 30 s, and a QUIC client sends a
/// keep-alive packet after 20 s without any other.
const IDLE_HEARTBEAT: Duration = Duration::from_secs(10);
/// Heartbeats in a row without activity that make a session idle.
const QUIET_BEATS: u8 = 6;
/// Heartbeats for which a session counts as overloaded after late events.
const LATE_BEATS: u8 = 2;
/// Heartbeats of idle sessions are sent at multiples of this time, so that a thread wakes once for many of them.
const GRID_US: u64 = 100_000;
/// The shortest reconnect timeout that leaves an idle client enough time to notice a dead node and to find another one.
const RECONNECT_TIMEOUT_MIN_MS: u64 = 30_000;

/// Whether a session with this reconnect timeout survives the later failover of an idle client. One without a timeout
/// ends with its node in any case.
pub(crate) fn survives_idle_failover(reconnect_timeout_ms: u64) -> bool {
    reconnect_timeout_ms == 0 || reconnect_timeout_ms >= RECONNECT_TIMEOUT_MIN_MS
}

/// The heartbeat schedule of one connection.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    interval: Duration,
    may_idle: bool,
    /// Heartbeats since the last activity, up to [`QUIET_BEATS`].
    quiet_beats: AtomicU8,
    /// The session was idle and is active: its client has to learn of that at once.
    has_woken: AtomicBool,
    /// Heartbeats since the last activity other than events, up to [`QUIET_BEATS`].
    passive_beats: AtomicU8,
    /// The session has received events since the last heartbeat.
    has_events: AtomicBool,
    /// Heartbeats for which the session still counts as overloaded, because its events have waited in a large fan-out.
    late_beats: AtomicU8,
    /// The time from the last heartbeat of an idle session to the next, in milliseconds.
    idle_period_ms: AtomicU32,
    /// Heartbeats for which the session is still expected to have traffic. A new connection has not shown yet whether it has any.
    busy_beats: AtomicU8,
    load: Arc<WorkerLoad>,
    timer: AtomicWaker,
}

impl Heartbeats {
    /// `may_idle`: the client understands longer intervals, and has not chosen one itself.
    pub(crate) fn new(interval: Duration, may_idle: bool, load: Arc<WorkerLoad>) -> Self {
        Self {
            interval,
            may_idle,
            quiet_beats: AtomicU8::new(0),
            has_woken: AtomicBool::new(false),
            passive_beats: AtomicU8::new(QUIET_BEATS),
            has_events: AtomicBool::new(false),
            late_beats: AtomicU8::new(0),
            idle_period_ms: AtomicU32::new(0),
            busy_beats: AtomicU8::new(LATE_BEATS),
            load,
            timer: AtomicWaker::new(),
        }
    }

    /// The interval of an active session.
    pub(crate) fn interval(&self) -> Duration {
        self.interval
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.quiet_beats.load(Ordering::Relaxed) == QUIET_BEATS
    }

    /// The session has a command, a read or a call.
    pub(crate) fn note_activity(&self) {
        self.passive_beats.store(0, Ordering::Relaxed);
        self.activate();
    }

    /// The session receives events. On a crowded node, it takes two deliveries between two heartbeats to end idleness.
    /// Otherwise one update to all sessions would cause six more heartbeats for each of them.
    pub(crate) fn note_events(&self) {
        let is_first = !self.has_events.load(Ordering::Relaxed);
        self.has_events.store(true, Ordering::Relaxed);
        let stays_idle =
            self.is_idle() && self.load.is_crowded() && (is_first || self.is_overloaded());
        if !stays_idle {
            self.activate();
        }
    }

    /// The session's events have waited this long for their turn.
    pub(crate) fn note_delay(&self, delay: Duration) {
        if delay > DELAY_MAX && self.load.is_crowded() {
            self.late_beats.store(LATE_BEATS, Ordering::Relaxed);
        }
    }

    fn is_overloaded(&self) -> bool {
        self.late_beats.load(Ordering::Relaxed) > 0 || self.load.is_overloaded()
    }

    fn activate(&self) {
        if self.quiet_beats.load(Ordering::Relaxed) > 0
            && self.quiet_beats.swap(0, Ordering::Relaxed) == QUIET_BEATS
        {
            self.has_woken.store(true, Ordering::Release);
            self.timer.wake();
        }
    }

    /// Counts a heartbeat. If the session is idle, returns the longest time until the next one.
    pub(crate) fn count(&self, needs_quick_failover: impl FnOnce() -> bool) -> Option<Duration> {
        let is_passive = reaches_quiet(&self.passive_beats);
        let had_events = self.has_events.swap(false, Ordering::Relaxed);
        let is_overloaded = self.is_overloaded();
        let late_beats = self.late_beats.load(Ordering::Relaxed);
        self.late_beats.store(late_beats.saturating_sub(1), Ordering::Relaxed);
        let busy_beats = if had_events && is_overloaded {
            LATE_BEATS
        } else {
            self.busy_beats.load(Ordering::Relaxed)
        };
        self.busy_beats.store(busy_beats.saturating_sub(1), Ordering::Relaxed);
        if !self.may_idle || needs_quick_failover() {
            self.quiet_beats.store(0, Ordering::Relaxed);
            return None;
        }
        if is_passive && is_overloaded {
            self.quiet_beats.store(QUIET_BEATS, Ordering::Relaxed);
        }
        let margin = self.load.margin(is_overloaded);
        // A subscriber with traffic is slowed only as far as the number of sessions demands. A failover overloads the
        // remaining nodes, and their clients must still notice a second failure soon.
        let period = match busy_beats > 0 {
            true => margin.max(self.interval).min(IDLE_HEARTBEAT),
            false => IDLE_HEARTBEAT,
        };
        self.idle_period_ms.store(period.as_millis() as u32, Ordering::Relaxed);
        reaches_quiet(&self.quiet_beats).then(|| period + margin)
    }
}

/// Adds a heartbeat to a count, and returns whether that has reached [`QUIET_BEATS`].
fn reaches_quiet(beats: &AtomicU8) -> bool {
    let next = |beats: u8| (beats < QUIET_BEATS).then_some(beats + 1);
    let (Ok(before) | Err(before)) = beats.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
    before + 1 >= QUIET_BEATS
}

/// Says when a heartbeat is due. The first one is due at once.
#[derive(Debug)]
pub(crate) struct HeartbeatTimer {
    heartbeats: Arc<Heartbeats>,
    ticks: Interval,
    /// The origin of the grid, which is the same for all sessions of a node.
    origin: Instant,
    /// When the last heartbeat was due, until the next one has been planned.
    ticked: Option<Instant>,
}

impl HeartbeatTimer {
    pub(crate) fn new(heartbeats: Arc<Heartbeats>, origin: Instant) -> Self {
        let mut ticks = tokio::time::interval(heartbeats.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { heartbeats, ticks, origin, ticked: None }
    }

    /// Waits until a heartbeat is due. It is to be [counted](Heartbeats::count) before the next call. Cancel-safe.
    pub(crate) async fn tick(&mut self) {
        poll_fn(|context| self.poll_tick(context)).await;
    }

    pub(crate) fn poll_tick(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.heartbeats.may_idle {
            self.heartbeats.timer.register(context.waker());
            if self.heartbeats.has_woken.swap(false, Ordering::Acquire) {
                self.ticked = None;
                self.ticks.reset();
                return Poll::Ready(());
            }
        }
        if let Some(ticked) = self.ticked.take()
            && self.heartbeats.is_idle()
        {
            let run_us = ticked.saturating_duration_since(self.origin).as_micros() as u64;
            let period = Duration::from_millis(
                self.heartbeats.idle_period_ms.load(Ordering::Relaxed).into(),
            );
            self.ticks.reset_at(ticked + period - Duration::from_micros(run_us % GRID_US));
        }
        self.ticked = Some(ready!(self.ticks.poll_tick(context)));
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::worker_load::tests::{load_of, stall};
    use quorate_runtime::clock::Clock;

    const INTERVAL: Duration = Duration::from_secs(2);

    fn timer(may_idle: bool) -> HeartbeatTimer {
        HeartbeatTimer::new(
            Arc::new(Heartbeats::new(INTERVAL, may_idle, Arc::default())),
            Clock::system().now(),
        )
    }

    /// The times of the next heartbeats in milliseconds, and whether each announces a longer interval.
    async fn beats(timer: &mut HeartbeatTimer, count: usize, is_needed: bool) -> Vec<(u128, bool)> {
        let mut beats = Vec::new();
        for _ in 0..count {
            timer.tick().await;
            let is_idle = timer.heartbeats.count(|| is_needed).is_some();
            beats.push((Clock::system().since(timer.origin).as_millis(), is_idle));
        }
        beats
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_session_beats_less_often_until_it_is_active() {
        let mut timer = timer(true);
        let first = beats(&mut timer, 7, false).await;
        assert_eq!(first[4..], [(8_000, false), (10_000, true), (20_000, true)]);
        assert!(tokio::time::timeout(Duration::from_millis(3_030), timer.tick()).await.is_err());
        timer.heartbeats.note_activity();
        let later = beats(&mut timer, 8, false).await;
        assert_eq!(later[..2], [(23_030, false), (25_030, false)]);
        assert_eq!(later[5..], [(33_030, true), (43_000, true), (53_000, true)]);
    }

    #[tokio::test(start_paused = true)]
    async fn other_sessions_keep_their_interval() {
        let steady: Vec<_> = (0..20).map(|beat| (2_000 * beat, false)).collect();
        assert_eq!(beats(&mut timer(false), 20, false).await, steady);
        assert_eq!(beats(&mut timer(true), 20, true).await, steady);
        let (mut active, mut seen) = (timer(true), Vec::new());
        for _ in 0..4 {
            seen.extend(beats(&mut active, 5, false).await);
            active.heartbeats.note_activity();
        }
        assert_eq!(seen, steady);
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_update_leaves_the_sessions_of_a_crowded_node_idle() {
        let (load, _running) = load_of(10_000).await;
        let heartbeats = Heartbeats::new(INTERVAL, true, load);
        while heartbeats.count(|| false).is_none() {}
        for _ in 0..3 {
            heartbeats.note_events();
            assert_eq!(heartbeats.count(|| false), Some(Duration::from_secs(11)));
        }
        heartbeats.note_events();
        heartbeats.note_events();
        assert_eq!(heartbeats.count(|| false), None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overloaded_node_slows_only_the_heartbeats_of_mere_subscribers() {
        let (load, _running) = load_of(10_000).await;
        let [subscriber, writer, handler, fixed] = [true, true, true, false]
            .map(|may_idle| Heartbeats::new(INTERVAL, may_idle, Arc::clone(&load)));
        writer.note_activity();
        let are_idle = || {
            [(&subscriber, false), (&writer, false), (&handler, true), (&fixed, false)].map(
                |(heartbeats, is_needed)| {
                    heartbeats.note_events();
                    heartbeats.note_events();
                    heartbeats.count(|| is_needed).is_some()
                },
            )
        };
        assert_eq!(are_idle(), [false; 4]);
        stall(400).await;
        assert_eq!([are_idle(), are_idle()], [[true, false, false, false]; 2]);
        assert!(!subscriber.has_woken.load(Ordering::Relaxed));
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(are_idle(), [false; 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_fan_out_slows_only_the_heartbeats_of_its_receivers() {
        let (load, _running) = load_of(20_000).await;
        let intervals = [2_000, 10].map(|delay_ms| {
            let heartbeats = Heartbeats::new(INTERVAL, true, Arc::clone(&load));
            heartbeats.note_delay(Duration::from_millis(delay_ms));
            heartbeats.note_events();
            [(); 3].map(|()| heartbeats.count(|| false).unwrap_or(INTERVAL).as_secs())
        });
        assert_eq!(intervals, [[20, 20, 12], [2, 2, 2]]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overload_slows_busy_subscribers_in_proportion_to_their_number() {
        let (load, _running) = load_of(2_500).await;
        let heartbeats = Arc::new(Heartbeats::new(INTERVAL, true, load));
        stall(400).await;
        let mut timer = HeartbeatTimer::new(Arc::clone(&heartbeats), Clock::system().now());
        timer.tick().await;
        assert_eq!(heartbeats.count(|| false), Some(Duration::from_millis(3_250)));
        assert_eq!(
            beats(&mut timer, 3, false).await,
            [(2_000, true), (4_000, true), (14_000, true)]
        );
    }

    #[test]
    fn a_short_reconnect_timeout_needs_a_quick_failover() {
        assert_eq!([0, 1, 29_999, 30_000].map(survives_idle_failover), [true, false, false, true]);
    }
}
