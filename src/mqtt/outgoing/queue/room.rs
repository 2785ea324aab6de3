//! The memory that the queues of all sessions share. Pure.

use quorate_domain::limits::{ClientClass, Demand, FairShare};
use quorate_domain::node::capacity::StateLimit;
use quorate_domain::session::messaging::queue::Queue;

/// The queue may take one part in so many of the state limit, even if topics have filled the cluster.
const GUARANTEED_SHARE: u64 = 64;
/// The last quarter of the room is reserved for sessions whose queues stay within so many bytes. So sessions with much traffic
/// cannot displace the one command that another device waits for.
const SMALL_QUEUE_BYTES: u64 = 16 * 1024;
/// What a principal may have in any case while the reserve lasts.
const SMALL_MESSAGE_BYTES: u64 = 2 * 1024;

/// Estimated bytes of the queued messages. Each counts for the principal of the first session that takes it.
#[derive(Debug)]
pub(super) struct Room {
    bytes_max: u64,
    bytes: u64,
    /// By the number of the principal.
    of_principals: Vec<u64>,
}

impl Room {
    /// `other_bytes` is the size of the state without the queue.
    pub(super) fn new(limit: Option<StateLimit>, other_bytes: u64) -> Self {
        let free = limit.map_or(u64::MAX, |limit| {
            limit.topics_bytes().saturating_sub(other_bytes).max(limit.bytes / GUARANTEED_SHARE)
        });
        Self { bytes_max: Queue::bytes_max(limit).min(free), bytes: 0, of_principals: Vec::new() }
    }

    /// Whether a new message fits, for a session whose queue has `queued_bytes`. A principal leaves room for the large queues
    /// of the others, and for their small ones.
    pub(super) fn admits(
        &self,
        bytes: u64,
        principal: usize,
        class: ClientClass,
        queued_bytes: u64,
    ) -> bool {
        let total = self.bytes + bytes;
        let own = self.of_principals.get(principal).copied().unwrap_or(0) + bytes;
        let eighth = self.bytes_max / 8;
        let pool = FairShare::new(7 * eighth, eighth).with_unit(SMALL_MESSAGE_BYTES);
        let is_small = queued_bytes + bytes <= SMALL_QUEUE_BYTES;
        (is_small || total <= 6 * eighth && own <= 4 * eighth)
            && pool.admits(class, Demand { total, own })
    }

    pub(super) fn charge(&mut self, bytes: u64, principal: usize) {
        self.bytes += bytes;
        if self.of_principals.len() <= principal {
            self.of_principals.resize(principal + 1, 0);
        }
        if let Some(own) = self.of_principals.get_mut(principal) {
            *own += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Option<StateLimit> = Some(StateLimit { bytes: 32 << 20 });

    /// Adds messages of 1 KiB while they fit; gives their number.
    fn fill(room: &mut Room, principal: usize, queued_bytes: u64) -> u64 {
        let mut count = 0;
        while room.admits(1_024, principal, ClientClass::Backend, queued_bytes) {
            room.charge(1_024, principal);
            count += 1;
        }
        count
    }

    #[test]
    fn large_queues_leave_room_for_small_ones_and_a_principal_for_the_others() {
        let mut room = Room::new(LIMIT, 0);
        let large = [0, 1].map(|principal| fill(&mut room, principal, SMALL_QUEUE_BYTES));
        assert_eq!((large, fill(&mut room, 2, 0)), ([4 << 10, 2 << 10], 1_792));
        let mut room = Room::new(LIMIT, 0);
        assert_eq!([fill(&mut room, 0, 0), fill(&mut room, 1, 0)], [7 << 10, 768]);
    }

    #[test]
    fn a_hundred_end_users_leave_room_for_the_message_of_another() {
        let mut room = Room::new(LIMIT, 0);
        for user in 0..100 {
            while room.admits(512, user, ClientClass::EndUser, 0) {
                room.charge(512, user);
            }
        }
        assert!(room.admits(2_048, 100, ClientClass::EndUser, 0));
        assert!(fill(&mut room, 101, 0) >= 256);
    }

    #[test]
    fn a_full_cluster_keeps_some_room() {
        let bytes_max = |other_mib: u64| Room::new(LIMIT, other_mib << 20).bytes_max;
        assert_eq!([0, 26, 40].map(bytes_max), [8 << 20, 4 << 20, 512 << 10]);
    }
}
