//! The producer and the workers of the queue benchmark.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use hdrhistogram::Histogram;
use tokio::time::Instant;

use quorate_client::{Acknowledgement, Acknowledgements, Client, Job, Publisher, Target, Value};
use quorate_runtime::clock::Clock;

use super::ledger::Ledger;
use super::{BATCH_JOBS, JOB_BYTES, QUEUE};
use crate::bench::report::{latencies, microseconds};
use crate::bench::workload::{Payload, mark_of};

/// How long a worker without jobs waits before it checks whether its phase has ended.
const WAIT: Duration = Duration::from_millis(250);

/// Publishes numbered jobs to the paths in turn.
pub(super) struct Producer<'a> {
    ledger: &'a RefCell<Ledger>,
    targets: &'a [Target],
    publisher: Publisher,
    answers: Acknowledgements,
    taken: Vec<Acknowledgement>,
    payload: Payload,
    /// Tags are the microseconds from here to the call.
    origin: Instant,
    /// The times until the jobs were acknowledged.
    pub(super) latencies_us: Histogram<u64>,
}

impl<'a> Producer<'a> {
    pub(super) fn new(
        client: &Client,
        ledger: &'a RefCell<Ledger>,
        targets: &'a [Target],
        window: u32,
    ) -> Self {
        let (publisher, answers) = client.publisher(window as usize);
        Self {
            ledger,
            targets,
            publisher,
            answers,
            taken: Vec::new(),
            payload: Payload::new(JOB_BYTES),
            origin: Clock::system().now(),
            latencies_us: latencies(),
        }
    }

    /// Publishes so many jobs, and waits until all jobs are acknowledged.
    ///
    /// # Errors
    /// When a job is refused or the session ends.
    pub(super) async fn publish(&mut self, count: u64) -> anyhow::Result<()> {
        for _ in 0..count {
            self.send().await?;
        }
        while self.answers.outstanding() > 0 {
            self.take_answers().await?;
        }
        Ok(())
    }

    /// Sends one job as soon as the window has room.
    ///
    /// # Errors
    /// When an earlier job was refused or the session ends.
    pub(super) async fn send(&mut self) -> anyhow::Result<()> {
        while self.publisher.is_full() {
            self.take_answers().await?;
        }
        let now = Clock::system().now();
        let number = self.ledger.borrow_mut().publish(now);
        let target = self.targets.get(number % self.targets.len()).context("there are no paths")?;
        let tag = microseconds(now - self.origin);
        self.publisher.send(target, self.payload.marked(number as u64), tag).await?;
        Ok(())
    }

    async fn take_answers(&mut self) -> anyhow::Result<()> {
        self.answers.next_into(&mut self.taken).await;
        let now = microseconds(Clock::system().since(self.origin));
        for answer in self.taken.drain(..) {
            answer.outcome.context("a job was not accepted")?;
            self.latencies_us.saturating_record(now.saturating_sub(answer.tag).max(1));
        }
        Ok(())
    }
}

/// A session that takes jobs in batches, and has one command in flight.
pub(super) struct Worker<'a> {
    ledger: &'a RefCell<Ledger>,
    pub(super) client: Client,
    held: Vec<Job>,
    /// The times that it took to settle a batch and to receive the next one.
    pub(super) latencies_us: Histogram<u64>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(client: Client, ledger: &'a RefCell<Ledger>) -> Self {
        Self { ledger, client, held: Vec::new(), latencies_us: latencies() }
    }

    /// Reports the batch that the worker holds as done, and takes the next one.
    ///
    /// # Errors
    /// When a request fails, a receipt is refused, or the ledger does not expect a job.
    pub(super) async fn exchange(&mut self) -> anyhow::Result<()> {
        let clock = Clock::system();
        let began = clock.now();
        let settlements = self.held.iter().map(Job::done).collect();
        let taken = self.client.settle_and_take(QUEUE, settlements, BATCH_JOBS).await?;
        ensure!(taken.stale == 0, "the queue refused {} receipts", taken.stale);
        self.latencies_us.saturating_record(microseconds(clock.since(began)).max(1));
        self.ledger.borrow_mut().finish(self.held.len());
        self.hold(taken.jobs)
    }

    /// Exchanges the worker's batch, or waits briefly for one if it has none.
    ///
    /// # Errors
    /// As for [`Self::exchange`].
    pub(super) async fn step(&mut self) -> anyhow::Result<()> {
        if !self.held.is_empty() {
            return self.exchange().await;
        }
        let jobs = self.client.take_jobs(QUEUE, BATCH_JOBS, WAIT).await?;
        self.hold(jobs)
    }

    fn hold(&mut self, jobs: Vec<Job>) -> anyhow::Result<()> {
        self.held = jobs;
        self.held.iter().try_for_each(|job| receive(self.ledger, job).map(drop))
    }
}

/// Enters a job that a worker has received into the ledger, and returns the job's age.
///
/// # Errors
/// When the job is damaged, or the ledger does not expect it.
pub(super) fn receive(ledger: &RefCell<Ledger>, job: &Job) -> anyhow::Result<Duration> {
    let Some(Value::Binary(bytes)) = job.value() else { bail!("job {} has no value", job.id) };
    let number = mark_of(bytes).filter(|_| bytes.len() == JOB_BYTES);
    let number = number.with_context(|| format!("job {} has {} bytes", job.id, bytes.len()))?;
    ledger.borrow_mut().receive(usize::try_from(number)?, Clock::system().now())
}
