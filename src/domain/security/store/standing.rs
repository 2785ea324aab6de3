//! What two versions of the rules mean for those who have logged in under the earlier one.

use std::collections::{BTreeMap, BTreeSet};

use super::SecurityStore;
use crate::session::table::backlog::consequences::RoleChange;

/// The changes of roles between two versions of the rules.
#[derive(Debug)]
pub(crate) struct RoleChanges<'a> {
    before: &'a SecurityStore,
    now: &'a SecurityStore,
    /// The roles that an issuer or backend can no longer give to any of its users.
    withdrawn: BTreeMap<&'a str, BTreeSet<String>>,
}

impl<'a> RoleChanges<'a> {
    pub(crate) fn between(before: &'a SecurityStore, now: &'a SecurityStore) -> Self {
        let sources =
            before.issuers.keys().chain(before.principals.keys()).filter(|_| !now.is_lenient());
        let withdrawn = sources
            .map(|name| {
                (name.as_str(), &before.roles_givable_by(name) - &now.roles_givable_by(name))
            })
            .filter(|(_, roles)| !roles.is_empty());
        Self { before, now, withdrawn: withdrawn.collect() }
    }

    /// Whether no principal can have other roles, or be gone.
    pub(crate) fn is_empty(&self) -> bool {
        self.withdrawn.is_empty() && !self.now.may_have_changed_roles(self.before)
    }

    /// `None` if the principal keeps its roles.
    pub(crate) fn of(&self, principal: &str) -> Option<RoleChange> {
        let Self { before, now, withdrawn } = self;
        // The user of a backend, such as `shop:ann`, has only the roles of its ticket.
        let has_ticket = !now.is_lenient() && before.is_ticket_user(principal);
        let [former, present] = [before, now]
            .map(|it| if has_ticket { Vec::new() } else { it.common_roles_of(principal) });
        let source = principal.split_once(':').filter(|_| before.principal(principal).is_none());
        let withdrawn = source.and_then(|(source, _)| withdrawn.get(source));
        if former == present && withdrawn.is_none() {
            return None;
        }
        let missing_in = |roles: &[String], others: &[String]| -> BTreeSet<String> {
            roles.iter().filter(|role| !others.contains(role)).cloned().collect()
        };
        let mut lost = missing_in(&former, &present);
        lost.extend(withdrawn.into_iter().flatten().cloned());
        Some(RoleChange { lost, got: missing_in(&present, &former), former })
    }
}

impl SecurityStore {
    /// The roles that the rules give to all sessions of a principal.
    pub(crate) fn common_roles_of(&self, principal: &str) -> Vec<String> {
        // The sessions of an issuer or authority do not have the roles of named sessions.
        self.provided_roles(principal).map_or_else(|| self.roles_of(principal), <[String]>::to_vec)
    }

    /// All roles that the issuer, authority or backend of this name can give to its users.
    pub(super) fn roles_givable_by(&self, source: &str) -> BTreeSet<String> {
        if let Some(roles) = self.roles_of_provider(source) {
            let mapped = self.role_mappings(source).flat_map(|(_, _, roles)| roles);
            return roles.iter().chain(mapped).cloned().collect();
        }
        let own = self
            .principal(source)
            .into_iter()
            .flat_map(|it| it.roles.iter().chain(&self.named_roles));
        own.flat_map(|role| self.ticket_roles(role)).cloned().collect()
    }

    /// All roles that a login of a principal can have; `None` for the users of handlers, and for removed principals.
    pub(crate) fn possible_roles_of(&self, principal: &str) -> Option<Vec<String>> {
        if principal.is_empty() || self.principal(principal).is_some() {
            return Some(self.roles_of(principal));
        }
        let (source, _) = principal.split_once(':').filter(|_| self.knows(principal))?;
        Some(self.roles_givable_by(source).into_iter().collect())
    }

    /// Whether the rules know a principal, or its issuer, authority or backend. All other principals are users of handlers.
    pub(crate) fn knows(&self, principal: &str) -> bool {
        self.principal(principal).is_some()
            || self.split_external(principal).is_some()
            || self.is_ticket_user(principal)
    }

    /// Whether a principal, a provider or the last handler of the earlier rules is gone, or gives other roles.
    pub(crate) fn may_have_changed_roles(&self, before: &Self) -> bool {
        before
            .principals()
            .any(|(name, it)| self.principal(name).is_none_or(|now| now.roles != it.roles))
            || before
                .issuers()
                .any(|(name, it)| self.issuer(name).is_none_or(|now| now.roles != it.roles))
            || before
                .authorities()
                .any(|(name, it)| self.authority(name).is_none_or(|now| now.roles != it.roles))
            || before.named_roles != self.named_roles
            || before.roles_of("") != self.roles_of("")
            || self.has_lost_handlers(before)
    }

    /// Whether a principal, or whatever has let it in, is in the earlier rules, but not in these.
    pub(crate) fn has_removed(&self, before: &Self, principal: &str) -> bool {
        let is_gone =
            |name: &str| before.principal(name).is_some() && self.principal(name).is_none();
        let is_backend_gone =
            principal.split_once(':').is_some_and(|(backend, _)| is_gone(backend));
        is_gone(principal)
            || is_backend_gone && before.is_ticket_user(principal)
            || before.split_external(principal).is_some()
                && self.split_external(principal).is_none()
            || self.has_lost_handlers(before) && !principal.is_empty() && !before.knows(principal)
    }

    /// A session does not name its handler, so it ends only with the last one.
    fn has_lost_handlers(&self, before: &Self) -> bool {
        before.has_control_handlers() && !self.has_control_handlers()
    }
}
