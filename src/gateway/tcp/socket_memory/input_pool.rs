//! The memory for wide receive buffers, which the clients of a node share.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_domain::limits::FairShare;
use quorate_runtime::memory::{Holder, Share, SharedPool};

/// The kernel's default, from which it grows a buffer as the link requires.
pub(super) const WIDE_BYTES: u64 = 128 * 1024;

/// Why a client needs memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim {
    /// Otherwise it has only filled a narrow window once, and may be about to wait.
    pub(super) is_busy: bool,
    /// Otherwise the claim lasts as long as the connection, so such claims must not fill the pool.
    pub(super) is_returnable: bool,
}

#[derive(Debug, Default)]
pub(super) struct InputPool {
    pub(super) shares: SharedPool,
    capacity: AtomicU64,
}

impl InputPool {
    /// `limit_bytes` is the present limit of all sockets, which falls as the state grows.
    pub(super) fn resize(&self, node_bytes: u64, limit_bytes: u64) {
        self.capacity.store((node_bytes / 8).min(limit_bytes / 2), Ordering::Relaxed);
    }

    pub(super) fn take(&self, holder: &Holder, bytes: u64, claim: Claim) -> Option<Share> {
        let capacity = self.capacity.load(Ordering::Relaxed);
        let size = match (claim.is_returnable, claim.is_busy) {
            (false, false) => FairShare::new(capacity / 4, 0),
            (false, true) => FairShare::within(capacity / 2),
            (true, false) => FairShare::new(capacity / 8 * 5, 0),
            (true, true) => FairShare::within(capacity),
        };
        self.shares.take(size.with_unit(WIDE_BYTES), holder, bytes)
    }

    /// Whether idle clients should give their memory back.
    pub(super) fn is_scarce(&self) -> bool {
        self.shares.used() > self.capacity.load(Ordering::Relaxed) / 8 * 3
    }
}
