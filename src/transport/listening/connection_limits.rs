//! Limits of an endpoint's incoming connections.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ipnet::IpNet;

use super::address_limits::{AddressLimits, AddressState, network_of};
use crate::profile::PACKET_BYTES_MAX;
use quorate_runtime::clock::Clock;

/// Limits of an endpoint's incoming connections.
#[derive(Debug, Clone)]
pub struct EndpointLimits {
    /// Connections, half-open ones included; further ones are refused.
    pub connections_max: usize,
    /// Number of handshakes under way from which on an address must be validated (QUIC retry). Must be
    /// less than the layer above accepts at once, or forged addresses alone could fill it.
    pub unvalidated_max: usize,
    /// Limit of unauthenticated connections of one IPv4 address or IPv6 /64 network. Must be more than
    /// `unvalidated_max`, or forged addresses could lock out a real one; less than the layer above
    /// accepts at once, or one address could fill it.
    pub unauthenticated_per_address_max: usize,
    /// Addresses that many clients share (load balancers, address translation): limits per address do
    /// not apply to them.
    pub proxies: Vec<IpNet>,
    /// The longest packet in either direction, as UDP payload: 1,200 to [`PACKET_BYTES_MAX`].
    pub packet_bytes_max: u16,
}

impl Default for EndpointLimits {
    fn default() -> Self {
        Self {
            connections_max: 20_000,
            unvalidated_max: 64,
            unauthenticated_per_address_max: 128,
            proxies: Vec::new(),
            packet_bytes_max: PACKET_BYTES_MAX,
        }
    }
}

/// The incoming connections of an endpoint.
#[derive(Debug)]
pub(crate) struct ConnectionLimits {
    pub(super) limits: EndpointLimits,
    pub(super) connections: AtomicUsize,
    pub(super) half_open: AtomicUsize,
    address_limits: Mutex<AddressLimits>,
    pub(super) clock: Clock,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self::new(EndpointLimits::default())
    }
}

impl ConnectionLimits {
    pub(super) fn new(limits: EndpointLimits) -> Self {
        Self {
            connections: AtomicUsize::new(0),
            half_open: AtomicUsize::new(0),
            address_limits: Mutex::new(AddressLimits::new(limits.unauthenticated_per_address_max)),
            limits,
            clock: Clock::system(),
        }
    }

    pub(super) fn address_limits(&self) -> MutexGuard<'_, AddressLimits> {
        self.address_limits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The network that limits apply to; `None` for shared addresses.
    pub(super) fn network(&self, address: SocketAddr) -> Option<IpAddr> {
        let is_shared =
            self.limits.proxies.iter().any(|proxy| proxy.contains(&address.ip().to_canonical()));
        (!is_shared).then(|| network_of(address))
    }

    pub(super) fn address_state(&self, address: SocketAddr) -> AddressState {
        let network = self.network(address);
        network.map_or(AddressState::Allowed, |network| {
            self.address_limits().address_state(network, self.clock.now())
        })
    }

    /// A client of this network gave a wrong password; `None`: a shared address.
    pub(super) fn guessed(&self, network: Option<IpAddr>) {
        if let Some(network) = network {
            self.address_limits().guessed(network, self.clock.now());
        }
    }

    /// A permit for a connection from this address, if the limit allows one.
    pub(super) fn permit(self: &Arc<Self>, address: SocketAddr) -> Option<ConnectionPermit> {
        let network = self.network(address);
        let max = self.limits.connections_max;
        let taken = self.connections.fetch_add(1, Ordering::Relaxed);
        self.half_open.fetch_add(1, Ordering::Relaxed);
        if let Some(network) = network {
            self.address_limits().opened(network);
        }
        let connection_limits = Arc::clone(self);
        let permit = ConnectionPermit {
            connection_limits,
            half_open: true,
            network,
            is_unauthenticated: AtomicBool::new(true),
        };
        // Over the limit, dropping the permit returns it.
        (taken < max).then_some(permit)
    }
}

/// One connection's permit under the endpoint's limit, returned on drop.
#[derive(Debug)]
pub struct ConnectionPermit {
    connection_limits: Arc<ConnectionLimits>,
    half_open: bool,
    /// `None`: a shared address.
    network: Option<IpAddr>,
    is_unauthenticated: AtomicBool,
}

impl ConnectionPermit {
    /// The layer above has authenticated the connection.
    pub fn authenticated(&self) {
        self.count_as(false);
    }

    /// The layer above has refused the client, and keeps the connection open for a while. Until it ends, it counts like one
    /// of an unknown client.
    pub fn refused(&self) {
        self.count_as(true);
    }

    fn count_as(&self, is_unauthenticated: bool) {
        let Some(network) = self.network else { return };
        if self.is_unauthenticated.load(Ordering::Relaxed) == is_unauthenticated {
            return;
        }
        // The flag changes under the lock of the count: requests of one connection may come here at the same time.
        let mut address_limits = self.connection_limits.address_limits();
        if self.is_unauthenticated.swap(is_unauthenticated, Ordering::Relaxed) != is_unauthenticated
        {
            match is_unauthenticated {
                true => address_limits.opened(network),
                false => address_limits.mark_authenticated(network),
            }
        }
    }

    /// The network that faults are counted against.
    #[must_use]
    pub fn network(&self) -> Option<IpAddr> {
        self.network
    }

    /// The other side gave a wrong password.
    pub fn guessed(&self) {
        self.connection_limits.guessed(self.network);
    }

    /// The other side broke the rules.
    pub fn penalize(&self) {
        if let Some(network) = self.network {
            self.connection_limits
                .address_limits()
                .penalize(network, self.connection_limits.clock.now());
        }
    }

    pub(super) fn handshake_done(&mut self) {
        if std::mem::take(&mut self.half_open) {
            self.connection_limits.half_open.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.handshake_done();
        self.authenticated();
        self.connection_limits.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_connection_counts_against_its_address_until_it_ends() {
        let unauthenticated_per_address_max = 2;
        let limits =
            EndpointLimits { unauthenticated_per_address_max, ..EndpointLimits::default() };
        let limits = Arc::new(ConnectionLimits::new(limits));
        let address = "10.0.0.1:1".parse().unwrap();
        let open: Vec<_> = (0..2).filter_map(|_| limits.permit(address)).collect();
        assert_eq!(limits.address_state(address), AddressState::AtLimit);
        open.iter().for_each(ConnectionPermit::authenticated);
        assert_eq!(limits.address_state(address), AddressState::Allowed);
        for _ in 0..2 {
            open.iter().for_each(ConnectionPermit::refused);
            assert_eq!(limits.address_state(address), AddressState::AtLimit);
        }
        drop(open);
        assert_eq!(limits.address_state(address), AddressState::Allowed);
    }
}
