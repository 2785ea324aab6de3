//! Asks a machine whether a UDP port is closed. The QUIC library ignores that answer, and waits for its idle timeout.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Whether a datagram is refused within `patience`. A machine that is down, or a firewall that drops packets, refuses nothing.
pub(crate) async fn is_closed(remote: SocketAddr, patience: Duration) -> bool {
    let refusal = async {
        let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
        let any: IpAddr = if remote.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(remote).await?;
        // One byte is too short for any QUIC packet, so a running node drops it.
        socket.send(&[0]).await?;
        socket.ready(Interest::READABLE | Interest::ERROR).await?;
        socket.take_error()
    };
    let answer = tokio::time::timeout(patience, refusal).await;
    matches!(answer, Ok(Ok(Some(error))) if error.kind() == io::ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_is_closed_only_after_its_socket_is_gone() {
        let unread = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = unread.local_addr().unwrap();
        assert!(!is_closed(address, Duration::from_millis(100)).await);
        drop(unread);
        assert!(is_closed(address, Duration::from_secs(10)).await);
    }
}
