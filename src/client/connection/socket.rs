//! The UDP socket from which a client dials.
//!
//! A load balancer or NAT device chooses a node once for each source port, and every packet keeps that choice alive. So
//! after a failed attempt the next one comes from a new socket. Open connections keep the socket that they have.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

use super::dial::host_and_port;
use crate::error::ConnectFailed;
use quorate_runtime::clock::Clock;
use quorate_transport::Endpoint;
use quorate_transport::profile::EndpointRole;

/// A socket is used at least this long, so that thousands of clients that share it do not open one each.
const SOCKET_AGE_MIN: Duration = Duration::from_millis(400);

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
        let current = Current { endpoint, opened: Clock::system().now(), has_failed: false };
        Ok(Self { current: Arc::new(Mutex::new(current)), runtime: Handle::current() })
    }

    /// The socket for the next handshake.
    pub(super) fn socket(&self) -> Endpoint {
        let (mut current, clock) = (self.current(), Clock::system());
        if current.has_failed && clock.since(current.opened) >= SOCKET_AGE_MIN {
            let _entered = self.runtime.enter();
            // If the system refuses another socket, the present one is better than none.
            if let Ok(endpoint) = current.endpoint.on_another_port(EndpointRole::Client) {
                *current = Current { endpoint, opened: clock.now(), has_failed: false };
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
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The socket of a connection, which stays open as long as this value exists.
#[derive(Debug, Clone)]
pub(crate) struct UsedSocket {
    pub(super) owner: ClientEndpoint,
    pub(super) socket: Endpoint,
}

impl UsedSocket {
    /// Records that the node at the other end does not serve the client.
    pub(super) fn failed(&self) {
        self.owner.failed(&self.socket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
