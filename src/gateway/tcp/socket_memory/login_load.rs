//! Tells the listeners whether new connections could fill the memory before their clients are known.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

/// With more free memory than this, the sockets are measured again before any burst can fill it.
const AMPLE_BYTES: u64 = 512 * 1024 * 1024;
/// A listener may accept this much input before it waits for a measurement, even if no memory is free.
const UNMEASURED_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// A client that sends this much before it is known has probably begun an upload. It fits into the first window of a narrow buffer.
pub(in crate::tcp) const LARGE_LOGIN_BYTES: u64 = 6 * 1024;
/// A large login raises the score by this much, and any other lowers it by one.
const LARGE_SCORE: u32 = 4;
const SCORE_MAX: u32 = 64;

#[derive(Debug, Default)]
pub(in crate::tcp) struct LoginLoad {
    score: AtomicU32,
    /// The free memory that is missing from [`AMPLE_BYTES`]. It stays zero on systems without measurements.
    lacking_bytes: AtomicU64,
    has_long_backlog: AtomicBool,
}

impl LoginLoad {
    pub(in crate::tcp) fn is_tight(&self) -> bool {
        self.lacking_bytes.load(Relaxed) > 0
    }

    /// The input that a listener may take from its backlog between two measurements.
    pub(in crate::tcp) fn unmeasured_bytes_max(&self) -> u64 {
        ((AMPLE_BYTES - self.lacking_bytes.load(Relaxed)) / 4).max(UNMEASURED_BYTES_MIN)
    }

    /// Whether memory is tight, and more than a fifth of the recent clients have sent a large request before they were known.
    pub(in crate::tcp) fn is_high(&self) -> bool {
        self.is_tight() && self.score.load(Relaxed) >= SCORE_MAX / 2
    }

    /// Whether the kernel will soon drop new connections, because too many wait to be accepted.
    pub(in crate::tcp) fn has_long_backlog(&self) -> bool {
        self.has_long_backlog.load(Relaxed)
    }

    pub(super) fn count_login(&self, is_large: bool) {
        let _is_unchanged = self.score.fetch_update(Relaxed, Relaxed, |score| match is_large {
            true => Some((score + LARGE_SCORE).min(SCORE_MAX)),
            false => score.checked_sub(1),
        });
    }

    pub(super) fn set_free_bytes(&self, bytes: u64) {
        self.lacking_bytes.store(AMPLE_BYTES.saturating_sub(bytes), Relaxed);
    }

    pub(super) fn set_backlog(&self, connections: usize, connections_max: usize) {
        self.has_long_backlog.store(connections > connections_max / 4 * 3, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fleet_of_small_logins_and_a_node_with_ample_memory_are_not_paced() {
        let load = LoginLoad::default();
        let after = |free_mib: u64, large_every: u32| {
            load.set_free_bytes(free_mib << 20);
            (0..200).for_each(|number| load.count_login(number % large_every == 0));
            load.is_high()
        };
        let cases = [(100, 1), (1_000, 1), (100, 10), (100, 3)];
        assert_eq!(cases.map(|(mib, every)| after(mib, every)), [true, false, false, true]);
    }
}
