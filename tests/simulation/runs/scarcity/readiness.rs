//! A node that says ready has applied what the cluster committed ten seconds ago.
//!
//! The lag is measured from outside, against the commits of all nodes. It leaves out the time that a node cannot count:
//! while it is paused, and while its term has no leader that has committed an entry.

use std::collections::{BTreeMap, VecDeque};

use quorate::replication::NodeState;

use crate::history::{History, Node, Sample, Time};
use crate::oracles::Violation;
use crate::runs::{Exercised, count};

const NAME: &str = "ready is not far behind";
pub(super) const HELD_BACK: &str = "sample far behind and catching up";
const SECOND_US: u64 = 1_000_000;
/// The manual's limit.
const FAR_BEHIND_US: u64 = 10 * SECOND_US;
/// A node learns late of a commit over a poor link, and needs some election timeouts to notice a lost quorum.
const SLACK_US: u64 = 2 * SECOND_US;
const SLACK_ELECTIONS: u64 = 3;
/// The most that counts of the time between two samples.
const INTERVAL_MAX_US: u64 = 150_000;

/// The lag of one life of a node.
#[derive(Debug, Default)]
struct Lag {
    previous: Option<Sample>,
    /// The time that counts.
    counted_us: u64,
    /// Commits that it has not applied, oldest first: the entry, the counted time, and the time of the run.
    missing: VecDeque<(u64, u64, Time)>,
}

pub(super) fn check(history: &History, exercised: &mut Exercised) -> Result<(), Violation> {
    let election_us = history.ending.as_ref().map_or(0, |ending| ending.election_us);
    let limit_us = FAR_BEHIND_US + SLACK_US + SLACK_ELECTIONS * election_us;
    let mut lags: BTreeMap<(Node, u32), Lag> = BTreeMap::new();
    let mut first_commits: BTreeMap<u64, Time> = BTreeMap::new();
    let mut committed = 0;
    for sample in &history.health.samples {
        if sample.leads && sample.committed > committed {
            first_commits.entry(sample.term).or_insert(sample.at);
        }
        committed = committed.max(sample.committed);
        let can_count = |sample: &Sample| {
            let first = first_commits.get(&sample.term);
            let knows_commits = first.is_some_and(|first| first.0 + SECOND_US <= sample.at.0);
            !sample.is_paused && (knows_commits || sample.state == NodeState::Inquorate)
        };
        let lag = lags.entry((sample.node, sample.life)).or_default();
        if let Some(previous) = lag.previous.replace(*sample)
            && can_count(&previous)
            && can_count(sample)
        {
            lag.counted_us += (sample.at.0 - previous.at.0).min(INTERVAL_MAX_US);
        }
        lag.missing.push_back((committed, lag.counted_us, sample.at));
        while lag.missing.front().is_some_and(|(entry, ..)| *entry <= sample.applied) {
            lag.missing.pop_front();
        }
        let Some(&(entry, since_us, at)) = lag.missing.front() else { continue };
        let (lag_us, is_ready) = (lag.counted_us - since_us, sample.state == NodeState::Ready);
        count(exercised, "sample ready and over 5 s behind", is_ready && lag_us > 5 * SECOND_US);
        count(exercised, "sample ready and over 11 s behind", is_ready && lag_us > 11 * SECOND_US);
        count(exercised, HELD_BACK, sample.state == NodeState::CatchingUp && lag_us > limit_us);
        if is_ready && lag_us > limit_us {
            let text = format!(
                "{sample:?} lacks entry {entry}, which was committed by {at}; {} ms count since then, and {} ms may",
                lag_us / 1_000,
                limit_us / 1_000
            );
            return Err(Violation::new(NAME, text));
        }
    }
    Ok(())
}

/// Turns a history into that of nodes which do not measure their lag.
pub(super) fn plant_always_ready(history: &mut History) {
    let samples = history.health.samples.iter_mut();
    for sample in samples.filter(|sample| sample.state == NodeState::CatchingUp) {
        sample.state = NodeState::Ready;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Twenty seconds in which a leader commits ten entries a second, beside a ready node that applies every tenth of them.
    fn is_accepted(change: impl Fn(u64, &mut Sample)) -> bool {
        let mut history = History::default();
        for tick in 1..=200 {
            let leader = Sample {
                node: Node(1),
                life: 1,
                at: Time(tick * SECOND_US / 10),
                is_paused: false,
                state: NodeState::Ready,
                term: 1,
                leads: true,
                committed: tick,
                applied: tick,
                state_bytes: 0,
                recount: None,
            };
            let (committed, applied) = (tick / 10, tick / 10);
            let mut slow = Sample { node: Node(2), leads: false, committed, applied, ..leader };
            change(tick, &mut slow);
            history.health.samples.extend([leader, slow]);
        }
        check(&history, &mut Exercised::new()).is_ok()
    }

    #[test]
    fn only_a_ready_node_that_could_know_its_lag_is_reported() {
        type Change = fn(u64, &mut Sample);
        let cases: [(&str, bool, Change); 6] = [
            ("ready all the time", false, |_, _| {}),
            ("ready too soon after an outage", false, |tick, sample| {
                sample.state = if tick < 190 { NodeState::Inquorate } else { NodeState::Ready };
            }),
            ("catching up", true, |tick, sample| {
                sample.state = if tick < 120 { NodeState::Ready } else { NodeState::CatchingUp };
            }),
            ("nine seconds behind", true, |tick, sample| sample.applied = tick.saturating_sub(90)),
            ("paused", true, |tick, sample| sample.is_paused = (50..150).contains(&tick)),
            ("in a term without commits", true, |tick, sample| sample.term += tick / 100),
        ];
        for (what, is_right, change) in cases {
            assert_eq!(is_accepted(change), is_right, "{what}");
        }
    }
}
