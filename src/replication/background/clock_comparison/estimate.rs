//! Derives the common time from one round of readings of the voters' clocks.
//!
//! A time is an offset in microseconds from this node's [steady time](quorate_runtime::clock::Clock::steady_us), so it stays
//! the same while time passes. The clocks of a majority bound the common time. With every voter present, that makes it the
//! median. Within the bounds, the voters' known times decide, and without one their clocks do.

/// Clocks that differ by less than this agree.
pub(super) const TOLERANCE_US: i64 = 1_000_000;
/// A time that is this far before the newest entry is wrong. A right one can be seconds before it, as after a correction.
const LOG_MARGIN_US: i64 = 60_000_000;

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

    fn nearest(self, time: i64) -> i64 {
        time.min(self.latest).max(self.earliest)
    }
}

/// What a node's common time rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Standing {
    /// The clocks of a majority, and at least two, have agreed on it at some time. Otherwise it is a guess.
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
    /// The stamp of the newest applied entry.
    pub(super) logged: i64,
    /// This node already acts on its time.
    pub(super) is_in_use: bool,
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
        let Some(spare) = clocks.len().checked_sub(self.majority()) else {
            return self.decide_without_majority(former);
        };
        // The median of all voters lies between these two, whatever the missing clocks show.
        let (low, high) = (nth(&clocks, spare)?, nth(&clocks, self.majority() - 1)?);
        let (time, is_known) = match self.known_time(former) {
            Some(time) => (time, true),
            None if high.earliest.saturating_sub(low.latest) < TOLERANCE_US => (former.time, true),
            None => {
                let guess = self.median(&clocks)?.nearest(former.time);
                // The stamps of a guess that is in use must not be taken as evidence for a later one.
                (if self.is_in_use { guess.min(former.time) } else { guess }, false)
            }
        };
        let time = Span { earliest: low.earliest, latest: high.latest }.nearest(time);
        let standing = Standing { is_known: is_known && self.voters > 1, has_majority: true };
        Some(Estimate { time, standing })
    }

    /// The median of the times that the voters know. Without one, a replica keeps the time that it knows.
    fn known_time(&self, former: Estimate) -> Option<i64> {
        let kept = former.standing.is_known.then_some(former.time);
        let own = self.own.and(kept).map(|time| Span { earliest: time, latest: time });
        let known = self.others.iter().filter(|other| other.standing.is_known);
        let times: Vec<Span> = known.map(|other| other.common).chain(own).collect();
        let Some(median) = self.median(&times) else { return kept };
        // A node that starts behind takes the late end, because another voter would follow an earlier time.
        let is_behind = kept.is_none() && former.time < median.earliest;
        Some(if is_behind { median.latest } else { median.nearest(former.time) })
    }

    /// Follows a voter that reaches a majority, such as the leader in a partly connected cluster.
    fn decide_without_majority(&self, former: Estimate) -> Option<Estimate> {
        let informed = |is_known| {
            let standing = Standing { is_known, has_majority: true };
            let informed = self.others.iter().filter(|other| other.standing == standing);
            self.median(&informed.map(|other| other.common).collect::<Vec<_>>())
        };
        let (span, is_known) = match informed(true) {
            Some(known) => (known, true),
            None if former.standing.is_known => return None,
            None => {
                let guess = || self.median(&self.clocks()).filter(|_| self.awaits_upgrade());
                (informed(false).or_else(guess)?, false)
            }
        };
        let standing = Standing { is_known, has_majority: false };
        Some(Estimate { time: span.nearest(former.time), standing })
    }

    /// The median of the times that the log does not contradict, or else the latest. Of two it is the earlier one, because what
    /// happens too early cannot be undone.
    fn median(&self, times: &[Span]) -> Option<Span> {
        let is_contradicted =
            |time: &&Span| time.latest.saturating_add(LOG_MARGIN_US) < self.logged;
        let contradicted = times.iter().filter(is_contradicted).count();
        let last = times.len().checked_sub(1)?;
        nth(times, usize::midpoint(contradicted, last))
    }
}

/// The span of the time at this place in ascending order.
fn nth(times: &[Span], place: usize) -> Option<Span> {
    let nth = |end: fn(&Span) -> i64| {
        let mut ends: Vec<i64> = times.iter().map(end).collect();
        ends.sort_unstable();
        ends.get(place).copied()
    };
    Some(Span { earliest: nth(|it| it.earliest)?, latest: nth(|it| it.latest)? })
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
        Round { voters, own, others: others.to_vec(), timeless: 0, logged, is_in_use: false }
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
        assert_eq!(after(&round(3, 0, &[running(0, 0)]), Some(-60)), Some((0, true)));
        // Its wall clock has stopped too, and the log has gone on.
        assert_eq!(after(&round(3, -WEEK, &[running(0, 0)]), Some(-WEEK)), Some((0, true)));
        assert_eq!(after(&round(3, 0, &[running(-WEEK, -WEEK)]), Some(0)), Some((0, true)));
    }

    #[test]
    fn a_machine_that_runs_fast_takes_the_time_of_the_other_despite_its_own_stamps() {
        let stamped = |round| Round { logged: at(5).earliest, ..round };
        assert_eq!(after(&stamped(round(3, 90, &[running(0, 0)])), Some(5)), Some((0, true)));
        assert_eq!(after(&stamped(round(3, 0, &[running(90, 5)])), Some(0)), Some((0, true)));
    }

    #[test]
    fn one_slow_machine_of_three_that_run_decides_nothing() {
        let others = [running(-90, -5), running(0, 0)];
        assert_eq!(after(&round(5, 0, &others), Some(0)), Some((0, true)));
    }

    #[test]
    fn a_time_beyond_the_bounds_moves_to_the_nearer_one() {
        assert_eq!(after(&round(3, -WEEK, &[running(-2, 0)]), Some(0)), Some((-2, true)));
        assert_eq!(after(&round(3, WEEK, &[running(2, 0)]), Some(0)), Some((2, true)));
    }

    #[test]
    fn the_stamps_of_a_guess_do_not_make_a_clock_that_is_ahead_win() {
        let corrected = |by| Round { logged: at(by).earliest, ..round(3, 0, &[fresh(WEEK)]) };
        assert_eq!(after(&corrected(2), None), Some((0, false)));
        for (by, expected) in [(2, 0), (300, 300)] {
            let guess = Estimate { time: at(by).earliest, standing: Standing::default() };
            let next = Round { is_in_use: true, ..corrected(by) }.decide(guess).unwrap();
            assert_eq!(next.time, at(expected).earliest);
        }
    }

    #[test]
    fn the_clock_of_a_sole_voter_is_used_but_not_known() {
        assert_eq!(after(&round(1, WEEK, &[]), Some(0)), Some((WEEK, false)));
        assert_eq!(after(&round(2, WEEK, &[fresh(0)]), None), Some((0, false)));
        assert_eq!(after(&round(2, 0, &[fresh(0)]), None), Some((0, true)));
    }

    /// A voter of the model below. Its estimate is `None` while it is away.
    #[derive(Debug, Clone, Copy)]
    struct Voter {
        clock: i64,
        estimate: Option<Estimate>,
    }

    /// Runs a round on each voter that is present. Each stamps the log with its result, and then uses it.
    fn compare(voters: &mut [Voter], logged: &mut i64) {
        for place in 0..voters.len() {
            let Some(former) = voters[place].estimate else { continue };
            let others = voters.iter().enumerate().filter(|(other, _)| *other != place);
            let read = |(_, voter): (usize, &Voter)| {
                let Estimate { time, standing } = voter.estimate?;
                Some(Reading { clock: at(voter.clock), common: Span::of(time, 0, 0), standing })
            };
            let others: Vec<Reading> = others.filter_map(read).collect();
            let (is_in_use, own) = (former.standing.has_majority, voters[place].clock);
            let round = Round { logged: *logged, is_in_use, ..round(voters.len(), own, &others) };
            let next = round.decide(former).unwrap();
            (voters[place].estimate, *logged) = (Some(next), next.time);
        }
    }

    /// The first voter's clock jumps at will, and its machine may run fast. The others are within 2 s of the true time.
    #[test]
    fn no_sequence_of_faults_lets_one_wrong_clock_move_the_time() {
        let start = |voter: &mut Voter| {
            let time = at(voter.clock).earliest;
            voter.estimate = Some(Estimate { time, standing: Standing::default() });
        };
        let mut state = 1_u64;
        let mut draw = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(state >> 33).unwrap() % below
        };
        for count in [2, 3, 4, 5].repeat(200) {
            let mut voters = vec![Voter { clock: 0, estimate: None }; count];
            voters.iter_mut().for_each(start);
            let mut logged = 0;
            for _ in 0..40 {
                compare(&mut voters, &mut logged);
                compare(&mut voters, &mut logged);
                let mut times = voters.iter().filter_map(|voter| voter.estimate);
                assert!(times.all(|it| it.time.abs() <= at(2).earliest), "{voters:?}");
                let place = draw(count);
                let can_leave = voters.iter().flat_map(|it| it.estimate).count() > count / 2 + 1;
                match draw(6) {
                    0 => voters[0].clock = [WEEK, 30, 0, -300, -WEEK][draw(5)],
                    1 => voters[place].clock = [-2, -1, 0, 1, 2][draw(5)],
                    2 => start(&mut voters[place]),
                    3 if can_leave => voters[place].estimate = None,
                    4 => voters.iter_mut().filter(|it| it.estimate.is_some()).for_each(start),
                    _ => {
                        voters[0].clock += 3 * i64::from(voters[0].clock >= 0);
                        voters[0].estimate.iter_mut().for_each(|it| it.time += at(3).earliest);
                    }
                }
            }
        }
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
        }
    }

    #[test]
    fn a_replica_has_no_say() {
        let replica = |voters, others: &[Reading]| Round { own: None, ..round(voters, 0, others) };
        assert_eq!(after(&replica(1, &[fresh(0)]), None), Some((0, false)));
        let disputed = replica(3, &[running(-WEEK, 0), running(0, 0)]);
        assert_eq!(after(&disputed, Some(-5)), Some((0, true)));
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
