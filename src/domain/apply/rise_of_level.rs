//! What changes once in the life of a cluster, when it reaches the level of safe defaults.

use std::collections::BTreeSet;

use super::authors::renew_authors;
use super::credentials::end_all;
use super::withdraw::{all_concerned, withdraw};
use crate::configuration::Configuration;
use crate::context::Effects;
use crate::effect::Effect;
use crate::security::store::PRINCIPAL_REMOVED;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;

/// Takes away what sessions, views and policies have only because an earlier level has allowed it.
pub(crate) fn adopt_safe_defaults(
    topics: &mut TopicTree,
    sessions: &mut SessionTable,
    views: &mut ViewTable,
    configuration: &mut Configuration,
    effects: &mut Effects<'_>,
) {
    // Under the default rules, nobody has anything that is now forbidden.
    if configuration.security().version() == 0 {
        return;
    }
    // A change of rights resets the clients that are away, so it is counted only if a template becomes private.
    if !configuration.security().store().closed_prefixes(&BTreeSet::new()).is_empty() {
        configuration.count_change_of_rights();
        effects.push(Effect::Configuration);
    }
    let is_removed = |session: &&Session| session.properties().contains_key(PRINCIPAL_REMOVED);
    end_all(sessions.iter().filter(is_removed).map(Session::id).collect(), sessions, effects);
    renew_authors(configuration.security(), topics, views);
    withdraw(&all_concerned(sessions), topics, sessions, configuration, effects);
}
