//! A second, naive implementation of work queues, which follows the committed log.
//!
//! It has no indexes, and shares no code with the state machine. After each entry, both must have the same jobs in the same
//! states.

use std::collections::{BTreeMap, BTreeSet};

use quorate::domain::command::Command;
use quorate::domain::command::step::Step;
use quorate::domain::effect::Effect;
use quorate::domain::id::{Index, Position};
use quorate::domain::machine::Machine;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::outcome::{Outcome, Rejection};
use quorate::domain::work_queue::{JobResult, JobState, Receipt, Settlement};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::books::{LEASE_MS, ORDERED, Order, QUEUES, Terms, number_in};
use crate::replay::{Replay, Replayed};
use crate::runs::{Exercised, count};

pub(super) const EXPIRED: &str = "expired lease";
pub(super) const STALE: &str = "stale receipt";
pub(super) const SUPERSEDED: &str = "receipt of an earlier lease";
pub(super) const LATE: &str = "valid receipt after the end of its lease";
pub(super) const BLOCKED: &str = "job held back by its path";
pub(super) const DUE: &str = "delayed job that became due";
pub(super) const REVIVED: &str = "retried dead job";
pub(super) const REPEATED: &str = "take or transaction repeated in the log";

const FIRST_BACKOFF_MS: u64 = 1_000;
const JITTER_SEED: u64 = 91;

/// Whether the cluster has jitter and suspects. Some runs begin at the level of the last release.
fn isolates(after: &Machine) -> bool {
    after.configuration().feature_level() >= FeatureLevel::SAFE_DEFAULTS
}

/// A job that is not finished.
#[derive(Debug)]
struct Job<'a> {
    number: usize,
    position: Position,
    order: &'a Order,
    state: JobState,
    turn: u64,
    attempts: u32,
    /// The end of a delay in wall time, or of a lease or a backoff in log time. For a dead job, the log time of its death.
    until_ms: u64,
    /// The lease whose receipt is valid.
    lease: Option<Index>,
    is_suspect: bool,
}

/// What has happened to the jobs, by their numbers.
#[derive(Debug, Default)]
pub(super) struct Fates {
    pub(super) accepted: Vec<(usize, Index)>,
    /// The number and the attempt of the job that each receipt belongs to.
    pub(super) leases: BTreeMap<(Position, Index), (usize, u32)>,
    pub(super) finished: BTreeMap<usize, Index>,
}

struct Reference<'a> {
    orders: &'a [Order],
    terms: Terms,
    jobs: BTreeMap<Position, Job<'a>>,
    turns: u64,
    /// The latest turn that was leased on each ordered path.
    begun: BTreeMap<&'a str, u64>,
    fates: Fates,
    exercised: &'a mut Exercised,
}

/// Follows the log up to the first difference from the state machine.
pub(super) fn follow(
    replay: &Replay,
    orders: &[Order],
    terms: Terms,
    exercised: &mut Exercised,
) -> Result<Fates, String> {
    let mut reference = Reference {
        orders,
        terms,
        jobs: BTreeMap::new(),
        turns: 0,
        begun: BTreeMap::new(),
        fates: Fates::default(),
        exercised,
    };
    for commands in replay.commands.chunk_by(|one, next| one.index.entry() == next.index.entry()) {
        let entry = commands[0].index.entry();
        let after = replay.after(entry).unwrap();
        for command in commands {
            let applied = reference
                .apply(command, after)
                .and_then(|()| reference.accept(command, replay, after));
            applied
                .map_err(|text| format!("{text}, at {}: {:?}", command.index, command.command))?;
        }
        reference.compare(after).map_err(|text| format!("after entry {entry}, {text}"))?;
    }
    Ok(reference.fates)
}

impl Reference<'_> {
    /// `after` is the state after the whole entry, which has the entry's times.
    fn apply(&mut self, replayed: &Replayed, after: &Machine) -> Result<(), String> {
        let Replayed { index, command: Some(command), outcome, .. } = replayed else {
            return Ok(());
        };
        if replayed.is_repeat() {
            let is_ours = matches!(command, Command::TakeJobs(_) | Command::Transact(_));
            count(self.exercised, REPEATED, is_ours);
            return Ok(());
        }
        match (command, outcome) {
            (_, Outcome::Rejected(_)) => {}
            (Command::AdvanceQueues(_), _) => self.advance(after),
            (Command::ManageQueue(manage), _) => self.retry_dead(&manage.name),
            (Command::TakeJobs(take), _) => {
                let mut stale = 0;
                for settlement in &take.settle {
                    stale += u32::from(!self.settle(settlement, *index, after)?);
                }
                let count = self.take(&take.queue, take.max, *index, after);
                let expected = Outcome::Jobs { count, stale };
                if *outcome != expected {
                    return Err(format!("the outcome is {outcome:?} instead of {expected:?}"));
                }
            }
            (Command::Transact(transact), _) => {
                if let Some(receipt) = transact.steps().iter().find_map(Step::receipt) {
                    self.transact(receipt, outcome, *index)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds the jobs that a command has published.
    fn accept(
        &mut self,
        command: &Replayed,
        replay: &Replay,
        after: &Machine,
    ) -> Result<(), String> {
        for event in &replay.events[command.events.clone()] {
            let Effect::Value { value: Some(value), .. } = &event.effect else { continue };
            let Some(number) = number_in(value) else { continue };
            let order = self.orders.get(number).ok_or("a job was never published")?;
            self.turns += 1;
            let job = Job {
                number,
                position: event.position,
                order,
                state: if order.delay_ms.is_some() { JobState::Delayed } else { JobState::Waiting },
                turn: self.turns,
                attempts: 0,
                until_ms: after.wall_time_ms() + order.delay_ms.unwrap_or(0),
                lease: None,
                is_suspect: false,
            };
            self.jobs.insert(event.position, job);
            self.fates.accepted.push((number, command.index));
        }
        Ok(())
    }

    fn take(&mut self, queue: &str, max: u16, index: Index, after: &Machine) -> u32 {
        let has_turn = |job: &Job<'_>| !matches!(job.state, JobState::Delayed | JobState::Dead);
        let mut line: Vec<_> =
            self.jobs.iter_mut().filter(|it| it.1.order.queue == queue && has_turn(it.1)).collect();
        line.sort_by_key(|it| it.1.turn);
        let mut paths = BTreeSet::new();
        let mut taken = 0;
        let mut has_suspect = false;
        for (position, job) in line {
            let order = job.order;
            let is_blocked = queue == ORDERED && !paths.insert(&order.path);
            if job.state != JobState::Waiting || taken == max {
                continue;
            }
            count(self.exercised, BLOCKED, is_blocked);
            has_suspect |= !is_blocked && job.is_suspect;
            if !is_blocked && (taken == 0 || !has_suspect) {
                job.state = JobState::Leased;
                job.attempts += 1;
                job.until_ms = after.log_time_ms() + LEASE_MS;
                job.lease = Some(index);
                self.fates.leases.insert((*position, index), (job.number, job.attempts));
                self.begun.extend((queue == ORDERED).then_some((order.path.as_str(), job.turn)));
                taken += 1;
            }
        }
        taken.into()
    }

    /// The state of the job whose newest lease has this receipt.
    fn state_for(&mut self, receipt: &Receipt) -> Option<JobState> {
        let job = self.jobs.get(&receipt.job);
        let state = job.filter(|it| it.lease == Some(receipt.lease)).map(|it| it.state);
        let is_leased = job.is_some_and(|it| it.state == JobState::Leased);
        count(self.exercised, STALE, state.is_none());
        count(self.exercised, SUPERSEDED, state.is_none() && is_leased);
        count(self.exercised, LATE, state.is_some() && !is_leased);
        state
    }

    /// The machine is free to take or refuse `done` for a dead job, as long as that keeps the order.
    fn transact(
        &mut self,
        receipt: &Receipt,
        outcome: &Outcome,
        index: Index,
    ) -> Result<(), String> {
        match (self.state_for(receipt), outcome) {
            (Some(state), Outcome::StepRejected { reason: Rejection::StaleReceipt, .. })
                if state != JobState::Dead =>
            {
                Err("a valid receipt was refused".to_owned())
            }
            (_, Outcome::StepRejected { .. }) => Ok(()),
            (Some(_), _) => self.finish(receipt.job, index),
            (None, _) => Err("a stale receipt was accepted".to_owned()),
        }
    }

    /// Returns `false` if the receipt is stale.
    fn settle(
        &mut self,
        report: &Settlement,
        index: Index,
        after: &Machine,
    ) -> Result<bool, String> {
        let receipt: Receipt = report.receipt.parse().unwrap();
        let Some(state) = self.state_for(&receipt) else { return Ok(false) };
        let is_kept = || {
            let queue = after.queues().get(&receipt.queue);
            queue.is_some_and(|it| it.jobs().any(|job| job.content.position == receipt.job))
        };
        if state == JobState::Dead && (report.result != JobResult::Done || is_kept()) {
            return Ok(false);
        }
        let job = self.jobs.get_mut(&receipt.job).unwrap();
        match report.result {
            JobResult::Done => return self.finish(receipt.job, index).map(|()| true),
            JobResult::Extend => {
                job.state = JobState::Leased;
                job.until_ms = after.log_time_ms() + LEASE_MS;
                return Ok(true);
            }
            JobResult::Retry => job.fail(self.terms, report.delay_ms, after),
            JobResult::Reject => job.die(after.log_time_ms()),
            JobResult::Release => {
                job.state = if job.is_suspect { JobState::Backoff } else { JobState::Waiting };
                job.until_ms = after.log_time_ms();
                job.attempts -= 1;
            }
        }
        job.lease = None;
        Ok(true)
    }

    fn finish(&mut self, position: Position, index: Index) -> Result<(), String> {
        let job = self.jobs.remove(&position).unwrap();
        self.fates.finished.insert(job.number, index);
        match self.begun.get(job.order.path.as_str()).is_some_and(|turn| *turn > job.turn) {
            true => Err(format!("{job:?} has finished after a later job of its path began")),
            false => Ok(()),
        }
    }

    fn advance(&mut self, after: &Machine) {
        let mut jobs: Vec<_> = self.jobs.values_mut().collect();
        jobs.sort_by_key(|job| job.until_ms);
        for job in jobs {
            let is_over = job.until_ms <= after.log_time_ms();
            match job.state {
                JobState::Leased if is_over => {
                    count(self.exercised, EXPIRED, true);
                    job.fail(self.terms, None, after);
                    job.is_suspect = isolates(after)
                        && job.state != JobState::Dead
                        && (job.attempts >= 2 || job.attempts + 1 == self.terms.attempts);
                }
                JobState::Backoff if is_over && !job.is_suspect => job.state = JobState::Waiting,
                JobState::Delayed if job.until_ms <= after.wall_time_ms() => {
                    count(self.exercised, DUE, true);
                    job.line_up(&mut self.turns);
                }
                _ => {}
            }
        }
        for queue in QUEUES {
            let mut suspects: Vec<_> = self.jobs.values_mut().collect();
            suspects.retain(|it| it.order.queue == queue && it.is_suspect);
            let is_free = suspects.iter().all(|it| it.state == JobState::Backoff);
            let first = suspects.into_iter().min_by_key(|it| it.until_ms);
            if let Some(job) = first.filter(|it| is_free && it.until_ms <= after.log_time_ms()) {
                job.state = JobState::Waiting;
            }
        }
    }

    fn retry_dead(&mut self, queue: &str) {
        let mut jobs: Vec<_> = self.jobs.values_mut().collect();
        jobs.retain(|it| it.order.queue == queue && it.state == JobState::Dead);
        jobs.sort_by_key(|job| job.until_ms);
        for job in jobs {
            count(self.exercised, REVIVED, true);
            job.line_up(&mut self.turns);
        }
    }

    fn compare(&self, machine: &Machine) -> Result<(), String> {
        let expected = self.jobs.iter().map(|(position, job)| {
            let lease = job.lease.filter(|_| job.state == JobState::Leased);
            (job.order.queue, *position, Some(job.number), job.state, job.attempts, lease)
        });
        let found = machine.queues().iter().flat_map(|queue| {
            queue.jobs().map(move |job| {
                let number = job.content.value.bytes.as_deref().and_then(number_in);
                let lease = queue.receipt(job).map(|it| it.lease);
                (queue.name(), job.content.position, number, job.state, job.attempts, lease)
            })
        });
        let mut missing: Vec<_> = expected.collect();
        let mut surplus = Vec::new();
        for job in found {
            match missing.iter().position(|it| *it == job) {
                Some(place) => drop(missing.remove(place)),
                None => surplus.push(job),
            }
        }
        match missing.is_empty() && surplus.is_empty() {
            true => Ok(()),
            false => Err(format!("the state has the jobs {surplus:?} instead of {missing:?}")),
        }
    }
}

impl Job<'_> {
    fn fail(&mut self, terms: Terms, delay_ms: Option<u64>, after: &Machine) {
        let now_ms = after.log_time_ms();
        if self.attempts >= terms.attempts {
            return self.die(now_ms);
        }
        let full_ms = FIRST_BACKOFF_MS << (self.attempts - 1);
        let words: [u64; 3] =
            [self.position.index.0, self.position.ordinal.into(), self.attempts.into()];
        let digest = xxh3_64_with_seed(words.map(u64::to_le_bytes).as_flattened(), JITTER_SEED);
        let jitter_ms = if isolates(after) { digest % (full_ms / 4 + 1) } else { 0 };
        self.until_ms = now_ms + delay_ms.unwrap_or(full_ms - jitter_ms);
        self.is_suspect = false;
        self.state = if delay_ms == Some(0) { JobState::Waiting } else { JobState::Backoff };
    }

    fn die(&mut self, now_ms: u64) {
        self.state = JobState::Dead;
        self.is_suspect = false;
        self.until_ms = now_ms;
    }

    fn line_up(&mut self, turns: &mut u64) {
        *turns += 1;
        self.turn = *turns;
        self.state = JobState::Waiting;
        self.attempts = 0;
        self.lease = None;
    }
}
