//! The worker of a queue, and how it finishes its jobs before the client closes. `docs/clients/behaviour.md` has the rules.

mod exchange;
mod state;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use self::state::Worker;
use crate::outbox::pacing::Alarm;
use crate::{Client, Job, RequestError, Settlement};

/// How long a close waits for the workers, and how long a stopped worker waits for its last answers.
const FINISH_TIME: Duration = Duration::from_secs(30);

tokio::task_local! {
    /// Identifies the client whose handler is being polled.
    static HANDLING_FOR: usize;
}

impl Client {
    /// Calls `handler` for each job of a queue, for up to `concurrency` jobs at a time, and reports the settlement that it returns.
    /// The leases are extended while the handler runs, so it must not block its thread. When `stop` completes or the client is
    /// [closed](Self::close), the running jobs are finished and the call returns.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the queue does not exist, the session lacks its roles, or the cluster has ended the session. The
    /// worker continues through outages.
    pub async fn work<F: Future<Output = Settlement>>(
        &self,
        queue: &str,
        concurrency: u16,
        stop: impl Future<Output = ()>,
        handler: impl Fn(Job) -> F,
    ) -> Result<(), RequestError> {
        let mut closing = self.shared().closing.subscribe();
        let mut stop = pin!(stop);
        let mut worker = Worker::new(self, queue, concurrency);
        let mut handlers = FuturesUnordered::new();
        let mut alarm = Alarm::default();
        worker.is_stopping = *closing.borrow();
        while !worker.is_finished() {
            if let Some(time) = worker.next_time() {
                alarm.ring_by(time);
            }
            // Sending comes last, so that all results that are ready share a command.
            tokio::select! {
                biased;
                () = &mut stop, if !worker.is_stopping => worker.is_stopping = true,
                _ = closing.changed(), if !worker.is_stopping => worker.is_stopping = true,
                Some((number, result)) = handlers.next() => worker.finish(number, result),
                Some(reply) = worker.calls.next() => {
                    for (number, job) in worker.accept(reply) {
                        let handling = HANDLING_FOR.scope(self.identity(), handler(job));
                        handlers.push(async move { (number, handling.await) });
                    }
                }
                () = alarm.rung() => {}
                () = std::future::ready(()), if worker.has_call_to_make() => worker.call(),
            }
        }
        worker.outcome()
    }

    /// Whether the caller is part of a handler, and so cannot wait for the end of the handlers.
    pub(crate) fn is_in_handler(&self) -> bool {
        HANDLING_FOR.try_with(|client| *client == self.identity()).unwrap_or(false)
    }

    /// Waits for the workers of a client that is closing.
    pub(crate) async fn await_workers(&self) {
        let shared = self.shared();
        if shared.ended().is_none()
            && tokio::time::timeout(FINISH_TIME, shared.closing.closed()).await.is_err()
        {
            tracing::warn!("closing with unfinished jobs, which will run again");
        }
    }

    fn identity(&self) -> usize {
        Arc::as_ptr(self.shared()).addr()
    }
}
