//! What changes once in the life of a cluster, when it reaches the level of safe defaults.

use super::close_session::end;
use super::withdraw::{all_concerned, withdraw};
use crate::configuration::Configuration;
use crate::context::Effects;
use crate::effect::{CloseReason, Effect};
use crate::id::SessionId;
use crate::security::store::PRINCIPAL_REMOVED;
use crate::session::record::Session;
use crate::session::state::SessionInput;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;

/// Takes away what sessions have only because an earlier level has allowed it.
pub(crate) fn adopt_safe_defaults(
    topics: &mut TopicTree,
    sessions: &mut SessionTable,
    views: &mut ViewTable,
    configuration: &mut Configuration,
    effects: &mut Effects<'_>,
) {
    // Under the default rules, nobody has anything that a safeguard forbids.
    let has_revisions = configuration.security().version() > 0;
    if has_revisions {
        configuration.count_change_of_rights();
        effects.push(Effect::Configuration);
    }
    // Safeguards do not concern views, so these need not be applied anew.
    views.restore_rights(configuration.security());
    if !has_revisions {
        return;
    }
    let is_removed = |session: &&Session| session.properties().contains_key(PRINCIPAL_REMOVED);
    let removed: Vec<SessionId> = sessions.iter().filter(is_removed).map(Session::id).collect();
    for id in removed {
        end(sessions, effects, id, SessionInput::Close, CloseReason::ByController);
    }
    withdraw(&all_concerned(sessions), topics, sessions, configuration, effects);
}
