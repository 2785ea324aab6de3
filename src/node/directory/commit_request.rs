//! Asks a running node how much of the log in its directory is committed, for `quorate backup DIR FILE`.
//!
//! The connection is the request. The node answers with the number of an entry, as eight little-endian bytes, or closes the
//! connection if it cannot confirm one.

use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::LOCK;
use super::socket::{self, Listener};
use quorate_replication::Replication;
use quorate_runtime::supervisor::Supervisor;

const PURPOSE: &str = "commit";
/// The time that the node has to confirm an entry and to flush it. It serves one command at a time.
const CONFIRM_PATIENCE: Duration = Duration::from_secs(5);
/// The time that the command waits: enough for this request, and for one before it.
const ANSWER_PATIENCE: Duration = Duration::from_secs(12);

/// Why a running node has confirmed no entry.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unconfirmed {
    #[error(
        "the node cannot be asked for them: it is starting, runs an earlier version, or runs in another container"
    )]
    NotListening,
    #[error("the node has no quorum, or has not caught up with the cluster")]
    NoAnswer,
}

/// A committed entry in `dir` that includes every write acknowledged before this call.
pub(crate) async fn request_commit_index(dir: &Path) -> Result<u64, Unconfirmed> {
    let lock = std::fs::metadata(dir.join(LOCK)).map_err(|_| Unconfirmed::NotListening)?;
    let mut stream = socket::connect(PURPOSE, &lock).await.ok_or(Unconfirmed::NotListening)?;
    let answer = tokio::time::timeout(ANSWER_PATIENCE, stream.read_u64_le()).await;
    answer.ok().and_then(Result::ok).ok_or(Unconfirmed::NoAnswer)
}

/// Answers the requests for `dir` until the node stops. Without the socket, the command warns its user.
pub(crate) fn spawn_commit_requests(
    replication: &Replication,
    dir: &Path,
    supervisor: &Supervisor,
) {
    let listener = match Listener::bind(PURPOSE, dir) {
        Ok(listener) => listener,
        Err(error) => return tracing::debug!(%error, "no socket for `quorate backup`"),
    };
    let replication = replication.clone();
    supervisor.spawn_until_stop("commit requests", async move {
        loop {
            let mut stream = listener.accept().await;
            if let Some(entry) = replication.flushed_read_index(CONFIRM_PATIENCE).await {
                // Eight bytes always fit into the buffer of a new socket.
                let _gone = stream.write_u64_le(entry).await;
            }
        }
    });
}
