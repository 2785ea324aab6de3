//! Keeps the pace of the Raft library's clock: see [`Pace`].

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::cluster::{Peers, RosterEntry};
use crate::consensus::pace::Pace;
use crate::consensus::state_store::Raft;
use quorate_runtime::supervisor::StopSignal;

/// The task.
#[derive(Debug)]
pub(crate) struct PaceKeeper {
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    pub(crate) pace: Pace,
    /// Between two heartbeats by the settings.
    pub(crate) heartbeat: Duration,
}

/// What the engine knows of the present term.
#[derive(Debug, Clone, Copy)]
struct Term {
    number: u64,
    leader: Option<u64>,
    is_led_here: bool,
}

/// The newest term that had a leader.
#[derive(Debug, Default)]
struct Led(Option<u64>);

impl Led {
    /// How many elections nobody has won since then. The present one does not count yet.
    fn failures(&mut self, term: Term) -> u32 {
        let led = self.0.get_or_insert(term.number);
        if term.leader.is_some() {
            *led = term.number;
        }
        u32::try_from(term.number.saturating_sub(*led + 1)).unwrap_or(u32::MAX)
    }
}

impl PaceKeeper {
    /// Runs until `stop`.
    pub(crate) async fn run(self, mut stop: StopSignal) {
        let mut tick = tokio::time::interval(self.heartbeat);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut led = Led::default();
        // The library's own heartbeat may be this late: its timer keeps the pace at which it was set.
        let mut late_until = None;
        loop {
            let now = tokio::select! {
                () = stop.stopped() => return,
                now = tick.tick() => now,
            };
            let term = self.term();
            let round_trip = self.round_trip(term.leader).max(self.pace.successor_way(now));
            let former_interval = self.pace.stretched(self.heartbeat);
            if self.pace.is_slow() {
                late_until = late_until.max(Some(now + former_interval));
            }
            self.pace.adapt(round_trip, led.failures(term), now);
            if self.pace.stretched(self.heartbeat) < former_interval {
                // Without a leader nothing else wakes the engine, which would sleep until the former election deadline.
                let _ended = self.raft.trigger().tick().await;
            }
            if term.is_led_here && (self.pace.is_slow() || Some(now) < late_until) {
                // Followers may be nearer to each other and have quicker disks: they expect heartbeats as often as the
                // settings say. An engine that has ended needs none.
                let _ended = self.raft.trigger().heartbeat().await;
            }
        }
    }

    fn term(&self) -> Term {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Term {
            number: metrics.current_term,
            leader: metrics.current_leader,
            is_led_here: metrics.state.is_leader(),
        }
    }

    /// To the leader, or to the farthest member that is needed for a quorum when the nearest is missing.
    fn round_trip(&self, leader: Option<u64>) -> Duration {
        let roster = self.peers.roster();
        let others = roster.voters().filter(|voter| voter.id != self.peers.own());
        let measured = |voter: &RosterEntry| {
            self.peers.mesh().rtt(&voter.name).map(|took| (took, Some(voter.id.0) == leader))
        };
        let ways: Vec<(Duration, bool)> = others.filter_map(measured).collect();
        needed_way(ways, roster.voters().count())
    }
}

/// Of the round trips to the connected voters, each with whether that one leads.
fn needed_way(mut ways: Vec<(Duration, bool)>, voters: usize) -> Duration {
    ways.sort_unstable();
    let to_leader = ways.iter().find(|(_, leads)| *leads).map(|(took, _)| *took);
    let to_quorum = ways.get(voters / 2).or_else(|| ways.last()).map(|(took, _)| *took);
    to_leader.max(to_quorum).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_count_as_failed_once_the_next_one_begins() {
        let mut led = Led::default();
        let mut failures =
            |number, leader| led.failures(Term { number, leader, is_led_here: false });
        assert_eq!(failures(7, None), 0, "what was before this start does not count");
        assert_eq!((failures(8, None), failures(9, None), failures(11, None)), (0, 1, 3));
        assert_eq!((failures(11, Some(2)), failures(12, None), failures(13, None)), (0, 0, 1));
    }

    #[test]
    fn the_way_to_the_leader_and_to_a_quorum_without_the_nearest_counts() {
        let way = |milliseconds: &[u64], leader: usize, voters| {
            let way =
                |(place, took): (usize, &u64)| (Duration::from_millis(*took), place == leader);
            needed_way(milliseconds.iter().enumerate().map(way).collect(), voters).as_millis()
        };
        assert_eq!(way(&[], 0, 3), 0);
        assert_eq!(way(&[250, 1], 1, 3), 250, "one of three may be far away");
        assert_eq!(way(&[1, 250, 2, 3], 0, 5), 3, "one of five is not needed");
        assert_eq!(way(&[1, 250, 2, 3], 1, 5), 250, "but it leads");
        assert_eq!(way(&[70], 9, 2), 70);
    }
}
