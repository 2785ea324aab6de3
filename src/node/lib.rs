//! One node: builds the parts, wires them, starts and stops them in order.
//!
//! | part | tasks and threads | module |
//! |---|---|---|
//! | replication | log writer, mesh, lanes, proposer, quorum watch, cluster duties, snapshotter, scrubber | `replication/start/` |
//! | gateway | listeners, fan-out, orphan reaper, one task per client and its writers | `gateway/lib.rs` |
//! | probes | HTTP server, metrics tidier | `web/probes/mod.rs` |
//! | links | remote servers, and a link for each while this node leads | `remotes/mod.rs` |
//! | continuous backup | `backup upload`, a thread that works while this node leads; `backup lag` | `archive/service.rs` |
//! | node | `certificate`: reloads it, warns of its expiry; `addresses`: sends the gateway the members' addresses for clients and for browsers; `health`: the result of probes; `quorum duty`: `on_quorum_loss = "shutdown"`; `notes`: `pid` and `ports.json` while there is no space for them; `password requests`: those of `quorate node password`; `metric collectors`: counts when somebody reads metrics | `start.rs`, `addresses.rs`, `shutdown.rs`, `health.rs`, `directory/`, `gateway/metrics/figures.rs` |
//!
//! The gateway runs on the node's workers (`supervisor/workers.rs`), all else on the runtime that starts the node.
//!
//! Start: directory lock, certificates, probes, replication (the bootstrap waits for the other
//! founders without a time limit), the node's own start in the log, then the ports for clients and browsers.
//! Stop, in reverse: commands in flight are answered and clients redirected, leadership is
//! transferred, the log is flushed and closed, the probes stop last. All waits for clients and other
//! nodes together are limited to 0.9 s: `CLIENT_PATIENCE`, `COMMAND_PATIENCE`, and those for a
//! successor (`replication/stop.rs`) and for the peers' farewell (`peer/mesh.rs`). What is on its way to
//! this node's own disk is waited for longer, and a leader's final backup upload for up to 1 s.

mod addresses;
mod archive;
mod certificate;
pub mod commands;
mod directory;
mod environment;
mod error;
mod files;
mod health;
mod offline;
mod remotes;
mod shutdown;
mod start;
mod web_certificate;
mod webhooks;

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;

pub use self::directory::Holder;
use self::directory::LockedDirectory;
pub use self::directory::password_request::{PasswordRequestError, request_password};
pub use self::environment::{Environment, Network, SimulatedNode};
pub use self::error::NodeError;
use self::error::file_error;
pub use self::files::check;
pub use self::offline::{
    AcceptedLoss, Backup, BackupError, BackupFileError, Explained, LogDifference, OfflineError,
    Subject, accept_loss, clear_doubts, compare_logs, explain, members, restore, state_after,
};
pub use self::remotes::spawn_remote_links;
use self::start::build;
pub(crate) use self::start::part_settings::workers;
use quorate_domain::node::address::WebAddress;
use quorate_gateway::Gateway;
use quorate_replication::Replication;
pub(crate) use quorate_replication::hash_password;
use quorate_replication::local::LocalLog;
pub use quorate_replication::log_state::Retention;
use quorate_runtime::config::settings::NodeSettings;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;
use quorate_runtime::telemetry::health::Health;

/// How long a task has to end after its signal.
const TASK_PATIENCE: Duration = Duration::from_secs(2);

/// A running node.
#[derive(Debug)]
pub struct Node {
    replication: Replication,
    /// `None` if all topics are replicated.
    local: Option<LocalLog>,
    gateway: Gateway,
    webhooks: webhooks::Webhooks,
    /// `None` without `backup.url`.
    backup: Option<archive::ContinuousBackup>,
    supervisor: Supervisor,
    /// `None` on a simulated machine.
    directory: Option<LockedDirectory>,
    listen_addresses: ListenAddresses,
    /// `None` on a simulated machine, and if the default port was taken.
    web_address: Option<WebAddress>,
    generated_password: Option<String>,
    health: Health,
}

/// The addresses at which a node listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenAddresses {
    /// For clients, UDP.
    pub client: SocketAddr,
    /// For peers, UDP.
    pub peer: SocketAddr,
    /// For health and metrics, TCP; on a simulated machine it is not open.
    pub http: SocketAddr,
    /// For browsers, TCP; it is not open if [`Node::web_address`] is `None`.
    pub web: SocketAddr,
}

impl Node {
    /// Starts a node and waits until it serves clients: for the founders of its cluster, for a
    /// quorum, for its own state. There is no time limit; dropping the future aborts the start.
    ///
    /// # Errors
    /// [`NodeError`] with the exit code that goes with it.
    pub fn start(
        settings: NodeSettings,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Self, NodeError>> {
        // The body of an `async fn` is compiled in each crate that awaits it.
        Box::pin(Self::lock_and_build(settings, environment))
    }

    async fn lock_and_build(
        settings: NodeSettings,
        environment: Environment,
    ) -> Result<Self, NodeError> {
        let clock = environment.clock;
        let supervisor = Supervisor::new("node");
        let directory = match environment.network {
            Network::System { .. } => {
                let directory = LockedDirectory::take(&settings.dir, clock).await?;
                directory.note_process(&supervisor)?;
                directory.watch(&supervisor);
                Some(directory)
            }
            Network::Simulated(_) => None,
        };
        for warning in &settings.warnings {
            tracing::warn!(event = event::SETTING_DOUBTFUL, warning, "setting");
        }
        let started = tokio::select! {
            started = build(settings, environment, &supervisor, directory) => started,
            exit = supervisor.exit_requested() => Err(NodeError::Ended { exit }),
        };
        if started.is_err() {
            supervisor.stop(TASK_PATIENCE).await;
        }
        started
    }

    /// The addresses at which it listens.
    #[must_use]
    pub fn listen_addresses(&self) -> ListenAddresses {
        self.listen_addresses
    }

    /// Where browsers on this machine reach it.
    #[must_use]
    pub fn web_address(&self) -> Option<&WebAddress> {
        self.web_address.as_ref()
    }

    /// The administrator's first password, if this node has just generated it. It is stored nowhere
    /// else.
    #[must_use]
    pub fn generated_password(&self) -> Option<&str> {
        self.generated_password.as_deref()
    }

    /// What its probes answer.
    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    /// What serves its clients.
    #[must_use]
    pub fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    /// The node's replication.
    #[must_use]
    pub fn replication(&self) -> &Replication {
        &self.replication
    }
}
