//! Compares the voters' clocks, and sets this node's wall time to their common time.
//!
//! Between two rounds the monotonic clock carries the common time, so a jump of this machine's clock alone has no effect.

mod estimate;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;

pub(crate) use self::estimate::Standing;
use self::estimate::{Estimate, Reading, Round, Span, TOLERANCE_US};
use crate::core::Core;
use crate::members::peer_rpc;
use quorate_domain::id::NodeId;
use quorate_runtime::clock::CLOCK_OFFSET_MS_MAX;
use quorate_runtime::telemetry::event;

/// Pause between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Pause between two rounds of a node that waits for its first result, and between two checks for a jump of the machine's clock.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Time limit of one request, without the way.
const ASK_PATIENCE: Duration = Duration::from_secs(1);
/// How long a quorum that does not know the time waits for further voters before it acts on a guess.
const GUESS_PATIENCE: Duration = Duration::from_secs(3);

/// The state of the task.
struct Comparison {
    core: Arc<Core>,
    /// `None` until there is a result. The node's wall time is that of its machine until then.
    estimate: Option<Estimate>,
    /// The last message on this machine's clock said that it differs.
    has_logged_offset: bool,
}

/// Keeps the node's wall time at the common time; never returns.
pub(crate) async fn run(core: Arc<Core>) {
    let mut comparison = Comparison { core, estimate: None, has_logged_offset: false };
    loop {
        let before = comparison.own_clock();
        comparison.compare().await;
        comparison.log_offset();
        comparison.pause(before).await;
    }
}

impl Comparison {
    fn own_clock(&self) -> Span {
        let clock = self.core.clock;
        let (before_us, wall_us) = (clock.steady_us(), clock.machine_us());
        Span::of(wall_us, before_us, clock.steady_us())
    }

    /// Waits for the next round. A jump of the machine's clock ends the pause: the machine may have slept.
    async fn pause(&self, before: Span) {
        let clock = self.core.clock;
        let until = clock.now() + ROUND_INTERVAL;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let jump_us = self.own_clock().earliest.saturating_sub(before.earliest);
            let has_jumped = jump_us.saturating_abs() >= TOLERANCE_US;
            if has_jumped || !clock.is_compared() || clock.now() >= until {
                return;
            }
        }
    }

    /// Asks all connected voters at once, so that the readings are of the same moment.
    async fn compare(&mut self) {
        let core = Arc::clone(&self.core);
        let roster = core.peers.roster();
        let votes = roster.voters().any(|voter| voter.id == core.member.id);
        let voters = roster.voters().count();
        let asked = roster.voters().filter(|voter| voter.id != core.member.id);
        let mut answers: FuturesUnordered<_> = asked.map(|voter| read(&core, voter.id)).collect();
        let own = votes.then(|| self.own_clock());
        let (logged, is_in_use) = (self.logged(), core.clock.is_compared());
        let mut round = Round { voters, own, others: Vec::new(), timeless: 0, logged, is_in_use };
        while let Some(answer) = answers.next().await {
            match answer {
                Answer::Time(reading) => round.others.push(reading),
                Answer::Timeless => round.timeless += 1,
                Answer::Missing => continue,
            }
            // A starting node does not wait for a silent voter.
            if !core.clock.is_compared() {
                let known = round.decide(self.former()).filter(|next| next.standing.is_known);
                known.into_iter().for_each(|known| self.adopt(known, &round));
            }
        }
        let has_waited = self.has_waited();
        round.logged = self.logged();
        match round.decide(self.former()) {
            Some(next) => self.adopt(next, &round),
            None => core.rpc_server.time_standing.lock().has_majority = false,
        }
        if round.awaits_upgrade() {
            core.clock.mark_compared();
        } else if has_waited && !core.clock.is_compared() {
            tracing::warn!(
                event = event::TIME_GUESSED,
                fix = "correct the wrong clock, or start the missing voters",
                "no majority of the voters agrees on the time, so the earlier clock is used"
            );
            core.clock.mark_compared();
        }
    }

    /// The stamp of the newest applied entry, as an offset from the steady time.
    fn logged(&self) -> i64 {
        let logged_ms = self.core.log_state.state.lock().machine.wall_time_ms();
        let logged_us = i64::try_from(logged_ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
        logged_us.saturating_sub(self.core.clock.steady_us())
    }

    fn former(&self) -> Estimate {
        let first = || Estimate { time: self.own_clock().earliest, standing: Standing::default() };
        self.estimate.unwrap_or_else(first)
    }

    fn adopt(&mut self, next: Estimate, round: &Round) {
        let is_sole_voter = round.voters == 1 && round.own.is_some();
        self.core.clock.set_common((!is_sole_voter).then_some(next.time));
        *self.core.rpc_server.time_standing.lock() = next.standing;
        self.estimate = Some(next);
        if next.standing.is_known || round.voters == 1 {
            self.core.clock.mark_compared();
        }
    }

    /// Whether a guess would not become better soon. It needs the end of the log, which is applied once an entry of this term is.
    fn has_waited(&self) -> bool {
        let term = self.core.raft.metrics().borrow_watched().current_term;
        self.core.quorum.quorate(self.core.clock.now()) >= GUESS_PATIENCE
            && self.core.log_state.state.last().is_some_and(|last| last.term >= term)
    }

    /// Logs when the machine's clock begins to differ, and when it is well within the limit again.
    fn log_offset(&mut self) {
        let offset_ms = self.core.clock.offset_ms();
        let limit = CLOCK_OFFSET_MS_MAX / if self.has_logged_offset { 2 } else { 1 };
        let differs = offset_ms.unsigned_abs() >= limit && self.core.clock.is_compared();
        match (std::mem::replace(&mut self.has_logged_offset, differs), differs) {
            (false, true) => tracing::warn!(
                event = event::CLOCK_DIFFERS,
                offset_ms,
                fix = "correct the clock, and check the time synchronization",
                "this machine's clock differs from the voters' common time, which the node uses instead"
            ),
            (true, false) => tracing::info!(
                event = event::CLOCK_AGREES,
                "this machine's clock agrees with the voters' common time again"
            ),
            _ => {}
        }
    }
}

/// What a voter contributes to a round.
enum Answer {
    Time(Reading),
    /// It runs an earlier release.
    Timeless,
    Missing,
}

async fn read(core: &Core, voter: NodeId) -> Answer {
    let before_us = core.clock.steady_us();
    let answer = peer_rpc::time(&core.peers, voter.0, ASK_PATIENCE).await;
    let after_us = core.clock.steady_us();
    let span = |wall_us| Span::of(wall_us, before_us, after_us);
    let took = Duration::from_micros(after_us.abs_diff(before_us));
    match answer {
        // This process was paused, and such a wide span would hide a wrong clock.
        Ok(Some(_)) if took > ASK_PATIENCE + core.peers.round_trip(voter.0) * 2 => Answer::Missing,
        Ok(Some(time)) => Answer::Time(Reading {
            clock: span(time.machine_us),
            common: span(time.common_us),
            standing: time.standing,
        }),
        Ok(None) => Answer::Timeless,
        Err(_) => Answer::Missing,
    }
}
