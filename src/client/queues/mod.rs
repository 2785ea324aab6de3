//! Work queues: their definitions, and taking and settling their jobs.

mod worker;

use std::ops::Deref;
use std::time::Duration;

use crate::reading::pick;
use crate::{
    Client, Detail, JobFields, JobListing, JobResult, ListedJob, ListedQueue, Position,
    QueueAction, QueueOptions, ReadLevel, RequestError, Settlement, TopicType, Value,
};
use quorate_protocol::command::ClientCommand;
use quorate_protocol::queues::{JobWait, JobsRead};
use quorate_protocol::read::{Answer, Query};
use quorate_runtime::clock::Clock;

/// A job of a work queue. It dereferences to its [fields](JobFields).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job(JobFields);

/// The result of [`Client::settle_and_take`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Taken {
    /// The leased jobs, in order.
    pub jobs: Vec<Job>,
    /// The number of receipts that were no longer valid.
    pub stale: u32,
}

impl Deref for Job {
    type Target = JobFields;

    fn deref(&self) -> &JobFields {
        &self.0
    }
}

impl Job {
    /// Returns the published value, or `None` if the job reports the removal of a topic.
    #[must_use]
    pub fn value(&self) -> Option<Value<'_>> {
        Value::of_type(TopicType::from_code(self.value.value_type)?, self.value.bytes.as_deref())
            .filter(|_| !self.removed)
    }

    /// Returns the report that the job is finished.
    #[must_use]
    pub fn done(&self) -> Settlement {
        Settlement::new(&self.receipt, JobResult::Done)
    }

    /// Returns the report that this attempt has failed.
    #[must_use]
    pub fn retry(&self, error: impl ToString) -> Settlement {
        Settlement::new(&self.receipt, JobResult::Retry).because(error)
    }

    /// Returns the report that moves the job to the dead list.
    #[must_use]
    pub fn reject(&self, error: impl ToString) -> Settlement {
        Settlement::new(&self.receipt, JobResult::Reject).because(error)
    }
}

impl Client {
    /// Adds a work queue, or replaces its options. Returns `false` if the queue already has these options.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn put_queue(&self, name: &str, options: QueueOptions) -> Result<bool, RequestError> {
        Ok(self.answer(&ClientCommand::PutQueue { name: name.to_owned(), options }).await?.detail
            != Detail::Unchanged)
    }

    /// Pauses, resumes or removes a queue, or retries or drops jobs. Returns the number of these jobs.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn manage_queue(&self, name: &str, action: QueueAction) -> Result<u32, RequestError> {
        let answered =
            self.answer(&ClientCommand::ManageQueue { name: name.to_owned(), action }).await?;
        Ok(if let Detail::Jobs { count, .. } = answered.detail { count } else { 0 })
    }

    /// Returns all work queues, sorted by name.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn queues(&self) -> Result<Vec<ListedQueue>, RequestError> {
        self.ask(Query::Queues, ReadLevel::Local, pick!(Answer::Queues(queues) => queues)).await
    }

    /// Returns one page of the dead jobs after a position. The page is empty at the end of the list.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn dead_jobs(
        &self,
        queue: &str,
        after: Option<Position>,
    ) -> Result<Vec<Job>, RequestError> {
        self.read_jobs(JobsRead { queue: queue.to_owned(), lease: None, after }).await
    }

    /// Returns one page of jobs with their states, by position. The page is empty at the end of the list.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn list_jobs(&self, listing: JobListing) -> Result<Vec<ListedJob>, RequestError> {
        let query = Query::ListJobs(listing);
        self.ask(query, ReadLevel::Linearizable, pick!(Answer::ListedJobs(jobs) => jobs)).await
    }

    /// Leases up to `max` jobs, and waits up to `wait` for the first one. Settle or extend each job before its lease ends.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn take_jobs(
        &self,
        queue: &str,
        max: u16,
        wait: Duration,
    ) -> Result<Vec<Job>, RequestError> {
        let clock = Clock::system();
        let began = clock.now();
        loop {
            let jobs =
                match self.await_jobs(queue, max, wait.saturating_sub(clock.since(began))).await? {
                    true => self.settle_and_take(queue, Vec::new(), max).await?.jobs,
                    false => Vec::new(),
                };
            if !jobs.is_empty() || max == 0 || clock.since(began) >= wait {
                return Ok(jobs);
            }
        }
    }

    /// Reports the results of up to 256 jobs. Returns the number of receipts that were no longer valid.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn settle(&self, queue: &str, settle: Vec<Settlement>) -> Result<u32, RequestError> {
        Ok(self.settle_and_take(queue, settle, 0).await?.stale)
    }

    /// Reports results, and leases up to `max` further jobs with the same command. It does not wait for jobs.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails.
    pub async fn settle_and_take(
        &self,
        queue: &str,
        settle: Vec<Settlement>,
        max: u16,
    ) -> Result<Taken, RequestError> {
        let answered =
            self.answer(&ClientCommand::TakeJobs { queue: queue.to_owned(), settle, max }).await?;
        let Detail::Jobs { count, stale } = answered.detail else {
            return Err(RequestError::Mismatched);
        };
        let read = JobsRead { queue: queue.to_owned(), lease: Some(answered.index), after: None };
        Ok(Taken { jobs: if count == 0 { Vec::new() } else { self.read_jobs(read).await? }, stale })
    }

    async fn await_jobs(
        &self,
        queue: &str,
        max: u16,
        wait: Duration,
    ) -> Result<bool, RequestError> {
        let level = if wait.is_zero() { ReadLevel::Linearizable } else { ReadLevel::Local };
        let wait = JobWait {
            queue: queue.to_owned(),
            max,
            wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
        };
        self.ask(Query::AwaitJobs(wait), level, pick!(Answer::JobsReady(is_ready) => is_ready))
            .await
    }

    async fn read_jobs(&self, read: JobsRead) -> Result<Vec<Job>, RequestError> {
        let jobs = self
            .ask(Query::Jobs(read), ReadLevel::Local, pick!(Answer::Jobs(jobs) => jobs))
            .await?;
        Ok(jobs.into_iter().map(Job).collect())
    }
}
