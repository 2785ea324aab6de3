//! Named tasks and threads, one stop signal, an ordered stop, and no unnoticed failure.
//!
//! The only place that spawns. A panic in any task or thread is caught, logged with the task's
//! name, and stops the node with exit code 70: a failed part must not leave the rest running as if
//! nothing had happened. Parts that stop at different times are in separate groups: the owner stops
//! one group after the other, in the order that it needs.
//!
//! It knows nothing of what the tasks do. The client library uses it as well.

#[cfg(feature = "server")]
mod offload;
mod steps;
mod task;
mod thread;
mod workers;

use std::any::Any;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::AbortHandle;

#[cfg(feature = "server")]
pub use self::offload::{offload, offload_polls};
pub use self::steps::{Next, Waiting};
pub use self::task::{OwnedTask, Task};
pub use self::thread::SpawnError;
pub use self::workers::Placement;
use self::workers::Worker;
pub use crate::exit_code::{Exit, ExitCode};
use crate::telemetry::event;

/// The owner of a group of tasks and threads; clones share the group.
#[derive(Clone)]
pub struct Supervisor {
    group: Arc<Group>,
    /// Without any, connections are served on the current runtime.
    workers: Arc<[Arc<Worker>]>,
}

struct Group {
    name: Cow<'static, str>,
    stop: watch::Sender<bool>,
    /// Shared by all groups of a process: the first requested exit.
    exit: Arc<watch::Sender<Option<Exit>>>,
    running: Mutex<Running>,
    /// Wakes those that wait for the group to be empty.
    count: watch::Sender<usize>,
    next_id: AtomicU64,
}

/// Running tasks and threads, so that a stop can name and abort them.
#[derive(Default)]
struct Running {
    entries: BTreeMap<u64, Entry>,
    /// Set when the group has been stopped: what is spawned after that ends at once.
    closed: bool,
}

struct Entry {
    name: Cow<'static, str>,
    /// None for a thread, which cannot be aborted.
    abort: Option<AbortHandle>,
}

impl Supervisor {
    /// A root group with a separate stop signal and exit request.
    #[must_use]
    pub fn new(name: impl Into<Cow<'static, str>>) -> Self {
        Self::with_exit(name.into(), Arc::new(watch::channel(None).0))
    }

    /// A group that is stopped separately and shares the exit request. Stopping this group does not
    /// stop the other: the owner stops each, in its order.
    #[must_use]
    pub fn group(&self, name: impl Into<Cow<'static, str>>) -> Self {
        let workers = Arc::clone(&self.workers);
        Self { workers, ..Self::with_exit(name.into(), Arc::clone(&self.group.exit)) }
    }

    fn with_exit(name: Cow<'static, str>, exit: Arc<watch::Sender<Option<Exit>>>) -> Self {
        Self {
            group: Arc::new(Group {
                name,
                stop: watch::channel(false).0,
                exit,
                running: Mutex::default(),
                count: watch::channel(0).0,
                next_id: AtomicU64::new(0),
            }),
            workers: Arc::default(),
        }
    }

    /// The group's stop signal.
    #[must_use]
    pub fn stop_signal(&self) -> StopSignal {
        StopSignal { stopped: self.group.stop.subscribe() }
    }

    /// Raises the group's stop signal; returns at once.
    pub fn signal_stop(&self) {
        self.group.stop.send_replace(true);
    }

    /// Raises the stop signal and waits until every task and thread of the group has ended. Tasks
    /// still running after `patience` are aborted; threads cannot be, and are named in the result
    /// if they outlive a second `patience`.
    ///
    /// An empty result means that the group has ended.
    pub async fn stop(&self, patience: Duration) -> Vec<String> {
        self.signal_stop();
        let mut count = self.group.count.subscribe();
        if tokio::time::timeout(patience, count.wait_for(|count| *count == 0)).await.is_err() {
            self.abort_all();
            // Both outcomes show in what is left.
            let _ = tokio::time::timeout(patience, count.wait_for(|count| *count == 0)).await;
        }
        let mut running = self.group.running();
        running.closed = true;
        running.entries.values().map(|entry| entry.name.clone().into_owned()).collect()
    }

    fn abort_all(&self) {
        let mut running = self.group.running();
        running.closed = true;
        for entry in running.entries.values() {
            tracing::warn!(
                event = event::TASK_ABORTED,
                group = %self.group.name,
                task = %entry.name,
                "task did not end in time"
            );
            if let Some(abort) = &entry.abort {
                abort.abort();
            }
        }
    }

    /// Requests the exit of the process; the first request counts.
    pub fn request_exit(&self, exit: Exit) {
        self.group.exit.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                *current = Some(exit);
            }
            first
        });
    }

    /// Waits until the exit is requested, by [`request_exit`](Self::request_exit) or a panic.
    pub async fn exit_requested(&self) -> Exit {
        let mut exit = self.group.exit.subscribe();
        match exit.wait_for(Option::is_some).await {
            Ok(exit) => exit.clone().unwrap_or_else(unreachable_exit),
            // The sender lives in the group that `self` holds.
            Err(_) => unreachable_exit(),
        }
    }

    /// The requested exit, if any.
    #[must_use]
    pub fn exit(&self) -> Option<Exit> {
        self.group.exit.borrow().clone()
    }

    /// Number of running tasks and threads of this group.
    #[must_use]
    pub fn running(&self) -> usize {
        *self.group.count.borrow()
    }

    fn register(&self, name: Cow<'static, str>) -> Option<Registration> {
        let id = self.group.next_id.fetch_add(1, Ordering::Relaxed);
        let mut running = self.group.running();
        if running.closed {
            return None;
        }
        running.entries.insert(id, Entry { name, abort: None });
        self.group.count.send_replace(running.entries.len());
        Some(Registration { group: Arc::clone(&self.group), id })
    }

    fn panicked(&self, task: &str, panic: &(dyn Any + Send)) {
        let message = panic_message(panic);
        // First, so that a failing log line cannot prevent it.
        self.request_exit(Exit {
            code: ExitCode::POISONED,
            reason: format!("{task} panicked: {message}"),
        });
        tracing::error!(
            event = event::TASK_PANICKED,
            group = %self.group.name,
            task,
            message,
            "task panicked"
        );
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Supervisor")
            .field("group", &self.group.name)
            .field("running", &self.running())
            .finish_non_exhaustive()
    }
}

impl Group {
    fn running(&self) -> MutexGuard<'_, Running> {
        self.running.lock()
    }
}

/// An entry in the group's list, removed on drop.
struct Registration {
    group: Arc<Group>,
    id: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut running = self.group.running();
        running.entries.remove(&self.id);
        self.group.count.send_replace(running.entries.len());
    }
}

/// Signals that the group is to stop; cheap to clone.
#[derive(Debug, Clone)]
pub struct StopSignal {
    stopped: watch::Receiver<bool>,
}

impl StopSignal {
    /// Waits for the signal; returns at once if it was given. Cancel-safe.
    pub async fn stopped(&mut self) {
        // Without a supervisor, nothing can ask the task to continue.
        let _ = self.stopped.wait_for(|stopped| *stopped).await;
    }

    /// Whether the signal was given; for loops on threads.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        *self.stopped.borrow() || self.stopped.has_changed().is_err()
    }
}

/// Blocking work that ended without a result.
#[derive(Debug, thiserror::Error)]
#[error("{name} ended without a result")]
pub struct Lost {
    /// The name of the work.
    pub name: Cow<'static, str>,
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&'static str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}

fn unreachable_exit() -> Exit {
    Exit { code: ExitCode::FAILED, reason: "the supervisor is gone".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(5);

    #[tokio::test]
    async fn a_panicking_task_ends_the_whole_with_code_70_and_its_name() {
        let root = Supervisor::new("node");
        let group = root.group("gateway");
        let mut task = group.spawn("session 7", async { panic!("boom {}", 1) });
        let exit = tokio::time::timeout(PATIENCE, root.exit_requested()).await.unwrap();
        assert_eq!(exit.code, ExitCode::POISONED);
        assert_eq!(exit.reason, "session 7 panicked: boom 1");
        task.finished().await;
        // A later request does not replace the first.
        root.request_exit(Exit { code: ExitCode::QUORUM_LOST, reason: "late".to_owned() });
        assert_eq!(root.exit(), Some(exit));
    }

    #[cfg(feature = "server")]
    #[tokio::test]
    async fn the_exit_is_requested_before_a_panic_is_logged() {
        /// A log layer that panics.
        struct Broken;
        impl std::io::Write for Broken {
            fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
                panic!("broken log")
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let root = Supervisor::new("node");
        let panicking = root.clone();
        let thread = std::thread::Builder::new().spawn(move || {
            let subscriber = tracing_subscriber::fmt().with_writer(|| Broken).finish();
            tracing::subscriber::with_default(subscriber, || panicking.panicked("task", &"boom"));
        });
        // Another test of this process may have disabled the line.
        let _may_have_panicked = thread.unwrap().join();
        assert_eq!(root.exit().unwrap().reason, "task panicked: boom");
    }

    #[tokio::test]
    async fn groups_drain_on_their_own() {
        let root = Supervisor::new("node");
        let first = root.group("first");
        let second = root.group("second");
        let mut stop = first.stop_signal();
        first.spawn("waits", async move { stop.stopped().await });
        let mut stop = second.stop_signal();
        second.spawn("waits too", async move { stop.stopped().await });
        second
            .spawn_thread("steps", |stop| {
                while !stop.is_stopped() {
                    std::thread::yield_now();
                }
            })
            .unwrap();
        assert!(first.stop(PATIENCE).await.is_empty());
        assert_eq!((first.running(), second.running()), (0, 2));
        assert!(second.stop(PATIENCE).await.is_empty());
        assert_eq!(second.running(), 0);
        assert!(root.exit().is_none());
        // Nothing starts in a group that has ended.
        let mut late = first.spawn("late", async { panic!("must not run") });
        late.finished().await;
        assert!(first.spawn_thread("late", |_| ()).is_err());
        assert!(root.exit().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_ignores_the_signal_is_aborted() {
        let root = Supervisor::new("node");
        root.spawn("deaf", std::future::pending());
        let _kept = root.spawn("owned", std::future::pending());
        assert!(root.stop(Duration::from_secs(1)).await.is_empty());
        assert_eq!(root.running(), 0);
    }
}
