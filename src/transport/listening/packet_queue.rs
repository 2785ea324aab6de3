//! Fair queue of QUIC Initial packets, bounded in packets per source network and in bytes. Pure: the
//! caller passes `now`.
//!
//! A fixed number of packets leaves the queue each second, one source network after the other, so that
//! a network that sends more than its share delays only itself.
//!
//! Packets of open connections never enter the queue. Packets of handshakes that name a connection id of
//! this endpoint bypass it, up to a separate rate limit: a former client knows such an id.

use std::collections::VecDeque;
use std::net::IpAddr;

use quinn::udp::RecvMeta;
use tokio::time::Instant;

use super::datagrams::QueuedPacket;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::rate_limit::{Quota, RateLimiter};

/// Rate at which a socket hands queued Initial packets to the QUIC library: 4,000 a second (a tenth of a core), 32 at
/// once (one system call).
pub(super) const ENTRIES: Quota = Quota { count: 32, per_s: 4_000 };
/// Packets of handshakes under way that bypass the queue: two for each new connection.
pub(super) const HANDSHAKES: Quota = Quota { count: 1_024, per_s: 2 * ENTRIES.per_s };
/// Burst of Initial packets while packets are queued and the endpoint is served late: smaller, as other clients' packets
/// have waited too.
const LATE_ENTRIES_AT_ONCE: u32 = 8;
/// Limit of queued datagrams of one network. Further ones are dropped, as a full socket would drop them;
/// QUIC sends them again.
pub(super) const WAITING_PER_NETWORK_MAX: usize = 256;
/// Limit of queued bytes. A datagram counts at least as much as the smallest legal Initial packet, so
/// that tiny ones cannot fill the memory with their bookkeeping.
pub(super) const WAITING_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Smallest datagram that may begin a connection (RFC 9000 §14.1).
pub(super) const FIRST_DATAGRAM_BYTES_MIN: usize = 1_200;

fn cost(datagram: &[u8]) -> usize {
    datagram.len().max(FIRST_DATAGRAM_BYTES_MIN)
}

/// A source network; `None`: the shared addresses of proxies.
pub(super) type Network = Option<IpAddr>;

/// Initial packets that wait.
#[derive(Debug, Default)]
pub(super) struct InitialPacketQueue {
    /// Queues by network; none is empty.
    waiting: HashMap<Network, VecDeque<QueuedPacket>>,
    /// The networks of `waiting`, in the order in which they are served.
    turns: VecDeque<Network>,
    bytes: usize,
    entries: RateLimiter,
    /// A packet had to wait for credit since the queue was last empty.
    is_rush: bool,
    handshakes: RateLimiter,
}

impl InitialPacketQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Whether a packet of a handshake under way may bypass the queue; otherwise it is queued.
    pub(super) fn admits_handshake(&mut self, now: Instant) -> bool {
        self.handshakes.admit(HANDSHAKES, now)
    }

    /// Queues an Initial packet; false if there is no room.
    pub(super) fn push(&mut self, network: Network, meta: RecvMeta, datagram: &[u8]) -> bool {
        if self.bytes + cost(datagram) > WAITING_BYTES_MAX {
            return false;
        }
        let ahead = self.waiting.get(&network).map_or(0, VecDeque::len);
        if network.is_some() && ahead >= WAITING_PER_NETWORK_MAX {
            return false;
        }
        self.bytes += cost(datagram);
        if ahead == 0 {
            self.turns.push_back(network);
        }
        self.waiting.entry(network).or_default().push_back(QueuedPacket::new(meta, datagram));
        true
    }

    /// The next packet, if one may pass now.
    pub(super) fn next(&mut self, now: Instant) -> Option<QueuedPacket> {
        if self.next_entry().is_some_and(|next| now < next) {
            self.is_rush |= !self.turns.is_empty();
            return None;
        }
        let network = self.turns.pop_front()?;
        let waiting = self.waiting.get_mut(&network)?;
        let packet = waiting.pop_front()?;
        if waiting.is_empty() {
            self.waiting.remove(&network);
        } else {
            self.turns.push_back(network);
        }
        self.bytes -= cost(&packet.datagram);
        if self.is_rush {
            self.entries.limit_burst(ENTRIES, LATE_ENTRIES_AT_ONCE, now);
        }
        self.entries.record(ENTRIES, now);
        self.is_rush &= !self.turns.is_empty();
        Some(packet)
    }

    /// When the next Initial packet may pass; `None`: at any time.
    pub(super) fn next_entry(&self) -> Option<Instant> {
        self.entries.next_at(ENTRIES)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use super::*;
    use quorate_runtime::clock::Clock;

    fn network(number: u32) -> Network {
        Some(IpAddr::V4(number.into()))
    }

    fn come(queue: &mut InitialPacketQueue, number: u32, datagram: &[u8]) -> bool {
        queue.push(network(number), from(number), datagram)
    }

    fn from(number: u32) -> RecvMeta {
        let addr = SocketAddr::new(IpAddr::V4(number.into()), 1);
        RecvMeta { addr, ..RecvMeta::default() }
    }

    /// All packets that pass now, in order.
    fn entering(queue: &mut InitialPacketQueue, now: Instant) -> Vec<u8> {
        std::iter::from_fn(|| queue.next(now)).flat_map(|packet| packet.datagram.to_vec()).collect()
    }

    #[test]
    fn networks_take_turns() {
        let now = Clock::system().now();
        let mut queue = InitialPacketQueue::default();
        for datagram in [b"1a", b"1b", b"1c"] {
            assert!(come(&mut queue, 1, datagram));
        }
        assert!(come(&mut queue, 2, b"2a"));
        assert_eq!(entering(&mut queue, now), b"1a2a1b1c");
        assert!(queue.is_empty() && queue.waiting.is_empty());
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn so_many_go_in_at_once_and_so_many_a_second() {
        let now = Clock::system().now();
        let mut queue = InitialPacketQueue::default();
        let entered = |queue: &mut InitialPacketQueue, now| {
            while come(queue, 1, b"x") {}
            std::iter::from_fn(|| queue.next(now)).count()
        };
        assert_eq!(entered(&mut queue, now), ENTRIES.count as usize);
        assert_eq!(entered(&mut queue, now), 0);
        let next = queue.next_entry().unwrap();
        assert!(next > now);
        assert_eq!(entered(&mut queue, next), 1);
        // Polled every millisecond, the queue keeps to its rate.
        let ms = |ms| next + Duration::from_millis(ms);
        let second: usize = (1..=1_000).map(|at| entered(&mut queue, ms(at))).sum();
        assert_eq!(second, ENTRIES.per_s as usize);
        // Credit is limited: to a smaller burst if packets were waiting.
        assert_eq!(entered(&mut queue, ms(60_000)), LATE_ENTRIES_AT_ONCE as usize);
        let all_in = ms(61_000 + 1_000 * u64::from(ENTRIES.per_s));
        let mut at = ms(60_000);
        while !queue.is_empty() && at < all_in {
            at += Duration::from_secs(1) / ENTRIES.per_s;
            entering(&mut queue, at);
        }
        assert_eq!(entered(&mut queue, all_in), ENTRIES.count as usize);
    }

    /// However small they are.
    #[test]
    fn tiny_datagrams_are_as_few_as_others() {
        let mut queue = InitialPacketQueue::default();
        let most = WAITING_BYTES_MAX / FIRST_DATAGRAM_BYTES_MIN;
        assert_eq!((0..100_000).filter(|number| come(&mut queue, *number, b"x")).count(), most);
    }

    #[test]
    fn so_many_packets_of_handshakes_go_ahead() {
        let now = Clock::system().now();
        let mut queue = InitialPacketQueue::default();
        let ahead = |queue: &mut InitialPacketQueue, now| {
            (0..2 * HANDSHAKES.count).filter(|_| queue.admits_handshake(now)).count()
        };
        assert_eq!(ahead(&mut queue, now), HANDSHAKES.count as usize);
        let ms = |ms| now + Duration::from_millis(ms);
        let second: usize = (1..=1_000).map(|at| ahead(&mut queue, ms(at))).sum();
        assert_eq!(second, HANDSHAKES.per_s as usize);
        assert_eq!(ahead(&mut queue, ms(60_000)), HANDSHAKES.count as usize);
    }

    #[test]
    fn one_network_fills_its_share_and_all_of_them_the_room() {
        let mut queue = InitialPacketQueue::default();
        let taken = (0..2 * WAITING_PER_NETWORK_MAX).filter(|_| come(&mut queue, 1, b"x")).count();
        assert_eq!(taken, WAITING_PER_NETWORK_MAX);
        assert!(come(&mut queue, 2, b"x"));
        // Those behind a proxy share one queue.
        for _ in 0..2 * WAITING_PER_NETWORK_MAX {
            assert!(queue.push(None, from(u32::MAX), b"x"));
        }
        let datagram = [0; 1_200];
        let taken = (3..10_000).filter(|number| come(&mut queue, *number, &datagram)).count();
        assert!((900..1_000).contains(&taken), "{taken}");
        assert!(queue.bytes <= WAITING_BYTES_MAX);
        assert_eq!(queue.turns.len(), queue.waiting.len());
        // Dropped packets leave nothing behind.
        let waiting: usize = queue.waiting.values().map(VecDeque::len).sum();
        assert_eq!(waiting, taken + 3 * WAITING_PER_NETWORK_MAX + 1);
    }
}
