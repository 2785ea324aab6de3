//! The read barrier before credentials, or a request without a handler, are refused. Anybody can cause one, so concurrent attempts share it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use quorate_replication::ReadError;
use quorate_runtime::clock::Clock;

/// The shortest time between the starts of two barriers of a node.
const INTERVAL: Duration = Duration::from_millis(20);
/// How long an attempt waits: for the barrier that is under way, and then for the next one.
pub(super) const PATIENCE: Duration = Duration::from_secs(4);

/// Runs one barrier at a time.
#[derive(Debug)]
pub(crate) struct SharedBarrier {
    clock: Clock,
    /// The number of barriers that have begun.
    begun: AtomicU64,
    /// Locked while a barrier runs.
    last: Mutex<Last>,
}

#[derive(Debug, Default)]
struct Last {
    began_at: Option<Instant>,
    /// The number of the newest barrier that has succeeded.
    passed: u64,
}

impl SharedBarrier {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, begun: AtomicU64::new(0), last: Mutex::default() }
    }

    /// Waits until a barrier that began after this call has succeeded: `barrier`, or that of another caller. An earlier
    /// one may have missed what was acknowledged since. Cancel-safe.
    pub(super) async fn pass(
        &self,
        barrier: impl Future<Output = Result<u64, ReadError>>,
    ) -> Result<(), ReadError> {
        let earlier = self.begun.load(Ordering::SeqCst);
        let passing = async {
            let mut last = self.last.lock().await;
            if last.passed > earlier {
                return Ok(());
            }
            if let Some(began_at) = last.began_at {
                tokio::time::sleep_until(began_at + INTERVAL).await;
            }
            last.began_at = Some(self.clock.now());
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            barrier.await?;
            last.passed = number;
            Ok(())
        };
        let passed = tokio::time::timeout(PATIENCE, passing).await;
        passed.unwrap_or(Err(ReadError::Deadline { waited: PATIENCE }))
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Lets an attempt arrive in each of 1,000 milliseconds; returns the number of barriers.
    async fn barriers(round_trip: Duration) -> usize {
        let clock = Clock::system();
        let (shared, passed) = (SharedBarrier::new(clock), parking_lot::Mutex::new(Vec::new()));
        let attempt = async |ms: u64| {
            sleep(Duration::from_millis(ms)).await;
            let arrived = clock.now();
            let barrier = async {
                let began = clock.now();
                sleep(round_trip).await;
                passed.lock().push(began);
                Ok(1)
            };
            shared.pass(barrier).await.unwrap();
            assert!(passed.lock().last() >= Some(&arrived), "the barrier is too old");
        };
        join_all((0..1_000).map(attempt)).await;
        passed.into_inner().len()
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_share_barriers_that_began_after_them() {
        assert_eq!(barriers(Duration::from_millis(400)).await, 4);
        assert_eq!(barriers(Duration::from_millis(1)).await, 51);
    }

    #[tokio::test(start_paused = true)]
    async fn a_barrier_without_an_answer_confirms_nothing_and_does_not_block_the_next() {
        let shared = SharedBarrier::new(Clock::system());
        let silent = shared.pass(std::future::pending()).await;
        assert!(matches!(silent, Err(ReadError::Deadline { .. })));
        assert!(shared.pass(async { Ok(1) }).await.is_ok());
    }
}
