//! Conditions of links, and the trace of deliveries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of recent deliveries that the trace keeps as text.
const TAIL_MAX: usize = 200;
/// Shortest and longest delay of a lost packet.
const REPEAT_MS: (u64, u64) = (20, 300);

/// Conditions of links. Probabilities are out of a thousand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkConditions {
    /// The shortest delay of a packet.
    pub latency_min: Duration,
    /// The longest delay of a packet that is not lost.
    pub latency_max: Duration,
    /// Packets that are lost and sent again.
    pub loss: u64,
    /// Packets that are much slower than others, and so overtaken.
    pub reorder: u64,
    /// Dials that arrive a second time, without a sender.
    pub duplication: u64,
    /// Writes that arrive in two pieces.
    pub split: u64,
}

impl Default for LinkConditions {
    fn default() -> Self {
        Self {
            latency_min: Duration::from_millis(1),
            latency_max: Duration::from_millis(3),
            loss: 0,
            reorder: 0,
            duplication: 0,
            split: 50,
        }
    }
}

/// Counters of a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Packets that arrived.
    pub delivered: u64,
    /// Packets that were lost and sent again.
    pub lost: u64,
    /// Packets that were delayed.
    pub reordered: u64,
    /// Dials that arrived twice.
    pub duplicated: u64,
    /// Packets that waited at a cut link.
    pub stalled: u64,
    /// Connections that ended by an idle timeout.
    pub timed_out: u64,
    /// Connections that the other side no longer knew.
    pub forgotten: u64,
}

impl Counts {
    /// Adds the counters of another network.
    pub fn add(&mut self, other: &Self) {
        self.delivered += other.delivered;
        self.lost += other.lost;
        self.reordered += other.reordered;
        self.duplicated += other.duplicated;
        self.stalled += other.stalled;
        self.timed_out += other.timed_out;
        self.forgotten += other.forgotten;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { delivered, lost, reordered, duplicated, stalled, timed_out, forgotten } = self;
        write!(
            formatter,
            "{delivered} packets, of which {lost} lost, {reordered} overtaken, {stalled} held up by \
             a cut; {duplicated} dials doubled, {timed_out} connections ended by silence, \
             {forgotten} forgotten by a restart"
        )
    }
}

/// Conditions of all links, and the random numbers that decide.
#[derive(Debug)]
pub(super) struct Links {
    pub(super) conditions: LinkConditions,
    pub(super) counts: Counts,
    /// What packets from and to these hosts take longer.
    pub(super) distances: BTreeMap<IpAddr, Duration>,
    /// Bytes a second of each stream to these hosts.
    pub(super) rates: BTreeMap<IpAddr, u32>,
    cuts: BTreeSet<(IpAddr, IpAddr)>,
    state: u64,
}

impl Links {
    pub(super) fn new(seed: u64, conditions: LinkConditions) -> Self {
        let (counts, distances, rates, cuts) = Default::default();
        Self { conditions, counts, distances, rates, cuts, state: seed }
    }

    pub(super) fn cut(&mut self, from: IpAddr, to: IpAddr) {
        self.cuts.insert((from, to));
    }

    pub(super) fn restore(&mut self) {
        self.cuts.clear();
    }

    pub(super) fn is_cut(&self, from: IpAddr, to: IpAddr) -> bool {
        self.cuts.contains(&(from, to))
    }

    /// The delay of the next packet.
    pub(super) fn way(&mut self) -> Duration {
        let LinkConditions { latency_min, latency_max, loss, reorder, .. } = self.conditions;
        let spread = latency_max.saturating_sub(latency_min).as_millis();
        let mut ms = self.below(u64::try_from(spread).unwrap_or(0) + 1);
        if self.happens(loss) {
            self.counts.lost += 1;
            ms += self.repetition();
        }
        if self.happens(reorder) {
            self.counts.reordered += 1;
            ms += 1 + self.below(50);
        }
        latency_min + Duration::from_millis(ms)
    }

    /// The delay of a lost packet, in milliseconds.
    pub(super) fn repetition(&mut self) -> u64 {
        REPEAT_MS.0 + self.below(REPEAT_MS.1 - REPEAT_MS.0)
    }

    /// Draws whether an event of this probability, out of a thousand, occurs.
    pub(super) fn happens(&mut self, chance: u64) -> bool {
        // Nothing is drawn for probability 0, so that a fault that is off changes nothing else.
        chance > 0 && self.below(1_000) < chance
    }

    /// A number below `bound`: splitmix64.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound.max(1)
    }
}

/// All deliveries as one hash, and the newest ones as text.
#[derive(Debug)]
pub(super) struct Trace {
    started: Instant,
    hash: u64,
    tail: VecDeque<Delivery>,
}

#[derive(Debug)]
struct Delivery {
    at: Duration,
    from: IpAddr,
    to: IpAddr,
    connection: u64,
    what: &'static str,
    stream: u64,
    bytes: usize,
}

impl Trace {
    pub(super) fn new(started: Instant) -> Self {
        Self { started, hash: 0, tail: VecDeque::new() }
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn note(
        &mut self,
        now: Instant,
        (from, to, connection): (IpAddr, IpAddr, u64),
        (what, stream): (&'static str, u64),
        bytes: &[u8],
    ) {
        let at = now.saturating_duration_since(self.started);
        let place = [at.as_millis() as u64, connection, stream, xxh3_64_with_seed(bytes, 0)];
        for part in place {
            self.hash = xxh3_64_with_seed(&part.to_le_bytes(), self.hash);
        }
        self.hash = xxh3_64_with_seed(what.as_bytes(), self.hash);
        if self.tail.len() == TAIL_MAX {
            self.tail.pop_front();
        }
        let bytes = bytes.len();
        self.tail.push_back(Delivery { at, from, to, connection, what, stream, bytes });
    }

    pub(super) fn tail(&self) -> Vec<String> {
        let line = |delivery: &Delivery| {
            let Delivery { at, from, to, connection, what, stream, bytes } = delivery;
            format!(
                "{:>9.3} {from} → {to} connection {connection} {what} stream {stream} {bytes} B",
                at.as_secs_f64()
            )
        };
        self.tail.iter().map(line).collect()
    }
}
