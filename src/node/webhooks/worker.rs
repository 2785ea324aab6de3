//! Takes the jobs of one webhook, and settles them by the answers of its receiver.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::endpoint::{Endpoint, Fault, REQUEST_TIMEOUT};
use super::evidence::{Evidence, Failure, Verdict};
use super::window::{HANG_MIN, Ticket, Window};
use quorate_domain::command::{Command, ManageQueue, TakeJobs};
use quorate_domain::id::Position;
use quorate_domain::limits::ClientClass;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::work_queue::{BATCH_JOBS_MAX, JobResult, Queue, QueueAction, Settlement};
use quorate_gateway::context::GatewayContext;
use quorate_gateway::context::admission::FileLoan;
use quorate_gateway::queues::{await_jobs, leased_jobs};
use quorate_protocol::queues::WireJob;
use quorate_runtime::clock::milliseconds;
use quorate_runtime::memory::LARGE_BYTES;
use quorate_runtime::telemetry::event;

pub(super) const PATIENCE: Duration = Duration::from_secs(5);
/// The pause after a command that the cluster has not applied.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);
/// The ready jobs that one search for an untried job examines.
const SEARCHED_MAX: usize = 2_048;
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A request that has ended.
struct Answered {
    ticket: Ticket,
    job: Position,
    attempt: u32,
    accepted_before: Option<u64>,
    is_first: bool,
    /// The time in which the receiver has accepted the job.
    result: Result<Duration, (Fault, String)>,
}

struct Worker {
    context: Arc<GatewayContext>,
    queue: String,
    window: Window,
    evidence: Evidence,
    settle: Vec<Settlement>,
    /// The last command left jobs in the queue.
    has_backlog: bool,
    /// The turn at which the search for untried jobs continues.
    searched_turn: u64,
    /// No command is proposed before this time.
    retry_at: Instant,
    extend_at: Instant,
    log_at: Instant,
}

/// Works until the sender of `endpoints` is dropped, and then finishes the running requests. If the node has to stop at once, their
/// jobs keep their leases, so that the next jobs of their paths cannot overtake them.
pub(super) async fn run(
    context: Arc<GatewayContext>,
    queue: String,
    mut endpoints: watch::Receiver<Option<Arc<Endpoint>>>,
) {
    let (now, mut loan) = (context.clock.now(), FileLoan::new(&context));
    let mut worker = Worker {
        context,
        queue,
        window: Window::new(now),
        evidence: Evidence::default(),
        settle: Vec::new(),
        has_backlog: false,
        searched_turn: 0,
        retry_at: now,
        extend_at: now,
        log_at: now,
    };
    let mut requests = FuturesUnordered::new();
    let (mut endpoint, mut is_open) = (None, true);
    while is_open || !worker.window.is_empty() || !worker.settle.is_empty() {
        // A receiver that is down would only make the stop wait for timeouts.
        if !is_open && worker.settle.is_empty() && worker.evidence.is_down() {
            return worker.release_running().await;
        }
        worker.window.pass(worker.context.clock.now());
        worker.window.borrow_sockets(|used, wanted| loan.resize(used, wanted));
        tokio::select! {
            biased;
            changed = endpoints.changed(), if is_open => {
                is_open = changed.is_ok();
                endpoint = endpoints.borrow_and_update().clone().filter(|_| is_open);
                if is_open {
                    worker.evidence.end_pause();
                }
                continue;
            }
            () = tokio::time::sleep_until(worker.extend_at), if !worker.window.is_empty() => worker.extend(),
            Some(answered) = requests.next() => worker.conclude(answered).await,
            () = tokio::time::sleep_until(worker.retry_at), if !worker.settle.is_empty() => {}
            () = worker.await_jobs(), if endpoint.is_some() && worker.room() > 0 => {}
            () = tokio::time::sleep(HANG_MIN / 4), if worker.room() == 0 => continue,
        }
        while let Some(Some(answered)) = requests.next().now_or_never() {
            worker.conclude(answered).await;
        }
        let may_post = worker.evidence.paused_until() <= Some(worker.context.clock.now());
        let endpoint = endpoint.as_ref().filter(|_| may_post);
        let jobs = worker.exchange(endpoint.map_or(0, |_| worker.room())).await;
        match (jobs, endpoint) {
            (Some(jobs), Some(endpoint)) => {
                requests.extend(jobs.into_iter().map(|job| worker.post(Arc::clone(endpoint), job)));
            }
            // When all nodes stop together, the last ones have no quorum for their results.
            (None, _) if !is_open && worker.window.is_empty() => return,
            _ => {}
        }
    }
}

impl Worker {
    fn room(&self) -> u16 {
        self.window.room(self.evidence.is_down()).min(BATCH_JOBS_MAX) as u16
    }

    fn read<T>(&self, read: impl FnOnce(&Queue) -> T) -> Option<T> {
        self.context.replication.shared_view().queues().get(&self.queue).map(read)
    }

    async fn await_jobs(&self) {
        let until = self.evidence.paused_until().map_or(self.retry_at, |it| it.max(self.retry_at));
        tokio::time::sleep_until(until).await;
        await_jobs(&self.context, &self.queue, self.room()).await;
    }

    fn extend(&mut self) {
        let lease_ms = self.read(|it| it.options().lease_ms).unwrap_or_default();
        let extension = |receipt| Settlement::new(receipt, JobResult::Extend).after_ms(lease_ms);
        self.settle.retain(|it| it.result != JobResult::Extend);
        self.settle.extend(self.window.receipts().map(extension));
        self.extend_at = self.extension_time(lease_ms);
    }

    /// Returns the jobs of the running requests without using an attempt. They wait until these requests must have ended.
    async fn release_running(&mut self) {
        let delay_ms = milliseconds(REQUEST_TIMEOUT);
        let release = |receipt| Settlement::new(receipt, JobResult::Release).after_ms(delay_ms);
        self.settle.extend(self.window.receipts().map(release));
        while !self.settle.is_empty() && self.exchange(0).await.is_some() {}
    }

    fn extension_time(&self, lease_ms: u64) -> Instant {
        self.context.clock.now() + Duration::from_millis(lease_ms / 3).max(FAILURE_PAUSE)
    }

    /// The turn at which a take begins. The oldest jobs may all be bad, so a worker in doubt takes untried jobs, or else random ones.
    fn first_turn(&mut self) -> Option<u64> {
        let view = self.context.replication.shared_view();
        let level = view.configuration().feature_level();
        if !self.evidence.is_in_doubt() || level < FeatureLevel::SAFE_DEFAULTS {
            return None;
        }
        let queue = view.queues().get(&self.queue)?;
        let mut ready = queue.ready_from(std::mem::take(&mut self.searched_turn));
        let untried = ready.by_ref().take(SEARCHED_MAX).find(|(_, job)| job.error.is_none());
        if let Some((turn, _)) = untried.or_else(|| ready.next()) {
            self.searched_turn = turn;
            return Some(turn);
        }
        let drawn = quorate_runtime::entropy::number().ok().filter(|_| self.evidence.is_down())?;
        queue.turn_of_ready(drawn.checked_rem(queue.ready())? as usize)
    }

    /// Reports a batch of results, and leases up to `max` jobs. `None`: the cluster has not applied the command.
    async fn exchange(&mut self, max: u16) -> Option<Vec<WireJob>> {
        if max == 0 && self.settle.is_empty() {
            return Some(Vec::new());
        }
        let from_turn = if max > 0 { self.first_turn().unwrap_or(0) } else { 0 };
        let replication = &self.context.replication;
        let count = self.settle.len().min(BATCH_JOBS_MAX);
        let command = Command::TakeJobs(TakeJobs {
            queue: self.queue.clone(),
            settle: self.settle.iter().take(count).cloned().collect(),
            max,
            from_turn,
        });
        let lease = replication.propose(&command, PATIENCE).await.ok().map(|(_, index)| index);
        if lease.is_some() {
            self.settle.drain(..count);
        }
        let view = replication.shared_view();
        let queue = view
            .queues()
            .get(&self.queue)
            .filter(|it| it.options().webhook && !replication.is_quarantined());
        let Some((queue, lease)) = queue.zip(lease) else {
            self.retry_at = self.context.clock.now() + FAILURE_PAUSE;
            return lease.map(|_| Vec::new());
        };
        self.has_backlog = queue.ready() > 0;
        Some(leased_jobs(queue, lease))
    }

    /// Starts a request in a separate task, so that it continues while the worker waits for the log.
    fn post(
        &mut self,
        endpoint: Arc<Endpoint>,
        mut job: WireJob,
    ) -> impl Future<Output = Answered> + use<> {
        let extend_at = self.extension_time(job.lease_ms);
        if self.window.is_empty() || extend_at < self.extend_at {
            self.extend_at = extend_at;
        }
        let ticket = self.window.begin(std::mem::take(&mut job.receipt), self.context.clock.now());
        let (position, attempt, is_first) = (job.position, job.attempt, job.error.is_none());
        let accepted_before = (!self.evidence.is_down()).then(|| self.evidence.accepted());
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
                let posted = endpoint.post(&queue, &job, context.clock.wall_ms()).await;
                let _ = sender.send(posted.map(|()| context.clock.since(ticket.0)));
            })
            .abort_on_drop();
        posted.map(move |posted| {
            drop(task);
            let result =
                posted.unwrap_or_else(|_| Err((Fault::NotSent, "the node stopped".to_owned())));
            Answered { ticket, job: position, attempt, accepted_before, is_first, result }
        })
    }

    async fn conclude(&mut self, answered: Answered) {
        let Answered { ticket, job, attempt, accepted_before, is_first, result } = answered;
        let (fault, error) = match result {
            Ok(took) => {
                self.evidence.accept(job);
                let receipt = self.window.accept(ticket, took, self.has_backlog);
                return self.settle.extend(receipt.map(|it| Settlement::new(it, JobResult::Done)));
            }
            Err(failure) => failure,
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
        let Some(receipt) = self.window.fail(ticket) else { return };
        let (was_sent, retry_after) = match fault {
            Fault::NotSent => (false, None),
            Fault::Failed { retry_after } => (true, retry_after),
            Fault::Gone => {
                let pause = Command::ManageQueue(ManageQueue {
                    name: self.queue.clone(),
                    action: QueueAction::Pause,
                });
                if self.read(Queue::is_paused) == Some(false) {
                    // If this fails, the next answer of the receiver pauses the queue.
                    let _ = self.context.replication.propose(&pause, FAILURE_PAUSE).await;
                }
                return self
                    .settle
                    .push(Settlement::new(receipt, JobResult::Release).because(error));
            }
        };
        let is_alone = self.read(|queue| {
            let counts = queue.counts();
            !queue.is_paused() && queue.ready() + counts.leased + counts.retrying <= 1
        });
        let is_alone = is_alone == Some(true);
        let done = self.read(|queue| queue.totals().done).unwrap_or_default();
        let failure = Failure {
            job,
            attempt,
            accepted_before,
            is_first,
            done,
            was_sent,
            retry_after,
            is_alone,
        };
        let Verdict { uses_attempt, delay } = self.evidence.judge(failure, now);
        let result = if uses_attempt { JobResult::Retry } else { JobResult::Release };
        self.settle
            .push(Settlement::new(receipt, result).after_ms(milliseconds(delay)).because(error));
    }
}
