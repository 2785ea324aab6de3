//! A new session takes over the client identifier of an earlier one.

use super::close_session::end;
use crate::context::{Context, Effects};
use crate::effect::CloseReason;
use crate::outcome::Rejection;
use crate::session::record::Session;
use crate::session::state::SessionInput;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// A session keeps its client identifier for so long, in milliseconds.
const TAKEOVER_MS_MIN: u64 = 1_000;

/// Ends the session that has the same principal and client identifier: clients that fight for one get it in turn, at most once in
/// [`TAKEOVER_MS_MIN`]. Its client is there, so nothing is published as if it were lost: the will is deleted, and what removal
/// policies keep for the former session stays for this one.
pub(super) fn replace_former(
    session: &Session,
    seen: u64,
    topics: &mut TopicTree,
    sessions: &mut SessionTable,
    context: &Context,
    effects: &mut Effects<'_>,
) -> Result<(), Rejection> {
    let Some(client) = session.client() else { return Ok(()) };
    let Some(former) = sessions.of_client(client, session.principal()) else {
        // At lower levels, all principals share one set of identifiers.
        let is_taken = !context.rules.client_ids_are_per_principal && sessions.has_client(client);
        return if is_taken { Err(Rejection::ClientIdTaken) } else { Ok(()) };
    };
    if former.opened_at().entry() > seen {
        return Err(Rejection::ClientIdBusy);
    }
    // Another leader's clock may be behind.
    let since_ms = context.wall_time_ms.checked_sub(former.profile().start_time_ms());
    if since_ms.is_some_and(|since_ms| since_ms < TAKEOVER_MS_MIN) {
        return Err(Rejection::ClientIdBusy);
    }
    let former = former.id();
    if context.rules.takeover_deletes_will {
        // Deleting frees memory, so there is always room for it.
        let _deleted = sessions.set_will(former, None);
        topics.removals_mut().replace(former, session.id());
    }
    end(sessions, effects, former, SessionInput::Close, CloseReason::Replaced);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, opening, session_changes};
    use crate::command::{Command, OpenSession};
    use crate::effect::SessionChange;
    use crate::id::SessionId;
    use crate::node::feature_level::FeatureLevel;
    use crate::outcome::Outcome;
    use crate::session::profile::CLIENT_ID;

    #[test]
    fn a_newer_session_ends_the_one_with_its_client_identifier() {
        let opening = |id: u64, principal: &str, seen: u64| {
            let properties = [(CLIENT_ID.to_owned(), "pump".to_owned())].into();
            let principal = principal.to_owned();
            let open = OpenSession { properties, principal, seen, ..opening(SessionId(id)) };
            Command::OpenSession(open)
        };
        let mut fixture = Fixture::new();
        let early = fixture.entry;
        assert_eq!(fixture.cluster(opening(7, "ann", early)).0, Outcome::Session { epoch: 1 });
        let now = fixture.entry;
        let opening = |id, principal| opening(id, principal, now);
        let (outcome, effects) = fixture.cluster(opening(8, "ann"));
        assert_eq!((outcome, effects.len()), (Outcome::Rejected(Rejection::ClientIdBusy), 0));
        fixture.log_time_ms += TAKEOVER_MS_MIN;
        let (_, effects) = fixture.cluster(opening(10, "bob"));
        assert_eq!(session_changes(&effects), [(SessionId(10), SessionChange::Opened)]);
        let mut earlier = Fixture::of_level(FeatureLevel(6));
        earlier.cluster(opening(7, "ann"));
        let taken = Outcome::Rejected(Rejection::ClientIdTaken);
        assert_eq!(earlier.cluster(opening(10, "bob")).0, taken);
        let (outcome, effects) = fixture.cluster(opening(8, "ann"));
        assert_eq!(outcome, Outcome::Session { epoch: 1 });
        let replaced = SessionChange::Closed(CloseReason::Replaced);
        let changes = [(SessionId(7), replaced), (SessionId(8), SessionChange::Opened)];
        assert_eq!(session_changes(&effects), changes);
        // One whose client asked before that has given up, or is a copy.
        fixture.log_time_ms += TAKEOVER_MS_MIN;
        let late = fixture.cluster(opening(9, "ann"));
        assert_eq!(late, (Outcome::Rejected(Rejection::ClientIdBusy), vec![]));
        fixture.log_time_ms -= TAKEOVER_MS_MIN;
        // The same command again is no other session.
        assert_eq!(fixture.cluster(opening(8, "ann")), (Outcome::Session { epoch: 1 }, vec![]));
        let holder = fixture.machine.sessions().of_client("pump", "ann").unwrap();
        let (id, wall_time_ms) = (holder.id(), fixture.log_time_ms + 5_000_000);
        assert_eq!((id, holder.profile().start_time_ms()), (SessionId(8), wall_time_ms));
    }
}
