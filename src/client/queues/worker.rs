//! The loop of a worker, which takes jobs and extends their leases while its handler runs.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::{Semaphore, mpsc};

use crate::{Client, ErrorCode, Job, JobResult, RequestError, SessionEnded, Settlement};

const FAILURE_PAUSE: Duration = Duration::from_millis(500);

impl Client {
    /// Calls `handler` for each job of a queue, for up to `concurrency` jobs at a time, and reports the settlement that it returns.
    /// The leases are extended while the handler runs, so it must not block its thread. When `stop` completes, the running
    /// jobs are finished and the call returns. It also returns when the client is closed.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the queue does not exist, the session lacks its roles, or the cluster has ended the session. The
    /// worker continues through outages.
    pub async fn work<F: Future<Output = Settlement>>(
        &self,
        queue: &str,
        concurrency: u16,
        stop: impl Future<Output = ()>,
        handler: impl Fn(Job) -> F,
    ) -> Result<(), RequestError> {
        let free = &Semaphore::new(concurrency.max(1).into());
        let (sender, mut taken) = mpsc::channel::<Job>(concurrency.max(1).into());
        let handling = async move {
            let mut running = FuturesUnordered::new();
            loop {
                tokio::select! {
                    Some(job) = taken.recv() => {
                        let extension = Settlement::new(&job.receipt, JobResult::Extend);
                        let pause = Duration::from_millis(job.lease_ms / 3);
                        running.push(self.run_job(queue, extension, pause, handler(job)));
                    }
                    Some(()) = running.next() => free.add_permits(1),
                    else => return,
                }
            }
        };
        tokio::join!(self.supply(queue, free, stop, sender), handling).0
    }

    async fn run_job(
        &self,
        queue: &str,
        extension: Settlement,
        pause: Duration,
        handling: impl Future<Output = Settlement>,
    ) {
        let extending = async {
            loop {
                tokio::time::sleep(pause).await;
                let _ = self.settle(queue, vec![extension.clone()]).await;
            }
        };
        let settlement = tokio::select! {
            settlement = handling => settlement,
            never = extending => never,
        };
        // If the report is lost, the lease expires and the job runs again.
        let _ = self.settle(queue, vec![settlement]).await;
    }

    /// Takes a job for each free permit. It stops only while it waits, because a cancelled command would leave its jobs leased.
    async fn supply(
        &self,
        queue: &str,
        free: &Semaphore,
        stop: impl Future<Output = ()>,
        jobs: mpsc::Sender<Job>,
    ) -> Result<(), RequestError> {
        let mut stop = pin!(stop);
        let room = || free.available_permits() as u16;
        loop {
            let waiting = async {
                drop(free.acquire().await);
                self.await_jobs(queue, room(), Duration::MAX).await
            };
            let is_ready = tokio::select! {
                biased;
                () = &mut stop => return Ok(()),
                is_ready = waiting => is_ready,
            };
            let taken = match is_ready {
                Ok(true) => self.settle_and_take(queue, Vec::new(), room()).await,
                Ok(false) => continue,
                Err(error) => Err(error),
            };
            match taken {
                Ok(taken) => {
                    free.forget_permits(taken.jobs.len());
                    taken.jobs.into_iter().for_each(|job| drop(jobs.try_send(job)));
                }
                Err(_) if self.is_closed() => return Ok(()),
                Err(error) if self.is_final(&error) => return Err(error),
                Err(_) => tokio::time::sleep(FAILURE_PAUSE).await,
            }
        }
    }

    fn is_closed(&self) -> bool {
        self.states().borrow().ended().is_some_and(|it| matches!(*it, SessionEnded::Closed))
    }

    fn is_final(&self, error: &RequestError) -> bool {
        let passes = |code: ErrorCode| {
            code.is_transient() || matches!(code, ErrorCode::NoSuchSession | ErrorCode::StaleRoles)
        };
        matches!(error, RequestError::Refused { code, .. } if !passes(*code))
            || self.states().borrow().ended().is_some()
    }
}
