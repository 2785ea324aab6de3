//! The rule that decides about a permission, for operators who ask why.

use std::collections::BTreeSet;
use std::fmt;

use super::identity::{Identity, Unfilled};
use super::permission::{GlobalPermission, PathPermission, PathPermissions};
use super::rights::upwards;
use super::store::SecurityStore;

/// Why something is permitted, or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    /// The roles that have the permission, included ones named themselves.
    Global(Vec<String>),
    /// The nearest path with an assignment, and the roles that have the permission there.
    Path(String, Vec<String>),
    /// The same if a template has made an assignment there.
    Template {
        /// The nearest path with an assignment.
        path: String,
        /// The roles that have the permission there.
        roles: Vec<String>,
        /// The text of the template.
        template: String,
        /// With a reason, the assignment is the empty one at the template's literal prefix.
        unfilled: Option<Unfilled>,
    },
    /// The path or an ancestor is isolated, and nothing is assigned up to there.
    Isolated(String),
    /// The path or an ancestor is the prefix of a template, and the roles have no assignment there.
    Private(String),
    /// A stored rule with this wildcard pattern takes the permission away.
    Wildcard(String),
    /// No path decides; the roles that have the permission by default.
    Default(Vec<String>),
}

/// The assignment that a template makes for one identity.
struct Bound<'a> {
    role: &'a str,
    template: &'a str,
    path: String,
    permissions: PathPermissions,
    unfilled: Option<Unfilled>,
}

impl SecurityStore {
    /// The roles that every session of a principal begins with; none if the rules do not know the principal. The claims of
    /// a token may add further roles. The user of a backend is assumed to have all ticket roles of that backend.
    #[must_use]
    pub fn assumed_roles_of(&self, principal: &str) -> Option<Vec<String>> {
        if principal.is_empty() || self.principal(principal).is_some() {
            return Some(self.roles_of(principal));
        }
        if let Some(roles) = self.provided_roles(principal) {
            return Some(roles.to_vec());
        }
        let (backend, _) = principal.split_once(':').filter(|_| self.is_ticket_user(principal))?;
        let roles: BTreeSet<&String> =
            self.roles_of(backend).iter().flat_map(|role| self.ticket_roles(role)).collect();
        Some(roles.into_iter().cloned().collect())
    }

    /// Whether these roles have a global permission, and why.
    #[must_use]
    pub fn explain_global(&self, roles: &[String], permission: GlobalPermission) -> (bool, Rule) {
        let has = |role: &&str| {
            let global = self.role(role).and_then(|role| role.global);
            global.is_some_and(|set| set.with_implied().has(permission))
        };
        let having = names(self.closure(roles).into_iter().filter(has));
        (!having.is_empty(), Rule::Global(having))
    }

    /// Whether these roles have a permission at a path, and why. No placeholder of a template has a value.
    #[must_use]
    pub fn explain(
        &self,
        roles: &[String],
        permission: PathPermission,
        path: &str,
    ) -> (bool, Rule) {
        self.explain_for(Identity::named("", roles), permission, path)
    }

    /// Whether an identity has a permission at a path, and why.
    #[must_use]
    pub fn explain_for(
        &self,
        identity: Identity<'_>,
        permission: PathPermission,
        path: &str,
    ) -> (bool, Rule) {
        let roles = self.closure(identity.roles());
        let wildcards = self.wildcard_rules(&roles);
        let (is_permitted, rule) = self.explain_literally(identity, roles, permission, path);
        let place = match &rule {
            Rule::Path(path, _) | Rule::Template { path, .. } => path.as_str(),
            _ => "",
        };
        match wildcards.into_iter().find(|it| is_permitted && it.denies(permission, path, place)) {
            Some(wildcard) => (false, Rule::Wildcard(wildcard.pattern)),
            None => (is_permitted, rule),
        }
    }

    fn explain_literally(
        &self,
        identity: Identity<'_>,
        roles: BTreeSet<&str>,
        permission: PathPermission,
        path: &str,
    ) -> (bool, Rule) {
        let bound = self.bound_for(identity, &roles);
        let closed = self.closed_prefixes(&roles);
        for place in upwards(path) {
            let assigned = self.paths().get(place).into_iter().flatten();
            let literal = assigned.map(|(role, set)| (role.as_str(), *set));
            let here = || bound.iter().filter(|it| it.path == place);
            let own: Vec<(&str, PathPermissions)> = literal
                .filter(|(role, _)| roles.contains(*role))
                .chain(here().map(|it| (it.role, it.permissions)))
                .collect();
            if !own.is_empty() {
                let having = own.iter().filter(|(_, set)| set.has(permission));
                let having: BTreeSet<&str> = having.map(|(role, _)| *role).collect();
                let (path, having) = (place.to_owned(), names(having.into_iter()));
                let is_permitted = !having.is_empty();
                let decides = |it: &&Bound<'_>| it.permissions.has(permission) == is_permitted;
                let rule = match here().find(decides) {
                    None => Rule::Path(path, having),
                    Some(Bound { template, unfilled, .. }) => Rule::Template {
                        path,
                        roles: having,
                        template: (*template).to_owned(),
                        unfilled: unfilled.clone(),
                    },
                };
                return (is_permitted, rule);
            }
            if self.isolated().contains(place) {
                return (false, Rule::Isolated(place.to_owned()));
            }
            if closed.contains(place) {
                return (false, Rule::Private(place.to_owned()));
            }
        }
        let has = |role: &&str| {
            self.role(role).and_then(|role| role.paths).is_some_and(|set| set.has(permission))
        };
        let having = names(roles.into_iter().filter(has));
        (!having.is_empty(), Rule::Default(having))
    }

    /// One line for each template of an identity's roles that gives it no path, with the reason.
    #[must_use]
    pub fn unfilled_templates(&self, identity: Identity<'_>) -> Vec<String> {
        let bound = self.bound_for(identity, &self.closure(identity.roles()));
        let line = |it: Bound<'_>| {
            Some(format!("the template {} cannot be filled: {}", it.template, it.unfilled?))
        };
        bound.into_iter().filter_map(line).collect()
    }

    fn bound_for(&self, identity: Identity<'_>, roles: &BTreeSet<&str>) -> Vec<Bound<'_>> {
        let mut bound = Vec::new();
        for (role, templates) in self.templates() {
            for (template, permissions) in
                templates.iter().filter(|_| roles.contains(role.as_str()))
            {
                let (paths, permissions, unfilled) = match self.fill(template, identity) {
                    Ok(paths) => (paths, *permissions, None),
                    Err(why) => {
                        (vec![template.prefix().to_owned()], PathPermissions::default(), Some(why))
                    }
                };
                let template = template.as_str();
                for path in paths {
                    bound.push(Bound {
                        role,
                        template,
                        path,
                        permissions,
                        unfilled: unfilled.clone(),
                    });
                }
            }
        }
        bound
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
            Self::Template { path, roles, template, unfilled: None } => {
                write!(
                    to,
                    "{path} is the nearest path with an assignment, from the template {template}: {} there",
                    those(roles)
                )
            }
            Self::Template { path, template, unfilled: Some(why), .. } => {
                write!(
                    to,
                    "{path} is closed, because the template {template} cannot be filled: {why}"
                )
            }
            Self::Isolated(path) => {
                write!(
                    to,
                    "{path} is isolated: assignments above it do not count, and the roles have none there"
                )
            }
            Self::Private(path) => {
                write!(
                    to,
                    "{path} is the prefix of a template: permissions from above do not count there, and the roles have no assignment"
                )
            }
            Self::Wildcard(pattern) => {
                write!(
                    to,
                    "the stored rule for {pattern} lacks the permission; replace it with a rule without a wildcard"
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
