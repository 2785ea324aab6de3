//! A client's TCP stream, whose buffers in the kernel the node can narrow and free while nothing reads or writes it.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use super::{SocketMemory, lock};
use crate::tcp::proxy_protocol::Peek;
use quorate_domain::limits::{ClientClass, Exceeded};
use quorate_runtime::memory::{Holder, SocketAccount};
use quorate_runtime::platform;
use quorate_runtime::telemetry::metrics;

/// The unsent output of a socket while memory is scarce.
const PIECE_BYTES: usize = 4 * 1024;

/// A connection whose memory counts for its client.
#[derive(Debug)]
pub struct MeteredStream {
    socket: Arc<Socket>,
    memory: Arc<SocketMemory>,
    cookie: Option<u64>,
    writes_pieces: bool,
}

#[derive(Debug)]
pub(super) struct Socket {
    /// `None` if the stream could not move to its worker.
    stream: Mutex<Option<TcpStream>>,
    client: Mutex<(IpAddr, Option<SocketAccount>)>,
    is_leaving: AtomicBool,
}

impl Socket {
    /// An address is charged until its client has logged in.
    pub(super) fn holder(&self) -> Holder {
        let (address, account) = &*lock(&self.client);
        let unknown =
            || Holder { class: ClientClass::EndUser, principal: address.to_string().into() };
        account.as_ref().and_then(SocketAccount::get).map_or_else(unknown, |it| it.holder())
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Lets the connection end with an error that names the limit.
    pub(super) fn begin_leaving(&self, exceeded: Exceeded) {
        self.is_leaving.store(true, Ordering::Relaxed);
        let account = lock(&self.client).1.as_ref().and_then(SocketAccount::get);
        match account {
            Some(account) => account.disconnect(exceeded),
            None => metrics::limit_exceeded(exceeded.limit),
        }
    }

    /// Frees both buffers at once. Further reads and writes fail.
    pub(super) fn reset(&self) {
        let _is_closed = self.with(|stream| platform::reset_socket(stream));
    }

    pub(super) fn set_input_bytes_max(&self, bytes: u64) {
        // The kernel doubles the size, to allow for its overhead.
        let _keeps_its_size =
            self.with(|it| SockRef::from(&*it).set_recv_buffer_size(bytes as usize / 2));
    }

    fn with<T>(&self, call: impl FnOnce(&mut TcpStream) -> io::Result<T>) -> io::Result<T> {
        call(lock(&self.stream).as_mut().ok_or(io::ErrorKind::NotConnected)?)
    }

    fn poll<T>(
        &self,
        poll: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.with(|stream| Ok(poll(Pin::new(stream))))?
    }
}

impl MeteredStream {
    pub(in crate::tcp) fn new(
        memory: &Arc<SocketMemory>,
        stream: TcpStream,
        address: IpAddr,
    ) -> Self {
        let cookie = platform::socket_cookie(&stream);
        let socket = Arc::new(Socket {
            stream: Mutex::new(Some(stream)),
            client: Mutex::new((address, None)),
            is_leaving: AtomicBool::new(false),
        });
        lock(&memory.by_cookie).extend(cookie.map(|cookie| (cookie, Arc::clone(&socket))));
        Self { socket, memory: Arc::clone(memory), cookie, writes_pieces: false }
    }

    pub(in crate::tcp) fn belongs_to(&self, address: IpAddr, account: Option<SocketAccount>) {
        *lock(&self.socket.client) = (address, account);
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

    /// Follows the scarcity of memory, and returns whether the next write has to be a small piece.
    fn writes_pieces(&mut self) -> bool {
        let is_scarce = self.memory.is_scarce();
        #[cfg(target_os = "linux")]
        if is_scarce != self.writes_pieces {
            let unsent_bytes = if is_scarce { 1 } else { crate::tcp::UNSENT_BYTES_MAX };
            let _unlimited =
                self.configure(|it| SockRef::from(it).set_tcp_notsent_lowat(unsent_bytes));
        }
        self.writes_pieces = is_scarce;
        is_scarce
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
        } else if self.memory.is_scarce() {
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
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.socket.poll(|stream| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.writes_pieces() {
            true => self.poll_write_piece(context, &[IoSlice::new(bytes)]),
            false => self.socket.poll(|stream| stream.poll_write(context, bytes)),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.writes_pieces() {
            true => self.poll_write_piece(context, slices),
            false => self.socket.poll(|stream| stream.poll_write_vectored(context, slices)),
        }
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
        (MeteredStream::new(memory, stream, remote.ip()), client, address)
    }

    fn held_bytes(address: SocketAddr) -> u64 {
        let mut bytes = 0;
        platform::socket_usage(address, |it| bytes += it.input_bytes + it.output_bytes).unwrap();
        bytes
    }

    #[tokio::test]
    async fn a_slow_client_holds_one_piece_while_memory_is_scarce_and_gets_all_bytes() {
        let memory = Arc::<SocketMemory>::default();
        memory.is_scarce.store(true, Ordering::Relaxed);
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
