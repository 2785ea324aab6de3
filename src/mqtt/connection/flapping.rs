//! Addresses whose MQTT clients reconnect in a loop: they vanish with a will, or violate the protocol. Each time costs several
//! commands. These clients wait; they are not refused, since other devices may share the address.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use quorate_runtime::rate_limit::{AddressRateLimiters, Quota};

/// Connections of one address that have a will, and end without a goodbye within [`FLAP_PAUSE`].
const FLAPS: Quota = Quota { count: 64, per_s: 8 };
/// The longest wait of a new connection.
const FLAP_PAUSE: Duration = Duration::from_secs(1);
/// Violations of the protocol by one address that are answered without a wait.
const VIOLATIONS: Quota = Quota { count: 16, per_s: 1 };
/// The longest wait for the answer to a further one.
const VIOLATION_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Connections of all addresses that wait for such an answer; further ones get it at once.
const VIOLATORS_MAX: usize = 256;
/// Refusals of one address that are logged as warnings: fewer than the log takes, so that those of others appear.
const LOGGED_REFUSALS: Quota = Quota { count: 32, per_s: 1 };

#[derive(Debug)]
pub(crate) struct Flapping {
    flaps: Mutex<AddressRateLimiters>,
    violations: Mutex<AddressRateLimiters>,
    violators: Semaphore,
    refusals: Mutex<AddressRateLimiters>,
}

impl Default for Flapping {
    fn default() -> Self {
        Self {
            flaps: Mutex::new(AddressRateLimiters::new(FLAPS)),
            violations: Mutex::new(AddressRateLimiters::new(VIOLATIONS)),
            violators: Semaphore::new(VIOLATORS_MAX),
            refusals: Mutex::new(AddressRateLimiters::new(LOGGED_REFUSALS)),
        }
    }
}

impl Flapping {
    /// A connection with a will, which was accepted at `since`, has ended without a goodbye.
    pub(crate) fn lost(&self, address: IpAddr, since: Instant, now: Instant) {
        if now < since + FLAP_PAUSE {
            let mut flaps = self.flaps.lock().unwrap_or_else(PoisonError::into_inner);
            flaps.record_at_most(address, FLAP_PAUSE, now);
        }
    }

    /// How long a new connection with a will waits.
    pub(crate) fn pause(&self, address: IpAddr, now: Instant) -> Option<Duration> {
        self.flaps.lock().unwrap_or_else(PoisonError::into_inner).waits(address, now)
    }

    /// Whether a refusal may be logged; if so, it is counted.
    pub(crate) fn may_log_refusal(&self, address: IpAddr, now: Instant) -> bool {
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner).admit(address, now)
    }

    /// Records a violation. Returns how long its answer waits, and a permit that is kept until the connection has ended. The
    /// waits of an address end in turn, so that its clients do not all reconnect at once.
    pub(crate) fn violated(
        &self,
        address: IpAddr,
        now: Instant,
    ) -> Option<(Duration, SemaphorePermit<'_>)> {
        let mut violations = self.violations.lock().unwrap_or_else(PoisonError::into_inner);
        violations.record_at_most(address, VIOLATION_PAUSE_MAX, now);
        Some((violations.waits(address, now)?, self.violators.try_acquire().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn only_many_short_connections_delay_their_address() {
        let (flapping, since) = (Flapping::default(), Clock::system().now());
        let now = since + Duration::from_secs(60);
        let [few, many, long] = [1, 2, 3].map(|host| IpAddr::from([10, 0, 0, host]));
        for (address, since, count) in [(few, now, 64), (many, now, 999), (long, since, 999)] {
            (0..count).for_each(|_| flapping.lost(address, since, now));
        }
        assert_eq!(
            [few, many, long].map(|it| flapping.pause(it, now)),
            [None, Some(FLAP_PAUSE), None]
        );
    }

    #[test]
    fn an_address_with_many_refusals_is_logged_once_a_second() {
        let (flapping, begin) = (Flapping::default(), Clock::system().now());
        let logged = |(host, after_s)| {
            let now = begin + Duration::from_secs(after_s);
            (0..999).filter(|_| flapping.may_log_refusal([10, 0, 0, host].into(), now)).count()
        };
        assert_eq!([(1, 60), (1, 61), (2, 61)].map(logged), [32, 1, 32]);
    }

    #[test]
    fn the_waits_after_violations_end_in_turn_and_are_limited() {
        let (flapping, now) = (Flapping::default(), Clock::system().now());
        let violated = |host| flapping.violated([10, 0, 0, host].into(), now);
        let wait_s = |host| violated(host).map(|(pause, _)| pause.as_secs());
        assert_eq!([1; 16].map(wait_s), [None; 16]);
        assert_eq!([1; 6].map(wait_s), [1, 2, 3, 4, 5, 5].map(Some));
        assert_eq!(wait_s(2), None);
        let waiting: Vec<_> = (0..999).filter_map(|_| violated(1)).collect();
        assert_eq!(waiting.len(), VIOLATORS_MAX);
    }
}
