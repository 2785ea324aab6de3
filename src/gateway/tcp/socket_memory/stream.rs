//! A client's TCP stream, whose buffers in the kernel the node can size and free while nothing reads or writes it.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use super::output_credit::Mode;
use super::receive_buffer::ReceiveBuffer;
use super::socket::{LOGIN_BYTES_MAX, LOGIN_BYTES_MIN, Login, Socket};
use super::{LARGE_LOGIN_BYTES, SocketMemory, lock};
use crate::tcp::FirstBytes;
use crate::tcp::proxy_protocol::Peek;
use quorate_runtime::memory::SocketAccount;
use quorate_runtime::platform;

/// The unsent output of a socket in [`Mode::Pieces`].
const PIECE_BYTES: usize = 4 * 1024;
/// In [`Mode::Bounded`], the kernel takes no further writes beyond this many unsent bytes. Bytes in flight are not limited, so a
/// long link keeps its throughput.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 16 * 1024;

/// A connection whose memory counts for its client.
#[derive(Debug)]
pub struct MeteredStream {
    socket: Arc<Socket>,
    memory: Arc<SocketMemory>,
    cookie: Option<u64>,
    mode: Mode,
    /// Small writes spend the credit together, because all workers share it.
    unspent_bytes: usize,
    is_known: bool,
    is_large_login: bool,
}

impl MeteredStream {
    pub(in crate::tcp) fn new(
        memory: &Arc<SocketMemory>,
        stream: TcpStream,
        address: IpAddr,
        first_bytes: FirstBytes,
    ) -> Self {
        let (cookie, input) = (platform::socket_cookie(&stream), ReceiveBuffer::of(&stream));
        let socket = Arc::new(Socket {
            number: memory.accepted.fetch_add(1, Ordering::Relaxed),
            input: input.map(Mutex::new),
            stream: Mutex::new(Some(stream)),
            client: Mutex::new((address, None)),
            is_leaving: AtomicBool::new(false),
            is_blocked: AtomicBool::new(false),
            login_bytes: AtomicU64::new(0),
            first_bytes,
            credentials: OnceLock::new(),
        });
        lock(&memory.by_cookie).extend(cookie.map(|cookie| (cookie, Arc::clone(&socket))));
        Self {
            socket,
            memory: Arc::clone(memory),
            cookie,
            mode: Mode::Free,
            unspent_bytes: 0,
            is_known: false,
            is_large_login: false,
        }
    }

    pub(in crate::tcp) fn belongs_to(&self, address: IpAddr, account: Option<SocketAccount>) {
        account.iter().for_each(|it| self.attach_to(it));
        *lock(&self.socket.client) = (address, account);
    }

    /// Lets the account reset this socket.
    pub(in crate::tcp) fn attach_to(&self, account: &SocketAccount) {
        account.attach(Arc::<Socket>::downgrade(&self.socket));
    }

    pub(in crate::tcp) fn login(&self) -> Login {
        Login(Arc::downgrade(&self.socket))
    }

    pub(in crate::tcp) fn unread_bytes(&self) -> u64 {
        self.socket.unread_bytes()
    }

    pub(in crate::tcp) fn credentials(&self) -> u64 {
        self.socket.credentials(true).unwrap_or(0)
    }

    /// Makes the runtime of the calling task wake the stream's readers and writers.
    pub(in crate::tcp) fn move_here(&self) -> io::Result<()> {
        let mut stream = lock(&self.socket.stream);
        let moving = stream.take().ok_or(io::ErrorKind::NotConnected)?.into_std()?;
        *stream = Some(TcpStream::from_std(moving)?);
        Ok(())
    }

    /// Reads or sets options of the socket.
    ///
    /// # Errors
    /// The error of `call`.
    pub fn configure<T>(&self, call: impl FnOnce(&TcpStream) -> io::Result<T>) -> io::Result<T> {
        self.socket.with(|stream| call(stream))
    }

    /// Whether the client has closed its side behind input that has not been read.
    pub(in crate::tcp) fn is_read_closed(&self) -> bool {
        let ready = |it: &TcpStream| {
            tokio::task::unconstrained(it.ready(Interest::READABLE)).now_or_never().transpose()
        };
        self.configure(ready).map_or(true, |ready| ready.is_some_and(|it| it.is_read_closed()))
    }

    fn count_for_login(&mut self, input: &[u8]) {
        self.is_known = self.socket.is_known();
        if !self.is_known {
            let before = self.socket.login_bytes.load(Ordering::Relaxed);
            let after = (before.max(LOGIN_BYTES_MIN) + input.len() as u64).min(LOGIN_BYTES_MAX);
            self.socket.record_credentials(input);
            self.socket.login_bytes.store(after, Ordering::Relaxed);
            if !self.is_large_login && after >= LOGIN_BYTES_MIN + LARGE_LOGIN_BYTES {
                self.is_large_login = true;
                self.memory.logins.count_login(true);
            }
            return;
        }
        if !self.is_large_login {
            self.memory.logins.count_login(false);
        }
    }

    /// Writes `slices` as far as the node's credit allows. `write` is the ordinary way to do so.
    fn poll_write_on_credit(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        write: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let mode = self.memory.output.mode();
        if std::mem::replace(&mut self.mode, mode) != mode {
            self.limit_unsent();
        }
        let polled = match mode {
            Mode::Pieces => self.poll_write_piece(context, slices),
            Mode::Free | Mode::Bounded => self.socket.poll(|stream| write(stream, context)),
        };
        self.socket.is_blocked.store(polled.is_pending(), Ordering::Relaxed);
        let written = ready!(polled)?;
        self.unspent_bytes += written;
        if self.unspent_bytes >= PIECE_BYTES
            && self.memory.output.spend(std::mem::take(&mut self.unspent_bytes) as u64)
        {
            self.memory.wake_review();
        }
        Poll::Ready(Ok(written))
    }

    fn limit_unsent(&self) {
        #[cfg(target_os = "linux")]
        {
            let bytes = match self.mode {
                Mode::Free => 0,
                Mode::Bounded => UNSENT_BYTES_MAX,
                Mode::Pieces => 1,
            };
            let _unlimited = self.configure(|it| SockRef::from(it).set_tcp_notsent_lowat(bytes));
        }
    }

    fn poll_write_piece(
        &self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut room = PIECE_BYTES;
        let piece: Vec<_> = (slices.iter())
            .map_while(|slice| {
                let part = slice.get(..slice.len().min(room)).filter(|_| room > 0)?;
                room -= part.len();
                Some(IoSlice::new(part))
            })
            .collect();
        self.socket.poll(|stream| {
            loop {
                ready!(stream.poll_write_ready(context))?;
                match stream.try_io(Interest::WRITABLE, || platform::send_piece(&*stream, &piece)) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    sent => return Poll::Ready(sent),
                }
            }
        })
    }
}

impl Drop for MeteredStream {
    fn drop(&mut self) {
        if self.socket.is_leaving() {
            self.socket.reset();
        } else if self.memory.output.mode() == Mode::Pieces {
            // The kernel keeps the unsent output of a closed socket for minutes, beyond the limit on connections.
            #[cfg(target_os = "linux")]
            let _lingers = self.configure(|it| {
                SockRef::from(it).set_tcp_user_timeout(Some(std::time::Duration::from_secs(10)))
            });
        }
        if let Some(cookie) = self.cookie {
            lock(&self.memory.by_cookie).remove(&cookie);
        }
        *lock(&self.socket.stream) = None;
    }
}

impl Peek for MeteredStream {
    fn poll_peek(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        self.socket.poll(|stream| TcpStream::poll_peek(&stream, context, buffer))
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let Self { socket, memory, .. } = &*self;
        socket.with_input(|input| input.follow_message(socket, 0));
        let read = socket.poll(|stream| stream.poll_read(context, buffer));
        if let bytes @ 1.. = buffer.filled().len() - before {
            socket.with_input(|input| input.count(socket, &memory.input, bytes as u64));
        }
        if !self.is_known {
            self.count_for_login(buffer.filled().get(before..).unwrap_or_default());
        }
        read
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_on_credit(context, &[IoSlice::new(bytes)], |stream, context| {
            stream.poll_write(context, bytes)
        })
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_on_credit(context, slices, |stream, context| {
            stream.poll_write_vectored(context, slices)
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll(|stream| stream.poll_shutdown(context))
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpSocket;

    use super::*;

    async fn connected(memory: &Arc<SocketMemory>) -> (MeteredStream, TcpStream, SocketAddr) {
        let listener = crate::tcp::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let (address, client) = (listener.local_addr().unwrap(), TcpSocket::new_v4().unwrap());
        client.set_recv_buffer_size(16 * 1024).unwrap();
        let client = client.connect(address).await.unwrap();
        let (stream, remote) = listener.accept().await.unwrap();
        stream.set_nodelay(true).unwrap();
        (MeteredStream::new(memory, stream, remote.ip(), FirstBytes::Encrypted), client, address)
    }

    fn held_bytes(address: SocketAddr) -> u64 {
        let mut bytes = 0;
        platform::socket_usage(address, |it| bytes += it.input_bytes + it.output_bytes).unwrap();
        bytes
    }

    #[tokio::test]
    async fn a_slow_client_holds_one_piece_while_memory_is_scarce_and_gets_all_bytes() {
        let memory = Arc::<SocketMemory>::default();
        memory.output.renew(0, 0, 0);
        let (mut stream, mut client, address) = connected(&memory).await;
        let value: Vec<_> = (0..1_000_000_u32).map(|it| (it % 251) as u8).collect();
        let reading = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            assert!((1..8 * 1024).contains(&held_bytes(address)), "{}", held_bytes(address));
            let mut received = vec![0; value.len()];
            client.read_exact(&mut received).await.unwrap();
            received
        };
        let (written, received) = tokio::join!(stream.write_all(&value), reading);
        assert!(written.is_ok() && received == value);
    }

    #[tokio::test]
    async fn the_kernel_keeps_much_for_a_client_that_does_not_read_only_while_there_is_room() {
        for (held_bytes, expected) in [(0, 128 * 1024..usize::MAX), (1 << 28, 1..128 * 1024)] {
            let memory = Arc::<SocketMemory>::default();
            memory.output.renew(0, held_bytes, 1 << 31);
            let (mut stream, _client, _) = connected(&memory).await;
            let taken = stream.write(&vec![0; 1 << 20]).await.unwrap();
            assert!(expected.contains(&taken), "the kernel has taken {taken} bytes");
        }
    }

    #[tokio::test]
    async fn a_reset_frees_the_buffers_of_a_stream_that_nothing_reads() {
        let memory = Arc::<SocketMemory>::default();
        let (mut stream, mut client, address) = connected(&memory).await;
        client.write_all(&[0; 20_000]).await.unwrap();
        stream.peek(&mut [0]).await.unwrap();
        assert!(held_bytes(address) > 0);
        stream.socket.reset();
        assert_eq!(held_bytes(address), 0);
        assert!(stream.read(&mut [0]).await.is_err() && client.read(&mut [0]).await.is_err());
        drop(stream);
        assert!(lock(&memory.by_cookie).is_empty());
    }
}
