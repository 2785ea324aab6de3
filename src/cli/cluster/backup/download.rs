//! Fetches a backup from a node of the cluster.

use std::time::Duration;

use super::{Destination, Saved, save, until_signal};
use crate::failure::{Failure, code_of};
use crate::output;
use crate::profile::{ProfileArguments, watched};
use quorate_client::{Client, ErrorCode, RequestError};
use quorate_runtime::supervisor::ExitCode;

/// How often a backup to a file is begun before the command gives up.
const ATTEMPTS_MAX: usize = 3;
/// How long the node may be silent. A move to another node loses the backup, and one part takes seconds on a slow link.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The advice for a cluster that cannot send a backup.
const ON_NODE: &str = "run `quorate backup DIR FILE` on the machine of a node";

/// Downloads a backup, from `node` if it is reachable.
///
/// # Errors
/// Fails if the connection, a request or [`save()`] fails.
pub async fn download(
    profile: &ProfileArguments,
    node: Option<&str>,
    destination: &Destination,
) -> anyhow::Result<Saved> {
    let mut config = profile.configuration()?;
    config.patience.request = profile.patience().max(2 * SILENCE_MAX);
    (config.patience.unanswered, config.patience.dead) = (SILENCE_MAX, SILENCE_MAX);
    let mut connected = None;
    let saved = until_signal(Box::pin(async {
        let client = profile.connect_with(config, node).await.map_err(not_connected)?;
        let client = &*connected.insert(client);
        for _ in 1..ATTEMPTS_MAX {
            match attempt(client, destination).await {
                Err(error) if is_lost(&error) && destination.can_start_over() => {
                    output::note(format!("starting over: {}", error.root_cause()));
                }
                saved => return saved,
            }
        }
        attempt(client, destination).await
    }))
    .await;
    if let Some(client) = connected {
        client.close().await;
    }
    saved
}

async fn attempt(client: &Client, destination: &Destination) -> anyhow::Result<Saved> {
    let begun = watched(client, client.begin_backup()).await;
    let summary = begun.map_err(not_begun)?;
    save(destination, summary, async |offset| {
        let part = client.backup_part(&summary, offset).await;
        part.map_err(|error| {
            anyhow::Error::new(error).context("the backup is incomplete; run the command again")
        })
    })
    .await
}

fn is_lost(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(RequestError::code) == Some(ErrorCode::Forgotten)
}

fn not_connected(error: anyhow::Error) -> anyhow::Error {
    if code_of(&error) != ExitCode::TIMED_OUT {
        return error;
    }
    Failure::with(ExitCode::TIMED_OUT, format!("{error:#}; if the cluster is down, {ON_NODE}"))
}

fn not_begun(error: RequestError) -> anyhow::Error {
    match error.code() {
        Some(ErrorCode::PermissionDenied) => anyhow::anyhow!(
            "{error}; use the profile of an administrator, or apply `set \"BACKUP\" permissions [CREATE_BACKUP]` with \
             `quorate security apply`, and give this principal the role BACKUP"
        ),
        Some(ErrorCode::Inquorate | ErrorCode::DiskFull) => {
            anyhow::anyhow!("{error}; until the cluster accepts writes again, {ON_NODE}")
        }
        _ => anyhow::Error::new(error).context("cannot begin a backup"),
    }
}
