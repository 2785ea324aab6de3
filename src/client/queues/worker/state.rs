//! The leases and results of a worker, and its next call.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use super::FINISH_TIME;
use super::exchange::Exchanged;
use crate::{Client, Job, JobResult, RequestError, SessionEnded, Settlement};
use quorate_model::work_queue::{BATCH_JOBS_MAX, DELAY_MS_MAX, ERROR_BYTES_MAX};
use quorate_runtime::clock::milliseconds;

struct Lease {
    job: String,
    receipt: String,
    length: Duration,
    /// When the command that began or last extended the lease was sent.
    renewed_at: Instant,
    is_logged: bool,
}

impl Lease {
    fn due_at(&self) -> Instant {
        self.renewed_at + self.length / 3
    }
}

/// The receipts of the command in flight.
#[derive(Default)]
struct Batch {
    extended: Vec<u64>,
    settled: Vec<Lease>,
}

/// What the worker knows about jobs that it could take.
#[derive(PartialEq, Eq)]
enum Supply {
    Unknown,
    Polling,
    Ready,
}

/// The end of a worker's call.
pub(super) enum Reply {
    Ready(Result<(), RequestError>),
    Exchanged(Result<Option<Exchanged>, RequestError>),
    Read { count: usize, sent_at: Instant, jobs: Result<Vec<Job>, RequestError> },
}

/// Has one command in flight, which carries the due extensions and the results, and fills the free places.
pub(super) struct Worker<'a> {
    client: &'a Client,
    queue: &'a str,
    pub(super) calls: FuturesUnordered<BoxFuture<'a, Reply>>,
    pub(super) is_stopping: bool,
    /// The places that neither a running job nor a leased and still unread one has.
    free: usize,
    running: BTreeMap<u64, Lease>,
    begun: u64,
    results: VecDeque<(Lease, Settlement)>,
    sent: Option<Batch>,
    unread: usize,
    supply: Supply,
    give_up_at: Option<Instant>,
    failure: Option<RequestError>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(client: &'a Client, queue: &'a str, concurrency: u16) -> Self {
        Self {
            client,
            queue,
            calls: FuturesUnordered::new(),
            is_stopping: false,
            free: concurrency.max(1).into(),
            running: BTreeMap::new(),
            begun: 0,
            results: VecDeque::new(),
            sent: None,
            unread: 0,
            supply: Supply::Unknown,
            give_up_at: None,
            failure: None,
        }
    }

    fn now(&self) -> Instant {
        self.client.shared().clock.now()
    }

    fn wanted(&self) -> u16 {
        if self.is_stopping { 0 } else { self.free.min(BATCH_JOBS_MAX) as u16 }
    }

    /// Whether the worker has stopped and has its last answers, or has waited too long for them.
    pub(super) fn is_finished(&mut self) -> bool {
        if !self.is_stopping || !self.running.is_empty() {
            return false;
        }
        if self.sent.is_none() && self.results.is_empty() && self.unread == 0 {
            return true;
        }
        let now = self.now();
        let is_late = now >= *self.give_up_at.get_or_insert(now + FINISH_TIME);
        if is_late {
            tracing::warn!(
                queue = self.queue,
                "the worker has stopped without an answer, so jobs may run again"
            );
        }
        is_late
    }

    pub(super) fn outcome(self) -> Result<(), RequestError> {
        let ended = self.client.shared().ended();
        let is_closed = ended.is_some_and(|it| matches!(*it, SessionEnded::Closed));
        self.failure.filter(|_| !is_closed).map_or(Ok(()), Err)
    }

    /// When the worker must act even if nothing happens.
    pub(super) fn next_time(&self) -> Option<Instant> {
        if self.sent.is_some() || !self.results.is_empty() {
            return self.give_up_at;
        }
        let now = self.now();
        // An extension that is already due needs no alarm, and a ringing one would keep it from being sent.
        let next_due = self.running.values().map(Lease::due_at).min();
        next_due.map(|due| due.max(now + Duration::from_millis(1))).or(self.give_up_at)
    }

    pub(super) fn has_call_to_make(&self) -> bool {
        let now = self.now();
        self.sent.is_none()
            && (!self.results.is_empty()
                || (self.wanted() > 0 && self.supply != Supply::Polling)
                || self.running.values().any(|lease| lease.due_at() <= now))
    }

    /// Sends a command, or begins a poll if there is nothing to report or take.
    pub(super) fn call(&mut self) {
        let (client, queue, max, now) = (self.client, self.queue, self.wanted(), self.now());
        let mut batch = Batch::default();
        let mut settle = Vec::new();
        let due = self.running.iter().filter(|(_, lease)| lease.due_at() <= now);
        for (number, lease) in due.take(BATCH_JOBS_MAX) {
            batch.extended.push(*number);
            settle.push(
                Settlement::new(&lease.receipt, JobResult::Extend)
                    .after_ms(milliseconds(lease.length)),
            );
        }
        let room = self.results.len().min(BATCH_JOBS_MAX - settle.len());
        for (lease, result) in self.results.drain(..room) {
            batch.settled.push(lease);
            settle.push(result);
        }
        if settle.is_empty() && self.supply == Supply::Unknown {
            self.supply = Supply::Polling;
            self.calls
                .push(Box::pin(async move { Reply::Ready(client.await_ready(queue, max).await) }));
            return;
        }
        if self.supply == Supply::Ready {
            self.supply = Supply::Unknown;
        }
        self.sent = Some(batch);
        self.calls.push(Box::pin(async move {
            Reply::Exchanged(client.report_and_take(queue, settle, max).await)
        }));
    }

    /// Records the result of a handler.
    pub(super) fn finish(&mut self, number: u64, mut result: Settlement) {
        if let Some(error) = &mut result.error {
            error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        }
        self.free += 1;
        let Some(lease) = self.running.remove(&number) else { return };
        // An invalid report would make the node refuse the worker's whole command.
        result.delay_ms = result.delay_ms.map(|it| it.min(DELAY_MS_MAX));
        result.receipt.clone_from(&lease.receipt);
        self.results.push_back((lease, result));
    }

    /// Returns the jobs to begin, each with its number for [`finish`](Self::finish).
    pub(super) fn accept(&mut self, reply: Reply) -> Vec<(u64, Job)> {
        match reply {
            Reply::Ready(outcome) => {
                self.supply = Supply::Ready;
                self.unless_failed(outcome);
            }
            Reply::Exchanged(outcome) => {
                let answer = self.unless_failed(outcome).flatten();
                self.answered(answer);
            }
            Reply::Read { count, sent_at, jobs } => {
                self.unread -= count;
                self.free += count;
                let jobs = self.unless_failed(jobs).unwrap_or_default();
                return jobs.into_iter().filter_map(|job| self.begin(job, sent_at)).collect();
            }
        }
        Vec::new()
    }

    fn unless_failed<T>(&mut self, outcome: Result<T, RequestError>) -> Option<T> {
        match outcome {
            Ok(value) => Some(value),
            Err(error) => {
                self.failure.get_or_insert(error);
                self.is_stopping = true;
                None
            }
        }
    }

    fn answered(&mut self, answer: Option<Exchanged>) {
        let batch = self.sent.take().unwrap_or_default();
        let mut renewed_at = self.now();
        if let Some(Exchanged { index, count, stale, sent_at, is_repeat }) = answer {
            renewed_at = sent_at;
            if stale > 0 {
                self.log_lost(stale, &batch, is_repeat);
            }
            if count > 0 {
                let (client, queue) = (self.client, self.queue);
                self.unread += count;
                self.free = self.free.saturating_sub(count);
                self.calls.push(Box::pin(async move {
                    Reply::Read { count, sent_at, jobs: client.leased_by(queue, index).await }
                }));
            }
        }
        for number in batch.extended {
            self.running.entry(number).and_modify(|lease| lease.renewed_at = renewed_at);
        }
    }

    /// A receipt that is stale before its lease could expire belongs to a job that was finished or deleted.
    fn log_lost(&mut self, stale: usize, batch: &Batch, is_repeat: bool) {
        let now = self.now();
        let is_late = |lease: &Lease| !lease.is_logged && lease.renewed_at + lease.length <= now;
        let settled = batch.settled.iter().filter(|lease| !is_repeat && is_late(lease));
        let mut jobs: Vec<String> = settled.map(|lease| lease.job.clone()).collect();
        for number in &batch.extended {
            if let Some(lease) = self.running.get_mut(number)
                && is_late(lease)
            {
                lease.is_logged = true;
                jobs.push(lease.job.clone());
            }
        }
        if !jobs.is_empty() {
            let lost = stale.min(jobs.len());
            tracing::warn!(lost, ?jobs, "lost the lease of jobs, which may run twice");
        }
    }

    /// Releases the job if the worker is stopping.
    fn begin(&mut self, job: Job, renewed_at: Instant) -> Option<(u64, Job)> {
        let lease = Lease {
            job: job.id.clone(),
            receipt: job.receipt.clone(),
            length: Duration::from_millis(job.lease_ms),
            renewed_at,
            is_logged: false,
        };
        if self.is_stopping {
            self.results.push_back((lease, Settlement::new(&job.receipt, JobResult::Release)));
            return None;
        }
        self.begun += 1;
        self.free = self.free.saturating_sub(1);
        self.running.insert(self.begun, lease);
        Some((self.begun, job))
    }
}
