//! The rule by which clients share a resource: anyone may fill a pool up to its reserve, and the reserve serves only small holders.

/// A small holder has at most one part in so many of what is still free for its class. The share shrinks as the reserve fills, so
/// the largest holder is refused first, and a hundred greedy holders leave a fifth of it.
const SMALL_DIVISOR: u64 = 64;
/// The least reserve above a limit, so that a very low limit has one too.
const RESERVE_MIN: u64 = 16;

/// How far a client may use the reserves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClientClass {
    /// An identity that no administrator has created. One person may get many of them.
    EndUser,
    /// A stored principal, or an identity with the permissions of a service.
    Backend,
    /// An identity that can revoke others or control the nodes.
    Administrator,
}

/// A pool of one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FairShare {
    open: u64,
    reserve: u64,
    unit: u64,
}

/// The usage of a pool if a request were granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    /// The usage of all holders.
    pub total: u64,
    /// The usage of the holder that asks.
    pub own: u64,
}

impl FairShare {
    /// A pool of which anyone may fill the part `open`.
    #[must_use]
    pub fn new(open: u64, reserve: u64) -> Self {
        Self { open, reserve, unit: 1 }
    }

    /// A pool whose last quarter is its reserve.
    #[must_use]
    pub fn within(capacity: u64) -> Self {
        Self::new(capacity - capacity / 4, capacity / 4)
    }

    /// A pool in which one holder can reach `limit`. The reserve is another quarter.
    #[must_use]
    pub fn above(limit: u64) -> Self {
        Self::new(limit, (limit / 4).max(RESERVE_MIN))
    }

    /// As [`Self::above`] for a low limit, a quarter of which could not serve a hundred users. The reserve equals the limit.
    #[must_use]
    pub fn doubled(limit: u64) -> Self {
        Self::new(limit, limit.max(RESERVE_MIN))
    }

    /// Sets the amount up to which a holder always counts as small. A client cannot work with less.
    #[must_use]
    pub fn with_unit(self, unit: u64) -> Self {
        Self { unit, ..self }
    }

    /// The size of the pool with its reserve.
    #[must_use]
    pub fn capacity(self) -> u64 {
        self.open.saturating_add(self.reserve)
    }

    /// The most that end users can be granted together.
    #[must_use]
    pub fn end_user_capacity(self) -> u64 {
        self.open.saturating_add(self.reserve / 2)
    }

    /// Whether a request is granted.
    #[must_use]
    pub fn admits(self, class: ClientClass, Demand { total, own }: Demand) -> bool {
        let free = |eighths: u64| {
            self.open.saturating_add(self.reserve.saturating_mul(eighths) / 8).checked_sub(total)
        };
        let is_small =
            |eighths| free(eighths).is_some_and(|free| own <= self.unit.max(free / SMALL_DIVISOR));
        // A backend that was busy before end users filled the pool can still grow.
        let is_moderate = |eighths| free(eighths).is_some() && own <= self.open / 4;
        total <= self.open
            || match class {
                ClientClass::EndUser => is_small(4),
                ClientClass::Backend => is_moderate(6) || is_small(7),
                ClientClass::Administrator => is_moderate(8) || is_small(8),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::ClientClass::{Administrator, Backend, EndUser};
    use super::*;

    fn take_all(pool: FairShare, class: ClientClass, total: &mut u64) -> u64 {
        let fits = |own: &u64| pool.admits(class, Demand { total: *total + own, own: *own });
        let own = (1..).take_while(fits).count() as u64;
        *total += own;
        own
    }

    #[test]
    fn one_holder_of_any_class_gets_exactly_the_limit() {
        for class in [EndUser, Backend, Administrator] {
            for limit in [1, 300, 20_000] {
                assert_eq!(take_all(FairShare::above(limit), class, &mut 0), limit);
            }
        }
    }

    #[test]
    fn a_hundred_greedy_users_leave_room_for_a_new_one() {
        for pool in [FairShare::above(2_048), FairShare::within(100_000)] {
            let mut total = 0;
            let shares: Vec<_> = (0..=100).map(|_| take_all(pool, EndUser, &mut total)).collect();
            assert!(shares.is_sorted_by(|a, b| a >= b) && shares[100] > 0, "{shares:?}");
        }
    }

    #[test]
    fn no_number_of_holders_takes_the_reserve_of_a_higher_class() {
        for pool in [FairShare::above(1), FairShare::above(20_000), FairShare::within(1_000)] {
            let mut total = 0;
            for class in [EndUser, Backend, Administrator] {
                assert!(take_all(pool, class, &mut total) > 0, "{class:?} {pool:?}");
                while take_all(pool, class, &mut total) > 0 {}
            }
            assert_eq!(total, pool.capacity());
        }
    }
}
