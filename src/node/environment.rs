//! What a node runs on: the operating system, or a machine of a simulated world.

use std::sync::Arc;

use quorate_storage::Disk;
use quorate_storage::disk::RealDisk;
use quorate_storage::index::IndexLocation;
use tokio::sync::watch;

use quorate_replication::{BootstrapSettings, Replication};
use quorate_runtime::clock::Clock;
use quorate_runtime::config::settings::NodeSettings;
use quorate_runtime::telemetry::prometheus::Recorder;
use quorate_transport::tls::{Authority, Identity};

/// What a node runs on.
#[derive(Debug)]
pub struct Environment {
    /// The disk with the node's directory.
    pub disk: Arc<dyn Disk>,
    /// The clock of all its parts.
    pub clock: Clock,
    /// How it is reached.
    pub network: Network,
    /// Location of the log's index.
    pub index: IndexLocation,
}

/// How a node is reached, and where its certificates come from.
#[derive(Debug)]
pub enum Network {
    /// The operating system's. The node locks its directory, reads certificates and the first
    /// password from the files that its settings name, and serves health and metrics over HTTP.
    System {
        /// The metrics to serve; without them `/metrics` is 404.
        recorder: Option<Recorder>,
    },
    /// That of the simulated [host](quorate_runtime::simulated_host) on which the node is started. It has no files
    /// beside its disk, and no HTTP.
    #[doc(hidden)]
    Simulated(Box<SimulatedNode>),
}

/// What a simulated node has instead of files, and limits that a short run is to reach.
#[doc(hidden)]
#[derive(Debug)]
pub struct SimulatedNode {
    /// The node's certificate and key.
    pub identity: Identity,
    /// The cluster's authority.
    pub authority: Authority,
    /// Values of the bootstrap command.
    pub bootstrap: BootstrapSettings,
    /// Maximum of entries in one request to a follower.
    pub request_entries: u64,
    /// A planted fault: see [`Timing`](quorate_replication::Timing).
    pub are_deadlines_short: bool,
    /// Receives the node's replication as soon as that runs: a node may lead before its start has ended.
    pub replication: watch::Sender<Option<Replication>>,
}

impl Environment {
    /// The operating system, with the index in the node's directory.
    #[must_use]
    pub fn system(settings: &NodeSettings, recorder: Option<Recorder>) -> Self {
        Self {
            disk: Arc::new(RealDisk),
            clock: Clock::system(),
            network: Network::System { recorder },
            index: IndexLocation::Folder(settings.dir.join("index")),
        }
    }
}
