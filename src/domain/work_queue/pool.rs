//! The share of a queue that each publisher uses.

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::JobContent;
use crate::id::Position;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) jobs: u64,
    pub(super) bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Pool {
    pub(super) total: Usage,
    by_holder: OrdMap<SmolStr, Usage>,
    positions: OrdSet<(SmolStr, Position)>,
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

    pub(super) fn add(&mut self, job: &JobContent) {
        let holder = job.principal.clone();
        for usage in [&mut self.total, self.by_holder.entry(holder.clone()).or_default()] {
            usage.jobs += 1;
            usage.bytes += job.bytes();
        }
        self.positions.insert((holder, job.position));
    }

    pub(super) fn remove(&mut self, job: &JobContent) {
        let holder = job.principal.clone();
        let Some(own) = self.by_holder.get_mut(&holder) else { return };
        for usage in [&mut self.total, own] {
            usage.jobs -= 1;
            usage.bytes -= job.bytes();
        }
        if own.jobs == 0 {
            self.by_holder.remove(&holder);
        }
        self.positions.remove(&(holder, job.position));
    }
}
