//! The record of all jobs of a run, which proves that each one was done exactly once.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::Instant;

/// The jobs of a run. They are numbered from 0, and go to the paths in turn.
pub(super) struct Ledger {
    /// The time of each job's publication, until a worker receives the job.
    published_at: Vec<Option<Instant>>,
    /// The number of paths, if the jobs of each path must arrive in order.
    ordered_paths: Option<usize>,
    done: u64,
}

impl Ledger {
    pub(super) fn new(ordered_paths: Option<usize>) -> Self {
        Self { published_at: Vec::new(), ordered_paths, done: 0 }
    }

    /// Records a new job, and returns its number.
    pub(super) fn publish(&mut self, now: Instant) -> usize {
        self.published_at.push(Some(now));
        self.published_at.len() - 1
    }

    /// Records that a worker has received a job, and returns the job's age.
    ///
    /// # Errors
    /// When the job is unknown, has arrived before, or has overtaken a job of its ordered path.
    pub(super) fn receive(&mut self, number: usize, now: Instant) -> anyhow::Result<Duration> {
        let place = self.published_at.get_mut(number);
        let place = place.with_context(|| format!("job {number} was never published"))?;
        let published = place.take().with_context(|| format!("job {number} arrived twice"))?;
        if let Some(previous) = self.ordered_paths.and_then(|paths| number.checked_sub(paths)) {
            let has_arrived = self.published_at.get(previous).is_some_and(Option::is_none);
            ensure!(has_arrived, "job {number} overtook job {previous} of the same path");
        }
        Ok(now.saturating_duration_since(published))
    }

    /// Records that so many received jobs are done.
    pub(super) fn finish(&mut self, count: usize) {
        self.done += count as u64;
    }

    pub(super) fn published(&self) -> u64 {
        self.published_at.len() as u64
    }

    pub(super) fn done(&self) -> u64 {
        self.done
    }

    /// The number of jobs that are published and not done.
    pub(super) fn open(&self) -> u64 {
        self.published() - self.done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn unknown_repeated_and_overtaking_jobs_are_errors() {
        let now = Clock::system().now();
        let mut ledger = Ledger::new(Some(2));
        for number in 0..4 {
            assert_eq!(ledger.publish(now), number);
        }
        let mut receive = |number| ledger.receive(number, now).map_err(|error| error.to_string());
        assert!(receive(1).is_ok() && receive(3).is_ok());
        assert_eq!(receive(3).unwrap_err(), "job 3 arrived twice");
        assert_eq!(receive(2).unwrap_err(), "job 2 overtook job 0 of the same path");
        assert_eq!(receive(4).unwrap_err(), "job 4 was never published");
        ledger.finish(2);
        assert_eq!(ledger.open(), 2);
    }
}
