//! The state with which a node checks logins and permissions.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use crate::session::credentials::barrier::SharedBarrier;
use crate::session::credentials::password::Passwords;
use crate::session::credentials::refusal_audit::Refusals;
use crate::session::credentials::rights_cache::RightsCache;
use crate::session::credentials::secret::NoEntropy;
use crate::session::refusal::OpenRefused;
use quorate_protocol::ErrorCode;
use quorate_runtime::clock::Clock;
use quorate_runtime::rate_limit::{AddressRateLimiters, Quota};

/// Attempts of one address with what is no longer valid: sessions, tokens, tickets, cookies and certificates; one more is
/// an offence. Thousands of clients behind one address may have been disconnected until it expired.
const EXPIRED: Quota = Quota { count: 4_096, per_s: 64 };

#[derive(Debug)]
pub struct Credentials {
    pub(crate) passwords: Arc<Passwords>,
    /// Refused credentials that wait to be recorded in the audit trail.
    pub(crate) refusals: Refusals,
    /// Brings the rules up to date before credentials are refused.
    pub(crate) barrier: SharedBarrier,
    pub rights: RightsCache,
    /// Attempts with expired credentials or sessions, by address.
    expired: Mutex<AddressRateLimiters>,
    clock: Clock,
}

impl Credentials {
    pub(super) fn new(clock: Clock) -> Result<Self, NoEntropy> {
        Ok(Self {
            passwords: Arc::new(Passwords::new(clock)?),
            refusals: Refusals::default(),
            barrier: SharedBarrier::new(clock),
            rights: RightsCache::default(),
            expired: Mutex::new(AddressRateLimiters::new(EXPIRED)),
            clock,
        })
    }

    /// Records an attempt with what is no longer valid; true if its address made too many.
    fn too_many_expired(&self, from: Option<IpAddr>) -> bool {
        let mut expired = self.expired.lock().unwrap_or_else(PoisonError::into_inner);
        from.is_some_and(|from| !expired.record(from, self.clock.now()))
    }

    /// Counts a refusal against the address of a client. `guessed` and `penalize` do that on its connection.
    pub fn count_refusal(
        &self,
        refusal: &OpenRefused,
        from: Option<IpAddr>,
        guessed: impl FnOnce(),
        penalize: impl FnOnce(),
    ) {
        if refusal.is_guess {
            guessed();
        }
        if self.is_fault(refusal, from) {
            penalize();
        }
    }

    /// Whether a refusal counts against the client's address. A client of another version, or whose session or credentials
    /// have expired, behaves correctly, and may be one of thousands.
    fn is_fault(&self, refusal: &OpenRefused, from: Option<IpAddr>) -> bool {
        match refusal.code {
            ErrorCode::NoSuchSession | ErrorCode::AnonymousRefused => self.too_many_expired(from),
            ErrorCode::BadCredentials if !refusal.is_guess => self.too_many_expired(from),
            ErrorCode::FrameTooLong
            | ErrorCode::UnknownKind
            | ErrorCode::Malformed
            | ErrorCode::UnexpectedMessage
            | ErrorCode::TooManyRequests
            | ErrorCode::BadCredentials
            | ErrorCode::WrongSecret
            | ErrorCode::HelloTimeout => true,
            _ => false,
        }
    }
}
