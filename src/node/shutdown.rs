//! Drains a node on request. Stops it: on request, when a part asks for it, and when the quorum is lost if the settings say so.

use std::time::Duration;

use tokio::sync::watch;

use super::{Node, TASK_PATIENCE};
use quorate_replication::{Quorum, Replication};
use quorate_runtime::supervisor::{Exit, ExitCode, Supervisor};
use quorate_runtime::telemetry::event;

/// How long a node that is asked to stop still serves the clients that it has asked to use another one.
const HAND_OVER_PATIENCE: Duration = Duration::from_millis(150);

/// How long a stop waits for the answers to clients' commands, and for the clients to disconnect.
const CLIENT_PATIENCE: Duration = Duration::from_millis(350);

/// How long the quorum is lost before a node stops for that reason. While a busy cluster elects a new leader, its
/// other nodes may see no quorum for a moment; if they all stopped, nobody would be left.
const LOSS_PATIENCE: Duration = Duration::from_secs(2);

/// How long a stop waits for the answers to this node's own commands.
const COMMAND_PATIENCE: Duration = Duration::from_millis(50);

impl Node {
    /// Drains the node once `asked` completes, or an operator wants it at any node: its clients use other nodes from
    /// then on, and another node leads if one can. It continues to replicate and to vote until it stops.
    pub fn drain_when(&self, asked: impl Future<Output = ()> + Send + 'static) {
        let (gateway, replication) = (self.gateway.clone(), self.replication.clone());
        let webhooks = self.webhooks.clone();
        self.supervisor.spawn_until_stop("drain", async move {
            tokio::select! {
                () = asked => gateway.announce_drain(),
                () = gateway.drain_requested() => {}
            }
            tokio::join!(gateway.hand_over(HAND_OVER_PATIENCE), webhooks.finish());
            gateway.stop(CLIENT_PATIENCE).await;
            replication.drain().await;
            tracing::info!(
                event = event::NODE_DRAINED,
                "the node is drained: it serves no clients until it is restarted"
            );
        });
    }

    /// Runs until `stop` or until a part requests the exit, then stops gracefully. Returns the
    /// reason, with the exit code.
    pub async fn run_until_stopped(self, stop: impl Future<Output = ()>) -> Exit {
        let asked = tokio::select! {
            () = stop => None,
            exit = self.supervisor.exit_requested() => Some(exit),
        };
        let reason = asked.as_ref().map_or("requested", |exit| exit.reason.as_str());
        tracing::info!(event = event::NODE_STOPPING, reason, "the node is stopping");
        // A node that has to stop may be at fault, and serves nobody any longer.
        if asked.is_none() {
            let handing_over = self.gateway.hand_over(HAND_OVER_PATIENCE);
            tokio::select! {
                _ = futures::future::join(handing_over, self.webhooks.finish()) => {}
                _ = self.supervisor.exit_requested() => {}
            }
        }
        self.gateway.stop(CLIENT_PATIENCE).await;
        if let Some(local) = &self.local {
            local.stop(TASK_PATIENCE).await;
        }
        let uploaded = match self.backup {
            Some(backup) => backup.finish(asked.is_none()).await,
            None => Ok(()),
        };
        self.replication.stop(COMMAND_PATIENCE).await;
        self.supervisor.stop(TASK_PATIENCE).await;
        if let Some(directory) = &self.directory {
            directory.leave();
        }
        tracing::info!(event = event::NODE_STOPPED, "the node has stopped");
        // A part may have requested the exit during the stop: a flush that failed at the end is an
        // error.
        asked
            .or_else(|| self.supervisor.exit())
            .or_else(|| uploaded.err().map(|reason| Exit { code: ExitCode::FAILED, reason }))
            .unwrap_or_else(|| Exit { code: ExitCode::DONE, reason: "stopped".to_owned() })
    }
}

/// `on_quorum_loss = "shutdown"`: stops the node when it loses the quorum; active only once it has
/// had one in this run.
pub(super) fn spawn_quorum_duty(supervisor: &Supervisor, replication: &Replication) {
    let mut quorum = replication.quorum();
    let ending = supervisor.clone();
    let mut stop = supervisor.stop_signal();
    supervisor.spawn("quorum duty", async move {
        tokio::select! {
            () = stop.stopped() => {}
            lost = lost_for_good(&mut quorum) => {
                if lost {
                    ending.request_exit(Exit {
                        code: ExitCode::QUORUM_LOST,
                        reason: "the quorum is lost, and cluster.on_quorum_loss is shutdown".to_owned(),
                    });
                }
            }
        }
    });
}

/// Waits until the quorum has been lost for [`LOSS_PATIENCE`]; false if that can no longer happen.
async fn lost_for_good(quorum: &mut watch::Receiver<Quorum>) -> bool {
    loop {
        if quorum.wait_for(|quorum| *quorum == Quorum::Lost).await.is_err() {
            return false;
        }
        let back = quorum.wait_for(|quorum| *quorum != Quorum::Lost);
        match tokio::time::timeout(LOSS_PATIENCE, back).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return false,
            Err(_) => return true,
        }
    }
}
