//! Ends the sessions that withdrawn credentials have opened.

use std::collections::BTreeSet;

use super::close_session::end;
use crate::context::Effects;
use crate::effect::CloseReason;
use crate::id::SessionId;
use crate::security::script::AnonymousPolicy;
use crate::security::store::{SecurityStore, Token};
use crate::session::profile::TOKEN_DIGEST;
use crate::session::record::Session;
use crate::session::state::SessionInput;
use crate::session::table::SessionTable;

impl Token {
    /// The value of [`TOKEN_DIGEST`] in the sessions that the token with this hash opens.
    #[must_use]
    pub fn digest(hash: &str) -> &str {
        hash.get(..16).unwrap_or(hash)
    }
}

/// Ends the sessions whose token, backend, provider or anonymous access a script has withdrawn.
pub(super) fn follow_credentials(
    before: &SecurityStore,
    now: &SecurityStore,
    wall_time_ms: u64,
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
) {
    // The sessions of an expired token end with the reason of their expiry.
    let is_removed =
        |(hash, token): &(&str, &Token)| token.until_ms > wall_time_ms && now.token(hash).is_none();
    let removed: Vec<_> = before.all_tokens().filter(is_removed).collect();
    end_sessions_of(before, &removed, sessions, effects);
    if now.may_have_changed_roles(before) {
        end_where(|it| now.has_removed(before, it.principal()), sessions, effects);
    }
    if before.anonymous() == AnonymousPolicy::Allow && now.anonymous() != AnonymousPolicy::Allow {
        end_where(|it| it.principal().is_empty(), sessions, effects);
    }
}

/// Ends the sessions that these tokens of the store have opened, directly or through tickets. Each token comes with its hash.
pub(super) fn end_sessions_of(
    store: &SecurityStore,
    tokens: &[(&str, &Token)],
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
) {
    let mut of_backends = BTreeSet::new();
    for (hash, token) in tokens {
        let digest = Token::digest(hash);
        // A session from an earlier release has no digest, and is known only by the principal and the end of its token.
        let is_opened = |it: &&Session| {
            it.principal() == token.principal && digest_of(it).is_none_or(|own| own == digest)
        };
        let same_end = sessions.valid_until(token.until_ms).filter_map(|id| sessions.get(id));
        end_all(same_end.filter(is_opened).map(Session::id).collect(), sessions, effects);
        if store.is_ticket_user(&format!("{}:", token.principal)) {
            of_backends.insert((token.principal.as_str(), digest));
        }
    }
    if !of_backends.is_empty() {
        // A user inherits the digest from its backend, but may have an earlier end.
        let is_of_token = |it: &Session| {
            let backend = it.principal().split_once(':').map(|(backend, _)| backend);
            backend.zip(digest_of(it)).is_some_and(|origin| of_backends.contains(&origin))
        };
        end_where(is_of_token, sessions, effects);
    }
}

fn digest_of(session: &Session) -> Option<&str> {
    session.properties().get(TOKEN_DIGEST).map(|it| &it[..])
}

fn end_where(
    is_concerned: impl Fn(&Session) -> bool,
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
) {
    let concerned = sessions.iter().filter(|it| is_concerned(it));
    end_all(concerned.map(Session::id).collect(), sessions, effects);
}

pub(super) fn end_all(ids: Vec<SessionId>, sessions: &mut SessionTable, effects: &mut Effects<'_>) {
    for id in ids {
        end(sessions, effects, id, SessionInput::Close, CloseReason::ByController);
    }
}
