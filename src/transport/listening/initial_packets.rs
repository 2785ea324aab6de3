//! Rate limit for QUIC Initial packets of a listening endpoint: they are queued, packets of open
//! connections are not.
//!
//! The QUIC library handles all packets of an endpoint in one task, and an Initial packet costs it ten
//! times as much as another one. So this socket takes Initial packets out of each batch that it
//! receives and passes on a few at a time. With it, 1,000 half-open handshakes a second raise the p99
//! latency of other clients by a factor of 1.2 to 1.3, without it by 1.5 to 2.3. Packets that belong
//! to no connection are counted here, since the library drops them silently.
//!
//! Only packets that could open a connection are queued, never others of the same address: source
//! addresses can be forged, and a peer's own packets would be delayed or dropped.

use std::future::Future as _;
use std::io::{self, IoSliceMut};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use quinn::AsyncUdpSocket;
use quinn::udp::RecvMeta;
use tokio::time::{Instant, Sleep};

use super::connection_ids::{ConnectionIds, LONG_HEADER, destination_id};
use super::connection_limits::ConnectionLimits;
use super::datagrams;
use super::packet_queue::{ENTRIES, FIRST_DATAGRAM_BYTES_MIN, InitialPacketQueue};
use crate::endpoint::QUIC_VERSION;
use crate::profile::EndpointRole;
use crate::quic_io::SocketLayer;
use quorate_runtime::telemetry::metrics;

/// A socket that queues the Initial packets of new connections.
#[derive(Debug)]
pub(super) struct InitialPacketLimiter {
    socket: Arc<dyn AsyncUdpSocket>,
    role: EndpointRole,
    connection_limits: Arc<ConnectionLimits>,
    ids: ConnectionIds,
    /// Used by the receiving task only.
    admission: Mutex<Admission>,
}

#[derive(Debug)]
struct Admission {
    queue: InitialPacketQueue,
    /// Fires when the next queued packet may pass; `None` before a packet had to wait.
    timer: Option<Pin<Box<Sleep>>>,
}

/// Kind of a datagram, by its first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Belongs to an open or a closed connection of this endpoint, as far as its id shows.
    Known,
    /// Continues a handshake that this endpoint has begun or answered. If the id is outdated, it would
    /// begin a connection.
    Handshake,
    /// It would begin a connection.
    First,
    /// Of an unsupported version; answered with the supported one.
    OtherVersion,
    /// Of no connection of this endpoint: noise, or a stateless reset by a peer.
    Unknown,
    /// Too short to be classified, or to begin a connection.
    CutOff,
}

impl Kind {
    /// By its header (RFC 9000 §17.2 and 17.3).
    fn of(datagram: &[u8], ids: &ConnectionIds) -> Self {
        const TYPE: u8 = 0x30;
        let Some((first, rest)) = datagram.split_first() else { return Self::CutOff };
        let is_own = destination_id(datagram).map(|id| ids.is_own(id));
        if first & LONG_HEADER == 0 {
            return match is_own {
                Some(true) => Self::Known,
                Some(false) => Self::Unknown,
                None => Self::CutOff,
            };
        }
        match rest.first_chunk().map(|version| u32::from_be_bytes(*version)) {
            Some(QUIC_VERSION) if first & TYPE != 0 => Self::Known,
            Some(QUIC_VERSION) if is_own == Some(true) => Self::Handshake,
            Some(QUIC_VERSION) if datagram.len() >= FIRST_DATAGRAM_BYTES_MIN => Self::First,
            Some(QUIC_VERSION) | None => Self::CutOff,
            Some(_) if datagram.len() >= FIRST_DATAGRAM_BYTES_MIN => Self::OtherVersion,
            Some(_) => Self::CutOff,
        }
    }
}

/// Datagrams without a connection, and Initial packets that found the queue full.
#[derive(Debug, Default)]
struct Unrouted {
    other_version: usize,
    unknown: usize,
    cut_off: usize,
    dropped: usize,
}

impl Unrouted {
    fn count(&mut self, kind: Kind) {
        match kind {
            Kind::Known | Kind::Handshake | Kind::First => {}
            Kind::OtherVersion => self.other_version += 1,
            Kind::Unknown => self.unknown += 1,
            Kind::CutOff => self.cut_off += 1,
        }
    }

    fn record(&self, role: EndpointRole) {
        let unknown = [
            (self.other_version, "version"),
            (self.unknown, "connection_id"),
            (self.cut_off, "length"),
        ];
        for (count, why) in unknown.into_iter().filter(|(count, _)| *count > 0) {
            metrics::datagrams_unknown(role.label(), why, count);
        }
        if self.dropped > 0 {
            metrics::first_packets_dropped(role.label(), self.dropped);
        }
    }
}

impl InitialPacketLimiter {
    /// `ids` generates the connection ids of the endpoint.
    pub(super) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
        role: EndpointRole,
        connection_limits: Arc<ConnectionLimits>,
        ids: ConnectionIds,
    ) -> Self {
        let admission = Admission { queue: InitialPacketQueue::default(), timer: None };
        Self { socket, role, connection_limits, ids, admission: Mutex::new(admission) }
    }

    /// Moves Initial packets from the received buffers to the queue. Returns the number of remaining
    /// buffers, which are moved to the front.
    fn sort_out(
        &self,
        queue: &mut InitialPacketQueue,
        received: usize,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> usize {
        let now = self.connection_limits.clock.now();
        let mut unrouted = Unrouted::default();
        let kept = datagrams::retain(received, buffers, metas, |meta, datagram| {
            let kind = Kind::of(datagram, &self.ids);
            unrouted.count(kind);
            let waits = match kind {
                Kind::First | Kind::OtherVersion => true,
                Kind::Handshake => !queue.admits_handshake(now),
                Kind::Known | Kind::Unknown | Kind::CutOff => false,
            };
            if waits {
                let has_room =
                    queue.push(self.connection_limits.network(meta.addr), meta, datagram);
                unrouted.dropped += usize::from(!has_room);
            }
            !waits
        });
        unrouted.record(self.role);
        kept
    }
}

impl SocketLayer for InitialPacketLimiter {
    fn inner(&self) -> &Arc<dyn AsyncUdpSocket> {
        &self.socket
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut admission = self.admission.lock();
        let Admission { queue, timer } = &mut *admission;
        // Reserves buffers for the queued packets that may pass, whatever else arrives.
        let reserved = if queue.is_empty() { 0 } else { ENTRIES.count as usize };
        let most = buffers.len().min(metas.len());
        let others = most - reserved.min(most / 2);
        let of_others = (buffers.split_at_mut(others).0, metas.split_at_mut(others).0);
        let received = self.socket.poll_recv(context, of_others.0, of_others.1);
        let (mut filled, is_clean) = match received {
            Poll::Ready(Ok(received)) => (self.sort_out(queue, received, buffers, metas), false),
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => (0, true),
        };
        if queue.is_empty() && is_clean {
            return Poll::Pending;
        }
        let now = self.connection_limits.clock.now();
        for (buffer, meta) in buffers.iter_mut().zip(metas).skip(filled) {
            let Some(packet) = queue.next(now) else { break };
            packet.write_to(buffer, meta);
            filled += 1;
        }
        if filled > 0 {
            return Poll::Ready(Ok(filled));
        }
        if !is_clean {
            // Only Initial packets: other tasks of this thread run first, then the rest of the socket is
            // read.
            context.waker().wake_by_ref();
        } else if !queue.is_empty()
            && let Some(next) = queue.next_entry()
        {
            set_timer(timer, next, context);
        }
        Poll::Pending
    }
}

/// Sets the timer that wakes the task.
fn set_timer(timer: &mut Option<Pin<Box<Sleep>>>, at: Instant, context: &mut Context<'_>) {
    let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(at)));
    timer.as_mut().reset(at);
    if timer.as_mut().poll(context).is_ready() {
        context.waker().wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::net::SocketAddr;
    use std::time::Duration;

    use futures::task::noop_waker;
    use quinn::UdpPoller;
    use quinn::udp::Transmit;
    use quinn_proto::ConnectionIdGenerator as _;

    use super::*;
    use crate::EndpointLimits;
    use crate::listening::connection_ids::ID_BYTES;
    use crate::listening::packet_queue::HANDSHAKES;

    const FIRST: u8 = 0xc0;
    const KNOWN: u8 = 0x40;
    const BUFFERS: usize = 3 * ENTRIES.count as usize;

    type Batch = Vec<(RecvMeta, Vec<u8>)>;

    /// Received datagrams, one batch at a time.
    #[derive(Debug, Default)]
    struct Script(Mutex<VecDeque<Batch>>);

    impl AsyncUdpSocket for Script {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            unreachable!("nothing is sent")
        }

        fn try_send(&self, _: &Transmit<'_>) -> io::Result<()> {
            unreachable!("nothing is sent")
        }

        fn poll_recv(
            &self,
            _: &mut Context<'_>,
            buffers: &mut [IoSliceMut<'_>],
            metas: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            let mut batches = self.0.lock();
            let Some(batch) = batches.front_mut() else { return Poll::Pending };
            let count = batch.len().min(buffers.len());
            for (at, (meta, bytes)) in batch.drain(..count).enumerate() {
                buffers[at][..bytes.len()].copy_from_slice(&bytes);
                metas[at] = meta;
            }
            if batch.is_empty() {
                batches.pop_front();
            }
            Poll::Ready(Ok(count))
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 1).into())
        }
    }

    fn ids() -> ConnectionIds {
        ConnectionIds::new(7, 0)
    }

    /// A datagram from an address, identified by kind and number.
    fn datagram(kind: u8, address: u8, number: u8) -> (RecvMeta, Vec<u8>) {
        let mut bytes = vec![kind, 0, 0, 0, 1, number];
        bytes.resize(FIRST_DATAGRAM_BYTES_MIN, 0);
        let addr = ([10, 0, 0, address], 1).into();
        (RecvMeta { addr, len: bytes.len(), stride: bytes.len(), ..RecvMeta::default() }, bytes)
    }

    fn limiter() -> (InitialPacketLimiter, Arc<Script>) {
        let script = Arc::new(Script::default());
        let connection_limits = Arc::new(ConnectionLimits::new(EndpointLimits::default()));
        let socket: Arc<dyn AsyncUdpSocket> = Arc::<Script>::clone(&script);
        (InitialPacketLimiter::new(socket, EndpointRole::Client, connection_limits, ids()), script)
    }

    /// Result of one receive call; `None`: pending.
    fn receive(limiter: &InitialPacketLimiter) -> Option<Vec<(SocketAddr, Vec<u8>)>> {
        let mut space = vec![vec![0; 64 << 10]; BUFFERS];
        let mut buffers: Vec<IoSliceMut<'_>> =
            space.iter_mut().map(|space| IoSliceMut::new(space)).collect();
        let mut metas = [RecvMeta::default(); BUFFERS];
        let waker = noop_waker();
        let mut context = Context::from_waker(&waker);
        match limiter.poll_recv(&mut context, &mut buffers, &mut metas) {
            Poll::Ready(result) => {
                let received = buffers.iter().zip(&metas).take(result.unwrap());
                Some(received.map(|(it, meta)| (meta.addr, it[..meta.len].to_vec())).collect())
            }
            Poll::Pending => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn packets_of_open_connections_pass_queued_initial_packets() {
        let (limiter, script) = limiter();
        let mut arrived: Vec<_> = (0..60).map(|number| datagram(FIRST, 1, number)).collect();
        arrived.push(datagram(KNOWN, 2, 0));
        let more = (0..100).map(|number| datagram(FIRST, 1, 60 + number));
        let last = vec![datagram(KNOWN, 2, 1), datagram(FIRST, 3, 0)];
        script.0.lock().extend([arrived, more.collect(), last]);
        let at_once = ENTRIES.count as usize;
        let first = receive(&limiter).unwrap();
        assert_eq!(first[0].1, datagram(KNOWN, 2, 0).1);
        assert_eq!(first.len(), 1 + at_once);
        // Only Initial packets: the call returns nothing, and is repeated.
        let second = (0..10).find_map(|_| receive(&limiter)).unwrap();
        assert_eq!(second, [datagram(KNOWN, 2, 1)].map(|(meta, bytes)| (meta.addr, bytes)));
        assert_eq!(receive(&limiter), None);
        // They pass in time, and the last one, of another address, does not wait for all of them.
        let mut order = Vec::new();
        while !limiter.admission.lock().queue.is_empty() {
            tokio::time::advance(Duration::from_millis(1)).await;
            order.extend(receive(&limiter).into_iter().flatten().map(|(from, _)| from));
        }
        assert_eq!(order.len(), 160 - at_once + 1);
        let elsewhere = order.iter().position(|from| from.ip().to_string() == "10.0.0.3").unwrap();
        assert_eq!(elsewhere, 1);
        assert_eq!(receive(&limiter), None);
    }

    /// A packet to an id that this endpoint issues, from an address.
    fn to_own_id(kind: u8, address: u8, number: u8) -> (RecvMeta, Vec<u8>) {
        let (meta, mut bytes) = datagram(kind, address, number);
        let at = if kind == FIRST { 6 } else { 1 };
        bytes[at - 1] = if kind == FIRST { ID_BYTES as u8 } else { kind };
        bytes[at..at + ID_BYTES].copy_from_slice(&ids().generate_cid());
        (meta, bytes)
    }

    fn from_where(arrived: &[(RecvMeta, Vec<u8>)]) -> Vec<(SocketAddr, Vec<u8>)> {
        arrived.iter().map(|(meta, bytes)| (meta.addr, bytes.clone())).collect()
    }

    /// Otherwise a sender with a forged peer address could delay and drop the peer's packets.
    #[tokio::test(start_paused = true)]
    async fn known_connections_do_not_wait_behind_first_packets_of_their_own_address() {
        let (limiter, script) = limiter();
        let firsts = (0..=255).map(|number| datagram(FIRST, 1, number));
        script.0.lock().extend([firsts.clone().collect(), firsts.collect()]);
        while !script.0.lock().is_empty() {
            receive(&limiter);
        }
        assert!(
            limiter.admission.lock().queue.next_entry()
                > Some(limiter.connection_limits.clock.now())
        );
        // A packet of its connection, of a handshake under way, and a stateless reset.
        let known = [
            to_own_id(KNOWN, 1, 0),
            to_own_id(FIRST, 1, 0),
            datagram(KNOWN, 1, 1),
            to_own_id(KNOWN, 1, 2),
        ];
        script.0.lock().push_back(known.to_vec());
        assert_eq!(receive(&limiter).unwrap(), from_where(&known));
        // The system joins packets of one size and address, even of different senders.
        let (meta, known) = to_own_id(KNOWN, 1, 3);
        let (_, first) = datagram(FIRST, 1, 0);
        let joined = [&first[..], &known, &first, &known, &known[..100]].concat();
        let meta = RecvMeta { len: joined.len(), ..meta };
        script.0.lock().push_back(vec![(meta, joined)]);
        let expected = [&known[..], &known, &known[..100]].concat();
        assert_eq!(receive(&limiter).unwrap(), [(meta.addr, expected)]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_packet_overtakes_the_handshake_of_its_connection() {
        let (limiter, script) = limiter();
        // The client learns the id from the answer to its first packet.
        let of_one = |number| [to_own_id(FIRST, 1, number), to_own_id(KNOWN, 1, number)];
        let arrived: Vec<_> = (0..20).flat_map(of_one).collect();
        script.0.lock().extend([arrived.clone()]);
        assert_eq!(receive(&limiter).unwrap(), from_where(&arrived));
    }

    /// Otherwise a client that knows an old id could bypass the queue with all its Initial packets.
    #[tokio::test(start_paused = true)]
    async fn initial_packets_to_own_ids_bypass_the_queue_at_a_limited_rate() {
        let (limiter, script) = limiter();
        let arrived = (0..2 * HANDSHAKES.count).map(|_| to_own_id(FIRST, 1, 0));
        script.0.lock().extend([arrived.collect()]);
        let ahead: usize = std::iter::from_fn(|| receive(&limiter)).map(|some| some.len()).sum();
        let most = (HANDSHAKES.count + ENTRIES.count) as usize;
        assert!((HANDSHAKES.count as usize..=most).contains(&ahead), "{ahead}");
    }

    #[tokio::test(start_paused = true)]
    async fn several_in_one_buffer_wait_one_by_one() {
        let (limiter, script) = limiter();
        let (meta, first) = datagram(FIRST, 1, 0);
        let bytes = first.repeat(ENTRIES.count as usize + 2);
        let meta = RecvMeta { len: bytes.len(), ..meta };
        script.0.lock().push_back(vec![(meta, bytes)]);
        let received = receive(&limiter).unwrap();
        assert_eq!(received.len(), ENTRIES.count as usize);
        assert!(received.iter().all(|(_, bytes)| *bytes == first));
        assert_eq!(receive(&limiter), None);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(receive(&limiter).unwrap().len(), 2);
    }

    #[test]
    fn datagrams_are_classified_by_their_first_bytes() {
        let id = ids().generate_cid();
        let short = |id: &[u8]| [&[0x40][..], id, &[0; 20]].concat();
        let long = |first: u8, version: u8, id: &[u8]| {
            [&[first, 0, 0, 0, version, id.len() as u8][..], id, &[0; 20]].concat()
        };
        let padded = |first, version| {
            let mut datagram = long(first, version, &[1; ID_BYTES]);
            datagram.resize(FIRST_DATAGRAM_BYTES_MIN, 0);
            datagram
        };
        for (datagram, kind) in [
            (padded(0xc0, 1), Kind::First),
            (padded(0xe0, 1), Kind::Known),
            (padded(0xe0, 2), Kind::OtherVersion),
            (padded(0xc0, 0), Kind::OtherVersion),
            (long(0xe0, 1, &[1; ID_BYTES]), Kind::Known),
            // Too small to begin a connection, unless it belongs to one begun here.
            (long(0xc0, 1, &[1; ID_BYTES]), Kind::CutOff),
            (long(0xc0, 1, &id[..ID_BYTES - 1]), Kind::CutOff),
            (long(0xc0, 1, &id), Kind::Handshake),
            (long(0xc0, 2, &id), Kind::CutOff),
            (short(&id), Kind::Known),
            (short(&[1; ID_BYTES]), Kind::Unknown),
            (vec![0xc0, 0, 0, 0], Kind::CutOff),
            (vec![0x40; ID_BYTES], Kind::CutOff),
            (vec![], Kind::CutOff),
        ] {
            assert_eq!(Kind::of(&datagram, &ids()), kind, "{datagram:?}");
        }
        assert_eq!(id.len(), ID_BYTES);
    }
}
