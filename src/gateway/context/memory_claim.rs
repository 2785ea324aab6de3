//! Memory that a connection takes beyond its estimate. It counts towards the memory for connections.

use std::sync::Arc;
use std::time::Duration;

use super::GatewayContext;
use crate::permits::counted;
use quorate_domain::limits::Exceeded;
use quorate_runtime::memory::Holder;

/// Claims are rounded down to this size, so a small one is free and few changes take a lock.
const STEP_BYTES: usize = 8 * 1024;

const PAUSES_MS: [u64; 12] = [2, 4, 8, 16, 24, 32, 40, 48, 56, 72, 88, 110];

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
        self.try_resize(bytes).map_err(counted)
    }

    /// As [`Self::resize`], but waits a moment for the holder's other claims to end.
    ///
    /// # Errors
    /// [`Exceeded`] if they take longer.
    pub async fn resize_soon(&mut self, bytes: usize) -> Result<(), Exceeded> {
        for pause_ms in PAUSES_MS {
            if self.try_resize(bytes).is_ok() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        self.resize(bytes)
    }

    fn try_resize(&mut self, bytes: usize) -> Result<(), Exceeded> {
        let bytes = (bytes / STEP_BYTES * STEP_BYTES) as u64;
        if bytes != self.bytes {
            let state_bytes = self.context.present_state_bytes();
            self.context.admission.resize(&self.holder, self.bytes, bytes, state_bytes)?;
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
