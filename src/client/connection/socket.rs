//! The UDP socket from which a client dials.
//!
//! A load balancer or NAT device chooses a node once for each source port, and every packet keeps that choice alive. So
//! after a failed attempt the next one comes from a new socket. Open connections keep the socket that they have.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::dial::host_and_port;
use crate::error::ConnectFailed;
use quorate_runtime::clock::Clock;
use quorate_transport::Endpoint;
use quorate_transport::profile::EndpointRole;

/// A socket is used at least this long, so that thousands of clients that share it do not open one each.
const SOCKET_AGE_MIN: Duration = Duration::from_millis(400);
/// A socket gets that time once for each session that it has connected, up to this. Its buffers stay allocated for these
/// sessions, and it evidently reaches a node.
const PROVEN_SOCKET_AGE: Duration = Duration::from_secs(5);

/// A UDP socket for outgoing connections. Several clients can share one socket. After a failed connection attempt, the
/// socket is replaced by one with another port, for all of these clients. Open connections are not affected.
#[derive(Debug, Clone)]
pub struct ClientEndpoint {
    current: Arc<Mutex<Current>>,
    /// Serves all of the sockets: the runtime of a client that replaces one may end before the other clients do.
    runtime: Handle,
}

#[derive(Debug)]
struct Current {
    endpoint: Endpoint,
    opened: Instant,
    has_failed: bool,
    welcomes: u32,
}

impl Current {
    fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, opened: Clock::system().now(), has_failed: false, welcomes: 0 }
    }

    fn should_be_replaced(&self) -> bool {
        let age_min = (SOCKET_AGE_MIN * self.welcomes).clamp(SOCKET_AGE_MIN, PROVEN_SOCKET_AGE);
        self.has_failed && Clock::system().since(self.opened) >= age_min
    }
}

impl ClientEndpoint {
    /// Opens a socket that can reach these addresses. If all of them are loopback addresses, the socket is bound to the
    /// loopback interface.
    ///
    /// # Errors
    /// Returns [`ConnectFailed::Bind`] if the socket cannot be opened.
    pub fn bind(addresses: &[String]) -> Result<Self, ConnectFailed> {
        let known: Vec<Option<IpAddr>> = addresses
            .iter()
            .map(|address| Some(host_and_port(address).parse::<SocketAddr>().ok()?.ip()))
            .collect();
        let all = |holds: fn(IpAddr) -> bool| known.iter().all(|ip| ip.is_some_and(holds));
        let own: IpAddr = if all(|ip| ip.is_ipv4() && ip.is_loopback()) {
            Ipv4Addr::LOCALHOST.into()
        } else if all(|ip| ip.is_ipv6() && ip.is_loopback()) {
            Ipv6Addr::LOCALHOST.into()
        } else if all(|ip| ip.is_ipv4()) {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        match Self::bind_to(own) {
            // A machine without IPv6 can still reach the IPv4 addresses behind names.
            Err(_) if own == Ipv6Addr::UNSPECIFIED => Self::bind_to(Ipv4Addr::UNSPECIFIED.into()),
            result => result,
        }
    }

    /// Opens a socket that is bound to this local address, which nodes see as the source of the connections.
    ///
    /// # Errors
    /// Returns [`ConnectFailed::Bind`] if the socket cannot be opened.
    pub fn bind_to(own: IpAddr) -> Result<Self, ConnectFailed> {
        let endpoint = Endpoint::dial_only(SocketAddr::new(own, 0), EndpointRole::Client)?;
        let current = Current::new(endpoint);
        Ok(Self { current: Arc::new(Mutex::new(current)), runtime: Handle::current() })
    }

    /// The IP address to which all of its sockets are bound.
    pub(super) fn own_address(&self) -> IpAddr {
        self.current().endpoint.local_address().ip()
    }

    /// The socket for the next handshake.
    pub(super) fn socket(&self) -> Endpoint {
        let mut current = self.current();
        if current.should_be_replaced() {
            let _entered = self.runtime.enter();
            // If the system refuses another socket, the present one is better than none.
            if let Ok(endpoint) = current.endpoint.on_another_port(EndpointRole::Client) {
                *current = Current::new(endpoint);
            }
        }
        current.endpoint.clone()
    }

    /// Records that an attempt from this socket has failed.
    pub(super) fn failed(&self, socket: &Endpoint) {
        let mut current = self.current();
        current.has_failed |= current.endpoint.local_address() == socket.local_address();
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock()
    }
}

/// The socket of a connection, which stays open as long as this value exists.
#[derive(Debug, Clone)]
pub(crate) struct UsedSocket {
    pub(super) owner: ClientEndpoint,
    pub(super) socket: Endpoint,
}

impl UsedSocket {
    /// Records that the node at the other end serves the client.
    pub(super) fn welcomed(&self) {
        let mut current = self.owner.current();
        if current.endpoint.local_address() == self.socket.local_address() {
            current.welcomes = current.welcomes.saturating_add(1);
        }
    }

    /// Records that the node at the other end does not serve the client.
    pub(super) fn failed(&self) {
        self.owner.failed(&self.socket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_socket_that_has_connected_many_sessions_is_kept_longer() {
        for (welcomes, kept_ms) in [(1, 400), (3, 1_200), (1_000, 5_000)] {
            let owner = ClientEndpoint::bind_to(Ipv4Addr::LOCALHOST.into()).unwrap();
            let used = UsedSocket { socket: owner.socket(), owner };
            (0..welcomes).for_each(|_| used.welcomed());
            used.failed();
            let is_kept = || used.owner.socket().local_address() == used.socket.local_address();
            tokio::time::advance(Duration::from_millis(kept_ms - 1)).await;
            assert!(is_kept());
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(!is_kept());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_share_a_socket_replace_it_once() {
        let shared = ClientEndpoint::bind_to(Ipv4Addr::LOCALHOST.into()).unwrap();
        let first = shared.socket();
        let is_first = |socket: &Endpoint| socket.local_address() == first.local_address();
        shared.failed(&first);
        assert!(is_first(&shared.socket()), "it is too young");
        tokio::time::advance(SOCKET_AGE_MIN).await;
        let second = shared.socket();
        assert!(!is_first(&second) && second.local_address().ip().is_loopback());
        // The attempt of another client fails late.
        shared.failed(&first);
        tokio::time::advance(SOCKET_AGE_MIN).await;
        assert_eq!(shared.socket().local_address(), second.local_address());
    }
}
