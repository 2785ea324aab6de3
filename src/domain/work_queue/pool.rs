//! The share of a queue that each publisher uses.

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::JobContent;
use crate::id::Position;
use crate::limits::Limit;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) jobs: u64,
    pub(super) bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Pool {
    pub(super) total: Usage,
    by_holder: OrdMap<SmolStr, Usage>,
    by_jobs: OrdSet<(u64, SmolStr)>,
    by_bytes: OrdSet<(u64, SmolStr)>,
    positions: OrdSet<(SmolStr, Position)>,
}

impl Usage {
    /// The part that counts towards a limit.
    pub(super) fn of(self, limit: Limit) -> u64 {
        if limit == Limit::QueueJobs { self.jobs } else { self.bytes }
    }
}

impl Pool {
    pub(super) fn usage_of(&self, holder: &str) -> Usage {
        self.by_holder.get(holder).copied().unwrap_or_default()
    }

    /// The jobs of a holder, oldest first.
    pub(super) fn jobs_of(&self, holder: SmolStr) -> impl Iterator<Item = Position> {
        self.positions
            .range((holder.clone(), Position::START)..)
            .take_while(move |it| it.0 == holder)
            .map(|it| it.1)
    }

    /// The holder that uses most of a limit.
    pub(super) fn largest(&self, limit: Limit) -> Option<&SmolStr> {
        let order = if limit == Limit::QueueJobs { &self.by_jobs } else { &self.by_bytes };
        order.get_max().map(|(_, holder)| holder)
    }

    pub(super) fn add(&mut self, job: &JobContent) {
        self.change_usage(job, u64::saturating_add);
        self.positions.insert((job.holder(), job.position));
    }

    pub(super) fn remove(&mut self, job: &JobContent) {
        if self.positions.remove(&(job.holder(), job.position)).is_some() {
            self.change_usage(job, u64::saturating_sub);
        }
    }

    fn change_usage(&mut self, job: &JobContent, change: fn(u64, u64) -> u64) {
        let holder = job.holder();
        let before = self.usage_of(&holder);
        let changed =
            |it: Usage| Usage { jobs: change(it.jobs, 1), bytes: change(it.bytes, job.bytes()) };
        let after = changed(before);
        self.total = changed(self.total);
        self.by_jobs.remove(&(before.jobs, holder.clone()));
        self.by_bytes.remove(&(before.bytes, holder.clone()));
        if after.jobs == 0 {
            self.by_holder.remove(&holder);
        } else {
            self.by_jobs.insert((after.jobs, holder.clone()));
            self.by_bytes.insert((after.bytes, holder.clone()));
            self.by_holder.insert(holder, after);
        }
    }
}
