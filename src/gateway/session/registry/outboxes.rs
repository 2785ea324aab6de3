//! The event queues of the connected sessions, for operators who look for slow clients.

use std::sync::{Arc, Weak};

use super::{Registration, Registry};
use crate::delivery::fanout::outbox::Outbox;

impl Registration {
    /// The events of the cluster's log wait for this connection in `outbox`.
    pub(crate) fn set_outbox(&self, outbox: &Arc<Outbox>) {
        if let Some(entry) = self.registry.lock().get_mut(&self.session)
            && Arc::ptr_eq(&entry.called, &self.called)
        {
            entry.outbox = Arc::downgrade(outbox);
        }
    }
}

impl Registry {
    /// The outbox of each connection, in no particular order.
    pub(crate) fn outboxes(&self) -> Vec<Weak<Outbox>> {
        self.lock().values().map(|entry| Weak::clone(&entry.outbox)).collect()
    }
}
