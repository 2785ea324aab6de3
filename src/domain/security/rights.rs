//! What a set of roles may do.
//!
//! A permission on a path is decided at the nearest path, from the path itself upwards, at which any of the roles
//! has an assignment: what the roles are assigned there, taken together, is all they may do. A path that is isolated
//! ends the search with nothing. Where no path decides, the default path permissions of all roles hold.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::permission::{GlobalPermission, GlobalPermissions, PathPermission, PathPermissions};
use super::revisions::VersionedStore;
use super::store::SecurityStore;

/// What the sessions of some roles may do, ready to be asked often.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rights {
    global: GlobalPermissions,
    default: PathPermissions,
    /// What the roles are assigned together, by path.
    assigned: BTreeMap<String, PathPermissions>,
    isolated: OrdSet<String>,
    /// The groups of shared subscriptions that are reserved for any roles.
    reserved: OrdMap<String, Vec<String>>,
    /// The groups among them that are reserved for one of these roles.
    joinable: BTreeSet<String>,
}

/// Different sets of roles whose rights are remembered; past it all are found again.
pub(crate) const ROLE_SETS_MAX: usize = 256;

/// The rights of the sets of roles that sessions have, by one version of the rules.
#[derive(Debug, Clone, Default)]
pub struct KnownRights {
    version: u32,
    by_roles: OrdMap<Box<[String]>, Arc<Rights>>,
}

/// Why something is permitted, or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    /// The roles that have the permission, included ones named themselves.
    Global(Vec<String>),
    /// The nearest path with an assignment, and the roles that have the permission there.
    Path(String, Vec<String>),
    /// The path or an ancestor is isolated, and nothing is assigned up to there.
    Isolated(String),
    /// No path decides; the roles that have the permission by default.
    Default(Vec<String>),
}

impl Rights {
    /// Everything.
    #[must_use]
    pub fn all() -> Self {
        Self {
            global: GlobalPermissions::all(),
            default: PathPermissions::all(),
            ..Self::default()
        }
    }

    /// Permissions that do not depend on a path.
    #[must_use]
    pub fn global(&self) -> GlobalPermissions {
        self.global
    }

    /// Whether a permission that does not depend on a path is given.
    #[must_use]
    pub fn may_globally(&self, permission: GlobalPermission) -> bool {
        self.global.has(permission)
    }

    /// Whether a permission is given at a path; the empty path is the whole tree.
    #[must_use]
    pub fn may(&self, permission: PathPermission, path: &str) -> bool {
        self.decided_everywhere(permission).unwrap_or_else(|| self.at(path).has(permission))
    }

    /// Whether a permission is given at a path and at every one below it; the empty path is the whole tree.
    #[must_use]
    pub fn may_in_branch(&self, permission: PathPermission, branch: &str) -> bool {
        let below = if branch.is_empty() { String::new() } else { format!("{branch}/") };
        let assigned = self.assigned.range(below.clone()..);
        let mut assigned = assigned.take_while(|(path, _)| path.starts_with(&below));
        let isolated = self.isolated.range(below.clone()..);
        let mut isolated = isolated.take_while(|path| path.starts_with(&below));
        self.may(permission, branch)
            && assigned.all(|(_, set)| set.has(permission))
            && isolated.all(|path| self.assigned.contains_key(path))
    }

    /// Whether a permission is given at a path or at some path below it; the empty path is the whole tree.
    #[must_use]
    pub fn may_somewhere_in(&self, permission: PathPermission, branch: &str) -> bool {
        let below = if branch.is_empty() { String::new() } else { format!("{branch}/") };
        let assigned = self.assigned.range(below.clone()..);
        let mut assigned = assigned.take_while(|(path, _)| path.starts_with(&below));
        self.may(permission, branch) || assigned.any(|(_, set)| set.has(permission))
    }

    /// Whether a branch has paths that may be selected and read, and none that may only be read. A subscription to all of it
    /// then receives nothing that subscriptions to those paths would not.
    #[must_use]
    pub fn may_select_readable_in(&self, branch: &str) -> bool {
        let below = if branch.is_empty() { String::new() } else { format!("{branch}/") };
        let assigned = self.assigned.range(below.clone()..);
        let assigned = assigned.take_while(|(path, _)| path.starts_with(&below));
        let all = assigned.map(|(_, set)| *set).chain([self.at(branch)]);
        let mut readable = all.filter(|set| set.has(PathPermission::ReadTopic)).peekable();
        readable.peek().is_some() && readable.all(|set| set.has(PathPermission::SelectTopic))
    }

    /// Whether a permission is given at every path alike; none: it depends on the path.
    #[must_use]
    pub fn decided_everywhere(&self, permission: PathPermission) -> Option<bool> {
        let is_same = self.assigned.is_empty() && self.isolated.is_empty();
        is_same.then(|| self.default.has(permission))
    }

    /// Paths with rules that decide otherwise than for the whole tree.
    #[must_use]
    pub fn exceptions(&self, permission: PathPermission) -> usize {
        let is_default = self.default.has(permission);
        let assigned = self.assigned.values().filter(|set| set.has(permission) != is_default);
        let isolated = self.isolated.iter().filter(|path| !self.assigned.contains_key(*path));
        assigned.count() + if is_default { isolated.count() } else { 0 }
    }

    /// Whether a permission is given at some path.
    #[must_use]
    pub fn may_anywhere(&self, permission: PathPermission) -> bool {
        self.default.has(permission) || self.assigned.values().any(|set| set.has(permission))
    }

    /// Whether a subscription of this name is not shared, or its group is not reserved for other roles.
    #[must_use]
    pub fn may_join(&self, subscription: &str) -> bool {
        let is_open =
            |group: &str| !self.reserved.contains_key(group) || self.joinable.contains(group);
        self.reserved.is_empty() || group_of(subscription).is_none_or(is_open)
    }

    fn at(&self, path: &str) -> PathPermissions {
        for place in upwards(path) {
            if let Some(assigned) = self.assigned.get(place) {
                return *assigned;
            }
            if self.isolated.contains(place) {
                return PathPermissions::default();
            }
        }
        self.default
    }
}

impl KnownRights {
    /// What sessions of these roles may do.
    pub fn of(&mut self, security: &VersionedStore, roles: &[String]) -> Arc<Rights> {
        let compute = || Arc::new(security.store().rights(roles));
        if security.rights_version() < self.version {
            // It is older than what others have seen.
            return compute();
        }
        if security.rights_version() > self.version {
            *self = Self { version: security.rights_version(), ..Self::default() };
        }
        if let Some(rights) = self.by_roles.get(roles) {
            return Arc::clone(rights);
        }
        if self.by_roles.len() >= ROLE_SETS_MAX {
            self.by_roles.clear();
        }
        let rights = compute();
        self.by_roles.insert(roles.into(), Arc::clone(&rights));
        rights
    }
}

impl SecurityStore {
    /// What sessions of these roles may do.
    #[must_use]
    pub fn rights(&self, roles: &[String]) -> Rights {
        let roles = self.closure(roles);
        let (isolated, reserved) = (self.isolated().clone(), self.reserved().clone());
        let mut rights = Rights { isolated, reserved, ..Rights::default() };
        for (group, admitted) in self.reserved() {
            if admitted.iter().any(|role| roles.contains(role.as_str())) {
                rights.joinable.insert(group.clone());
            }
        }
        for role in roles.iter().filter_map(|role| self.role(role)) {
            rights.global = rights.global.and(role.global.unwrap_or_default());
            rights.default = rights.default.and(role.paths.unwrap_or_default());
        }
        for (path, assigned) in self.paths() {
            let own = assigned.iter().filter(|(role, _)| roles.contains(role.as_str()));
            if let Some(together) = own.map(|(_, set)| *set).reduce(PathPermissions::and) {
                rights.assigned.insert(path.clone(), together);
            }
        }
        rights
    }

    /// These roles and all that they include.
    #[must_use]
    pub fn closure<'a>(&'a self, roles: &'a [String]) -> BTreeSet<&'a str> {
        let mut closed = BTreeSet::new();
        let mut open: Vec<&str> = roles.iter().map(String::as_str).collect();
        while let Some(role) = open.pop() {
            if closed.insert(role)
                && let Some(role) = self.role(role)
            {
                open.extend(role.includes.iter().map(String::as_str));
            }
        }
        closed
    }

    /// Whether these roles have a global permission, and why.
    #[must_use]
    pub fn explain_global(&self, roles: &[String], permission: GlobalPermission) -> (bool, Rule) {
        let has = |role: &&str| {
            self.role(role).and_then(|role| role.global).is_some_and(|set| set.has(permission))
        };
        let having = names(self.closure(roles).into_iter().filter(has));
        (!having.is_empty(), Rule::Global(having))
    }

    /// Whether these roles have a permission at a path, and why.
    #[must_use]
    pub fn explain(
        &self,
        roles: &[String],
        permission: PathPermission,
        path: &str,
    ) -> (bool, Rule) {
        let roles = self.closure(roles);
        for place in upwards(path) {
            let assigned = self.paths().get(place).into_iter().flatten();
            let own: Vec<_> = assigned.filter(|(role, _)| roles.contains(role.as_str())).collect();
            if !own.is_empty() {
                let having = own.iter().filter(|(_, set)| set.has(permission));
                let having = names(having.map(|(role, _)| role.as_str()));
                return (!having.is_empty(), Rule::Path(place.to_owned(), having));
            }
            if self.isolated().contains(place) {
                return (false, Rule::Isolated(place.to_owned()));
            }
        }
        let has = |role: &&str| {
            self.role(role).and_then(|role| role.paths).is_some_and(|set| set.has(permission))
        };
        let having = names(roles.into_iter().filter(has));
        (!having.is_empty(), Rule::Default(having))
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let those = |roles: &[String]| match roles {
            [] => "none of the roles has the permission".to_owned(),
            [role] => format!("the role {role} has the permission"),
            roles => format!("the roles {} have the permission", roles.join(", ")),
        };
        match self {
            Self::Global(roles) => to.write_str(&those(roles)),
            Self::Path(path, roles) => {
                write!(to, "{path} is the nearest path with an assignment: {} there", those(roles))
            }
            Self::Isolated(path) => {
                write!(
                    to,
                    "{path} is isolated: assignments above it do not count, and the roles have none there"
                )
            }
            Self::Default(roles) => {
                write!(to, "no path decides: {} by default", those(roles))
            }
        }
    }
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    names.map(str::to_owned).collect()
}

/// The group that rules name for a subscription: `G` for `$share/G/…`, and `$queue` for `$queue/…`.
pub(super) fn group_of(subscription: &str) -> Option<&str> {
    match subscription.split_once('/')? {
        ("$share", rest) => rest.split('/').next(),
        (queue @ "$queue", _) => Some(queue),
        _ => None,
    }
}

/// A path and its ancestors, the nearest first; nothing for the whole tree.
fn upwards(path: &str) -> impl Iterator<Item = &str> {
    let ends = path.rmatch_indices('/').map(|(at, _)| at);
    let ends = (!path.is_empty()).then_some(path.len()).into_iter().chain(ends);
    ends.filter_map(|end| path.get(..end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembered_sets_of_roles_are_bounded() {
        let (mut known, security) = (KnownRights::default(), VersionedStore::default());
        let client = known.of(&security, &["CLIENT".to_owned()]);
        assert!(Arc::ptr_eq(&client, &known.of(&security, &["CLIENT".to_owned()])));
        for number in 0..2 * ROLE_SETS_MAX {
            let _ = known.of(&security, &[number.to_string()]);
            assert!(known.by_roles.len() <= ROLE_SETS_MAX);
        }
        assert_eq!(client, known.of(&security, &["CLIENT".to_owned()]));
    }

    #[test]
    fn a_permission_in_a_branch_is_given_at_all_paths_in_it() {
        let expose = PathPermissions::from_iter([PathPermission::ExposeBranch]);
        let nothing = PathPermissions::default();
        let assigned = [
            ("a", expose),
            ("a/b/closed", nothing),
            ("c", expose),
            ("c!", nothing),
            ("c/isolated", expose),
            ("d", expose),
        ];
        let isolated = ["c/isolated", "d/isolated"].map(str::to_owned);
        let rights = Rights {
            assigned: assigned.map(|(path, set)| (path.to_owned(), set)).into(),
            isolated: isolated.into_iter().collect(),
            ..Rights::default()
        };
        for (branch, expected) in [
            ("a", false),
            ("a/b", false),
            ("a/c", true),
            ("c", true),
            ("d", false),
            ("d/isolated", false),
            ("d/open", true),
            ("e", false),
        ] {
            let may = rights.may_in_branch(PathPermission::ExposeBranch, branch);
            assert_eq!(may, expected, "{branch}");
        }
        let open = Rights { default: expose, ..Rights::default() };
        assert!(open.may_in_branch(PathPermission::ExposeBranch, ""));
        let closed = Rights { assigned: [("a".to_owned(), nothing)].into(), ..open };
        assert!(!closed.may_in_branch(PathPermission::ExposeBranch, ""));
    }
}
