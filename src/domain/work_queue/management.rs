//! The changes that operators make to a queue and its jobs.

use super::{JobState, Queue};
use crate::context::Context;
use crate::id::Position;
use crate::limits::PAGE_ITEMS_MAX;

impl Queue {
    /// The job at a position, or the page of jobs that died first. A retried job that dies again thus comes last.
    pub(crate) fn choose(&self, wanted: Option<Position>, context: &Context) -> Vec<Position> {
        let Some(position) = wanted else {
            return self.indexes.deaths.iter().take(PAGE_ITEMS_MAX).map(|it| it.1).collect();
        };
        let is_found = self.job(position).is_some_and(|job| {
            job.state == JobState::Dead || context.rules.jobs_are_managed_in_every_state
        });
        is_found.then_some(position).into_iter().collect()
    }

    /// Lets a job wait for a worker now. A job that has a turn keeps it, and keeps its attempts.
    pub(crate) fn retry(&mut self, position: Position, wall_time_ms: u64) {
        match self.job(position).map(|it| it.state) {
            Some(JobState::Delayed | JobState::Dead) => self.start(position, wall_time_ms),
            Some(JobState::Backoff) => self.change(position, |job| job.state = JobState::Waiting),
            Some(JobState::Leased) if self.is_superseded(position) => self.discard(position),
            Some(JobState::Leased) => self.change(position, |job| {
                job.state = JobState::Waiting;
                job.lease = None;
            }),
            Some(JobState::Waiting) | None => {}
        }
    }

    /// Returns whether anything has changed.
    pub(crate) fn set_paused(&mut self, is_paused: bool) -> bool {
        std::mem::replace(&mut self.is_paused, is_paused) != is_paused
    }
}
