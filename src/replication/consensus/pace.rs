//! How slowly the Raft library's clock runs on this node.
//!
//! The library's timers are settings, and fixed. Between nodes that are far apart, or on slow disks, they would end
//! before a vote or the answer to a heartbeat can be there: nobody would be elected, or no leader would stay. So the
//! library measures time by another clock (see [`runtime`](super::runtime)), which runs slower by a factor where
//! messages and flushes take long. Heartbeats, leases and election timeouts become longer together and keep their
//! relations. On a quick network the factor is 1.
//!
//! Nothing that is acknowledged or read relies on these times: votes decide who leads, and reads ask a quorum.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::settings::Timing;

tokio::task_local! {
    /// The pace of the node that the library's task belongs to.
    static PACE: Option<Pace>;
}

/// The factor 1, in the unit of factors.
const ONE: u32 = 1_000;
/// The slowest clock: with the default timers a lease of 12 s.
const SLOWEST: u32 = 40 * ONE;
/// Failed elections that make the next timeouts longer, each by half.
const FAILURES_COUNTED: u32 = 8;
/// Flushes whose median counts. A single long one, as when a file is created, changes nothing.
const FLUSHES_KEPT: usize = 9;
/// A slow flush counts for this long after its end. An idle node has no newer flushes that would replace it.
const FLUSH_MEMORY: Duration = Duration::from_secs(10);
/// A flush that takes longer is a stall of the disk, as when it is full: all that wait for it count as one.
const STALL: Duration = Duration::from_secs(1);

/// The pace of one node; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Pace {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    timing: Timing,
    factor: AtomicU32,
    measured: Mutex<Measured>,
}

#[derive(Debug, Default)]
struct Measured {
    /// The end and the duration of the last flushes.
    flushes: VecDeque<(Instant, Duration)>,
    /// When the newest stall ended.
    stalled_until: Option<Instant>,
    /// The newest vote of another node that arrived.
    vote: Option<Duration>,
    delays: Delays,
    successor: Option<Successor>,
}

/// The member that leadership is transferred to.
#[derive(Debug, Clone, Copy)]
struct Successor {
    /// How long it may take to ask for votes.
    way: Duration,
    /// Until when the timers allow for that.
    until: Instant,
    /// When its request for votes is overdue. A repetition of the transfer does not move this.
    due: Instant,
}

impl Measured {
    /// How long a flush takes at present: the median of the last ones, but no more than the longest recent one.
    fn flush(&self, now: Instant) -> Duration {
        let mut flushes: Vec<Duration> = self.flushes.iter().map(|(_, took)| *took).collect();
        flushes.sort_unstable();
        let median = flushes.get(flushes.len() / 2).copied().unwrap_or_default();
        let recent = self.flushes.iter().filter(|(ended, _)| now < *ended + FLUSH_MEMORY);
        median.min(recent.map(|(_, took)| *took).max().unwrap_or_default())
    }
}

/// What an election waits for at present.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Delays {
    /// To the farthest member that a quorum may need.
    pub(crate) round_trip: Duration,
    /// From the request to flush something to its end.
    pub(crate) flush: Duration,
    /// Elections since the last leader that nobody has won.
    pub(crate) failures: u32,
}

impl Delays {
    /// How much slower the clock has to run, in thousandths.
    fn factor(self, timing: &Timing) -> u32 {
        // One heartbeat to each follower is under way at a time: the newest proof of its quorum that a leader has may
        // be two round trips and a heartbeat old.
        let lease = self.round_trip * 5 / 2 + timing.heartbeat * 2;
        // Another candidate must not stand up while a vote is on its way and being flushed.
        let vote = self.round_trip + self.flush * 5 / 4;
        let needed = share(lease, timing.election_max).max(share(vote, timing.election_min));
        let failures = self.failures.min(FAILURES_COUNTED);
        let longer = (0..failures).fold(needed.max(ONE), |factor, _| factor.saturating_mul(3) / 2);
        longer.min(SLOWEST)
    }
}

/// `part` of `whole`, in thousandths.
fn share(part: Duration, whole: Duration) -> u32 {
    let share = part.as_micros().saturating_mul(ONE.into()) / whole.as_micros().max(1);
    u32::try_from(share).unwrap_or(u32::MAX)
}

impl Pace {
    /// The pace for these timers, on a quick network at first.
    pub(crate) fn new(timing: Timing) -> Self {
        let measured = Mutex::default();
        Self { inner: Arc::new(Inner { timing, factor: AtomicU32::new(ONE), measured }) }
    }

    /// Runs the library's own code at this pace, and every task that it spawns.
    pub(crate) fn scope<F: Future>(&self, library: F) -> impl Future<Output = F::Output> {
        PACE.scope(Some(self.clone()), library)
    }

    /// Runs `task` at the pace of the task that spawns it.
    pub(super) fn inherited<F: Future>(task: F) -> impl Future<Output = F::Output> {
        PACE.scope(Self::current(), task)
    }

    /// None outside of the library's tasks, where time has its usual speed.
    fn current() -> Option<Self> {
        PACE.try_with(Clone::clone).ok().flatten()
    }

    fn current_factor() -> u32 {
        let factor = PACE.try_with(|pace| pace.as_ref().map(Self::factor));
        factor.ok().flatten().unwrap_or(ONE)
    }

    fn factor(&self) -> u32 {
        self.inner.factor.load(Ordering::Relaxed)
    }

    fn measured(&self) -> MutexGuard<'_, Measured> {
        self.inner.measured.lock()
    }

    /// Whether the timers are longer than in the settings.
    pub(crate) fn is_slow(&self) -> bool {
        self.factor() > ONE
    }

    /// How long a timer of the settings really takes now.
    pub(crate) fn stretched(&self, timer: Duration) -> Duration {
        stretched(timer, self.factor())
    }

    /// The shortest election timeout now.
    pub(crate) fn election_min(&self) -> Duration {
        self.stretched(self.inner.timing.election_min)
    }

    /// How long a timer takes for a call to a member at this distance, which may be further away than any that a quorum needs.
    fn stretched_for(&self, timer: Duration, round_trip: Duration) -> Duration {
        let needed = Delays { round_trip, ..Delays::default() }.factor(&self.inner.timing);
        stretched(timer, needed.max(self.factor()))
    }

    /// How long an answer to a heartbeat is waited for. The next heartbeat is sent after it.
    pub(super) fn heartbeat_patience(&self, round_trip: Duration) -> Duration {
        match self.inner.timing.are_deadlines_short {
            true => self.inner.timing.heartbeat * 3 / 4,
            false => self.stretched_for(self.inner.timing.election_min, round_trip),
        }
    }

    /// How long a vote is waited for: until it is certain that this election is over.
    pub(super) fn vote_patience(&self, round_trip: Duration) -> Duration {
        match self.inner.timing.are_deadlines_short {
            true => self.inner.timing.election_min * 3 / 4,
            false => self.stretched_for(self.inner.timing.election_max * 2, round_trip),
        }
    }

    /// Records how long a flush of the log took that was requested at `given`.
    pub(super) fn flushed(&self, given: Instant, took: Duration) {
        let mut measured = self.measured();
        if measured.stalled_until.is_some_and(|until| given < until) {
            return;
        }
        let ended = given + took;
        if took > STALL {
            measured.stalled_until = Some(ended);
        }
        let was_idle =
            measured.flushes.back().is_some_and(|(last, _)| ended >= *last + FLUSH_MEMORY);
        if measured.flushes.len() == FLUSHES_KEPT {
            measured.flushes.pop_front();
        }
        measured.flushes.push_back((ended, took));
        if was_idle {
            // This may be the flush of a vote. The library checks its election timeout right after it.
            measured.delays.flush = measured.flush(ended);
            self.set_factor(measured.delays);
        }
    }

    /// Records how long another node's vote took.
    pub(super) fn voted(&self, took: Duration) {
        self.measured().vote = Some(took);
    }

    /// Leadership is transferred to a member at this distance. Closer ones must not campaign while it receives the rest of
    /// the log, asks for votes, and sends its first heartbeat.
    pub(crate) fn await_successor(&self, round_trip: Duration, now: Instant) {
        let mut measured = self.measured();
        let repeated = measured.successor.filter(|successor| now < successor.until);
        let due = repeated.map_or(now + round_trip * 3, |successor| successor.due);
        let (way, until) = (round_trip * 2, now + round_trip * 5);
        measured.successor = Some(Successor { way, until, due });
    }

    /// Whether the successor's request for votes may still be on its way. The library's leader gives a transfer one election
    /// timeout, at the pace from before the transfer, and then campaigns itself.
    pub(super) fn expects_successor(&self, now: Instant) -> bool {
        self.measured().successor.is_some_and(|successor| now < successor.due)
    }

    /// The round trip that a transfer of leadership needs now; zero without one.
    pub(crate) fn successor_way(&self, now: Instant) -> Duration {
        self.measured()
            .successor
            .filter(|successor| now < successor.until)
            .map_or(Duration::ZERO, |successor| successor.way)
    }

    /// Adapts the clock to the network and the disk as they are now.
    pub(crate) fn adapt(&self, round_trip: Duration, failures: u32, now: Instant) {
        let mut measured = self.measured();
        measured.delays = Delays { round_trip, flush: measured.flush(now), failures };
        self.set_factor(measured.delays);
    }

    fn set_factor(&self, delays: Delays) {
        if !self.inner.timing.are_deadlines_short {
            self.inner.factor.store(delays.factor(&self.inner.timing), Ordering::Relaxed);
        }
    }

    /// Why an election takes long, and the setting that is about it; `None` if it should not.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let Measured { vote, delays, .. } = &*self.measured();
        let expected = delays.round_trip + delays.flush;
        let vote = vote.map_or(expected, |vote| vote.max(expected));
        let election_min = self.inner.timing.election_min;
        if vote * 2 < election_min && delays.failures == 0 {
            return None;
        }
        // Rounded, so that the text stays the same for a while.
        let about = |time: Duration| time.as_millis().div_ceil(10) * 10;
        let (vote, least) = (about(vote), election_min.as_millis());
        let (way, flush) = (about(delays.round_trip), about(delays.flush));
        Some(format!(
            "votes take {vote} ms (round trip {way} ms, flush {flush} ms) and cluster.election_min is {least} ms, so \
             elections take longer"
        ))
    }
}

fn stretched(timer: Duration, factor: u32) -> Duration {
    if factor == ONE { timer } else { timer.saturating_mul(factor) / ONE }
}

/// How long what the library takes for `timer` really is.
pub(super) fn real(timer: Duration) -> Duration {
    stretched(timer, Pace::current_factor())
}

/// What the library takes `real` time for.
pub(super) fn felt(real: Duration) -> Duration {
    match Pace::current_factor() {
        ONE => real,
        factor => real.saturating_mul(ONE) / factor,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn factor(round_trip: u64, flush: u64, failures: u32) -> u32 {
        let delays = Delays { round_trip: ms(round_trip), flush: ms(flush), failures };
        delays.factor(&Timing::default())
    }

    #[test]
    fn timers_are_as_set_on_a_good_network_and_longer_where_answers_take_longer() {
        for (round_trip, flush) in [(0, 0), (1, 5), (30, 60), (70, 60), (1, 100)] {
            assert_eq!(factor(round_trip, flush, 0), ONE, "{round_trip} ms, flush {flush} ms");
        }
        for round_trip in [1, 10, 30, 70, 130, 250] {
            for flush in [0, 20, 60, 100, 400] {
                let factor = factor(round_trip, flush, 0);
                let (lease, least) = (stretched(ms(300), factor), stretched(ms(150), factor));
                assert!(lease > ms(2 * round_trip + 50), "a leader keeps its office: {lease:?}");
                assert!(least >= ms(round_trip + flush), "a vote arrives in time: {least:?}");
                assert!(lease <= ms(300 + 3 * (round_trip + flush)), "no longer than needed");
            }
        }
    }

    #[test]
    fn each_failed_election_makes_the_next_timeouts_longer_up_to_a_bound() {
        let factors: Vec<u32> = (0..12).map(|failures| factor(1, 0, failures)).collect();
        assert_eq!(factors[..4], [1_000, 1_500, 2_250, 3_375]);
        assert!(factors.is_sorted());
        assert_eq!(factors[8], factors[11], "bounded");
        assert_eq!(factor(100_000, 100_000, 12), SLOWEST);
    }

    #[test]
    fn the_median_of_the_last_flushes_counts() {
        let pace = Pace::new(Timing::default());
        for took in [900, 1, 1, 2, 1] {
            pace.flushed(Clock::system().now(), ms(took));
        }
        pace.adapt(ms(1), 0, Clock::system().now());
        assert!(!pace.is_slow());
        assert_eq!(pace.obstacle(), None);
        for _ in 0..FLUSHES_KEPT {
            pace.flushed(Clock::system().now(), ms(240));
        }
        pace.adapt(ms(10), 0, Clock::system().now());
        assert_eq!(pace.stretched(ms(150)).as_millis(), 309);
        let said = pace.obstacle().unwrap();
        assert!(said.contains("votes take 250 ms (round trip 10 ms, flush 240 ms)"), "{said}");
        assert!(said.contains("cluster.election_min is 150 ms"), "{said}");
    }

    #[test]
    fn one_stall_counts_once_and_a_disk_that_always_stalls_is_slow() {
        let (pace, start) = (Pace::new(Timing::default()), Clock::system().now());
        for _ in 0..FLUSHES_KEPT {
            pace.flushed(start, ms(1));
        }
        for given in (0..2_500).step_by(100) {
            pace.flushed(start + ms(given), ms(2_500 - given));
        }
        pace.adapt(ms(1), 0, Clock::system().now());
        assert!(!pace.is_slow());
        for given in 25..150 {
            pace.flushed(start + ms(100 * given), ms(2_000));
        }
        pace.adapt(ms(1), 0, Clock::system().now());
        assert!(pace.election_min() > ms(2_000));
    }

    /// A pace after nine flushes of 2.5 s, and the end of the last one.
    fn after_slow_flushes() -> (Pace, Instant) {
        let (pace, mut now) = (Pace::new(Timing::default()), Clock::system().now());
        for _ in 0..FLUSHES_KEPT {
            pace.flushed(now, ms(2_500));
            now += ms(2_500);
        }
        (pace, now)
    }

    #[test]
    fn an_idle_node_forgets_slow_flushes() {
        let (pace, end) = after_slow_flushes();
        pace.adapt(ms(0), 0, end + ms(9_000));
        assert_eq!(pace.election_min().as_millis(), 3_124);
        pace.adapt(ms(0), 0, end + ms(10_000));
        assert_eq!(pace.election_min(), ms(150));
        pace.flushed(end + ms(20_000), ms(2));
        pace.adapt(ms(0), 0, end + ms(20_050));
        assert_eq!(pace.election_min(), ms(150), "a fast flush does not bring them back");
    }

    #[test]
    fn the_first_flush_after_an_idle_time_shows_that_the_disk_is_still_slow() {
        let (pace, end) = after_slow_flushes();
        pace.adapt(ms(0), 0, end + ms(60_000));
        pace.flushed(end + ms(60_000), ms(2_500));
        assert_eq!(pace.election_min().as_millis(), 3_124);
    }

    #[test]
    fn one_slow_flush_of_an_idle_node_with_a_fast_disk_changes_nothing() {
        let (pace, start) = (Pace::new(Timing::default()), Clock::system().now());
        for _ in 0..FLUSHES_KEPT {
            pace.flushed(start, ms(1));
        }
        pace.flushed(start + ms(60_000), ms(2_500));
        pace.adapt(ms(0), 0, start + ms(62_500));
        assert_eq!(pace.election_min(), ms(150));
    }

    #[test]
    fn deadlines_hold_what_a_far_node_with_a_slow_disk_needs() {
        let pace = Pace::new(Timing::default());
        for _ in 0..FLUSHES_KEPT {
            pace.flushed(Clock::system().now(), ms(400));
        }
        pace.adapt(ms(250), 0, Clock::system().now());
        assert!(pace.heartbeat_patience(ms(250)) > ms(300));
        // The log may have been flushing something else when the vote arrived.
        assert!(pace.vote_patience(ms(250)) > ms(250 + 2 * 400));
    }

    #[test]
    fn a_successor_is_expected_for_three_round_trips_however_often_it_is_asked() {
        let (pace, start) = (Pace::new(Timing::default()), Clock::system().now());
        assert!(!pace.expects_successor(start));
        pace.await_successor(ms(100), start);
        pace.await_successor(ms(100), start + ms(200));
        assert!(pace.expects_successor(start + ms(299)));
        assert!(!pace.expects_successor(start + ms(300)));
        pace.await_successor(ms(100), start + ms(5_000));
        assert!(pace.expects_successor(start + ms(5_299)), "another transfer");
    }

    #[tokio::test]
    async fn only_the_librarys_tasks_have_its_clock() {
        let pace = Pace::new(Timing::default());
        pace.adapt(ms(1), 2, Clock::system().now());
        let inside = pace.scope(async {
            let task = Pace::inherited(async { real(ms(100)) });
            (real(ms(100)), felt(ms(225)), task.await)
        });
        assert_eq!(inside.await, (ms(225), ms(100), ms(225)));
        assert_eq!((real(ms(100)), felt(ms(225))), (ms(100), ms(225)));
    }
}
