//! All sections of a node's settings together.

use std::path::PathBuf;

use quorate_model::node::name::NodeName;

use super::{
    BackupSettings, ClientListenSettings, ClusterSettings, HttpSettings, LimitSettings,
    LogSettings, MachineSettings, MqttSettings, PeerListenSettings, ReplicationSwitches,
    SecuritySettings, TelemetrySettings, WebSettings,
};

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
    /// Where and how often the leader uploads the continuous backup.
    pub backup: BackupSettings,
    /// Who may connect.
    pub security: SecuritySettings,
    /// Bounds of one node.
    pub limits: LimitSettings,
    /// What is logged, and in which format.
    pub telemetry: TelemetrySettings,
    /// Legal but questionable settings, as text; logged at the start and shown by `config check`.
    pub warnings: Vec<String>,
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
