//! A resource of a node that clients get at once or not at all, by the rule of [`FairShare`].

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use quorate_model::limits::{ClientClass, Demand, FairShare};

/// The principal that is charged for a resource.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Holder {
    pub class: ClientClass,
    pub principal: Arc<str>,
}

/// The usage of one resource; clones share it.
#[derive(Debug, Clone, Default)]
pub struct SharedPool(Arc<Mutex<Usage>>);

#[derive(Debug, Default)]
struct Usage {
    total: u64,
    by_principal: HashMap<Arc<str>, u64>,
}

/// A part of a pool, which is returned when this is dropped.
#[derive(Debug)]
pub struct Share {
    pool: SharedPool,
    principal: Arc<str>,
    amount: u64,
}

impl SharedPool {
    /// Takes an amount if `size`, the present size of the pool, admits it.
    #[must_use]
    pub fn take(&self, size: FairShare, holder: &Holder, amount: u64) -> Option<Share> {
        let mut usage = self.lock();
        let own = usage.by_principal.get(&holder.principal).unwrap_or(&0) + amount;
        let total = usage.total + amount;
        size.admits(holder.class, Demand { total, own }).then(|| {
            usage.total = total;
            usage.by_principal.insert(Arc::clone(&holder.principal), own);
            Share { pool: self.clone(), principal: Arc::clone(&holder.principal), amount }
        })
    }

    #[must_use]
    pub fn used(&self) -> u64 {
        self.lock().total
    }

    #[must_use]
    pub fn used_by(&self, principal: &str) -> u64 {
        self.lock().by_principal.get(principal).copied().unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, Usage> {
        self.0.lock()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut usage = self.pool.lock();
        usage.total -= self.amount;
        if let Some(own) = usage.by_principal.get_mut(&self.principal) {
            *own -= self.amount;
            if *own == 0 {
                usage.by_principal.remove(&self.principal);
            }
        }
    }
}
