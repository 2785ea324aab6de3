//! One queue with its jobs, and its item in a snapshot.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use minicbor::{Decode, Encode};

use super::indexes::Indexes;
use super::pool::Pool;
use super::{Definition, Job, JobOrder, JobState, QueueOptions, Receipt};
use crate::hash::{ItemKind, item};
use crate::id::{Index, Position};
use crate::topic::path::TopicPath;

/// The estimated memory of a queue's definition, and of the roots of its indexes.
const QUEUE_BYTES: u64 = 16 << 10;

/// What has happened to the jobs since the queue was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Totals {
    #[n(0)]
    pub accepted: u64,
    /// The number of leases.
    #[n(1)]
    pub taken: u64,
    #[n(2)]
    pub done: u64,
    /// Jobs for which the queue had no room.
    #[n(3)]
    pub dropped: u64,
    /// Jobs that a later value has replaced or cancelled, and jobs that an operator has deleted.
    #[n(4)]
    pub discarded: u64,
}

/// The number of jobs in each state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub delayed: u64,
    pub waiting: u64,
    pub leased: u64,
    pub retrying: u64,
    pub dead: u64,
}

/// One work queue.
#[derive(Debug, Clone)]
pub struct Queue {
    pub(super) definition: Arc<Definition>,
    pub(super) is_paused: bool,
    pub(super) totals: Totals,
    last_turn: u64,
    pub(super) jobs: OrdMap<Position, Arc<Job>>,
    pub(super) indexes: Indexes,
    of_clients: Pool,
    /// Jobs that cannot be refused have a separate pool, so that they cannot take the reserve of the publishers.
    of_cluster: Pool,
}

impl Queue {
    pub(super) fn new(definition: Arc<Definition>) -> Self {
        Self {
            definition,
            is_paused: false,
            totals: Totals::default(),
            last_turn: 0,
            jobs: OrdMap::new(),
            indexes: Indexes::default(),
            of_clients: Pool::default(),
            of_cluster: Pool::default(),
        }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.definition.name
    }

    #[must_use]
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    #[must_use]
    pub fn options(&self) -> &QueueOptions {
        &self.definition.options
    }

    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    #[must_use]
    pub fn totals(&self) -> Totals {
        self.totals
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        let Indexes { by_turn, leased, timers, suspects, delayed, deaths, .. } = &self.indexes;
        Counts {
            delayed: delayed.len() as u64,
            waiting: (by_turn.len() - timers.len() - suspects.len()) as u64,
            leased: leased.len() as u64,
            retrying: (timers.len() - leased.len() + suspects.len()) as u64,
            dead: deaths.len() as u64,
        }
    }

    /// The number of jobs that workers can take now.
    #[must_use]
    pub fn ready(&self) -> u64 {
        if self.is_paused { 0 } else { self.indexes.ready.len() as u64 }
    }

    /// The ready jobs from a turn on, with their turns.
    pub fn ready_from(&self, turn: u64) -> impl Iterator<Item = (u64, &Job)> {
        let ready = self.indexes.ready.range((turn, Position::START)..);
        ready.filter_map(|it| Some((it.0, self.job(it.1)?)))
    }

    /// The turn of the ready job with this number, counted from 0. The search takes `nth` steps.
    #[must_use]
    pub fn turn_of_ready(&self, nth: usize) -> Option<u64> {
        self.indexes.ready.iter().nth(nth).filter(|_| !self.is_paused).map(|it| it.0)
    }

    #[must_use]
    pub fn job_count(&self) -> u64 {
        self.jobs.len() as u64
    }

    /// The estimated memory of its jobs.
    #[must_use]
    pub fn job_bytes(&self) -> u64 {
        self.of_clients.total.bytes + self.of_cluster.total.bytes + self.indexes.error_bytes
    }

    pub(super) fn bytes(&self) -> u64 {
        QUEUE_BYTES + self.job_bytes()
    }

    /// For how long the oldest job that is not dead has been due at this wall time.
    #[must_use]
    pub fn oldest_age_ms(&self, now_ms: u64) -> u64 {
        let oldest = self.indexes.by_turn.get_min().and_then(|it| self.job(it.1));
        oldest.map_or(0, |job| now_ms.saturating_sub(job.due_ms))
    }

    #[must_use]
    pub fn job(&self, position: Position) -> Option<&Job> {
        self.jobs.get(&position).map(|it| &**it)
    }

    /// All jobs, by position.
    pub fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values().map(|it| &**it)
    }

    /// The jobs that a command has leased and that are still leased, in order.
    pub fn leased_by(&self, lease: Index) -> impl Iterator<Item = &Job> {
        let leased = self.indexes.leased.range((lease, 0, Position::START)..);
        leased.take_while(move |it| it.0 == lease).filter_map(|it| self.job(it.2))
    }

    /// The jobs after a position, in one state or in all, by position.
    pub fn jobs_after(
        &self,
        state: Option<JobState>,
        after: Option<Position>,
    ) -> impl Iterator<Item = &Job> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let all = state.is_none().then(|| self.jobs.range(range).map(|(_, job)| &**job));
        let positions = state.map(|it| self.indexes.in_state(it, after)).into_iter().flatten();
        all.into_iter().flatten().chain(positions.filter_map(|it| self.job(it)))
    }

    /// The receipt of a leased job.
    #[must_use]
    pub fn receipt(&self, job: &Job) -> Option<Receipt> {
        let (lease, _) = job.lease.as_ref().filter(|_| job.state == JobState::Leased)?;
        Some(Receipt {
            queue: self.definition.name.clone(),
            job: job.content.position,
            lease: *lease,
        })
    }

    pub(super) fn pool(&self, is_by_cluster: bool) -> &Pool {
        if is_by_cluster { &self.of_cluster } else { &self.of_clients }
    }

    fn pool_mut(&mut self, job: &Job) -> &mut Pool {
        if job.content.is_by_cluster { &mut self.of_cluster } else { &mut self.of_clients }
    }

    fn is_ordered(&self) -> bool {
        self.options().order != JobOrder::Any
    }

    pub(super) fn next_turn(&mut self) -> Option<u64> {
        self.last_turn = self.last_turn.wrapping_add(1);
        Some(self.last_turn)
    }

    pub(super) fn insert(&mut self, job: Job) {
        self.pool_mut(&job).add(&job.content);
        self.indexes.set_turn(&job, self.is_ordered(), true);
        self.indexes.set_state(&job, self.is_ordered(), true);
        let content = Arc::clone(&job.content);
        self.jobs.insert(content.position, Arc::new(job));
        self.choose_ready(&content.path);
    }

    pub(super) fn remove(&mut self, position: Position) -> Option<Arc<Job>> {
        let job = self.jobs.remove(&position)?;
        self.pool_mut(&job).remove(&job.content);
        self.indexes.set_turn(&job, self.is_ordered(), false);
        self.indexes.set_state(&job, self.is_ordered(), false);
        self.choose_ready(&job.content.path);
        Some(job)
    }

    pub(super) fn change(&mut self, position: Position, change: impl FnOnce(&mut Job)) {
        let is_ordered = self.is_ordered();
        let Some(job) = self.jobs.get_mut(&position).map(Arc::make_mut) else { return };
        let former = job.clone();
        change(job);
        if job.turn != former.turn {
            self.indexes.set_turn(&former, is_ordered, false);
            self.indexes.set_turn(job, is_ordered, true);
        }
        self.indexes.set_state(&former, is_ordered, false);
        self.indexes.set_state(job, is_ordered, true);
        if job.state != JobState::Leased {
            self.choose_ready(&former.content.path);
        }
    }

    /// Makes only the first job of an ordered path ready. While a snapshot is loaded, a job can come before the former first job.
    fn choose_ready(&mut self, path: &TopicPath) {
        if !self.is_ordered() {
            return;
        }
        let mut of_path = self.indexes.of_path(path);
        let first = of_path
            .next()
            .filter(|it| self.job(it.1).is_some_and(|job| job.state == JobState::Waiting));
        let second = of_path.next().filter(|it| self.indexes.ready.contains(it));
        drop(of_path);
        self.indexes.ready.extend(first);
        if let Some(second) = second {
            self.indexes.ready.remove(&second);
        }
    }

    pub(super) fn hash(&self) -> u64 {
        let Totals { accepted, taken, done, dropped, discarded } = self.totals;
        let jobs = self.indexes.sum.value();
        item(
            ItemKind::WorkQueue,
            [
                self.definition.digest,
                self.is_paused.into(),
                self.last_turn,
                accepted,
                taken,
                done,
                dropped,
                discarded,
                jobs,
            ],
        )
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        let mut rebuilt = Self::new(Arc::clone(&self.definition));
        self.jobs().for_each(|job| rebuilt.insert(job.clone()));
        if (&rebuilt.indexes, &rebuilt.of_clients, &rebuilt.of_cluster)
            != (&self.indexes, &self.of_clients, &self.of_cluster)
        {
            return Err("the indexes of a queue differ from its jobs");
        }
        let Totals { accepted, done, dropped, discarded, .. } = self.totals;
        if accepted
            != [done, dropped, discarded]
                .into_iter()
                .fold(self.jobs.len() as u64, u64::wrapping_add)
        {
            return Err("an accepted job is not in exactly one state");
        }
        let is_first = |job: &Job| {
            self.indexes
                .of_path(&job.content.path)
                .next()
                .is_none_or(|it| it.1 == job.content.position)
        };
        let mut begun =
            self.jobs().filter(|it| matches!(it.state, JobState::Leased | JobState::Backoff));
        begun.all(is_first).then_some(()).ok_or("a job has overtaken another job of its path")
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        minicbor::to_vec((self.name(), self.options(), self.is_paused, self.totals, self.last_turn))
            .unwrap_or_default()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (name, options, is_paused, totals, last_turn) = minicbor::decode(bytes).ok()?;
        Some(Self {
            is_paused,
            totals,
            last_turn,
            ..Self::new(Arc::new(Definition::new(name, options).ok()?))
        })
    }
}
