//! A worker finishes its jobs before its node stops or moves it, because a PUBACK is valid only on the job's connection.

use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::Connection;
use crate::codec::Reason;
use crate::conversation::Exit;
use quorate_protocol::ErrorCode;

/// A stopping node gives up on its workers when none has reported a result for this long.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// The longest wait of a stopping node. By default, systemd kills a service after 90 s.
const WAIT_MAX: Duration = Duration::from_secs(80);

/// The jobs that the MQTT workers of a node have not finished.
#[derive(Debug, Default)]
pub(crate) struct RunningJobs {
    /// Whether the node stops. Each connection with jobs holds a receiver.
    stopping: watch::Sender<bool>,
    progress: Notify,
}

impl RunningJobs {
    /// Gives out no more jobs, and waits until the results of the running ones are stored.
    pub(crate) async fn finish(&self) {
        self.stopping.send_replace(true);
        let silence =
            async { while timeout(SILENCE_MAX, self.progress.notified()).await.is_ok() {} };
        tokio::select! {
            () = self.stopping.closed() => {}
            _ = timeout(WAIT_MAX, silence) => {}
        }
    }
}

impl Connection {
    pub(super) fn exchange_jobs(&mut self, now: Instant) {
        if !self.conversation.outgoing.jobs.is_empty() && self.is_open() {
            let RunningJobs { stopping, progress } = &self.front.running_jobs;
            // The receiver exists before it is read, so a stop either prevents this take or waits for it.
            let is_stopping = *self.stopping.get_or_insert_with(|| stopping.subscribe()).borrow();
            let takes_jobs = !is_stopping && !self.is_asked_to_move;
            if self.conversation.exchange_jobs(takes_jobs, now) && is_stopping {
                progress.notify_waiters();
            }
        }
        self.move_without_jobs(now);
    }

    /// Lets the node stop, and the client move if it is asked to, once the client has no running job.
    pub(super) fn move_without_jobs(&mut self, now: Instant) {
        if self.conversation.outgoing.has_running_jobs() {
            return;
        }
        self.stopping = None;
        if std::mem::take(&mut self.is_asked_to_move) {
            self.timers.stall(ErrorCode::Draining, now);
            self.leave(Exit::by_node(Reason::SHUTTING_DOWN, ErrorCode::Draining));
        }
    }
}
