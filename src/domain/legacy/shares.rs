//! The fixed limits on sessions below feature level 9, and the fixed shares of level 7 for the users of issuers, authorities and ticket backends.
//!
//! No administrator has created these identities, and one person may get many. Each has a small share of every resource that
//! is more than half used. Until then it has the usual share, because thousands of devices may use one certificate.

use std::sync::Arc;

use crate::limits::{IDENTITY_DETACHED_SESSIONS_MAX, IDENTITY_SESSIONS_BYTES_MAX};
use crate::security::store::SecurityStore;
use crate::session::record::Usage;
use crate::session::table::{Bounds, Shares};

impl Default for Bounds {
    fn default() -> Self {
        // Each command has its own limit of subscriptions without a prefix.
        let bounds = |detached, bytes| Usage {
            sessions: usize::MAX,
            detached,
            bytes,
            answers_bytes: bytes,
            unprefixed: usize::MAX,
        };
        Self {
            all: bounds(131_072, 1 << 30),
            principal: bounds(32_768, 512 << 20),
            are_lifted: false,
        }
    }
}

/// The shares of the external identities that a store knows.
pub(crate) fn fixed_shares(store: &SecurityStore) -> Arc<dyn Shares> {
    Arc::new(FixedShares(store.clone()))
}

#[derive(Debug)]
struct FixedShares(SecurityStore);

impl Shares for FixedShares {
    fn bounds_of(&self, principal: &str, used: Usage, bounds: Bounds) -> Usage {
        let (Self(store), Bounds { all, principal: usual, .. }) = (self, bounds);
        if store.split_external(principal).is_none() && !store.is_ticket_user(principal) {
            return usual;
        }
        let share = |of: fn(Usage) -> usize, small: usize| {
            if of(used) > of(all) / 2 { small } else { of(usual) }
        };
        Usage {
            detached: share(|it| it.detached, IDENTITY_DETACHED_SESSIONS_MAX),
            bytes: share(|it| it.bytes, IDENTITY_SESSIONS_BYTES_MAX),
            answers_bytes: share(|it| it.answers_bytes, IDENTITY_SESSIONS_BYTES_MAX),
            ..usual
        }
    }
}
