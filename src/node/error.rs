//! Why a node cannot start.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::directory::Holder;
use quorate_gateway::ListenError;
use quorate_replication::local::LocalLogError;
use quorate_replication::{AcceptLossError, StartError};
use quorate_runtime::config::ConfigError;
use quorate_runtime::supervisor::{Exit, ExitCode, SpawnError};
use quorate_transport::{BindError, TlsError};
use quorate_web::probes::ProbesError;

/// A node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Another process uses the directory.
    #[error("the directory {} is in use by {holder}", dir.display())]
    DirectoryInUse {
        dir: PathBuf,
        /// The process that uses it.
        holder: Holder,
    },
    /// The directory is a link to a missing target.
    #[error("{} is a link to {}, which does not exist", dir.display(), target.display())]
    LinkToNowhere { dir: PathBuf, target: PathBuf },
    /// The directory or its lock belongs to another user.
    #[error(
        "{} belongs to user {owner}, and the node runs as user {user}; start the node as the owner, or run \
         `chown -R {user} {}` as root",
        path.display(),
        dir.display()
    )]
    OtherOwner { dir: PathBuf, path: PathBuf, owner: u32, user: u32 },
    /// Confidential files are open to all users, and the node cannot change that.
    #[error(
        "all users of this machine can access {}, and the node cannot change its permissions; run \
         `chown -R {user} {}` as root, or mount the file system with the mode 0700",
        path.display(),
        dir.display()
    )]
    Exposed { dir: PathBuf, path: PathBuf, user: u32 },
    /// A file of the node cannot be read or written.
    #[error("{} cannot be used", path.display())]
    File {
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Certificates cannot be read, generated or used.
    #[error("the certificates are not usable")]
    Tls(#[from] TlsError),
    /// A file that a setting names is invalid.
    #[error(transparent)]
    Setting(#[from] ConfigError),
    /// Replication cannot start.
    #[error("the node cannot join the cluster")]
    Replication(#[from] StartError),
    /// The topics that are not replicated cannot be read.
    #[error("the node's local log cannot be used")]
    Local(#[from] LocalLogError),
    /// A data loss cannot be accepted.
    #[error("the log cannot be repaired")]
    Loss(#[from] AcceptLossError),
    /// Another program listens on one of the node's ports.
    #[error(
        "{key} cannot be used: the address {address} is already in use; stop the program that uses it, or choose \
         another port"
    )]
    PortInUse { key: &'static str, address: SocketAddr },
    /// The HTTP port is not available.
    #[error("http.listen cannot be used")]
    Probes(#[from] ProbesError),
    /// The port for browsers is not available.
    #[error("web.listen cannot be used")]
    Web(#[from] ListenError),
    /// A port for MQTT is not available.
    #[error("{key} cannot be used")]
    Mqtt { key: &'static str, source: Box<ListenError> },
    /// The port for clients is not available.
    #[error("client.listen cannot be used")]
    Client(#[from] BindError),
    /// The operating system provides no random numbers.
    #[error("the operating system provides no random numbers")]
    NoEntropy,
    /// The operating system refuses a thread that is to serve clients.
    #[error(
        "cannot start a thread for each worker; lower node.workers, or raise the process limits"
    )]
    Workers(#[from] SpawnError),
    /// The node was stopped before it had started.
    #[error("the node stopped before it had started: {exit}")]
    Ended { exit: Exit },
}

impl NodeError {
    /// Whether a port cannot be opened: sockets of an earlier run may still be closing.
    #[must_use]
    pub fn is_about_a_port(&self) -> bool {
        matches!(
            self,
            Self::PortInUse { .. }
                | Self::Probes(_)
                | Self::Web(_)
                | Self::Mqtt { .. }
                | Self::Client(_)
                | Self::Replication(StartError::Mesh(_))
        )
    }

    /// The exit code of the process.
    #[must_use]
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Replication(error) => error.exit_code(),
            Self::Local(error) => error.exit_code(),
            Self::Loss(AcceptLossError::NotAMember { .. } | AcceptLossError::HasPeers { .. }) => {
                ExitCode::USAGE
            }
            Self::Loss(_) => ExitCode::DAMAGED,
            Self::Tls(_)
            | Self::Setting(_)
            | Self::PortInUse { .. }
            | Self::Probes(_)
            | Self::Web(_)
            | Self::Mqtt { .. }
            | Self::Client(_) => ExitCode::USAGE,
            Self::Ended { exit } => exit.code,
            Self::DirectoryInUse { .. }
            | Self::LinkToNowhere { .. }
            | Self::OtherOwner { .. }
            | Self::Exposed { .. }
            | Self::File { .. }
            | Self::Workers(_)
            | Self::NoEntropy => ExitCode::FAILED,
        }
    }
}

pub(super) fn file_error(path: &Path, source: io::Error) -> NodeError {
    NodeError::File { path: path.to_owned(), source }
}
