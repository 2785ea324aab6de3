//! Role names in a script that are probably misspelled. Any name is a valid role, so the cluster accepts them.

use std::collections::BTreeSet;

use quorate_domain::security::script::{Script, Statement};

/// Roles that a script assigns, includes or limits, and to which neither it nor the rules give anything.
pub(super) fn unknown_roles(script: &str, rules: &str) -> BTreeSet<String> {
    let (script, rules) = (Roles::of(script), Roles::of(rules));
    let mentioned = &script.assigned | &(&script.limited - &rules.assigned);
    &(&mentioned - &script.defined) - &rules.defined
}

/// Roles for which a script has rules but that nobody has, each with a role whose name differs only in case.
pub(super) fn similar_roles(script: &str, rules: &str) -> Vec<(String, String)> {
    let (script, rules) = (Roles::of(script), Roles::of(rules));
    let assigned = &script.assigned | &rules.assigned;
    let with_similar = |role: &String| {
        let mut others = assigned.iter().chain(&rules.defined).filter(|other| *other != role);
        Some((role.clone(), others.find(|other| other.eq_ignore_ascii_case(role))?.clone()))
    };
    script.defined.difference(&assigned).filter_map(with_similar).collect()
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

    #[test]
    fn a_rule_for_a_role_in_the_wrong_case_is_found() {
        let rules = "set roles for named sessions [\"CLIENT\"]";
        let found =
            |role: &str| similar_roles(&format!("set {role:?} path \"x\" permissions []"), rules);
        assert_eq!(found("client"), [("client".to_owned(), "CLIENT".to_owned())]);
        assert!(found("CLIENT").is_empty() && found("NEW").is_empty());
    }
}
