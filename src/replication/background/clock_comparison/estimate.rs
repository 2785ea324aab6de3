//! Derives the common time from one round of readings of the voters' clocks.
//!
//! A time is an offset in microseconds from this node's [steady time](quorate_runtime::clock::Clock::steady_us), so it stays
//! the same while time passes. The common time moves only if the clocks of a majority are all ahead of it, or all behind it.
//! With every voter present, that makes it the median.

/// Clocks that differ by less than this agree.
pub(super) const TOLERANCE_US: i64 = 1_000_000;

/// The range in which a time lies. It is as wide as the round trip of its reading, so that delays move nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) earliest: i64,
    pub(super) latest: i64,
}

impl Span {
    /// The span of a wall time that was read between two steady times.
    pub(super) fn of(wall_us: i64, before_us: i64, after_us: i64) -> Self {
        Self {
            earliest: wall_us.saturating_sub(after_us),
            latest: wall_us.saturating_sub(before_us),
        }
    }

    /// The time in this span that replaces `time`. After a jump it is the earliest, because other nodes follow a later one.
    fn nearest(self, time: i64) -> i64 {
        match time > self.latest.saturating_add(TOLERANCE_US) {
            true => self.earliest,
            false => time.min(self.latest).max(self.earliest),
        }
    }
}

/// What a node's common time rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Standing {
    /// The clocks of a majority have agreed on it at some time. Otherwise it is a guess.
    pub(crate) is_known: bool,
    /// The node read the clocks of a majority in its last round.
    pub(crate) has_majority: bool,
}

/// A node's common time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Estimate {
    pub(super) time: i64,
    pub(super) standing: Standing,
}

/// The answer of another voter.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub(super) clock: Span,
    pub(super) common: Span,
    pub(super) standing: Standing,
}

/// What one round has found.
#[derive(Debug, Clone)]
pub(super) struct Round {
    /// The number of voters, present or not.
    pub(super) voters: usize,
    /// This machine's clock, if this node votes.
    pub(super) own: Option<Span>,
    pub(super) others: Vec<Reading>,
    /// The number of voters that run an earlier release, and have answered without a time.
    pub(super) timeless: usize,
    /// The stamp of the newest applied entry. A clock before it is wrong.
    pub(super) logged: i64,
}

impl Round {
    fn majority(&self) -> usize {
        self.voters / 2 + 1
    }

    fn clocks(&self) -> Vec<Span> {
        self.others.iter().map(|other| other.clock).chain(self.own).collect()
    }

    /// Whether a majority has answered, but too few of its members can tell their time.
    pub(super) fn awaits_upgrade(&self) -> bool {
        let clocks = self.clocks().len();
        clocks < self.majority() && clocks + self.timeless >= self.majority()
    }

    /// The estimate after this round. `None` if the round has too few answers to change `former`.
    pub(super) fn decide(&self, former: Estimate) -> Option<Estimate> {
        let clocks = self.clocks();
        let Some((bounds, dispute)) = majority_bounds(&clocks, self.majority()) else {
            return self.decide_without_majority(former);
        };
        // A monotonic clock errs by standing still while its machine sleeps, so the latest of the known times counts.
        let known = self.others.iter().filter(|other| other.standing.is_known);
        let theirs = known.map(|other| other.common).max_by_key(|common| common.earliest);
        let (time, is_known) = match (former.standing.is_known, theirs) {
            (true, Some(theirs)) => (former.time.max(theirs.earliest), true),
            (false, Some(theirs)) => (theirs.nearest(former.time), true),
            (true, None) => (former.time, true),
            (false, None) if dispute < TOLERANCE_US => (former.time, true),
            (false, None) => (self.guess(former.time), false),
        };
        let standing = Standing { is_known, has_majority: true };
        Some(Estimate { time: bounds.nearest(time), standing })
    }

    /// Follows a voter that reaches a majority, such as the leader in a partly connected cluster.
    fn decide_without_majority(&self, former: Estimate) -> Option<Estimate> {
        let informed = self.others.iter().filter(|other| other.standing.has_majority);
        let best = informed.max_by_key(|other| (other.standing.is_known, other.common.earliest));
        let (time, is_known) = match best {
            Some(best) if best.standing.is_known || !former.standing.is_known => {
                (best.common.nearest(former.time), best.standing.is_known)
            }
            _ if self.awaits_upgrade() && !former.standing.is_known => {
                (self.guess(former.time), false)
            }
            _ => return None,
        };
        Some(Estimate { time, standing: Standing { is_known, has_majority: false } })
    }

    /// The median of the clocks that the log does not contradict. Of two it is the earlier one, because what happens too early
    /// cannot be undone.
    fn guess(&self, former: i64) -> i64 {
        let mut clocks = self.clocks();
        clocks.sort_by_key(|clock| clock.earliest);
        let is_contradicted =
            |clock: &&Span| clock.latest.saturating_add(TOLERANCE_US) < self.logged;
        let contradicted = clocks.iter().take_while(is_contradicted).count();
        let median = contradicted + (clocks.len() - contradicted).saturating_sub(1) / 2;
        clocks.get(median).or_else(|| clocks.last()).map_or(former, |clock| clock.nearest(former))
    }
}

/// The span in which the median of all voters lies, whatever the missing clocks show, and the part of its width that round trips
/// do not explain. `None` without a majority.
fn majority_bounds(clocks: &[Span], majority: usize) -> Option<(Span, i64)> {
    let (low, high) = (clocks.len().checked_sub(majority)?, majority - 1);
    let nth = |place: usize, end: fn(&Span) -> i64| {
        let mut ends: Vec<i64> = clocks.iter().map(end).collect();
        ends.sort_unstable();
        ends.get(place).copied()
    };
    let bounds = Span { earliest: nth(low, |it| it.earliest)?, latest: nth(high, |it| it.latest)? };
    let dispute = nth(high, |it| it.earliest)?.saturating_sub(nth(low, |it| it.latest)?);
    Some((bounds, dispute))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Times are seconds from the true time.
    const WEEK: i64 = 7 * 86_400;
    const KNOWN: Standing = Standing { is_known: true, has_majority: true };

    fn at(seconds: i64) -> Span {
        Span::of(seconds * 1_000_000, 0, 0)
    }

    /// A voter that has just started.
    fn fresh(clock: i64) -> Reading {
        Reading { clock: at(clock), common: at(clock), standing: Standing::default() }
    }

    fn running(clock: i64, common: i64) -> Reading {
        Reading { clock: at(clock), common: at(common), standing: KNOWN }
    }

    /// The round of a voter whose log ends an hour ago.
    fn round(voters: usize, own: i64, others: &[Reading]) -> Round {
        let (own, logged) = (Some(at(own)), at(-3_600).earliest);
        Round { voters, own, others: others.to_vec(), timeless: 0, logged }
    }

    /// The common time, and whether it is known. Without a `known` time the node has just started.
    fn after(round: &Round, known: Option<i64>) -> Option<(i64, bool)> {
        let former = match known {
            Some(seconds) => Estimate { time: at(seconds).earliest, standing: KNOWN },
            None => {
                let time = round.own.unwrap_or_else(|| at(WEEK)).earliest;
                Estimate { time, standing: Standing::default() }
            }
        };
        round.decide(former).map(|next| (next.time / 1_000_000, next.standing.is_known))
    }

    #[test]
    fn one_wrong_clock_of_three_decides_nothing() {
        for wrong in [WEEK, 3, -3, -WEEK] {
            for known in [None, Some(0)] {
                let own_is_wrong = round(3, wrong, &[fresh(0), fresh(0)]);
                assert_eq!(after(&own_is_wrong, known), Some((0, true)));
                assert_eq!(after(&round(3, 0, &[fresh(wrong), fresh(0)]), known), Some((0, true)));
            }
        }
    }

    #[test]
    fn two_voters_that_disagree_keep_the_time_that_one_of_them_knows() {
        for (voters, wrong) in [(3, WEEK), (3, -60), (2, WEEK), (2, -60)] {
            assert_eq!(after(&round(voters, wrong, &[running(0, 0)]), Some(0)), Some((0, true)));
            assert_eq!(after(&round(voters, wrong, &[running(0, 0)]), None), Some((0, true)));
            assert_eq!(after(&round(voters, 0, &[running(wrong, 0)]), None), Some((0, true)));
            assert_eq!(after(&round(voters, 0, &[fresh(wrong)]), Some(0)), Some((0, true)));
        }
    }

    #[test]
    fn a_machine_that_has_slept_takes_the_time_of_the_other() {
        assert_eq!(after(&round(3, -60, &[running(0, 0)]), Some(-60)), Some((0, true)));
        assert_eq!(after(&round(3, 0, &[running(-60, -60)]), Some(0)), Some((0, true)));
    }

    #[test]
    fn a_guess_is_the_earlier_clock_unless_the_log_contradicts_it() {
        for (wrong, guess) in [(WEEK, 0), (-WEEK, 0), (-60, -60)] {
            assert_eq!(after(&round(3, wrong, &[fresh(0)]), None), Some((guess, false)));
            assert_eq!(after(&round(3, 0, &[fresh(wrong)]), None), Some((guess, false)));
        }
        assert_eq!(after(&round(3, -WEEK, &[fresh(-2 * WEEK)]), None), Some((-WEEK, false)));
        assert_eq!(after(&round(5, -60, &[fresh(0), fresh(0)]), None), Some((0, false)));
    }

    #[test]
    fn the_time_follows_a_majority_of_the_clocks() {
        for step in [WEEK, -WEEK] {
            let all = round(3, 0, &[running(step, 0), running(step, 0)]);
            assert_eq!(after(&all, Some(0)), Some((step, true)));
            assert_eq!(after(&round(3, step, &[running(step, 0)]), Some(0)), Some((step, true)));
            assert_eq!(after(&round(1, step, &[]), Some(0)), Some((step, true)));
        }
    }

    #[test]
    fn a_replica_has_no_say() {
        let replica = |voters, others: &[Reading]| Round { own: None, ..round(voters, 0, others) };
        assert_eq!(after(&replica(1, &[running(0, 0)]), None), Some((0, true)));
        assert_eq!(after(&replica(3, &[running(WEEK, 0), running(0, 0)]), None), Some((0, true)));
    }

    #[test]
    fn a_minority_changes_nothing_unless_a_voter_reaches_a_majority() {
        assert_eq!(after(&round(3, WEEK, &[]), Some(0)), None);
        assert_eq!(after(&round(5, WEEK, &[fresh(WEEK)]), Some(0)), None);
        assert_eq!(after(&round(5, WEEK, &[running(0, 0)]), None), Some((0, true)));
        assert_eq!(after(&round(5, 0, &[running(0, -60)]), Some(0)), Some((-60, true)));
    }

    #[test]
    fn the_first_upgraded_voter_uses_its_clock_and_does_not_vouch_for_it() {
        let first = Round { timeless: 1, ..round(3, WEEK, &[]) };
        assert!(first.awaits_upgrade());
        assert_eq!(after(&first, None), Some((WEEK, false)));
        assert_eq!(after(&first, Some(0)), None);
        let second = Round { timeless: 1, ..round(3, 0, &[fresh(WEEK)]) };
        assert!(!second.awaits_upgrade());
        assert_eq!(after(&second, None), Some((0, false)));
    }

    #[test]
    fn long_and_uneven_round_trips_do_not_move_right_clocks() {
        let mut estimate = Estimate { time: 0, standing: Standing::default() };
        for (there, back) in [(1_500_000, 9), (9, 1_500_000), (125_000, 125_000), (0, 0)] {
            let span = Span::of(there, 0, there + back);
            let other = Reading { clock: span, common: span, standing: estimate.standing };
            for others in [&[other][..], &[other, other]] {
                estimate = round(3, 0, others).decide(estimate).unwrap();
                assert_eq!(estimate, Estimate { time: 0, standing: KNOWN });
            }
        }
    }
}
