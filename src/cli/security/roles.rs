//! Role names in a script that are probably misspelled. Any name is a valid role, so the cluster accepts them.

use std::collections::BTreeSet;

use quorate_domain::security::script::{Script, Statement};

/// Roles that a script assigns, includes or limits, and to which neither it nor the rules give anything.
pub(super) fn unknown_roles(script: &str, rules: &str) -> BTreeSet<String> {
    let (script, rules) = (Roles::of(script), Roles::of(rules));
    let mentioned = &script.assigned | &(&script.limited - &rules.assigned);
    &(&mentioned - &script.defined) - &rules.defined
}

/// The roles that a script mentions.
#[derive(Default)]
struct Roles {
    assigned: BTreeSet<String>,
    defined: BTreeSet<String>,
    limited: BTreeSet<String>,
}

impl Roles {
    fn of(script: &str) -> Self {
        let Self { mut assigned, mut defined, mut limited } = Self::default();
        for line in Script::parse(script).unwrap_or_default().statements {
            if let Statement::AddPrincipal { roles, .. }
            | Statement::AssignRoles { roles, .. }
            | Statement::Includes { roles, .. }
            | Statement::MapRoles { roles, .. }
            | Statement::TicketRoles { roles, .. }
            | Statement::AssignableRoles { roles, .. }
            | Statement::NamedRoles(roles)
            | Statement::AnonymousRoles(roles)
            | Statement::Anonymous { roles, .. } = &line.statement
            {
                assigned.extend(roles.iter().cloned());
            }
            if let Statement::TrustIssuer { issuer, .. } = &line.statement {
                assigned.extend(issuer.roles.iter().cloned());
            }
            if let Statement::TrustAuthority { authority, .. } = &line.statement {
                assigned.extend(authority.roles.iter().cloned());
            }
            if let Statement::Permissions { role, .. }
            | Statement::DefaultPermissions { role, .. }
            | Statement::PathPermissions { role, .. }
            | Statement::TemplatePermissions { role, .. }
            | Statement::TicketRoles { role, .. }
            | Statement::AssignableRoles { role, .. }
            | Statement::Includes { role, .. } = &line.statement
            {
                defined.insert(role.clone());
            }
            if let Statement::LimitIdentities { role, .. } = &line.statement {
                limited.insert(role.clone());
            }
            if let Statement::ReserveGroup { roles, .. } = &line.statement {
                defined.extend(roles.iter().cloned());
            }
        }
        Self { assigned, defined, limited }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_without_permissions_are_found() {
        let rules = "set \"OPERATOR\" permissions [VIEW_SERVER]";
        let script = "add principal \"a\" \"p\" [\"OPERATER\" \"OPERATOR\" \"NEW\"]\n\
            set \"NEW\" path \"x\" permissions [READ_TOPIC]";
        assert_eq!(unknown_roles(script, rules), ["OPERATER".to_owned()].into());
        let limit = |role| format!("limit each identity with role \"{role}\" to 1 connections");
        assert_eq!(
            ["OPERATER", "OPERATOR"].map(|role| unknown_roles(&limit(role), rules).len()),
            [1, 0]
        );
    }
}
