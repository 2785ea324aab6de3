//! Changes of the log whose durability is awaited.

use std::io;
use std::time::Duration;

use quorate_storage::snapshot::SnapshotHead;
use quorate_storage::{Completion, Log, LogError};
use tokio::sync::oneshot;

use quorate_runtime::supervisor::offload;

/// Pause before another attempt of an append that found the writer's queue full.
pub(crate) const QUEUE_FULL_PAUSE: Duration = Duration::from_millis(2);

/// Makes the log continue from a snapshot, before its state is loaded: if the log does not hold the
/// entry that the snapshot ends at, it restarts after it. Other entries at or before that index
/// were never committed, and readers by index would take them for what the state has applied.
pub(crate) async fn continue_from(log: &Log, head: &SnapshotHead) -> io::Result<bool> {
    let SnapshotHead { index, term, chain, .. } = *head;
    if index < log.first_index() {
        return Ok(false);
    }
    let holds_it = log.term_at(index) == Some(term)
        && offload(|| log.chain_at(index)).map_err(io::Error::other)? == chain;
    if !holds_it {
        restart_after(log, head).await?;
    }
    Ok(!holds_it)
}

/// Discards the log and restarts it after a snapshot.
pub(crate) async fn restart_after(log: &Log, head: &SnapshotHead) -> io::Result<()> {
    let SnapshotHead { index, term, chain, .. } = *head;
    durably(|done| log.reset_to(index, term, chain, done)).await
}

/// Queues a change and waits until it is durable.
pub(crate) async fn durably(
    mut change: impl FnMut(Completion) -> Result<(), LogError>,
) -> Result<(), io::Error> {
    loop {
        let (sender, receiver) = oneshot::channel();
        let done: Completion = Box::new(move |result| {
            // The receiver is gone only when the node stops.
            let _gone = sender.send(result);
        });
        match change(done) {
            Ok(()) => {
                return match receiver.await {
                    Ok(result) => result.map_err(io::Error::other),
                    Err(_) => Err(io::Error::other("the log's writer has ended")),
                };
            }
            Err(LogError::QueueFull { .. }) => tokio::time::sleep(QUEUE_FULL_PAUSE).await,
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}
