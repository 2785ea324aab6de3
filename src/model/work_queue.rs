//! The options of work queues, and the messages with which workers and operators change jobs.
//!
//! The log and the protocol share these CBOR forms, so no field number or variant number can ever change.

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};

use crate::id::{Index, Position};
use crate::limits::Limit;

/// The most jobs that one command takes, and the most receipts that it settles.
pub const BATCH_JOBS_MAX: usize = Limit::Receipts.fixed();
/// The longest delay of a job, and the longest lease, in milliseconds.
pub const DELAY_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// A job keeps this many bytes of its last error.
pub const ERROR_BYTES_MAX: usize = 256;

/// The definition of a work queue.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(
    feature = "server",
    derive(serde::Serialize, serde::Deserialize),
    serde(default, deny_unknown_fields)
)]
#[cbor(map)]
#[non_exhaustive]
pub struct QueueOptions {
    /// The paths whose values become jobs. Each segment is a literal or `.*`.
    #[n(0)]
    pub selector: String,
    /// The roles that may take jobs.
    #[n(1)]
    pub workers: Vec<String>,
    /// How long a worker has a job unless it extends the lease, in milliseconds.
    #[n(2)]
    pub lease_ms: u64,
    /// The number of attempts after which a job moves to the dead list.
    #[n(3)]
    pub attempts: u32,
    /// How the jobs of one path depend on each other.
    #[n(4)]
    pub order: JobOrder,
    /// Whether the removal of a topic is a job too.
    #[n(5)]
    pub removals: bool,
    /// Whether the nodes send the jobs to a webhook.
    #[n(6)]
    pub webhook: bool,
    /// Whether a full queue drops old jobs instead of refusing publishers.
    #[n(7)]
    pub drop_oldest: bool,
    /// The number of jobs at which the queue is full.
    #[n(8)]
    pub max_jobs: u32,
    /// The estimated memory of the jobs at which the queue is full.
    #[n(9)]
    pub max_bytes: u64,
}

impl QueueOptions {
    /// The default options for a queue with this selector.
    #[must_use]
    pub fn new(selector: &str) -> Self {
        Self {
            selector: selector.to_owned(),
            workers: Vec::new(),
            lease_ms: 30_000,
            attempts: 10,
            order: JobOrder::Any,
            removals: false,
            webhook: false,
            drop_oldest: false,
            max_jobs: 100_000,
            max_bytes: 256 << 20,
        }
    }
}

impl Default for QueueOptions {
    fn default() -> Self {
        Self::new("")
    }
}

/// How the jobs of one path depend on each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(
    feature = "server",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[cbor(index_only)]
pub enum JobOrder {
    /// They can run in parallel.
    #[n(0)]
    Any,
    /// A job begins when the previous job is done or dead.
    #[n(1)]
    Ordered,
    /// They are ordered, and a new job replaces all that no worker has.
    #[n(2)]
    Latest,
}

/// An operator's change of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum QueueAction {
    /// Stops giving jobs to workers. The queue still accepts jobs.
    #[n(0)]
    Pause,
    /// Ends a pause.
    #[n(1)]
    Resume,
    /// Runs the job at this position now: it ends a delay or a backoff, takes a leased job from its worker, and gives a dead job
    /// new attempts. Without a position, it retries the 1,000 jobs that died first.
    #[n(2)]
    Retry(#[n(0)] Option<Position>),
    /// Deletes the job at this position, whatever its state is, or the 1,000 jobs that died first.
    #[n(3)]
    Drop(#[n(0)] Option<Position>),
    /// Removes the queue if it has no jobs.
    #[n(4)]
    Remove,
    /// Removes the queue and deletes its jobs.
    #[n(5)]
    RemoveWithJobs,
}

/// What a worker reports about a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
#[cbor(index_only)]
pub enum JobResult {
    /// The job is finished.
    #[n(0)]
    Done,
    /// The attempt has failed.
    #[n(1)]
    Retry,
    /// The worker needs more time.
    #[n(2)]
    Extend,
    /// The job cannot succeed, and moves to the dead list.
    #[n(3)]
    Reject,
    /// The worker has not begun the job, so the attempt does not count.
    #[n(4)]
    Release,
}

/// A worker's report about one job.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(deny_unknown_fields))]
#[cbor(map)]
pub struct Settlement {
    /// The receipt that came with the job.
    #[n(0)]
    pub receipt: String,
    /// What has become of the job.
    #[n(1)]
    pub result: JobResult,
    /// The time until the next attempt, or until the end of the extended lease, in place of the default.
    #[n(2)]
    pub delay_ms: Option<u64>,
    /// The reason for a failure.
    #[n(3)]
    pub error: Option<String>,
}

impl Settlement {
    /// A report with the default delay and without an error.
    #[must_use]
    pub fn new(receipt: impl ToString, result: JobResult) -> Self {
        Self { receipt: receipt.to_string(), result, delay_ms: None, error: None }
    }

    /// Sets the time until the next attempt, or until the end of the extended lease.
    #[must_use]
    pub fn after_ms(self, delay_ms: u64) -> Self {
        Self { delay_ms: Some(delay_ms), ..self }
    }

    /// Sets the reason for a failure.
    #[must_use]
    pub fn because(self, error: impl ToString) -> Self {
        let mut error = error.to_string();
        error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        Self { error: Some(error), ..self }
    }
}

/// The parts of a receipt, which clients treat as an opaque text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The name of the queue.
    pub queue: smol_str::SmolStr,
    /// The position of the event that became the job.
    pub job: Position,
    /// The command that leased the job.
    pub lease: Index,
}

/// A text that is no receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a receipt; pass the field `receipt` of a job unchanged")]
pub struct ReceiptError;

impl fmt::Display for Receipt {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}:{}:{}", self.queue, self.job, self.lease)
    }
}

impl FromStr for Receipt {
    type Err = ReceiptError;

    fn from_str(text: &str) -> Result<Self, ReceiptError> {
        const TEXT_BYTES_MAX: usize = 128;
        let parse = || {
            let (queue, rest) = text.split_once(':').filter(|_| text.len() <= TEXT_BYTES_MAX)?;
            let (job, lease) = rest.split_once(':')?;
            let lease = lease.parse::<Position>().ok()?.index;
            Some(Self { queue: queue.into(), job: job.parse().ok()?, lease })
        };
        parse().ok_or(ReceiptError)
    }
}
