//! The loads of a work queue, and the settings that both programs get.

use std::time::Duration;

/// The size of each job.
pub(crate) const JOB_BYTES: usize = 128;
/// The most jobs that a busy worker takes at once.
pub(crate) const BATCH_JOBS: usize = 64;
/// The paths, or subjects, that jobs go to in turn.
pub(crate) const PATHS: u32 = 100;
/// The jobs that the producer has in flight.
pub(crate) const WINDOW: u32 = 256;
/// The busy workers, each with its own connection.
pub(crate) const WORKERS: u32 = 4;
/// The jobs per second for idle workers.
pub(crate) const IDLE_RATE: u32 = 500;

/// The load of a work queue on three nodes that flush.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueueLoad {
    /// All jobs are published in the first phase, and taken and acknowledged in the second. Quorate orders the jobs of
    /// each path. NATS can only order the whole queue.
    Phases { is_ordered: bool },
    /// A job is published for each one that is done, so that this many jobs are in the queue.
    Backlog { waiting: u32 },
    /// Jobs arrive at [`IDLE_RATE`] for this many workers, which are spread over the nodes and take one job at a time.
    Idle { workers: u32 },
}

/// The number of jobs for [`QueueLoad::Phases`], which measures a count in place of a time.
pub(crate) fn jobs_for(time: Duration) -> u64 {
    const JOBS_PER_SECOND: u64 = 20_000;
    const JOBS_MAX: u64 = 1_000_000;
    (time.as_secs() * JOBS_PER_SECOND).min(JOBS_MAX)
}
