//! Keeps the receive buffers of a crowd of logins within their reservation when a burst begins.
//!
//! This takes far less time than resetting the connections once they are full. The kernel drops their further input, and the
//! clients send it again. Known clients are left alone, because their number follows from the memory.

use std::sync::{Arc, Weak};

use super::schedule::{Reading, Schedule};
use super::socket::Socket;
use super::{DEFAULT_INPUT_BYTES, RESERVED_BYTES, SocketMemory, lock};
use quorate_runtime::entropy::HashMap;

/// The kernel lets one packet exceed this size.
const HELD_BYTES: u64 = RESERVED_BYTES / 2;

#[derive(Debug, Default)]
pub(super) struct Brake {
    held: HashMap<u64, Weak<Socket>>,
}

impl Brake {
    pub(super) fn apply_in_burst(
        &mut self,
        memory: &SocketMemory,
        schedule: &Schedule,
        reading: Reading,
    ) {
        if !schedule.logins_may_burst(reading) {
            return;
        }
        for (&cookie, socket) in &*lock(&memory.by_cookie) {
            if !socket.is_known() && self.held.insert(cookie, Arc::downgrade(socket)).is_none() {
                socket.narrow_input(HELD_BYTES);
            }
        }
    }

    /// Releases the clients that are known by now. Returns whether any others are left.
    pub(super) fn release(&mut self) -> bool {
        self.held.retain(|_, socket| match socket.upgrade() {
            Some(socket) if socket.is_known() => {
                socket.restore_input(DEFAULT_INPUT_BYTES);
                false
            }
            socket => socket.is_some(),
        });
        !self.held.is_empty()
    }
}
