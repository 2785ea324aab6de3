//! Keeps the leases of a session that is over its publish rate.
//!
//! The node reads nothing from such a session, so its extensions and results wait behind its writes. Each wait begins with a write
//! that the connection has delivered, so the leases of a connection that has ended are not extended again.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Session;
use super::publish_rate::WRITE_PAUSE_MAX;
use crate::context::admission::ConnectionKind;
use crate::queues::queue_for;
use quorate_domain::command::{Command, TakeJobs};
use quorate_domain::id::Index;
use quorate_domain::machine::Machine;
use quorate_domain::outcome::Outcome;
use quorate_domain::work_queue::{BATCH_JOBS_MAX, JobResult, Settlement};
use quorate_runtime::clock::milliseconds;

/// The most batches of a session whose leases are kept. The leases of further batches depend on the worker's own extensions.
const BATCHES_MAX: usize = 1_024;
/// Finished batches are forgotten when the list has doubled, and has at least this length.
const PRUNED_FROM: usize = 16;
const PATIENCE: Duration = Duration::from_secs(5);

/// The jobs that a session has taken on this connection.
#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The queues of unanswered takes, by their marked request numbers.
    asked: BTreeMap<u64, String>,
    /// The queue and the index of each answered take.
    batches: Vec<(String, Index)>,
    prunes_at: usize,
    /// A wait that reaches this time extends the leases. `None` without batches.
    due: Option<Instant>,
}

impl Leases {
    fn prune(&mut self, view: &Machine) {
        self.batches.retain(|(name, index)| {
            view.queues().get(name).is_some_and(|it| it.leased_by(*index).next().is_some())
        });
        self.prunes_at = (2 * self.batches.len()).clamp(PRUNED_FROM, BATCHES_MAX);
    }

    /// Plans the next extension for a lease that lasts from this time.
    fn plan(&mut self, from: Instant, lease_ms: u64) {
        let due = from + Duration::from_millis(lease_ms / 3);
        self.due = Some(self.due.map_or(due, |it| it.min(due)));
    }
}

impl Session {
    pub(super) fn note_take(&mut self, request: u64, command: &Command) {
        if let Command::TakeJobs(take) = command
            && take.max > 0
            // A pooled session outlives the HTTP workers that have used it.
            && !matches!(self.slot.kind, ConnectionKind::PooledSession)
        {
            self.leases.get_or_insert_default().asked.insert(request, take.queue.clone());
        }
    }

    pub(super) fn note_taken(&mut self, request: u64, index: Index, outcome: &Outcome) {
        let Some(leases) = &mut self.leases else { return };
        let Some(name) = leases.asked.remove(&request) else { return };
        if !matches!(outcome, Outcome::Jobs { count: 1.., .. }) {
            return;
        }
        let (view, now) = (self.context.replication.shared_view(), self.context.clock.now());
        if leases.batches.len() >= leases.prunes_at {
            leases.prune(&view);
        }
        if let Some(queue) = view.queues().get(&name)
            && leases.batches.len() < BATCHES_MAX
        {
            leases.plan(now, queue.options().lease_ms);
            leases.batches.push((name, index));
        }
        drop(view);
        self.keep_leases(self.limited_until.filter(|until| *until > now), now);
    }

    /// Keeps the leases of the session's jobs from expiring while its connection is not read until this time.
    pub fn keep_leases(&mut self, held_until: Option<Instant>, now: Instant) {
        let (Some(until), Some(leases)) = (held_until, &mut self.leases) else { return };
        if leases.due.take_if(|due| *due <= until).is_none() {
            return;
        }
        let view = self.context.replication.shared_view();
        leases.prune(&view);
        let wait_ms = milliseconds(until.saturating_duration_since(now).max(WRITE_PAUSE_MAX));
        let mut batches = BTreeMap::<String, Vec<Index>>::new();
        for (name, index) in &leases.batches {
            batches.entry(name.clone()).or_default().push(*index);
        }
        let mut commands = Vec::new();
        for (name, indexes) in batches {
            // The cluster sends the extensions, so the worker's roles are checked here.
            let Ok(queue) = queue_for(&self.context, &view, self.session, &name) else { continue };
            leases.plan(until, queue.options().lease_ms);
            let delay_ms = wait_ms.saturating_add(queue.options().lease_ms);
            let settle: Vec<_> = (indexes.into_iter().flat_map(|index| queue.leased_by(index)))
                // An extension would shorten a longer lease that the worker has asked for.
                .filter(|job| {
                    job.remaining_ms(view.log_time_ms(), view.wall_time_ms()) <= Some(delay_ms)
                })
                .filter_map(|job| queue.receipt(job))
                .map(|receipt| Settlement {
                    delay_ms: Some(delay_ms),
                    ..Settlement::new(receipt, JobResult::Extend)
                })
                .collect();
            commands.extend(settle.chunks(BATCH_JOBS_MAX).map(|part| {
                let (queue, settle) = (name.clone(), part.to_vec());
                Command::TakeJobs(TakeJobs { queue, settle, max: 0, from_turn: 0 })
            }));
        }
        if commands.is_empty() {
            return;
        }
        let replication = self.context.replication.clone();
        self.context.supervisor.spawn_until_stop("kept leases", async move {
            for command in commands {
                // The next extension is due before the leases expire.
                if replication.propose(&command, PATIENCE).await.is_err() {
                    return;
                }
            }
        });
    }
}
