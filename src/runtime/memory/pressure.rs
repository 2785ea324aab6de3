//! Tells the program's allocator and the listeners whether the node is close to its memory limit.
//!
//! An allocator keeps freed pages for a moment, because it will probably need them again. Large transfers free so much within
//! that moment that a node could exceed its limit although everything that it uses fits.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{BASE_BYTES, MIB};

/// The memory that stays free for the program's file, and for the input that arrives until a node can react.
const MARGIN_BYTES: u64 = 48 * MIB;

static LIMIT_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
static SOCKET_BYTES: AtomicU64 = AtomicU64::new(0);

/// Records the memory that the node of this process may use.
pub fn set_limit(bytes: u64) {
    LIMIT_BYTES.store(bytes, Ordering::Relaxed);
}

/// Records the memory that the kernel keeps for the node's sockets, which counts against the same limit.
pub fn set_socket_bytes(bytes: u64) {
    SOCKET_BYTES.store(bytes, Ordering::Relaxed);
}

/// The part of a node's memory that its process and its sockets may fill. A larger node has faster links.
#[must_use]
pub fn usable_bytes(limit_bytes: u64) -> u64 {
    (limit_bytes - limit_bytes / 32).saturating_sub(MARGIN_BYTES)
}

/// Whether the process and its sockets have filled that part.
#[must_use]
pub fn is_full() -> bool {
    let bytes =
        crate::platform::allocated_bytes().unwrap_or(0) + SOCKET_BYTES.load(Ordering::Relaxed);
    bytes > usable_bytes(LIMIT_BYTES.load(Ordering::Relaxed))
}

/// Whether freed pages should return to the operating system at once. `was_high` is the previous result.
#[must_use]
pub fn is_high(was_high: bool) -> bool {
    crate::platform::resident_bytes()
        .map(|bytes| bytes + SOCKET_BYTES.load(Ordering::Relaxed))
        .is_some_and(|bytes| bytes > threshold(LIMIT_BYTES.load(Ordering::Relaxed), was_high))
}

/// The pressure ends lower than it begins, because returning the pages lowers the resident memory by itself.
fn threshold(limit_bytes: u64, was_high: bool) -> u64 {
    let margin = (limit_bytes / 8).max(BASE_BYTES).min(limit_bytes / 2);
    limit_bytes - margin - if was_high { margin / 8 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_margin_suits_small_and_large_nodes() {
        let thresholds = |mib| [false, true].map(|was_high| threshold(mib * MIB, was_high) / MIB);
        assert_eq!([256, 512, 8_192].map(thresholds), [[128, 112], [320, 296], [7_168, 7_040]]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_resident_memory_of_the_process_is_compared() {
        assert!(!is_high(true));
        set_limit(MIB);
        assert!(is_high(false));
    }
}
