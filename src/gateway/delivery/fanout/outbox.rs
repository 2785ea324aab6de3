//! One session's queue as the fan-out, the session and its event source share it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::delivery::fanout::session_queue::SessionQueue;
use crate::diagnosis::activity::Activity;
use quorate_domain::id::SessionId;

/// One session's queue, its lock and the wake-up of its event source.
///
/// Locks are taken in this order: fan-out, queue, the machine's view. None is held over an await.
#[derive(Debug)]
pub struct Outbox {
    session: SessionId,
    queue: Mutex<SessionQueue>,
    wake: Notify,
    /// When the fan-out first woke the event source since it last ran, in microseconds of the node's run;
    /// zero: it did not.
    notified_us: AtomicU64,
    /// The session is in its worker's queue of wake-ups.
    is_deferred: AtomicBool,
    pub(crate) activity: Activity,
}

impl Outbox {
    /// Around a new queue.
    #[must_use]
    pub fn new(session: SessionId, queue: SessionQueue) -> Self {
        Self {
            session,
            queue: Mutex::new(queue),
            wake: Notify::new(),
            notified_us: AtomicU64::new(0),
            is_deferred: AtomicBool::new(false),
            activity: Activity::default(),
        }
    }

    /// Which session's.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// The queue; for a moment only.
    pub fn lock(&self) -> MutexGuard<'_, SessionQueue> {
        // No code that can leave the queue half changed panics.
        self.queue.lock()
    }

    /// Wakes the event source.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Wakes the event source for a new block, at this time.
    pub fn notify(&self, now_us: u64) {
        self.notified_us.store(now_us, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Records a new block whose wake-up follows later; false if a wake-up is queued already.
    pub(super) fn defer_wake(&self, now_us: u64) -> bool {
        self.notified_us.store(now_us, Ordering::Relaxed);
        !self.is_deferred.swap(true, Ordering::Relaxed)
    }

    pub(super) fn wake_deferred(&self) {
        self.is_deferred.store(false, Ordering::Relaxed);
        self.wake();
    }

    /// When the event source was woken for the events that it takes now.
    pub fn take_notified_at(&self) -> Option<u64> {
        match self.notified_us.swap(0, Ordering::Relaxed) {
            0 => None,
            notified_us => Some(notified_us),
        }
    }

    /// Waits for [`wake`](Self::wake); returns at once if it came since the last wait.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }
}
