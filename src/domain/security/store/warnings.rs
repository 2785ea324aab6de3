//! Warnings about rules that are legal, but probably not meant.

use super::{Role, SecurityStore};
use crate::security::entitlement::RoleLimits;
use crate::security::script::{Script, quoted};

impl SecurityStore {
    /// The warnings about the rules as they would be after a script of the principal `by`.
    #[must_use]
    pub fn warnings_after(&self, script: &Script, replaces: bool, by: &str) -> Vec<String> {
        let changed = if replaces { self.replaced(script, by) } else { self.changed(script, by) };
        changed.map(|store| store.warnings()).unwrap_or_default()
    }

    fn warnings(&self) -> Vec<String> {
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
        warnings
    }
}
