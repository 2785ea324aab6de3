//! How much a leader may have proposed and not yet applied.
//!
//! Nothing overtakes a command that is in the log, so a light writer waits for the whole window. While there is one, the
//! window is narrowed until an entry takes little longer than it would in an empty log. That time is measured, so the window
//! stays wide where slow disks or long distances need it. Without a light writer it has its full size, because large
//! entries cost less for each command.
//!
//! The window reads no clock and needs no timer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fair_queue::{Batch, Principal};
use quorate_domain::limits::ENTRY_BYTES_SOFT;

/// Entries that a leader has proposed and not yet applied.
const ENTRIES_IN_FLIGHT: usize = 3;
/// The full and the narrowest window.
const WINDOW_BYTES_MAX: usize = ENTRIES_IN_FLIGHT * ENTRY_BYTES_SOFT;
const WINDOW_BYTES_MIN: usize = 32 * 1024;
/// The time for an entry that the window aims at, as a percentage of the base time. On a slow disk an entry waits for
/// the flush before its own, so 200 or less would narrow the window without shortening that time.
const TARGET_PERCENT: u32 = 250;
/// The least time that it aims at. Below this, the fixed cost of entries takes much of the throughput.
const TARGET_MIN: Duration = Duration::from_millis(6);
/// A principal is light if another one has written this many times as much in one period.
const LIGHT_RATIO: usize = 16;
const PERIOD: Duration = Duration::from_millis(100);
/// How long the window stays narrow after a light principal has written.
const LIGHT_MEMORY: Duration = Duration::from_secs(2);
/// The base time is measured again after this many base times, within these bounds. That empties the window once.
const BASE_LIFE_FACTOR: u32 = 100;
const BASE_LIFE_MIN: Duration = Duration::from_secs(2);
const BASE_LIFE_MAX: Duration = Duration::from_secs(20);

/// The window of one term.
#[derive(Debug)]
pub(super) struct Window {
    /// The size while there is a light writer.
    narrow_bytes: usize,
    entries_in_flight: usize,
    bytes_in_flight: usize,
    /// The smoothed time of an entry in a nearly empty window, and when it was last measured.
    base: Option<(Duration, Instant)>,
    writers: Writers,
}

/// An entry in the window.
#[derive(Debug)]
pub(super) struct Flight {
    proposed_at: Instant,
    bytes: usize,
    measures_base: bool,
}

/// Who has written how much recently.
#[derive(Debug)]
struct Writers {
    period_began: Instant,
    bytes: BTreeMap<Principal, usize>,
    light_at: Option<Instant>,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            narrow_bytes: WINDOW_BYTES_MAX,
            entries_in_flight: 0,
            bytes_in_flight: 0,
            base: None,
            writers: Writers { period_began: now, bytes: BTreeMap::new(), light_at: None },
        }
    }

    /// The size of the next entry, if there is room for one. An empty window always has room.
    pub(super) fn room(&self, now: Instant) -> Option<usize> {
        let window = self.bytes(now);
        let entry = ENTRY_BYTES_SOFT.min(window / 2);
        let has_room = self.entries_in_flight < ENTRIES_IN_FLIGHT
            && self.bytes_in_flight + entry / 2 <= window;
        has_room.then_some(entry)
    }

    /// Records that an entry with these commands is proposed.
    pub(super) fn proposed(&mut self, batch: &Batch, now: Instant) -> Flight {
        // A large command counts as one full entry, so that a wide window has room for several.
        let bytes = batch.bytes.min(ENTRY_BYTES_SOFT);
        self.entries_in_flight += 1;
        self.bytes_in_flight += bytes;
        let measures_base = self.bytes_in_flight.min(self.bytes(now)) <= WINDOW_BYTES_MIN;
        self.writers.record(batch, now);
        Flight { proposed_at: now, bytes, measures_base }
    }

    /// Records that an entry is applied, and adapts the size to the time that it took.
    pub(super) fn applied(&mut self, flight: &Flight, now: Instant) {
        self.entries_in_flight -= 1;
        self.bytes_in_flight -= flight.bytes;
        let time = now.saturating_duration_since(flight.proposed_at);
        if flight.measures_base {
            self.base = Some((self.base.map_or(time, |(base, _)| smoothed(base, time)), now));
        }
        let bytes = self.narrow_bytes;
        self.narrow_bytes = match self.base {
            Some((base, _)) if self.writers.has_light(now) => {
                let is_late = time > TARGET_MIN.max(base * TARGET_PERCENT / 100);
                let adapted = if is_late { bytes - bytes / 8 } else { bytes + bytes / 16 };
                adapted.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
            }
            _ => WINDOW_BYTES_MAX,
        };
    }

    fn bytes(&self, now: Instant) -> usize {
        if !self.writers.has_light(now) {
            return WINDOW_BYTES_MAX;
        }
        let knows_base = self.base.is_some_and(|(base, at)| {
            now < at + (base * BASE_LIFE_FACTOR).clamp(BASE_LIFE_MIN, BASE_LIFE_MAX)
        });
        if knows_base { self.narrow_bytes } else { WINDOW_BYTES_MIN }
    }
}

/// The base time after another measurement. One stall of a disk raises it by little more than a quarter.
fn smoothed(base: Duration, measured: Duration) -> Duration {
    match measured < base {
        true => (base + measured) / 2,
        false => (base * 3 + measured.min(base * 2 + Duration::from_millis(1))) / 4,
    }
}

impl Writers {
    fn has_light(&self, now: Instant) -> bool {
        self.light_at.is_some_and(|at| now < at + LIGHT_MEMORY)
    }

    fn record(&mut self, batch: &Batch, now: Instant) {
        if now >= self.period_began + PERIOD {
            let most = self.bytes.values().copied().max().unwrap_or(0);
            if self.bytes.values().any(|bytes| bytes.saturating_mul(LIGHT_RATIO) <= most) {
                self.light_at = Some(self.period_began + PERIOD);
            }
            self.bytes.clear();
            self.period_began = now;
        }
        for (principal, bytes) in &batch.turns {
            *self.bytes.entry(Arc::clone(principal)).or_default() += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use quorate_runtime::clock::Clock;

    /// A log that is never short of commands. Entries are delayed side by side, and then applied one after the other.
    struct Model {
        window: Window,
        now: Instant,
        busy_until: Instant,
        flights: VecDeque<(Instant, Flight)>,
        delay: Duration,
    }

    /// What happened in some seconds.
    #[derive(Debug)]
    struct Run {
        bytes: usize,
        median: Duration,
    }

    impl Model {
        const NANOSECONDS_PER_BYTE: u64 = 50;

        fn new(delay_ms: u64) -> Self {
            let (now, delay) = (Clock::system().now(), Duration::from_millis(delay_ms));
            Self { window: Window::new(now), now, busy_until: now, flights: VecDeque::new(), delay }
        }

        /// A second principal has this many bytes of every 1,024.
        fn run(&mut self, seconds: u64, share: usize) -> Run {
            let end = self.now + Duration::from_secs(seconds);
            let (mut total, mut times) = (0, Vec::new());
            while self.now < end {
                while let Some(bytes) = self.window.room(self.now) {
                    let second = bytes * share / 1_024;
                    let mut turns: Vec<(Principal, usize)> = vec![("first".into(), bytes - second)];
                    turns.extend((second > 0).then(|| ("second".into(), second)));
                    let batch = Batch { proposals: Vec::new(), bytes, turns };
                    let work = Duration::from_nanos(bytes as u64 * Self::NANOSECONDS_PER_BYTE);
                    self.busy_until = self.busy_until.max(self.now + self.delay) + work;
                    let flight = self.window.proposed(&batch, self.now);
                    self.flights.push_back((self.busy_until, flight));
                }
                let (at, flight) = self.flights.pop_front().unwrap();
                self.now = at;
                self.window.applied(&flight, at);
                total += flight.bytes;
                times.push(at - flight.proposed_at);
            }
            times.sort();
            Run { bytes: total, median: times[times.len() / 2] }
        }
    }

    #[test]
    fn a_light_writer_shortens_the_time_of_an_entry_until_it_stops() {
        let mut model = Model::new(1);
        let alone = model.run(10, 0);
        let beside = model.run(10, 1);
        assert!(beside.median * 4 < alone.median, "{beside:?} {alone:?}");
        assert!(beside.bytes * 100 > alone.bytes * 95, "{beside:?} {alone:?}");
        model.run(3, 0);
        assert_eq!(model.run(10, 0).median, alone.median);
    }

    #[test]
    fn the_window_is_full_for_one_principal_and_for_equal_ones() {
        for share in [0, 512] {
            let mut model = Model::new(1);
            model.run(10, share);
            assert_eq!(model.window.bytes(model.now), WINDOW_BYTES_MAX);
            assert_eq!(model.flights.len(), ENTRIES_IN_FLIGHT - 1);
        }
    }

    #[test]
    fn a_long_delay_keeps_its_throughput_beside_a_light_writer() {
        for delay_ms in [30, 100] {
            let [alone, beside] = [0, 1].map(|share| Model::new(delay_ms).run(120, share));
            assert!(beside.bytes * 100 > alone.bytes * 95, "{delay_ms}: {beside:?} {alone:?}");
        }
    }

    #[test]
    fn the_window_follows_a_delay_that_changes() {
        let mut model = Model::new(1);
        model.run(5, 1);
        model.delay = Duration::from_millis(50);
        model.run(30, 1);
        assert_eq!(model.window.narrow_bytes, WINDOW_BYTES_MAX);
        model.delay = Duration::from_millis(1);
        model.run(30, 1);
        assert!(model.run(5, 1).median < 2 * TARGET_MIN);
    }
}
