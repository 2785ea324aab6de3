//! What a client may do.
//!
//! A permission on a path is decided at the nearest path, from the path itself upwards, at which any of the roles
//! has an assignment: what the roles are assigned there, taken together, is all they may do. A path that is isolated
//! ends the search with nothing. So does the prefix of a template, except for administrators. Where no path decides, the
//! default path permissions of all roles hold.
//!
//! A template is an assignment at the path that the client's identity fills in. If it cannot be filled, it is an empty
//! assignment at its literal prefix.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::entitlement::{Entitlement, RoleLimits};
use super::identity::Identity;
use super::permission::Safeguards;
use super::permission::{GlobalPermission, GlobalPermissions, PathPermission, PathPermissions};
use super::revisions::VersionedStore;
use super::store::SecurityStore;
use super::template::PathTemplate;
use super::template::wildcards::WildcardRule;

/// What a client may do, ready to be asked often.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rights {
    shared: Arc<Shared>,
    /// The assignments that templates make for this client, in the order of their paths, and one for each path.
    bound: Vec<(String, PathPermissions)>,
}

/// What is the same for all clients that have the same roles.
#[derive(Debug, PartialEq, Eq, Default)]
struct Shared {
    global: GlobalPermissions,
    default: PathPermissions,
    /// What the roles are assigned together, by path.
    assigned: BTreeMap<String, PathPermissions>,
    isolated: OrdSet<String>,
    wildcards: Vec<WildcardRule>,
    /// The groups of shared subscriptions that are reserved for any roles.
    reserved: OrdMap<String, Vec<String>>,
    /// The groups among them that are reserved for one of these roles.
    joinable: BTreeSet<String>,
    /// The templates of these roles.
    templates: Vec<(PathTemplate, PathPermissions)>,
    /// The properties that the templates of any roles name, except those that these roles may assign.
    bound_properties: BTreeSet<String>,
    /// The roles that these roles may give to sessions, and take from them.
    assignable_roles: BTreeSet<String>,
    limits: RoleLimits,
    /// Only compared: stored logs apply views anew after a script has switched a safeguard.
    safeguards: Safeguards,
}

/// The rights of a set of roles. They answer no question before their templates are filled.
#[derive(Debug, Clone)]
pub struct RoleRights(Arc<Rights>);

/// The most branches that [`Rights::readable_branches_in`] lists, beside those of templates.
const READABLE_BRANCHES_MAX: usize = 16;

/// Different sets of roles whose rights are remembered; past it all are found again.
pub(crate) const ROLE_SETS_MAX: usize = 256;

/// The rights of the sets of roles that sessions have, by one version of the rules.
#[derive(Debug, Clone, Default)]
pub struct KnownRights {
    version: u32,
    by_roles: OrdMap<Box<[String]>, RoleRights>,
}

impl Rights {
    /// Everything.
    #[must_use]
    pub fn all() -> Self {
        let (global, default) = (GlobalPermissions::all(), PathPermissions::all());
        Self::unbound(Shared { global, default, ..Shared::default() })
    }

    /// What a principal with these rights may take of the shared resources.
    #[must_use]
    pub fn entitlement(&self, store: &SecurityStore, principal: &str) -> Entitlement {
        Entitlement::of(store, principal, self.shared.global, self.shared.limits)
    }

    /// Permissions that do not depend on a path.
    #[must_use]
    pub fn global(&self) -> GlobalPermissions {
        self.shared.global
    }

    /// Whether a permission that does not depend on a path is given.
    #[must_use]
    pub fn may_globally(&self, permission: GlobalPermission) -> bool {
        self.shared.global.has(permission)
    }

    /// Whether a permission is given at a path; the empty path is the whole tree.
    #[must_use]
    pub fn may(&self, permission: PathPermission, path: &str) -> bool {
        self.decided_everywhere(permission).unwrap_or_else(|| {
            let (place, assigned) = self.decision_at(path);
            assigned.has(permission)
                && !self.shared.wildcards.iter().any(|rule| rule.denies(permission, path, place))
        })
    }

    /// Whether a permission is given at a path and at every one below it; the empty path is the whole tree.
    #[must_use]
    pub fn may_in_branch(&self, permission: PathPermission, branch: &str) -> bool {
        let isolated = self.shared.isolated.range(first_below(branch)..);
        let mut isolated = isolated.take_while(|path| is_below(path, branch));
        self.may(permission, branch)
            && self.assigned_below(branch).all(|(_, set)| set.has(permission))
            && isolated.all(|path| self.assigned_at(path).is_some())
            && !self.shared.wildcards.iter().any(|rule| rule.may_deny_in(permission, branch))
    }

    /// Whether both rights give a permission at the same paths of a branch.
    #[must_use]
    pub fn agrees_in(&self, other: &Self, permission: PathPermission, branch: &str) -> bool {
        let places = [self, other].into_iter().flat_map(|rights| {
            let isolated = rights.shared.isolated.range(first_below(branch)..).map(String::as_str);
            isolated
                .take_while(|path| is_below(path, branch))
                .chain(rights.assigned_below(branch).map(|it| it.0))
        });
        let wildcards = |rights: &Self| {
            let rules = rights.shared.wildcards.iter();
            rules.filter(|rule| rule.may_deny_in(permission, branch)).cloned().collect::<Vec<_>>()
        };
        wildcards(self) == wildcards(other)
            && places
                .chain([branch])
                .all(|path| self.may(permission, path) == other.may(permission, path))
    }

    /// Whether a path that both `others` may read is closed to these rights. Unless `is_complete`, only the paths of templates
    /// are compared.
    pub(crate) fn reads_less_than_both(&self, others: [&Self; 2], is_complete: bool) -> bool {
        let read = PathPermission::ReadTopic;
        let is_lost =
            |path: &str| !self.may(read, path) && others.iter().all(|it| it.may(read, path));
        is_complete && is_lost("")
            || others.into_iter().chain([self]).any(|Self { shared, bound }| {
                let mut literal = shared.assigned.keys().chain(shared.isolated.iter());
                bound.iter().any(|(path, _)| is_lost(path))
                    || is_complete && literal.any(|path| is_lost(path))
            })
    }

    /// Whether a permission is given at a path or at some path below it; the empty path is the whole tree.
    #[must_use]
    pub fn may_somewhere_in(&self, permission: PathPermission, branch: &str) -> bool {
        self.may(permission, branch)
            || self.assigned_below(branch).any(|(_, set)| set.has(permission))
    }

    /// Whether a branch has paths that may be selected and read, and none that may only be read. A subscription to all of it
    /// then receives nothing that subscriptions to those paths would not.
    #[must_use]
    pub fn may_select_readable_in(&self, branch: &str) -> bool {
        let all =
            self.assigned_below(branch).map(|(_, set)| set).chain([self.decision_at(branch).1]);
        let mut readable = all.filter(|set| set.has(PathPermission::ReadTopic)).peekable();
        readable.peek().is_some() && readable.all(|set| set.has(PathPermission::SelectTopic))
    }

    /// Whether a permission is given at every path alike; none: it depends on the path.
    #[must_use]
    pub fn decided_everywhere(&self, permission: PathPermission) -> Option<bool> {
        let Shared { assigned, isolated, default, .. } = &*self.shared;
        let is_same = assigned.is_empty() && isolated.is_empty() && self.bound.is_empty();
        is_same.then(|| default.has(permission))
    }

    /// Paths with rules that decide otherwise than for the whole tree.
    #[must_use]
    pub fn exceptions(&self, permission: PathPermission) -> usize {
        let is_default = self.shared.default.has(permission);
        let assigned = self.assigned_below("").filter(|(_, set)| set.has(permission) != is_default);
        let isolated = self.shared.isolated.iter().filter(|path| self.assigned_at(path).is_none());
        assigned.count() + if is_default { isolated.count() } else { 0 }
    }

    /// Whether a permission is given at some path.
    #[must_use]
    pub fn may_anywhere(&self, permission: PathPermission) -> bool {
        self.may_somewhere_in(permission, "")
    }

    /// Whether a subscription of this name is not shared, or its group is not reserved for other roles.
    #[must_use]
    pub fn may_join(&self, subscription: &str) -> bool {
        let Shared { reserved, joinable, .. } = &*self.shared;
        let is_open = |group: &str| !reserved.contains_key(group) || joinable.contains(group);
        reserved.is_empty() || group_of(subscription).is_none_or(is_open)
    }

    /// Whether a template of any role names this session property, and no rule lets this client assign it.
    #[must_use]
    pub fn is_bound(&self, property: &str) -> bool {
        self.shared.bound_properties.contains(property)
    }

    /// Whether the client may give this role to sessions, and take it from them.
    #[must_use]
    pub fn may_assign(&self, role: &str) -> bool {
        self.may_globally(GlobalPermission::ModifySecurity)
            || self.shared.assignable_roles.contains(role)
    }

    /// The assignments that templates make for this client. Clients with the same roles differ in nothing else.
    #[must_use]
    pub fn bound(&self) -> &[(String, PathPermissions)] {
        &self.bound
    }

    /// The same with only some of the assignments that templates make. The result is wrong in the branches of the other
    /// assignments, and right everywhere else.
    #[must_use]
    pub fn keeping_bound(&self, keeps: impl Fn(&str) -> bool) -> Self {
        let bound = self.bound.iter().filter(|(path, _)| keeps(path)).cloned().collect();
        Self { shared: Arc::clone(&self.shared), bound }
    }

    /// Branches that contain everything that a client with templates may read in a branch; none if there is no such list.
    #[must_use]
    pub fn readable_branches_in(&self, branch: &str) -> Option<Vec<&str>> {
        let read = PathPermission::ReadTopic;
        if self.bound.is_empty() || self.may(read, branch) {
            return None;
        }
        let readable = self.assigned_below(branch).filter(|(_, set)| set.has(read));
        let most = READABLE_BRANCHES_MAX + self.bound.len();
        let paths: Vec<&str> = readable.map(|(path, _)| path).take(most + 1).collect();
        (paths.len() <= most).then_some(paths)
    }

    /// One line for the global permissions, for the default ones, and for each path with an assignment.
    pub fn describe(&self) -> impl Iterator<Item = String> {
        let Shared { global, default, .. } = &*self.shared;
        let paths = self.assigned_below("").map(|(path, set)| format!("{set} at {path}"));
        [format!("{global} globally"), format!("{default} by default")].into_iter().chain(paths)
    }

    /// The nearest path that decides, which is empty if none does, and the permissions there.
    fn decision_at<'a>(&self, path: &'a str) -> (&'a str, PathPermissions) {
        for place in upwards(path) {
            if let Some(assigned) = self.assigned_at(place) {
                return (place, assigned);
            }
            if self.shared.isolated.contains(place) {
                return (place, PathPermissions::default());
            }
        }
        ("", self.shared.default)
    }

    /// What is assigned at exactly this path, literally and by templates.
    fn assigned_at(&self, path: &str) -> Option<PathPermissions> {
        match (self.shared.assigned.get(path), self.bound_at(path)) {
            (Some(literal), bound) => Some(literal.and(bound.unwrap_or_default())),
            (None, bound) => bound,
        }
    }

    fn bound_at(&self, path: &str) -> Option<PathPermissions> {
        let place = self.bound.binary_search_by(|(bound, _)| bound.as_str().cmp(path)).ok()?;
        self.bound.get(place).map(|(_, set)| *set)
    }

    /// Each path strictly below a branch that has an assignment, with all that is assigned there.
    fn assigned_below(&self, branch: &str) -> impl Iterator<Item = (&str, PathPermissions)> {
        let assigned = &self.shared.assigned;
        let start = first_below(branch);
        let literal = assigned.range::<String, _>(&start..);
        let literal = literal.take_while(move |(path, _)| is_below(path, branch));
        let literal = literal.map(move |(path, set)| {
            (path.as_str(), set.and(self.bound_at(path).unwrap_or_default()))
        });
        let first = self.bound.partition_point(|(path, _)| *path < start);
        let bound = self.bound.iter().skip(first).map(|(path, set)| (path.as_str(), *set));
        let bound = bound.take_while(move |(path, _)| is_below(path, branch));
        literal.chain(bound.filter(move |(path, _)| !assigned.contains_key(*path)))
    }

    fn unbound(shared: Shared) -> Self {
        Self { shared: Arc::new(shared), bound: Vec::new() }
    }
}

impl RoleRights {
    /// What a principal with these roles may take of the shared resources.
    #[must_use]
    pub fn entitlement(&self, store: &SecurityStore, principal: &str) -> Entitlement {
        self.0.entitlement(store, principal)
    }

    /// The rights of a client that has these roles, by the rules from which they were found. Without templates, all such
    /// clients share one value.
    #[must_use]
    pub fn bound_to(self, store: &SecurityStore, identity: Identity<'_>) -> Arc<Rights> {
        match self.0.shared.templates.is_empty() {
            true => self.0,
            false => Arc::new(store.bind(Arc::clone(&self.0.shared), identity)),
        }
    }
}

impl KnownRights {
    /// What a client may do.
    pub fn of(&mut self, security: &VersionedStore, identity: Identity<'_>) -> Arc<Rights> {
        self.of_roles(security, identity.roles()).bound_to(security.store(), identity)
    }

    /// The part that is remembered. It does not depend on the user, so any number of users share a few entries.
    pub fn of_roles(&mut self, security: &VersionedStore, roles: &[String]) -> RoleRights {
        let compute = || RoleRights(Arc::new(Rights::unbound(security.store().shared_by(roles))));
        if security.rights_version() < self.version {
            // It is older than what others have seen.
            return compute();
        }
        if security.rights_version() > self.version {
            *self = Self { version: security.rights_version(), ..Self::default() };
        }
        if let Some(rights) = self.by_roles.get(roles) {
            return rights.clone();
        }
        if self.by_roles.len() >= ROLE_SETS_MAX {
            self.by_roles.clear();
        }
        let rights = compute();
        self.by_roles.insert(roles.into(), rights.clone());
        rights
    }
}

impl SecurityStore {
    /// What these roles may do if no placeholder of a template has a value.
    #[must_use]
    pub fn rights(&self, roles: &[String]) -> Rights {
        self.rights_of(Identity::named("", roles))
    }

    /// What a client may do.
    #[must_use]
    pub fn rights_of(&self, identity: Identity<'_>) -> Rights {
        self.bind(Arc::new(self.shared_by(identity.roles())), identity)
    }

    /// What these roles may do, to be shared by the clients that have them.
    #[must_use]
    pub fn role_rights(&self, roles: &[String]) -> RoleRights {
        RoleRights(Arc::new(Rights::unbound(self.shared_by(roles))))
    }

    /// Whether the change from `before` to these rules may both give roles to sessions and change permissions.
    #[must_use]
    pub fn changes_roles_and_permissions(&self, before: &Self) -> bool {
        self.may_have_changed_roles(before) && !self.permits_as(before)
    }

    /// Whether the rules for what these roles may read differ from those of `before`.
    pub(crate) fn changes_reading_of(&self, before: &Self, roles: &[String]) -> bool {
        let [former, present] = [before, self].map(|rules| Rights::unbound(rules.shared_by(roles)));
        former.shared.templates != present.shared.templates
            || !former.agrees_in(&present, PathPermission::ReadTopic, "")
    }

    fn shared_by(&self, roles: &[String]) -> Shared {
        let roles = self.closure(roles);
        let (isolated, reserved) = (self.isolated().clone(), self.reserved().clone());
        let bound_properties = self.bound_properties().map(str::to_owned).collect();
        let mut rights = Shared { isolated, reserved, bound_properties, ..Shared::default() };
        rights.safeguards = self.enabled_safeguards();
        rights.wildcards = self.wildcard_rules(&roles);
        for (group, admitted) in self.reserved() {
            if admitted.iter().any(|role| roles.contains(role.as_str())) {
                rights.joinable.insert(group.clone());
            }
        }
        for role in roles.iter().filter_map(|role| self.role(role)) {
            rights.global = rights.global.and(role.global.unwrap_or_default().with_implied());
            rights.bound_properties.retain(|key| !role.assignable.contains(key));
            rights.assignable_roles.extend(role.assignable_roles.iter().cloned());
            rights.limits = rights.limits.and(role.limits);
            rights.default = rights.default.and(role.paths.unwrap_or_default());
        }
        rights.isolated.extend(self.closed_prefixes(&roles).into_iter().map(str::to_owned));
        for (path, assigned) in self.paths() {
            let own = assigned.iter().filter(|(role, _)| roles.contains(role.as_str()));
            if let Some(together) = own.map(|(_, set)| *set).reduce(PathPermissions::and) {
                rights.assigned.insert(path.clone(), together);
            }
        }
        for templates in roles.iter().filter_map(|role| self.templates().get(*role)) {
            rights.templates.extend(templates.iter().map(|(it, set)| (it.clone(), *set)));
        }
        rights
    }

    fn bind(&self, shared: Arc<Shared>, identity: Identity<'_>) -> Rights {
        let mut bound = Vec::with_capacity(shared.templates.len());
        for (template, set) in &shared.templates {
            match self.fill(template, identity) {
                Ok(paths) => bound.extend(paths.into_iter().map(|path| (path, *set))),
                Err(_) => bound.push((template.prefix().to_owned(), PathPermissions::default())),
            }
        }
        bound.sort_unstable();
        bound.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            if is_same {
                kept.1 = kept.1.and(next.1);
            }
            is_same
        });
        Rights { shared, bound }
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
}

/// The text that sorts directly before all paths below a branch.
fn first_below(branch: &str) -> String {
    if branch.is_empty() { String::new() } else { format!("{branch}/") }
}

/// Whether a path is strictly below a branch; the empty branch is the whole tree.
fn is_below(path: &str, branch: &str) -> bool {
    branch.is_empty() || path.strip_prefix(branch).is_some_and(|rest| rest.starts_with('/'))
}

/// The group that rules name for a subscription: `G` for `$share/G/…`, and `$queue` for `$queue/…`.
#[must_use]
pub fn group_of(subscription: &str) -> Option<&str> {
    match subscription.split_once('/')? {
        ("$share", rest) => rest.split('/').next(),
        (queue @ "$queue", _) => Some(queue),
        _ => None,
    }
}

/// A path and its ancestors, the nearest first; nothing for the whole tree.
pub(super) fn upwards(path: &str) -> impl Iterator<Item = &str> {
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
        let roles = ["CLIENT".to_owned()];
        let client = known.of(&security, Identity::named("ann", &roles));
        assert!(Arc::ptr_eq(&client, &known.of(&security, Identity::named("bob", &roles))));
        for number in 0..2 * ROLE_SETS_MAX {
            let _ = known.of_roles(&security, &[number.to_string()]);
            assert!(known.by_roles.len() <= ROLE_SETS_MAX);
        }
        assert_eq!(client, known.of(&security, Identity::named("ann", &roles)));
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
        let rights = Rights::unbound(Shared {
            assigned: assigned.map(|(path, set)| (path.to_owned(), set)).into(),
            isolated: isolated.into_iter().collect(),
            ..Shared::default()
        });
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
        let open = || Shared { default: expose, ..Shared::default() };
        assert!(Rights::unbound(open()).may_in_branch(PathPermission::ExposeBranch, ""));
        let closed =
            Rights::unbound(Shared { assigned: [("a".to_owned(), nothing)].into(), ..open() });
        assert!(!closed.may_in_branch(PathPermission::ExposeBranch, ""));
    }
}
