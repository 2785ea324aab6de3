//! The handle to all peer connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{broadcast, mpsc};
use tokio::time::Instant;

use super::acceptor;
use super::connection_rules::{MeshEvent, Peers, weighed};
use super::connection_table::{Judge, Shared};
use super::error::{CallError, MeshError, OpenError, Refusal};
use super::link::LAST_HELLO_TIMEOUT;
use super::multicast;
use super::peers_watch::PeersWatch;
use super::reported;
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::resolver::{LOOK_UP_TIME_MAX, Resolver};
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::metrics;
use quorate_transport::tls::{Authority, ClientTls, Identity, ServerTls, node_server_name};
use quorate_transport::{
    Endpoint, EndpointLimits, FrameReceiver, FrameSender, LinkPort, Priority, ReceiveError,
    ResetKey, SendError,
};

/// Incoming streams of all peers that wait to be received; beyond it the peers wait.
const INCOMING_STREAMS_MAX: usize = 1_024;
/// Incoming connections of the peer port: members, and those still to be refused.
const CONNECTIONS_MAX: usize = 256;
/// Handshakes in progress on the peer port from which on addresses must be validated.
const UNVALIDATED_MAX: usize = 32;
/// Connections of one address that have not sent a hello yet; nodes may share an address.
const UNAUTHENTICATED_PER_ADDRESS_MAX: usize = 64;
/// The kind of the single frame that a call sends each way.
const CALL: u8 = 1;
/// Time limit for sending the close frames at a stop. The transport keeps a closed connection for longer,
/// that to a peer which is gone for a second.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(50);

/// Purpose of a stream between peers: its first byte. 0 is the mesh's own; the others belong to the
/// layer above, which names them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lane(pub u8);

/// Settings of a mesh.
#[derive(Debug)]
pub struct MeshSettings {
    /// The UDP address of the peer port; port 0 takes any free one.
    pub listen: SocketAddr,
    /// Where other nodes reach it, if not at `listen`.
    pub advertise: Option<NodeAddress>,
    /// Addresses to dial from the start. The node's own may be among them.
    pub seeds: Vec<NodeAddress>,
    /// The node's certificate and key.
    pub identity: Identity,
    /// The cluster's authority.
    pub authority: Authority,
    /// Kept in the node's directory.
    pub reset_key: ResetKey,
    /// What an earlier run knew of the peers.
    pub known: Vec<KnownPeer>,
    /// Other nodes that announce this name on the local network are dialled too; this one announces it.
    pub multicast: Option<String>,
}

/// What a node remembers of a peer across its own restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownPeer {
    pub name: NodeName,
    /// Identifies the directory that it runs from.
    pub directory_nonce: u64,
    /// The newest run of it that has been part of a quorum.
    pub incarnation: u64,
    /// Where it was reached.
    pub address: Option<NodeAddress>,
}

/// A stream that a peer opened, its lane byte already read.
#[derive(Debug)]
pub struct IncomingStream {
    /// Who opened it.
    pub peer: NodeName,
    /// The connection it arrived on; see [`PeerInfo::connection`](super::PeerInfo::connection).
    pub connection: u64,
    pub lane: Lane,
    /// Towards the peer.
    pub sender: FrameSender,
    /// From the peer.
    pub receiver: FrameReceiver,
}

impl IncomingStream {
    /// The request, on a lane of calls; `None` if the peer cancelled it.
    ///
    /// # Errors
    /// [`ReceiveError`] if the stream is broken.
    pub async fn request(&mut self) -> Result<Option<Bytes>, ReceiveError> {
        Ok(self.receiver.next().await?.map(|frame| frame.body))
    }

    /// Answers a call and ends the stream.
    ///
    /// # Errors
    /// [`SendError`] if the peer no longer waits or the answer is too long.
    pub async fn reply(mut self, answer: Bytes) -> Result<(), SendError> {
        self.sender.queue_shared(CALL, answer)?;
        self.sender.finish().await
    }
}

/// A seed that runs has answered after this time, and a node that is announced by multicast after that one.
const SEEDS_TIME: Duration = Duration::from_secs(1);
const MULTICAST_TIME: Duration = Duration::from_secs(4);

/// The handle to all peer connections; cheap to clone. It is valid until [`stop`](Self::stop).
#[derive(Debug, Clone)]
pub struct Mesh {
    shared: Arc<Shared>,
    has_multicast: bool,
    link_port: Option<LinkPort>,
}

impl Mesh {
    /// Opens the peer port and starts dialling. `hello` is sent to every peer; the mesh fills in
    /// the peer address. Streams that peers open arrive at the receiver, which must be served.
    ///
    /// # Errors
    /// [`MeshError`] if the port is not available or the certificate is not for this node.
    pub fn start(
        settings: MeshSettings,
        hello: Hello,
        supervisor: &Supervisor,
    ) -> Result<(Self, mpsc::Receiver<IncomingStream>), MeshError> {
        Self::start_with(settings, hello, Resolver::system(), supervisor)
    }

    /// As [`start`](Self::start), with another resolver than the system's.
    pub(crate) fn start_with(
        settings: MeshSettings,
        mut hello: Hello,
        resolver: Resolver,
        supervisor: &Supervisor,
    ) -> Result<(Self, mpsc::Receiver<IncomingStream>), MeshError> {
        let found = settings.identity.names();
        let name = hello.name.clone();
        if !found.contains(&node_server_name(name.as_str())) {
            return Err(MeshError::CertificateName { name, found });
        }
        let server_tls = ServerTls::for_peers(&settings.identity, &settings.authority)?;
        let dial_tls = ClientTls::for_peer(&settings.authority, &settings.identity)?;
        let limits = EndpointLimits {
            connections_max: CONNECTIONS_MAX,
            unvalidated_max: UNVALIDATED_MAX,
            unauthenticated_per_address_max: UNAUTHENTICATED_PER_ADDRESS_MAX,
            ..EndpointLimits::default()
        };
        let (endpoint, link_port) =
            Endpoint::listen_with_links(settings.listen, &server_tls, &settings.reset_key, limits)?;
        hello.peer_address =
            settings.advertise.or_else(|| NodeAddress::from_socket(endpoint.local_address()));
        let (incoming, streams) = mpsc::channel(INCOMING_STREAMS_MAX);
        let shared = Shared::new(name, endpoint, dial_tls, resolver, supervisor, hello, incoming);
        let shared = Arc::new(shared);
        supervisor.spawn("peer acceptor", acceptor::run(Arc::clone(&shared)));
        supervisor.spawn_until_stop("reported peers", reported::run(Arc::clone(&shared)));
        for address in settings.seeds {
            Shared::dial_seed(&shared, address);
        }
        let has_multicast = settings.multicast.is_some();
        if let Some(cluster) = settings.multicast {
            supervisor.spawn("multicast", multicast::run(Arc::clone(&shared), cluster));
        }
        Shared::recall(&shared, settings.known);
        Ok((Self { shared, has_multicast, link_port }, streams))
    }

    /// This node's name.
    #[must_use]
    pub fn name(&self) -> &NodeName {
        &self.shared.name
    }

    /// The address of the peer port.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.shared.endpoint.local_address()
    }

    /// The peer port for further connections to peers, unless the network cannot have them.
    pub(crate) fn link_port(&self) -> Option<&LinkPort> {
        self.link_port.as_ref()
    }

    /// The TLS settings with which peers are dialled.
    pub(crate) fn dial_tls(&self) -> &ClientTls {
        &self.shared.dial_tls
    }

    /// The hello that this node sends to its peers.
    #[must_use]
    pub fn hello(&self) -> Hello {
        self.shared.hello.borrow().clone()
    }

    /// Changes this node's hello and sends it to every connected peer. Name, directory and
    /// incarnation cannot change while it runs; a change of them is ignored.
    pub fn change_hello(&self, change: impl FnOnce(&mut Hello)) {
        self.shared.hello.send_if_modified(|hello| {
            let before = hello.clone();
            change(hello);
            hello.name = before.name.clone();
            hello.directory_nonce = before.directory_nonce;
            hello.incarnation = before.incarnation;
            hello.revision = before.revision;
            let changed = *hello != before;
            hello.revision += u64::from(changed);
            changed
        });
    }

    /// Sets the function of the layer above that judges every hello before its node is accepted: by
    /// the hello, and whether it is the first of its run. It must not block, nor call the mesh's
    /// methods that connect or refuse. Only the first call has an effect.
    pub fn judge_by(
        &self,
        judge: impl Fn(&Hello, bool) -> Result<(), Refusal> + Send + Sync + 'static,
    ) {
        let _first_counts = self.shared.judge.set(Judge(Box::new(judge)));
    }

    /// Addresses that do not answer, except those of connected peers.
    #[must_use]
    pub fn unanswered(&self) -> Vec<NodeAddress> {
        self.shared.unanswered()
    }

    /// Whether one of the seeds resolves to this address; other addresses are learnt, and can be
    /// outdated.
    #[must_use]
    pub fn is_seed(&self, remote: SocketAddr) -> bool {
        self.shared.is_seed(remote)
    }

    /// How long the search for other nodes takes at least, from the start; zero if there is nothing to search.
    /// It is longer until each address with a host name has been looked up and dialled once.
    #[must_use]
    pub fn search_time(&self) -> Duration {
        let multicast = if self.has_multicast { MULTICAST_TIME } else { Duration::ZERO };
        let seeds = if self.shared.has_seeds() { SEEDS_TIME } else { Duration::ZERO };
        let look_up =
            if self.shared.has_untried_name() { LOOK_UP_TIME_MAX } else { Duration::ZERO };
        multicast.max(look_up + seeds)
    }

    /// Whether an exchange of hellos that this node started is in progress.
    #[must_use]
    pub fn is_dialing(&self) -> bool {
        self.shared.is_dialing()
    }

    /// Sends another name than the certificate has, to be refused.
    #[cfg(test)]
    pub(super) fn lie_about_name(&self, name: NodeName) {
        self.shared.hello.send_modify(|hello| hello.name = name);
    }

    /// The state of the mesh's tasks.
    #[cfg(test)]
    pub(super) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Dials these addresses as well from now on. At most 128 are dialled in total; more are
    /// ignored.
    pub fn add_addresses(&self, addresses: impl IntoIterator<Item = NodeAddress>) {
        for address in addresses {
            Shared::dial(&self.shared, address, None);
        }
    }

    /// Every known peer, connected or not.
    #[must_use]
    pub fn peers(&self) -> Peers {
        self.shared.peers.borrow().clone()
    }

    /// A subscription to [`peers`](Self::peers).
    #[must_use]
    pub fn watch_peers(&self) -> PeersWatch {
        PeersWatch(self.shared.peers.subscribe())
    }

    /// Receives the events from now on.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<MeshEvent> {
        self.shared.events.subscribe()
    }

    /// Whether there is a connection to this peer now.
    #[must_use]
    pub fn is_connected(&self, peer: &NodeName) -> bool {
        self.shared.connection(peer).is_some()
    }

    pub(crate) fn connection(&self, peer: &NodeName) -> Option<quorate_transport::Connection> {
        self.shared.connection(peer)
    }

    /// The estimated round-trip time to a connected peer.
    #[must_use]
    pub fn rtt(&self, peer: &NodeName) -> Option<Duration> {
        self.shared.connection(peer).map(|connection| connection.rtt())
    }

    /// The shortest round trip of the connection to a peer.
    #[must_use]
    pub fn min_rtt(&self, peer: &NodeName) -> Option<Duration> {
        self.shared.connection(peer).map(|connection| connection.min_rtt())
    }

    /// Opens a stream to a connected peer, which learns of it with the first flushed frame.
    ///
    /// # Errors
    /// [`OpenError`] if there is no connection; the call does not wait for one.
    pub async fn open(
        &self,
        peer: &NodeName,
        lane: Lane,
        priority: Priority,
    ) -> Result<(FrameSender, FrameReceiver), OpenError> {
        let connection = self
            .shared
            .connection(peer)
            .ok_or_else(|| OpenError::NotConnected { peer: peer.clone() })?;
        let (mut sender, receiver) = connection.open_bi().await?;
        sender.set_priority(priority);
        sender.queue_raw(Bytes::copy_from_slice(&[lane.0]));
        Ok((sender, receiver))
    }

    /// Sends one frame to a connected peer on a separate stream and waits for the answer.
    ///
    /// # Errors
    /// [`CallError`]; only after `NotConnected` is it certain that the peer did nothing.
    pub async fn call(
        &self,
        peer: &NodeName,
        lane: Lane,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let conversation = async {
            let (mut sender, mut receiver) = self.open(peer, lane, Priority::Normal).await?;
            sender.queue_shared(CALL, request)?;
            sender.finish().await?;
            receiver.next().await?.map(|frame| frame.body).ok_or(CallError::NoAnswer)
        };
        let answer = tokio::time::timeout_at(deadline, conversation)
            .await
            .unwrap_or(Err(CallError::TimedOut));
        if answer.is_err() {
            metrics::peer_call_failed();
        }
        answer
    }

    /// Closes the connection to a peer for a reason that the peer receives. It may connect again,
    /// and is judged again then.
    pub fn refuse(&self, peer: &NodeName, refusal: Refusal) {
        if let Some(connection) = self.shared.connection(peer) {
            let refusal = weighed(refusal, &self.hello());
            let remote = connection.remote();
            self.shared.refused(remote, Some(peer), refusal, None);
            refusal.close(&connection);
        }
    }

    /// Closes all connections. The port is free a moment later, or a second if a peer was being dialled.
    pub async fn stop(&self) {
        let refusal = Refusal::Stopping;
        self.shared.supervisor.signal_stop();
        // Each connection ends when its peer has the last hello; closing the endpoint would drop it.
        let mut peers = self.watch_peers();
        let farthest = peers.current().keys().filter_map(|peer| self.rtt(peer)).max();
        let ended = peers.wait_for(|peers| peers.values().all(|peer| !peer.connected));
        let _late =
            tokio::time::timeout(LAST_HELLO_TIMEOUT + farthest.unwrap_or_default() * 2, ended)
                .await;
        self.shared.endpoint.close(refusal.code(), &refusal.to_string());
        // A peer that does not acknowledge the close notices the timeout.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.shared.endpoint.drained()).await;
    }
}
