//! Memory that a connection takes beyond its estimate. It counts towards the memory for connections.

use std::sync::Arc;

use super::GatewayContext;
use crate::permits::counted;
use quorate_domain::limits::Exceeded;
use quorate_runtime::memory::Holder;

/// Claims are rounded down to this size, so a small one is free and few changes take a lock.
const STEP_BYTES: usize = 8 * 1024;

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

    /// Who is charged.
    #[must_use]
    pub fn holder(&self) -> &Holder {
        &self.holder
    }

    /// Sets the size of the claim.
    ///
    /// # Errors
    /// [`Exceeded`] if it cannot grow that far. It keeps its size then.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Exceeded> {
        let bytes = (bytes / STEP_BYTES * STEP_BYTES) as u64;
        if bytes != self.bytes {
            let state_bytes = self.context.present_state_bytes();
            self.context
                .admission
                .resize(&self.holder, self.bytes, bytes, state_bytes)
                .map_err(counted)?;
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
