//! How many more messages a long link carries at once than a short one, and how far apart they are.
//!
//! Without a gap, a burst would take all places for tiny messages, and whatever follows would wait for a round trip.

use std::time::Duration;

use tokio::time::Instant;

use quorate_domain::limits::ENTRY_BYTES_SOFT;

/// The places that every link has are enough for a round trip of this length.
const SHORT_ROUND_TRIP: Duration = Duration::from_millis(6);
/// The shortest gap, which is the longest wait that it adds to a write.
const GAP_MIN: Duration = Duration::from_millis(2);
const PLACES_MAX: u32 = 32;

/// The further places of one link; by default, none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Spacing {
    places: usize,
    gap: Duration,
}

impl Spacing {
    pub(crate) fn of(round_trip: Duration) -> Self {
        let uncovered = round_trip.saturating_sub(SHORT_ROUND_TRIP);
        let gap = GAP_MIN.max(uncovered / PLACES_MAX);
        Self { places: (uncovered.as_micros() / gap.as_micros()) as usize, gap }
    }

    /// What the further places hold at most.
    pub(crate) fn bytes(self) -> usize {
        self.places * ENTRY_BYTES_SOFT
    }

    /// When the next message may follow the one that was sent at `last`; `None` if all further places are taken.
    pub(crate) fn next_after(self, last: Instant, taken: usize) -> Option<Instant> {
        (taken < self.places).then(|| last + self.gap)
    }
}

/// Completes at this time, or never.
pub(crate) async fn reach(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}
