//! Keeps the receive buffer of a TCP socket within memory that the node has reserved, because a client can fill it at any moment.
//!
//! Each buffer begins narrow. A sender gets a wide one from a shared pool. TCP cannot take a window back without dropping input,
//! so only idle clients return memory, and only while the pool is scarce. Without a share of the pool, a buffer follows the
//! reservation of a large message.

use std::io;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;

use super::input_pool::{Claim, InputPool, WIDE_BYTES};
use super::socket::Socket;
use quorate_runtime::clock::Clock;
use quorate_runtime::memory::Share;
use quorate_runtime::platform;

pub(in crate::tcp) const NARROW_BYTES: u64 = 16 * 1024;
/// A client that sends so much within [`PERIOD`] has filled a narrow window, or is busy.
const STEP_BYTES: u64 = 8 * 1024;
const BUSY_BYTES: u64 = 64 * 1024;
const PERIOD: Duration = Duration::from_secs(2);
/// The most that a buffer grows for one message. The default of `net.core.rmem_max` allows little more.
const MESSAGE_BYTES_MAX: u64 = 384 * 1024;
/// The time after which a client that has sent little is idle.
const IDLE_TIME: Duration = Duration::from_secs(3);
/// A narrow buffer that was wide still takes one packet of the former window. On a shorter link, that packet can have 64 KiB,
/// so such a client keeps its first share. It also loses little without one.
const FAR_ROUND_TRIP: Duration = Duration::from_millis(3);

/// Lets the connections of a listener begin with a narrow buffer, so that not even their handshake offers more.
pub(in crate::tcp) fn narrow_connections_of(listener: &TcpSocket) {
    // With a fixed size, the handshake would limit the window for good.
    let tune = || platform::tune_receive_buffer(listener, true);
    let narrow = |()| listener.set_recv_buffer_size(NARROW_BYTES as u32 / 2);
    let _keeps_the_default = tune().and_then(narrow).and_then(|()| tune());
}

#[derive(Debug, Default)]
pub(super) struct ReceiveBuffer {
    /// The first one has [`WIDE_BYTES`].
    shares: Vec<(Claim, Share)>,
    shared_bytes: u64,
    /// Whether the kernel may grow the buffer.
    is_tuned: bool,
    /// The part of the buffer that the reservation of a message covers.
    message_bytes: u64,
    /// The input since the last review of the size, and the time of that review.
    step_bytes: u64,
    stepped_at: Option<Instant>,
    /// The end of the present period, and its input.
    period: Option<(Instant, u64)>,
}

impl ReceiveBuffer {
    pub(super) fn of(stream: &TcpStream) -> Option<Self> {
        platform::tune_receive_buffer(stream, false).ok().map(|()| Self::default())
    }

    /// Counts bytes that have been read.
    pub(super) fn count(&mut self, socket: &Socket, pool: &InputPool, bytes: u64) {
        let has_reservation = self.message_bytes > 0;
        self.follow_message(socket, bytes);
        self.step_bytes += bytes;
        if self.step_bytes < if self.is_tuned { BUSY_BYTES } else { STEP_BYTES } {
            return;
        }
        let (step_bytes, now) = (std::mem::take(&mut self.step_bytes), Clock::system().now());
        self.stepped_at = Some(now);
        let _is_closed = if self.is_tuned {
            self.pay_for_growth(socket, pool)
        } else if has_reservation {
            // One large message does not make a client busy.
            self.widen(socket, pool, false)
        } else {
            match self.sent_in_period(step_bytes, bytes, now) {
                ..STEP_BYTES => Ok(()),
                sent_bytes => self.widen(socket, pool, sent_bytes >= BUSY_BYTES),
            }
        };
    }

    /// Gives a narrow buffer room for the rest of a reserved message, after `read_bytes` more of it.
    pub(super) fn follow_message(&mut self, socket: &Socket, read_bytes: u64) {
        if self.shared_bytes > 0 {
            return;
        }
        let expected_bytes = socket.expected_after(read_bytes).min(MESSAGE_BYTES_MAX);
        let bytes = expected_bytes - expected_bytes % STEP_BYTES;
        if std::mem::replace(&mut self.message_bytes, bytes) != bytes {
            let _is_closed = socket.with(|stream| fix_narrow(stream, bytes));
        }
    }

    /// Returns what an idle client can spare. If it then sends much at once, the kernel drops a part, which TCP sends again.
    pub(super) fn give_back(&mut self, socket: &Socket, now: Instant) {
        let kept = self.shares.first().map_or(0, |it| usize::from(!it.0.is_returnable));
        let is_idle = self.stepped_at.is_some_and(|at| now >= at + IDLE_TIME);
        if self.shares.len() == kept || !is_idle || socket.unread_bytes() > 0 {
            return;
        }
        self.shares.truncate(kept);
        (self.shared_bytes, self.is_tuned) = (kept as u64 * WIDE_BYTES, false);
        let _is_closed = socket.with(|stream| match kept {
            0 => fix_narrow(stream, 0),
            _ => platform::fix_receive_buffer(&*stream, WIDE_BYTES, WIDE_BYTES),
        });
    }

    fn sent_in_period(&mut self, step_bytes: u64, last_bytes: u64, now: Instant) -> u64 {
        // The earlier bytes of a first step may be hours old.
        let (end, sent_bytes) = match self.period {
            Some((end, before)) if now < end => (end, before + step_bytes),
            _ => (now + PERIOD, last_bytes),
        };
        self.period = Some((end, sent_bytes));
        sent_bytes
    }

    /// A buffer that is wide already, but whose growth was stopped, doubles.
    fn widen(&mut self, socket: &Socket, pool: &InputPool, is_busy: bool) -> io::Result<()> {
        let is_far = || socket.with(|it| Ok(platform::round_trip(&*it) >= Some(FAR_ROUND_TRIP)));
        let claim = Claim { is_busy, is_returnable: self.shared_bytes > 0 || is_far()? };
        if !self.take(socket, pool, self.shared_bytes.max(WIDE_BYTES), claim) {
            return Ok(());
        }
        (self.is_tuned, self.message_bytes) = (true, 0);
        socket.with(|stream| {
            platform::fix_receive_buffer(&*stream, self.shared_bytes, self.shared_bytes)?;
            platform::tune_receive_buffer(&*stream, true)
        })
    }

    fn pay_for_growth(&mut self, socket: &Socket, pool: &InputPool) -> io::Result<()> {
        let size = socket.with(|stream| SockRef::from(&*stream).recv_buffer_size())? as u64;
        let growth = size.saturating_sub(self.shared_bytes);
        let claim = Claim { is_busy: true, is_returnable: true };
        if growth == 0 || self.take(socket, pool, growth, claim) {
            return Ok(());
        }
        self.is_tuned = false;
        socket.with(|it| platform::fix_receive_buffer(&*it, self.shared_bytes, self.shared_bytes))
    }

    fn take(&mut self, socket: &Socket, pool: &InputPool, bytes: u64, claim: Claim) -> bool {
        let share = socket.account().and_then(|it| pool.take(&it.holder(), bytes, claim));
        let Some(share) = share else { return false };
        self.shares.push((claim, share));
        self.shared_bytes += bytes;
        true
    }
}

/// A sender that has seen a wide window builds whole segments, and waits for a timer if a window is smaller than one of them.
/// Loopback has very large segments and is fast with a narrow buffer, so that buffer never changes.
fn fix_narrow(stream: &TcpStream, further_bytes: u64) -> io::Result<()> {
    let segment_bytes = u64::from(SockRef::from(stream).tcp_mss()?);
    if segment_bytes > NARROW_BYTES {
        return Ok(());
    }
    let size = NARROW_BYTES.max(3 * segment_bytes) + further_bytes;
    // The kernel rounds each window up, so the last ones would overflow a buffer that had no slack.
    platform::fix_receive_buffer(stream, size, size / 2)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::future::poll_fn;
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::super::{MeteredStream, SocketMemory};
    use super::*;
    use crate::tcp::{FirstBytes, TcpPort};
    use quorate_domain::limits::ClientClass::{self, Backend, EndUser};
    use quorate_runtime::memory::{Buffers, InputGate, SocketAccount};

    const MIB: usize = 1 << 20;

    struct Link {
        stream: MeteredStream,
        client: TcpStream,
        gate: InputGate,
    }

    fn memory(pool_mib: u64) -> Arc<SocketMemory> {
        let memory = Arc::<SocketMemory>::default();
        memory.input.resize((8 * pool_mib) << 20, u64::MAX);
        memory
    }

    impl Link {
        async fn open(memory: &Arc<SocketMemory>, principal: &str, class: ClientClass) -> Self {
            let port = TcpPort::open("127.0.0.1:0".parse().unwrap(), None, &[]).await.unwrap();
            let client = TcpSocket::new_v4().unwrap();
            SockRef::from(&client).set_tcp_mss(1_460).unwrap();
            let client = client.connect(port.local).await.unwrap();
            let (stream, remote) = port.listener.accept().await.unwrap();
            let stream = MeteredStream::new(memory, stream, remote.ip(), FirstBytes::Encrypted);
            let buffers = Buffers::new(Clock::system(), || 32 << 20);
            let account = buffers.account(principal.into(), class, || ());
            let socket = SocketAccount::default();
            socket.charge_to(&account);
            stream.belongs_to(remote.ip(), Some(socket));
            Self { stream, client, gate: InputGate::new(account) }
        }

        async fn transfer(&mut self, bytes: usize) {
            let value: Vec<_> = (0..bytes).map(|it| (it % 251) as u8).collect();
            let mut received = vec![0; bytes];
            let (sent, read) =
                tokio::join!(self.client.write_all(&value), self.stream.read_exact(&mut received));
            assert!(sent.is_ok() && read.is_ok() && received == value);
        }

        fn size(&self) -> u64 {
            self.stream.configure(|it| SockRef::from(it).recv_buffer_size()).unwrap() as u64
        }
    }

    #[tokio::test]
    async fn a_client_that_the_node_does_not_read_holds_a_narrow_buffer() {
        let mut link = Link::open(&memory(100), "ann", EndUser).await;
        link.transfer(4_000).await;
        let sending = link.client.write_all(&[0; 200_000]);
        let _is_blocked = tokio::time::timeout(Duration::from_millis(200), sending).await;
        assert!(link.stream.unread_bytes() <= NARROW_BYTES && link.size() == NARROW_BYTES);
    }

    #[tokio::test]
    async fn busy_senders_stay_within_the_pool_and_leave_a_wide_buffer_to_others() {
        let (memory, mut greedy) = (memory(8), Vec::new());
        for _ in 0..80 {
            let mut link = Link::open(&memory, "greedy", EndUser).await;
            link.transfer(MIB / 4).await;
            greedy.push(link);
        }
        // The kernel can grow a buffer after its last review, which the next input would repeat.
        for socket in super::super::lock(&memory.by_cookie).values() {
            socket.with_input(|it| {
                if it.is_tuned {
                    it.pay_for_growth(socket, &memory.input).unwrap();
                }
            });
        }
        let wide = greedy.iter().map(Link::size).filter(|size| *size > NARROW_BYTES).sum::<u64>();
        assert!((2 << 20..=6 << 20).contains(&wide), "{wide} bytes");
        memory.reclaim_input(Clock::system().now() + IDLE_TIME);
        assert!(memory.input.shares.used() <= 3 << 20);
        for (name, class) in [("ann", EndUser), ("service", Backend)] {
            let mut link = Link::open(&memory, name, class).await;
            link.transfer(MIB / 4).await;
            assert!(link.size() >= WIDE_BYTES, "{name}");
        }
        drop(greedy);
        assert_eq!(memory.input.shares.used_by("greedy"), 0);
    }

    #[tokio::test]
    async fn a_grown_buffer_shrinks_only_when_it_is_idle_and_the_pool_is_scarce() {
        let memory = memory(1_000);
        let mut link = Link::open(&memory, "ann", EndUser).await;
        link.transfer(16 * MIB).await;
        let (grown, now) = (link.size(), Clock::system().now());
        memory.reclaim_input(now + IDLE_TIME);
        memory.input.resize(8 * WIDE_BYTES, u64::MAX);
        memory.reclaim_input(now);
        assert!(grown > WIDE_BYTES && link.size() == grown);
        memory.reclaim_input(now + IDLE_TIME);
        assert_eq!([link.size(), memory.input.shares.used()], [WIDE_BYTES; 2]);
        link.transfer(MIB).await;
    }

    #[tokio::test]
    async fn without_room_in_the_pool_a_buffer_is_wide_only_during_a_reserved_message() {
        let mut link = Link::open(&memory(0), "ann", EndUser).await;
        poll_fn(|context| link.gate.poll_admitted(context, MIB, 0)).await;
        link.transfer(MIB / 2).await;
        assert!(link.size() > WIDE_BYTES);
        link.transfer(MIB / 2).await;
        assert_eq!(link.size(), NARROW_BYTES);
    }
}
