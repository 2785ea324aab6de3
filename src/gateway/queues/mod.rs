//! What the workers of all fronts, and webhooks, read of the work queues.

mod listing;
pub(crate) mod metrics;
pub(crate) mod reads;
mod waiting;

pub use self::listing::listed_jobs;
pub(crate) use self::waiting::IdleWorkers;
pub use self::waiting::await_jobs;

use crate::context::GatewayContext;
use crate::session::refusal::OpenRefused;
use quorate_domain::id::{Index, SessionId};
use quorate_domain::limits::Limit;
use quorate_domain::machine::Machine;
use quorate_domain::outcome::Rejection;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::work_queue::{Job, Queue};
use quorate_protocol::ErrorCode;
use quorate_protocol::queues::WireJob;
use quorate_protocol::topic::WireValue;

/// The queue with this name, if the session may take its jobs.
///
/// # Errors
/// There is no such queue, or the session has none of its roles.
pub fn queue_for<'a>(
    context: &GatewayContext,
    view: &'a Machine,
    session: SessionId,
    name: &str,
) -> Result<&'a Queue, OpenRefused> {
    let session =
        view.session(session).ok_or_else(|| OpenRefused::new(ErrorCode::NoSuchSession, ""))?;
    let missing = || {
        OpenRefused::new(
            ErrorCode::NoSuchQueue,
            format!("create {name:.64} with `quorate queues put`"),
        )
    };
    let queue = view.queues().get(name).ok_or_else(missing)?;
    let rights = context.credentials.rights.of(view, session);
    if queue.definition().admits(view.configuration().security().store(), session.roles(), &rights)
    {
        return Ok(queue);
    }
    let text =
        format!("the session has none of the roles that --workers names for the queue {name}");
    Err(OpenRefused::new(ErrorCode::PermissionDenied, text))
}

/// The jobs that the command at this index has leased.
#[must_use]
pub fn leased_jobs(queue: &Queue, lease: Index) -> Vec<WireJob> {
    queue.leased_by(lease).map(|job| wire_job(queue, job)).collect()
}

fn wire_job(queue: &Queue, job: &Job) -> WireJob {
    let content = &job.content;
    WireJob {
        id: job.id(queue.name()),
        receipt: queue.receipt(job).map(|it| it.to_string()).unwrap_or_default(),
        path: content.path.to_string(),
        value: WireValue {
            value_type: content.value.value_type.code(),
            bytes: content.value.bytes.clone(),
        },
        removed: content.is_removal,
        headers: content
            .headers
            .iter()
            .map(|(name, text)| (name.to_owned(), text.to_owned()))
            .collect(),
        principal: content.principal.to_string(),
        position: content.position,
        timestamp_ms: content.published_ms,
        attempt: job.attempts,
        lease_ms: queue.options().lease_ms,
        error: job.error.as_deref().map(str::to_owned),
    }
}

/// Names the queue that has refused a job. An outcome has no room for the name, so this is the fullest queue at the path.
pub(crate) fn describe_full(view: &Machine, path: Option<&TopicPath>, reason: Rejection) -> String {
    crate::session::refusal::count(reason);
    let candidates: Vec<&Queue> = match path {
        Some(path) => view.queues().selecting(path).collect(),
        None => view.queues().iter().filter(|it| it.options().removals).collect(),
    };
    let fullness = |queue: &&Queue| match reason.exceeded().map(|it| it.limit) {
        Some(Limit::JobBytes) => queue.job_bytes(),
        Some(Limit::QueueBytes) => 1_000 * (queue.job_bytes() + 1_000) / queue.options().max_bytes,
        _ => 1_000 * (queue.job_count() + 1) / u64::from(queue.options().max_jobs),
    };
    match candidates.into_iter().filter(|it| !it.options().drop_oldest).max_by_key(fullness) {
        Some(queue) => format!("{}: {reason}", queue.name()),
        None => reason.to_string(),
    }
}
