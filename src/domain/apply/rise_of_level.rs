//! What changes once in the life of a cluster, when it reaches the level of safe defaults.

use std::collections::BTreeSet;

use super::authors::Authors;
use super::follow_rules::begin_following;
use crate::configuration::Configuration;
use crate::context::{Context, Effects};
use crate::effect::Effect;
use crate::security::store::PRINCIPAL_REMOVED;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::session::table::backlog::consequences::Consequences;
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
    if let Some(effect) = (Authors { topics, views, configuration }).renew() {
        effects.push(effect);
    }
    let now = configuration.security().store();
    let mut consequences = Consequences::of_rules(&before, now, &BTreeSet::new(), sessions);
    // Earlier levels have only marked the sessions of a removed principal.
    consequences.fatal_property = Some(PRINCIPAL_REMOVED.to_owned());
    (consequences.needs_all_sessions, consequences.changes_permissions) = (true, true);
    let _done =
        begin_following(consequences, &[], topics, sessions, configuration, context, effects);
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
        Some((session.id(), session.profile().with_assigned(assigned.map(|(key, _)| key))?))
    };
    for (id, profile) in sessions.iter().filter_map(marked).collect::<Vec<_>>() {
        sessions.change(id, |session| session.set_profile(profile));
    }
}
