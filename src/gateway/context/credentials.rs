//! The state with which a node checks logins and permissions.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::session::credentials::barrier::SharedBarrier;
use crate::session::credentials::external::key_updates::KeyUpdates;
use crate::session::credentials::password::Passwords;
use crate::session::credentials::password_gate::PasswordGate;
use crate::session::credentials::refusal_audit::Refusals;
use crate::session::credentials::rights_cache::RightsCache;
use crate::session::credentials::secret::NoEntropy;
use crate::session::resume::past_rules::PastRules;
use crate::tcp::RefusedHandshakes;
use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::repeated::Repeated;

#[derive(Debug)]
pub struct Credentials {
    pub(crate) passwords: Arc<Passwords>,
    /// Limits the checks for clients that log in.
    pub(crate) gate: Arc<PasswordGate>,
    /// Refused credentials that wait to be recorded in the audit trail.
    pub(crate) refusals: Refusals,
    /// Logs the clients that fail before they can show credentials.
    pub(crate) refused_handshakes: RefusedHandshakes,
    /// Brings the rules up to date before credentials are refused.
    pub(crate) barrier: SharedBarrier,
    /// The reads of the keys of token issuers.
    pub(crate) key_updates: KeyUpdates,
    /// The findings about claims that have been logged.
    pub(crate) dropped_claims: Mutex<Repeated>,
    pub rights: RightsCache,
    pub(crate) past_rules: PastRules,
}

impl Credentials {
    /// The password checks that this run has computed, and the proofs of passwords that it has made or received.
    #[doc(hidden)]
    #[must_use]
    pub fn password_counts(&self) -> (u64, u64) {
        self.passwords.counts()
    }

    pub(super) fn new(clock: Clock, workers: usize) -> Result<Self, NoEntropy> {
        let passwords = Arc::new(Passwords::new(workers));
        Ok(Self {
            gate: Arc::new(PasswordGate::new(Arc::clone(&passwords), clock)?),
            passwords,
            refusals: Refusals::default(),
            refused_handshakes: RefusedHandshakes::default(),
            barrier: SharedBarrier::new(clock),
            key_updates: KeyUpdates::default(),
            dropped_claims: Mutex::default(),
            rights: RightsCache::default(),
            past_rules: PastRules::default(),
        })
    }
}
