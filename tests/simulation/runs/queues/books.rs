//! What the clients of the runs with work queues agree on, and what they have done and seen.

use quorate::client::{Index, JobOrder, QueueOptions};
use quorate::domain::work_queue::Receipt;

pub(super) const ORDERED: &str = "ordered";
pub(super) const QUEUES: [&str; 2] = [ORDERED, "unordered"];
pub(super) const LEASE_MS: u64 = 1_000;
pub(super) const ACCOUNTS: usize = 4;

/// The settings in which runs differ.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms {
    pub(super) attempts: u32,
    pub(super) max_jobs: u32,
    pub(super) has_delays: bool,
}

/// The history of the clients. A job's number is its place in `orders`.
#[derive(Debug, Clone, Default)]
pub(super) struct Books {
    pub(super) orders: Vec<Order>,
    pub(super) deliveries: Vec<Delivery>,
    /// The number of each job whose transaction was acknowledged, with the index of that transaction.
    pub(super) payments: Vec<(usize, Index)>,
    pub(super) vanished_workers: usize,
    /// The queues exist, so that published values become jobs.
    pub(super) is_open: bool,
    /// The queues were empty after the last publication.
    pub(super) is_drained: bool,
}

/// A job as its producer has published it.
#[derive(Debug, Clone)]
pub(super) struct Order {
    pub(super) queue: &'static str,
    pub(super) path: String,
    pub(super) account: usize,
    /// A job without an amount needs no transaction, and is settled with a plain `done`.
    pub(super) amount: i64,
    pub(super) delay_ms: Option<u64>,
    pub(super) answer: Answer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Awaited,
    Accepted(Index),
    QueueFull,
    /// The command was refused for another reason.
    Refused,
    /// The session ended first.
    Unknown,
}

/// A job as a worker has received it.
#[derive(Debug, Clone)]
pub(super) struct Delivery {
    pub(super) number: usize,
    pub(super) receipt: Receipt,
    pub(super) attempt: u32,
}

impl Terms {
    pub(super) fn options(self, queue: &str) -> QueueOptions {
        let mut options = QueueOptions::new(&format!("?jobs/{queue}//"));
        options.order = if queue == ORDERED { JobOrder::Ordered } else { JobOrder::Any };
        options.lease_ms = LEASE_MS;
        options.attempts = self.attempts;
        options.max_jobs = self.max_jobs;
        options
    }
}

/// The value of a job. The usual oracles would take eight bytes for a number that their own clients must have sent.
pub(super) fn value_of(number: usize) -> String {
    format!("job number {number}")
}

pub(super) fn number_in(value: &[u8]) -> Option<usize> {
    std::str::from_utf8(value).ok()?.strip_prefix("job number ")?.parse().ok()
}

pub(super) fn path_of(account: usize) -> String {
    format!("balances/{account}")
}
