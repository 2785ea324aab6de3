//! What changes once in the life of a cluster, when it reaches the level of safe defaults.

use super::authors::Authors;
use super::change_security::follow_roles;
use super::credentials::end_all;
use super::withdraw::{all_concerned, withdraw};
use crate::configuration::Configuration;
use crate::context::{Context, Effects};
use crate::effect::Effect;
use crate::security::store::PRINCIPAL_REMOVED;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;

/// Takes away what sessions, views, policies and mappings have only because an earlier level has allowed it.
///
/// The rise is a revision of the rules, so an absent client is reset only if its own rights have changed.
pub(crate) fn adopt_safe_defaults(
    topics: &mut TopicTree,
    sessions: &mut SessionTable,
    views: &mut ViewTable,
    configuration: &mut Configuration,
    context: &Context,
    effects: &mut Effects<'_>,
) {
    let before = configuration.security().store().clone();
    // A new cluster begins with the safe defaults, and rules that nobody has set need no revision.
    if !before.is_lenient()
        || configuration.security().version() == 0 && before.principals_len() == 0
    {
        configuration.restore_feature_level(configuration.feature_level());
        return;
    }
    keep_assigned_properties(sessions, configuration);
    configuration.adopt_safe_defaults(context.index, context.wall_time_ms);
    effects.push(Effect::Configuration);
    let is_removed = |session: &&Session| session.properties().contains_key(PRINCIPAL_REMOVED);
    end_all(sessions.iter().filter(is_removed).map(Session::id).collect(), sessions, effects);
    follow_roles(&before, configuration.security().store(), sessions, effects);
    if let Some(effect) = (Authors { topics, views, configuration }).renew() {
        effects.push(effect);
    }
    withdraw(&all_concerned(sessions), topics, sessions, configuration, effects);
}

/// Earlier levels do not record who has set a property. If a rule keeps clients from choosing its value, a controller has.
fn keep_assigned_properties(sessions: &mut SessionTable, configuration: &Configuration) {
    let (store, trees) = (configuration.security().store(), configuration.trees());
    if trees.is_empty() {
        return;
    }
    let marked = |session: &Session| {
        let named = session.properties().iter().filter(|(key, _)| trees.names(key));
        let assigned = named.filter(|(key, value)| store.trusts(key, value) == Some(false));
        Some((
            session.id(),
            session.profile().with_assigned(assigned.map(|(key, _)| &key[..]))?,
        ))
    };
    for (id, profile) in sessions.iter().filter_map(marked).collect::<Vec<_>>() {
        sessions.change(id, |session| session.set_profile(profile));
    }
}
