//! The changes of a job's state after its queue has accepted it.

use smol_str::SmolStr;

use super::job::SUSPECT_ERROR;
use super::{
    BATCH_JOBS_MAX, DELAY_MS_MAX, ERROR_BYTES_MAX, Job, JobOrder, JobResult, JobState, Queue,
    Receipt, Settlement,
};
use crate::context::Context;
use crate::hash::{ItemKind, item};
use crate::id::Position;

const EXPIRED_ERROR: &str = "the lease expired";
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

    /// Leases up to `most` ready jobs from a turn on, and returns their number. A suspect is alone in its batch.
    pub(crate) fn take(
        &mut self,
        most: u16,
        from_turn: u64,
        worker: &str,
        context: &Context,
    ) -> u32 {
        #[cfg(feature = "fuzzing")]
        if IGNORES_ORDER.get() {
            let waiting = self.jobs().filter(|it| it.state == JobState::Waiting);
            self.indexes.ready =
                waiting.filter_map(|it| Some((it.turn?, it.content.position))).collect();
        }
        let most = if self.is_paused { 0 } else { usize::from(most) };
        let ready = self.indexes.ready.range((from_turn, Position::START)..).take(most);
        let mut has_suspect = false;
        let chosen: Vec<_> = Self::batch(ready.filter_map(|it| self.job(it.1)))
            .enumerate()
            .take_while(|(place, job)| {
                has_suspect |= job.is_suspect();
                *place == 0 || !has_suspect
            })
            .map(|(_, job)| job.content.position)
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
        context: &Context,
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
                let lease_ms = delay_ms.unwrap_or_else(|| self.options().lease_ms);
                let until_ms = context.log_time_ms.saturating_add(lease_ms);
                self.change(position, |job| {
                    job.state = JobState::Leased;
                    job.until_ms = until_ms;
                });
            }
            result => {
                let error = settlement.error.as_deref();
                let error = error.and_then(|it| it.get(..it.floor_char_boundary(ERROR_BYTES_MAX)));
                self.end_attempt(position, result, delay_ms, error, context);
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
        context: &Context,
    ) {
        if self.is_superseded(position) {
            return self.discard(position);
        }
        let (attempts_max, now_ms) = (self.options().attempts, context.log_time_ms);
        self.change(position, |job| {
            if job.is_suspect() {
                // A worker that releases a job has not run it, so the job remains a suspect.
                if result != JobResult::Release {
                    job.error = Some(error.unwrap_or(EXPIRED_ERROR).into());
                }
            } else if let Some(error) = error {
                job.error = Some(error.into());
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
                default_backoff_ms(job, context)
            };
            job.until_ms = now_ms.saturating_add(delay_ms.unwrap_or(backoff_ms));
            // A released suspect must wait for the other suspects too.
            let must_wait = job.until_ms > now_ms || job.is_suspect();
            job.state = if must_wait { JobState::Backoff } else { JobState::Waiting };
        });
    }

    /// Whether a `latest` queue has a newer job for the path of a job that has begun.
    pub(super) fn is_superseded(&self, position: Position) -> bool {
        let has_successor = |job: &Job| self.indexes.of_path(&job.content.path).nth(1).is_some();
        self.options().order == JobOrder::Latest && self.job(position).is_some_and(has_successor)
    }

    /// The error of a job whose lease has expired. One killed worker makes no suspects unless their last attempt is next, and
    /// the lease of a webhook expires only because of its node.
    fn expiry_error(&self, job: &Job, context: &Context) -> &'static str {
        let attempts_left = self.options().attempts.saturating_sub(job.attempts);
        let is_suspect = context.rules.crashing_jobs_run_alone
            && !self.options().webhook
            && (attempts_left == 1 || attempts_left > 1 && job.attempts >= 2);
        if is_suspect { SUSPECT_ERROR } else { EXPIRED_ERROR }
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
        let suspect = || {
            let first = self.indexes.suspects.get_min();
            first.filter(|it| it.0 <= log_time_ms && self.indexes.active_suspects.is_empty())
        };
        let delayed = || self.indexes.delayed.get_min().filter(|it| it.0 <= wall_time_ms);
        self.job(timer.or_else(suspect).or_else(delayed)?.1)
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
                JobState::Leased => {
                    let error = self.expiry_error(job, context);
                    self.end_attempt(position, JobResult::Retry, None, Some(error), context);
                }
                _ => self.change(position, |job| job.state = JobState::Waiting),
            }
        }
    }
}

/// The backoff doubles with each attempt. Its jitter of up to a quarter separates jobs that have failed together.
fn default_backoff_ms(job: &Job, context: &Context) -> u64 {
    let full_ms = BACKOFF_MS_MIN
        .saturating_mul(2_u64.saturating_pow(job.attempts.saturating_sub(1)))
        .min(BACKOFF_MS_MAX);
    if !context.rules.backoffs_have_jitter {
        return full_ms;
    }
    let Position { index, ordinal } = job.content.position;
    full_ms
        - item(ItemKind::Job, [index.0, ordinal.into(), job.attempts.into()]) % (full_ms / 4 + 1)
}
