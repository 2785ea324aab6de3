//! Errors of replication: refused, timed out, or of unknown outcome.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorate_storage::snapshot::CatalogueError;
use quorate_storage::{DiskFault, Hole, Lack, OpenError};

use super::bootstrap::rules::BootstrapFault;
use super::members::directory_check::Dismissal;
use crate::log_state::error::StorageError;
use crate::log_state::{OfflineError, Outdated};
use crate::peer::MeshError;
use quorate_domain::id::ClusterId;
use quorate_domain::node::members::MemberRole;
use quorate_domain::node::name::NodeName;
use quorate_domain::topic::path::TopicPath;
use quorate_runtime::supervisor::{ExitCode, SpawnError};

/// A linearizable read could not be ordered in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed the index before the deadline.
    #[error("no leader confirmed a read index within {}", Millis(*waited))]
    Deadline {
        /// How long it was attempted.
        waited: Duration,
    },
    /// The node does not see a quorum.
    #[error("the node does not see a quorum")]
    Inquorate,
}

/// Leadership has not moved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// The member does not vote.
    #[error("{successor} is {}, and only voters can lead", with_article(*role))]
    NoVoter {
        /// The member that was to lead.
        successor: NodeName,
        /// What it does instead.
        role: MemberRole,
    },
    /// There is nobody else.
    #[error("the leader is the only voter")]
    OnlyVoter,
    /// The leader has no contact with it.
    #[error("{} is behind the leader or does not answer it", successor.as_ref().map_or("any other voter", NodeName::as_str))]
    Silent {
        /// The member that was to lead; `None`: any.
        successor: Option<NodeName>,
    },
    /// Another node does not lead yet.
    #[error("the leadership transfer timed out; check that the other member is ready")]
    Deadline,
}

fn with_article(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Voter => "a voter",
        MemberRole::Replica => "a replica",
        MemberRole::Joining => "still joining",
        MemberRole::Leaving => "being removed",
    }
}

/// Replication cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The operating system provides no random bytes.
    #[error(transparent)]
    Randomness(#[from] quorate_runtime::entropy::NoRandomness),
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskFault),
    /// The directory's files cannot be opened; names what is damaged.
    #[error(transparent)]
    Storage(#[from] OpenError),
    /// The log has a hole and there is no other node to repair it from.
    #[error(
        "{hole}; a single node cannot repair it: `quorate log repair --accept-loss {}` continues \
         without what is lost",
        dir.display()
    )]
    Hole {
        /// What is damaged, and where.
        hole: Hole,
        /// The node's directory.
        dir: PathBuf,
    },
    /// The snapshots cannot be opened.
    #[error(transparent)]
    Snapshots(#[from] CatalogueError),
    /// The identity is intact, but this version cannot read its content.
    #[error("the identity in {} has an unsupported version or was not written by Quorate", dir.display())]
    IdentityUnreadable {
        /// Where.
        dir: PathBuf,
    },
    /// A log without an identity: a new identity must never be given to it.
    #[error("{} holds a log but no identity", dir.display())]
    IdentityMissing {
        /// Where.
        dir: PathBuf,
    },
    /// The log of a member is missing: it may have acknowledged entries that no other node has.
    #[error("the log in {} is empty, although this node has written a log before", dir.display())]
    LogMissing {
        /// Where.
        dir: PathBuf,
    },
    /// The newest vote cannot be proven: this node might vote twice in a term.
    #[error("the newest vote in {} cannot be proven", dir.display())]
    VoteUnproven {
        /// Where.
        dir: PathBuf,
    },
    /// The log or the newest vote is lost beyond repair, and the other members serve without this one.
    #[error(transparent)]
    JoinsAnew(Box<Self>),
    /// The newest snapshot cannot be loaded, or the log does not reach down to it.
    #[error("the state in {} cannot be restored: {source}", dir.display())]
    State {
        /// Where.
        dir: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// This directory belongs to a node of another name.
    #[error("{} is the directory of {owner}, not of {name} (cluster {cluster})", dir.display())]
    AnothersDirectory {
        /// Which.
        dir: PathBuf,
        /// Whose it is.
        owner: NodeName,
        /// The name in the settings.
        name: NodeName,
        /// The directory's cluster.
        cluster: ClusterId,
    },
    /// This node is no member of its directory's cluster.
    #[error("{name} is not a member of cluster {cluster}")]
    NotAMember {
        /// The name in the settings.
        name: NodeName,
        /// The directory's cluster.
        cluster: ClusterId,
    },
    /// The directory is a copy of a member's, or an older state of it.
    #[error("{dismissal}; {} cannot be used", dir.display())]
    Dismissed {
        /// The directory.
        dir: PathBuf,
        /// The member that rejects it, and why.
        dismissal: Dismissal,
    },
    /// This node cannot join the nodes that it sees.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapFault),
    /// Another live node has this name.
    #[error("{name} cannot start: {message}")]
    NameInUse {
        /// Which.
        name: NodeName,
        /// The peer's message, with the other node's address.
        message: String,
    },
    /// The nodes that this one sees do not replicate the same.
    #[error(
        "{name} cannot join with other settings in [replication]: it has {switches}; {message}. Use the same section on all nodes"
    )]
    OtherSwitches {
        /// This node.
        name: NodeName,
        /// What it replicates.
        switches: String,
        /// What the other node replicates, in its words.
        message: String,
    },
    /// The settings have changed, and existing topics would change sides.
    #[error(
        "[replication] cannot be changed from {previous} to {switches} yet. Nothing was changed.\n{conflicts}"
    )]
    SwitchesChanged {
        /// What the settings say now.
        switches: String,
        /// What they said before.
        previous: String,
        /// The topics, and the commands that move them.
        conflicts: String,
    },
    /// The settings have changed, and the local log cannot be searched for topics that would change sides.
    #[error(
        "[replication] cannot be changed, because the local log cannot be read (to start without its topics, move {} away)",
        dir.display()
    )]
    LocalLogUnchecked {
        /// The folder of the local log.
        dir: PathBuf,
        /// Why it cannot be read.
        source: Box<OfflineError>,
    },
    /// A restored state has topics that the settings leave out of replication: nobody would see them.
    #[error(
        "the backup has topics in {}, which [replication] leaves out with {switches}: nobody would see them. \
         Replicate them here too, or remove them before the backup is made",
        Branches(branches)
    )]
    TopicsLeftOut {
        /// What the settings say.
        switches: String,
        /// The branches with such topics.
        branches: Vec<TopicPath>,
    },
    /// The peer port cannot be opened.
    #[error(transparent)]
    Mesh(#[from] MeshError),
    /// A thread cannot be started.
    #[error(transparent)]
    Thread(#[from] SpawnError),
    /// The consensus engine refuses to start.
    #[error("consensus cannot start: {reason}")]
    Consensus {
        /// What it says.
        reason: String,
    },
    /// The node was stopped before it had started.
    #[error("the node was stopped during startup")]
    Stopped,
}

impl From<StorageError> for StartError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Log(error) => Self::Storage(error),
            StorageError::Snapshots(error) => Self::Snapshots(error),
            StorageError::LogMissing { dir } => Self::LogMissing { dir },
            StorageError::VoteUnproven { dir } => Self::VoteUnproven { dir },
            StorageError::Thread(error) => Self::Thread(error),
            StorageError::Stopped => Self::Stopped,
        }
    }
}

impl StartError {
    /// Whether the error is a full disk, which is temporary.
    pub(crate) fn is_disk_full(&self) -> bool {
        match self {
            Self::Disk(fault) | Self::Storage(OpenError::Disk(fault)) => fault.is_full(),
            Self::Snapshots(error) => error.is_full(),
            Self::State { source, .. } => lacks_space(source),
            _ => false,
        }
    }

    /// Whether this node cannot continue under its identifier, whatever its peers have.
    pub(crate) fn is_beyond_repair(&self) -> bool {
        matches!(self, Self::LogMissing { .. } | Self::VoteUnproven { .. })
    }

    /// The exit code of the process.
    #[must_use]
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::JoinsAnew(error) => error.exit_code(),
            // Nothing is damaged: it starts once there is space, or once the process has what it
            // lacks.
            Self::Storage(OpenError::Disk(fault)) if fault.is_full() || fault.lack().is_some() => {
                ExitCode::FAILED
            }
            Self::Snapshots(error) if error.lack().is_some() => ExitCode::FAILED,
            Self::State { source, .. } if is_lacking(source) => ExitCode::FAILED,
            Self::State { source, .. } if Outdated::is_in(source) => ExitCode::WRONG_CLUSTER,
            Self::Storage(_)
            | Self::Hole { .. }
            | Self::Snapshots(_)
            | Self::IdentityUnreadable { .. }
            | Self::IdentityMissing { .. }
            | Self::LocalLogUnchecked { .. }
            | Self::LogMissing { .. }
            | Self::VoteUnproven { .. }
            | Self::State { .. } => ExitCode::DAMAGED,
            Self::AnothersDirectory { .. }
            | Self::NotAMember { .. }
            | Self::Dismissed { .. }
            | Self::Bootstrap(_)
            | Self::OtherSwitches { .. }
            | Self::NameInUse { .. } => ExitCode::WRONG_CLUSTER,
            Self::Mesh(_) | Self::SwitchesChanged { .. } | Self::TopicsLeftOut { .. } => {
                ExitCode::USAGE
            }
            Self::Randomness(_)
            | Self::Disk(_)
            | Self::Thread(_)
            | Self::Consensus { .. }
            | Self::Stopped => ExitCode::FAILED,
        }
    }
}

/// Whether the state could not be restored because the process lacks a resource.
fn is_lacking(source: &io::Error) -> bool {
    let catalogue = source.get_ref().and_then(|inner| inner.downcast_ref::<CatalogueError>());
    Lack::of(source).or_else(|| catalogue?.lack()).is_some()
}

/// Whether the error is a full disk, or wraps one.
fn lacks_space(source: &io::Error) -> bool {
    let fault = source.get_ref().and_then(|inner| inner.downcast_ref::<DiskFault>());
    quorate_storage::disk::is_full(source) || fault.is_some_and(DiskFault::is_full)
}

/// Prints the first branches and how many more there are.
struct Branches<'a>(&'a [TopicPath]);

/// Branches that an error names.
const BRANCHES_SHOWN: usize = 8;

impl std::fmt::Display for Branches<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (number, branch) in self.0.iter().take(BRANCHES_SHOWN).enumerate() {
            write!(formatter, "{}{branch}", if number == 0 { "" } else { ", " })?;
        }
        match self.0.len().saturating_sub(BRANCHES_SHOWN) {
            0 => Ok(()),
            more => write!(formatter, " and {more} more"),
        }
    }
}

/// Prints a duration in whole milliseconds.
struct Millis(Duration);

impl std::fmt::Display for Millis {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} ms", self.0.as_millis())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use quorate_storage::DiskOperation;

    use super::*;

    #[test]
    fn what_the_process_lacks_is_not_damage() {
        for errno in [rustix::io::Errno::MFILE, rustix::io::Errno::ACCESS, rustix::io::Errno::NOMEM]
        {
            let refused = || io::Error::from(errno);
            let path = Path::new("log/1.seg");
            let fault = DiskFault::new(DiskOperation::Open, path, &refused());
            let catalogue = || CatalogueError::Disk { path: path.to_owned(), source: refused() };
            for error in [
                StartError::from(OpenError::from(fault)),
                StartError::from(catalogue()),
                StartError::State { dir: "n1".into(), source: io::Error::other(catalogue()) },
            ] {
                assert_eq!(error.exit_code(), ExitCode::FAILED, "{error}");
                assert!(!error.to_string().contains("accept-loss"), "{error}");
            }
        }
    }

    #[test]
    fn a_full_disk_is_not_damage() {
        for (kind, code) in [
            (io::ErrorKind::StorageFull, ExitCode::FAILED),
            (io::ErrorKind::Other, ExitCode::DAMAGED),
        ] {
            let fault = DiskFault::new(DiskOperation::Write, Path::new("x"), &kind.into());
            for source in [io::Error::from(kind), io::Error::other(fault.clone())] {
                let error = StartError::State { dir: "n1".into(), source };
                assert_eq!(error.is_disk_full(), kind == io::ErrorKind::StorageFull);
            }
            let error = StartError::from(OpenError::from(fault));
            assert_eq!(error.exit_code(), code);
            assert_eq!(error.is_disk_full(), kind == io::ErrorKind::StorageFull);
        }
    }
}
