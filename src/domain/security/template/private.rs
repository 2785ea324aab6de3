//! Keeps the branches of permission templates private.

use std::collections::BTreeSet;

use super::PathTemplate;
use crate::security::permission::GlobalPermission;
use crate::security::rights::upwards;
use crate::security::store::SecurityStore;

impl SecurityStore {
    /// The prefixes of templates at which only the default path permissions of these roles would decide. The roles are treated
    /// as if these paths were isolated. `roles` includes the roles that they include.
    pub(crate) fn closed_prefixes(&self, roles: &BTreeSet<&str>) -> BTreeSet<&str> {
        let mut globals = roles.iter().filter_map(|role| self.role(role)?.global);
        // An administrator could give itself any permission.
        if self.leniency.has_open_templates
            || globals.any(|set| set.has(GlobalPermission::ModifySecurity))
        {
            return BTreeSet::new();
        }
        let decides = |path: &str| {
            let assigned = self.paths().get(path);
            assigned.is_some_and(|assigned| roles.iter().any(|role| assigned.contains_key(*role)))
                || self.isolated().contains(path)
        };
        let prefixes = self.all_templates().map(PathTemplate::prefix);
        prefixes.filter(|prefix| !upwards(prefix).any(decides)).collect()
    }
}
