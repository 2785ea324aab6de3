//! `quorate backup` and `quorate restore`: the cluster's state in one file, and a new cluster from it.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use serde_json::json;

use crate::{Backup, BackupFileError};
use quorate_cli::failure::Failure;
use quorate_cli::{output, runtime};
use quorate_domain::node::name::NodeName;
use quorate_runtime::supervisor::ExitCode;

use super::whole_text;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "You can back up any node, running or stopped. If the node is running or was killed, the backup may lack the \
last 5 s of changes. The file contains every topic with its value, and the password hashes, so only its \
owner can read it."
)]
pub struct BackupArguments {
    /// The node's data directory.
    dir: PathBuf,
    /// The file to create.
    file: PathBuf,
    /// Include the node's whole log, even entries that are not known to be committed. Use this on the surviving node
    /// with the longest log after a majority of the nodes is permanently lost.
    #[arg(long)]
    whole_log: bool,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The restored node is the first member of a new cluster. Start it with this data directory, and then start \
the other nodes with empty data directories and this node among their seeds. Sessions are not restored, so \
clients open new ones."
)]
pub struct RestoreArguments {
    /// The backup file.
    file: PathBuf,
    /// The node's new data directory. It must be empty or not exist.
    dir: PathBuf,
    /// The node's name, which must match its certificate.
    #[arg(long)]
    name: NodeName,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

pub fn back_up(arguments: &BackupArguments) -> anyhow::Result<ExitCode> {
    let made = crate::backup(&arguments.dir, &arguments.file, arguments.whole_log);
    let backup = made.map_err(|error| failure(&error))?;
    print(&backup, &format!("{} has", arguments.file.display()), arguments.json);
    Ok(ExitCode::DONE)
}

pub fn restore(arguments: &RestoreArguments) -> anyhow::Result<ExitCode> {
    let RestoreArguments { file, dir, name, json } = arguments;
    let restored = runtime::block_on(crate::restore(file, dir, name))?;
    let backup = restored.map_err(|error| failure(&error))?;
    print(&backup, &format!("{} is the first node of a new cluster with", dir.display()), *json);
    if let Ok(owner) = std::fs::metadata(dir).map(|found| found.uid())
        && owner != rustix::process::geteuid().as_raw()
    {
        output::note(format!("its files belong to user {owner}: run the node as that user"));
    }
    Ok(ExitCode::DONE)
}

fn failure(error: &BackupFileError) -> anyhow::Error {
    match error {
        BackupFileError::Exists { .. } | BackupFileError::NotEmpty { .. } => {
            Failure::usage(error.to_string())
        }
        error => Failure::with(ExitCode::FAILED, whole_text(error)),
    }
}

fn print(backup: &Backup, what: &str, json: bool) {
    let Backup { cluster, entry, wall_time_ms, topics, bytes } = *backup;
    let time = output::time(wall_time_ms);
    if json {
        output::json(&json!({
            "of_cluster": cluster.to_string(), "entry": entry, "time": time, "topics": topics,
            "bytes": bytes,
        }));
    } else {
        output::line(format!(
            "{what} {topics} topics: the state of cluster {cluster} after entry {entry}, {time}"
        ));
    }
}
