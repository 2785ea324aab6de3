//! How much a leader may have proposed and not yet applied.
//!
//! Nothing overtakes a command that is in the log, so a light writer waits for the whole window. While there is one, the
//! window is narrowed until an entry takes little longer than it would in an empty log. That time is measured, so the window
//! stays wide where slow disks or long distances need it. Without a light writer it has its full size, because large
//! entries cost less for each command.
//!
//! A light writer does not wait for room as well. While the window is full, its commands form a small *extra entry*.
//!
//! On a long link, the window has [further places](Spacing) for entries, so that steady writes do not wait for room. Its full
//! size in bytes grows there for as long as entries do not queue, so that the distance does not limit the throughput.
//!
//! The window reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fair_queue::{Batch, Principal};
use crate::consensus::network::spacing::Spacing;
use quorate_domain::limits::ENTRY_BYTES_SOFT;

/// Entries that a leader has proposed and not yet applied on a short link, without the extra entry.
const ENTRIES_IN_FLIGHT: usize = 3;
/// The full window on a short link, and the narrowest one.
const WINDOW_BYTES_MAX: usize = ENTRIES_IN_FLIGHT * ENTRY_BYTES_SOFT;
const WINDOW_BYTES_MIN: usize = 32 * 1024;
/// The size of the extra entry, of which one at a time is in flight.
const EXTRA_BYTES: usize = 16 * 1024;
/// With more heavy principals there is no extra entry, because each search for its commands passes all of them.
const HEAVY_PRINCIPALS_MAX: usize = 64;
/// The time for an entry that the window aims at, as a percentage of the base time. On a slow disk an entry waits for
/// the flush before its own, so 200 or less would narrow the window without shortening that time.
const TARGET_PERCENT: u32 = 250;
/// The least time that it aims at. Below this, the fixed cost of entries takes much of the throughput.
const TARGET_MIN: Duration = Duration::from_millis(10);
/// A principal is light if another one has written this many times as much in one period.
const LIGHT_RATIO: usize = 16;
const PERIOD: Duration = Duration::from_millis(100);
/// How long the window stays narrow after a light principal has written.
const LIGHT_MEMORY: Duration = Duration::from_secs(2);
/// The base time is measured again after this many base times, within these bounds. That empties the window once.
const BASE_LIFE_FACTOR: u32 = 100;
const BASE_LIFE_MIN: Duration = Duration::from_secs(2);
const BASE_LIFE_MAX: Duration = Duration::from_secs(20);
/// An entry that takes more round trips has queued, so a larger window would only add to its time.
const QUEUED_ROUND_TRIPS: u32 = 2;

/// The window of one term.
#[derive(Debug)]
pub(super) struct Window {
    /// The size while there is a light writer.
    narrow_bytes: usize,
    link: Link,
    entries_in_flight: usize,
    bytes_in_flight: usize,
    has_extra_in_flight: bool,
    is_own_first: bool,
    /// The smoothed time of an entry in a nearly empty window, and when it was last measured.
    base: Option<(Duration, Instant)>,
    writers: Writers,
}

/// What the distance to a majority adds to the window.
#[derive(Debug)]
struct Link {
    round_trip: Duration,
    /// When the round trip is measured again.
    due: Instant,
    spacing: Spacing,
    /// What the full window has grown by.
    bytes: usize,
    /// When the last entry was proposed.
    proposed_at: Instant,
}

/// Room for one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Room {
    pub(super) bytes: usize,
    is_extra: bool,
}

/// An entry that is proposed and not yet applied.
#[derive(Debug)]
pub(super) enum Flight {
    InWindow { proposed_at: Instant, bytes: usize, measures_base: bool, needs_size: bool },
    Extra,
}

/// Who has written how much recently.
#[derive(Debug)]
struct Writers {
    period_began: Instant,
    bytes: BTreeMap<Principal, usize>,
    light_at: Option<Instant>,
    /// The principals that wrote in the previous period, and were not light.
    heavy: BTreeSet<Principal>,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            narrow_bytes: WINDOW_BYTES_MAX,
            link: Link {
                round_trip: Duration::ZERO,
                due: now,
                spacing: Spacing::default(),
                bytes: 0,
                proposed_at: now,
            },
            entries_in_flight: 0,
            bytes_in_flight: 0,
            has_extra_in_flight: false,
            is_own_first: false,
            base: None,
            writers: Writers {
                period_began: now,
                bytes: BTreeMap::new(),
                light_at: None,
                heavy: BTreeSet::new(),
            },
        }
    }

    /// Takes the round trip to a majority, once in each period.
    pub(super) fn follow_link(&mut self, now: Instant, round_trip: impl FnOnce() -> Duration) {
        let link = &mut self.link;
        if now >= link.due {
            (link.round_trip, link.due) = (round_trip(), now + PERIOD);
            link.spacing = Spacing::of(link.round_trip);
            link.bytes = link.bytes.min(link.spacing.bytes());
        }
    }

    /// From when on the next entry may take a further place, if it needs one and there is one.
    pub(super) fn next_place_at(&self) -> Option<Instant> {
        let taken = self.entries_in_flight.checked_sub(ENTRIES_IN_FLIGHT)?;
        self.link.spacing.next_after(self.link.proposed_at, taken)
    }

    /// The room for the next entry. An empty window always has room.
    pub(super) fn room(&self, now: Instant) -> Option<Room> {
        let window = self.bytes(now);
        let entry = ENTRY_BYTES_SOFT.min(window / 2);
        let has_place = self.entries_in_flight < ENTRIES_IN_FLIGHT
            || self.next_place_at().is_some_and(|at| at <= now);
        if has_place && self.bytes_in_flight + entry / 2 <= window {
            return Some(Room { bytes: entry, is_extra: false });
        }
        let has_extra = !self.has_extra_in_flight
            && self.writers.has_light(now)
            && self.writers.heavy.len() <= HEAVY_PRINCIPALS_MAX;
        has_extra.then_some(Room { bytes: EXTRA_BYTES, is_extra: true })
    }

    /// Whether the commands of this principal have to wait for a later entry.
    pub(super) fn excludes(&self, room: Room, principal: &Principal, waiting_bytes: usize) -> bool {
        room.is_extra && (waiting_bytes > EXTRA_BYTES || self.writers.heavy.contains(principal))
    }

    /// Whether the leader's own commands come before the forwarded ones in the next entry. A large command fits only at the
    /// start of an entry, so this alternates with each entry that could take one.
    pub(super) fn is_own_first(&self) -> bool {
        self.is_own_first
    }

    /// Records that an entry with these commands is proposed.
    pub(super) fn proposed(&mut self, room: Room, batch: &Batch, now: Instant) -> Flight {
        if room.is_extra {
            // It begins no period, because a light writer would be the heaviest in a period without other entries.
            self.writers.record(batch);
            self.has_extra_in_flight = true;
            return Flight::Extra;
        }
        self.is_own_first = !self.is_own_first;
        // A large command counts as one full entry, so that a wide window has room for several. In the further places it
        // counts fully, because there are many of them.
        let is_further = self.entries_in_flight >= ENTRIES_IN_FLIGHT;
        let bytes = if is_further { batch.bytes } else { batch.bytes.min(ENTRY_BYTES_SOFT) };
        self.link.proposed_at = now;
        self.entries_in_flight += 1;
        self.bytes_in_flight += bytes;
        let measures_base = self.bytes_in_flight.min(self.bytes(now)) <= WINDOW_BYTES_MIN;
        self.writers.begin_period_if_due(now);
        self.writers.record(batch);
        let needs_size = self.bytes_in_flight > self.full_bytes() / 2;
        Flight::InWindow { proposed_at: now, bytes, measures_base, needs_size }
    }

    /// Records that an entry is applied, and adapts the size to the time that it took.
    pub(super) fn applied(&mut self, flight: &Flight, now: Instant) {
        let Flight::InWindow { proposed_at, bytes, measures_base, needs_size } = *flight else {
            self.has_extra_in_flight = false;
            return;
        };
        self.entries_in_flight -= 1;
        self.bytes_in_flight -= bytes;
        let time = now.saturating_duration_since(proposed_at);
        if measures_base {
            self.base = Some((self.base.map_or(time, |(base, _)| smoothed(base, time)), now));
        }
        let link = &mut self.link;
        if time > link.round_trip * QUEUED_ROUND_TRIPS {
            link.bytes = link.bytes.saturating_sub(bytes / 2);
        } else if needs_size {
            link.bytes = link.spacing.bytes().min(link.bytes + bytes / 2);
        }
        let bytes = self.narrow_bytes;
        self.narrow_bytes = match self.base {
            Some((base, _)) if self.writers.has_light(now) => {
                let is_late = time > TARGET_MIN.max(base * TARGET_PERCENT / 100);
                let adapted = if is_late { bytes - bytes / 8 } else { bytes + bytes / 16 };
                adapted.clamp(WINDOW_BYTES_MIN, self.full_bytes())
            }
            _ => self.full_bytes(),
        };
    }

    fn full_bytes(&self) -> usize {
        WINDOW_BYTES_MAX + self.link.bytes
    }

    fn bytes(&self, now: Instant) -> usize {
        if !self.writers.has_light(now) {
            return self.full_bytes();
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

    fn begin_period_if_due(&mut self, now: Instant) {
        if now < self.period_began + PERIOD {
            return;
        }
        let mut written = std::mem::take(&mut self.bytes);
        let (writers, most) = (written.len(), written.values().copied().max().unwrap_or(0));
        written.retain(|_, bytes| bytes.saturating_mul(LIGHT_RATIO) > most);
        if written.len() < writers {
            self.light_at = Some(self.period_began + PERIOD);
        }
        self.heavy = written.into_keys().collect();
        self.period_began = now;
    }

    fn record(&mut self, batch: &Batch) {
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
        /// The part of the delay that the network measures; the rest is that of the disks.
        round_trip: Duration,
        nanoseconds_per_byte: u64,
    }

    /// What happened in some seconds.
    #[derive(Debug)]
    struct Run {
        bytes: usize,
        median: Duration,
    }

    impl Model {
        fn new(delay_ms: u64) -> Self {
            let (now, delay) = (Clock::system().now(), Duration::from_millis(delay_ms));
            Self {
                window: Window::new(now),
                now,
                busy_until: now,
                flights: VecDeque::new(),
                delay,
                round_trip: Duration::ZERO,
                nanoseconds_per_byte: 50,
            }
        }

        fn distant(round_trip_ms: u64, nanoseconds_per_byte: u64) -> Self {
            let round_trip = Duration::from_millis(round_trip_ms);
            Self { round_trip, nanoseconds_per_byte, ..Self::new(round_trip_ms + 2) }
        }

        /// A second principal has this many bytes of every 1,024.
        fn run(&mut self, seconds: u64, share: usize) -> Run {
            let end = self.now + Duration::from_secs(seconds);
            let (mut total, mut times) = (0, Vec::new());
            while self.now < end {
                self.window.follow_link(self.now, || self.round_trip);
                while let Some(room @ Room { bytes, is_extra: false }) = self.window.room(self.now)
                {
                    let second = bytes * share / 1_024;
                    let mut turns: Vec<(Principal, usize)> = vec![("first".into(), bytes - second)];
                    turns.extend((second > 0).then(|| ("second".into(), second)));
                    let batch = Batch { proposals: Vec::new(), bytes, turns };
                    let work = Duration::from_nanos(bytes as u64 * self.nanoseconds_per_byte);
                    self.busy_until = self.busy_until.max(self.now + self.delay) + work;
                    let flight = self.window.proposed(room, &batch, self.now);
                    self.flights.push_back((self.busy_until, flight));
                }
                let place_at = self.window.next_place_at().filter(|at| *at > self.now);
                if let Some(at) = place_at.filter(|at| *at < self.flights[0].0) {
                    self.now = at;
                    continue;
                }
                let (at, flight) = self.flights.pop_front().unwrap();
                self.now = at;
                self.window.applied(&flight, at);
                let Flight::InWindow { proposed_at, bytes, .. } = flight else { unreachable!() };
                total += bytes;
                times.push(at - proposed_at);
            }
            times.sort();
            Run { bytes: total, median: times[times.len() / 2] }
        }
    }

    fn batch(turns: Vec<(Principal, usize)>) -> Batch {
        Batch { proposals: Vec::new(), bytes: turns.iter().map(|turn| turn.1).sum(), turns }
    }

    /// A window that so many heavy principals have filled, in the period after a write of the principal `light`.
    fn full_window(heavy: usize) -> (Window, Instant) {
        let began = Clock::system().now();
        let mut window = Window::new(began);
        let heavy = (0..heavy).map(|number| (number.to_string().into(), WINDOW_BYTES_MIN));
        let batch = batch(heavy.chain([("light".into(), 100)]).collect());
        for now in [began, began + PERIOD] {
            let room = window.room(now).unwrap();
            assert!(!window.excludes(room, &"0".into(), WINDOW_BYTES_MAX));
            window.proposed(room, &batch, now);
        }
        (window, began + PERIOD)
    }

    #[test]
    fn a_full_window_has_one_extra_entry_at_a_time_for_principals_that_are_not_heavy() {
        let (mut window, mut now) = full_window(1);
        // A slow disk keeps the window full for several periods.
        for _ in 0..3 {
            let room = window.room(now).unwrap();
            let excluded =
                ["0", "light", "new"].map(|name| window.excludes(room, &name.into(), 100));
            assert_eq!((room.bytes, excluded), (EXTRA_BYTES, [true, false, false]));
            assert!(window.excludes(room, &"new".into(), EXTRA_BYTES + 1));
            let flight = window.proposed(room, &batch(vec![("light".into(), 100)]), now);
            assert_eq!(window.room(now), None);
            now += 2 * PERIOD;
            window.applied(&flight, now);
        }
    }

    #[test]
    fn own_and_forwarded_commands_alternate_in_coming_first_despite_extra_entries() {
        let now = Clock::system().now();
        let (mut window, mut order) = (Window::new(now), Vec::new());
        for _ in 0..4 {
            order.push(window.is_own_first());
            for is_extra in [false, true] {
                let flight = window.proposed(Room { bytes: 1, is_extra }, &Batch::default(), now);
                window.applied(&flight, now);
            }
        }
        assert_eq!(order, [false, true, false, true]);
    }

    #[test]
    fn there_is_no_extra_entry_beside_very_many_heavy_principals() {
        for (heavy, has_extra) in [(HEAVY_PRINCIPALS_MAX, true), (HEAVY_PRINCIPALS_MAX + 1, false)]
        {
            let (window, now) = full_window(heavy);
            assert_eq!(window.room(now).is_some(), has_extra);
        }
    }

    #[test]
    fn a_light_writer_shortens_the_time_of_an_entry_until_it_stops() {
        let mut model = Model::new(1);
        let alone = model.run(10, 0);
        let beside = model.run(10, 1);
        assert!(
            beside.median <= TARGET_MIN && beside.median * 3 < alone.median,
            "{beside:?} {alone:?}"
        );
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
    fn a_long_link_does_not_limit_the_throughput() {
        for share in [0, 1] {
            let [near, far] = [1, 70].map(|ms| Model::distant(ms, 15).run(60, share));
            assert!(far.bytes * 100 > near.bytes * 80, "{share}: {far:?} {near:?}");
        }
    }

    #[test]
    fn the_window_shrinks_again_when_a_long_link_becomes_narrow() {
        let mut model = Model::distant(70, 15);
        model.run(5, 0);
        model.nanoseconds_per_byte = 1_000;
        model.run(30, 0);
        assert_eq!(model.window.bytes(model.now), WINDOW_BYTES_MAX);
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
