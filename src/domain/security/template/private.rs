//! Keeps the branches of permission templates private.

use std::collections::BTreeSet;

use imbl::OrdMap;

use super::PathTemplate;
use crate::security::permission::{GlobalPermission, PathPermissions};
use crate::security::rights::upwards;
use crate::security::store::SecurityStore;

impl SecurityStore {
    /// The prefixes of templates at which these roles have no assignment, although a permission from above would reach the
    /// branches. The roles are treated as if these paths were isolated. `roles` includes the roles that they include.
    ///
    /// Other prefixes are left out, so that roles which lose nothing keep equal rights, and their absent clients resume.
    pub(crate) fn closed_prefixes(&self, roles: &BTreeSet<&str>) -> BTreeSet<&str> {
        let own = || roles.iter().filter_map(|role| self.role(role));
        // An administrator could give itself any permission.
        if self.leniency.has_open_templates
            || own().any(|role| {
                role.global.is_some_and(|set| set.has(GlobalPermission::ModifySecurity))
            })
        {
            return BTreeSet::new();
        }
        let together =
            |sets: &mut dyn Iterator<Item = PathPermissions>| sets.reduce(PathPermissions::and);
        let decision_at = |path: &str| {
            let assigned = self.paths().get(path).into_iter().flatten();
            let mut assigned =
                assigned.filter(|(role, _)| roles.contains(role.as_str())).map(|(_, set)| *set);
            together(&mut assigned)
                .or_else(|| self.isolated().contains(path).then(PathPermissions::default))
        };
        let default = together(&mut own().filter_map(|role| role.paths));
        let held =
            roles.iter().filter_map(|role| self.templates().get(*role)).flat_map(OrdMap::keys);
        let held: BTreeSet<&str> = held.map(PathTemplate::prefix).collect();
        let is_reached = |prefix: &&str| {
            let inherited = upwards(prefix).find_map(decision_at).or(default).unwrap_or_default();
            inherited != PathPermissions::default()
                || upwards(prefix).skip(1).any(|it| held.contains(it))
        };
        self.open_prefixes()
            .into_iter()
            .filter(|it| decision_at(it).is_none())
            .filter(is_reached)
            .collect()
    }

    /// The prefixes of templates that no rule isolates.
    pub(crate) fn open_prefixes(&self) -> BTreeSet<&str> {
        self.all_templates()
            .map(PathTemplate::prefix)
            .filter(|it| !self.isolated().contains(*it))
            .collect()
    }
}
