//! A node's validated configuration: every value is valid, every default filled in.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::IpNet;

use super::check::{check, tls_files};
use super::error::ConfigError;
use super::keys::refuse_unknown;
use super::quantity::bytes_text;
use super::seed_ranges;
use super::table::{Row, Written, default_text, directory_of, settings, within};
use super::text_file::read_text;
use super::value::SettingValue;
use super::variables::Variables;
use crate::memory::MemoryPlan;
use quorate_model::node::address::{NodeAddress, WebAddress};
use quorate_model::node::feature_level::FeatureLevel;
use quorate_model::node::name::NodeName;
use quorate_model::topic::replicated::ReplicatedTopics;
use quorate_model::topic::specification::TopicType;

/// The settings of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSettings {
    /// The node's name, which must match its certificate.
    pub name: NodeName,
    /// The node's data directory.
    pub dir: PathBuf,
    /// How the node uses its machine.
    pub node: MachineSettings,
    /// Where and when the node serves clients.
    pub client: ClientListenSettings,
    /// Where the node listens for other nodes.
    pub peer: PeerListenSettings,
    /// Where the node serves health, metrics and status.
    pub http: HttpSettings,
    /// Where the node serves browsers.
    pub web: WebSettings,
    /// `web.listen` is set. Otherwise a node whose default port is taken starts without it: there were several on one
    /// machine before there was a port for browsers.
    pub requires_web_port: bool,
    /// Where the node serves MQTT.
    pub mqtt: MqttSettings,
    /// How the cluster is bootstrapped, its quorum and its timers.
    pub cluster: ClusterSettings,
    /// What is replicated, and what stays on the node.
    pub replication: ReplicationSwitches,
    /// Certificates; none means generated ones, on loopback only.
    pub tls: Option<TlsFiles>,
    /// How much of the log is kept.
    pub log: LogSettings,
    /// Who may connect.
    pub security: SecuritySettings,
    /// Bounds of one node.
    pub limits: LimitSettings,
    /// What is logged, and in which format.
    pub telemetry: TelemetrySettings,
    /// Legal but questionable settings, as text; logged at the start and shown by `config check`.
    pub warnings: Vec<String>,
}

/// Below this a busy machine alone makes the leader lose its leadership.
const HEARTBEAT_MIN: Duration = Duration::from_millis(25);
const HEARTBEAT_MAX: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// A detached session takes memory on every node.
const RECONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Devices are switched off for weekends and holidays.
const SESSION_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

settings! { written;
    /// Which node this is.
    IdentitySettings "" {
        /// The node's name, which must match its certificate.
        name: NodeName = NodeName::parse("n1").expect("the name is legal");
        /// The node's data directory.
        dir: PathBuf = written.base.join("data").join(name.as_str()), shown "data/NAME";
    }

    /// How a node uses its machine.
    MachineSettings "node." {
        /// The number of threads that serve clients. Replication uses two additional threads.
        workers: Option<u32> = None, shown "the cores that it may use", from Some(1) => Some(1_024);
    }

    /// Where and when a node serves clients.
    ClientListenSettings "client." {
        /// The UDP address for clients. Port 0 picks a free port.
        listen: SocketAddr = loopback(7400);
        /// The address that the cluster gives to clients for this node.
        advertise: Option<NodeAddress> = None, shown "as listen";
        /// The conditions that must be met before the client port opens. Until the node has caught up, an open port
        /// redirects clients to other nodes.
        start_when: StartWhen = StartWhen::ALL, shown "both";
        /// Addresses or networks that many clients share, such as a load balancer or NAT gateway. Per-address limits do
        /// not apply to them.
        proxies: Vec<IpNet> = Vec::new(), shown "none";
        /// Whether clients may log in with a certificate from the cluster's CA (mTLS) instead of a password. The
        /// certificate's subject is the principal. `quorate cert client` creates one.
        certificates: bool = false;
        /// The maximum UDP payload to and from clients. On a network with jumbo frames, larger packets reduce the CPU
        /// cost per delivery but make connection setup more expensive.
        packet_bytes: u32 = 1_452, from 1_200 => 6_000;
        /// Whether the node asks clients to move in order to rebalance sessions after restarts and failures.
        rebalance: bool = true;
    }

    /// Where a node listens for other nodes.
    PeerListenSettings "peer." {
        /// The UDP address for traffic from other nodes. Port 0 picks a free port.
        listen: SocketAddr = loopback(7401);
        /// The address that other nodes use to reach this node.
        advertise: Option<NodeAddress> = None, shown "as listen";
    }

    /// Where a node serves health, metrics and status.
    HttpSettings "http." {
        /// The TCP address for health checks, metrics and status. It has no authentication.
        listen: SocketAddr = loopback(7402);
    }

    /// Where a node serves browsers.
    WebSettings "web." {
        /// The TCP address of the web port, which serves the console, the HTTP API, event streams and WebSockets. Port
        /// 0 picks a free port.
        listen: SocketAddr = loopback(7403);
        /// The URL that the cluster gives to browsers for this node, such as `https://n1.example:7403`.
        advertise: Option<WebAddress> = None, shown "as listen";
        /// Whether to serve unencrypted HTTP, for development or behind a reverse proxy that terminates TLS. This is
        /// allowed on loopback only. Without tls settings, the web port is always unencrypted.
        plain: bool = false;
        /// The certificate for browsers, which reject certificates that are valid for more than 825 days. `quorate cert
        /// web` creates one. If this is not set and the CA's key is next to tls.ca, the node creates one itself.
        certificate: Option<PathBuf> = None, shown "made by the node, or tls.certificate";
        /// The private key for the certificate.
        key: Option<PathBuf> = None, shown "as certificate";
        /// The origins of other web pages that may use the node (CORS), such as `https://app.example`.
        origins: Vec<WebAddress> = Vec::new(), shown "none";
    }

    /// Where and how a node serves MQTT.
    MqttSettings "mqtt." {
        /// The TCP address for unencrypted MQTT. The usual port is 1883.
        listen: Option<SocketAddr> = None, shown "off";
        /// The TCP address for MQTT over TLS, which uses the certificate for browsers. The usual port is 8883.
        tls_listen: Option<SocketAddr> = None, shown "off";
        /// The oldest TLS version that `mqtt.tls_listen` and the web port accept: "1.2" or "1.3".
        tls_version_min: TlsVersion = TlsVersion::Tls12;
        /// The most plaintext bytes in a TLS record that `mqtt.tls_listen` sends, for devices with small buffers.
        tls_record_bytes: Option<u32> = None, shown "16384", from Some(512) => Some(16_384);
        /// The address at which clients reach this node's `mqtt.listen`. Other nodes redirect their clients to it when
        /// they stop.
        advertise: Option<NodeAddress> = None, shown "none";
        /// The address at which clients reach this node's `mqtt.tls_listen`, for the same purpose.
        tls_advertise: Option<NodeAddress> = None, shown "none";
        /// The maximum Keep Alive of an MQTT 5 client. Zero means no limit.
        keep_alive_max: Duration = Duration::ZERO,
            from Duration::ZERO => Duration::from_secs(u16::MAX as u64);
        /// Whether to hide from clients that they lack a permission. In MQTT 3.1.1, refused messages are then
        /// acknowledged.
        hide_refusals: bool = false;
        /// How many unacknowledged QoS 1 and QoS 2 messages an MQTT 5 client may have.
        receive_maximum: u32 = 65_535, from 1 => u16::MAX as u32;
        /// How many messages per second the clients of one principal may publish on this node. Further messages are
        /// delayed.
        publish_rate_max: Option<u32> = None, shown "no limit", from Some(1) => Some(1_000_000);
        /// How many retained messages per second this node sends to the new subscriptions of one principal. Further
        /// messages are delayed.
        retained_rate_max: u32 = 100_000, from 128 => 100_000_000;
        /// How many topics the messages and wills of one principal may add to the cluster.
        topics_max: u32 = 1_000_000, from 0 => u32::MAX;
        /// How many filters that start with a wildcard one principal may have across all its sessions.
        leading_wildcards_max: u32 = 20_000, from 0 => u32::MAX;
        /// The longest time for which the session of a disconnected MQTT client is kept. If only
        /// `limits.session_reconnect_timeout_max` is set, that limit applies.
        session_expiry_max: Duration = written
            .read("limits.session_reconnect_timeout_max")
            .ok()
            .flatten()
            .map_or(SESSION_EXPIRY, |limit: Duration| limit.min(RECONNECT_TIMEOUT_MAX)),
            from Duration::ZERO => Duration::from_secs(3_650 * 24 * 3600);
        /// How many unacknowledged messages of one session are kept after the log has been purged.
        queued_messages_max: u32 = 1_000, from 0 => 1_000_000;
        /// The size at which a session's queue takes no further message.
        queued_bytes_max: u64 = 16 << 20, from 0 => 1 << 40;
        /// How many filters one client may have.
        filters_max: u32 = 20_000, from 0 => 65_536;
        /// How many shared subscriptions one principal may have across all its sessions.
        shared_subscriptions_max: u32 = 20_000, from 0 => 1_000_000;
        /// How many groups of a principal's shared subscriptions may match the same topic name. A group counts once for every
        /// 40 members.
        shared_overlap_max: u32 = 512, from 1 => 50_000;
        /// What to do with a non-retained message whose topic does not exist.
        missing_topic: MissingTopic = MissingTopic::Pass;
        /// The type of the topics that MQTT messages add.
        topic_type: Option<TopicType> = None, shown "by the message";
    }

    /// How the cluster is bootstrapped, its quorum and its timers.
    ClusterSettings "cluster." {
        /// The peer addresses of the nodes to contact, which may include this node. The range 10.0.0.3-7:7401 means
        /// five addresses.
        seeds: Vec<NodeAddress> = Vec::new(), shown "none";
        /// A discovery name. Nodes on the local network that have the same name find each other by multicast DNS, in
        /// addition to the seeds.
        multicast: Option<String> = None, shown "off";
        /// How many nodes bootstrap the cluster as its initial voters. Required with seeds. With 0, the node only joins
        /// an existing cluster. An empty node that reaches an existing cluster always joins it.
        expect: u32 = 1, from 0 => 7;
        /// The role that the node takes when it joins: voter or replica. A replica serves clients but never votes.
        role: NodeRole = NodeRole::Voter;
        /// The name of the member from which a replica receives the log.
        upstream: Option<NodeName> = None, shown "the leader";
        /// How many voters must be connected for the cluster to serve clients.
        quorum: Option<u32> = None, shown "a majority",
            from Some(expect / 2 + 1) => Some(if expect == 0 { 7 } else { expect });
        /// What a node does without a quorum. With suspend, sessions wait and writes are refused. With shutdown, the
        /// node exits with code 75.
        on_quorum_loss: OnQuorumLoss = OnQuorumLoss::Suspend;
        /// The highest feature level that the node accepts. The cluster uses the highest level that all members accept.
        /// This setting cannot be lowered below the cluster's level.
        feature_level: u32 = u32::from(FeatureLevel::NEWEST.0), from 1 => u32::from(FeatureLevel::NEWEST.0);
        /// The interval between the leader's heartbeats. This timer and the next four assume a fast network. Nodes that
        /// are far apart or flush slowly extend them automatically.
        heartbeat: Duration = Duration::from_millis(50), from HEARTBEAT_MIN => HEARTBEAT_MAX;
        /// The minimum time that a node waits to start an election after the leader's lease has expired. It must be at
        /// least 3 times heartbeat.
        election_min: Duration = Duration::from_millis(150), from heartbeat * 3 => TIMEOUT_MAX;
        /// The maximum time for that wait, and also the length of the lease that each heartbeat gives the leader. It
        /// must be at least 1.5 times election_min.
        election_max: Duration = Duration::from_millis(300), from election_min * 3 / 2 => TIMEOUT_MAX;
        /// How long a node can be without a quorum before it stops serving clients.
        quorum_timeout: Duration = election_max * 2, shown "twice election_max",
            from election_max * 2 => TIMEOUT_MAX;
        /// How long a node can be unreachable before its sessions count as disconnected. It must be at least twice
        /// election_max.
        node_lost_timeout: Duration = Duration::from_secs(2).max(election_max * 2),
            from election_max * 2 => TIMEOUT_MAX;
        /// How long a member may be unreachable before it is removed automatically, unless fewer than three voters
        /// would remain. Choose a time longer than any restart or repair of a machine.
        dead_member_timeout: Option<Duration> = None, shown "never",
            from Some(Duration::from_secs(60)) => Some(Duration::from_secs(365 * 24 * 3600));
    }

    /// What is replicated, and what stays on the node. Equal on all nodes of a cluster.
    ReplicationSwitches "replication." {
        /// Which topics are replicated: include = ["a/b"] replicates only these branches, and exclude = ["a/b"] all
        /// others. The remaining topics are in each node's local log and may differ between nodes. This cannot be
        /// changed for an existing cluster.
        topics: ReplicatedTopics = ReplicatedTopics::default(), shown "all";
        /// Whether sessions can move to other nodes. If not, they end with the node that serves them.
        sessions: bool = true;
    }

    /// Files with certificates, as written: all three or none.
    TlsSettings "tls." {
        /// The certificate of the cluster's CA.
        ca: Option<PathBuf> = None, shown "generated, on loopback only";
        /// The node's certificate.
        certificate: Option<PathBuf> = None, shown "generated, on loopback only";
        /// The private key for the certificate.
        key: Option<PathBuf> = None, shown "generated, on loopback only";
    }

    /// How much of the log is kept.
    LogSettings "log." {
        /// The size of one log file.
        segment_bytes: u64 = 64 << 20, from 4 << 20 => 1 << 30;
        /// Retention by size: how much log is kept beyond what snapshots need.
        retain_bytes: u64 = (2 << 30).max(segment_bytes), from segment_bytes => 1 << 50;
        /// Retention by age: how long the log is kept beyond what snapshots need.
        retain_age: Duration = Duration::from_secs(24 * 3600);
        /// The node takes a snapshot when the log has grown by this amount since the last snapshot, or by four times
        /// the size of that snapshot, whichever comes first.
        snapshot_bytes: u64 = (512 << 20).max(segment_bytes), from segment_bytes => 1 << 50;
        /// How often the log and the snapshots are checked for corruption and repaired.
        scrub_interval: Duration = Duration::from_secs(24 * 3600),
            from Duration::from_secs(60) => Duration::from_secs(365 * 24 * 3600);
    }

    /// Who may connect.
    SecuritySettings "security." {
        /// The file that contains the initial password of admin. It is used only when the cluster is bootstrapped.
        /// `quorate admin password` changes the password later.
        admin_password_file: Option<PathBuf> = None, shown "generated and printed once";
        /// Whether clients without credentials may connect and read. This is used only when the cluster is
        /// bootstrapped. `quorate admin anonymous` changes it later.
        anonymous: Option<bool> = None, shown "false";
    }

    /// Bounds of one node.
    LimitSettings "limits." {
        /// The maximum number of connections, and of sessions, that the node serves.
        connections: u32 = 20_000, from 1 => 1_000_000;
        /// The maximum number of commands in flight on the node.
        permits: u32 = 16_384, from 1 => 1 << 20;
        /// The maximum number of commands in flight per session.
        session_in_flight: u32 = 1_024, from 1 => 1_024;
        /// How many events can be queued for a session before it counts as a slow client.
        session_queue_events: u32 = 4_096, from 1 => 1 << 20;
        /// The longest reconnect timeout that a client may ask for.
        session_reconnect_timeout_max: Duration = RECONNECT_TIMEOUT_MAX,
            from Duration::ZERO => RECONNECT_TIMEOUT_MAX;
        /// How long a session waits for its client to reconnect, unless the client requests a different timeout.
        session_reconnect_timeout: Duration =
            Duration::from_secs(60).min(session_reconnect_timeout_max),
            from Duration::ZERO => session_reconnect_timeout_max;
        /// How much memory the node uses to keep recent events.
        journal_bytes: u64 = 64 << 20, from 1 << 20 => 1 << 40;
        /// The memory that the node plans with. The two limits below follow from it.
        memory_bytes: Option<u64> = None, shown "what the machine or container has",
            from Some(64 << 20) => Some(1 << 50);
        /// The largest state that the node can hold. The cluster's limit is the smallest among its voters.
        state_bytes: Option<u64> = None, shown "follows from the memory",
            from Some(1 << 20) => Some(1 << 50);
        /// The memory for slow readers and readers of the past, all together.
        reader_bytes: Option<u64> = None, shown "follows from the memory",
            from Some(1 << 20) => Some(1 << 50);
    }

    /// What is logged, and in which format.
    TelemetrySettings "telemetry." {
        /// The format of log lines: human or json.
        log_format: LogFormat = LogFormat::Human;
        /// The log level, or filter directives such as info,quorate::peer=debug.
        log_filter: String = "info".to_owned();
        /// The OpenTelemetry (OTLP over HTTP) endpoint for traces. Requires a binary built with the feature `otlp`.
        otlp: Option<hyper::Uri> = None, shown "off";
        /// The sampling rate: one in this many commands is traced. With 0, a command is traced only if its
        /// `traceparent` requests it.
        trace_one_in: u32 = 1_000;
    }
}

impl Copy for LimitSettings {}

impl Default for LimitSettings {
    fn default() -> Self {
        Self::read(&Written::default()).expect("the defaults are within their ranges")
    }
}

/// What must hold before the client port opens. Sessions always wait until the node has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartWhen {
    /// Everything that was acknowledged before this node's start has been applied here. One log
    /// restores configuration and topics, so both are complete at this moment.
    pub caught_up: bool,
    /// The node sees a quorum.
    pub quorum: bool,
}

impl StartWhen {
    /// All of it.
    pub const ALL: Self = Self { caught_up: true, quorum: true };
}

/// What a node becomes when it joins a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    /// It votes once it has caught up.
    Voter,
    /// It serves clients and never votes.
    Replica,
}

/// What a node does when it loses contact with the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnQuorumLoss {
    /// Suspends its sessions, refuses writes, resumes automatically.
    Suspend,
    /// Drains, flushes and exits with 75.
    Shutdown,
}

/// What a message of MQTT that is not retained does if its name has no topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissingTopic {
    /// Subscribers receive it, and no topic is kept.
    Pass,
    /// It adds the topic, without a value.
    Create,
    /// It is refused.
    Refuse,
}

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// Files with certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The cluster's authority.
    pub ca: PathBuf,
    /// The node's certificate.
    pub certificate: PathBuf,
    /// The private key for the certificate.
    pub key: PathBuf,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Human,
    /// One JSON object per line.
    Json,
}

/// The flags of `run`; each overrides the file.
#[derive(Debug, Clone, Default)]
pub struct RunFlags {
    /// `--name`
    pub name: Option<String>,
    /// `--dir`, relative to the working directory.
    pub dir: Option<PathBuf>,
    /// `--listen`
    pub listen: Option<String>,
    /// `--peer-listen`
    pub peer_listen: Option<String>,
    /// `--http`
    pub http: Option<String>,
    /// `--web`
    pub web: Option<String>,
    /// `--seeds`
    pub seeds: Option<Vec<String>>,
    /// `--expect`
    pub expect: Option<i64>,
}

impl Default for MqttSettings {
    fn default() -> Self {
        Self::read(&Written::default()).expect("the defaults are within their ranges")
    }
}

impl MqttSettings {
    /// The addresses that are set, with their keys.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let both = [("mqtt.listen", self.listen), ("mqtt.tls_listen", self.tls_listen)];
        both.into_iter().filter_map(|(key, address)| Some((key, address?)))
    }
}

impl NodeSettings {
    /// Reads the file, if there is one, adds environment variables and flags, and checks all of it.
    ///
    /// # Errors
    /// [`ConfigError`], exit code 2.
    pub fn load(path: Option<&Path>, flags: &RunFlags) -> Result<Self, ConfigError> {
        let mut written = match path {
            Some(path) => {
                let text = read_text(path)
                    .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
                Self::written(&text, path)?
            }
            None => Written::default(),
        };
        let variables = Variables::apply(std::env::vars_os(), &mut written)?;
        let data = written.base.join("data");
        let mut settings = Self::of(written, flags).map_err(|error| variables.explain(error))?;
        if flags.dir.is_none() {
            variables.check_directory(&settings.dir, &data.join(settings.name.as_str()))?;
        }
        settings.warnings.extend(variables.warnings);
        Ok(settings)
    }

    /// The same from the text of the file at `path`, without environment variables.
    ///
    /// # Errors
    /// [`ConfigError`], exit code 2.
    pub fn parse(text: &str, path: &Path, flags: &RunFlags) -> Result<Self, ConfigError> {
        Self::of(Self::written(text, path)?, flags)
    }

    fn written(text: &str, path: &Path) -> Result<Written, ConfigError> {
        let table =
            toml::from_str(text).map_err(|error| ConfigError::syntax(path, text, &error))?;
        refuse_unknown(path, &table, &known_keys())?;
        Ok(Written { table, base: directory_of(path) })
    }

    fn of(mut written: Written, flags: &RunFlags) -> Result<Self, ConfigError> {
        for (key, text) in [
            ("name", &flags.name),
            ("client.listen", &flags.listen),
            ("peer.listen", &flags.peer_listen),
            ("http.listen", &flags.http),
            ("web.listen", &flags.web),
        ] {
            if let Some(text) = text {
                written.set(key, text.as_str().into());
            }
        }
        if let Some(seeds) = &flags.seeds {
            written.set("cluster.seeds", seeds.clone().into());
        }
        if let Some(expect) = flags.expect {
            written.set("cluster.expect", expect.into());
        }
        if let Some(seeds) = written.get("cluster.seeds").and_then(|seeds| seeds.as_array()) {
            let seeds = seed_ranges::expanded(seeds)?;
            written.set("cluster.seeds", seeds.into());
        }
        // First: without it the error would be about the quorum, whose range depends on it.
        let seeds = written.get("cluster.seeds").and_then(|seeds| seeds.as_array());
        let has_others = seeds.is_some_and(|seeds| !seeds.is_empty())
            || written.get("cluster.multicast").is_some();
        if has_others && written.get("cluster.expect").is_none() {
            return Err(ConfigError::Missing {
                key: "cluster.expect",
                fix: "with seeds or multicast, set it to the number of nodes that bootstrap the cluster, \
                     including this one",
            });
        }
        let IdentitySettings { name, dir } = IdentitySettings::read(&written)?;
        let mut settings = Self {
            name,
            dir: flags.dir.clone().unwrap_or(dir),
            node: MachineSettings::read(&written)?,
            client: ClientListenSettings::read(&written)?,
            peer: PeerListenSettings::read(&written)?,
            http: HttpSettings::read(&written)?,
            web: WebSettings::read(&written)?,
            requires_web_port: written.get("web.listen").is_some(),
            mqtt: MqttSettings::read(&written)?,
            cluster: ClusterSettings::read(&written)?,
            replication: ReplicationSwitches::read(&written)?,
            tls: tls_files(TlsSettings::read(&written)?)?,
            log: LogSettings::read(&written)?,
            security: SecuritySettings::read(&written)?,
            limits: LimitSettings::read(&written)?,
            telemetry: TelemetrySettings::read(&written)?,
            warnings: Vec::new(),
        };
        settings.warnings = check(&settings)?;
        Ok(settings)
    }

    /// A `node.toml` with these settings, each key with its meaning and default.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut out = String::new();
        let mut section = "";
        let derived = self.derived_limits();
        for row in self.rows() {
            let (of, name) = row.key.split_once('.').unwrap_or(("", row.key));
            if of != section {
                section = of;
                // Writing to a string cannot fail, here and below.
                let _ = writeln!(out, "\n[{section}]");
            }
            let _ = writeln!(out, "#{} Default: {}", row.meaning, row.default);
            let _ = match (row.value, derived.get(row.key)) {
                (Some(value), _) => writeln!(out, "{name} = {value}"),
                // A comment, so that a saved file still adapts to the memory of its machine.
                (None, Some(size)) => writeln!(out, "# {name} is not set; here it is {size}"),
                (None, None) => writeln!(out, "# {name} is not set"),
            };
        }
        out
    }

    /// The limits that are not set and follow from the memory of this process, by key, in whole mebibytes.
    #[must_use]
    pub fn derived_limits(&self) -> BTreeMap<&'static str, String> {
        let (limits, plan) = (&self.limits, MemoryPlan::of(&self.limits));
        [
            ("limits.memory_bytes", limits.memory_bytes, plan.total_bytes),
            ("limits.state_bytes", limits.state_bytes, plan.state_bytes),
            ("limits.reader_bytes", limits.reader_bytes, plan.reader_bytes),
        ]
        .into_iter()
        .filter(|(_, set, _)| set.is_none())
        .map(|(key, _, bytes)| (key, bytes_text(bytes >> 20 << 20)))
        .collect()
    }

    /// A JSON object with the values by key, as in `client.listen`. It lacks what is not set.
    #[must_use]
    pub fn to_json(&self) -> String {
        let set = self.rows().into_iter().filter_map(|row| Some((row.key, row.value?)));
        serde_json::json!(set.collect::<BTreeMap<_, _>>()).to_string()
    }

    fn rows(&self) -> Vec<Row> {
        let defaults = Self::of(Written::default(), &RunFlags::default());
        let defaults = defaults.expect("the defaults are legal");
        let identity = |of: &Self| IdentitySettings { name: of.name.clone(), dir: of.dir.clone() };
        let tls = |of: &Self| match of.tls.clone() {
            Some(TlsFiles { ca, certificate, key }) => {
                TlsSettings { ca: Some(ca), certificate: Some(certificate), key: Some(key) }
            }
            None => TlsSettings { ca: None, certificate: None, key: None },
        };
        [
            identity(self).rows(&identity(&defaults)),
            self.node.rows(&defaults.node),
            self.client.rows(&defaults.client),
            self.peer.rows(&defaults.peer),
            self.http.rows(&defaults.http),
            self.web.rows(&defaults.web),
            self.mqtt.rows(&defaults.mqtt),
            self.cluster.rows(&defaults.cluster),
            self.replication.rows(&defaults.replication),
            tls(self).rows(&tls(&defaults)),
            self.log.rows(&defaults.log),
            self.security.rows(&defaults.security),
            self.limits.rows(&defaults.limits),
            self.telemetry.rows(&defaults.telemetry),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
