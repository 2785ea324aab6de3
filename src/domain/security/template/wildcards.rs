//! Stored rules whose paths look like patterns, such as `keys/#`. New ones are refused.
//!
//! Such a rule gives its permissions only at its literal path. At the paths that it matches, it takes all other permissions
//! away, so that a rule that was meant to close a branch does not leave it open.

use std::collections::{BTreeMap, BTreeSet};

use crate::security::permission::{PathPermission, PathPermissions};
use crate::security::store::SecurityStore;

/// What the paths that match a pattern may permit at most.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WildcardRule {
    pub(crate) pattern: String,
    permissions: PathPermissions,
}

impl SecurityStore {
    /// The rules with wildcards that concern these roles. `roles` includes the roles that they include.
    pub(crate) fn wildcard_rules(&self, roles: &BTreeSet<&str>) -> Vec<WildcardRule> {
        if self.leniency.ignores_wildcards {
            return Vec::new();
        }
        let isolated = self.isolated().iter().filter(|path| is_pattern(path));
        let mut rules: BTreeMap<&String, PathPermissions> =
            isolated.map(|path| (path, PathPermissions::default())).collect();
        for (path, assigned) in self.paths() {
            let own = assigned.iter().filter(|(role, _)| roles.contains(role.as_str()));
            let together = own.map(|(_, set)| *set).reduce(PathPermissions::and);
            rules.extend(together.filter(|_| is_pattern(path)).map(|set| (path, set)));
        }
        let rule =
            |(path, permissions): (&String, _)| WildcardRule { pattern: path.clone(), permissions };
        rules.into_iter().map(rule).collect()
    }
}

impl WildcardRule {
    /// Whether it takes away a permission that an assignment at `place` gives at a path. The nearer rule decides, as always.
    pub(crate) fn denies(&self, permission: PathPermission, path: &str, place: &str) -> bool {
        let length = segments(&self.pattern).count();
        let shortest = length - usize::from(segments(&self.pattern).last() == Some("#"));
        self.may_deny_in(permission, path)
            && segments(path).count() >= shortest
            && segments(place).count() < length
    }

    /// Whether it may take away a permission at some path of a branch.
    pub(crate) fn may_deny_in(&self, permission: PathPermission, branch: &str) -> bool {
        !self.permissions.has(permission)
            && segments(&self.pattern).zip(segments(branch)).all(|(own, it)| matches(own, it))
    }
}

/// What other brokers, or a template, would take for a wildcard or a placeholder.
pub(crate) fn wildcard_in(segment: &str) -> Option<&'static str> {
    let whole =
        ["#", "+", "{$Principal}", "{$Subject}"].into_iter().find(|wildcard| segment == *wildcard);
    // `%c3` is a percent-encoded byte.
    let is_placeholder = |wildcard: &&str| {
        let mut after = segment.split(*wildcard).skip(1);
        after.any(|rest| *wildcard != "%c" || !rest.starts_with(|it: char| it.is_ascii_hexdigit()))
    };
    whole.or_else(|| ["*", "%u", "%c"].into_iter().find(is_placeholder))
}

fn is_pattern(path: &str) -> bool {
    segments(path).any(|segment| wildcard_in(segment).is_some())
}

fn matches(pattern: &str, segment: &str) -> bool {
    let Some(wildcard) = wildcard_in(pattern) else { return pattern == segment };
    let start = pattern.split(wildcard).next().unwrap_or_default();
    let end = pattern.rsplit(wildcard).next().filter(|end| wildcard_in(end).is_none());
    segment.strip_prefix(start).is_some_and(|rest| rest.ends_with(end.unwrap_or_default()))
}

/// The whole tree, which is the empty path, has none.
fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split_terminator('/')
}
