//! Decides when the sockets are measured, which takes milliseconds for thousands of them. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// Less than this on the whole machine is not worth a measurement.
const NEGLIGIBLE_BYTES: u64 = 8 * 1024 * 1024;
/// The sockets fill at most half of their room between two checks, unless they grow faster than this.
const BYTES_PER_MS: u64 = 1024 * 1024;
const PAUSE_MS_MIN: u64 = 10;
const PAUSE_MS_MAX: u64 = 1_000;
/// The pause after a measurement as a multiple of its duration, near the limit and far from it.
const URGENT_FACTOR: u32 = 3;
const CALM_FACTOR: u32 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Measure,
    Wait,
    /// The sockets hold next to nothing.
    Forget,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    measured: Option<(Instant, Duration)>,
    measured_bytes: u64,
    /// The growth on the whole machine since the last measurement.
    lowest_bytes: Option<u64>,
    estimate_bytes: u64,
}

impl Schedule {
    /// `machine_bytes` is the memory of all TCP sockets of the machine, if the system reports it.
    pub(super) fn step(
        &mut self,
        machine_bytes: Option<u64>,
        limit_bytes: u64,
        now: Instant,
    ) -> Step {
        self.estimate_bytes = self.measured_bytes;
        if let Some(bytes) = machine_bytes {
            let lowest = self.lowest_bytes.map_or(bytes, |it| it.min(bytes));
            self.lowest_bytes = Some(lowest);
            self.estimate_bytes = (self.measured_bytes + bytes - lowest).min(bytes);
            if bytes < NEGLIGIBLE_BYTES && self.measured.is_some() {
                self.measured_bytes = 0;
                return Step::Forget;
            }
        }
        let Some((ended, took)) = self.measured else { return Step::Measure };
        let pause = match machine_bytes.is_none() || self.estimate_bytes > limit_bytes / 2 {
            true => took * URGENT_FACTOR,
            false => (took * CALM_FACTOR).max(Duration::from_millis(PAUSE_MS_MAX)),
        };
        if now >= ended + pause { Step::Measure } else { Step::Wait }
    }

    pub(super) fn record(
        &mut self,
        bytes: u64,
        machine_bytes: Option<u64>,
        began: Instant,
        ended: Instant,
    ) {
        // A measurement that the scheduler has interrupted must not delay the next one for long.
        let took = ended.saturating_duration_since(began);
        let took = self
            .measured
            .map_or(took, |(_, before)| took.min(before * 2 + Duration::from_millis(1)));
        self.measured = Some((ended, took));
        (self.measured_bytes, self.estimate_bytes, self.lowest_bytes) =
            (bytes, bytes, machine_bytes);
    }

    /// The time until the next [`Self::step`].
    pub(super) fn pause(&self, limit_bytes: u64) -> Duration {
        let ms = limit_bytes.saturating_sub(self.estimate_bytes) / 2 / BYTES_PER_MS;
        Duration::from_millis(ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_sockets_of_other_programs_cause_measurements_only_while_they_grow() {
        let start = Clock::system().now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut schedule = Schedule::default();
        assert_eq!(schedule.step(Some(900 * MIB), 100 * MIB, at(0)), Step::Measure);
        schedule.record(0, Some(900 * MIB), at(0), at(20));
        assert_eq!(schedule.pause(100 * MIB), Duration::from_millis(50));
        let mut step = |mib, ms| schedule.step(Some(mib * MIB), 100 * MIB, at(ms));
        assert_eq!([step(920, 100), step(800, 200)], [Step::Wait; 2]);
        assert_eq!([step(860, 300), step(800, 2_020)], [Step::Measure; 2]);
        assert_eq!(step(1, 2_100), Step::Forget);
    }
}
