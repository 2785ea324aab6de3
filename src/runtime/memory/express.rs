//! A small room beside the queue for large messages, in which the newest end user goes first. Pure.
//!
//! The queue is fair, but each stalled or slow transfer in it takes many seconds, so a hundred users would delay everybody for
//! minutes. A user who has kept others waiting loses access to this room for a while, and a crowd therefore cannot keep it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::buffers::MESSAGE_BYTES_MAX;

const ROOM_BYTES: u64 = 2 * MESSAGE_BYTES_MAX as u64;
/// A user who holds a reservation for longer is slow.
const QUICK_TIME: Duration = Duration::from_secs(2);
const SLOW_FOR: Duration = Duration::from_secs(300);
const SLOW_USERS_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Express {
    /// The waiting leases, of which the highest is the newest.
    waiting: BTreeSet<u64>,
    granted: HashMap<u64, u64>,
    used: u64,
    slow_since: HashMap<Arc<str>, Instant>,
}

impl Express {
    pub(super) fn used(&self) -> u64 {
        self.used
    }

    pub(super) fn join(&mut self, id: u64, bytes: u64) {
        if bytes <= MESSAGE_BYTES_MAX as u64 {
            self.waiting.insert(id);
        }
    }

    pub(super) fn newest(&self) -> Option<u64> {
        self.waiting.last().copied()
    }

    /// Returns false if the room is full.
    pub(super) fn grant(&mut self, id: u64, bytes: u64) -> bool {
        let fits = self.used + bytes <= ROOM_BYTES;
        if fits {
            self.waiting.remove(&id);
            self.granted.insert(id, bytes);
            self.used += bytes;
        }
        fits
    }

    pub(super) fn leave(&mut self, id: u64) {
        self.waiting.remove(&id);
        self.used -= self.granted.remove(&id).unwrap_or(0);
    }

    /// Records a reservation that has ended while others wait.
    pub(super) fn record(&mut self, principal: &Arc<str>, since: Instant, now: Instant) {
        if now > since + QUICK_TIME && self.slow_since.len() < SLOW_USERS_MAX {
            self.slow_since.insert(Arc::clone(principal), now);
        }
    }

    pub(super) fn is_slow(&self, principal: &str) -> bool {
        self.slow_since.contains_key(principal)
    }

    pub(super) fn forgive(&mut self, now: Instant) {
        self.slow_since.retain(|_, since| now < *since + SLOW_FOR);
    }
}
