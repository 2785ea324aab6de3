//! How sessions follow a change of the rules before feature level 9: all of them in the command that makes the change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::apply::close_session::end;
use crate::apply::withdraw::withdraw;
use crate::command::{ControlSessions, SessionControl};
use crate::configuration::Configuration;
use crate::context::Effects;
use crate::effect::{CloseReason, Effect, SessionChange};
use crate::id::SessionId;
use crate::security::permission::Safeguard;
use crate::security::revisions::VersionedStore;
use crate::security::store::{PRINCIPAL_REMOVED, RoleChanges, SecurityStore};
use crate::session::profile::ProfileChange;
use crate::session::record::Session;
use crate::session::state::SessionInput;
use crate::session::table::SessionTable;
use crate::session::table::backlog::consequences::RoleChange;
use crate::topic::tree::TopicTree;

/// `removed` names the principals that the script has removed, even if they exist again.
pub(crate) fn follow_at_once(
    before: &VersionedStore,
    removed: &BTreeSet<String>,
    topics: &TopicTree,
    sessions: &mut SessionTable,
    configuration: &Configuration,
    effects: &mut Effects<'_>,
) {
    let now = configuration.security();
    if effects.rules.sessions_follow_principals {
        follow_removals(before.store(), now.store(), removed, sessions, effects);
        follow_providers(before.store(), now.store(), sessions, effects);
    }
    let has_roles = follow_roles(before.store(), now.store(), sessions, effects);
    if has_roles || before.rights_version() != now.rights_version() {
        let wills = sessions.wills().iter().map(|(session, _)| session);
        let concerned = wills.chain(sessions.locks().sessions()).collect();
        withdraw(&concerned, topics, sessions, configuration, effects);
    }
}

/// Marks the sessions of principals that a script has removed, and ends marked sessions, without their wills, when their
/// principal's name is added again. Otherwise they would get the roles of the new principal, which could also resume them.
/// Sessions that an authentication handler has opened under a new principal's name have no mark, and continue.
fn follow_removals(
    before: &SecurityStore,
    now: &SecurityStore,
    named: &BTreeSet<String>,
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
) {
    let existence = |name: &str| (before.principal(name).is_some(), now.principal(name).is_some());
    let is_changed = |name: &&Arc<str>| {
        let (existed, exists) = existence(name);
        existed != exists || named.contains(&***name)
    };
    let changed: BTreeSet<Arc<str>> = sessions.principals().filter(is_changed).cloned().collect();
    if changed.is_empty() {
        return;
    }
    let concerned: Vec<_> = (sessions.iter())
        .filter(|session| changed.contains(session.principal()))
        .map(|session| (session.id(), session.profile().clone()))
        .collect();
    let set = [(PRINCIPAL_REMOVED.to_owned(), "true".to_owned())].into();
    let mark = ProfileChange { set, ..ProfileChange::default() };
    for (id, before) in concerned {
        let (existed, exists) = existence(&before.principal);
        if existed && sessions.wills().get(id).is_some_and(|it| it.will.is_message()) {
            // It ends with its roles, and so keeps its will. Otherwise its device would be shown as online for ever.
            end(sessions, effects, id, SessionInput::Close, CloseReason::ByController);
        } else if exists && (existed || before.properties.contains_key(PRINCIPAL_REMOVED))
            || existed && now.safeguards().has(Safeguard::RemovalEndsSessions)
        {
            // Deleting frees memory, so there is always room for it.
            let _deleted = sessions.set_will(id, None);
            end(sessions, effects, id, SessionInput::Close, CloseReason::ByController);
        } else if existed && let Some(marked) = before.changed(&mark) {
            sessions.change(id, |session| session.set_profile(marked));
            if let Some(session) = sessions.get(id) {
                effects.push(Effect::of_session(session, SessionChange::Changed { before }));
            }
        }
    }
}

/// Ends the sessions whose principals have got or lost an issuer or authority. Otherwise the roles of such a session would
/// follow rules under which its client has not logged in.
fn follow_providers(
    before: &SecurityStore,
    now: &SecurityStore,
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
) {
    let is_changed = |name: &str| before.split_external(name) != now.split_external(name);
    if !sessions.principals().any(|name| is_changed(name)) {
        return;
    }
    let concerned = sessions.iter().filter(|session| is_changed(session.principal()));
    for id in concerned.map(Session::id).collect::<Vec<_>>() {
        end(sessions, effects, id, SessionInput::Close, CloseReason::ByController);
    }
}

/// Open sessions lose the roles that their principal has lost, and get those that it got; true if there are any.
fn follow_roles(
    before: &SecurityStore,
    now: &SecurityStore,
    sessions: &mut SessionTable,
    effects: &mut Effects<'_>,
) -> bool {
    let changes = RoleChanges::between(before, now);
    let followers = |change| Followers { change, ..Followers::default() };
    let mut changed: BTreeMap<Arc<str>, Followers> = (sessions.principals())
        .filter_map(|name| Some((Arc::clone(name), followers(changes.of(name)?))))
        .collect();
    if changed.is_empty() {
        return false;
    }
    // The user of a backend, such as `shop:ann`, has only the roles of its ticket.
    let has_tickets = effects.rules.ticket_users_gain_no_roles;
    let may_gain = |name: &str| {
        let is_in_rules = before.principal(name).is_some() || before.split_external(name).is_some();
        is_in_rules || !has_tickets || !name.contains(':')
    };
    for session in sessions.iter() {
        let Some(followers) = changed.get_mut(session.principal()) else { continue };
        followers.all.insert(session.id());
        if may_gain(session.principal()) && followers.change.benefits(session.roles()) {
            followers.own.insert(session.id());
        }
    }
    for Followers { change: RoleChange { lost, got, .. }, all, own } in changed.into_values() {
        for (of, change) in [
            (all, ProfileChange { remove_roles: lost, ..ProfileChange::default() }),
            (own, ProfileChange { add_roles: got, ..ProfileChange::default() }),
        ] {
            let control = ControlSessions { sessions: of, control: SessionControl::Close };
            // Fewer roles always fit. Sessions without room for more keep those that they have.
            let _refused = control.change(&change, &BTreeSet::new(), false, sessions, effects);
        }
    }
    true
}

/// The sessions of a principal whose roles have changed.
#[derive(Debug, Default)]
struct Followers {
    change: RoleChange,
    all: BTreeSet<SessionId>,
    /// Those that had at least its former roles.
    own: BTreeSet<SessionId>,
}
