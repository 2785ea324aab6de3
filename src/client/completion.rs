//! Outcomes of commands, and their delivery to the callers that wait for them.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use super::error::{RequestError, SessionEnded};
use quorate_model::id::{Index, StreamId, TopicId};

/// The outcome of a command that the cluster has applied. A rejected command returns a `RequestError` instead.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answered {
    /// The command's index in the log.
    pub index: Index,
    /// The command's effect, and the identifiers or counts that it returns.
    pub detail: Detail,
}

/// The effect of an applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Detail {
    /// The command succeeded, and has nothing to report.
    Done,
    /// The command changed nothing. For an update, this means that the topic already had this value, so subscribers
    /// receive no event.
    Unchanged,
    /// A topic was added, opened or set.
    Topic {
        /// The topic's identifier, which is the most efficient way to specify the target of an update.
        topic: TopicId,
        /// Whether the command created the topic. It is `false` if the topic already existed.
        created: bool,
    },
    /// An update stream was opened.
    Stream {
        /// The identifier that updates through the stream carry.
        stream: StreamId,
        /// The topic that the stream writes.
        topic: TopicId,
        /// Whether the command created the topic. It is `false` if the topic already existed.
        created: bool,
    },
    /// Jobs were leased, retried or dropped.
    Jobs {
        /// The number of these jobs.
        count: u32,
        /// The number of receipts that were no longer valid.
        stale: u32,
    },
    /// Sessions were closed or changed.
    Sessions {
        /// The number of sessions that were closed or changed.
        count: u32,
    },
    /// A lock was requested.
    Lock {
        /// The index of the command that granted the lock to this session, or `None` if another session holds the lock.
        sequence: Option<Index>,
    },
    /// An event was appended to a time series.
    Event {
        /// The event's sequence number in the series.
        sequence: u64,
        /// The event's timestamp, in milliseconds since the Unix epoch.
        timestamp_ms: u64,
    },
    /// One page of topics was removed.
    Removed {
        /// The number of topics that this page removed.
        count: u32,
        /// The start of the next page, or `None` if the removal is complete.
        next: Option<String>,
    },
}

/// A command that has been sent. Await it to get the command's outcome.
///
/// Dropping this future stops waiting, but does not cancel the command. The future resolves when the command is
/// answered or the session ends, however long that takes. Use [`within`](Self::within) to set a timeout.
#[derive(Debug)]
#[must_use = "a command's outcome is known only when its pending answer is awaited"]
pub struct Pending {
    pub(super) request: u64,
    /// The part of the call's timeout that passed before the command was sent.
    pub(super) waited: Duration,
    pub(super) answer: oneshot::Receiver<Result<Answered, RequestError>>,
}

impl Pending {
    /// Returns the command's request number within its session.
    #[must_use]
    pub fn request(&self) -> u64 {
        self.request
    }

    /// Waits for the outcome, with `patience` as the timeout.
    ///
    /// # Errors
    /// Returns the same errors as awaiting the command directly, and [`RequestError::OutcomeUnknown`] on timeout. After
    /// a timeout, the library keeps resending the command until it is answered.
    pub async fn within(self, patience: Duration) -> Result<Answered, RequestError> {
        let request = self.request;
        match tokio::time::timeout(patience, self).await {
            Ok(answer) => answer,
            Err(_) => Err(RequestError::OutcomeUnknown { request, suspended: None }),
        }
    }
}

impl Future for Pending {
    type Output = Result<Answered, RequestError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let request = self.request;
        Pin::new(&mut self.answer).poll(context).map(|received| match received {
            Ok(answer) => answer,
            // Every waiter is answered when a session ends; only a bug drops one unanswered.
            Err(_) => Err(RequestError::SessionEndedMeanwhile {
                request,
                reason: Arc::new(SessionEnded::Lost),
            }),
        })
    }
}

/// The outcome of one update sent by a `Publisher`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Acknowledgement {
    /// The tag that the caller gave to the update.
    pub tag: u64,
    /// The command's request number.
    pub request: u64,
    /// The update's effect, or why it failed.
    pub outcome: Result<Answered, RequestError>,
}

/// Answers that have arrived and have not been taken. Limited by the publisher's window: a place is free
/// again only when its answer has been taken.
#[derive(Debug, Default)]
pub(super) struct Collector {
    answers: Mutex<Vec<Acknowledgement>>,
    arrived: Notify,
}

impl Collector {
    fn lock(&self) -> MutexGuard<'_, Vec<Acknowledgement>> {
        self.answers.lock()
    }

    /// Moves all answers that have arrived to the end of `into`; returns their number.
    pub(super) fn take(&self, into: &mut Vec<Acknowledgement>) -> usize {
        let mut answers = self.lock();
        let count = answers.len();
        into.append(&mut answers);
        count
    }

    /// Waits until an answer has arrived. Cancel-safe.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }
}

/// The receiver of an answer.
#[derive(Debug)]
pub(super) enum Waiter {
    /// One caller.
    One(oneshot::Sender<Result<Answered, RequestError>>),
    /// A collector, under the caller's tag.
    Collector(Arc<Collector>, u64),
}

/// Answers collected under the outbox's lock and delivered after it is released.
#[derive(Debug, Default)]
pub(super) struct Completions {
    found: Vec<(Waiter, u64, Result<Answered, RequestError>)>,
}

impl Completions {
    pub(super) fn push(
        &mut self,
        waiter: Waiter,
        request: u64,
        outcome: Result<Answered, RequestError>,
    ) {
        self.found.push((waiter, request, outcome));
    }

    /// Delivers all answers; a run of answers to one collector takes one lock and one wake-up.
    pub(super) fn deliver(&mut self) {
        let mut found = self.found.drain(..).peekable();
        while let Some((waiter, request, outcome)) = found.next() {
            match waiter {
                // The caller may have stopped waiting.
                Waiter::One(sender) => drop(sender.send(outcome)),
                Waiter::Collector(collector, tag) => {
                    let mut answers = collector.lock();
                    answers.push(Acknowledgement { tag, request, outcome });
                    while let Some((Waiter::Collector(_, tag), request, outcome)) = found.next_if(
                        |(next, ..)| matches!(next, Waiter::Collector(other, _) if Arc::ptr_eq(other, &collector)),
                    ) {
                        answers.push(Acknowledgement { tag, request, outcome });
                    }
                    drop(answers);
                    collector.arrived.notify_one();
                }
            }
        }
    }
}
