//! Ends the sessions that withdrawn credentials have opened.

use super::close_session::end;
use crate::context::Effects;
use crate::effect::CloseReason;
use crate::id::SessionId;
use crate::security::store::{SecurityStore, Token};
use crate::session::record::Session;
use crate::session::state::SessionInput;
use crate::session::table::SessionTable;

/// Ends the sessions of the tokens that a script has removed, and those of the users of removed backends.
pub(super) fn follow_credentials(
    before: &SecurityStore,
    now: &SecurityStore,
    wall_time_ms: u64,
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
) {
    for (hash, token) in before.all_tokens() {
        // The sessions of an expired token end with the reason of their expiry.
        if token.until_ms > wall_time_ms && now.token(hash).is_none() {
            end_sessions_of(token, sessions, effects);
        }
    }
    if now.may_have_changed_roles(before) {
        let dismissed = sessions.iter().filter(|it| now.has_removed(before, it.principal()));
        end_all(dismissed.map(Session::id).collect(), sessions, effects);
    }
}

/// A session does not name its token, but has the token's principal and its end, to the millisecond.
pub(super) fn end_sessions_of(
    token: &Token,
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
) {
    let same_end = sessions.valid_until(token.until_ms);
    let opened = same_end.filter(|id| sessions.principal(*id) == token.principal).collect();
    end_all(opened, sessions, effects);
}

pub(super) fn end_all(ids: Vec<SessionId>, sessions: &mut SessionTable, effects: &mut Effects<'_>) {
    for id in ids {
        end(sessions, effects, id, SessionInput::Close, CloseReason::ByController);
    }
}
