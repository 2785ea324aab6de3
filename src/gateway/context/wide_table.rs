//! Sets memory aside for an HTTP/2 connection that may have many parallel requests.
//!
//! The protocol library has tables with a row for each open request, and never shrinks them. It cannot lower the limit of a
//! connection later, so the memory for all rows is taken in advance. A connection without it gets a lower limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::GatewayContext;
use super::admission::Admission;
use quorate_domain::limits::{ClientClass, FairShare};
use quorate_runtime::memory::{Holder, Share};

/// The rows for 128 requests, without the rows that are part of the cost of every connection.
const TABLE_BYTES: u64 = 128 * 1024;
/// Most rows are never used, so the tables take at most one part in so many of the memory for connections.
const DIVISOR: u64 = 4;

/// The memory for the rows of one connection.
#[derive(Debug)]
pub struct WideTable {
    admission: Arc<Admission>,
    _share: Share,
}

impl WideTable {
    /// `None` if the address has had its share, or connections need the memory.
    #[must_use]
    pub fn take(context: &GatewayContext, address: &Holder) -> Option<Self> {
        let admission = &context.admission;
        let capacity = admission.capacity(ClientClass::EndUser, context.present_state_bytes());
        if admission.bytes() + TABLE_BYTES > capacity {
            return None;
        }
        let most = (capacity + admission.table_bytes()) / DIVISOR;
        let pool = FairShare::within(most).with_unit(TABLE_BYTES);
        let share = context.permits.wide_tables.take(pool, address, TABLE_BYTES)?;
        admission.table_bytes.fetch_add(TABLE_BYTES, Ordering::Relaxed);
        Some(Self { admission: Arc::clone(admission), _share: share })
    }
}

impl Drop for WideTable {
    fn drop(&mut self) {
        self.admission.table_bytes.fetch_sub(TABLE_BYTES, Ordering::Relaxed);
    }
}
