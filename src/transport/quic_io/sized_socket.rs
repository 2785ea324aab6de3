//! Keeps the receive buffers of the QUIC library as small as the kernel allows.
//!
//! The library makes each of a socket's 32 buffers large enough for 64 packets of the maximum size, which can be 12 MB in
//! total. With transparent huge pages, the first burst of datagrams makes all of that memory resident.

use std::io::{self, IoSliceMut};
use std::sync::Arc;
use std::task::{Context, Poll};

use quinn::AsyncUdpSocket;
use quinn::udp::RecvMeta;

use super::SocketLayer;

/// Generic receive offload (GRO) joins datagrams only up to the maximum length of one UDP datagram.
const RECEIVE_BYTES_MAX: usize = 64 * 1024;

/// A socket that requests no more room for one receive than the kernel can fill.
#[derive(Debug)]
pub(crate) struct SizedSocket {
    inner: Arc<dyn AsyncUdpSocket>,
    segments_max: usize,
}

impl SizedSocket {
    /// For an endpoint whose packets have at most `packet_bytes`.
    pub(crate) fn new(inner: Arc<dyn AsyncUdpSocket>, packet_bytes: u16) -> Self {
        Self { inner, segments_max: RECEIVE_BYTES_MAX.div_ceil(usize::from(packet_bytes).max(1)) }
    }
}

impl SocketLayer for SizedSocket {
    fn inner(&self) -> &Arc<dyn AsyncUdpSocket> {
        &self.inner
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_recv(context, buffers, metas)
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments().min(self.segments_max)
    }
}

#[cfg(test)]
mod tests {
    use quinn::Runtime as _;

    use super::*;
    use crate::quic_io::QuicRuntime;

    #[tokio::test]
    async fn a_receive_buffer_has_room_for_one_full_receive() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = QuicRuntime::default().wrap_udp_socket(socket).unwrap();
        for (packet_bytes, segments) in [(1_200, 55), (1_452, 46), (6_000, 11)] {
            let sized = SizedSocket::new(Arc::clone(&socket), packet_bytes).into_socket();
            assert_eq!(sized.max_receive_segments(), socket.max_receive_segments().min(segments));
        }
    }
}
