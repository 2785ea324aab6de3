//! One port with a socket for each worker (`SO_REUSEPORT`).
//!
//! The kernel chooses the socket of a datagram by its sender's address. A connection belongs to the socket that has
//! received its first packet; datagrams that arrive at another one, as they do after the client's address has changed,
//! are handed over by their connection id.
//!
//! Only the first socket is bound at the start, and without that option. So a port that another node uses is refused, and
//! a few clients share one thread. The others are bound when [`SharedPort::bind_all`] is first called.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Once};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};
use socket2::Socket;
use tokio::sync::mpsc;

use super::connection_ids::{ConnectionIds, destination_id};
use super::datagrams::{self, QueuedPacket};
use crate::profile::PACKET_BYTES_MAX;
use crate::quic_io::SocketLayer;
use quorate_runtime::telemetry::event;

/// Sockets of one port: a connection id names its socket by one byte.
pub(super) const SOCKETS_MAX: usize = 256;
/// Datagrams that wait to be taken by one socket; further ones are dropped, and QUIC sends their content again.
const HANDED_OVER_MAX: usize = 1_024;

/// The sockets of a port.
#[derive(Debug)]
pub(crate) struct SharedPort {
    address: SocketAddr,
    /// By number: second descriptors of the sockets that the endpoints use.
    sockets: Vec<Socket>,
    /// By number.
    inboxes: Vec<mpsc::Sender<QueuedPacket>>,
    /// The first socket, which sends for those that are not bound.
    first: Arc<dyn AsyncUdpSocket>,
    /// Sockets with a number below this are bound.
    bound: AtomicUsize,
    binding: Once,
}

impl SharedPort {
    /// Replaces each of the sockets by one that hands datagrams over. The first one is bound to `address`; `key` is that
    /// of the connection ids. `None` for a single socket, which stays as it is.
    pub(super) fn join(
        address: SocketAddr,
        key: u64,
        descriptors: Vec<Socket>,
        sockets: &mut [&mut Arc<dyn AsyncUdpSocket>],
    ) -> Option<Arc<Self>> {
        let [first, _, ..] = sockets else { return None };
        let first = Arc::clone(first);
        let (inboxes, receivers): (Vec<_>, Vec<_>) =
            sockets.iter().map(|_| mpsc::channel(HANDED_OVER_MAX)).unzip();
        let port = Arc::new(Self {
            address,
            sockets: descriptors,
            inboxes,
            first,
            bound: AtomicUsize::new(1),
            binding: Once::new(),
        });
        for ((socket, inbox), number) in sockets.iter_mut().zip(receivers).zip(0..=u8::MAX) {
            let worker = WorkerSocket {
                socket: Arc::clone(socket),
                number,
                ids: ConnectionIds::new(key, number),
                port: Arc::clone(&port),
                inbox: Mutex::new(inbox),
            };
            **socket = worker.into_socket();
        }
        Some(port)
    }

    /// Binds the other sockets, once. If the system refuses one, those before it receive all datagrams.
    pub(super) fn bind_all(&self) {
        self.binding.call_once(|| {
            let bound = self.sockets.iter().enumerate().try_for_each(|(number, socket)| {
                socket.set_reuse_port(true)?;
                if number > 0 {
                    socket.bind(&self.address.into())?;
                    self.bound.store(number + 1, Ordering::Release);
                }
                io::Result::Ok(())
            });
            if let Err(error) = bound {
                tracing::warn!(
                    event = event::PORT_NOT_SHARED,
                    %error,
                    sockets = self.bound.load(Ordering::Relaxed),
                    "not every worker has a socket on the port for clients"
                );
            }
        });
    }
}

/// One socket of a shared port: it returns the datagrams of its connections, wherever they arrive, and those of no
/// connection.
#[derive(Debug)]
struct WorkerSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    number: u8,
    ids: ConnectionIds,
    port: Arc<SharedPort>,
    /// Used by the receiving task only.
    inbox: Mutex<mpsc::Receiver<QueuedPacket>>,
}

impl WorkerSocket {
    /// Hands a datagram over if another socket has issued its connection id; true if it stays here.
    fn keeps(&self, meta: RecvMeta, datagram: &[u8]) -> bool {
        let Some(id) = destination_id(datagram).filter(|id| !self.ids.is_own(id)) else {
            return true;
        };
        let mut inboxes = self.port.inboxes.iter().zip(0..=u8::MAX);
        let Some((inbox, _)) = inboxes.find(|(_, number)| self.ids.is_of(*number, id)) else {
            return true;
        };
        if datagram.len() <= usize::from(PACKET_BYTES_MAX)
            && let Ok(place) = inbox.try_reserve()
        {
            place.send(QueuedPacket::new(meta, datagram));
        }
        false
    }
}

impl SocketLayer for WorkerSocket {
    fn inner(&self) -> &Arc<dyn AsyncUdpSocket> {
        &self.socket
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // A socket that is not bound resets connections of the node's former run; sending would bind it to another port.
        if usize::from(self.number) < self.port.bound.load(Ordering::Acquire) {
            self.socket.try_send(transmit)
        } else {
            self.port.first.try_send(transmit)
        }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // Half of the buffers stay free for datagrams that were handed over, whatever else arrives.
        let half = buffers.len().min(metas.len()).div_ceil(2);
        let received = self.socket.poll_recv(
            context,
            buffers.split_at_mut(half).0,
            metas.split_at_mut(half).0,
        )?;
        let mut filled = match received {
            Poll::Ready(received) => {
                datagrams::retain(received, buffers, metas, |meta, bytes| self.keeps(meta, bytes))
            }
            Poll::Pending => 0,
        };
        let mut inbox = self.inbox.lock();
        for (buffer, meta) in buffers.iter_mut().zip(metas).skip(filled) {
            let Poll::Ready(Some(packet)) = inbox.poll_recv(context) else { break };
            packet.write_to(buffer, meta);
            filled += 1;
        }
        if filled == 0 && received.is_pending() { Poll::Pending } else { Poll::Ready(Ok(filled)) }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.port.address)
    }
}

#[cfg(test)]
mod tests {
    use quinn::Runtime as _;
    use quinn_proto::ConnectionIdGenerator as _;

    use super::*;

    #[tokio::test]
    async fn a_socket_is_handed_the_datagrams_of_its_ids_up_to_a_limit() {
        let open = || std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = quinn::TokioRuntime.wrap_udp_socket(open()).unwrap();
        let (to_second, mut of_second) = mpsc::channel(HANDED_OVER_MAX);
        let (to_first, inbox) = mpsc::channel(HANDED_OVER_MAX);
        let port = Arc::new(SharedPort {
            address: socket.local_addr().unwrap(),
            sockets: Vec::new(),
            inboxes: vec![to_first, to_second],
            first: Arc::clone(&socket),
            bound: AtomicUsize::new(1),
            binding: Once::new(),
        });
        let ids = ConnectionIds::new(7, 0);
        let first = WorkerSocket { socket, number: 0, ids, port, inbox: Mutex::new(inbox) };
        let keeps = |socket: u8, bytes: usize| {
            let mut datagram =
                [&[0x40][..], &ConnectionIds::new(7, socket).generate_cid()].concat();
            datagram.resize(bytes, 0);
            first.keeps(RecvMeta::default(), &datagram)
        };
        assert!(keeps(0, 40) && keeps(2, 40) && keeps(1, 8));
        assert!(!keeps(1, usize::from(PACKET_BYTES_MAX) + 1) && of_second.is_empty());
        assert!((0..=HANDED_OVER_MAX).all(|_| !keeps(1, 40)));
        assert_eq!(of_second.len(), HANDED_OVER_MAX);
        assert_eq!(of_second.recv().await.unwrap().meta.len, 40);
    }

    #[tokio::test]
    async fn a_socket_that_the_system_does_not_bind_sends_from_the_first() {
        let open = || std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        // The second has an address already, so that it is refused the port.
        let (both, receiver) = ([open(), open()], tokio::net::UdpSocket::bind("127.0.0.1:0"));
        let (address, receiver) = (both[0].local_addr().unwrap(), receiver.await.unwrap());
        let descriptors = both.iter().map(|one| one.try_clone().unwrap().into()).collect();
        let [mut first, mut second] =
            both.map(|one| quinn::TokioRuntime.wrap_udp_socket(one).unwrap());
        let port =
            SharedPort::join(address, 7, descriptors, &mut [&mut first, &mut second]).unwrap();
        port.bind_all();
        assert_eq!(port.bound.load(Ordering::Acquire), 1);
        let mut poller = Arc::clone(&first).create_io_poller();
        std::future::poll_fn(|context| poller.as_mut().poll_writable(context)).await.unwrap();
        let destination = receiver.local_addr().unwrap();
        let transmit = Transmit {
            destination,
            ecn: None,
            contents: b"reset",
            segment_size: None,
            src_ip: None,
        };
        second.try_send(&transmit).unwrap();
        assert_eq!(receiver.recv_from(&mut [0; 8]).await.unwrap(), (5, address));
    }
}
