//! Warnings about rules that are legal, but probably not meant.

use super::{Role, SecurityStore};
use crate::security::entitlement::RoleLimits;
use crate::security::script::{Script, quoted};
use crate::security::template::{PathTemplate, TemplateSegment};

impl SecurityStore {
    /// The warnings about the rules as they would be after a script of the principal `by`.
    #[must_use]
    pub fn warnings_after(&self, script: &Script, replaces: bool, by: &str) -> Vec<String> {
        let changed = if replaces { self.replaced(script, by) } else { self.changed(script, by) };
        changed.map(|store| store.warnings()).unwrap_or_default()
    }

    fn warnings(&self) -> Vec<String> {
        let has_tickets = self.roles.values().any(|role| !role.ticket_roles.is_empty());
        let providers = self.issuers.len() + self.authorities.len();
        let mut warnings = Vec::new();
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
