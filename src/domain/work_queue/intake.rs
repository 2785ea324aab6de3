//! Decides whether a queue has room for a new job, and adds the job. A cancellation deletes delayed jobs instead.

use smol_str::SmolStr;

use super::pool::Usage;
use super::{Job, JobContent, JobOrder, JobState, Queue, QueueTable, due_ms};
use crate::id::Position;
use crate::limits::{ClientClass, Demand, Exceeded, FairShare, Limit};

/// A publisher with at most so many bytes of jobs may always use a reserve.
const SMALL_BYTES: u64 = 4 << 10;
/// A publisher takes jobs from the largest holder only while it has at most one part in so many of that holder's usage.
const SMALL_DIVISOR: u64 = 64;
/// The most jobs that the search for old jobs to drop examines. They are larger together than any new job.
const EXAMINED_MAX: usize = 2_048;

/// The circumstances of the command that publishes a job.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Publisher {
    pub(crate) class: ClientClass,
    /// The memory that such jobs may take in all queues before they reach the reserve.
    pub(crate) room_bytes: u64,
    /// Whether the command can still be undone.
    pub(crate) may_be_refused: bool,
}

impl Queue {
    /// Whether clients can add this much without reaching a reserve.
    pub(crate) fn has_room(&self, jobs: u64, bytes: u64) -> bool {
        let total = self.pool(false).total;
        total.jobs + jobs <= self.options().max_jobs.into()
            && total.bytes + bytes <= self.options().max_bytes
    }

    /// The jobs that a new job of a `latest` queue replaces.
    fn replaced_by(&self, new: &JobContent) -> Vec<&Job> {
        if self.options().order != JobOrder::Latest {
            return Vec::new();
        }
        self.indexes
            .of_path(&new.path)
            .filter_map(|it| self.job(it.1))
            .filter(|it| it.state != JobState::Leased)
            .collect()
    }

    /// The old jobs that make room for a job that is not refused. The largest holder loses jobs to a small one. Anybody else can
    /// only lose their own, so that no flood displaces the jobs of others.
    fn oldest_for(&self, new: &JobContent, exceeded: Limit) -> Option<Vec<Position>> {
        let (pool, holder) = (self.pool(new.is_by_cluster), new.holder());
        let growth = Usage { jobs: 1, bytes: new.bytes() }.of(exceeded);
        let own = pool.usage_of(&holder).of(exceeded) + growth;
        let is_newcomer = own == growth && growth <= SMALL_BYTES;
        let is_much_larger = |other: &&SmolStr| {
            let usage = pool.usage_of(other);
            usage.of(exceeded) / SMALL_DIVISOR >= own || is_newcomer && usage.jobs > 1
        };
        let drop_oldest = self.options().drop_oldest;
        let largest = pool.largest(exceeded).filter(is_much_larger).cloned();
        let losers = largest.clone().into_iter().chain(drop_oldest.then_some(holder));
        let of_losers = losers.flat_map(|it| pool.jobs_of(it)).filter_map(|it| self.job(it));
        let of_others = (self.jobs().take_while(|_| drop_oldest && is_newcomer).take(EXAMINED_MAX))
            .filter(|it| largest != Some(it.content.holder()));
        let candidates = of_losers.take(EXAMINED_MAX).chain(of_others);
        let mut missing_bytes = growth;
        let mut chosen = Vec::new();
        for old in candidates.filter(|it| {
            it.state != JobState::Leased && it.content.is_by_cluster == new.is_by_cluster
        }) {
            chosen.push(old.content.position);
            missing_bytes = missing_bytes.saturating_sub(old.content.bytes());
            if missing_bytes == 0 {
                return Some(chosen);
            }
        }
        None
    }

    fn add(&mut self, mut job: Job) {
        // A path that changes all the time would never reach a worker if it lost its turn.
        let mut inherited = None;
        for former in self.replaced_by(&job.content).into_iter().cloned().collect::<Vec<_>>() {
            inherited = inherited.or_else(|| former.turn.map(|turn| (Some(turn), former.due_ms)));
            self.discard(former.content.position);
        }
        if job.due_ms <= job.content.published_ms {
            job.state = JobState::Waiting;
            (job.turn, job.due_ms) =
                inherited.unwrap_or_else(|| (self.next_turn(), job.content.published_ms));
        }
        self.insert(job);
    }
}

impl QueueTable {
    /// Adds a job to the queues with these names. After a refusal, the caller has to restore the table.
    pub(crate) fn accept(
        &mut self,
        names: &[SmolStr],
        content: JobContent,
        publisher: Publisher,
    ) -> Result<(), Exceeded> {
        // Only a will can still have an invalid delay here.
        let due_ms = due_ms(&content.headers, content.published_ms).unwrap_or_default();
        let job = Job::delayed(content, due_ms);
        for name in names {
            let Some(queue) = self.get(name) else { continue };
            let displaced = match self.check_room(queue, &job.content, publisher) {
                Ok(()) => Some(Vec::new()),
                Err(exceeded) if queue.options().drop_oldest || job.content.is_by_cluster => {
                    queue.oldest_for(&job.content, exceeded.limit)
                }
                Err(exceeded) if publisher.may_be_refused => return Err(exceeded),
                // The publisher will be acknowledged, so the job must not be lost.
                Err(exceeded) => {
                    debug_assert!(false, "the estimate of the jobs was too low: {exceeded}");
                    Some(Vec::new())
                }
            };
            self.change(name, |queue| {
                queue.totals.accepted += 1;
                queue.totals.dropped += displaced.as_ref().map_or(1, |it| it.len() as u64);
                if let Some(displaced) = displaced {
                    displaced.into_iter().for_each(|old| drop(queue.remove(old)));
                    queue.add(job.clone());
                }
            });
        }
        Ok(())
    }

    /// Deletes all delayed jobs that have the path and the principal of a cancellation from the queues with these names, or none.
    /// `cancelled` is the number of jobs that the command has deleted so far.
    pub(crate) fn cancel(
        &mut self,
        names: &[SmolStr],
        cancellation: &JobContent,
        publisher: Publisher,
        cancelled: &mut usize,
    ) -> Result<(), Exceeded> {
        let JobContent { path, principal, .. } = cancellation;
        let chosen: Vec<(&SmolStr, Position)> = names
            .iter()
            .filter_map(|name| Some((name, self.get(name)?)))
            .flat_map(|(name, queue)| {
                queue.indexes.delayed_of(path, principal).map(move |it| (name, it))
            })
            .take(Limit::CancelledJobs.fixed() + 1)
            .collect();
        if *cancelled + chosen.len() <= Limit::CancelledJobs.fixed() {
            *cancelled += chosen.len();
            for (name, position) in chosen {
                self.change(name, |queue| queue.discard(position));
            }
        } else if publisher.may_be_refused {
            return Err(Limit::CancelledJobs.exceeded());
        } else {
            // Nobody can receive the refusal of a will, so it is counted like a will for which the queue has no room.
            for name in names {
                self.change(name, |queue| {
                    queue.totals.accepted += 1;
                    queue.totals.dropped += 1;
                });
            }
        }
        Ok(())
    }

    fn check_room(
        &self,
        queue: &Queue,
        new: &JobContent,
        publisher: Publisher,
    ) -> Result<(), Exceeded> {
        let mut growth = Usage { jobs: 1, bytes: new.bytes() };
        for former in
            queue.replaced_by(new).iter().filter(|it| it.content.is_by_cluster == new.is_by_cluster)
        {
            growth = Usage { jobs: 0, bytes: growth.bytes.saturating_sub(former.content.bytes()) };
        }
        let usage_in = |queue: &Queue| queue.pool(new.is_by_cluster).usage_of(&new.holder());
        let check = |limit: Limit, most: u64, total: u64, own: &dyn Fn() -> u64| {
            let (more, unit) = if limit == Limit::QueueJobs {
                (growth.jobs, 1)
            } else {
                (growth.bytes, SMALL_BYTES)
            };
            let total = total + more;
            let fits = more == 0
                || total <= most
                || FairShare::above(most)
                    .with_unit(unit)
                    .admits(publisher.class, Demand { total, own: own() + more });
            fits.then_some(()).ok_or_else(|| limit.at(most))
        };
        let total = queue.pool(new.is_by_cluster).total;
        let own_everywhere = || self.iter().map(|it| usage_in(it).bytes).sum();
        check(Limit::QueueBytes, queue.options().max_bytes, total.bytes, &|| {
            usage_in(queue).bytes
        })?;
        check(
            Limit::JobBytes,
            publisher.room_bytes,
            self.pool_bytes(new.is_by_cluster),
            &own_everywhere,
        )?;
        check(Limit::QueueJobs, queue.options().max_jobs.into(), total.jobs, &|| {
            usage_in(queue).jobs
        })
    }
}
