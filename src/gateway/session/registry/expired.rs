//! Ends the connections whose credentials have expired, if their sessions outlast the credentials.

use super::{Ending, Registry};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_protocol::ErrorCode;

impl Registry {
    /// `view` returns the newest state.
    pub(crate) fn disconnect_expired(&self, now_ms: u64, view: impl Fn() -> Machine) {
        let mut expired: Vec<SessionId> = Vec::new();
        let state = view();
        for id in state.sessions().with_expired_credentials(now_ms) {
            if state
                .session(id)
                .is_some_and(|it| it.host() == self.node && it.outlasts_credentials())
            {
                expired.push(id);
            }
        }
        if expired.is_empty() {
            return;
        }
        // A connection is registered after its login has renewed the credentials, so a state that is taken under the lock
        // has them.
        let sessions = self.lock();
        let state = view();
        for id in expired {
            let until_ms = state.session(id).and_then(|it| it.profile().valid_until_ms());
            if let Some(entry) = sessions.get(&id)
                && until_ms.is_some_and(|until_ms| until_ms <= now_ms)
            {
                let code = ErrorCode::CredentialsExpired;
                entry.end(Ending { code, retry_ms: 0, already_recorded: false });
            }
        }
    }
}
