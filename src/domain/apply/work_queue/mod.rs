//! The commands of work queues. Jobs are added by the commands that publish: see `machine/execution/jobs.rs`.

pub(crate) mod advance_queues;
pub(crate) mod manage_queue;
pub(crate) mod put_queue;
pub(crate) mod take_jobs;
