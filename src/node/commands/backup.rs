//! `quorate backup`: its arguments, and the form that reads a node's data directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::Disk;
use quorate_storage::disk::RealDisk;
use tokio::sync::oneshot;

use crate::directory::Holder;
use crate::directory::commit_request::request_commit_index;
use quorate_cli::cluster::backup::{Destination, Saved, download, save, until_signal};
use quorate_cli::failure::Failure;
use quorate_cli::profile::ProfileArguments;
use quorate_cli::{output, runtime};
use quorate_replication::{BackupExtent, BackupSource};
use quorate_runtime::supervisor::{ExitCode, Supervisor};

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "quorate backup [OPTIONS] <FILE>\n       quorate backup [OPTIONS] <DIR> <FILE>",
    after_help = "Examples:
  quorate backup monday.backup
  quorate backup - | gzip > monday.backup.gz
  quorate backup /var/lib/quorate/node monday.backup

Without DIR, the command downloads the backup from the cluster. This requires the permission CREATE_BACKUP, which \
administrators have. The backup contains every write that was acknowledged before the command began.

With DIR, the command needs no profile, and works even if the node is stopped or has no quorum. However, the backup \
may lack the newest writes.

A backup contains all topics, their values and the password hashes. The command therefore makes the file readable \
only by its owner."
)]
pub struct Arguments {
    /// With one argument, this is the backup file to create, or `-` for standard output. With two arguments, this is a
    /// node's data directory (DIR). The command then reads DIR instead of connecting to the cluster.
    #[arg(value_name = "FILE_OR_DIR")]
    first: PathBuf,
    /// The backup file to create from DIR, or `-` for standard output.
    file: Option<PathBuf>,
    /// Download the backup from this node if it is reachable.
    #[arg(long, conflicts_with = "file")]
    node: Option<String>,
    /// Include the whole log in DIR, even entries that are not known to be committed. Use this option if a majority of
    /// the nodes is permanently lost. Run the command on the surviving node that has the longest log.
    #[arg(long)]
    whole_log: bool,
    /// Print one JSON object. If the backup goes to standard output, the object goes to standard error.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    profile: ProfileArguments,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { first, file, node, whole_log, json, profile } = arguments;
    if *whole_log && file.is_none() {
        return Err(Failure::usage(
            "--whole-log reads a data directory; run `quorate backup --whole-log DIR FILE`",
        ));
    }
    let destination = Destination::open(file.as_ref().unwrap_or(first))?;
    let saved = match file {
        Some(_) => runtime::block_on(until_signal(from_directory(first, *whole_log, &destination))),
        None => runtime::block_on(download(profile, node.as_deref(), &destination)),
    };
    saved??.print(&destination, *json);
    Ok(ExitCode::DONE)
}

async fn from_directory(
    dir: &Path,
    whole_log: bool,
    destination: &Destination,
) -> anyhow::Result<Saved> {
    let extent = if whole_log { BackupExtent::WholeLog } else { committed_extent(dir).await };
    let (supervisor, (done, read)) = (Supervisor::new("backup"), oneshot::channel());
    let (disk, owned_dir): (Arc<dyn Disk>, _) = (Arc::new(RealDisk), dir.to_owned());
    // The replay cannot be cancelled, and must not delay a signal.
    supervisor.spawn_thread("replay", move |_| {
        let _interrupted = done.send(BackupSource::read(&disk, &owned_dir, extent));
    })?;
    let waits_for = || format!("the replay of the log in {}", dir.display());
    let source = runtime::with_waiting_notes(waits_for, read).await??;
    if source.lacks_messages() {
        output::note(
            "warning: persistent MQTT sessions may lack their newest messages, because this node's log does not reach back far \
             enough; back up another node, or repeat the backup after this node has run for a minute",
        );
    }
    let summary = source.summary();
    let mut parts = source.into_parts(&supervisor)?;
    save(destination, summary, async |_| Ok(parts.recv().await.transpose()?)).await
}

async fn committed_extent(dir: &Path) -> BackupExtent {
    if Holder::of(dir).is_none() {
        return BackupExtent::Recorded;
    }
    match request_commit_index(dir).await {
        Ok(entry) => BackupExtent::Confirmed(entry),
        Err(reason) => {
            output::note(format!(
                "warning: the backup may lack the newest writes, because {reason}"
            ));
            BackupExtent::Recorded
        }
    }
}
