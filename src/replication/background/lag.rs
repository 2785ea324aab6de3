//! How far a member is behind the cluster, measured in time: the age of the newest commit index that it has applied.
//!
//! A number of entries would not do, because a healthy member lacks thousands of them under load. The commit index comes
//! with the leader's heartbeats, which overtake the entries, so distance alone is no lag either.

use std::collections::VecDeque;
use std::time::Duration;

/// A node whose lag is longer is far behind.
pub(crate) const FAR_BEHIND: Duration = Duration::from_secs(10);
/// It has caught up when its lag is no longer than this.
pub(crate) const CAUGHT_UP: Duration = Duration::from_secs(3);

/// The lag of one member. Pure: the caller passes the time.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// The sum of the intervals between the observations.
    now: Duration,
    /// The member has applied everything that was known to be committed at this time; `None` if it never has.
    current_at: Option<Duration>,
    /// The commit indexes of the last [`FAR_BEHIND`] that it has not applied, with their times, oldest first.
    unapplied: VecDeque<(u64, Duration)>,
    is_far_behind: bool,
}

impl Lag {
    /// The lag of a member that is assumed to be current at the start.
    pub(crate) fn zero() -> Self {
        Self { current_at: Some(Duration::ZERO), ..Self::default() }
    }

    /// Records the member's progress, `interval` after the previous call. While the commit index is unknown, the lag grows.
    pub(crate) fn observe(&mut self, interval: Duration, committed: Option<u64>, applied: u64) {
        self.now += interval;
        self.unapplied.extend(committed.map(|entry| (entry, self.now)));
        while let Some(&(entry, at)) = self.unapplied.front() {
            if entry <= applied {
                self.current_at = Some(at);
            } else if at + FAR_BEHIND >= self.now {
                break;
            }
            self.unapplied.pop_front();
        }
        let limit = if self.is_far_behind { CAUGHT_UP } else { FAR_BEHIND };
        self.is_far_behind = !self.is_within(limit);
    }

    /// Whether the lag is known, and no longer than `limit`.
    pub(crate) fn is_within(&self, limit: Duration) -> bool {
        self.current_at.is_some_and(|at| at + limit >= self.now)
    }

    /// Whether the lag has exceeded [`FAR_BEHIND`], and has not fallen to [`CAUGHT_UP`] since.
    pub(crate) fn is_far_behind(&self) -> bool {
        self.is_far_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    /// Entries that are committed each second.
    const RATE: u64 = 50_000;

    /// Whether a member is far behind in each second, if it then lacks the entries of so many seconds.
    fn verdicts(seconds_behind: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let mut lag = Lag::zero();
        let observe = |(second, behind): (u64, u64)| {
            lag.observe(SECOND, Some(second * RATE), second.saturating_sub(behind) * RATE);
            assert!(lag.unapplied.len() as u64 <= FAR_BEHIND.as_secs() + 1);
            lag.is_far_behind()
        };
        (1..).zip(seconds_behind).map(observe).collect()
    }

    #[test]
    fn a_busy_member_that_keeps_up_is_never_far_behind() {
        assert_eq!(verdicts([9; 100]), [false; 100]);
    }

    #[test]
    fn a_member_is_far_behind_from_ten_seconds_until_it_is_back_at_three() {
        assert_eq!(verdicts(1..=100), [[false; 10].as_slice(), &[true; 90]].concat());
        let recovery = verdicts((1..=20).chain([9, 4, 4, 3, 4, 5]));
        assert_eq!(recovery[20..], [true, true, true, false, false, false]);
    }

    #[test]
    fn a_member_that_was_cut_off_is_far_behind_until_it_has_what_it_missed() {
        let mut lag = Lag::zero();
        lag.observe(60 * SECOND, None, 5);
        lag.observe(SECOND, Some(9), 8);
        assert!(lag.is_far_behind());
        lag.observe(SECOND, Some(9), 9);
        assert!(!lag.is_far_behind());
    }

    #[test]
    fn an_unknown_member_has_to_apply_a_known_entry_first() {
        let mut lag = Lag::default();
        lag.observe(SECOND, Some(9), 8);
        assert!(!lag.is_within(CAUGHT_UP));
        lag.observe(SECOND, Some(12), 9);
        assert!(lag.is_within(CAUGHT_UP));
    }
}
