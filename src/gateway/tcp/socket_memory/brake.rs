//! Shrinks the receive buffers of all idle connections during a burst, and gives them back at a pace that the node can follow.
//!
//! This takes far less time than resetting the connections once they are full. The kernel drops their further input, and the
//! clients send it again.

use std::sync::{Arc, Weak};

use super::measurement::Large;
use super::schedule::{Reading, Schedule};
use super::socket::Socket;
use super::{DEFAULT_INPUT_BYTES, RESERVED_BYTES, SocketMemory, lock};
use quorate_runtime::entropy::HashMap;

/// The kernel lets one packet exceed this size.
const HELD_BYTES: u64 = RESERVED_BYTES / 2;
/// So many sockets are released in one step even if no memory is free. The largest holders then give way.
const RELEASED_MIN: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct Brake {
    /// The sockets with their former sizes.
    held: HashMap<u64, (Weak<Socket>, u64)>,
    /// The sorted cookies of the sockets that had much input at the last measurement. Their transfers are under way.
    busy: Vec<u64>,
}

impl Brake {
    pub(super) fn record(&mut self, large: &[Large]) {
        let busy = large.iter().filter(|it| it.usage.input_bytes >= DEFAULT_INPUT_BYTES / 2);
        self.busy = busy.map(|it| it.usage.cookie).collect();
        self.busy.sort_unstable();
    }

    /// Returns whether known clients are part of a burst.
    pub(super) fn apply_in_burst(
        &mut self,
        memory: &SocketMemory,
        schedule: &Schedule,
        reading: Reading,
    ) -> bool {
        let idle =
            lock(&memory.by_cookie).len().saturating_sub(self.held.len().max(self.busy.len()));
        let is_burst = schedule.is_burst(reading, idle as u64 * DEFAULT_INPUT_BYTES);
        if is_burst || schedule.logins_may_burst(reading) {
            self.apply(memory, !is_burst);
        }
        is_burst
    }

    fn apply(&mut self, memory: &SocketMemory, only_logins: bool) {
        for (cookie, socket) in &*lock(&memory.by_cookie) {
            let is_spared = self.held.contains_key(cookie)
                || self.busy.binary_search(cookie).is_ok()
                || only_logins && socket.is_known();
            if !is_spared && let Some(former_bytes) = socket.input_bytes_max() {
                socket.narrow_input(HELD_BYTES);
                self.held.insert(*cookie, (Arc::downgrade(socket), former_bytes));
            }
        }
    }

    /// Releases as many known clients as could fill a quarter of `free_bytes`.
    pub(super) fn release(&mut self, free_bytes: u64) {
        let mut left = (free_bytes / 4 / DEFAULT_INPUT_BYTES).max(RELEASED_MIN);
        self.held.retain(|_, (socket, former_bytes)| match socket.upgrade() {
            Some(socket) if left > 0 && socket.is_known() => {
                socket.restore_input(*former_bytes);
                left -= 1;
                false
            }
            socket => socket.is_some(),
        });
    }

    pub(super) fn is_applied(&self) -> bool {
        !self.held.is_empty()
    }
}
