//! Shrinks the receive buffers of fast senders, which the kernel grows to many megabytes. This slows them down in time.

use std::time::Duration;

use tokio::time::Instant;

use super::measurement::Large;
use super::{DEFAULT_INPUT_BYTES, SocketMemory, lock};
use quorate_runtime::entropy::HashMap;

/// The buffers stay narrow this much longer than the scarcity, which they end by themselves.
const CALMING_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Narrowing {
    scarce_at: Option<Instant>,
    former_bytes: HashMap<u64, u64>,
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
        // A smaller buffer would drop input for which the client already has credit.
        let share = (room_bytes / senders.max(1) as u64).max(DEFAULT_INPUT_BYTES);
        for Large { socket, usage, .. } in large {
            if usage.input_bytes > share && usage.input_bytes_max > share + share / 4 {
                self.former_bytes.entry(usage.cookie).or_insert(usage.input_bytes_max);
                socket.narrow_input(share);
            }
        }
        let sockets = lock(&memory.by_cookie);
        self.former_bytes.retain(|cookie, _| sockets.contains_key(cookie));
    }

    pub(super) fn restore_if_calm(&mut self, memory: &SocketMemory, now: Instant) {
        if self.scarce_at.take_if(|at| now >= *at + CALMING_TIME).is_some() {
            for (cookie, bytes) in std::mem::take(&mut self.former_bytes) {
                if let Some(socket) = memory.socket(cookie) {
                    socket.restore_input(bytes);
                }
            }
        }
    }
}
