//! Wakes one idle worker for each ready job.
//!
//! The idle workers of a queue wait for a fair mutex. Only its holder watches the log, so the cost of a job does not depend on their
//! number.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::context::GatewayContext;

/// The time that a woken worker has to take its jobs before the next worker is woken for them.
const CLAIM_TIME: Duration = Duration::from_millis(100);

/// The value that a queue's total of leases will have when the woken workers have taken their jobs, and the end of their time.
type Claims = tokio::sync::Mutex<Option<(u64, Instant)>>;

/// The lines of idle workers, by queue.
#[derive(Debug, Default)]
pub(crate) struct IdleWorkers(Mutex<BTreeMap<String, Weak<Claims>>>);

impl IdleWorkers {
    fn line_of(&self, queue: &str) -> Arc<Claims> {
        let mut lines = self.0.lock();
        lines.get(queue).and_then(Weak::upgrade).unwrap_or_else(|| {
            lines.retain(|_, line| line.strong_count() > 0);
            let line = Arc::default();
            lines.insert(queue.to_owned(), Arc::downgrade(&line));
            line
        })
    }
}

/// Waits until the caller should take up to `most` jobs, or until the queue is gone. Cancel-safe.
pub async fn await_jobs(context: &GatewayContext, name: &str, most: u16) {
    let line = context.idle_workers.line_of(name);
    let mut claims = line.lock().await;
    let mut applied = context.replication.journal().applied();
    loop {
        applied.mark_unchanged();
        let figures = context
            .replication
            .shared_view()
            .queues()
            .get(name)
            .map(|it| (it.totals().taken, it.ready()));
        let Some((taken, ready)) = figures else { return };
        let now = context.clock.now();
        // New claims do not prolong older ones, whose workers may be gone.
        let (claimed, until) =
            claims.filter(|it| it.0 > taken && it.1 > now).unwrap_or((taken, now + CLAIM_TIME));
        if taken + ready > claimed {
            *claims = Some(((taken + ready).min(claimed + u64::from(most)), until));
            return;
        }
        tokio::select! {
            Ok(()) = applied.changed() => {}
            () = tokio::time::sleep_until(until), if ready > 0 => {}
            else => std::future::pending().await,
        }
    }
}
