//! Wrong passwords by address: how long an address waits for its next try, and whether it counts as guessing.

use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use quorate_runtime::clock::Clock;
use quorate_runtime::rate_limit::{AddressRateLimiters, Quota};

/// Wrong passwords of one address; one more password is not checked, unless it was correct before.
pub(super) const WRONG: Quota = Quota { count: 8, per_s: 1 };
/// The longest that an address waits for its next try, however many wrong passwords came at once.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);
/// Wrong passwords of one address that are remembered; one is forgotten each minute.
const REMEMBERED: Quota = Quota { count: 10, per_s: 1 };
/// After how many of them an address waits with others that guess.
const GUESSING: f64 = 1.5;

#[derive(Debug)]
pub(super) struct PasswordThrottle {
    clock: Clock,
    started: Instant,
    wrong: Mutex<AddressRateLimiters>,
    /// With the time of [`Self::in_minutes`].
    guessing: Mutex<AddressRateLimiters>,
}

impl PasswordThrottle {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            started: clock.now(),
            wrong: Mutex::new(AddressRateLimiters::new(WRONG)),
            guessing: Mutex::new(AddressRateLimiters::new(REMEMBERED)),
        }
    }

    /// Counts a wrong password of an address.
    pub(super) fn count_wrong(&self, from: Option<IpAddr>) {
        if let Some(from) = from {
            lock(&self.wrong).record_at_most(from, WAIT_MAX, self.clock.now());
            lock(&self.guessing).record_up_to_burst(from, self.in_minutes());
        }
    }

    /// How long passwords of this address are not checked.
    pub(super) fn waits(&self, from: IpAddr) -> Option<Duration> {
        lock(&self.wrong).waits(from, self.clock.now())
    }

    /// Whether checks for this address wait in the slow queue.
    pub(super) fn is_guessing(&self, from: IpAddr) -> bool {
        lock(&self.guessing).used(from, self.in_minutes()) > GUESSING
    }

    /// A clock that advances a second each minute.
    fn in_minutes(&self) -> Instant {
        self.started + self.clock.since(self.started) / 60
    }
}

fn lock(limiters: &Mutex<AddressRateLimiters>) -> MutexGuard<'_, AddressRateLimiters> {
    limiters.lock().unwrap_or_else(PoisonError::into_inner)
}
