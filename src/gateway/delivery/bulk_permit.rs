//! Permits to write initial values and fetched rows, shared by all sessions of the node.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::context::GatewayContext;
use crate::context::fair_semaphore::{FairPermit, FairSemaphore};
use quorate_runtime::clock::Clock;
use quorate_runtime::memory::BufferAccount;

/// A stream that takes nothing for so long loses its permit, and one that takes little has to queue for it
/// again: permits are few, and others wait for them.
const PERMIT_TIME: Duration = Duration::from_millis(250);

/// The permit of a stream that is being written.
#[derive(Debug)]
pub struct BulkPermit<'a> {
    permits: &'a FairSemaphore,
    principal: Arc<str>,
    clock: Clock,
    client_timeout: Duration,
    permit: Option<(FairPermit<'a>, Instant)>,
}

impl<'a> BulkPermit<'a> {
    /// For a stream that takes one of the node's permits when it begins to write.
    pub(crate) fn of(context: &'a GatewayContext, buffers: &BufferAccount) -> Self {
        Self::new(
            &context.permits.bulk,
            buffers.holder().principal,
            context.clock,
            context.limits.bulk_timeout,
        )
    }

    fn new(
        permits: &'a FairSemaphore,
        principal: Arc<str>,
        clock: Clock,
        client_timeout: Duration,
    ) -> Self {
        Self { permits, principal, clock, client_timeout, permit: None }
    }

    /// Waits until the client has taken a part, and releases the permit if that takes long. `None` if the client does not read.
    pub async fn await_client<T>(&mut self, sending: impl Future<Output = T>) -> Option<T> {
        let mut sending = std::pin::pin!(sending);
        if let Ok(sent) = tokio::time::timeout(PERMIT_TIME, sending.as_mut()).await {
            return Some(sent);
        }
        self.release();
        tokio::time::timeout(self.client_timeout, sending).await.ok()
    }

    /// Has a permit before more is written. One that is older than `PERMIT_TIME` goes to those who wait
    /// first.
    pub async fn renew(&mut self) {
        let now = self.clock.now();
        if self.permit.as_ref().is_some_and(|(_, since)| now < *since + PERMIT_TIME) {
            return;
        }
        self.permit = None;
        let permit = self.permits.acquire(&self.principal).await;
        self.permit = permit.map(|permit| (permit, self.clock.now()));
    }

    /// Others may write.
    pub fn release(&mut self) {
        self.permit = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_stream_lets_others_write_first() {
        const MOMENT: Duration = Duration::from_millis(1);
        let permits = FairSemaphore::new(1);
        let [mut slow, mut other] =
            [(); 2].map(|()| BulkPermit::new(&permits, "ann".into(), Clock::system(), MOMENT));
        slow.renew().await;
        let mut waits = Box::pin(other.renew());
        assert!(tokio::time::timeout(MOMENT, &mut waits).await.is_err());
        slow.renew().await;
        tokio::time::advance(PERMIT_TIME).await;
        assert!(tokio::time::timeout(MOMENT, slow.renew()).await.is_err());
        waits.await;
        other.release();
        slow.renew().await;
        // No other stream waits: it continues at once.
        tokio::time::advance(PERMIT_TIME).await;
        slow.renew().await;
    }
}
