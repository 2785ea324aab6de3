//! A node in this process: replication of one on a temporary directory, and a gateway in front.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate::client::{Client, ClientConfig, ConnectFailed, Patience};
use quorate::clock::Clock;
use quorate::config::settings::MissingTopic;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::node::name::NodeName;
use quorate::domain::topic::path::TopicPath;
use quorate::gateway::{Gateway, GatewayLimits, MqttFront};
use quorate::protocol::handshake::{Credentials, Hello, Resume, Welcome};
use quorate::protocol::{ErrorCode, VERSION};
use quorate::replica::{PERMITS, Retention};
use quorate::replication::{
    BootstrapSettings, Formation, NodeState, PeerSettings, Replication, ReplicationSettings,
    Switches, Timing,
};
use quorate::supervisor::Supervisor;
use quorate::transport::certificate::{Pem, make_ca, make_client, make_node};
use quorate::transport::profile::EndpointRole;
use quorate::transport::tls::{ANY_NODE, Authority, ClientTls, Identity, ServerTls};
use quorate::transport::{ConnectError, Connection, Endpoint, EndpointLimits, ResetKey};
use quorate_storage::disk::{FaultyDisk, RealDisk};
use quorate_test_support::metrics;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The longest that any condition is waited for.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A running node; its tasks end with the test's runtime.
pub(crate) struct Node {
    pub(crate) replication: Replication,
    pub(crate) gateway: Gateway,
    pub(crate) endpoint: Endpoint,
    pub(crate) mqtt: Arc<MqttFront>,
    /// Without faults, until a test asks for them.
    pub(crate) disk: FaultyDisk,
    authority: Authority,
    pub(crate) ca: Pem,
    _supervisor: Supervisor,
    _nodes: watch::Sender<Vec<quorate::protocol::handshake::NodeAddress>>,
    _dir: tempfile::TempDir,
}

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.expect("it happens in time")
}

/// How a client resumes the session of a welcome, without a position.
pub(crate) fn resume_of(welcome: &Welcome) -> Resume {
    Resume {
        session: welcome.session,
        secret: welcome.secret,
        lineage: welcome.lineage,
        position: None,
        initial_missing: false,
        seen: None,
        replaying: false,
        selected_by_others: None,
        local: None,
    }
}

pub(crate) fn path(text: &str) -> TopicPath {
    TopicPath::parse(text).unwrap()
}

/// A counter as `/metrics` shows it. Only the nodes of the current test add to it.
pub(crate) struct Counter {
    name: &'static str,
    /// A label as it is shown, or nothing.
    label: String,
    before: f64,
}

impl Counter {
    pub(crate) fn of(name: &'static str, label: impl Into<String>) -> Self {
        let mut counter = Self { name, label: label.into(), before: 0.0 };
        counter.before = counter.now();
        counter
    }

    /// Of requests, sessions or connections that were refused or ended under a wire error.
    pub(crate) fn of_code(name: &'static str, code: ErrorCode) -> Self {
        Self::of(name, format!("code=\"{}\"", code.number()))
    }

    /// Waits until it has risen since it was made, by at least this.
    pub(crate) async fn rises_by(&self, least: f64) {
        let risen = async {
            while self.now() < self.before + least {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let in_time = tokio::time::timeout(PATIENCE, risen).await.is_ok();
        assert!(in_time, "{} {} is {}, was {}", self.name, self.label, self.now(), self.before);
    }

    /// Its current value.
    pub(crate) fn now(&self) -> f64 {
        metrics::sum(self.name, &[&self.label])
    }
}

fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

impl Node {
    /// A founded node that serves.
    pub(crate) async fn start() -> Self {
        Self::start_with(GatewayLimits::default()).await
    }

    /// The same for no more clients than this.
    pub(crate) async fn start_with(limits: GatewayLimits) -> Self {
        Self::build(limits, PERMITS, Retention::default(), &Handle::current()).await
    }

    /// One that takes no more commands at once than this.
    pub(crate) async fn start_within(permits: usize) -> Self {
        Self::build(GatewayLimits::default(), permits, Retention::default(), &Handle::current())
            .await
    }

    /// One with these limits that keeps the events of one entry in memory.
    pub(crate) async fn start_behind_with(limits: GatewayLimits) -> Self {
        let retention = Retention { journal_bytes: 1, ..Retention::default() };
        Self::build(limits, PERMITS, retention, &Handle::current()).await
    }

    /// One that keeps the events of one entry in memory, and whose gateway runs on `front`.
    pub(crate) async fn start_behind(front: &Handle) -> Self {
        let retention = Retention { journal_bytes: 1, ..Retention::default() };
        Self::build(GatewayLimits::default(), PERMITS, retention, front).await
    }

    /// One on a directory that may have the files of an earlier run.
    pub(crate) async fn start_in(
        dir: tempfile::TempDir,
        limits: GatewayLimits,
        retention: Retention,
    ) -> Self {
        Self::build_in(dir, limits, PERMITS, retention, &Handle::current()).await
    }

    /// Stops the node, and returns its directory.
    pub(crate) async fn stop(self) -> tempfile::TempDir {
        self.gateway.stop(PATIENCE).await;
        self.replication.stop(PATIENCE).await;
        self._dir
    }

    async fn build(
        limits: GatewayLimits,
        permits: usize,
        retention: Retention,
        front: &Handle,
    ) -> Self {
        Self::build_in(tempfile::tempdir().unwrap(), limits, permits, retention, front).await
    }

    async fn build_in(
        dir: tempfile::TempDir,
        limits: GatewayLimits,
        permits: usize,
        retention: Retention,
        front: &Handle,
    ) -> Self {
        metrics::record_with(front);
        let ca = make_ca("test").unwrap();
        let name = NodeName::parse("n1").unwrap();
        let certificate = make_node(&ca, &name, &[]).unwrap();
        let identity = || Identity::from_pem(&certificate.certificate, &certificate.key).unwrap();
        let authority = Authority::from_pem(&ca.certificate).unwrap();
        let supervisor = Supervisor::new("node");
        let disk = FaultyDisk::new(Arc::new(RealDisk));
        let keeps_unset_topics = limits.mqtt.missing_topic == MissingTopic::Create;
        let settings = ReplicationSettings {
            name: name.clone(),
            dir: dir.path().to_owned(),
            index: quorate_storage::index::IndexLocation::Memory(
                quorate_storage::index::MemoryStore::new(),
            ),
            disk: Arc::new(disk.clone()),
            switches: Switches::default(),
            feature_level: FeatureLevel::NEWEST,
            formation: Formation::of(1),
            peer: PeerSettings {
                listen: loopback(),
                multicast: None,
                upstream: None,
                advertise: None,
                seeds: Vec::new(),
                identity: identity(),
                authority: authority.clone(),
            },
            timing: Timing::default(),
            retention: Retention { segment_bytes: 4 << 20, keeps_unset_topics, ..retention },
            bootstrap: BootstrapSettings {
                admin_password: Some("secret".to_owned()),
                anonymous: false,
                ..BootstrapSettings::default()
            },
            permits,
            waiting: quorate::replication::Waiting::default(),
        };
        let start = Replication::start(settings, &supervisor, Clock::system());
        let replication = soon(start).await.unwrap();
        soon(replication.started()).await;
        let mut state = replication.state();
        soon(state.wait_for(|state| *state == NodeState::Ready)).await.unwrap();
        let tls = ServerTls::for_clients(&identity(), Some(&authority)).unwrap();
        let key = ResetKey::from_bytes([1; 32]);
        // What is spawned from here on runs there.
        let _front = front.enter();
        let endpoint = Endpoint::listen(loopback(), &tls, &key, EndpointLimits::default()).unwrap();
        let (nodes, known) = watch::channel(Vec::new());
        let (shared, clock) = (replication.clone(), Clock::system());
        let gateway =
            Gateway::start_with(endpoint.clone(), shared, &supervisor, clock, known, limits);
        let gateway = gateway.unwrap();
        let mqtt = MqttFront::install(&gateway);
        let _supervisor = supervisor;
        Self {
            replication,
            gateway,
            endpoint,
            mqtt,
            disk,
            authority,
            ca,
            _supervisor,
            _nodes: nodes,
            _dir: dir,
        }
    }

    /// Trusts these authorities beside its own, as after a change of the file `tls.ca`.
    pub(crate) fn trust(&self, others: &[&Pem]) {
        let all = others.iter().fold(self.ca.certificate.clone(), |all, ca| all + &ca.certificate);
        self.authority.renew(&Authority::from_pem(&all).unwrap());
    }

    /// The certificate of a client.
    pub(crate) fn client_identity(&self, principal: &str) -> Identity {
        let pem = make_client(&self.ca, principal).unwrap();
        Identity::from_pem(&pem.certificate, &pem.key).unwrap()
    }

    /// The certificate of another node of the same name as a principal.
    pub(crate) fn node_identity(&self) -> Identity {
        let pem = make_node(&self.ca, &NodeName::parse("ann").unwrap(), &[]).unwrap();
        Identity::from_pem(&pem.certificate, &pem.key).unwrap()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.gateway.local_address()
    }

    /// A client of the administrator.
    pub(crate) async fn client(&self) -> Client {
        self.client_with(|config| config).await
    }

    pub(crate) async fn client_with(
        &self,
        change: impl FnOnce(ClientConfig) -> ClientConfig,
    ) -> Client {
        self.try_client(change).await.unwrap()
    }

    pub(crate) async fn try_client(
        &self,
        change: impl FnOnce(ClientConfig) -> ClientConfig,
    ) -> Result<Client, ConnectFailed> {
        // On a busy machine the node may be silent for seconds, and a client that leaves it gets other events.
        let patience = Patience { dead: PATIENCE, ..Patience::default() };
        let config = ClientConfig::new([self.address().to_string()], self.authority.clone())
            .renew_session(false)
            .password("admin", "secret")
            .patience(patience);
        soon(Client::connect(change(config))).await
    }

    /// A connection without any protocol on it.
    pub(crate) async fn connect(&self) -> Connection {
        self.connect_from(&Self::endpoint()).await.unwrap()
    }

    /// A socket to dial from.
    pub(crate) fn endpoint() -> Endpoint {
        Endpoint::dial_only(loopback(), EndpointRole::Client).unwrap()
    }

    /// A socket of another address of this machine.
    pub(crate) fn endpoint_at(address: [u8; 4]) -> Endpoint {
        Endpoint::dial_only((address, 0).into(), EndpointRole::Client).unwrap()
    }

    /// A connection from a socket that others share.
    pub(crate) async fn connect_from(
        &self,
        endpoint: &Endpoint,
    ) -> Result<Connection, ConnectError> {
        self.connect_to(endpoint, self.address()).await
    }

    /// The same through a relay at `address`.
    pub(crate) async fn connect_to(
        &self,
        endpoint: &Endpoint,
        address: SocketAddr,
    ) -> Result<Connection, ConnectError> {
        let tls = ClientTls::for_client(&self.authority, None).unwrap();
        soon(endpoint.connect(address, ANY_NODE, &tls, PATIENCE)).await
    }

    /// The administrator's first words.
    pub(crate) fn hello(&self) -> Hello {
        Hello {
            version: VERSION,
            client: "raw".to_owned(),
            credentials: Credentials::Password {
                principal: "admin".to_owned(),
                password: "secret".to_owned(),
            },
            resume: None,
            reconnect_timeout_ms: Some(60_000),
            properties: BTreeMap::new(),
            beat_ms: 0,
            from: None,
            features: None,
        }
    }
}
