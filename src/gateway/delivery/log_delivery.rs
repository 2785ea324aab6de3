//! One log as sessions follow it: its state, its journal, and the fan-outs of its events.
//!
//! A node has one for the replicated log, and one for its local log if not all topics are replicated. A session has
//! a subscriber and an event stream for each. Its selections are in the replicated state.

use std::sync::Arc;

use crate::delivery::fanout::of_worker::WorkerFanout;
use crate::log::Log;
use quorate_domain::id::Lineage;
use quorate_domain::machine::Machine;
use quorate_replication::Replication;
use quorate_replication::local::LocalLog;
use quorate_replication::log_state::{Journal, JournalReader};
use quorate_runtime::clock::Clock;

/// One log, and the live sessions that follow it.
#[derive(Debug)]
pub(crate) struct LogDelivery {
    source: Source,
    /// By the number of their worker; at least one.
    fanouts: Vec<Arc<WorkerFanout>>,
}

#[derive(Debug)]
enum Source {
    Replicated(Replication),
    Local(Box<LocalLog>),
}

impl LogDelivery {
    /// Of the replicated log, from here on.
    pub(crate) fn of_replicated(replication: Replication, workers: usize, clock: Clock) -> Self {
        let fanouts = fanouts(replication.journal(), workers, clock);
        Self { source: Source::Replicated(replication), fanouts }
    }

    /// Of the node's local log, from here on.
    pub(crate) fn of_local(local: LocalLog, workers: usize, clock: Clock) -> Self {
        let fanouts = fanouts(local.journal(), workers, clock);
        Self { source: Source::Local(Box::new(local)), fanouts }
    }

    pub(crate) fn log(&self) -> Log {
        match self.source {
            Source::Replicated(_) => Log::Cluster,
            Source::Local(_) => Log::Node,
        }
    }

    /// `None` for the cluster's log.
    pub(crate) fn local(&self) -> Option<&LocalLog> {
        match &self.source {
            Source::Replicated(_) => None,
            Source::Local(local) => Some(local),
        }
    }

    /// An O(1) clone of the newest applied state.
    pub(crate) fn view(&self) -> Machine {
        match &self.source {
            Source::Replicated(replication) => replication.view(),
            Source::Local(local) => local.view(),
        }
    }

    /// The same state for frequent readers, as in [`Replication::shared_view`].
    pub(crate) fn shared_view(&self) -> Arc<Machine> {
        match &self.source {
            Source::Replicated(replication) => replication.shared_view(),
            Source::Local(local) => Arc::new(local.view()),
        }
    }

    /// The events that the applied entries caused.
    pub(crate) fn journal(&self) -> &Journal {
        match &self.source {
            Source::Replicated(replication) => replication.journal(),
            Source::Local(local) => local.journal(),
        }
    }

    /// A reader of the journal that continues from disk, or from another member, where the ring has dropped events.
    pub(crate) fn journal_reader(&self) -> JournalReader {
        match &self.source {
            Source::Replicated(replication) => replication.cluster_journal_reader(),
            Source::Local(local) => local.journal_reader(),
        }
    }

    /// The lineage that positions belong to.
    pub(crate) fn lineage(&self) -> Lineage {
        match &self.source {
            Source::Replicated(replication) => replication.lineage(),
            Source::Local(local) => local.lineage(),
        }
    }

    /// The fan-out to the sessions of a worker.
    pub(crate) fn fanout_of(&self, worker: usize) -> &Arc<WorkerFanout> {
        self.fanouts.get(worker).expect("each worker has a fan-out")
    }
}

fn fanouts(journal: &Journal, workers: usize, clock: Clock) -> Vec<Arc<WorkerFanout>> {
    let applied = journal.applied_now();
    (0..workers).map(|_| Arc::new(WorkerFanout::new(applied, clock))).collect()
}
