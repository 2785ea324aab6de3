//! The record of all jobs of a run, which proves that each one was done exactly once.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The jobs of a run, which are numbered from 0. The producer and the workers share it on one thread.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The time of each job's publication, until a worker receives the job.
    published_at: RefCell<Vec<Option<Instant>>>,
    is_ordered: bool,
    done: Cell<u64>,
    progress: Notify,
}

impl Ledger {
    pub(crate) fn new(is_ordered: bool) -> Self {
        Self { is_ordered, ..Self::default() }
    }

    /// Records a new job, and returns its number.
    pub(crate) fn publish(&self) -> u64 {
        self.published_at.borrow_mut().push(Some(Instant::now()));
        self.published() - 1
    }

    /// Returns the age of a job that no worker has received yet.
    pub(crate) fn age(&self, number: usize) -> Option<Duration> {
        Some(self.published_at.borrow().get(number)?.as_ref()?.elapsed())
    }

    /// Records that a worker has received a job, and returns the job's age.
    ///
    /// # Errors
    /// When the job is unknown, has arrived before, or has overtaken another in an ordered queue.
    pub(crate) fn receive(&self, number: usize) -> anyhow::Result<Duration> {
        let is_early = self.is_ordered && number > 0 && self.age(number - 1).is_some();
        ensure!(!is_early, "job {number} overtook the job before it");
        let published = self.published_at.borrow_mut().get_mut(number).and_then(Option::take);
        Ok(published
            .with_context(|| format!("job {number} is unknown or arrived twice"))?
            .elapsed())
    }

    /// Records that the server has confirmed the acknowledgement of a job.
    pub(crate) fn finish(&self) {
        self.done.set(self.done.get() + 1);
        if self.open() == 0 {
            self.progress.notify_one();
        }
    }

    pub(crate) fn published(&self) -> u64 {
        self.published_at.borrow().len() as u64
    }

    pub(crate) fn done(&self) -> u64 {
        self.done.get()
    }

    /// The number of jobs that are published and not done.
    pub(crate) fn open(&self) -> u64 {
        self.published() - self.done()
    }

    /// Waits until all jobs are done.
    pub(crate) async fn emptied(&self) {
        while self.open() > 0 {
            self.progress.notified().await;
        }
    }
}
