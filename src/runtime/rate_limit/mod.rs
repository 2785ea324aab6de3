//! Rate limiter of everything that clients can ask too often: connections, packets, passwords, requests.
//! Pure: the caller passes `now`.
//!
//! Implements GCRA, the generic cell rate algorithm (ITU-T I.371): a leaky bucket that is stored as the
//! time at which it will be empty.

mod network_queues;

use std::hash::Hash;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

pub use self::network_queues::{NetworkQueues, QueuePlace};
use crate::entropy::HashMap;

/// Addresses or other keys that are tracked. While all of these are in use, further ones are not limited.
pub const ADDRESSES_MAX: usize = 4_096;

/// What a limiter allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// Size of a burst.
    pub count: u32,
    /// Sustained rate per second.
    pub per_s: u32,
}

/// The limiter of one session, address or queue.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// When the whole burst is available again; `None`: it is.
    replenished_at: Option<Instant>,
}

impl Quota {
    fn each(self) -> Duration {
        Duration::from_secs(1) / self.per_s
    }
}

impl RateLimiter {
    /// Records one request, also over the quota: the wait then grows.
    pub fn record(&mut self, quota: Quota, now: Instant) {
        self.replenished_at = Some(self.replenished_at(now) + quota.each());
    }

    /// As [`record`](Self::record), but what exceeds the burst is not counted: the whole burst is available
    /// again after `count / per_s` seconds at the latest.
    pub(crate) fn record_up_to_burst(&mut self, quota: Quota, now: Instant) {
        let full = now + quota.each() * quota.count;
        self.replenished_at = Some((self.replenished_at(now) + quota.each()).min(full));
    }

    /// As [`record`](Self::record), but the wait grows to `most` only.
    pub fn record_at_most(&mut self, quota: Quota, most: Duration, now: Instant) {
        let full = now + quota.each() * quota.count + most;
        self.replenished_at = Some((self.replenished_at(now) + quota.each()).min(full));
    }

    /// Records one request if it is within the quota; returns whether it is.
    pub fn admit(&mut self, quota: Quota, now: Instant) -> bool {
        let is_admitted = self.next_at(quota).is_none_or(|at| at <= now);
        if is_admitted {
            self.record(quota, now);
        }
        is_admitted
    }

    /// Reduces what is left of the burst to at most `count`.
    pub fn limit_burst(&mut self, quota: Quota, count: u32, now: Instant) {
        let used = quota.each() * quota.count.saturating_sub(count);
        self.replenished_at = Some(self.replenished_at(now).max(now + used));
    }

    /// When the next request will be within the quota; `None`: now, as the whole burst is available.
    pub fn next_at(&self, quota: Quota) -> Option<Instant> {
        self.replenished_at?.checked_sub(quota.each() * quota.count.saturating_sub(1))
    }

    /// When the next request may be served, if more than the quota was recorded; `None`: now.
    pub fn waits_until(&self, quota: Quota, now: Instant) -> Option<Instant> {
        let until = self.replenished_at?.checked_sub(quota.each() * quota.count)?;
        (until > now).then_some(until)
    }

    /// How much of the burst is used, in requests.
    pub(crate) fn used(&self, quota: Quota, now: Instant) -> f64 {
        let left = self.replenished_at(now).saturating_duration_since(now);
        left.as_secs_f64() * f64::from(quota.per_s)
    }

    /// Whether the whole burst is available.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.replenished_at.is_none_or(|replenished_at| replenished_at <= now)
    }

    fn replenished_at(&self, now: Instant) -> Instant {
        self.replenished_at.map_or(now, |replenished_at| replenished_at.max(now))
    }
}

pub type AddressRateLimiters = RateLimiters<IpAddr>;

/// A limiter for each address, principal or other key.
#[derive(Debug)]
pub struct RateLimiters<K> {
    quota: Quota,
    keys: HashMap<K, RateLimiter>,
}

impl<K: Hash + Eq> RateLimiters<K> {
    /// Limiters of this quota; no key is tracked yet.
    pub fn new(quota: Quota) -> Self {
        Self { quota, keys: HashMap::default() }
    }

    /// Records one request of a key; false when it is over the quota.
    pub fn record(&mut self, key: K, now: Instant) -> bool {
        let quota = self.quota;
        let Some(rate_limiter) = self.limiter(key, now) else { return true };
        rate_limiter.record(quota, now);
        rate_limiter.waits_until(quota, now).is_none()
    }

    /// As [`RateLimiter::admit`].
    pub fn admit(&mut self, key: K, now: Instant) -> bool {
        let quota = self.quota;
        self.limiter(key, now).is_none_or(|rate_limiter| rate_limiter.admit(quota, now))
    }

    /// As `RateLimiter::record_up_to_burst`.
    pub fn record_up_to_burst(&mut self, key: K, now: Instant) {
        let quota = self.quota;
        if let Some(rate_limiter) = self.limiter(key, now) {
            rate_limiter.record_up_to_burst(quota, now);
        }
    }

    /// As [`RateLimiter::record_at_most`].
    pub fn record_at_most(&mut self, key: K, most: Duration, now: Instant) {
        let quota = self.quota;
        if let Some(rate_limiter) = self.limiter(key, now) {
            rate_limiter.record_at_most(quota, most, now);
        }
    }

    /// How much of its burst a key has used, in requests.
    pub fn used(&self, key: K, now: Instant) -> f64 {
        self.keys.get(&key).map_or(0.0, |rate_limiter| rate_limiter.used(self.quota, now))
    }

    /// Number of tracked keys.
    #[cfg(feature = "simulation")]
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The limiter of a key; `None` if too many others are in use.
    fn limiter(&mut self, key: K, now: Instant) -> Option<&mut RateLimiter> {
        if self.keys.len() >= ADDRESSES_MAX && !self.keys.contains_key(&key) {
            self.keys.retain(|_, rate_limiter| !rate_limiter.is_idle(now));
            if self.keys.len() >= ADDRESSES_MAX {
                return None;
            }
        }
        Some(self.keys.entry(key).or_default())
    }

    /// How long a key has to wait; none: not at all.
    pub fn waits(&self, key: K, now: Instant) -> Option<Duration> {
        Some(self.keys.get(&key)?.waits_until(self.quota, now)? - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Clock;

    #[test]
    fn addresses_are_apart_and_bounded_in_number() {
        let mut limiters = AddressRateLimiters::new(Quota { count: 2, per_s: 1 });
        let now = Clock::system().now() + Duration::from_secs(60);
        let address = |number: u32| IpAddr::from(std::net::Ipv4Addr::from_bits(number));
        let admitted: Vec<_> = (0..4).map(|_| limiters.record(address(1), now)).collect();
        assert_eq!(admitted, [true, true, false, false]);
        for number in 2..2 * ADDRESSES_MAX as u32 {
            assert!(limiters.record(address(number), now));
        }
        assert_eq!(limiters.keys.len(), ADDRESSES_MAX);
        assert!(!limiters.record(address(1), now));
        let later = now + Duration::from_secs(60);
        assert!(limiters.record(address(0), later));
        assert_eq!(limiters.keys.len(), 1);
    }

    #[test]
    fn one_waits_for_what_is_over_the_allowance_and_no_longer() {
        let quota = Quota { count: 64, per_s: 32 };
        let now = Clock::system().now() + Duration::from_secs(60);
        let mut rate_limiter = RateLimiter::default();
        assert!(rate_limiter.is_idle(now));
        assert_eq!(rate_limiter.waits_until(quota, now), None);
        for _ in 0..quota.count {
            rate_limiter.record(quota, now);
            assert_eq!(rate_limiter.waits_until(quota, now), None);
        }
        assert!(!rate_limiter.is_idle(now));
        rate_limiter.record(quota, now);
        let until = rate_limiter.waits_until(quota, now).unwrap();
        assert_eq!(until - now, Duration::from_secs(1) / quota.per_s);
        assert_eq!(rate_limiter.waits_until(quota, until), None);
        // Replenished with time, up to the burst.
        let later = now + Duration::from_secs(3_600);
        assert!(rate_limiter.is_idle(later));
        rate_limiter.record(quota, later);
        assert_eq!(rate_limiter.waits_until(quota, later), None);
        assert!(!rate_limiter.is_idle(later));
    }
    #[test]
    fn a_burst_is_admitted_then_one_at_a_time() {
        let quota = Quota { count: 32, per_s: 4_000 };
        let now = Clock::system().now() + Duration::from_secs(60);
        let mut rate_limiter = RateLimiter::default();
        let burst = |rate_limiter: &mut RateLimiter, now| {
            (0..100).take_while(|_| rate_limiter.admit(quota, now)).count()
        };
        assert_eq!(burst(&mut rate_limiter, now), 32);
        assert_eq!(rate_limiter.next_at(quota), Some(now + quota.each()));
        assert_eq!(burst(&mut rate_limiter, now + quota.each()), 1);
        let later = now + Duration::from_secs(1);
        rate_limiter.limit_burst(quota, 8, later);
        assert_eq!(burst(&mut rate_limiter, later), 8);
    }

    #[test]
    fn what_exceeds_the_burst_is_not_counted_where_it_is_a_score() {
        let quota = Quota { count: 64, per_s: 8 };
        let now = Clock::system().now() + Duration::from_secs(60);
        let mut rate_limiter = RateLimiter::default();
        for _ in 0..1_000 {
            rate_limiter.record_up_to_burst(quota, now);
        }
        assert_eq!(rate_limiter.used(quota, now), 64.0);
        assert_eq!(rate_limiter.used(quota, now + Duration::from_secs(2)), 48.0);
        assert!(rate_limiter.is_idle(now + Duration::from_secs(8)));
    }
}
