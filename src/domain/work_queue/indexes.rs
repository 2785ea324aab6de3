//! The indexes of a queue's jobs. They follow from the jobs, and are not stored.

use imbl::OrdSet;
use smol_str::SmolStr;

use super::{Job, JobState};
use crate::hash::ItemSum;
use crate::id::{Index, Position};
use crate::topic::path::TopicPath;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Indexes {
    /// All jobs that have a turn.
    pub(super) by_turn: OrdSet<(u64, Position)>,
    /// The waiting jobs that no earlier job of their path blocks, by turn.
    pub(super) ready: OrdSet<(u64, Position)>,
    /// In an ordered queue, all jobs by path and turn. Jobs without a turn come last.
    by_path: OrdSet<(TopicPath, u64, Position)>,
    /// The leased jobs by command and turn.
    pub(super) leased: OrdSet<(Index, u64, Position)>,
    /// The ends of leases, and of the backoffs of jobs that are no suspects, in log time.
    pub(super) timers: OrdSet<(u64, Position)>,
    /// The ends of the backoffs of suspects, in log time.
    pub(super) suspects: OrdSet<(u64, Position)>,
    /// The suspects that are waiting or leased. No backoff of a suspect ends while there is one.
    pub(super) active_suspects: OrdSet<Position>,
    /// The ends of delays, in wall time.
    pub(super) delayed: OrdSet<(u64, Position)>,
    /// The delayed jobs by path and principal.
    delayed_by_path: OrdSet<(TopicPath, SmolStr, Position)>,
    /// All jobs by the number of their state.
    by_state: OrdSet<(u8, Position)>,
    /// The dead jobs by the log time of their last attempt.
    pub(super) deaths: OrdSet<(u64, Position)>,
    pub(super) error_bytes: u64,
    pub(super) sum: ItemSum,
}

fn set<K: Ord + Clone>(index: &mut OrdSet<K>, key: K, is_present: bool) {
    if is_present {
        index.insert(key);
    } else {
        index.remove(&key);
    }
}

impl Indexes {
    /// Adds or removes the entries that depend on a job's turn.
    pub(super) fn set_turn(&mut self, job: &Job, is_ordered: bool, is_present: bool) {
        let position = job.content.position;
        if let Some(turn) = job.turn {
            set(&mut self.by_turn, (turn, position), is_present);
        }
        if is_ordered {
            set(
                &mut self.by_path,
                (job.content.path.clone(), job.turn.unwrap_or(u64::MAX), position),
                is_present,
            );
        }
    }

    /// Adds or removes the entries that depend on a job's state. An ordered queue decides itself which job is ready.
    pub(super) fn set_state(&mut self, job: &Job, is_ordered: bool, is_present: bool) {
        let position = job.content.position;
        let turn = job.turn.unwrap_or_default();
        set(&mut self.by_state, (job.state as u8, position), is_present);
        if job.is_suspect() && matches!(job.state, JobState::Waiting | JobState::Leased) {
            set(&mut self.active_suspects, position, is_present);
        }
        match job.state {
            JobState::Delayed => {
                set(&mut self.delayed, (job.due_ms, position), is_present);
                let key = (job.content.path.clone(), job.content.principal.clone(), position);
                set(&mut self.delayed_by_path, key, is_present);
            }
            JobState::Backoff if job.is_suspect() => {
                set(&mut self.suspects, (job.until_ms, position), is_present);
            }
            JobState::Waiting if is_ordered && is_present => {}
            JobState::Waiting => set(&mut self.ready, (turn, position), is_present),
            JobState::Leased | JobState::Backoff => {
                set(&mut self.timers, (job.until_ms, position), is_present)
            }
            JobState::Dead => set(&mut self.deaths, (job.until_ms, position), is_present),
        }
        if let (JobState::Leased, Some((lease, _))) = (job.state, &job.lease) {
            set(&mut self.leased, (*lease, turn, position), is_present);
        }
        if is_present {
            self.sum.add(job.item());
            self.error_bytes += job.error_bytes();
        } else {
            self.sum.remove(job.item());
            self.error_bytes -= job.error_bytes();
        }
    }

    /// The positions of the jobs in a state, in order.
    pub(super) fn in_state(
        &self,
        state: JobState,
        after: Option<Position>,
    ) -> impl Iterator<Item = Position> {
        self.by_state
            .range((state as u8, after.unwrap_or(Position::START))..)
            .take_while(move |it| it.0 == state as u8)
            .map(|it| it.1)
            .filter(move |it| Some(*it) != after)
    }

    /// The delayed jobs that a principal has published to a path.
    pub(super) fn delayed_of(
        &self,
        path: &TopicPath,
        principal: &SmolStr,
    ) -> impl Iterator<Item = Position> {
        self.delayed_by_path
            .range((path.clone(), principal.clone(), Position::START)..)
            .take_while(move |it| it.0 == *path && it.1 == *principal)
            .map(|it| it.2)
    }

    /// The turns and positions of the jobs of a path in an ordered queue.
    pub(super) fn of_path(&self, path: &TopicPath) -> impl Iterator<Item = (u64, Position)> {
        self.by_path
            .range((path.clone(), 0, Position::START)..)
            .take_while(move |it| it.0 == *path)
            .map(|it| (it.1, it.2))
    }
}
