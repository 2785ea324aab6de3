//! Decides when the sockets are measured, which takes milliseconds for thousands of them. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// Less than this on the whole machine is not worth a measurement.
const NEGLIGIBLE_BYTES: u64 = 8 * 1024 * 1024;
/// Less growth since the last measurement is no burst.
const GROWTH_BYTES_MIN: u64 = 2 * 1024 * 1024;
/// The sockets fill at most half of their room between two steps, unless they grow faster than this.
const BYTES_PER_MS: u64 = 2 * 1024 * 1024;
const PAUSE_MS_MIN: u64 = 5;
const PAUSE_MS_MAX: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Measure,
    Wait,
    /// The sockets hold next to nothing.
    Forget,
}

/// The figures that are cheap to read.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Reading {
    /// The memory of all TCP sockets of the machine, if the system reports it.
    pub(super) machine_bytes: Option<u64>,
    /// The memory of the process and of the ordinary sockets.
    pub(super) taken_bytes: u64,
    /// The memory that the process leaves, which can be less than the limit.
    pub(super) room_bytes: u64,
    pub(super) limit_bytes: u64,
    /// The memory that logins had reserved and not used at the last measurement.
    pub(super) reserved_bytes: u64,
}

/// The last measurement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Measured {
    pub(super) bytes: u64,
    pub(super) ended: Instant,
    pub(super) cpu_time: Duration,
    pub(super) has_refused: bool,
    /// The reading before the measurement, with the lowest figures since then.
    pub(super) base: Reading,
}

#[derive(Debug, Default)]
pub(super) struct Schedule(Option<Measured>);

impl Schedule {
    pub(super) fn record(&mut self, measured: Measured) {
        self.0 = Some(measured);
    }

    /// The present memory of the sockets, if all growth on the machine is theirs.
    pub(super) fn estimate_bytes(&self, reading: Reading) -> Option<u64> {
        let measured_bytes = self.0.map_or(0, |it| it.bytes);
        Some(reading.machine_bytes?.min(measured_bytes + self.growth_bytes(reading)))
    }

    fn growth_bytes(&self, reading: Reading) -> u64 {
        let lowest = self.0.and_then(|it| it.base.machine_bytes).unwrap_or(0);
        reading.machine_bytes.unwrap_or(0).saturating_sub(lowest)
    }

    pub(super) fn step(&mut self, reading: Reading, needs_output: bool, now: Instant) -> Step {
        let Reading { machine_bytes, taken_bytes, room_bytes, limit_bytes, reserved_bytes } =
            reading;
        let estimate = self.estimate_bytes(reading).unwrap_or(u64::MAX);
        let grows = self.growth_bytes(reading) >= GROWTH_BYTES_MIN;
        let Some(last) = &mut self.0 else { return Step::Measure };
        last.base.machine_bytes = last.base.machine_bytes.min(machine_bytes);
        last.base.taken_bytes = last.base.taken_bytes.min(taken_bytes);
        let process_presses =
            taken_bytes >= last.base.taken_bytes + GROWTH_BYTES_MIN && estimate >= room_bytes / 2;
        let pause = if last.has_refused || grows && estimate > limit_bytes / 4 * 3 {
            Duration::ZERO
        } else if process_presses || estimate > limit_bytes || grows && estimate > limit_bytes / 2 {
            last.cpu_time * 3
        } else if machine_bytes.is_some_and(|bytes| bytes + reserved_bytes < NEGLIGIBLE_BYTES) {
            last.bytes = 0;
            return Step::Forget;
        } else if needs_output {
            last.cpu_time * 10
        } else {
            (last.cpu_time * 100).clamp(Duration::from_secs(1), Duration::from_secs(2))
        };
        if now >= last.ended + pause { Step::Measure } else { Step::Wait }
    }

    /// The time until the next [`Self::step`].
    pub(super) fn pause(&self, reading: Reading) -> Duration {
        let bytes = self.estimate_bytes(reading).or_else(|| self.0.map(|it| it.bytes)).unwrap_or(0);
        let ms =
            reading.limit_bytes.saturating_sub(bytes + reading.reserved_bytes) / 2 / BYTES_PER_MS;
        Duration::from_millis(ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    const MIB: u64 = 1 << 20;

    /// The steps after a measurement of empty sockets. Each has the machine's MiB, the MiB of the process, and a time in ms.
    fn steps<const N: usize>(first_mib: u64, readings: [(u64, u64, u64); N]) -> [Step; N] {
        let reading = |machine, taken: u64| Reading {
            machine_bytes: Some(machine * MIB),
            taken_bytes: taken * MIB,
            room_bytes: (100 - taken) * MIB,
            limit_bytes: 100 * MIB,
            reserved_bytes: 0,
        };
        let (ended, cpu_time) = (Clock::system().now(), Duration::from_millis(20));
        let base = reading(first_mib, 0);
        let mut schedule =
            Schedule(Some(Measured { bytes: 0, ended, cpu_time, has_refused: false, base }));
        assert_eq!(schedule.pause(base), Duration::from_millis(25));
        readings.map(|(machine, taken, ms)| {
            schedule.step(reading(machine, taken), false, ended + Duration::from_millis(ms))
        })
    }

    #[test]
    fn the_sockets_of_other_programs_cause_measurements_only_while_they_grow() {
        assert_eq!(steps(900, [(920, 0, 100), (800, 0, 1_900)]), [Step::Wait; 2]);
        assert_eq!(steps(900, [(800, 0, 100), (860, 0, 200)]), [Step::Wait, Step::Measure]);
        assert_eq!(steps(900, [(900, 0, 2_000), (1, 0, 2_100)]), [Step::Measure, Step::Forget]);
    }

    #[test]
    fn a_burst_near_the_limit_is_measured_at_once() {
        assert_eq!(steps(0, [(60, 0, 1), (80, 0, 2)]), [Step::Wait, Step::Measure]);
    }

    #[test]
    fn a_process_that_fills_the_memory_is_measured_although_its_sockets_are_empty() {
        assert_eq!(steps(0, [(0, 60, 100), (0, 100, 200)]), [Step::Forget, Step::Measure]);
    }
}
