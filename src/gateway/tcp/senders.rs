//! Finds the senders of most of the recent large requests, before any credentials are checked. Pure.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use quorate_runtime::entropy::HashMap;

/// All counts are halved after this time, or after this many requests.
const HALF_LIFE: Duration = Duration::from_secs(1);
const HALF_LIFE_REQUESTS: usize = 4_096;
const EXCESS_MAX: i32 = 64;
/// A busy sender has at least this many requests, and this part of the requests of the busiest one.
const BUSY_MIN: u32 = 16;
const BUSY_DIVISOR: u32 = 4;

/// A sender is an address with one set of credentials. An address alone is never blamed, because that would hit its other users.
#[derive(Debug)]
pub(super) struct Senders {
    counts: HashMap<(Option<IpAddr>, u64), u32>,
    highest: u32,
    /// Positive while most of the latest large requests have come from busy senders. Otherwise the credentials of a flood are
    /// many or made up, and the busiest sender may be an ordinary one.
    busy_excess: i32,
    /// Positive while more than a quarter of the latest connections have begun with a large request.
    large_excess: i32,
    requests: usize,
    halved_at: Instant,
}

impl Senders {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            counts: HashMap::default(),
            highest: 0,
            busy_excess: 0,
            large_excess: 0,
            requests: 0,
            halved_at: now,
        }
    }

    pub(super) fn count_small(&mut self) {
        self.large_excess = (self.large_excess - 1).max(-EXCESS_MAX);
    }

    /// Counts a large request, and returns whether its sender is among the busiest. Nobody is while most connections are small.
    pub(super) fn count(
        &mut self,
        address: Option<IpAddr>,
        credentials: u64,
        now: Instant,
    ) -> bool {
        let lives = now.duration_since(self.halved_at).div_duration_f32(HALF_LIFE) as u32;
        if lives > 0 || self.requests >= HALF_LIFE_REQUESTS {
            self.halve(lives.max(1));
            (self.requests, self.halved_at) = (0, now);
        }
        self.requests += 1;
        self.large_excess = (self.large_excess + 3).min(EXCESS_MAX);
        let count = self.counts.entry((address, credentials)).or_default();
        *count += 1;
        self.highest = self.highest.max(*count);
        let is_busy = *count >= BUSY_MIN.max(self.highest / BUSY_DIVISOR);
        self.busy_excess += if is_busy { 1 } else { -1 };
        self.busy_excess = self.busy_excess.clamp(-EXCESS_MAX, EXCESS_MAX);
        is_busy && self.busy_excess > 0 && self.large_excess > 0
    }

    fn halve(&mut self, times: u32) {
        self.highest = self.highest.unbounded_shr(times);
        self.counts.retain(|_, count| {
            *count = count.unbounded_shr(times);
            *count > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    /// Whether the crowd's last request, a neighbour and another address count as busy after a flood with so many credentials.
    fn after_flood(credentials: u64, neighbour_every: u64) -> [bool; 3] {
        let (now, [here, there]) =
            (Clock::system().now(), [1, 2].map(|it| Some([10, 0, 0, it].into())));
        let mut senders = Senders::new(now);
        let mut last = [false; 3];
        for number in 0..20_000 {
            last[0] = senders.count(here, number % credentials, now);
            if number % neighbour_every == 0 {
                last[1] |= senders.count(here, u64::MAX, now);
                last[2] |= senders.count(there, u64::MAX, now);
            }
        }
        assert!(senders.counts.len() <= 2 * HALF_LIFE_REQUESTS);
        assert!(!senders.count(here, 0, now + 20 * HALF_LIFE), "the flood is not forgotten");
        last
    }

    #[test]
    fn the_only_uploader_is_not_blamed_for_a_crowd_of_small_logins() {
        let now = Clock::system().now();
        let mut senders = Senders::new(now);
        for _ in 0..100 {
            (0..10).for_each(|_| senders.count_small());
            assert!(!senders.count(None, 1, now));
        }
    }

    #[test]
    fn a_neighbour_is_never_blamed() {
        assert_eq!([1, 10, 100].map(|it| after_flood(it, 500)), [[true, false, false]; 3]);
        assert_eq!(after_flood(u64::MAX, 10), [false; 3]);
    }
}
