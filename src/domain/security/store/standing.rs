//! What two versions of the rules mean for those who have logged in under the earlier one.

use super::SecurityStore;

impl SecurityStore {
    /// The roles that the rules give to all sessions of a principal.
    pub(crate) fn common_roles_of(&self, principal: &str) -> Vec<String> {
        // The sessions of an issuer or authority do not have the roles of named sessions.
        self.provided_roles(principal).map_or_else(|| self.roles_of(principal), <[String]>::to_vec)
    }

    /// Whether a principal or provider of the earlier rules is gone, or gives other roles.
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
    }

    /// Whether a principal, its backend or its provider is in the earlier rules, but not in these.
    pub(crate) fn has_removed(&self, before: &Self, principal: &str) -> bool {
        let is_gone =
            |name: &str| before.principal(name).is_some() && self.principal(name).is_none();
        let is_backend_gone =
            principal.split_once(':').is_some_and(|(backend, _)| is_gone(backend));
        is_gone(principal)
            || is_backend_gone && before.is_ticket_user(principal)
            || before.split_external(principal).is_some()
                && self.split_external(principal).is_none()
    }
}
