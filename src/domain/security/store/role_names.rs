//! Finds roles that are probably misspellings, because a rule for such a role applies to nobody.

use std::collections::{BTreeMap, BTreeSet};

use super::{Role, SecurityStore};
use crate::security::entitlement::RoleLimits;
use crate::security::script::{Problem, Script, ScriptError, quoted};

impl SecurityStore {
    /// Checks that a script has added no role to the `former` rules that differs from another role only in case, and that has
    /// no rules or no holders.
    ///
    /// # Errors
    /// [`ScriptError`] for the first statement with such a role.
    pub fn check_role_names(&self, script: &Script, former: &Self) -> Result<(), ScriptError> {
        let (given, defined) = (self.given_roles(), self.defined_roles());
        let known = &former.given_roles() | &former.defined_roles();
        let is_meant =
            |role: &&str| known.contains(role) || given.contains(role) && defined.contains(role);
        let (meant, doubtful): (Vec<&str>, Vec<&str>) =
            given.union(&defined).copied().partition(is_meant);
        let mut spellings: BTreeMap<String, &str> =
            meant.into_iter().map(|role| (role.to_lowercase(), role)).collect();
        for role in doubtful {
            let Some(other) = spellings.insert(role.to_lowercase(), role) else { continue };
            let name = quoted(role);
            let first =
                script.statements.iter().find(|it| it.statement.to_string().contains(&name));
            let (line, column) = first.map_or((1, 1), |it| (it.line, it.column));
            let problem = Problem::SimilarRole { role: role.to_owned(), other: other.to_owned() };
            return Err(ScriptError { line, column, problem });
        }
        Ok(())
    }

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

    /// The roles that any rule gives to somebody.
    fn given_roles(&self) -> BTreeSet<&str> {
        let mapped = self.issuers().flat_map(|(name, _)| self.role_mappings(name)).map(|it| it.2);
        let lists = [&self.anonymous_roles, &self.named_roles, &self.allowed_roles]
            .into_iter()
            .chain(self.roles.values().flat_map(|role| [&role.includes, &role.ticket_roles]))
            .chain(self.roles.values().map(|role| &role.assignable_roles))
            .chain(self.principals.values().map(|principal| &principal.roles))
            .chain(self.issuers().map(|(_, issuer)| &issuer.roles))
            .chain(self.authorities.values().map(|authority| &authority.roles));
        lists.flatten().chain(mapped.flatten()).map(String::as_str).collect()
    }

    /// The roles to which any rule gives something.
    pub(crate) fn defined_roles(&self) -> BTreeSet<&str> {
        (self.roles.keys())
            .chain(self.reserved.values().flatten())
            .chain(self.paths.values().flat_map(|of_path| of_path.keys()))
            .chain(self.templates.keys())
            .map(String::as_str)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_spelling_of_a_role_is_refused() {
        let change = |former: &SecurityStore, text: &str| {
            let script = Script::parse(text).unwrap();
            let store = former.changed(&script, "admin").unwrap();
            let line = store.check_role_names(&script, former).err().map(|error| error.line);
            (store, line)
        };
        let denial = "isolate path \"b\"\nset \"Client\" path \"a\" permissions []";
        let (stored, line) = change(&SecurityStore::defaults(), denial);
        assert_eq!(line, Some(2));
        assert_eq!(change(&stored, "set \"Client\" includes [\"OTHER\"]").1, None);
        let used = "set \"client\" permissions []\nset roles for named sessions [\"client\"]";
        assert_eq!(change(&stored, used).1, None);
        assert_eq!(change(&stored, "set \"USER\" ticket roles [\"user\"]").1, Some(1));
    }
}
