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
use super::seed_ranges;
use super::table::{Row, Written, default_text, directory_of, settings, within};
use super::text_file::read_text;
use super::value::SettingValue;
use super::variables::Variables;
use quorate_model::node::address::{NodeAddress, WebAddress};
use quorate_model::node::feature_level::FeatureLevel;
use quorate_model::node::name::NodeName;
use quorate_model::topic::replicated::ReplicatedTopics;
use quorate_model::topic::specification::TopicType;

/// The settings of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSettings {
    /// The node's name, as in its certificate.
    pub name: NodeName,
    /// The node's own directory.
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

settings! { written;
    /// Which node this is.
    IdentitySettings "" {
        /// The node's name, as in its certificate.
        name: NodeName = NodeName::parse("n1").expect("the name is legal");
        /// The node's own directory.
        dir: PathBuf = written.base.join("data").join(name.as_str()), shown "data/NAME";
    }

    /// How a node uses its machine.
    MachineSettings "node." {
        /// Threads that serve clients. Replication has two more.
        workers: Option<u32> = None, shown "the cores that it may use", from Some(1) => Some(1_024);
    }

    /// Where and when a node serves clients.
    ClientListenSettings "client." {
        /// UDP address for clients; port 0 takes any free one.
        listen: SocketAddr = loopback(7400);
        /// The address that clients are sent to.
        advertise: Option<NodeAddress> = None, shown "as listen";
        /// What must hold before the client port opens. Until the node has caught up, an open port
        /// sends clients on to other nodes.
        start_when: StartWhen = StartWhen::ALL, shown "both";
        /// Addresses or networks that many clients share (load balancers, NAT): limits by address
        /// do not apply there.
        proxies: Vec<IpNet> = Vec::new(), shown "none";
        /// Clients may show a certificate of the cluster's authority instead of a password: its subject is
        /// their principal. `quorate cert client` makes one.
        certificates: bool = false;
        /// The longest UDP payload to and from clients. On a network with jumbo frames longer packets make deliveries
        /// cheaper, and connecting dearer.
        packet_bytes: u32 = 1_452, from 1_200 => 6_000;
        /// After restarts and failures the node asks clients that came from other nodes to move on, until sessions are
        /// spread evenly.
        rebalance: bool = true;
    }

    /// Where a node listens for other nodes.
    PeerListenSettings "peer." {
        /// UDP address for peers; port 0 takes any free one.
        listen: SocketAddr = loopback(7401);
        /// The address that peers are sent to.
        advertise: Option<NodeAddress> = None, shown "as listen";
    }

    /// Where a node serves health, metrics and status.
    HttpSettings "http." {
        /// TCP address for health, metrics and status, without authentication.
        listen: SocketAddr = loopback(7402);
    }

    /// Where a node serves browsers.
    WebSettings "web." {
        /// TCP address for browsers and scripts: WebSocket, REST, event streams and the console; port 0 takes any
        /// free one.
        listen: SocketAddr = loopback(7403);
        /// The address that browsers are sent to, as in `https://n1.example:7403`.
        advertise: Option<WebAddress> = None, shown "as listen";
        /// HTTP without encryption, on loopback only: for development, and behind a proxy that encrypts. Without
        /// certificates of your own it is always so.
        plain: bool = false;
        /// The certificate for browsers, who refuse those that are valid for more than 825 days. `quorate cert web`
        /// makes one. Without it a node that finds the key of tls.ca beside it makes its own.
        certificate: Option<PathBuf> = None, shown "made by the node, or tls.certificate";
        /// Its private key.
        key: Option<PathBuf> = None, shown "as certificate";
        /// Origins of pages that may use the node, as in `https://app.example`, beside the nodes' own.
        origins: Vec<WebAddress> = Vec::new(), shown "none";
    }

    /// Where and how a node serves MQTT.
    MqttSettings "mqtt." {
        /// TCP address for MQTT without encryption; the usual port is 1883.
        listen: Option<SocketAddr> = None, shown "off";
        /// TCP address for MQTT over TLS, with the certificate for browsers; the usual port is 8883.
        tls_listen: Option<SocketAddr> = None, shown "off";
        /// Where clients reach `mqtt.listen` of this node. Other nodes name it to their clients when they stop.
        advertise: Option<NodeAddress> = None, shown "none";
        /// The same for `mqtt.tls_listen`.
        tls_advertise: Option<NodeAddress> = None, shown "none";
        /// The longest Keep Alive of a client of version 5; zero: any.
        keep_alive_max: Duration = Duration::ZERO,
            from Duration::ZERO => Duration::from_secs(u16::MAX as u64);
        /// Clients do not learn that they lack a permission, and version 3.1.1 acknowledges refused messages.
        hide_refusals: bool = false;
        /// Messages with QoS 1 or 2 that a client of version 5 may have unacknowledged.
        receive_maximum: u32 = 64, from 1 => u16::MAX as u32;
        /// Messages a second that the clients of one principal may publish at this node; further ones wait.
        publish_rate_max: Option<u32> = None, shown "no limit", from Some(1) => Some(1_000_000);
        /// Retained messages a second that this node sends to the new subscriptions of one principal; further ones wait.
        retained_rate_max: u32 = 100_000, from 128 => 100_000_000;
        /// Topics in the cluster that the messages and wills of one principal may have added.
        topics_max: u32 = 1_000_000, from 0 => u32::MAX;
        /// Filters that begin with a wildcard, in all sessions of one principal.
        leading_wildcards_max: u32 = 1_024, from 0 => u32::MAX;
        /// What a message that is not retained does if its name has no topic.
        missing_topic: MissingTopic = MissingTopic::Pass;
        /// The type of the topics that messages add.
        topic_type: Option<TopicType> = None, shown "by the message";
    }

    /// How the cluster is bootstrapped, its quorum and its timers.
    ClusterSettings "cluster." {
        /// Peer addresses at which other nodes may be; the node's own may be among them. 10.0.0.3-7:7401
        /// is five addresses.
        seeds: Vec<NodeAddress> = Vec::new(), shown "none";
        /// Nodes on the local network that have the same name here find each other by multicast DNS, in
        /// addition to seeds.
        multicast: Option<String> = None, shown "off";
        /// How many nodes bootstrap the cluster: its initial voters. Required with seeds. With 0 the
        /// node never bootstraps one and only joins; an empty node that reaches a cluster joins it
        /// in any case.
        expect: u32 = 1, from 0 => 7;
        /// What the node becomes when it joins: voter, or replica, which serves clients and never
        /// votes.
        role: NodeRole = NodeRole::Voter;
        /// The name of the member from which a replica gets the log.
        upstream: Option<NodeName> = None, shown "the leader";
        /// Voters that must be connected for the cluster to serve.
        quorum: Option<u32> = None, shown "a majority",
            from Some(expect / 2 + 1) => Some(if expect == 0 { 7 } else { expect });
        /// Without a quorum: suspend (sessions wait, writes are refused) or shutdown (exit code 75).
        on_quorum_loss: OnQuorumLoss = OnQuorumLoss::Suspend;
        /// The newest feature level that the node agrees to. The cluster uses the highest one that all its
        /// members agree to; a member's cannot be lowered below it again.
        feature_level: u32 = u32::from(FeatureLevel::NEWEST.0), from 1 => u32::from(FeatureLevel::NEWEST.0);
        /// Between two heartbeats of a leader. This and the next four are times on a quick network; nodes that are far
        /// apart or flush slowly lengthen them by themselves.
        heartbeat: Duration = Duration::from_millis(50), from HEARTBEAT_MIN => HEARTBEAT_MAX;
        /// When the leader's lease is over, another node campaigns after at least this time: 3 heartbeats or more.
        election_min: Duration = Duration::from_millis(150), from heartbeat * 3 => TIMEOUT_MAX;
        /// And after at most this time: half as long again as election_min or more. Also the lease that each
        /// heartbeat gives the leader.
        election_max: Duration = Duration::from_millis(300), from election_min * 3 / 2 => TIMEOUT_MAX;
        /// After this time without a quorum a node stops serving.
        quorum_timeout: Duration = election_max * 2, shown "twice election_max",
            from election_max * 2 => TIMEOUT_MAX;
        /// After this time without contact to a node its sessions are detached: twice election_max
        /// or more.
        node_lost_timeout: Duration = Duration::from_secs(2).max(election_max * 2),
            from election_max * 2 => TIMEOUT_MAX;
        /// After this time without contact to a member it is removed, unless fewer than three voters
        /// would remain. Longer than any restart or repair of a machine takes.
        dead_member_timeout: Option<Duration> = None, shown "never",
            from Some(Duration::from_secs(60)) => Some(Duration::from_secs(365 * 24 * 3600));
    }

    /// What is replicated, and what stays on the node. Equal on all nodes of a cluster.
    ReplicationSwitches "replication." {
        /// Topics that are replicated: include = ["a/b"] only these branches, exclude = ["a/b"] all others. The
        /// rest is in each node's local log, and may differ from node to node. It cannot be changed for an existing
        /// cluster.
        topics: ReplicatedTopics = ReplicatedTopics::default(), shown "all";
        /// Whether sessions can move to other nodes. If not, they end with the node that serves them.
        sessions: bool = true;
    }

    /// Files with certificates, as written: all three or none.
    TlsSettings "tls." {
        /// The cluster's certificate authority.
        ca: Option<PathBuf> = None, shown "generated, on loopback only";
        /// The node's certificate.
        certificate: Option<PathBuf> = None, shown "generated, on loopback only";
        /// Its private key.
        key: Option<PathBuf> = None, shown "generated, on loopback only";
    }

    /// How much of the log is kept.
    LogSettings "log." {
        /// Size of one file of the log.
        segment_bytes: u64 = 64 << 20, from 4 << 20 => 1 << 30;
        /// Log kept beyond what snapshots need, by size.
        retain_bytes: u64 = (2 << 30).max(segment_bytes), from segment_bytes => 1 << 50;
        /// Log kept beyond what snapshots need, by age.
        retain_age: Duration = Duration::from_secs(24 * 3600);
        /// A snapshot is taken when the log since the last one is four times its size, or this long,
        /// whichever comes first.
        snapshot_bytes: u64 = (512 << 20).max(segment_bytes), from segment_bytes => 1 << 50;
        /// The log and the snapshots are read this often to find and repair what the disk has lost.
        scrub_interval: Duration = Duration::from_secs(24 * 3600),
            from Duration::from_secs(60) => Duration::from_secs(365 * 24 * 3600);
    }

    /// Who may connect.
    SecuritySettings "security." {
        /// File with the first password of admin; used once, when the cluster is bootstrapped.
        /// `quorate admin password` changes it.
        admin_password_file: Option<PathBuf> = None, shown "generated and printed once";
        /// Whether clients without credentials may read; used once, when the cluster is
        /// bootstrapped. `quorate admin anonymous` changes it.
        anonymous: Option<bool> = None, shown "false";
    }

    /// Bounds of one node.
    LimitSettings "limits." {
        /// Connections of clients, and sessions that the node serves.
        connections: u32 = 20_000, from 1 => 1_000_000;
        /// Proposals in flight on this node.
        permits: u32 = 16_384, from 1 => 1 << 20;
        /// Requests in flight per session.
        session_in_flight: u32 = 1_024, from 1 => 1_024;
        /// Events that wait for one session before it lags.
        session_queue_events: u32 = 4_096, from 1 => 1 << 20;
        /// The longest reconnect timeout that a client may ask for.
        session_reconnect_timeout_max: Duration = RECONNECT_TIMEOUT_MAX,
            from Duration::ZERO => RECONNECT_TIMEOUT_MAX;
        /// How long a session waits for its client, unless the client asks for another time.
        session_reconnect_timeout: Duration =
            Duration::from_secs(60).min(session_reconnect_timeout_max),
            from Duration::ZERO => session_reconnect_timeout_max;
        /// Recent events kept in memory.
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
        /// Format of log lines: human or json.
        log_format: LogFormat = LogFormat::Human;
        /// Which lines are logged: a level, or directives such as info,quorate::peer=debug.
        log_filter: String = "info".to_owned();
        /// Where traces are sent by OTLP over HTTP; needs a program with the feature `otlp`.
        otlp: Option<hyper::Uri> = None, shown "off";
        /// One in so many commands is traced; with 0 only those whose `traceparent` asks for it.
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

/// Files with certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The cluster's authority.
    pub ca: PathBuf,
    /// The node's certificate.
    pub certificate: PathBuf,
    /// Its private key.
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
        for row in self.rows() {
            let (of, name) = row.key.split_once('.').unwrap_or(("", row.key));
            if of != section {
                section = of;
                // Writing to a string cannot fail, here and below.
                let _ = writeln!(out, "\n[{section}]");
            }
            let _ = writeln!(out, "#{} Default: {}", row.meaning, row.default);
            let _ = match row.value {
                Some(value) => writeln!(out, "{name} = {value}"),
                None => writeln!(out, "# {name} is not set"),
            };
        }
        out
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
