//! Addresses whose MQTT clients violate the protocol and reconnect in a loop. Each time costs several commands. Only the
//! offending connections wait, since other devices may share the address.

use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use quorate_runtime::rate_limit::{AddressRateLimiters, Quota};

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
    violations: Mutex<AddressRateLimiters>,
    violators: Semaphore,
    refusals: Mutex<AddressRateLimiters>,
}

impl Default for Flapping {
    fn default() -> Self {
        Self {
            violations: Mutex::new(AddressRateLimiters::new(VIOLATIONS)),
            violators: Semaphore::new(VIOLATORS_MAX),
            refusals: Mutex::new(AddressRateLimiters::new(LOGGED_REFUSALS)),
        }
    }
}

impl Flapping {
    /// Whether a refusal may be logged; if so, it is counted.
    pub(crate) fn may_log_refusal(&self, address: IpAddr, now: Instant) -> bool {
        self.refusals.lock().admit(address, now)
    }

    /// Records a violation. Returns how long its answer waits, and a permit that is kept until the connection has ended. The
    /// waits of an address end in turn, so that its clients do not all reconnect at once.
    pub(crate) fn violated(
        &self,
        address: IpAddr,
        now: Instant,
    ) -> Option<(Duration, SemaphorePermit<'_>)> {
        let mut violations = self.violations.lock();
        violations.record_at_most(address, VIOLATION_PAUSE_MAX, now);
        Some((violations.waits(address, now)?, self.violators.try_acquire().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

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
