//! Finds the senders of most of the recent large requests, before any credentials are checked. Pure.

use std::hash::Hash;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use quorate_runtime::entropy::HashMap;

/// All counts are halved after this time, or after this many requests.
const HALF_LIFE: Duration = Duration::from_secs(1);
const HALF_LIFE_REQUESTS: usize = 4_096;
const EXCESS_MAX: i32 = 64;
/// A busy sender has at least this many requests, and this part of the requests of the busiest one.
const BUSY_MIN: u32 = 4;
const BUSY_DIVISOR: u32 = 8;

#[derive(Debug)]
pub(super) struct Senders {
    by_credentials: Counts<(Option<IpAddr>, u64)>,
    by_address: Counts<IpAddr>,
    /// How many more of the latest requests had rare credentials than busy ones, within [`EXCESS_MAX`].
    rare_excess: i32,
    /// Positive while more than a quarter of the latest connections have begun with a large request.
    large_excess: i32,
    requests: usize,
    halved_at: Instant,
}

#[derive(Debug)]
struct Counts<K> {
    counts: HashMap<K, u32>,
    highest: u32,
}

impl<K: Eq + Hash> Counts<K> {
    fn new() -> Self {
        Self { counts: HashMap::default(), highest: 0 }
    }

    /// Returns whether the sender is busy.
    fn count(&mut self, sender: K) -> bool {
        let count = self.counts.entry(sender).or_default();
        *count += 1;
        self.highest = self.highest.max(*count);
        *count >= BUSY_MIN.max(self.highest / BUSY_DIVISOR)
    }

    fn halve(&mut self, times: u32) {
        self.highest = self.highest.unbounded_shr(times);
        self.counts.retain(|_, count| {
            *count = count.unbounded_shr(times);
            *count > 0
        });
    }
}

impl Senders {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            by_credentials: Counts::new(),
            by_address: Counts::new(),
            rare_excess: 0,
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
        is_proven: bool,
        now: Instant,
    ) -> bool {
        let lives = now.duration_since(self.halved_at).div_duration_f32(HALF_LIFE) as u32;
        if lives > 0 || self.requests >= HALF_LIFE_REQUESTS {
            self.by_credentials.halve(lives.max(1));
            self.by_address.halve(lives.max(1));
            (self.requests, self.halved_at) = (0, now);
        }
        self.requests += 1;
        self.large_excess = (self.large_excess + 3).min(EXCESS_MAX);
        let is_busy = self.by_credentials.count((address, credentials));
        let is_address_busy = address.is_some_and(|it| self.by_address.count(it));
        self.rare_excess += if is_busy { -1 } else { 1 };
        self.rare_excess = self.rare_excess.clamp(-EXCESS_MAX, EXCESS_MAX);
        // If most credentials are rare, they may be made up for each request, and proven ones then belong to a neighbour.
        let is_suspect = match self.rare_excess > 0 {
            true => !is_proven && (is_busy || is_address_busy),
            false => is_busy,
        };
        self.large_excess > 0 && is_suspect
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    /// Whether the crowd's last request, a neighbour and another address count as busy after a flood with so many credentials.
    fn after_flood(credentials: u64) -> [bool; 3] {
        let (now, [here, there]) =
            (Clock::system().now(), [1, 2].map(|it| Some([10, 0, 0, it].into())));
        let mut senders = Senders::new(now);
        let mut last = [false; 3];
        for number in 0..20_000 {
            last[0] = senders.count(here, number % credentials, credentials < 1_000, now);
            if number % 2_000 == 1_999 {
                [last[1], last[2]] =
                    [here, there].map(|it| senders.count(it, u64::MAX, false, now));
            }
        }
        assert!(!senders.count(here, u64::MAX - 1, true, now), "a known neighbour is blamed");
        assert!(senders.by_credentials.counts.len() <= 2 * HALF_LIFE_REQUESTS);
        assert!(!senders.count(here, 0, false, now + 20 * HALF_LIFE), "the flood is not forgotten");
        last
    }

    #[test]
    fn the_only_uploader_is_not_blamed_for_a_crowd_of_small_logins() {
        let now = Clock::system().now();
        let mut senders = Senders::new(now);
        for _ in 0..100 {
            (0..10).for_each(|_| senders.count_small());
            assert!(!senders.count(None, 1, false, now));
        }
    }

    #[test]
    fn users_are_distinguished_unless_the_credentials_are_made_up() {
        assert_eq!([1, 100, 500].map(after_flood), [[true, false, false]; 3]);
        assert_eq!(after_flood(u64::MAX), [true, true, false]);
    }
}
