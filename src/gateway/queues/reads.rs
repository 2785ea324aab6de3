//! Answers the queries about work queues.

use std::time::Duration;

use super::{await_jobs, leased_jobs, listed_jobs, queue_for, wire_job};
use crate::context::GatewayContext;
use crate::session::refusal::{OpenRefused, RETRY_MS};
use crate::session::request::reads::refused;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::work_queue::{Counts, JobState, Queue, Totals};
use quorate_protocol::ErrorCode;
use quorate_protocol::queues::{JobListing, JobWait, JobsRead, ListedQueue, WireJob};
use quorate_protocol::read::Answer;

fn refusal(OpenRefused { code, text, retry_ms }: OpenRefused) -> Answer {
    refused(code, &text, retry_ms)
}

pub(crate) fn list(view: &Machine, now_ms: u64) -> Vec<ListedQueue> {
    let listed = |queue: &Queue| {
        let Counts { delayed, waiting, leased, retrying, dead } = queue.counts();
        let Totals { accepted, done, dropped, .. } = queue.totals();
        ListedQueue {
            name: queue.name().to_owned(),
            options: queue.options().clone(),
            paused: queue.is_paused(),
            waiting,
            leased,
            retrying,
            delayed,
            dead,
            bytes: queue.job_bytes(),
            oldest_ms: queue.oldest_age_ms(now_ms),
            accepted,
            done,
            dropped,
        }
    };
    view.queues().iter().map(listed).collect()
}

pub(crate) fn jobs(
    context: &GatewayContext,
    view: &Machine,
    session: SessionId,
    read: &JobsRead,
) -> Result<Answer, Answer> {
    let queue = queue_for(context, view, session, &read.queue).map_err(refusal)?;
    Ok(Answer::Jobs(match read.lease {
        Some(lease) => leased_jobs(queue, lease),
        None => {
            let dead = queue.jobs_after(Some(JobState::Dead), read.after);
            Queue::batch(dead).map(|job| wire_job(queue, job)).collect()
        }
    }))
}

pub(crate) fn list_jobs(
    context: &GatewayContext,
    view: &Machine,
    session: SessionId,
    listing: &JobListing,
) -> Result<Answer, Answer> {
    let queue = queue_for(context, view, session, &listing.queue).map_err(refusal)?;
    Ok(Answer::ListedJobs(listed_jobs(context, queue, listing)))
}

/// Waits for at most half of `patience`, and not while the node stops.
pub(crate) async fn wait(
    context: &GatewayContext,
    session: SessionId,
    wait: &JobWait,
    patience: Duration,
) -> Result<Answer, Answer> {
    let ready = || {
        queue_for(context, &context.replication.shared_view(), session, &wait.queue)
            .map(Queue::ready)
            .map_err(refusal)
    };
    ready()?;
    let mut stop = context.supervisor.stop_signal();
    tokio::select! {
        () = await_jobs(context, &wait.queue, wait.max) => {}
        () = tokio::time::sleep(Duration::from_millis(wait.wait_ms.into()).min(patience / 2)) => {}
        // An ordinary answer would make the worker ask again at once.
        () = stop.stopped() => return Err(refused(ErrorCode::Draining, "the node is stopping", Some(RETRY_MS))),
    }
    Ok(Answer::JobsReady(ready()? > 0))
}

/// The approximate size of a job in a reply.
pub(crate) fn job_bytes(job: &WireJob) -> usize {
    const FIELDS_BYTES: usize = 256;
    let headers: usize = job.headers.iter().map(|(name, text)| name.len() + text.len()).sum();
    FIELDS_BYTES + job.path.len() + headers + job.value.bytes.as_ref().map_or(0, |it| it.len())
}
