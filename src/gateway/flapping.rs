//! Addresses whose clients connect and vanish at once, again and again. Each time costs several commands and a will, which
//! subscribers receive. Their next connection with a will waits; it is not refused, since other devices may share the address.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::rate_limit::{AddressRateLimiters, Quota};

/// Connections of one address that have a will, and end without a goodbye within [`FLAP_PAUSE`].
const FLAPS: Quota = Quota { count: 64, per_s: 8 };
/// The longest wait of a new connection.
const FLAP_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Flapping(Mutex<AddressRateLimiters>);

impl Default for Flapping {
    fn default() -> Self {
        Self(Mutex::new(AddressRateLimiters::new(FLAPS)))
    }
}

impl Flapping {
    /// A connection with a will, which was accepted at `since`, has ended without a goodbye.
    pub(super) fn lost(&self, address: IpAddr, since: Instant, now: Instant) {
        if now < since + FLAP_PAUSE {
            let mut flaps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            flaps.record_at_most(address, FLAP_PAUSE, now);
        }
    }

    /// How long a new connection with a will waits.
    pub(super) fn pause(&self, address: IpAddr, now: Instant) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).waits(address, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Clock;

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
}
