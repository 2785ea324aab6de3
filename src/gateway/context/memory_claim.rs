//! Memory that a connection takes beyond its estimate. It counts towards the memory for connections.

use std::sync::Arc;
use std::time::Duration;

use super::GatewayContext;
use crate::permits::counted;
use quorate_domain::limits::Exceeded;
use quorate_runtime::memory::Holder;

/// Claims are rounded down to this size, so a small one is free and few changes take a lock.
const STEP_BYTES: usize = 8 * 1024;
/// A subscription waits through several reviews of the connections, because others compete for the freed memory.
const ATTEMPTS: u32 = 120;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);

/// Why a claim cannot grow.
#[derive(Debug)]
pub(super) struct Shortage {
    pub(super) exceeded: Exceeded,
    /// Whether a larger holder is about to give way.
    pub(super) is_temporary: bool,
}

/// Who makes a claim grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Growth {
    /// Its holder, whose request can be refused.
    Requested,
    /// Other clients, which add topics to the holder's subscription. A refusal would hit a bystander.
    Imposed,
}

/// Counts bytes for a principal until it is dropped.
#[derive(Debug)]
pub struct MemoryClaim {
    context: Arc<GatewayContext>,
    holder: Holder,
    bytes: u64,
}

impl MemoryClaim {
    /// An empty claim.
    #[must_use]
    pub fn new(context: &Arc<GatewayContext>, holder: Holder) -> Self {
        Self { context: Arc::clone(context), holder, bytes: 0 }
    }

    /// Sets the size of the claim.
    ///
    /// # Errors
    /// [`Exceeded`] if it cannot grow that far. It keeps its size then.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.set(bytes, Growth::Requested).map_err(|it| counted(it.exceeded))
    }

    /// Sets the size of a claim for the topics of a subscription. If a much larger end user has to give way first, this calls
    /// `on_wait`, so that the caller can release what other clients need.
    ///
    /// # Errors
    /// As for [`Self::resize`].
    pub async fn cover_topics(
        &mut self,
        bytes: usize,
        mut on_wait: impl FnMut(),
    ) -> Result<(), Exceeded> {
        for _ in 0..ATTEMPTS {
            match self.set(bytes, Growth::Imposed) {
                Err(Shortage { is_temporary: true, .. }) => on_wait(),
                result => return result.map_err(|it| counted(it.exceeded)),
            }
            tokio::time::sleep(ATTEMPT_INTERVAL).await;
        }
        self.resize(bytes)
    }

    fn set(&mut self, bytes: usize, growth: Growth) -> Result<(), Shortage> {
        let bytes = (bytes / STEP_BYTES * STEP_BYTES) as u64;
        if bytes != self.bytes {
            let state_bytes = self.context.reader_budget().state_bytes();
            self.context.admission.resize(&self.holder, self.bytes, bytes, growth, state_bytes)?;
            self.bytes = bytes;
        }
        Ok(())
    }
}

impl Drop for MemoryClaim {
    fn drop(&mut self) {
        let _cannot_fail = self.resize(0);
    }
}
