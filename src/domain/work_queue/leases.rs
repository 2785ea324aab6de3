//! The changes of a job's state after its queue has accepted it.

use smol_str::SmolStr;

use super::{
    BATCH_JOBS_MAX, DELAY_MS_MAX, ERROR_BYTES_MAX, Job, JobOrder, JobResult, JobState, Queue,
    Receipt, Settlement,
};
use crate::context::Context;
use crate::id::Position;
use crate::limits::PAGE_ITEMS_MAX;

const BACKOFF_MS_MIN: u64 = 1_000;
const BACKOFF_MS_MAX: u64 = 3_600_000;
/// A batch ends before it exceeds this size, so that it fits into one reply in every protocol. Its first job can be larger.
const BATCH_BYTES_MAX: u64 = 320 << 10;

#[cfg(feature = "fuzzing")]
thread_local! {
    static ACCEPTS_STALE_RECEIPTS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    static IGNORES_ORDER: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// The simulation plants these faults in all machines of its thread, to show that its oracles find them.
#[cfg(feature = "fuzzing")]
impl Queue {
    /// Makes the receipts of all earlier leases of a job valid.
    pub fn plant_stale_receipts(is_planted: bool) {
        ACCEPTS_STALE_RECEIPTS.set(is_planted);
    }

    /// Leases a job of an ordered path while an earlier one is unfinished.
    pub fn plant_overtaking(is_planted: bool) {
        IGNORES_ORDER.set(is_planted);
    }
}

impl Queue {
    /// The first of these jobs that form one batch.
    pub fn batch<'a>(jobs: impl Iterator<Item = &'a Job>) -> impl Iterator<Item = &'a Job> {
        let mut bytes = 0;
        jobs.take(BATCH_JOBS_MAX).take_while(move |job| {
            let is_first = bytes == 0;
            bytes += job.content.bytes();
            is_first || bytes <= BATCH_BYTES_MAX
        })
    }

    /// Leases up to `most` ready jobs, and returns their number.
    pub(crate) fn take(&mut self, most: u16, worker: &str, context: &Context) -> u32 {
        #[cfg(feature = "fuzzing")]
        if IGNORES_ORDER.get() {
            let waiting = self.jobs().filter(|it| it.state == JobState::Waiting);
            self.indexes.ready =
                waiting.filter_map(|it| Some((it.turn?, it.content.position))).collect();
        }
        let ready = self.indexes.ready.iter().take(if self.is_paused { 0 } else { most.into() });
        let chosen: Vec<_> = Self::batch(ready.filter_map(|it| self.job(it.1)))
            .map(|it| it.content.position)
            .collect();
        let until_ms = context.log_time_ms.saturating_add(self.options().lease_ms);
        let worker = SmolStr::new(worker);
        for position in &chosen {
            self.change(*position, |job| {
                job.state = JobState::Leased;
                job.attempts = job.attempts.saturating_add(1);
                job.until_ms = until_ms;
                job.lease = Some((context.index, worker.clone()));
            });
        }
        self.totals.taken += chosen.len() as u64;
        chosen.len() as u32
    }

    /// The job for which a receipt is valid. The cluster, whose `worker` is `None`, can use every receipt.
    pub(crate) fn job_of(&self, receipt: &Receipt, worker: Option<&str>) -> Option<&Job> {
        let job = self.job(receipt.job).filter(|_| receipt.queue == self.name())?;
        // A later job of its path may have begun.
        let is_overtaken = job.state == JobState::Dead && self.options().order != JobOrder::Any;
        let (lease, holder) = job.lease.as_ref().filter(|_| !is_overtaken)?;
        #[cfg(feature = "fuzzing")]
        if ACCEPTS_STALE_RECEIPTS.get() {
            return Some(job);
        }
        (*lease == receipt.lease && worker.is_none_or(|it| it == holder)).then_some(job)
    }

    pub(crate) fn finish(&mut self, position: Position) {
        self.totals.done += u64::from(self.remove(position).is_some());
    }

    /// Returns `false` if the receipt is stale.
    pub(crate) fn settle(
        &mut self,
        settlement: &Settlement,
        worker: Option<&str>,
        now_ms: u64,
    ) -> bool {
        let Some(job) = settlement.receipt.parse().ok().and_then(|it| self.job_of(&it, worker))
        else {
            return false;
        };
        let position = job.content.position;
        let delay_ms = settlement.delay_ms.map(|it| it.min(DELAY_MS_MAX));
        match settlement.result {
            JobResult::Done => self.finish(position),
            _ if job.state == JobState::Dead => return false,
            JobResult::Extend => {
                let until_ms =
                    now_ms.saturating_add(delay_ms.unwrap_or_else(|| self.options().lease_ms));
                self.change(position, |job| {
                    job.state = JobState::Leased;
                    job.until_ms = until_ms;
                });
            }
            result => {
                self.end_attempt(position, result, delay_ms, settlement.error.as_deref(), now_ms);
                self.change(position, |job| job.lease = None);
            }
        }
        true
    }

    fn end_attempt(
        &mut self,
        position: Position,
        result: JobResult,
        delay_ms: Option<u64>,
        error: Option<&str>,
        now_ms: u64,
    ) {
        let has_successor = |job: &Job| self.indexes.of_path(&job.content.path).nth(1).is_some();
        if self.options().order == JobOrder::Latest && self.job(position).is_some_and(has_successor)
        {
            return self.discard(position);
        }
        let attempts_max = self.options().attempts;
        self.change(position, |job| {
            if let Some(error) = error {
                job.error = error.get(..error.floor_char_boundary(ERROR_BYTES_MAX)).map(Into::into);
            }
            let backoff_ms = if result == JobResult::Release {
                job.attempts = job.attempts.saturating_sub(1);
                0
            } else if result == JobResult::Reject || job.attempts >= attempts_max {
                job.state = JobState::Dead;
                job.turn = None;
                job.until_ms = now_ms;
                return;
            } else {
                BACKOFF_MS_MIN
                    .saturating_mul(2_u64.saturating_pow(job.attempts.saturating_sub(1)))
                    .min(BACKOFF_MS_MAX)
            };
            job.until_ms = now_ms.saturating_add(delay_ms.unwrap_or(backoff_ms));
            job.state = if job.until_ms > now_ms { JobState::Backoff } else { JobState::Waiting };
        });
    }

    pub(crate) fn discard(&mut self, position: Position) {
        self.totals.discarded += u64::from(self.remove(position).is_some());
    }

    /// Puts a delayed or dead job at the end of the order.
    pub(crate) fn start(&mut self, position: Position, wall_time_ms: u64) {
        let turn = self.next_turn();
        self.change(position, |job| {
            job.state = JobState::Waiting;
            job.turn = turn;
            job.due_ms = wall_time_ms;
            job.attempts = 0;
            job.lease = None;
        });
    }

    /// A job whose lease, backoff or delay has ended.
    pub(super) fn next_due(&self, log_time_ms: u64, wall_time_ms: u64) -> Option<&Job> {
        let timer = self.indexes.timers.get_min().filter(|it| it.0 <= log_time_ms);
        self.job(
            timer.or_else(|| self.indexes.delayed.get_min().filter(|it| it.0 <= wall_time_ms))?.1,
        )
    }

    /// Moves up to `most` jobs on whose time has come.
    pub(super) fn advance(&mut self, most: usize, context: &Context) {
        for _ in 0..most {
            let Some(job) = self.next_due(context.log_time_ms, context.wall_time_ms) else {
                return;
            };
            let position = job.content.position;
            match job.state {
                JobState::Delayed => self.start(position, context.wall_time_ms),
                JobState::Leased => self.end_attempt(
                    position,
                    JobResult::Retry,
                    None,
                    Some("the lease expired"),
                    context.log_time_ms,
                ),
                _ => self.change(position, |job| job.state = JobState::Waiting),
            }
        }
    }

    /// The dead job at a position, or the page of jobs that died first. A retried job that dies again thus comes last.
    pub(crate) fn choose_dead(&self, wanted: Option<Position>) -> Vec<Position> {
        let dead = &self.indexes.dead;
        match wanted {
            Some(position) => dead.contains(&position).then_some(position).into_iter().collect(),
            None => self.indexes.deaths.iter().take(PAGE_ITEMS_MAX).map(|it| it.1).collect(),
        }
    }

    /// Returns whether anything has changed.
    pub(crate) fn set_paused(&mut self, is_paused: bool) -> bool {
        std::mem::replace(&mut self.is_paused, is_paused) != is_paused
    }
}
