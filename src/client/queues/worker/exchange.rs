//! The calls of a worker, each of which is repeated until it is answered or fails for good.

use std::time::Duration;

use tokio::time::Instant;

use crate::{Client, Detail, ErrorCode, Index, Job, RequestError, Settlement};
use quorate_protocol::command::ClientCommand;
use quorate_protocol::queues::JobsRead;

const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// The answer to a worker's command.
pub(super) struct Exchanged {
    pub(super) index: Index,
    pub(super) count: usize,
    pub(super) stale: usize,
    pub(super) sent_at: Instant,
    /// Whether an earlier copy of the command may have been applied.
    pub(super) is_repeat: bool,
}

impl Client {
    /// Settles receipts and takes up to `max` jobs. Returns `None` if a command without receipts has failed for now.
    pub(super) async fn report_and_take(
        &self,
        queue: &str,
        settle: Vec<Settlement>,
        max: u16,
    ) -> Result<Option<Exchanged>, RequestError> {
        let mut is_repeat = false;
        while !(is_repeat && settle.is_empty()) {
            // A repeat takes no jobs, because the worker may have been stopped meanwhile.
            let max = if is_repeat { 0 } else { max };
            let command =
                ClientCommand::TakeJobs { queue: queue.to_owned(), settle: settle.clone(), max };
            let sent_at = self.shared().clock.now();
            match self.answer_first(&command).await {
                Ok(answered) => {
                    let Detail::Jobs { count, stale } = answered.detail else {
                        return Err(RequestError::Mismatched);
                    };
                    let (index, count, stale) = (answered.index, count as usize, stale as usize);
                    return Ok(Some(Exchanged { index, count, stale, sent_at, is_repeat }));
                }
                Err(error) => self.outlast(error).await?,
            }
            is_repeat = true;
        }
        Ok(None)
    }

    /// Reads the jobs that the command at this index has leased.
    pub(super) async fn leased_by(
        &self,
        queue: &str,
        index: Index,
    ) -> Result<Vec<Job>, RequestError> {
        loop {
            let read = JobsRead { queue: queue.to_owned(), lease: Some(index), after: None };
            match self.read_jobs(read).await {
                Ok(jobs) => return Ok(jobs),
                Err(error) => self.outlast(error).await?,
            }
        }
    }

    /// Waits until the queue has jobs for this worker.
    pub(super) async fn await_ready(&self, queue: &str, max: u16) -> Result<(), RequestError> {
        loop {
            match self.await_jobs(queue, max, Duration::MAX).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => self.outlast(error).await?,
            }
        }
    }

    /// Pauses after a failure that passes, and returns any other failure.
    async fn outlast(&self, error: RequestError) -> Result<(), RequestError> {
        let passes = match &error {
            RequestError::Refused { code, .. } => {
                code.is_transient()
                    || matches!(
                        code,
                        ErrorCode::NoSuchSession | ErrorCode::StaleRoles | ErrorCode::Forgotten
                    )
            }
            RequestError::CommandTooLarge { .. } => false,
            _ => true,
        };
        if !passes || self.shared().ended().is_some() {
            return Err(error);
        }
        tokio::time::sleep(FAILURE_PAUSE).await;
        Ok(())
    }
}
