//! A node's validated configuration: every value is valid, every default filled in.
//!
//! This file has the table of settings, from which the struct of each section is made.

mod load;
mod node;
mod print;
mod store_url;
mod value_types;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;

pub use self::load::RunFlags;
pub use self::node::{NodeSettings, TlsFiles};
pub use self::store_url::{StoreUrl, StoreUrlError};
pub use self::value_types::{
    LogFormat, MissingTopic, NodeRole, OnQuorumLoss, PollLimit, StartWhen, TlsVersion,
};
use super::error::ConfigError;
use super::table::{Row, Written, default_text, settings, within};
use super::value::SettingValue;
use crate::polling::POLL_MAX;
use quorate_model::node::address::{NodeAddress, WebAddress};
use quorate_model::node::feature_level::FeatureLevel;
use quorate_model::node::name::NodeName;
use quorate_model::topic::replicated::ReplicatedTopics;
use quorate_model::topic::specification::TopicType;

/// The default of `node.poll`: longer than a client on the same network takes to answer.
const POLL_DEFAULT: Duration = Duration::from_micros(200);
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
        #[see = "docs/operate/data-directory.md"]
        dir: PathBuf = written.base.join("data").join(name.as_str()), shown "data/NAME";
    }

    /// How a node uses its machine.
    MachineSettings "node." {
        /// The number of threads that serve clients. Replication uses one additional thread.
        #[see = "docs/operate/tuning.md#how-a-node-uses-its-cores"]
        workers: Option<u32> = None, shown "the cores that it may use", from Some(1) => Some(1_024);
        /// How long a worker polls the network after it has sent a packet, before it sleeps. The maximum is 1ms, and 0 turns
        /// polling off.
        #[see = "docs/operate/tuning.md#polling"]
        poll: PollLimit = PollLimit(POLL_DEFAULT), from PollLimit(Duration::ZERO) => PollLimit(POLL_MAX);
    }

    /// Where and when a node serves clients.
    ClientListenSettings "client." {
        /// The UDP address for clients. Port 0 picks a free port.
        listen: SocketAddr = loopback(7400);
        /// The address that the cluster gives to clients for this node.
        advertise: Option<NodeAddress> = None, shown "as listen";
        /// The conditions that must be met before the client port opens. Until the node has caught up, an open port
        /// redirects clients to other nodes. The default is `["quorum", "caught-up"]`.
        start_when: StartWhen = StartWhen::ALL, shown "both";
        /// Addresses or networks that many clients share, such as a load balancer or NAT gateway. Per-address limits do
        /// not apply to them.
        #[see = "docs/operate/web-port.md#load-balancers-and-proxies"]
        proxies: Vec<IpNet> = Vec::new(), shown "none";
        /// The addresses or networks of load balancers that begin each TCP connection with a PROXY header (version 1 or
        /// 2). They must send one, and nobody else may.
        #[see = "docs/operate/web-port.md#load-balancers-and-proxies"]
        proxy_protocol: Vec<IpNet> = Vec::new(), shown "none";
        /// The addresses or networks of reverse proxies that append their client's address to X-Forwarded-For.
        #[see = "docs/operate/web-port.md#load-balancers-and-proxies"]
        x_forwarded_for: Vec<IpNet> = Vec::new(), shown "none";
        /// The addresses or networks of reverse proxies that append their client's address to Forwarded (RFC 7239).
        #[see = "docs/operate/web-port.md#load-balancers-and-proxies"]
        forwarded: Vec<IpNet> = Vec::new(), shown "none";
        /// Whether clients may log in with a certificate from the cluster's CA (mTLS) instead of a password. The
        /// certificate's subject is the principal. `quorate cert client` creates one.
        #[see = "docs/secure/credentials.md#client-certificates-mtls"]
        certificates: bool = false;
        /// The maximum UDP payload to and from clients. On a network with jumbo frames, larger packets reduce the CPU
        /// cost per delivery but make connection setup more expensive. The maximum is 6000.
        packet_bytes: u32 = 1_452, from 1_200 => 6_000;
        /// Whether the node asks clients to move in order to rebalance sessions after restarts and failures.
        #[see = "docs/internals/rebalancing.md"]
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
        #[see = "docs/operate/observability.md#health-checks"]
        listen: SocketAddr = loopback(7402);
    }

    /// Where a node serves browsers.
    WebSettings "web." {
        /// The TCP address of the web port, which serves the console, the HTTP API, event streams and WebSockets. Port
        /// 0 picks a free port.
        #[see = "docs/operate/web-port.md"]
        listen: SocketAddr = loopback(7403);
        /// The URL that the cluster gives to browsers for this node, such as `https://n1.example:7403`.
        advertise: Option<WebAddress> = None, shown "as listen";
        /// Whether to serve unencrypted HTTP, for development or behind a reverse proxy that terminates TLS. This is
        /// allowed on loopback only. Without tls settings, the web port is always unencrypted.
        #[see = "docs/operate/web-port.md#behind-a-reverse-proxy"]
        plain: bool = false;
        /// The certificate for browsers, which reject certificates that are valid for more than 825 days. `quorate cert
        /// web` creates one. If this is not set and the CA's key is next to tls.ca, the node creates one itself.
        #[see = "docs/secure/certificates.md#certificates-for-browsers"]
        certificate: Option<PathBuf> = None, shown "made by the node, or tls.certificate";
        /// The private key for the certificate.
        key: Option<PathBuf> = None, shown "as certificate";
        /// The origins of other web pages that may use the node (CORS), such as `https://app.example`.
        #[see = "docs/operate/web-port.md#allowed-origins-cors"]
        origins: Vec<WebAddress> = Vec::new(), shown "none";
    }

    /// Where and how a node serves MQTT.
    MqttSettings "mqtt." {
        /// The TCP address for unencrypted MQTT. The usual port is 1883.
        #[see = "docs/mqtt/connect.md#ports-and-tls"]
        listen: Option<SocketAddr> = None, shown "off";
        /// The TCP address for MQTT over TLS, which uses the certificate for browsers. The usual port is 8883.
        #[see = "docs/mqtt/connect.md#ports-and-tls"]
        tls_listen: Option<SocketAddr> = None, shown "off";
        /// The oldest TLS version that `mqtt.tls_listen` and the web port accept: "1.2" or "1.3".
        #[see = "docs/mqtt/connect.md#devices-with-tls-12"]
        tls_version_min: TlsVersion = TlsVersion::Tls12;
        /// The most plaintext bytes in a TLS record that `mqtt.tls_listen` sends, for devices with small buffers. The
        /// minimum is 512.
        #[see = "docs/mqtt/connect.md#devices-with-tls-12"]
        tls_record_bytes: Option<u32> = None, shown "16384", from Some(512) => Some(16_384);
        /// The address at which clients reach this node's `mqtt.listen`. Other nodes redirect their clients to it when
        /// they stop.
        #[see = "docs/mqtt/sessions.md#when-a-node-stops"]
        advertise: Option<NodeAddress> = None, shown "none";
        /// The address at which clients reach this node's `mqtt.tls_listen`, for the same purpose.
        tls_advertise: Option<NodeAddress> = None, shown "none";
        /// The maximum Keep Alive of an MQTT 5 client. Zero means no limit.
        keep_alive_max: Duration = Duration::ZERO,
            from Duration::ZERO => Duration::from_secs(u16::MAX as u64);
        /// Whether to acknowledge and drop a message that an MQTT 3.1.1 client may not publish, instead of closing the
        /// connection. MQTT 5 clients then receive Unspecified error instead of Not authorized.
        hide_refusals: bool = false;
        /// How many unacknowledged QoS 1 and QoS 2 messages an MQTT 5 client may have. A client is disconnected if it
        /// exceeds the limit with QoS 2 messages. The limit is not enforced for QoS 1. The default is the protocol's
        /// maximum, so CONNACK omits the property. Any other value above 32767 is announced as 32767, because Eclipse
        /// Paho for Java reads it as a signed number.
        receive_maximum: u32 = 65_535, from 1 => u16::MAX as u32;
        /// How many messages per second the clients of one principal may publish on this node. Further messages are
        /// delayed.
        #[see = "docs/secure/limit-users.md#publish-rate"]
        publish_rate_max: Option<u32> = None, shown "no limit", from Some(1) => Some(1_000_000);
        /// How many retained messages per second this node sends to the new subscriptions of one principal. Further
        /// messages are delayed.
        #[see = "docs/reference/limits.md#mqtt"]
        retained_rate_max: u32 = 100_000, from 128 => 100_000_000;
        /// How many topics the messages and wills of one principal may add to the cluster.
        #[see = "docs/reference/limits.md#mqtt"]
        topics_max: u32 = 1_000_000, from 0 => u32::MAX;
        /// How many filters that start with a wildcard one principal may have across all its sessions.
        #[see = "docs/reference/limits.md#mqtt"]
        leading_wildcards_max: u32 = 20_000, from 0 => u32::MAX;
        /// The longest time for which the session of a disconnected MQTT client is kept. If only
        /// `limits.session_reconnect_timeout_max` is set, that limit applies.
        session_expiry_max: Duration = written
            .read("limits.session_reconnect_timeout_max")
            .ok()
            .flatten()
            .map_or(SESSION_EXPIRY, |limit: Duration| limit.min(RECONNECT_TIMEOUT_MAX)),
            from Duration::ZERO => Duration::from_secs(3_650 * 24 * 3600);
        /// How many unacknowledged messages are queued for one session. Further messages are kept only in the log, and
        /// are lost when that part of the log is deleted.
        #[see = "docs/mqtt/sessions.md#queue-limits"]
        queued_messages_max: u32 = 1_000, from 0 => 1_000_000;
        /// The size at which a session's queue takes no further message. The last message that it accepts can take the
        /// queue above this size.
        #[see = "docs/mqtt/sessions.md#queue-limits"]
        queued_bytes_max: u64 = 16 << 20, from 0 => 1 << 40;
        /// How many filters one client may have.
        #[see = "docs/reference/limits.md#mqtt"]
        filters_max: u32 = 20_000, from 0 => 65_536;
        /// How many shared subscriptions one principal may have across all its sessions.
        #[see = "docs/reference/limits.md#mqtt"]
        shared_subscriptions_max: u32 = 20_000, from 0 => 1_000_000;
        /// How many groups of a principal's shared subscriptions may match the same topic name. A group counts once for every
        /// 40 members.
        #[see = "docs/reference/limits.md#mqtt"]
        shared_overlap_max: u32 = 512, from 1 => 50_000;
        /// What to do with a non-retained message whose topic does not exist. The choices are to `pass` it to
        /// subscribers, to `create` the topic, or to `refuse` the message.
        #[see = "docs/reference/mqtt.md#how-topics-are-added-and-removed"]
        missing_topic: MissingTopic = MissingTopic::Pass;
        /// The type of the topics that MQTT messages add. If you set a type, such as "string", payloads that do not
        /// match it are refused.
        #[see = "docs/reference/mqtt.md#how-topics-are-added-and-removed"]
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
        /// an existing cluster. An empty node that reaches an existing cluster always joins it. The maximum is 7.
        expect: u32 = 1, from 0 => 7;
        /// The role that the node takes when it joins: voter or replica. A replica serves clients but never votes. The
        /// node reads this setting only when it first joins the cluster.
        #[see = "docs/operate/edge.md"]
        role: NodeRole = NodeRole::Voter;
        /// The name of the member from which a replica receives the log.
        #[see = "docs/operate/edge.md"]
        upstream: Option<NodeName> = None, shown "the leader";
        /// Whether this voter should be the leader, for example because it is close to the writers. A leader without this
        /// setting hands over to a voter that has it and has been healthy for a minute.
        #[see = "docs/operate/tuning.md#keep-the-leader-near-the-writers"]
        prefer_leader: bool = false;
        /// How many voters must be connected for the cluster to serve clients. A higher value does not make writes more
        /// durable: a write is always acknowledged when a majority has it on disk.
        quorum: Option<u32> = None, shown "a majority",
            from Some(expect / 2 + 1) => Some(if expect == 0 { 7 } else { expect });
        /// What a node does without a quorum. With suspend, sessions wait and writes are refused. With shutdown, the
        /// node exits with code 75.
        on_quorum_loss: OnQuorumLoss = OnQuorumLoss::Suspend;
        /// The highest feature level that the node accepts. The cluster uses the highest level that all members accept.
        /// This setting cannot be lowered below the cluster's level, or below 8.
        #[see = "docs/operate/upgrade.md#feature-levels"]
        feature_level: u32 = u32::from(FeatureLevel::NEWEST.0), from u32::from(FeatureLevel::SERVED.0) => u32::from(FeatureLevel::NEWEST.0);
        /// The interval between the leader's heartbeats. This timer and the next four assume a fast network. Nodes that
        /// are far apart or flush slowly extend them automatically.
        #[see = "docs/operate/tuning.md#election-timers"]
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
        #[see = "docs/operate/members.md#remove-a-node"]
        dead_member_timeout: Option<Duration> = None, shown "never",
            from Some(Duration::from_secs(60)) => Some(Duration::from_secs(365 * 24 * 3600));
    }

    /// What is replicated, and what stays on the node. Equal on all nodes of a cluster.
    ReplicationSwitches "replication." {
        /// Which topics are replicated: include = ["a/b"] replicates only these branches, and exclude = ["a/b"] all
        /// others. The remaining topics are in each node's local log and may differ between nodes. To change this, restart
        /// all nodes together. They refuse the change if an existing topic would move into or out of replication.
        #[see = "docs/guides/local-topics.md"]
        topics: ReplicatedTopics = ReplicatedTopics::default(), shown "all";
        /// Whether sessions can move to other nodes. If not, they end with the node that serves them.
        #[see = "docs/guides/local-topics.md"]
        sessions: bool = true;
    }

    /// Files with certificates, as written: all three or none.
    TlsSettings "tls." {
        /// The certificate of the cluster's CA. A node that listens only on loopback generates all three files if they
        /// are not set.
        ca: Option<PathBuf> = None, shown "generated, on loopback only";
        /// The node's certificate.
        #[see = "docs/secure/certificates.md"]
        certificate: Option<PathBuf> = None, shown "generated, on loopback only";
        /// The private key for the certificate.
        key: Option<PathBuf> = None, shown "generated, on loopback only";
    }

    /// How much of the log is kept.
    LogSettings "log." {
        /// The size of one log file. On a small disk, the node reduces this size to 1/32 of the disk's capacity.
        segment_bytes: u64 = 64 << 20, from 4 << 20 => 1 << 30;
        /// Retention by size: how much log is kept beyond what snapshots need.
        #[see = "docs/operate/data-directory.md#disk-space-and-log-retention"]
        retain_bytes: u64 = (2 << 30).max(segment_bytes), from segment_bytes => 1 << 50;
        /// Retention by age: how long the log is kept beyond what snapshots need.
        #[see = "docs/operate/data-directory.md#disk-space-and-log-retention"]
        retain_age: Duration = Duration::from_secs(24 * 3600);
        /// The node takes a snapshot when the log has grown by this amount since the last snapshot, or by four times
        /// the size of that snapshot, whichever comes first.
        #[see = "docs/operate/data-directory.md#automatic-snapshots"]
        snapshot_bytes: u64 = (2 << 30).max(segment_bytes), from segment_bytes => 1 << 50;
        /// How often the log and the snapshots are checked for corruption and repaired.
        scrub_interval: Duration = Duration::from_secs(24 * 3600),
            from Duration::from_secs(60) => Duration::from_secs(365 * 24 * 3600);
    }

    /// Where and how often the leader uploads the continuous backup.
    BackupSettings "backup." {
        /// The store for the continuous backup: a directory, `file:///PATH` or `s3://BUCKET/PREFIX`. Use the same store
        /// on all voters. The node creates a missing directory, but an S3 bucket must exist.
        #[see = "docs/operate/backup.md#continuous-backup"]
        url: Option<StoreUrl> = None, shown "off";
        /// The name of this cluster's history in the store, such as `production`. Use the same name on all voters.
        #[see = "docs/operate/restore.md#several-clusters-in-one-store"]
        name: Option<NodeName> = None, shown "default";
        /// How often the leader uploads the newly committed log entries. The range is 100ms to 5m.
        interval: Duration = Duration::from_secs(10), from Duration::from_millis(100) => Duration::from_secs(300);
        /// How often the leader uploads a snapshot, if the state has changed. A restore replays the entries since the
        /// preceding snapshot.
        snapshot_interval: Duration = Duration::from_secs(24 * 3600),
            from Duration::from_secs(1) => Duration::from_secs(365 * 24 * 3600);
        /// How far back a restore must be possible. Objects that no such restore needs are deleted.
        retain: Duration = Duration::from_secs(7 * 24 * 3600),
            from Duration::from_secs(1) => Duration::from_secs(36_500 * 24 * 3600);
        /// A file with the credentials for S3, in the format of ~/.aws/credentials.
        #[see = "docs/operate/backup.md#credentials-for-s3"]
        credentials_file: Option<PathBuf> = None, shown "the AWS variables";
        /// Whether a node without an access key may ask the cloud for the credentials of its IAM role.
        #[see = "docs/operate/backup.md#credentials-for-s3"]
        iam_role: bool = false;
    }

    /// Who may connect.
    SecuritySettings "security." {
        /// The file that contains the initial password of admin. It is used only when the cluster is bootstrapped.
        /// `quorate admin password` changes the password later.
        admin_password_file: Option<PathBuf> = None, shown "generated and printed once";
        /// Whether clients without credentials may connect and read. The cluster adopts the value when it is
        /// bootstrapped, and `quorate admin anonymous` changes it later. A node on which it is explicitly false never
        /// admits clients by that permission.
        anonymous: Option<bool> = None, shown "false";
    }

    /// Bounds of one node.
    LimitSettings "limits." {
        /// The connections that any client may fill. Another quarter is reserved for small users and administrators.
        connections: u32 = 20_000, from 1 => 1_000_000;
        /// The maximum number of commands in flight on the node. A command is in flight from when the node accepts it
        /// until the node answers.
        #[see = "docs/secure/limit-users.md#fairness-among-principals"]
        permits: u32 = 16_384, from 1 => 1 << 20;
        /// The maximum number of commands in flight per session.
        session_in_flight: u32 = 1_024, from 1 => 1_024;
        /// How many writes per second the clients of one principal may send to this node, over all protocols.
        #[see = "docs/secure/limit-users.md#publish-rate"]
        publish_rate_max: Option<u32> = None, shown "no limit", from Some(1) => Some(1_000_000);
        /// How many events can be queued for a session before it counts as a slow client.
        #[see = "docs/guides/failover.md#slow-clients"]
        session_queue_events: u32 = 4_096, from 1 => 1 << 20;
        /// The longest reconnect timeout that a client may ask for.
        session_reconnect_timeout_max: Duration = RECONNECT_TIMEOUT_MAX,
            from Duration::ZERO => RECONNECT_TIMEOUT_MAX;
        /// How long a session waits for its client to reconnect, unless the client requests a different timeout.
        #[see = "docs/guides/failover.md#session-states"]
        session_reconnect_timeout: Duration =
            Duration::from_secs(60).min(session_reconnect_timeout_max),
            from Duration::ZERO => session_reconnect_timeout_max;
        /// How much memory the node uses to keep recent events.
        journal_bytes: u64 = 64 << 20, from 1 << 20 => 1 << 40;
        /// The amount of memory from which the node calculates state_bytes, reader_bytes and the room for connections. Set it if the node shares
        /// its machine with other programs.
        #[see = "docs/operate/sizing.md#memory"]
        memory_bytes: Option<u64> = None, shown "what the machine or container has",
            from Some(64 << 20) => Some(1 << 50);
        /// The largest state that the node can hold. The cluster's limit is the smallest among its voters.
        #[see = "docs/operate/sizing.md#the-state-limit"]
        state_bytes: Option<u64> = None, shown "follows from the memory",
            from Some(1 << 20) => Some(1 << 50);
        /// The total memory that the node uses to serve slow clients and clients that read past events.
        #[see = "docs/internals/readers.md"]
        reader_bytes: Option<u64> = None, shown "follows from the memory",
            from Some(1 << 20) => Some(1 << 50);
    }

    /// What is logged, and in which format.
    TelemetrySettings "telemetry." {
        /// The format of log lines: human or json.
        log_format: LogFormat = LogFormat::Human;
        /// The log level, or filter directives such as `info,quorate_replication::peer=debug`.
        log_filter: String = "info".to_owned();
        /// The OpenTelemetry (OTLP over HTTP) endpoint for traces. Requires a binary built with the feature `otlp`.
        #[see = "docs/operate/observability.md#traces"]
        otlp: Option<hyper::Uri> = None, shown "off";
        /// The sampling rate: one in this many commands is traced. With 0, a command is traced only if its
        /// `traceparent` requests it.
        #[see = "docs/operate/observability.md#traces"]
        trace_one_in: u32 = 1_000;
    }
}

impl Copy for LimitSettings {}

impl Default for LimitSettings {
    fn default() -> Self {
        Self::read(&Written::default()).expect("the defaults are within their ranges")
    }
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

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
