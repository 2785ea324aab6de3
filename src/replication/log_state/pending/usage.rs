//! How many commands are unanswered on the node, in all and for each principal.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::proposing::fair_queue::{Amount, Principal};

/// The counts.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// With the commands that have no session.
    pub(super) total: Amount,
    /// Only principals with unanswered commands.
    principals: BTreeMap<Principal, Amount>,
}

impl Usage {
    pub(super) fn of(&self, principal: &Principal) -> Amount {
        self.principals.get(principal).copied().unwrap_or_default()
    }

    /// Counts one command, which has no principal if it has no session.
    pub(super) fn add(&mut self, principal: Option<&Principal>, bytes: usize) {
        let own = principal.map(|name| self.principals.entry(Arc::clone(name)).or_default());
        for amount in own.into_iter().chain([&mut self.total]) {
            amount.commands += 1;
            amount.bytes += bytes;
        }
    }

    pub(super) fn release(&mut self, principal: Option<&Principal>, commands: usize, bytes: usize) {
        let released = Amount { commands, bytes };
        self.total = self.total.without(released);
        let Some(principal) = principal else { return };
        let Some(own) = self.principals.get_mut(principal) else { return };
        *own = own.without(released);
        if own.commands == 0 {
            self.principals.remove(principal);
        }
    }
}
