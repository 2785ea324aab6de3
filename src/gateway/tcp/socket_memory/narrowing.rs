//! Shrinks the receive buffers of fast senders, which the kernel grows to many megabytes. This slows them down in time.
//! In a burst, it also keeps the buffers of logins within their reservation.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::measurement::Large;
use super::stream::Socket;
use super::{RESERVED_BYTES, SocketMemory, lock};
use quorate_runtime::entropy::HashMap;

/// The default size of a receive buffer. A smaller one would drop input for which the client already has credit.
const NARROW_BYTES_MIN: u64 = 128 * 1024;
/// The buffers stay narrow this much longer than the scarcity, which they end by themselves.
const CALMING_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Narrowing {
    scarce_at: Option<Instant>,
    former_bytes: HashMap<u64, u64>,
    logins: HashMap<u64, Weak<Socket>>,
}

impl Narrowing {
    /// Narrows the sockets that hold more input than an equal share of `room_bytes`.
    pub(super) fn narrow(
        &mut self,
        memory: &SocketMemory,
        large: &[Large],
        room_bytes: u64,
        now: Instant,
    ) {
        self.scarce_at = Some(now);
        let senders = large.iter().filter(|it| it.usage.input_bytes > 0).count();
        let share = (room_bytes / senders.max(1) as u64).max(NARROW_BYTES_MIN);
        for Large { socket, usage, .. } in large {
            if usage.input_bytes > share && usage.input_bytes_max > share + share / 4 {
                self.former_bytes.entry(usage.cookie).or_insert(usage.input_bytes_max);
                socket.set_input_bytes_max(share);
            }
        }
        let sockets = lock(&memory.by_cookie);
        self.former_bytes.retain(|cookie, _| sockets.contains_key(cookie));
    }

    /// Narrows all logins, which takes far less time than resetting them once they are full. The kernel drops their further
    /// input, and the clients send it again.
    pub(super) fn narrow_logins(&mut self, memory: &SocketMemory) {
        for (&cookie, socket) in &*lock(&memory.by_cookie) {
            if !socket.is_known() && self.logins.insert(cookie, Arc::downgrade(socket)).is_none() {
                // The kernel lets one packet exceed the size.
                socket.set_input_bytes_max(RESERVED_BYTES / 2);
            }
        }
    }

    /// Gives the default size back to the logins whose clients are known by now. Returns whether any others are left.
    pub(super) fn restore_logins(&mut self) -> bool {
        self.logins.retain(|_, socket| match socket.upgrade() {
            Some(socket) if socket.is_known() => {
                socket.set_input_bytes_max(NARROW_BYTES_MIN);
                false
            }
            socket => socket.is_some(),
        });
        !self.logins.is_empty()
    }

    /// The kernel never tunes such a buffer again, so it gets its former size, as far as `net.core.rmem_max` allows.
    pub(super) fn restore_if_calm(&mut self, memory: &SocketMemory, now: Instant) {
        if self.scarce_at.take_if(|at| now >= *at + CALMING_TIME).is_some() {
            for (cookie, bytes) in std::mem::take(&mut self.former_bytes) {
                if let Some(socket) = memory.socket(cookie) {
                    socket.set_input_bytes_max(bytes);
                }
            }
        }
    }
}
