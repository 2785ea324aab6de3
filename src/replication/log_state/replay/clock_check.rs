//! Finds out whether a wall time names one place in a log. It does not if a leader's clock was wrong around that time. Pure.

use quorate_runtime::clock::wall_time_text;

/// The clocks of two leaders may differ by this much without being wrong.
const SKEW_MS_MAX: u64 = 1_000;

/// A time that the log has passed twice, or that lies where its clock was behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a leader's clock was wrong, so the time is ambiguous: the log goes back from {} to {}; choose an entry instead: the \
     state before the jump is `--at {before}`, and the last entry with an earlier time is `--at {last}`",
    wall_time_text(*from_ms), wall_time_text(*to_ms)
)]
pub struct ClockWentBack {
    from_ms: u64,
    to_ms: u64,
    before: u64,
    last: u64,
}

/// Is given the times of a log in order.
#[derive(Debug)]
pub struct ClockCheck {
    wanted_ms: u64,
    highest_ms: u64,
    /// The last entry up to the wanted time that is not behind an earlier entry.
    in_order: u64,
    fault: Option<ClockWentBack>,
}

impl ClockCheck {
    #[must_use]
    pub fn new(wanted_ms: u64) -> Self {
        Self { wanted_ms, highest_ms: 0, in_order: 0, fault: None }
    }

    pub fn note(&mut self, entry: u64, time_ms: u64) {
        self.highest_ms = self.highest_ms.max(time_ms);
        if time_ms > self.wanted_ms {
            return;
        }
        if self.highest_ms - time_ms > SKEW_MS_MAX {
            self.fault = Some(ClockWentBack {
                from_ms: self.highest_ms,
                to_ms: time_ms,
                before: self.in_order,
                last: entry,
            });
        } else if self.highest_ms <= self.wanted_ms {
            (self.in_order, self.fault) = (entry, None);
        }
    }

    /// # Errors
    /// [`ClockWentBack`].
    pub fn finish(self) -> Result<(), ClockWentBack> {
        self.fault.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_times_around_a_wrong_clock_are_refused() {
        let choices = |seconds: &[u64], wanted: u64| {
            let mut check = ClockCheck::new(wanted * 1_000);
            (0..).zip(seconds).for_each(|(entry, time)| check.note(entry, time * 1_000));
            check.finish().err().map(|it| (it.before, it.last))
        };
        let ahead = [10, 20, 900, 40, 50, 1_000];
        assert_eq!([15, 45, 1_000].map(|it| choices(&ahead, it)), [None, Some((1, 3)), None]);
        let behind = [110, 120, 3, 4, 150, 160];
        assert_eq!([135, 155].map(|it| choices(&behind, it)), [Some((1, 3)), None]);
    }
}
