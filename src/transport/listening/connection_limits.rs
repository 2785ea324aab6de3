//! Limits of an endpoint's incoming connections.

use std::any::Any;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use ipnet::IpNet;
use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::CertificateDer;
use tokio::sync::Notify;

use super::address_limits::{AddressLimits, AddressState, Carrier, network_of};
use super::client_verifier::{ClientCertificate, ClientVerifier};
use super::open_files::{OpenFile, OpenFiles};
use super::proxies::{TrustedProxies, is_listed};
use crate::profile::PACKET_BYTES_MAX;
use quorate_model::limits::{ClientClass, Demand, FairShare};
use quorate_runtime::clock::Clock;
use quorate_runtime::memory::SocketAccount;
use quorate_runtime::rate_limit::{NetworkQueues, QueuePlace};

/// An address with at most so many waiting TCP connections may use the reserve of the queues.
const FEW_QUEUED: u64 = 512;
/// So many logins without a slot count as one waiting connection. New connections can replace them, so they may take more room.
const SLOTLESS_PER_QUEUED: usize = 3;
/// The unauthenticated connections from which on QUIC clients wait while the memory is full.
const FEW_UNAUTHENTICATED: usize = 256;

/// Limits of an endpoint's incoming connections.
#[derive(Debug, Clone)]
pub struct EndpointLimits {
    /// Connections, half-open ones included; further ones are refused.
    pub connections_max: usize,
    /// The open files that TCP connections may take.
    pub files_max: usize,
    /// Number of handshakes under way from which on an address must be validated (QUIC retry). Must be
    /// less than the layer above accepts at once, or forged addresses alone could fill it.
    pub unvalidated_max: usize,
    /// Limit of unauthenticated connections of one IPv4 address or IPv6 /64 network; four over TCP count as one.
    /// Further clients wait. Must be more than
    /// `unvalidated_max`, or forged addresses could lock out a real one; less than the layer above
    /// accepts at once, or one address could fill it.
    pub unauthenticated_per_address_max: usize,
    /// Addresses that many clients share (load balancers, address translation): limits per address do
    /// not apply to them.
    pub proxies: Vec<IpNet>,
    /// Proxies that name their clients. The addresses of reverse proxies count as shared too.
    pub trusted_proxies: TrustedProxies,
    /// The longest packet in either direction, as UDP payload: 1,200 to [`PACKET_BYTES_MAX`].
    pub packet_bytes_max: u16,
    /// Whether the node has no memory for further logins. The limits of addresses do not bound their sum.
    pub is_memory_full: fn() -> bool,
}

impl Default for EndpointLimits {
    fn default() -> Self {
        Self {
            connections_max: 20_000,
            files_max: usize::MAX,
            unvalidated_max: 64,
            unauthenticated_per_address_max: 128,
            proxies: Vec::new(),
            trusted_proxies: TrustedProxies::default(),
            packet_bytes_max: PACKET_BYTES_MAX,
            is_memory_full: || false,
        }
    }
}

/// The incoming connections of an endpoint.
#[derive(Debug)]
pub(crate) struct ConnectionLimits {
    pub(super) limits: EndpointLimits,
    pub(super) connections: AtomicUsize,
    files: OpenFiles,
    pub(super) half_open: AtomicUsize,
    address_limits: Mutex<AddressLimits>,
    queues: NetworkQueues,
    /// The logins in `queues` that have given up their slots.
    slotless: NetworkQueues,
    pub(super) clock: Clock,
    /// Set on a port for clients.
    pub(super) verifier: Option<Arc<ClientVerifier>>,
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
            files: OpenFiles::new(limits.files_max),
            half_open: AtomicUsize::new(0),
            address_limits: Mutex::new(AddressLimits::new(limits.unauthenticated_per_address_max)),
            queues: NetworkQueues::new(usize::MAX),
            slotless: NetworkQueues::new(usize::MAX),
            limits,
            clock: Clock::system(),
            verifier: None,
        }
    }

    pub(super) fn address_limits(&self) -> MutexGuard<'_, AddressLimits> {
        self.address_limits.lock()
    }

    /// The network that limits apply to; `None` for shared addresses.
    pub(super) fn network(&self, address: SocketAddr) -> Option<IpAddr> {
        let is_shared = is_listed(&self.limits.proxies, address.ip())
            || self.limits.trusted_proxies.forwarded_header(address.ip()).is_some();
        (!is_shared).then(|| network_of(address))
    }

    pub(super) fn address_state(&self, address: SocketAddr) -> AddressState {
        let network = self.network(address);
        network.map_or(AddressState::Allowed, |network| {
            self.address_limits().address_state(network, Carrier::Quic, self.clock.now())
        })
    }

    /// The state of an address for a new QUIC connection. The gateway limits the memory of logins over TCP.
    pub(super) fn quic_state(&self, address: SocketAddr) -> AddressState {
        let (state, open) = (self.address_state(address), self.address_limits().open_count());
        match state {
            AddressState::Allowed
                if open >= FEW_UNAUTHENTICATED && (self.limits.is_memory_full)() =>
            {
                AddressState::AtLimit
            }
            state => state,
        }
    }

    pub(super) fn is_half_full(&self, address: SocketAddr) -> bool {
        self.network(address)
            .is_some_and(|network| self.address_limits().is_half_full(network, self.files.free()))
    }

    /// A file for a socket that has no permit, unless files are scarce.
    pub(super) fn spare_file(&self) -> Option<OpenFile> {
        self.files.take().filter(|_| self.files.free() > self.limits.files_max / 2)
    }

    /// A permit for a QUIC connection from this address, if the limit of the endpoint allows one.
    pub(super) fn permit(self: &Arc<Self>, address: SocketAddr) -> Option<ConnectionPermit> {
        let mut permit = self.reserve(self.network(address), Carrier::Quic)?;
        self.half_open.fetch_add(1, Ordering::Relaxed);
        permit.half_open = true;
        permit.count_as(true);
        Some(permit)
    }

    /// A permit for a TCP connection, if all limits allow one and no earlier connection of its address waits.
    pub(super) fn tcp_permit(self: &Arc<Self>, address: SocketAddr) -> Option<ConnectionPermit> {
        if self.queues.has_waiting(self.network(address)) {
            return None;
        }
        self.reserve(self.network(address), Carrier::Tcp).filter(ConnectionPermit::try_count)
    }

    /// A permit for a TCP connection whose address is not known yet.
    pub(super) fn proxy_permit(self: &Arc<Self>) -> Option<ConnectionPermit> {
        self.reserve(None, Carrier::Tcp)
    }

    /// A place for a TCP connection in the queue of its address.
    pub(super) fn enqueue(
        self: &Arc<Self>,
        address: SocketAddr,
        make_room: impl FnOnce(IpAddr, usize) -> bool,
    ) -> Option<QueuedConnection> {
        let network = self.network(address);
        let make_room = |it| make_room(it, self.queues.waiting_of(network));
        if !self.may_queue(network) && !network.is_some_and(make_room) {
            return None;
        }
        let permit = self.reserve(network, Carrier::Tcp)?;
        Some(QueuedConnection { place: self.queues.join(permit.network)?, permit })
    }

    /// Addresses share half of the node's room for further connections. The users of one address cannot be distinguished yet, so
    /// a lower limit for the address would refuse the neighbours of a fleet. Logins that have given up their slots count too.
    fn may_queue(&self, network: Option<IpAddr>) -> bool {
        let open = self.connections.load(Ordering::Relaxed);
        let free = self.limits.connections_max.saturating_sub(open).min(self.files.free());
        let slotless = self.slotless.waiting();
        let total = (self.queues.waiting().saturating_sub(slotless)
            + slotless / SLOTLESS_PER_QUEUED) as u64;
        let own = self.queues.waiting_of(network) as u64;
        let room = total.saturating_add(free as u64);
        FairShare::new(room / 2, room / 2)
            .with_unit(FEW_QUEUED)
            .admits(ClientClass::EndUser, Demand { total: total + 1, own: own + 1 })
    }

    /// One of the endpoint's connections, which does not count for its address yet.
    fn reserve(
        self: &Arc<Self>,
        network: Option<IpAddr>,
        carrier: Carrier,
    ) -> Option<ConnectionPermit> {
        let file = if carrier == Carrier::Tcp { Some(self.files.take()?) } else { None };
        let taken = self.connections.fetch_add(1, Ordering::Relaxed);
        let permit = ConnectionPermit {
            connection_limits: Arc::clone(self),
            half_open: false,
            network,
            proxied: OnceLock::new(),
            carrier,
            _file: file,
            is_unauthenticated: AtomicBool::new(false),
            slot_taken: Notify::new(),
            cover: Mutex::default(),
            socket: SocketAccount::default(),
        };
        // Over the limit, dropping the permit returns it.
        (taken < self.limits.connections_max).then_some(permit)
    }
}

/// A TCP connection that waits until its address may have another unauthenticated one.
#[derive(Debug)]
pub struct QueuedConnection {
    place: QueuePlace,
    permit: ConnectionPermit,
}

impl QueuedConnection {
    /// The permit, which has no login slot yet.
    #[must_use]
    pub fn permit(&self) -> &ConnectionPermit {
        &self.permit
    }

    /// Waits for the connection's turn.
    pub async fn admitted(self) -> ConnectionPermit {
        self.place.take(|| self.permit.try_count().then_some(())).await;
        self.permit
    }
}

/// One connection's permit under the endpoint's limit, returned on drop.
#[derive(Debug)]
pub struct ConnectionPermit {
    connection_limits: Arc<ConnectionLimits>,
    half_open: bool,
    /// `None`: a shared address.
    network: Option<IpAddr>,
    /// The network of the one client to which a reverse proxy has given the connection.
    proxied: OnceLock<IpAddr>,
    carrier: Carrier,
    _file: Option<OpenFile>,
    is_unauthenticated: AtomicBool,
    slot_taken: Notify,
    /// What counts the unauthenticated connection instead of its address.
    cover: Mutex<Option<Cover>>,
    socket: SocketAccount,
}

type Cover = ([QueuePlace; 2], Box<dyn Any + Send>);

impl ConnectionPermit {
    /// The layer above has authenticated the connection.
    pub fn authenticated(&self) {
        let mut cover = self.cover();
        *cover = None;
        self.count_as(false);
    }

    /// The layer above has refused the client, and keeps the connection open for a while. Until it ends, it counts like one
    /// of an unknown client.
    pub fn refused(&self) {
        if self.cover().is_none() {
            self.count_as(true);
        }
    }

    /// Whether the connection holds one of its address's slots for unauthenticated connections.
    #[must_use]
    pub fn has_login_slot(&self) -> bool {
        self.is_unauthenticated.load(Ordering::Relaxed)
    }

    /// Completes as soon as the connection [has a login slot](Self::has_login_slot). Cancel-safe.
    pub async fn await_login_slot(&self) {
        let taken = self.slot_taken.notified();
        if !self.has_login_slot() {
            taken.await;
        }
    }

    /// Whether the connection is unauthenticated, and other clients of its address may need what it holds.
    #[must_use]
    pub fn is_in_the_way(&self) -> bool {
        self.cover().is_some() || self.crowded_network().is_some()
    }

    /// Exchanges a scarce login slot for what `take_cover` gives, which is kept until the connection is authenticated, takes its
    /// slot back or ends. Meanwhile it counts in the queue of its address, which bounds the number of such connections.
    pub fn give_up_login_slot<T: Any + Send>(&self, take_cover: impl FnOnce(IpAddr) -> Option<T>) {
        let (mut cover, limits) = (self.cover(), &self.connection_limits);
        // A QUIC connection has not come through that queue.
        let has_room = |network: &IpAddr| self.is_tcp() || limits.may_queue(Some(*network));
        if let Some(network) = self.crowded_network().filter(has_room)
            && let Some(taken) = take_cover(network)
            && let Some(place) = limits.queues.join(Some(network))
            && let Some(slotless) = limits.slotless.join(Some(network))
        {
            *cover = Some(([place, slotless], Box::new(taken)));
            self.count_as(false);
        }
    }

    /// Lets a login that has given up its slot count for its address again, even above the limit. New connections then wait until
    /// the node has caught up.
    pub fn take_login_slot_back(&self) {
        let mut cover = self.cover();
        if cover.take().is_some() {
            self.count_as(true);
        }
    }

    /// Whether the connection has a login slot, and its address has no further one.
    #[must_use]
    pub fn has_last_login_slot(&self) -> bool {
        let limits = &self.connection_limits;
        self.counted_network().filter(|_| self.has_login_slot()).is_some_and(|network| {
            limits.address_limits().address_state(network, self.carrier, limits.clock.now())
                == AddressState::AtLimit
        })
    }

    /// The network of the connection's login slot, if half of that network's slots are taken.
    fn crowded_network(&self) -> Option<IpAddr> {
        let limits = &self.connection_limits;
        let network = self.counted_network().filter(|_| self.has_login_slot())?;
        limits.address_limits().is_half_full(network, limits.files.free()).then_some(network)
    }

    fn cover(&self) -> MutexGuard<'_, Option<Cover>> {
        self.cover.lock()
    }

    /// The connection of a reverse proxy carries only this client from now on, as a WebSocket does. It waits and counts
    /// like a connection from the client's own address. False if too many wait. Other connections are counted already.
    ///
    /// Cancel-safe: the connection remains the proxy's until this returns true.
    pub async fn assign_to(&self, client: SocketAddr) -> bool {
        let limits = &self.connection_limits;
        let (None, Some(network)) = (self.counted_network(), limits.network(client)) else {
            return true;
        };
        if limits.queues.has_waiting(Some(network)) || !self.try_count_for(network) {
            let place = limits.may_queue(Some(network)).then(|| limits.queues.join(Some(network)));
            let Some(place) = place.flatten() else { return false };
            place.take(|| self.try_count_for(network).then_some(())).await;
        }
        self.proxied.get_or_init(|| network);
        true
    }

    fn counted_network(&self) -> Option<IpAddr> {
        self.network.or_else(|| self.proxied.get().copied())
    }

    /// Begins to count a new connection for its address; false if the address may not have another one now.
    fn try_count(&self) -> bool {
        self.network.is_none_or(|network| self.try_count_for(network))
    }

    fn try_count_for(&self, network: IpAddr) -> bool {
        let now = self.connection_limits.clock.now();
        let mut address_limits = self.connection_limits.address_limits();
        let is_allowed =
            address_limits.address_state(network, self.carrier, now) == AddressState::Allowed;
        if is_allowed {
            address_limits.opened(network, self.carrier);
            self.is_unauthenticated.store(true, Ordering::Relaxed);
            self.slot_taken.notify_waiters();
        }
        is_allowed
    }

    fn count_as(&self, is_unauthenticated: bool) {
        let Some(network) = self.counted_network() else { return };
        if self.is_unauthenticated.load(Ordering::Relaxed) == is_unauthenticated {
            return;
        }
        // The flag changes under the lock of the count: requests of one connection may come here at the same time.
        let mut address_limits = self.connection_limits.address_limits();
        if self.is_unauthenticated.swap(is_unauthenticated, Ordering::Relaxed) != is_unauthenticated
        {
            match is_unauthenticated {
                true => {
                    address_limits.opened(network, self.carrier);
                    self.slot_taken.notify_waiters();
                }
                false => address_limits.mark_authenticated(network, self.carrier),
            }
        }
    }

    /// Who is charged for the kernel's buffers of a TCP connection.
    #[must_use]
    pub fn socket(&self) -> &SocketAccount {
        &self.socket
    }

    /// Whether the connection is an open file.
    #[must_use]
    pub fn is_tcp(&self) -> bool {
        self.carrier == Carrier::Tcp
    }

    /// The network that limits apply to.
    #[must_use]
    pub fn network(&self) -> Option<IpAddr> {
        self.network
    }

    /// The network that the limits of a client apply to. Behind a reverse proxy it is not the connection's network.
    #[must_use]
    pub fn network_of(&self, client: SocketAddr) -> Option<IpAddr> {
        self.network.or_else(|| self.connection_limits.network(client))
    }

    /// What the chain that the connection's client has shown is worth now.
    pub(crate) fn classify(&self, chain: &[CertificateDer<'static>]) -> Option<ClientCertificate> {
        self.connection_limits.verifier.as_ref()?.classify(chain)
    }

    /// A peer broke the rules.
    pub(crate) fn penalize(&self) {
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
    use std::time::Duration;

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

    #[test]
    fn the_logins_of_many_addresses_wait_while_the_memory_is_full() {
        let cases: [(fn() -> bool, usize); 2] = [(|| false, 2_000), (|| true, FEW_UNAUTHENTICATED)];
        for (is_memory_full, expected) in cases {
            let limits = EndpointLimits { is_memory_full, ..EndpointLimits::default() };
            let limits = Arc::new(ConnectionLimits::new(limits));
            let addresses = (0..2_000_u32).map(|it| SocketAddr::from((it.to_be_bytes(), 1)));
            let open: Vec<_> = addresses
                .filter(|it| limits.quic_state(*it) == AddressState::Allowed)
                .filter_map(|it| limits.permit(it))
                .collect();
            assert_eq!(open.len(), expected);
            open[0].authenticated();
            assert_eq!(limits.quic_state("10.0.0.1:1".parse().unwrap()), AddressState::Allowed);
        }
    }

    #[test]
    fn only_scarce_login_slots_are_exchanged_for_a_cover() {
        let limits = Arc::new(ConnectionLimits::default());
        let address = "10.0.0.1:1".parse().unwrap();
        let mut open: Vec<_> = (0..128).filter_map(|_| limits.permit(address)).collect();
        open[0].give_up_login_slot(|_| None::<()>);
        assert_eq!(limits.address_state(address), AddressState::AtLimit);
        let cover = Arc::new(());
        for permit in &open {
            permit.give_up_login_slot(|_| Some(Arc::clone(&cover)));
            permit.refused();
        }
        assert_eq!(open.iter().filter(|it| it.has_login_slot()).count(), 63);
        assert_eq!(open.iter().filter(|it| it.is_in_the_way()).count(), 65);
        open.truncate(1);
        open[0].authenticated();
        assert_eq!(Arc::strong_count(&cover), 1);
        assert_eq!(
            std::iter::from_fn(|| limits.tcp_permit(address)).collect::<Vec<_>>().len(),
            512
        );
    }

    #[tokio::test(start_paused = true)]
    async fn logins_without_slots_count_in_the_queue_until_they_continue() {
        let limits = EndpointLimits { files_max: 4_000, ..EndpointLimits::default() };
        let limits = Arc::new(ConnectionLimits::new(limits));
        let (address, mut open) = ("10.0.0.1:1".parse().unwrap(), Vec::new());
        while let Some(queued) = limits.enqueue(address, |_, _| false) {
            let permit = queued.admitted().await;
            permit.give_up_login_slot(|_| Some(()));
            open.push(permit);
        }
        assert_eq!(open.len(), 255 + (4_000 - 255) * 3 / 4);
        assert!(limits.enqueue(address, |_, _| true).is_some());
        assert!(!open.iter().any(ConnectionPermit::has_last_login_slot));
        open.iter().for_each(ConnectionPermit::take_login_slot_back);
        assert!(open.iter().all(ConnectionPermit::has_last_login_slot));
    }

    #[tokio::test(start_paused = true)]
    async fn tcp_connections_over_the_limit_of_their_address_wait_and_are_not_overtaken() {
        let limits = Arc::new(ConnectionLimits::default());
        let (here, there) = ("10.0.0.1:1".parse().unwrap(), "10.0.0.2:1".parse().unwrap());
        let open: Vec<_> = std::iter::from_fn(|| limits.tcp_permit(here)).collect();
        assert_eq!(open.len(), 512);
        let mut admitted = Box::pin(limits.enqueue(here, |_, _| false).unwrap().admitted());
        assert!(tokio::time::timeout(Duration::from_secs(9), &mut admitted).await.is_err());
        assert!(limits.tcp_permit(there).is_some());
        open[0].authenticated();
        assert!(limits.tcp_permit(here).is_none());
        let last = admitted.await;
        assert!(last.has_last_login_slot());
        drop((open, last));
        assert_eq!(limits.connections.load(Ordering::Relaxed), 0);
        assert!(limits.tcp_permit(here).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn websockets_through_a_reverse_proxy_count_for_their_clients() {
        let x_forwarded_for = vec!["10.0.0.0/24".parse().unwrap()];
        let trusted_proxies = TrustedProxies { x_forwarded_for, ..TrustedProxies::default() };
        let limits = EndpointLimits { trusted_proxies, ..EndpointLimits::default() };
        let limits = Arc::new(ConnectionLimits::new(limits));
        let upgrade = async |client: &str| {
            let permit = limits.tcp_permit("10.0.0.1:1".parse().unwrap()).unwrap();
            let assigning = permit.assign_to(client.parse().unwrap());
            let assigned = tokio::time::timeout(Duration::from_secs(9), assigning).await;
            (assigned == Ok(true)).then_some(permit)
        };
        let mut silent = Vec::new();
        while let Some(permit) = upgrade("192.0.2.7:0").await {
            silent.push(permit);
            assert!(silent.len() <= 1_024, "the client has no limit");
        }
        assert!(silent.len() >= 128);
        assert!(upgrade("192.0.2.8:0").await.is_some(), "another client is not affected");
        assert!(upgrade("10.0.0.1:1").await.is_some(), "nor is a client without a name");
        silent[0].authenticated();
        assert!(upgrade("192.0.2.7:0").await.is_some());
        drop(silent);
        assert!(upgrade("192.0.2.7:0").await.is_some());
    }

    #[test]
    fn the_clients_of_a_reverse_proxy_have_limits_and_its_connections_do_not() {
        let x_forwarded_for = vec!["10.0.0.0/24".parse().unwrap()];
        let trusted_proxies = TrustedProxies { x_forwarded_for, ..TrustedProxies::default() };
        let limits = EndpointLimits { trusted_proxies, ..EndpointLimits::default() };
        let limits = Arc::new(ConnectionLimits::new(limits));
        let permit = limits.tcp_permit("[::ffff:10.0.0.1]:1".parse().unwrap()).unwrap();
        assert_eq!(permit.network(), None);
        assert_eq!(permit.network_of("192.0.2.7:0".parse().unwrap()), "192.0.2.7".parse().ok());
    }

    #[test]
    fn connections_that_wait_for_their_proxy_header_count_for_the_node() {
        let limits = EndpointLimits { connections_max: 3, ..EndpointLimits::default() };
        let limits = Arc::new(ConnectionLimits::new(limits));
        let waiting: Vec<_> = std::iter::from_fn(|| limits.proxy_permit()).collect();
        assert_eq!(waiting.len(), 3);
    }

    #[test]
    fn an_address_leaves_some_of_the_last_files_and_nobody_exceeds_them() {
        let limits = EndpointLimits { files_max: 128, ..EndpointLimits::default() };
        let limits = Arc::new(ConnectionLimits::new(limits));
        let address = "10.0.0.1:1".parse().unwrap();
        let direct = || limits.tcp_permit(address).filter(|_| !limits.is_half_full(address));
        let _direct: Vec<_> = std::iter::from_fn(direct).collect();
        let _queued: Vec<_> =
            std::iter::from_fn(|| limits.enqueue(address, |_, _| false)).collect();
        let others: Vec<_> = std::iter::from_fn(|| limits.proxy_permit()).collect();
        assert_eq!((others.len(), limits.files.free()), (17, 0));
        assert!(limits.permit(address).is_some(), "QUIC needs no file");
    }

    #[test]
    fn queued_connections_leave_room_for_other_addresses() {
        for (files_max, first, all) in [(usize::MAX, 10_000, 15_000), (8_000, 4_000, 6_000)] {
            let limits = EndpointLimits { files_max, ..EndpointLimits::default() };
            let limits = Arc::new(ConnectionLimits::new(limits));
            let address = |host: u8| SocketAddr::from(([10, 0, 0, host], 1));
            let queue = |host| {
                std::iter::from_fn(|| limits.enqueue(address(host), |_, _| false))
                    .collect::<Vec<_>>()
            };
            let queued: Vec<_> = (1..100).map(queue).collect();
            let lengths: Vec<_> = queued.iter().map(Vec::len).collect();
            assert_eq!(lengths[..4], [first, 512, 512, 512]);
            assert_eq!(lengths.iter().sum::<usize>(), all);
            assert!(limits.tcp_permit(address(100)).is_some());
        }
    }
}
