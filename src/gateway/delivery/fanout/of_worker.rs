//! The fan-out of one worker, as its task and its sessions share it.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::outbox::Outbox;
use super::session_queue::ReadOrder;
use super::{Fanout, Joined};
use crate::delivery::journal_cursor::turns::Turns;
use quorate_runtime::clock::Clock;

/// The fan-out of one log to the sessions of one worker. Only that worker's tasks take its lock, so none waits for it.
#[derive(Debug)]
pub(crate) struct WorkerFanout {
    fanout: Mutex<Fanout>,
    /// Wakes the task of a fan-out that had no live session.
    resumed: Notify,
    /// For the sessions of the worker that catch up.
    pub(crate) turns: Arc<Turns>,
}

impl WorkerFanout {
    /// A fan-out that begins after `entry`.
    pub(crate) fn new(entry: u64, clock: Clock) -> Self {
        Self {
            fanout: Mutex::new(Fanout::new(entry)),
            resumed: Notify::new(),
            turns: Turns::new(clock),
        }
    }

    /// The fan-out; for a moment only, and before any queue.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Fanout> {
        // A panic in a task ends the node: an inconsistent fan-out is not used.
        self.fanout.lock()
    }

    /// As [`Fanout::join`]; wakes the task for the first live session.
    pub(crate) fn join(&self, outbox: &Arc<Outbox>, order: &ReadOrder, entry: u64) -> Joined {
        let mut fanout = self.lock();
        let was_empty = fanout.live() == 0;
        let joined = fanout.join(outbox, order, entry);
        if was_empty && joined == Joined::Live {
            self.resumed.notify_one();
        }
        joined
    }

    /// Completes when a session has joined an empty fan-out.
    pub(super) async fn resumed(&self) {
        self.resumed.notified().await;
    }
}
