//! The jobs of a queue as an operator sees them.

use super::wire_job;
use crate::context::GatewayContext;
use quorate_domain::work_queue::{Job, JobState as StoredState, Queue};
use quorate_protocol::queues::{JobListing, JobState, ListedJob, WireJob};

/// One page of the jobs that the listing asks for, by position.
#[must_use]
pub fn listed_jobs(
    context: &GatewayContext,
    queue: &Queue,
    listing: &JobListing,
) -> Vec<ListedJob> {
    let view = context.replication.shared_view();
    let now_ms = context.clock.wall_ms();
    // The state has the time of its newest entry, which is old in an idle cluster.
    let log_time_ms = view.log_time_ms().saturating_add(now_ms.saturating_sub(view.wall_time_ms()));
    let listed = |job: &Job| ListedJob {
        // With the receipt, a reader could settle the attempt of a worker that has the same principal.
        job: WireJob { receipt: String::new(), ..wire_job(queue, job) },
        state: shown(job.state),
        worker: job.worker().map(str::to_owned),
        remaining_ms: job.remaining_ms(log_time_ms, now_ms),
    };
    let state = listing.state.map(stored);
    match listing.position {
        None => Queue::batch(queue.jobs_after(state, listing.after)).map(listed).collect(),
        Some(position) => {
            let job = queue.job(position).filter(|job| {
                state.is_none_or(|it| it == job.state)
                    && listing.after.is_none_or(|it| it < position)
            });
            job.into_iter().map(listed).collect()
        }
    }
}

fn shown(state: StoredState) -> JobState {
    match state {
        StoredState::Delayed => JobState::Delayed,
        StoredState::Waiting => JobState::Waiting,
        StoredState::Leased => JobState::Leased,
        StoredState::Backoff => JobState::Retrying,
        StoredState::Dead => JobState::Dead,
    }
}

fn stored(state: JobState) -> StoredState {
    match state {
        JobState::Delayed => StoredState::Delayed,
        JobState::Waiting => StoredState::Waiting,
        JobState::Leased => StoredState::Leased,
        JobState::Retrying => StoredState::Backoff,
        JobState::Dead => StoredState::Dead,
    }
}
