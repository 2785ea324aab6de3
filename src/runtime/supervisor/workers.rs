//! Workers: threads with a runtime each, which serve connections.
//!
//! A task that a worker's task spawns stays on that worker. So the tasks of one connection wake each other without a
//! system call, and take no time from the runtime that started the workers.

use std::borrow::Cow;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use super::{SpawnError, Supervisor, Task};
use crate::telemetry::event;
use crate::{allocator, polling};

/// Connections by which a worker may be ahead of the one that has the fewest: a connection that is served on the thread
/// which receives its packets, and beside the clients that it talks to, wakes no other thread.
const LEAD_MAX: usize = 8;
/// The lead may be larger by this part of the fewest, as the kernel spreads clients over sockets at random.
const LEAD_PART: usize = 16;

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

    /// Lets each worker poll for up to `limit` after a send, before it sleeps; see [`polling`]. Zero turns that off.
    pub fn poll_on_workers(&self, limit: Duration) {
        if limit.is_zero() {
            return;
        }
        if let Some(reason) = polling::obstacle() {
            tracing::info!(event = event::POLLING_OFF, reason, "node.poll has no effect");
            return;
        }
        for number in 0..self.workers.len() {
            self.on_worker(number, || self.spawn_until_stop("polling", polling::run(limit)));
        }
    }

    /// The same group with `count` workers that all run on the current runtime, for the simulation.
    #[must_use]
    pub fn with_workers_in_place(&self, count: usize) -> Self {
        let worker = |_| Worker { runtime: Handle::current(), connections: AtomicUsize::new(0) };
        Self { workers: (0..count).map(worker).map(Arc::new).collect(), ..self.clone() }
    }

    /// The runtimes of the workers, by their numbers.
    #[must_use]
    pub fn runtimes(&self) -> Vec<Handle> {
        self.workers.iter().map(|worker| worker.runtime.clone()).collect()
    }

    /// The number of workers; without any, the current runtime is worker 0.
    #[must_use]
    pub fn worker_count(&self) -> usize {
        self.workers.len().max(1)
    }

    /// The number of the worker that runs the caller, or 0. Where several share its runtime, `choice` picks one.
    #[must_use]
    pub fn current_worker(&self, choice: usize) -> usize {
        let current = Handle::try_current().ok().map(|runtime| runtime.id());
        let numbers = self.workers.iter().enumerate();
        let mut here = numbers.filter(|(_, worker)| Some(worker.runtime.id()) == current);
        let place = choice % here.clone().count().max(1);
        here.nth(place).map_or(0, |(number, _)| number)
    }

    /// Calls `start` so that the tasks that it spawns and the sockets that it opens belong to the worker of this number,
    /// if there is one.
    pub fn on_worker<T>(&self, number: usize, start: impl FnOnce() -> T) -> T {
        let _entered = self.workers.get(number).map(|worker| worker.runtime.enter());
        start()
    }

    /// Completes when each worker has run the tasks that are ready now.
    pub fn round_of_workers(&self) -> impl Future<Output = ()> + Send + use<> {
        let last =
            |number| self.on_worker(number, || self.spawn("round", tokio::task::yield_now()));
        let tasks: Vec<_> = (0..self.worker_count()).map(last).collect();
        async move {
            for mut task in tasks {
                task.finished().await;
            }
        }
    }

    /// Chooses the worker of a new connection: `receiver`, unless it is too far ahead of the one that has the fewest.
    fn place(&self, receiver: usize) -> Placement {
        let load = |worker: &&Arc<Worker>| worker.connections.load(Ordering::Relaxed);
        let least = self.workers.iter().min_by_key(load);
        let fewest = least.as_ref().map_or(0, load);
        let has_room =
            |worker: &&Arc<Worker>| load(worker) < fewest + LEAD_MAX + fewest / LEAD_PART;
        let worker = self.workers.get(receiver).filter(has_room).or(least).cloned();
        if let Some(worker) = &worker {
            worker.connections.fetch_add(1, Ordering::Relaxed);
        }
        Placement(worker)
    }

    /// As [`spawn`](Self::spawn), on the worker of a connection that has arrived at the worker `receiver`. `task` takes the
    /// placement, and keeps it for as long as the connection lasts.
    pub fn spawn_placed<F>(
        &self,
        name: &'static str,
        receiver: usize,
        task: impl FnOnce(Placement) -> F,
    ) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let placement = self.place(receiver);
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
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = end => {}
                    () = allocator::release_in_rounds() => {}
                }
            });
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
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(10);

    /// The thread of a task that the task of a new connection spawns.
    async fn connect(supervisor: &Supervisor) -> (String, Placement) {
        let (done, result) = oneshot::channel();
        let inner = supervisor.clone();
        supervisor.spawn_placed("client", 0, |placement| async move {
            let number = inner.current_worker(5);
            inner.spawn("writer", async move {
                let name = std::thread::current().name().unwrap().to_owned();
                assert_eq!(name, format!("worker {}", number + 1));
                done.send((name, placement)).unwrap();
            });
        });
        result.await.unwrap()
    }

    #[tokio::test]
    async fn connections_stay_with_their_receiver_until_it_is_too_far_ahead() {
        let root = Supervisor::new("node").with_workers(3).unwrap();
        let gateway = root.group("gateway");
        let mut open = Vec::new();
        let of = |open: &[(String, Placement)]| {
            ["worker 1", "worker 2", "worker 3"]
                .map(|name| open.iter().filter(|one| one.0 == name).count())
        };
        for (count, expected) in [(8, [8, 0, 0]), (17, [11, 3, 3]), (60, [26, 17, 17])] {
            while open.len() < count {
                open.push(connect(&gateway).await);
            }
            assert_eq!(of(&open), expected);
        }
        open.retain(|(worker, _)| worker != "worker 2");
        assert_eq!(connect(&gateway).await.0, "worker 2");
        assert!(root.stop(PATIENCE).await.is_empty());
    }

    #[tokio::test]
    async fn each_worker_polls_unless_that_is_off_and_stops_with_its_group() {
        let root = Supervisor::new("node").with_workers(2).unwrap();
        let before = root.running();
        root.poll_on_workers(Duration::ZERO);
        assert_eq!(root.running(), before);
        root.poll_on_workers(polling::POLL_MAX);
        assert_eq!(root.running() - before, if polling::obstacle().is_some() { 0 } else { 2 });
        assert!(root.stop(PATIENCE).await.is_empty());
    }

    #[test]
    fn workers_and_their_tasks_end_with_the_runtime_that_started_them() {
        let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
        let (held, mut released) = mpsc::channel::<()>(1);
        let supervisor = runtime().block_on(async {
            let supervisor = Supervisor::new("node").with_workers(1).unwrap();
            supervisor.spawn_placed("client", 0, |_| async move { held.closed().await });
            supervisor
        });
        let ended =
            runtime().block_on(async { tokio::time::timeout(PATIENCE, released.recv()).await });
        assert_eq!(ended, Ok(None), "{supervisor:?}");
    }
}
