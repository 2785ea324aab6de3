//! Keeps the roles of views and removal policies in step with those of the principals that have made them.
//!
//! Both record the roles of their author's session. A record without roles stays so, and a later principal of the same name
//! therefore inherits nothing.

use std::collections::BTreeSet;

use crate::limits::ROLES_MAX;
use crate::security::revisions::VersionedStore;
use crate::security::store::{SYSTEM_HANDLER, SecurityStore};
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;

/// Gives the authors the changes of roles between two versions of the rules, as their sessions get them.
pub(crate) fn follow_authors(
    before: &SecurityStore,
    security: &VersionedStore,
    topics: &mut TopicTree,
    views: &mut ViewTable,
) {
    let now = security.store();
    if !now.may_have_changed_roles(before) {
        return;
    }
    change_roles(security, topics, views, |principal, recorded| {
        if now.has_removed(before, principal) {
            return Vec::new();
        }
        let [former, present] = [before, now].map(|store| store.common_roles_of(principal));
        // A handler may have let in somebody else of the same name, with other roles.
        let may_gain = (before.principal(principal).is_some()
            || before.split_external(principal).is_some())
            && former.iter().all(|role| recorded.contains(role));
        let kept = recorded.iter().filter(|role| present.contains(role) || !former.contains(role));
        let roles: BTreeSet<&String> = kept.chain(present.iter().filter(|_| may_gain)).collect();
        roles.into_iter().take(ROLES_MAX).cloned().collect()
    });
}

/// Makes up for the changes that earlier feature levels have not passed on.
pub(crate) fn renew_authors(
    security: &VersionedStore,
    topics: &mut TopicTree,
    views: &mut ViewTable,
) {
    let store = security.store();
    let has_handlers = store.handlers() != [SYSTEM_HANDLER];
    change_roles(security, topics, views, |principal, recorded| {
        if store.principal(principal).is_some() {
            // The author may have been a handler's user or an earlier principal of this name, so it gains nothing.
            let present = store.roles_of(principal);
            let present = store.closure(&present);
            return recorded
                .iter()
                .filter(|role| present.contains(role.as_str()))
                .cloned()
                .collect();
        }
        let can_log_in = has_handlers
            || principal.is_empty()
            || store.split_external(principal).is_some()
            || store.is_ticket_user(principal);
        if can_log_in { recorded.to_vec() } else { Vec::new() }
    });
}

/// `roles_of` gets an author's principal and recorded roles, and returns its new roles.
fn change_roles(
    security: &VersionedStore,
    topics: &mut TopicTree,
    views: &mut ViewTable,
    roles_of: impl Fn(&str, &[String]) -> Vec<String>,
) {
    let changed = |principal: &str, recorded: &[String]| {
        let roles = (!recorded.is_empty()).then(|| roles_of(principal, recorded));
        roles.filter(|roles| roles != recorded)
    };
    views.change_roles(security, changed);
    topics.removals_mut().change_roles(changed);
}
