//! State shared by the mesh's tasks: the table of live connections, and the copy that is published to
//! readers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{broadcast, mpsc, watch};

use super::connection_rules::{
    Candidate, ConnectionInfo, MeshEvent, PEERS_MAX, PeerInfo, Peers, admit, close_code, weighed,
};
use super::dialer;
use super::error::Refusal;
use super::handshake::responds;
use super::mesh::{IncomingStream, KnownPeer, Lane};
use super::reported;
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::{CONTROL_LANE, Hello, LINKS_MAX, PeerLink};
use quorate_runtime::resolver::Resolver;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::{event, metrics};
use quorate_transport::tls::ClientTls;
use quorate_transport::{Closed, Connection, Endpoint};

/// The lane that the mesh itself uses.
pub(super) const CONTROL: Lane = Lane(CONTROL_LANE);
/// Addresses that are dialled, seeds and learnt ones.
const ADDRESSES_MAX: usize = 128;
/// Events that a slow receiver may lag behind.
const EVENTS_MAX: usize = 256;

/// State shared by the mesh's tasks.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) name: NodeName,
    pub(super) endpoint: Endpoint,
    pub(super) dial_tls: ClientTls,
    pub(super) resolver: Resolver,
    pub(super) supervisor: Supervisor,
    pub(super) hello: watch::Sender<Hello>,
    pub(super) incoming: mpsc::Sender<IncomingStream>,
    pub(super) peers: watch::Sender<Peers>,
    pub(super) events: broadcast::Sender<MeshEvent>,
    pub(super) judge: OnceLock<Judge>,
    table: Mutex<ConnectionTable>,
}

/// The verdict of the layer above on a hello, before its node is accepted.
pub(super) struct Judge(pub(super) Box<JudgeFn>);

/// Receives the hello, and whether it is the first of its run.
pub(super) type JudgeFn = dyn Fn(&Hello, bool) -> Result<(), Refusal> + Send + Sync;

impl std::fmt::Debug for Judge {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Judge")
    }
}

/// The live connections, and what must change together with them.
#[derive(Debug, Default)]
struct ConnectionTable {
    links: BTreeMap<NodeName, Link>,
    /// Peers that this node is dialling and exchanging hellos with.
    dialing: BTreeSet<NodeName>,
    addresses: BTreeSet<NodeAddress>,
    /// The seeds among them, with the socket address that each was last dialled at.
    seeds: BTreeMap<NodeAddress, Option<SocketAddr>>,
    /// The addresses with a host name whose first attempt has not ended.
    untried_names: BTreeSet<NodeAddress>,
    /// The addresses that did not answer when they were last dialled.
    unanswered: BTreeSet<NodeAddress>,
    /// The interface behind which a link-local address was found. A [`NodeAddress`] has none: it is sent to other
    /// nodes, where the interfaces have other numbers.
    zones: BTreeMap<Ipv6Addr, u32>,
    connections: u64,
    /// The newest run of each member's directory that has been part of a quorum: by name, since a
    /// name leads to one member.
    newest: BTreeMap<NodeName, (u64, u64)>,
    /// Refusals that were logged since their peer was last connected.
    logged: BTreeSet<(Option<NodeName>, Refusal)>,
    /// The last address with an invalid certificate, and TLS's alert number for it.
    last_untrusted: Option<(IpAddr, u8)>,
}

#[derive(Debug)]
struct Link {
    connection: Connection,
    number: u64,
    directory_nonce: u64,
    incarnation: u64,
    provisional: bool,
    dialed_by_us: bool,
}

impl Link {
    fn info(&self) -> ConnectionInfo {
        ConnectionInfo {
            directory_nonce: self.directory_nonce,
            incarnation: self.incarnation,
            provisional: self.provisional,
            dialed_by_us: self.dialed_by_us,
            alive: self.connection.close_reason().is_none(),
        }
    }
}

impl ConnectionTable {
    /// Records a run that has been part of a quorum.
    fn remember(&mut self, hello: &Hello) {
        if hello.cluster.is_some() && !hello.provisional && self.newest.len() <= PEERS_MAX {
            let run = (hello.directory_nonce, hello.incarnation);
            self.newest.insert(hello.name.clone(), run);
        }
    }

    fn newest_run(&self, hello: &Hello) -> Option<u64> {
        let (nonce, incarnation) = self.newest.get(&hello.name)?;
        (*nonce == hello.directory_nonce).then_some(*incarnation)
    }
}

impl Shared {
    pub(super) fn new(
        name: NodeName,
        endpoint: Endpoint,
        dial_tls: ClientTls,
        resolver: Resolver,
        supervisor: &Supervisor,
        hello: Hello,
        incoming: mpsc::Sender<IncomingStream>,
    ) -> Self {
        Self {
            name,
            endpoint,
            dial_tls,
            resolver,
            supervisor: supervisor.clone(),
            hello: watch::channel(hello).0,
            incoming,
            peers: watch::channel(Peers::default()).0,
            events: broadcast::channel(EVENTS_MAX).0,
            judge: OnceLock::new(),
            table: Mutex::default(),
        }
    }

    /// Restores what an earlier run knew of the peers.
    pub(super) fn recall(shared: &Arc<Self>, known: Vec<KnownPeer>) {
        for KnownPeer { name, directory_nonce, incarnation, address } in known {
            if name == shared.name {
                continue;
            }
            shared.table().newest.insert(name.clone(), (directory_nonce, incarnation));
            if let Some(address) = address {
                Self::dial(shared, address, Some(name));
            }
        }
    }

    /// Starts dialling an address, unless it is dialled already. `hint` is the expected node there.
    pub(super) fn dial(shared: &Arc<Self>, address: NodeAddress, hint: Option<NodeName>) {
        let new = {
            let mut table = shared.table();
            table.addresses.len() < ADDRESSES_MAX && table.addresses.insert(address.clone())
        };
        if new {
            if address.socket().is_none() {
                shared.table().untried_names.insert(address.clone());
            }
            let task = dialer::run(Arc::clone(shared), address.clone(), hint);
            shared.supervisor.spawn(format!("peer dialler {address}"), task);
        }
    }

    /// Records the interface behind which a link-local address is.
    pub(super) fn found_behind(&self, ip: Ipv6Addr, interface: u32) {
        self.table().zones.insert(ip, interface);
    }

    /// The same address with the interface behind which it is, if it needs one and it is known.
    pub(super) fn with_zone(&self, socket: SocketAddr) -> SocketAddr {
        match socket {
            SocketAddr::V6(mut socket) if socket.scope_id() == 0 => {
                socket.set_scope_id(self.table().zones.get(socket.ip()).copied().unwrap_or(0));
                socket.into()
            }
            other => other,
        }
    }

    /// Starts dialling a seed.
    pub(super) fn dial_seed(shared: &Arc<Self>, address: NodeAddress) {
        shared.table().seeds.insert(address.clone(), None);
        Self::dial(shared, address, None);
    }

    /// Records the socket address that an address was resolved to.
    pub(super) fn resolved(&self, address: &NodeAddress, socket: SocketAddr) {
        if let Some(seed) = self.table().seeds.get_mut(address) {
            *seed = Some(socket);
        }
    }

    /// Whether a seed resolves to this address.
    pub(super) fn is_seed(&self, remote: SocketAddr) -> bool {
        self.table().seeds.values().any(|seed| *seed == Some(remote))
    }

    /// The live connection to a peer.
    pub(super) fn connection(&self, peer: &NodeName) -> Option<Connection> {
        let table = self.table();
        let connection = &table.links.get(peer)?.connection;
        connection.close_reason().is_none().then(|| connection.clone())
    }

    /// Claims the right to exchange hellos with a peer as the dialler; `None` if there is a
    /// connection already or another handshake in progress.
    pub(super) fn claim_dial(self: &Arc<Self>, peer: &NodeName) -> Option<DialClaim> {
        let mut table = self.table();
        let connected = table.links.get(peer).is_some_and(|link| link.info().alive);
        (!connected && table.dialing.insert(peer.clone()))
            .then(|| DialClaim { shared: Arc::clone(self), peer: peer.clone() })
    }

    /// Records whether an address answered.
    pub(super) fn dialed(&self, address: &NodeAddress, is_answered: bool) {
        let mut table = self.table();
        table.untried_names.remove(address);
        if is_answered {
            table.unanswered.remove(address);
        } else {
            table.unanswered.insert(address.clone());
        }
    }

    /// Addresses that do not answer, except those of peers that are connected another way.
    pub(super) fn unanswered(&self) -> Vec<NodeAddress> {
        let table = self.table();
        let peers = self.peers.borrow();
        let connected = |address: &NodeAddress| {
            let mut connected = peers.values().filter(|info| info.connected);
            connected.any(|info| info.hello.peer_address.as_ref() == Some(address))
        };
        table.unanswered.iter().filter(|address| !connected(address)).cloned().collect()
    }

    /// The remote address of the present connection to a peer, or of the last one.
    pub(super) fn last_remote(&self, peer: &NodeName) -> Option<SocketAddr> {
        self.peers.borrow().get(peer).map(|info| info.remote)
    }

    pub(super) fn has_untried_name(&self) -> bool {
        !self.table().untried_names.is_empty()
    }

    pub(super) fn has_seeds(&self) -> bool {
        !self.table().seeds.is_empty()
    }

    /// Whether this node is exchanging hellos with a peer as the dialler.
    pub(super) fn is_dialing(&self) -> bool {
        !self.table().dialing.is_empty()
    }

    /// Checks whether the node that is connected under this hello's name still responds, if that
    /// decides which of the two may stay; an unresponsive connection is closed. Called before
    /// [`take_place`](Self::take_place).
    pub(super) async fn check_current(&self, hello: &Hello) {
        let holder = {
            let table = self.table();
            let link = table.links.get(&hello.name).filter(|link| link.info().is_in_doubt(hello));
            link.map(|link| link.connection.clone())
        };
        if let Some(holder) = holder
            && !responds(&holder).await
        {
            Refusal::Superseded.close(&holder);
        }
    }

    /// Makes `connection` the connection to its peer, or returns why not. The one that it replaces
    /// is closed.
    ///
    /// Returns the connection's number.
    pub(super) fn take_place(
        self: &Arc<Self>,
        connection: &Connection,
        hello: &Hello,
        dialed_by_us: bool,
    ) -> Result<u64, Refusal> {
        let peer = &hello.name;
        if let Some(judge) = self.judge.get() {
            let before = self.peers.borrow().get(peer).map(|info| info.hello.is_same_run(hello));
            (judge.0)(hello, before != Some(true))
                .map_err(|refusal| weighed(refusal, &self.hello.borrow()))?;
        }
        let mut table = self.table();
        let info = table.links.get(peer).map(Link::info);
        let newest = table.newest_run(hello);
        admit(&self.name, info, newest, Candidate { hello, dialed_by_us })
            .map_err(|refusal| weighed(refusal, &self.hello.borrow()))?;
        if !self.peers.borrow().contains_key(peer) && self.peers.borrow().len() >= PEERS_MAX {
            // Those that are gone make room: members may come and go under many names.
            self.peers.send_modify(|peers| Arc::make_mut(peers).retain(|_, info| info.connected));
        }
        if !self.peers.borrow().contains_key(peer) && self.peers.borrow().len() >= PEERS_MAX {
            return Err(Refusal::TooManyPeers);
        }
        table.connections += 1;
        let number = table.connections;
        let link = Link {
            connection: connection.clone(),
            number,
            directory_nonce: hello.directory_nonce,
            incarnation: hello.incarnation,
            provisional: hello.provisional,
            dialed_by_us,
        };
        if let Some(former) = table.links.insert(peer.clone(), link) {
            close_code(former.info(), hello).close(&former.connection);
        }
        table.remember(hello);
        table.logged.retain(|(logged, _)| logged.as_ref() != Some(peer));
        let hello = seen_from_here(hello, connection.remote());
        let hello = self.newer_than(&hello).unwrap_or(hello);
        let info = PeerInfo {
            hello: hello.clone(),
            connected: true,
            remote: connection.remote(),
            connection: number,
        };
        // Under the lock, so that what is published follows the order of the table.
        self.peers.send_modify(|peers| {
            Arc::make_mut(peers).insert(peer.clone(), info);
        });
        self.list_links();
        metrics::peers_connected(table.links.len());
        drop(table);
        tracing::info!(
            event = event::PEER_CONNECTED,
            %peer,
            remote = %connection.remote(),
            dialed = dialed_by_us,
            incarnation = hello.incarnation,
            "peer connected"
        );
        self.dial_all_of(&hello);
        self.emit(MeshEvent::Connected { peer: peer.clone(), hello });
        Ok(number)
    }

    /// Removes a connection from the table, unless another has already replaced it.
    pub(super) fn leave_place(&self, peer: &NodeName, number: u64, closed: &Closed) {
        let mut table = self.table();
        if table.links.get(peer).is_none_or(|link| link.number != number) {
            return;
        }
        table.links.remove(peer);
        self.peers.send_modify(|peers| {
            if let Some(info) = Arc::make_mut(peers).get_mut(peer) {
                info.connected = false;
            }
        });
        self.list_links();
        metrics::peers_connected(table.links.len());
        drop(table);
        tracing::info!(
            event = event::PEER_DISCONNECTED,
            %peer,
            reason = %closed,
            "peer disconnected"
        );
        self.emit(MeshEvent::Disconnected { peer: peer.clone(), refusal: refusal_of(closed) });
    }

    /// Publishes a new hello of a connected peer, unless a newer one was received before.
    pub(super) fn hello_changed(self: &Arc<Self>, number: u64, hello: &Hello) {
        let peer = &hello.name;
        let mut table = self.table();
        let link = table.links.get_mut(peer).filter(|link| link.number == number);
        let Some(link) = link else { return };
        let hello = seen_from_here(hello, link.connection.remote());
        if self.newer_than(&hello).is_some() {
            return;
        }
        link.provisional = hello.provisional;
        table.remember(&hello);
        self.peers.send_modify(|peers| {
            if let Some(info) = Arc::make_mut(peers).get_mut(peer) {
                info.hello = hello.clone();
            }
        });
        self.list_links();
        drop(table);
        self.dial_all_of(&hello);
        self.emit(MeshEvent::HelloChanged { peer: peer.clone(), hello });
    }

    /// Lists the connected peers in this node's hello. Called under the table's lock.
    fn list_links(&self) {
        let peers = self.peers.borrow().clone();
        let connected = peers.values().filter(|info| info.connected);
        let links: Vec<PeerLink> = connected
            .map(|info| PeerLink {
                name: info.hello.name.clone(),
                incarnation: info.hello.incarnation,
                address: info.hello.peer_address.clone(),
                reached_at: reported::address_of(info),
            })
            .take(LINKS_MAX)
            .collect();
        self.hello.send_if_modified(|hello| {
            let changed = hello.links.as_ref() != Some(&links);
            hello.revision += u64::from(changed);
            hello.links = Some(links);
            changed
        });
    }

    /// Dials a peer's address and those of the peers that it is connected to: any known node leads
    /// to all others.
    fn dial_all_of(self: &Arc<Self>, hello: &Hello) {
        if let Some(address) = hello.peer_address.clone() {
            Self::dial(self, address, Some(hello.name.clone()));
        }
        for link in hello.links.iter().flatten().filter(|link| link.name != self.name) {
            if let Some(address) = link.address.clone() {
                Self::dial(self, address, Some(link.name.clone()));
            }
        }
    }

    /// The published hello of a peer, if it is newer than `hello`: of two connections, the one that
    /// is kept may carry the older hello. Called under the table's lock.
    fn newer_than(&self, hello: &Hello) -> Option<Hello> {
        let peers = self.peers.borrow();
        let published = peers.get(&hello.name).map(|info| &info.hello);
        published.filter(|published| hello.is_older_than(published)).cloned()
    }

    /// Counts a peer that TLS has refused: no certificate, or one of another authority. Repeats for
    /// the same address and reason are not logged.
    pub(super) fn tls_refused(&self, remote: SocketAddr, alert: u8, reason: &str) {
        metrics::peer_refused("certificate", true);
        let untrusted = Some((remote.ip(), alert));
        let news = std::mem::replace(&mut self.table().last_untrusted, untrusted) != untrusted;
        if news {
            tracing::warn!(
                event = event::PEER_REFUSED,
                peer = "unknown",
                %remote,
                alert,
                reason,
                by_us = true,
                "peer refused"
            );
        } else {
            tracing::debug!(%remote, alert, reason, "peer refused");
        }
    }

    /// Counts and logs a refusal; at debug level if it was logged since the peer was last
    /// connected. `message` is the other side's message, if it refused.
    pub(super) fn refused(
        &self,
        remote: SocketAddr,
        peer: Option<&NodeName>,
        refusal: Refusal,
        message: Option<&str>,
    ) {
        let by_us = message.is_none();
        metrics::peer_refused(refusal.label(), by_us);
        let ordinary = matches!(
            refusal,
            Refusal::Duplicate | Refusal::Superseded | Refusal::Stopping | Refusal::Itself
        );
        let news = !ordinary && {
            let mut table = self.table();
            // Only names certified by our authority get here, but their number is unlimited.
            if table.logged.len() > PEERS_MAX {
                table.logged.clear();
            }
            table.logged.insert((peer.cloned(), refusal))
        };
        let peer_name = peer.map_or("unknown", NodeName::as_str);
        let message = message.map_or_else(|| self.reason_for(peer, refusal), str::to_owned);
        if news {
            let code = match refusal {
                Refusal::NameInUse => event::NAME_IN_USE,
                Refusal::Copied | Refusal::Outdated | Refusal::Unconfirmed => {
                    event::DIRECTORY_REFUSED
                }
                _ => event::PEER_REFUSED,
            };
            tracing::warn!(
                event = code,
                peer = peer_name,
                %remote,
                reason = message,
                by_us,
                "peer refused"
            );
        } else {
            tracing::debug!(peer = peer_name, %remote, reason = message, by_us, "peer refused");
        }
        if !ordinary {
            self.emit(MeshEvent::Refused { remote, peer: peer.cloned(), refusal, by_us, message });
        }
    }

    /// The text of a refusal; it names the node that already uses the requested name.
    pub(super) fn reason_for(&self, peer: Option<&NodeName>, refusal: Refusal) -> String {
        if refusal == Refusal::OtherSwitches {
            let switches = self.hello.borrow().switches.clone();
            let switches = switches.as_deref().unwrap_or("all topics");
            return format!("{refusal}: {} has {switches}", self.name);
        }
        let holder = peer.filter(|_| {
            matches!(refusal, Refusal::NameInUse | Refusal::Copied | Refusal::Outdated)
        });
        let Some(holder) = holder else { return refusal.to_string() };
        let address = if *holder == self.name {
            self.hello.borrow().peer_address.as_ref().map(ToString::to_string)
        } else {
            let peers = self.peers.borrow();
            let live = peers.get(holder).filter(|info| info.connected);
            live.map(|info| info.remote.to_string())
        };
        match address {
            Some(address) => format!("{refusal}: {holder} at {address}"),
            None => refusal.to_string(),
        }
    }

    /// Publishes an event; without receivers it is dropped.
    pub(super) fn emit(&self, event: MeshEvent) {
        let _ = self.events.send(event);
    }

    /// Waits while there is a connection to this peer.
    pub(super) async fn disconnected(&self, peer: &NodeName) {
        let mut peers = self.peers.subscribe();
        let gone = |peers: &Peers| !peers.get(peer).is_some_and(|info| info.connected);
        // The sender lives in `self`.
        let _ = peers.wait_for(gone).await;
    }

    /// Publishes the table of peers as a connection does that ends, and calls `meanwhile` between the two locks.
    #[cfg(test)]
    pub(super) fn publish_slowly(&self, meanwhile: impl FnOnce()) {
        let _table = self.table();
        meanwhile();
        self.peers.send_modify(|_| {});
    }

    /// The first lock: those of `peers` and `hello` are taken after it, never before.
    fn table(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock()
    }
}

/// The right to exchange hellos with a peer as the dialler, released on drop.
#[derive(Debug)]
pub(super) struct DialClaim {
    shared: Arc<Shared>,
    peer: NodeName,
}

impl Drop for DialClaim {
    fn drop(&mut self) {
        self.shared.table().dialing.remove(&self.peer);
    }
}

/// The refusal that the other side closed the connection with.
pub(super) fn refusal_of(closed: &Closed) -> Option<Refusal> {
    match closed {
        Closed::There { code, .. } => Refusal::from_code(*code),
        _ => None,
    }
}

/// The hello with its wildcard addresses replaced by the address at which its node was reached.
fn seen_from_here(hello: &Hello, remote: SocketAddr) -> Hello {
    let seen = |address: &Option<NodeAddress>| {
        address.as_ref().map(|address| address.reached_at(remote.ip()))
    };
    Hello {
        peer_address: seen(&hello.peer_address),
        client_address: seen(&hello.client_address),
        http_address: seen(&hello.http_address),
        web_address: hello.web_address.as_ref().map(|address| address.reached_at(remote.ip())),
        ..hello.clone()
    }
}
