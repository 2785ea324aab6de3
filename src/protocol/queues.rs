//! Reads of work queues and their jobs.

use std::collections::BTreeMap;
use std::str::FromStr;

use minicbor::{Decode, Encode};

use crate::codec::cbor;
use crate::topic::WireValue;
use quorate_model::id::{Index, Position};
use quorate_model::limits::HEADERS_BYTES_MAX;
use quorate_model::work_queue::QueueOptions;

/// A worker's wait for jobs. It writes nothing to the log.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct JobWait {
    /// The name of the queue.
    #[n(0)]
    pub queue: String,
    /// The number of jobs that the worker will take. The node wakes no other worker for these.
    #[n(1)]
    pub max: u16,
    /// How long the node delays its answer while no job is ready, in milliseconds.
    #[n(2)]
    pub wait_ms: u32,
}

/// Which jobs of a queue to read.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct JobsRead {
    /// The name of the queue.
    #[n(0)]
    pub queue: String,
    /// The index of the command that has leased the jobs. `None` reads a page of dead jobs.
    #[n(1)]
    pub lease: Option<Index>,
    /// The position after which the page of dead jobs begins.
    #[n(2)]
    pub after: Option<Position>,
}

/// A job of a work queue.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct WireJob {
    /// An identifier that is the same in all attempts, and that no other job has in any cluster.
    #[n(0)]
    pub id: String,
    /// The text with which the worker settles this attempt. It is empty for a dead or listed job.
    #[n(1)]
    pub receipt: String,
    /// The path to which the value was published.
    #[n(2)]
    pub path: String,
    /// The value. It has no bytes if the topic was removed.
    #[n(3)]
    pub value: WireValue,
    /// Whether the job reports the removal of the topic.
    #[n(4)]
    pub removed: bool,
    /// The headers of the value.
    #[cbor(n(5), decode_with = "cbor::texts::<_, HEADERS_BYTES_MAX>")]
    pub headers: BTreeMap<String, String>,
    /// The principal of the publisher. It is empty for an anonymous client and for the cluster.
    #[n(6)]
    pub principal: String,
    /// The position of the value in the log.
    #[n(7)]
    pub position: Position,
    /// The time of the publication, in milliseconds since the Unix epoch.
    #[n(8)]
    pub timestamp_ms: u64,
    /// The number of this attempt, counted from 1.
    #[n(9)]
    pub attempt: u32,
    /// The length of the lease, in milliseconds.
    #[n(10)]
    pub lease_ms: u64,
    /// The reason why an earlier attempt has failed.
    #[n(11)]
    pub error: Option<String>,
}

/// The state of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(
    feature = "server",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[cbor(index_only)]
pub enum JobState {
    /// The job is not due yet.
    #[n(0)]
    Delayed,
    /// The job waits for a worker, or for an earlier job of its path.
    #[n(1)]
    Waiting,
    /// A worker has the job.
    #[n(2)]
    Leased,
    /// The job waits for the time of its next attempt.
    #[n(3)]
    Retrying,
    /// The job is in the dead list.
    #[n(4)]
    Dead,
}

impl JobState {
    const ALL: [Self; 5] = [Self::Delayed, Self::Waiting, Self::Leased, Self::Retrying, Self::Dead];

    /// Returns the name that the state has in JSON and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Delayed => "delayed",
            Self::Waiting => "waiting",
            Self::Leased => "leased",
            Self::Retrying => "retrying",
            Self::Dead => "dead",
        }
    }
}

impl FromStr for JobState {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|state| state.name() == text);
        found.ok_or("specify delayed, waiting, leased, retrying or dead")
    }
}

/// Which jobs of a queue to list. A job must meet all conditions that are present.
///
/// This is a separate read, because an older node would skip new fields of [`JobsRead`] and answer with dead jobs.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct JobListing {
    /// The name of the queue.
    #[n(0)]
    pub queue: String,
    /// The state of the jobs.
    #[n(1)]
    pub state: Option<JobState>,
    /// The position after which the page begins.
    #[n(2)]
    pub after: Option<Position>,
    /// The position of the only job.
    #[n(3)]
    pub position: Option<Position>,
}

impl JobListing {
    /// Returns the listing of the job at one position.
    #[must_use]
    pub fn of_one(queue: &str, position: Position) -> Self {
        Self { queue: queue.to_owned(), state: None, after: None, position: Some(position) }
    }
}

/// A job as an operator sees it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ListedJob {
    /// The job without a receipt. Its `attempt` counts the attempts that have begun.
    #[n(0)]
    #[cfg_attr(feature = "server", serde(flatten))]
    pub job: WireJob,
    /// Its state.
    #[n(1)]
    pub state: JobState,
    /// The principal of the worker that has the job.
    #[n(2)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub worker: Option<String>,
    /// The time until its delay, lease or backoff ends, in milliseconds.
    #[n(3)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub remaining_ms: Option<u64>,
}

/// A work queue with its figures.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ListedQueue {
    /// The name of the queue.
    #[n(0)]
    pub name: String,
    /// Its definition.
    #[n(1)]
    pub options: QueueOptions,
    /// Whether workers get no jobs.
    #[n(2)]
    pub paused: bool,
    /// The jobs that wait for a worker, or for an earlier job of their path.
    #[n(3)]
    pub waiting: u64,
    /// The jobs that workers have.
    #[n(4)]
    pub leased: u64,
    /// The jobs that wait for the time of their next attempt.
    #[n(5)]
    pub retrying: u64,
    /// The jobs that are not due yet.
    #[n(6)]
    pub delayed: u64,
    /// The jobs in the dead list.
    #[n(7)]
    pub dead: u64,
    /// The estimated memory of all these jobs.
    #[n(8)]
    pub bytes: u64,
    /// For how long the oldest job that is not dead has been due.
    #[n(9)]
    pub oldest_ms: u64,
    /// The jobs that were published since the queue was created.
    #[n(10)]
    pub accepted: u64,
    /// The jobs that were finished since then.
    #[n(11)]
    pub done: u64,
    /// The jobs that were lost since then because the queue was full.
    #[n(12)]
    pub dropped: u64,
}
