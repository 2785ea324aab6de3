//! Workers: threads with a runtime each, which serve connections.
//!
//! A task that a worker's task spawns stays on that worker. So the tasks of one connection wake each other without a
//! system call, and take no time from the runtime that started the workers.

use std::borrow::Cow;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use super::{SpawnError, Supervisor, Task};

/// Connections that a worker takes before the next one gets any: a message between two clients of one worker wakes no
/// other thread.
const SHARED_BY: usize = 8;

/// A busy worker runs a task that another thread has woken at every so many turns. Packets, answers and events wake from
/// there; with tokio's 31 they would wait behind sessions that catch up.
const REMOTE_EVERY: u32 = 2;

/// One thread.
#[derive(Debug)]
pub(super) struct Worker {
    runtime: Handle,
    connections: AtomicUsize,
}

/// The worker of one connection, which counts towards its load until this is dropped. The default is no worker.
#[derive(Debug, Default)]
pub struct Placement(Option<Arc<Worker>>);

impl Supervisor {
    /// The same group with `count` workers, which the groups made from it share. They end with the group, or with the
    /// current runtime, and their tasks with them.
    ///
    /// # Errors
    /// [`SpawnError`] if the operating system refuses a thread or its runtime.
    pub fn with_workers(&self, count: usize) -> Result<Self, SpawnError> {
        let (running, ended) = watch::channel(());
        let start = |number| {
            let name: Cow<'static, str> = format!("worker {number}").into();
            let runtime = Builder::new_current_thread()
                .global_queue_interval(REMOTE_EVERY)
                .enable_all()
                .build();
            let runtime =
                runtime.map_err(|source| SpawnError::Refused { name: name.clone(), source })?;
            let worker =
                Worker { runtime: runtime.handle().clone(), connections: AtomicUsize::new(0) };
            let (mut ended, runtime) = (ended.clone(), Detached(Some(runtime)));
            self.spawn_thread(name, move |_| runtime.run(ended.changed()))?;
            Ok(Arc::new(worker))
        };
        let workers = (1..=count).map(start).collect::<Result<_, SpawnError>>()?;
        let mut stop = self.stop_signal();
        self.spawn("workers", async move {
            stop.stopped().await;
            drop(running);
        });
        Ok(Self { workers, ..self.clone() })
    }

    /// Calls `start` so that the tasks that it spawns and the sockets that it opens belong to the first worker, if there
    /// are workers.
    pub fn on_first_worker<T>(&self, start: impl FnOnce() -> T) -> T {
        let _entered = self.workers.first().map(|worker| worker.runtime.enter());
        start()
    }

    /// Chooses the worker of a new connection: the first one that has few, or else the one that has the fewest.
    fn place(&self) -> Placement {
        let load =
            |worker: &&Arc<Worker>| worker.connections.load(Ordering::Relaxed).max(SHARED_BY - 1);
        let worker = self.workers.iter().min_by_key(load).cloned();
        if let Some(worker) = &worker {
            worker.connections.fetch_add(1, Ordering::Relaxed);
        }
        Placement(worker)
    }

    /// As [`spawn`](Self::spawn), on the worker of a connection. `task` takes the placement, and keeps it for as long as
    /// the connection lasts.
    pub fn spawn_placed<F>(&self, name: &'static str, task: impl FnOnce(Placement) -> F) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let placement = self.place();
        let worker = placement.0.clone();
        let _entered = worker.as_ref().map(|worker| worker.runtime.enter());
        self.spawn(name, task(placement))
    }
}

impl Drop for Placement {
    fn drop(&mut self) {
        if let Some(worker) = &self.0 {
            worker.connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// A runtime that may be dropped within another one, as it is when its thread is refused.
struct Detached(Option<tokio::runtime::Runtime>);

impl Detached {
    /// Runs its tasks until `end`, then drops them and waits for its blocking work.
    fn run(mut self, end: impl Future) {
        if let Some(runtime) = self.0.take() {
            runtime.block_on(end);
        }
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::{mpsc, oneshot};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(10);

    /// The thread of a task that the task of a new connection spawns.
    async fn connect(supervisor: &Supervisor) -> (String, Placement) {
        let (done, result) = oneshot::channel();
        let inner = supervisor.clone();
        supervisor.spawn_placed("client", |placement| async move {
            inner.spawn("writer", async move {
                done.send((std::thread::current().name().unwrap().to_owned(), placement)).unwrap();
            });
        });
        result.await.unwrap()
    }

    #[tokio::test]
    async fn few_connections_share_a_worker_and_many_are_spread_evenly() {
        let root = Supervisor::new("node").with_workers(3).unwrap();
        let gateway = root.group("gateway");
        let mut open = Vec::new();
        let of = |open: &[(String, Placement)]| {
            ["worker 1", "worker 2", "worker 3"]
                .map(|name| open.iter().filter(|one| one.0 == name).count())
        };
        for (count, expected) in [(8, [8, 0, 0]), (17, [8, 8, 1]), (60, [20, 20, 20])] {
            while open.len() < count {
                open.push(connect(&gateway).await);
            }
            assert_eq!(of(&open), expected);
        }
        open.retain(|(worker, _)| worker != "worker 2");
        assert_eq!(connect(&gateway).await.0, "worker 2");
        assert!(root.stop(PATIENCE).await.is_empty());
    }

    #[test]
    fn workers_and_their_tasks_end_with_the_runtime_that_started_them() {
        let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
        let (held, mut released) = mpsc::channel::<()>(1);
        let supervisor = runtime().block_on(async {
            let supervisor = Supervisor::new("node").with_workers(1).unwrap();
            supervisor.spawn_placed("client", |_| async move { held.closed().await });
            supervisor
        });
        let ended =
            runtime().block_on(async { tokio::time::timeout(PATIENCE, released.recv()).await });
        assert_eq!(ended, Ok(None), "{supervisor:?}");
    }
}
