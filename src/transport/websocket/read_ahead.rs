//! Limits what a node takes from a socket before its streams have read it.

use std::task::{Context, Waker};

use super::WINDOW_BYTES;
use crate::profile::CLIENT_STREAMS_MAX;
use quorate_runtime::memory::{BufferAccount, Reservation};

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// The unread data above which further messages stay in the socket; `None` at a client.
    pub(super) bytes_max: Option<usize>,
    pub(super) account: Option<BufferAccount>,
    excess: Option<Reservation>,
}

impl ReadAhead {
    /// Whether the next message may be taken. Credit for the node's own streams may lie behind all the data that the protocol
    /// allows, so the search for it needs a reservation.
    pub(super) fn admits(&mut self, unread: usize, lacks_credit: bool, waker: &Waker) -> bool {
        if self.settle(unread) {
            return true;
        }
        let Some(account) = self.account.as_ref().filter(|_| lacks_credit) else { return false };
        let excess = self
            .excess
            .get_or_insert_with(|| account.request(CLIENT_STREAMS_MAX as usize * WINDOW_BYTES));
        excess.poll_granted(&Context::from_waker(waker)).is_ready()
    }

    /// Whether the unread data is within the limit, in which case the reservation ends.
    pub(super) fn settle(&mut self, unread: usize) -> bool {
        let is_within = self.bytes_max.is_none_or(|most| unread <= most);
        if is_within {
            self.excess = None;
        }
        is_within
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::limits::ClientClass;
    use quorate_runtime::clock::Clock;
    use quorate_runtime::memory::Buffers;

    #[test]
    fn the_search_for_credit_takes_turns_in_the_memory_of_the_node() {
        let pool = Buffers::new(Clock::system(), || 32 << 20);
        let account = pool.account("ann".into(), ClientClass::EndUser, || ());
        let open =
            |_| ReadAhead { bytes_max: Some(10), account: Some(account.clone()), excess: None };
        let mut sockets: Vec<_> = (0..1_000).map(open).collect();
        let mut reading = |unread, lacks_credit| -> usize {
            sockets
                .iter_mut()
                .map(|it| usize::from(it.admits(unread, lacks_credit, Waker::noop())))
                .sum()
        };
        assert_eq!([reading(11, false), reading(11, true), reading(10, true)], [0, 48, 1_000]);
        assert_eq!(pool.used_by("ann"), 0);
    }
}
