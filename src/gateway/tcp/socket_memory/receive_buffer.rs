//! Keeps the receive buffer of a TCP socket within memory that the node has reserved, because a client can fill it at any moment.
//!
//! Each buffer begins narrow. A sender gets a wide one from a shared pool, and keeps it as long as the connection: TCP cannot take
//! a window back, and would drop the input. Without room in that pool, a buffer follows the reservation of a large message.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;

use super::socket::Socket;
use quorate_domain::limits::FairShare;
use quorate_runtime::clock::Clock;
use quorate_runtime::memory::{Share, SharedPool};
use quorate_runtime::platform;

pub(in crate::tcp) const NARROW_BYTES: u64 = 16 * 1024;
/// The kernel's default, from which it grows a buffer as the link requires.
pub(super) const WIDE_BYTES: u64 = 128 * 1024;
/// A client that sends so much within [`PERIOD`] has filled a narrow window, or is busy.
const STEP_BYTES: u64 = 8 * 1024;
const BUSY_BYTES: u64 = 64 * 1024;
const PERIOD: Duration = Duration::from_secs(2);
/// The most that a buffer grows for one message. The default of `net.core.rmem_max` allows little more.
const MESSAGE_BYTES_MAX: u64 = 384 * 1024;
/// Larger segments show a local link, on which a narrow buffer is fast. Once a sender has seen a wide window, it builds whole
/// segments, and would wait for a timer before each part that fits into the narrow one.
const SEGMENT_BYTES_MAX: u32 = 1_500;

/// Lets the connections of a listener begin with a narrow buffer, so that not even their handshake offers more.
pub(in crate::tcp) fn narrow_connections_of(listener: &TcpSocket) {
    // With a fixed size, the handshake would limit the window for good.
    let tune = || platform::tune_receive_buffer(listener, true);
    let narrow = |()| listener.set_recv_buffer_size(NARROW_BYTES as u32 / 2);
    let _keeps_the_default = tune().and_then(narrow).and_then(|()| tune());
}

/// The memory for wide buffers.
#[derive(Debug, Default)]
pub(super) struct InputPool {
    shares: SharedPool,
    capacity: AtomicU64,
}

impl InputPool {
    /// `limit_bytes` is the present limit of all sockets, which falls as the state grows.
    pub(super) fn resize(&self, node_bytes: u64, limit_bytes: u64) {
        self.capacity.store((node_bytes / 8).min(limit_bytes / 2), Ordering::Relaxed);
    }

    /// Clients that are not busy can fill only the first quarter.
    fn take(&self, socket: &Socket, bytes: u64, is_busy: bool) -> Option<Share> {
        let capacity = self.capacity.load(Ordering::Relaxed);
        let size = match is_busy {
            true => FairShare::within(capacity).with_unit(WIDE_BYTES),
            false => FairShare::new(capacity / 4, 0),
        };
        self.shares.take(size, &socket.account()?.holder(), bytes)
    }
}

#[derive(Debug, Default)]
pub(super) struct ReceiveBuffer {
    shares: Vec<Share>,
    shared_bytes: u64,
    /// Whether the kernel may grow the buffer.
    is_tuned: bool,
    /// The part of the buffer that the reservation of a message covers.
    message_bytes: u64,
    /// The input since the last review of the size.
    step_bytes: u64,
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
        if self.is_tuned {
            if self.step_bytes >= BUSY_BYTES {
                self.step_bytes = 0;
                let _is_closed = self.pay_for_growth(socket, pool);
            }
        } else if self.step_bytes >= STEP_BYTES {
            let step_bytes = std::mem::take(&mut self.step_bytes);
            // One large message does not make a client busy.
            let sent_bytes =
                if has_reservation { STEP_BYTES } else { self.sent_in_period(step_bytes, bytes) };
            if sent_bytes >= STEP_BYTES {
                let _is_closed = self.widen(socket, pool, sent_bytes >= BUSY_BYTES);
            }
        }
    }

    /// Gives a narrow buffer room for the rest of a reserved message, after `read_bytes` more of it.
    pub(super) fn follow_message(&mut self, socket: &Socket, read_bytes: u64) {
        if self.shared_bytes > 0 {
            return;
        }
        let expected_bytes = socket.expected_after(read_bytes).min(MESSAGE_BYTES_MAX);
        let bytes = expected_bytes - expected_bytes % STEP_BYTES;
        if std::mem::replace(&mut self.message_bytes, bytes) != bytes {
            let size = NARROW_BYTES + bytes;
            // The kernel rounds each window up, so the last ones would overflow a buffer that had no slack.
            let _is_closed = socket.with(|stream| match is_local(stream) {
                true => Ok(()),
                false => platform::fix_receive_buffer(&*stream, size, size / 2),
            });
        }
    }

    fn sent_in_period(&mut self, step_bytes: u64, last_bytes: u64) -> u64 {
        let now = Clock::system().now();
        // The earlier bytes of a first step may be hours old.
        let (end, sent_bytes) = match self.period {
            Some((end, before)) if now < end => (end, before + step_bytes),
            _ => (now + PERIOD, last_bytes),
        };
        self.period = Some((end, sent_bytes));
        sent_bytes
    }

    /// A buffer whose growth was refused earlier doubles.
    fn widen(&mut self, socket: &Socket, pool: &InputPool, is_busy: bool) -> io::Result<()> {
        if !self.take(socket, pool, self.shared_bytes.max(WIDE_BYTES), is_busy) {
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
        if size <= self.shared_bytes || self.take(socket, pool, size - self.shared_bytes, true) {
            return Ok(());
        }
        self.is_tuned = false;
        socket.with(|it| platform::fix_receive_buffer(&*it, self.shared_bytes, self.shared_bytes))
    }

    fn take(&mut self, socket: &Socket, pool: &InputPool, bytes: u64, is_busy: bool) -> bool {
        let Some(share) = pool.take(socket, bytes, is_busy) else { return false };
        self.shares.push(share);
        self.shared_bytes += bytes;
        true
    }
}

fn is_local(stream: &TcpStream) -> bool {
    SockRef::from(stream).tcp_mss().is_ok_and(|bytes| bytes > SEGMENT_BYTES_MAX)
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
        let wide = greedy.iter().map(Link::size).filter(|size| *size > NARROW_BYTES).sum::<u64>();
        assert!((2 << 20..=6 << 20).contains(&wide), "{wide} bytes");
        for (name, class) in [("ann", EndUser), ("service", Backend)] {
            let mut link = Link::open(&memory, name, class).await;
            link.transfer(MIB / 4).await;
            assert!(link.size() >= WIDE_BYTES, "{name}");
        }
        drop(greedy);
        assert_eq!(memory.input.shares.used_by("greedy"), 0);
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
