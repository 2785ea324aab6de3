//! The safeguards of the rules, and the warnings for rules that admit end users without them.

use super::{Role, SecurityStore};
use crate::security::entitlement::RoleLimits;
use crate::security::permission::{Safeguard, Safeguards};
use crate::security::script::{Script, quoted};
use crate::security::template::{PathTemplate, TemplateSegment};

impl SecurityStore {
    #[must_use]
    pub fn safeguards(&self) -> Safeguards {
        self.safeguards
    }

    /// The warnings about the rules as they would be after a script of the principal `by`.
    #[must_use]
    pub fn missing_safeguards(&self, script: &Script, replaces: bool, by: &str) -> Vec<String> {
        let changed = if replaces { self.replaced(script, by) } else { self.changed(script, by) };
        changed.map(|store| store.warnings_about_end_users()).unwrap_or_default()
    }

    fn warnings_about_end_users(&self) -> Vec<String> {
        let has_tickets = self.roles.values().any(|role| !role.ticket_roles.is_empty());
        let providers = self.issuers.len() + self.authorities.len();
        let is_public = has_tickets || providers > 0;
        let missing = Safeguard::ALL.iter().filter(|it| !self.safeguards.has(**it));
        let risks = missing.filter_map(|safeguard| {
            let (applies, risk) = match safeguard {
                Safeguard::TicketsNeedUser => (
                    has_tickets,
                    "a ticket request without a user returns all permissions of the backend",
                ),
                Safeguard::WriterLocksNeedPermission => (
                    is_public,
                    "a user who may write a branch can lock all other writers out of it",
                ),
                Safeguard::PoliciesNeedPermission => (
                    is_public,
                    "a user can write a removal policy that removes foreign topics after an import",
                ),
                Safeguard::LocalOwnersNeedBackend => {
                    (is_public, "the owner that a user names for a local topic needs no permission")
                }
                Safeguard::RefuseBoundTokens => (
                    !self.issuers.is_empty(),
                    "a token that is bound to a key (cnf) logs in without that key",
                ),
                Safeguard::RemovalEndsSessions => {
                    (is_public, "the sessions of a removed principal stay open")
                }
            };
            applies.then(|| format!("{risk}; to prevent this, add: enable safeguard {safeguard}"))
        });
        let mut warnings: Vec<String> = risks.collect();
        for (name, role) in
            self.roles.iter().filter(|(_, role)| role.limits != RoleLimits::default())
        {
            let has_only_limits = *role == Role { limits: role.limits, ..Role::default() }
                && !self.templates.contains_key(name)
                && !self.paths.values().any(|roles| roles.contains_key(name));
            if has_only_limits {
                warnings.push(format!(
                    "the role {} has limits but no permissions; check its spelling",
                    quoted(name)
                ));
            }
        }
        let templates = self.templates.values().flat_map(|of_role| of_role.keys());
        let mut segments = templates.flat_map(PathTemplate::segments);
        let escaped = TemplateSegment::Escaped(Box::new(TemplateSegment::Subject));
        let sources = providers + usize::from(has_tickets);
        if sources > 1 && segments.any(|it| *it == TemplateSegment::Subject || *it == escaped) {
            let text = "users of different issuers, authorities or backends share the branch of a template with {$Subject} if \
                        they have the same subject and role; to separate them, use {$Principal}";
            warnings.push(text.to_owned());
        }
        warnings
    }
}
