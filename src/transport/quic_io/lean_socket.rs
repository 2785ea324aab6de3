//! A UDP socket for Linux that makes one system call for each send and for each batch that it receives.

use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use socket2::SockRef;
use tokio::net::unix::pipe;

use super::send_buffer::SendBuffer;

/// The socket.
#[derive(Debug)]
pub(super) struct LeanSocket {
    /// Used for its readiness only. It is tokio's one safe type that registers a descriptor for reading alone; a socket
    /// that is also registered for writing wakes the runtime after every send.
    socket: pipe::Receiver,
    state: UdpSocketState,
    send_buffer: SendBuffer,
}

impl LeanSocket {
    /// Registers the socket with the current runtime.
    pub(super) fn new(socket: UdpSocket) -> io::Result<Self> {
        // This also makes the socket non-blocking.
        let state = UdpSocketState::new((&socket).into())?;
        let socket = pipe::Receiver::from_owned_fd_unchecked(socket.into())?;
        Ok(Self { socket, state, send_buffer: SendBuffer::default() })
    }
}

impl AsyncUdpSocket for LeanSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writer { socket: self, waiting: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // The library returns no error but `WouldBlock`: it treats the others as lost packets.
        let sent = self.state.send((&self.socket).into(), transmit);
        sent.inspect_err(|_| self.send_buffer.mark_full())
    }

    /// A batch with fewer datagrams than buffers has emptied the socket, so it clears the readiness as an empty receive
    /// would. No wake-up is lost: every later datagram raises a new event, and `try_io` clears only the events that
    /// the runtime had seen before the receive began.
    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let full_batch = buffers.len().min(BATCH_SIZE);
        loop {
            ready!(self.socket.poll_read_ready(context))?;
            let mut received = 0;
            let outcome = self.socket.try_io(|| {
                received = self.state.recv((&self.socket).into(), buffers, metas)?;
                if received < full_batch { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            match outcome {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(error));
                }
                Err(_) if received == 0 => {}
                _ => return Poll::Ready(Ok(received)),
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        let address = SockRef::from(&self.socket).local_addr()?;
        address.as_socket().ok_or_else(|| io::ErrorKind::InvalidInput.into())
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

/// Tells one connection when it may send. That costs nothing unless a send has found the buffer full.
struct Writer {
    socket: Arc<LeanSocket>,
    waiting: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl UdpPoller for Writer {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, waiting } = self.get_mut();
        if waiting.is_none() && socket.send_buffer.is_full() {
            let lean = Arc::clone(socket);
            let room = async move { lean.send_buffer.room(lean.socket.as_fd()).await };
            *waiting = Some(Box::pin(room));
        }
        if let Some(room) = waiting {
            ready!(room.as_mut().poll(context));
            *waiting = None;
        }
        Poll::Ready(Ok(()))
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Writer").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;
    use std::time::Duration;

    use super::*;
    use quorate_runtime::supervisor::Supervisor;

    const PATIENCE: Duration = Duration::from_secs(20);
    const BUFFERS: usize = 4;

    /// A lean socket, and a plain one that is connected to it.
    fn pair() -> (Arc<LeanSocket>, UdpSocket) {
        let open = || UdpSocket::bind("127.0.0.1:0").unwrap();
        let (lean, plain) = (LeanSocket::new(open()).unwrap(), open());
        plain.connect(lean.local_addr().unwrap()).unwrap();
        plain.set_read_timeout(Some(PATIENCE)).unwrap();
        (Arc::new(lean), plain)
    }

    async fn receive(socket: &LeanSocket) -> usize {
        let mut bytes = [[0; 16]; BUFFERS];
        let mut buffers = bytes.each_mut().map(|buffer| IoSliceMut::new(buffer));
        let mut metas = [RecvMeta::default(); BUFFERS];
        let batch = poll_fn(|context| socket.poll_recv(context, &mut buffers, &mut metas));
        tokio::time::timeout(PATIENCE, batch).await.unwrap().unwrap()
    }

    #[tokio::test]
    async fn only_a_full_batch_is_followed_by_another_receive() {
        let (lean, plain) = pair();
        let would_receive = || lean.socket.try_io(|| Ok(())).is_ok();
        for mut left in [1, BUFFERS + 1, BUFFERS, 2] {
            for _ in 0..left {
                plain.send(b"x").unwrap();
            }
            while left > 0 {
                let received = receive(&lean).await;
                assert_eq!(would_receive(), received == BUFFERS);
                left -= received;
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn no_datagram_is_left_behind_while_another_thread_takes_the_events() {
        const ROUNDS: usize = 2_000;
        let (lean, plain) = pair();
        let destination = plain.local_addr().unwrap();
        let supervisor = Supervisor::new("test");
        let sending = supervisor.spawn_thread("sender", move |_| {
            for round in 0..ROUNDS {
                for _ in 0..=round % 7 {
                    plain.send(b"x").unwrap();
                }
                plain.recv(&mut [0; 16]).unwrap();
            }
        });
        sending.unwrap();
        for round in 0..ROUNDS {
            let mut left = round % 7 + 1;
            while left > 0 {
                left -= receive(&lean).await;
            }
            let answer = Transmit {
                destination,
                ecn: None,
                contents: b"y",
                segment_size: None,
                src_ip: None,
            };
            lean.try_send(&answer).unwrap();
        }
        assert!(supervisor.stop(PATIENCE).await.is_empty() && supervisor.exit().is_none());
    }

    #[tokio::test]
    async fn a_connection_waits_for_room_only_after_a_send_has_failed() {
        let (lean, _plain) = pair();
        let mut writer = Arc::clone(&lean).create_io_poller();
        assert!(writer.as_mut().poll_writable(&mut Context::from_waker(Waker::noop())).is_ready());
        lean.send_buffer.mark_full();
        let room = poll_fn(|context| writer.as_mut().poll_writable(context));
        tokio::time::timeout(PATIENCE, room).await.unwrap().unwrap();
        assert!(!lean.send_buffer.is_full());
    }
}
