//! Takes the jobs of one webhook, and settles them by the answers of its receiver.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::endpoint::{Endpoint, Fault};
use quorate_domain::command::{Command, ManageQueue, TakeJobs};
use quorate_domain::limits::ClientClass;
use quorate_domain::work_queue::{JobResult, QueueAction, Settlement};
use quorate_gateway::context::GatewayContext;
use quorate_gateway::queues::{await_jobs, leased_jobs};
use quorate_protocol::queues::WireJob;
use quorate_runtime::clock::milliseconds;
use quorate_runtime::memory::LARGE_BYTES;
use quorate_runtime::telemetry::event;

const IN_FLIGHT_MAX: usize = 16;
const PATIENCE: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(8);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The time that running requests get when the node stops.
const STOP_TIME: Duration = Duration::from_secs(1);

type Posted = Result<(), (Fault, String)>;

struct Worker {
    context: Arc<GatewayContext>,
    queue: String,
    /// The receipts of the running requests.
    running: BTreeSet<String>,
    settle: Vec<Settlement>,
    /// It doubles while the receiver is unavailable.
    pause: Duration,
    paused_until: Instant,
    extend_at: Instant,
    log_at: Instant,
}

/// Works until the queue has no webhook any more, or the node stops.
pub(super) async fn run(
    context: Arc<GatewayContext>,
    queue: String,
    mut endpoints: watch::Receiver<Option<Arc<Endpoint>>>,
) {
    let now = context.clock.now();
    let mut stop = context.supervisor.stop_signal();
    let mut worker = Worker {
        context,
        queue,
        running: BTreeSet::new(),
        settle: Vec::new(),
        pause: Duration::ZERO,
        paused_until: now,
        extend_at: now,
        log_at: now,
    };
    let mut requests = FuturesUnordered::new();
    loop {
        let endpoint = endpoints.borrow_and_update().clone();
        tokio::select! {
            biased;
            () = stop.stopped() => break,
            changed = endpoints.changed() => match changed {
                Ok(()) => {
                    worker.paused_until = now;
                    continue;
                }
                Err(_) => break,
            },
            () = tokio::time::sleep_until(worker.extend_at), if !worker.running.is_empty() => worker.extend(),
            Some((receipt, posted)) = requests.next() => worker.conclude(receipt, posted).await,
            () = tokio::time::sleep(PAUSE_MIN), if !worker.settle.is_empty() => {}
            () = worker.await_jobs(), if endpoint.is_some() && worker.room() > 0 => {}
        }
        while let Some(Some((receipt, posted))) = requests.next().now_or_never() {
            worker.conclude(receipt, posted).await;
        }
        let endpoint = endpoint.filter(|_| worker.context.clock.now() >= worker.paused_until);
        let jobs = worker.exchange(endpoint.as_ref().map_or(0, |_| worker.room()), PATIENCE).await;
        if let Some(endpoint) = endpoint {
            requests.extend(jobs.into_iter().map(|job| worker.post(Arc::clone(&endpoint), job)));
        }
    }
    // A request that is still running keeps its lease, so that the next job of its path cannot overtake it.
    let until = worker.context.clock.now() + STOP_TIME;
    while let Ok(Some((receipt, posted))) = tokio::time::timeout_at(until, requests.next()).await {
        worker.conclude(receipt, posted).await;
    }
    worker.exchange(0, STOP_TIME).await;
}

impl Worker {
    fn room(&self) -> u16 {
        IN_FLIGHT_MAX.saturating_sub(self.running.len()) as u16
    }

    async fn await_jobs(&self) {
        tokio::time::sleep_until(self.paused_until).await;
        await_jobs(&self.context, &self.queue, self.room()).await;
    }

    fn extend(&mut self) {
        self.settle.extend(self.running.iter().map(|it| Settlement::new(it, JobResult::Extend)));
        self.plan_extension();
    }

    fn plan_extension(&mut self) {
        let lease_ms = self
            .context
            .replication
            .shared_view()
            .queues()
            .get(&self.queue)
            .map_or(0, |it| it.options().lease_ms);
        self.extend_at =
            self.context.clock.now() + Duration::from_millis(lease_ms / 3).max(PAUSE_MIN);
    }

    /// Reports the results so far, and leases up to `max` jobs.
    async fn exchange(&mut self, max: u16, patience: Duration) -> Vec<WireJob> {
        if max == 0 && self.settle.is_empty() {
            return Vec::new();
        }
        let replication = &self.context.replication;
        let command = Command::TakeJobs(TakeJobs {
            queue: self.queue.clone(),
            settle: self.settle.clone(),
            max,
        });
        let lease = replication.propose(&command, patience).await.ok().map(|(_, index)| index);
        self.settle.retain(|it| lease.is_none() && it.result != JobResult::Extend);
        let view = replication.shared_view();
        let queue = view
            .queues()
            .get(&self.queue)
            .filter(|it| it.options().webhook && !replication.is_quarantined());
        let Some((queue, lease)) = queue.zip(lease) else {
            self.paused_until = self.paused_until.max(self.context.clock.now() + PAUSE_MIN);
            return Vec::new();
        };
        leased_jobs(queue, lease)
    }

    /// Starts a request in a separate task, so that it continues while the worker waits for the log.
    fn post(
        &mut self,
        endpoint: Arc<Endpoint>,
        mut job: WireJob,
    ) -> impl Future<Output = (String, Posted)> + use<> {
        if self.running.is_empty() {
            self.plan_extension();
        }
        let receipt = std::mem::take(&mut job.receipt);
        self.running.insert(receipt.clone());
        let context = Arc::clone(&self.context);
        let queue = self.queue.clone();
        let (sender, posted) = oneshot::channel();
        let task = self
            .context
            .supervisor
            .spawn("webhook request", async move {
                // The request ends by its timeout, so the node need not end it to get the memory back.
                let account = context.buffers.account(
                    format!("(webhook {queue})").into(),
                    ClientClass::Backend,
                    || (),
                );
                let _memory = match job
                    .value
                    .bytes
                    .as_ref()
                    .map(|it| it.len())
                    .filter(|bytes| *bytes >= LARGE_BYTES)
                {
                    Some(bytes) => Some(account.request(2 * bytes).granted().await),
                    None => None,
                };
                let _ = sender.send(endpoint.post(&queue, &job, context.clock.wall_ms()).await);
            })
            .abort_on_drop();
        posted.map(move |posted| {
            drop(task);
            (
                receipt,
                posted.unwrap_or_else(|_| Err((Fault::Failed, "the node stopped".to_owned()))),
            )
        })
    }

    async fn conclude(&mut self, receipt: String, posted: Posted) {
        self.running.remove(&receipt);
        let Err((fault, error)) = posted else {
            self.pause = Duration::ZERO;
            return self.settle.push(Settlement::new(receipt, JobResult::Done));
        };
        let now = self.context.clock.now();
        if now >= self.log_at {
            self.log_at = now + LOG_INTERVAL;
            tracing::warn!(
                event = event::WEBHOOK_FAILS,
                queue = self.queue,
                error,
                "a webhook did not accept a job"
            );
        }
        let settlement = match fault {
            Fault::Failed => Settlement::new(receipt, JobResult::Retry),
            Fault::Unavailable(asked) => {
                if now >= self.paused_until {
                    self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
                }
                self.paused_until = self.paused_until.max(now + self.pause.max(asked));
                // The job waits longer than the worker, so that other jobs get through if this one is the cause.
                Settlement::new(receipt, JobResult::Release)
                    .after_ms(milliseconds((2 * self.pause).max(asked)))
            }
            Fault::Gone => {
                let pause = Command::ManageQueue(ManageQueue {
                    name: self.queue.clone(),
                    action: QueueAction::Pause,
                });
                // If this fails, the next answer of the receiver pauses the queue.
                let _ = self.context.replication.propose(&pause, STOP_TIME).await;
                Settlement::new(receipt, JobResult::Release)
            }
        };
        self.settle.push(settlement.because(error));
    }
}
