//! A layer over a UDP socket. It implements the operations that it changes; all others go to the socket below.

use std::fmt::Debug;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

/// The operations of [`AsyncUdpSocket`] that a layer can change.
pub(crate) trait SocketLayer: Debug + Send + Sync + Sized + 'static {
    /// The socket below this layer.
    fn inner(&self) -> &Arc<dyn AsyncUdpSocket>;

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>>;

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.inner().try_send(transmit)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner().local_addr()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner().max_receive_segments()
    }

    /// The layer as a socket for the QUIC library, or for a further layer.
    fn into_socket(self) -> Arc<dyn AsyncUdpSocket> {
        Arc::new(Layered(self))
    }
}

#[derive(Debug)]
struct Layered<L>(L);

impl<L: SocketLayer> AsyncUdpSocket for Layered<L> {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(self.0.inner()).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.0.try_send(transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_recv(context, buffers, metas)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.0.inner().max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.0.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.0.inner().may_fragment()
    }
}
