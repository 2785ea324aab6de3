//! `quorate cluster`: the state of the cluster, and its members.

pub mod backup;
mod backup_store;
pub mod bundle;
pub mod collectors;
mod feed_tree;
mod members;
pub mod metrics;
pub mod remotes;
mod snapshot;
mod status;
mod upgrade_check;

use clap::Subcommand;

use quorate_runtime::supervisor::ExitCode;

use self::members::Access;
use super::profile::ProfileArguments;
use super::runtime;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "To add a node, start it with the cluster's seeds and an empty data directory. It joins automatically."
)]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    /// Print one JSON object.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Show the nodes with their states, roles and state hashes, the leader and the quorum.
    ///
    /// This command also works without a quorum, and then exits with code 1.
    Status {
        /// Refresh every second until Ctrl-C.
        #[arg(long)]
        watch: bool,
    },
    /// Remove a member, whether or not it is running.
    ///
    /// A running member first transfers leadership and its sessions, and then exits.
    Remove(members::Removal),
    /// Remove a member, and wait until a node with the same name and an empty data directory has joined.
    Replace(members::Removal),
    /// Make another member the leader.
    Transfer {
        /// The name of the new leader. The default is any other member.
        name: Option<String>,
    },
    /// Make every member write a snapshot now, and wait until all have finished.
    ///
    /// The exit code is 1 if a member is unreachable or fails.
    Snapshot {
        /// Write a snapshot only on this member.
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
    },
    /// Upload a fresh snapshot to the continuous backup, and wait until the store has it.
    UploadSnapshot {
        /// How long to wait, in seconds. After that the exit code is 4, and the leader keeps trying.
        #[arg(long, value_name = "SECONDS", default_value_t = 600)]
        wait: u32,
    },
    /// Forget which store has the continuous backup, after you have changed or removed backup.url on all voters.
    ///
    /// Until then, the cluster reports that its backup has stopped. Nothing is deleted from any store.
    ForgetBackup,
    /// Check that the cluster is ready for a higher feature level.
    ///
    /// Run it when all nodes have been upgraded and cluster.feature_level is still pinned, so that you can still roll back.
    /// It changes nothing. The exit code is 1 if a member does not answer, or runs an earlier release.
    UpgradeCheck {
        /// The feature level to check. The default is the newest level that this command supports.
        #[arg(long, value_name = "N")]
        level: Option<u8>,
    },
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, json, command } = arguments;
    runtime::block_on(async {
        if let Subcommands::Status { watch } = command {
            return status::run(&profile, json, watch).await;
        }
        if let Subcommands::Remove(removal) | Subcommands::Replace(removal) = &command {
            let reader = profile.onlooker()?;
            let cluster = Access::Sessionless(&reader);
            if cluster.is_held().await {
                let replace = matches!(command, Subcommands::Replace(_));
                return members::remove(cluster, removal, replace, json).await;
            }
        }
        let client = profile.connect(None).await?;
        let cluster = Access::Session(&client);
        let done = match &command {
            Subcommands::Remove(removal) => members::remove(cluster, removal, false, json).await,
            Subcommands::Replace(removal) => members::remove(cluster, removal, true, json).await,
            Subcommands::Transfer { name } => members::transfer(&client, name.as_deref()).await,
            Subcommands::Snapshot { node } => snapshot::take(&client, node.as_deref(), json).await,
            Subcommands::UpgradeCheck { level } => upgrade_check::run(&client, *level, json).await,
            Subcommands::UploadSnapshot { wait } => {
                backup_store::upload_snapshot(&client, *wait, json).await
            }
            Subcommands::ForgetBackup => backup_store::forget(&client, json).await,
            Subcommands::Status { .. } => Ok(ExitCode::DONE),
        };
        client.close().await;
        done
    })?
}
