//! Whether this node sees a quorum.
//!
//! A leader that is a quorum alone always does. Any other leader does by the newest acknowledgement
//! of a quorum; a follower by its last contact with a leader (that it still names one proves
//! nothing). The quorum is lost when the newest sign is older than `cluster.quorum_timeout`, which slow links
//! and disks lengthen.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::background::configured_quorum::QuorumGate;
use crate::cluster::Peers;
use crate::consensus::pace::Pace;
use crate::consensus::state_store::Raft;
use crate::members::contacts::silences;
use crate::status::Quorum;
use quorate_runtime::clock::{Clock, milliseconds};
use quorate_runtime::supervisor::StopSignal;
use quorate_runtime::telemetry::event;

/// Interval at which the signs are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// When a leader's message was last accepted, as recorded by the lanes; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct LeaderContact {
    clock: Clock,
    started: Instant,
    /// Milliseconds from the start to the newest contact, plus one; zero before the first.
    last_seen_ms: Arc<AtomicU64>,
}

impl LeaderContact {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, started: clock.now(), last_seen_ms: Arc::default() }
    }

    /// Records that a leader's message was accepted just now.
    pub(crate) fn record(&self) {
        let now_ms = milliseconds(self.clock.since(self.started));
        self.last_seen_ms.fetch_max(now_ms + 1, Ordering::Relaxed);
    }

    fn last(&self) -> Option<Instant> {
        let last_seen_ms = self.last_seen_ms.load(Ordering::Relaxed).checked_sub(1)?;
        Some(self.started + Duration::from_millis(last_seen_ms))
    }
}

/// Whether the node is quorate; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct QuorumView {
    quorum: Arc<watch::Sender<Quorum>>,
    sight: Arc<Mutex<Sight>>,
}

/// How long there has been a quorum, by its signs and the lease that each of them grants.
#[derive(Debug)]
struct Sight {
    started: Instant,
    /// End of the newest sign's lease.
    until: Instant,
    /// Time up to the newest sign that no lease covers.
    lost: Duration,
}

impl Sight {
    fn new(started: Instant) -> Self {
        Self { started, until: started, lost: Duration::ZERO }
    }

    /// Records at `now` that there was a quorum at `sign`. Time that had passed without a lease is never counted, also if
    /// a late sign or a longer lease covers it: log time would jump.
    fn note(&mut self, now: Instant, sign: Instant, lease: Duration) {
        let until = sign + lease;
        if until > self.until.max(now) {
            self.lost += now.saturating_duration_since(self.until);
            self.until = until;
        }
    }

    /// The quorate time up to `now`; never decreases.
    fn quorate(&self, now: Instant) -> Duration {
        let seen = now.min(self.until).saturating_duration_since(self.started);
        seen.saturating_sub(self.lost)
    }
}

impl QuorumView {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            quorum: Arc::new(watch::Sender::new(Quorum::NotYet)),
            sight: Arc::new(Mutex::new(Sight::new(clock.now()))),
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Quorum> {
        self.quorum.subscribe()
    }

    pub(crate) fn is_quorate(&self) -> bool {
        self.quorum.borrow().is_quorate()
    }

    /// How long this node has been quorate since it started, up to `now`: the source of log time.
    pub(crate) fn quorate(&self, now: Instant) -> Duration {
        self.sight().quorate(now)
    }

    fn sight(&self) -> MutexGuard<'_, Sight> {
        self.sight.lock()
    }
}

/// The task that checks for a quorum.
#[derive(Debug)]
pub(crate) struct QuorumWatch {
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    pub(crate) contact: LeaderContact,
    pub(crate) view: QuorumView,
    pub(crate) clock: Clock,
    /// The leader's lease: the longest election timeout.
    pub(crate) lease: Duration,
    /// Without a sign for this long the quorum is lost.
    pub(crate) patience: Duration,
    pub(crate) gate: QuorumGate,
    /// How much longer both take on this network.
    pub(crate) pace: Pace,
}

impl QuorumWatch {
    /// Runs until `stop`.
    pub(crate) async fn run(self, mut stop: StopSignal) {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // A node that stops leading has not had contact with the next leader yet: its last sign
        // remains valid.
        let mut newest = None;
        loop {
            tokio::select! {
                () = stop.stopped() => return,
                _ = tick.tick() => {
                    let now = self.clock.now();
                    newest = newest.max(self.newest_sign(now));
                    self.check(now, newest);
                }
            }
        }
    }

    fn check(&self, now: Instant, sign: Option<Instant>) {
        if let Some(sign) = sign {
            self.view.sight().note(now, sign, self.pace.stretched(self.lease));
        }
        let in_sight = sign.is_some_and(|sign| now < sign + self.pace.stretched(self.patience));
        self.view.quorum.send_if_modified(|quorum| {
            let next = match (*quorum, in_sight) {
                (_, true) => Quorum::Quorate,
                (Quorum::NotYet, false) => Quorum::NotYet,
                (_, false) => Quorum::Lost,
            };
            let changed = next != *quorum;
            if changed {
                match next {
                    Quorum::Lost => {
                        tracing::warn!(event = event::QUORUM_LOST, "the quorum is lost");
                    }
                    _ => tracing::info!(event = event::QUORUM_REGAINED, "this node sees a quorum"),
                }
            }
            *quorum = next;
            changed
        });
    }

    fn newest_sign(&self, now: Instant) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            self.gate.publish(false);
            // A leader that serves nothing itself is no sign of a quorum.
            let is_closed = self.gate.is_closed_by(metrics.current_leader);
            return self.contact.last().filter(|_| !is_closed);
        }
        let mut voters = metrics.membership_config.voter_ids();
        if voters.next() == Some(metrics.id) && voters.next().is_none() {
            self.gate.publish(false);
            return Some(now);
        }
        let majority = metrics.last_quorum_acked.map(|at| now - at.elapsed())?;
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let Some(wanted) = self.gate.wanted_of(voters.len()) else { return Some(majority) };
        // The gate counts this node and those it has had contact with; the oldest contact among
        // them decides.
        let mut contacts: Vec<Instant> = silences(&metrics, &self.peers)
            .into_iter()
            .filter(|(id, _)| voters.contains(id))
            .filter_map(|(_, silence)| now.checked_sub(silence))
            .collect();
        contacts.push(now);
        contacts.sort_unstable_by(|one, other| other.cmp(one));
        let oldest = contacts.get(wanted.saturating_sub(1)).copied();
        let patience = self.pace.stretched(self.patience);
        self.gate.publish(oldest.is_none_or(|oldest| now >= oldest + patience));
        oldest.map(|oldest| majority.min(oldest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outage_does_not_count_though_the_time_was_not_read_in_it() {
        let start = Clock::system().now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let lease = Duration::from_millis(300);
        let mut sight = Sight::new(start);
        let quorate = |sight: &Sight, ms: u64| milliseconds(sight.quorate(at(ms)));
        assert_eq!(quorate(&sight, 100), 0);
        sight.note(at(100), at(100), lease);
        sight.note(at(200), at(200), lease);
        assert_eq!(quorate(&sight, 250), 150);
        // Until the lease of the newest sign ends, at 500; then from the next sign on.
        sight.note(at(60_000), at(60_000), lease);
        assert_eq!(quorate(&sight, 60_010), 410);
        sight.note(at(60_000), at(60_000), lease);
        assert_eq!(quorate(&sight, 90_000), 700);
        assert_eq!(quorate(&sight, 90_001), 700);
    }

    #[tokio::test(start_paused = true)]
    async fn a_longer_lease_does_not_count_time_that_has_passed() {
        let start = Clock::system().now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut sight = Sight::new(start);
        sight.note(at(0), at(0), Duration::from_millis(300));
        sight.note(at(1_400), at(0), Duration::from_millis(1_500));
        assert_eq!([1_400, 2_000].map(|ms| milliseconds(sight.quorate(at(ms)))), [300, 400]);
    }
}
