//! `quorate cluster`: the state of the cluster, and its members.

pub mod bundle;
pub mod collectors;
mod feed_tree;
mod members;
pub mod metrics;
pub mod remotes;
mod snapshot;
mod status;

use clap::Subcommand;

use quorate_runtime::supervisor::ExitCode;

use super::profile::ProfileArguments;
use super::runtime;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "A node joins by itself: start it with the cluster's seeds and an empty directory."
)]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    /// One JSON object.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Nodes, their states and roles, the leader, the quorum, and the nodes' state hashes. Shown without
    /// a quorum too; the exit code is 1 then.
    Status {
        /// Again every second, until Ctrl-C.
        #[arg(long)]
        watch: bool,
    },
    /// Remove a member, live or not. A live one transfers leadership and sessions first, and its process
    /// ends.
    #[command(visible_alias = "leave")]
    Remove(members::Removal),
    /// Remove a member and wait until a node with an empty directory has joined under its name.
    Replace(members::Removal),
    /// Make another member the leader.
    Transfer {
        /// Its name; any other member without it.
        name: Option<String>,
    },
    /// Have every member write a snapshot now, and wait for them. The exit code is 1 if a member is unreachable or
    /// fails.
    Snapshot {
        /// Only this member.
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
    },
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, json, command } = arguments;
    runtime::block_on(async {
        if let Subcommands::Status { watch } = command {
            return status::run(&profile, json, watch).await;
        }
        let client = profile.connect(None).await?;
        let done = match &command {
            Subcommands::Remove(removal) => members::remove(&client, removal, false, json).await,
            Subcommands::Replace(removal) => members::remove(&client, removal, true, json).await,
            Subcommands::Transfer { name } => members::transfer(&client, name.as_deref()).await,
            Subcommands::Snapshot { node } => snapshot::take(&client, node.as_deref(), json).await,
            Subcommands::Status { .. } => Ok(ExitCode::DONE),
        };
        client.close().await;
        done
    })?
}
