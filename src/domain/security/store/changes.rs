//! The next version of the store: after a script, in place of the present one, or as an earlier version was.

use super::{ADMINISTRATOR, Principal, Role, SYSTEM_HANDLER, SecurityStore};
use crate::security::permission::GlobalPermission;
use crate::security::script::{Problem, Script, ScriptError, Statement};

impl SecurityStore {
    /// The store after a script by a principal.
    ///
    /// # Errors
    /// [`ScriptError`]; the script as a whole has no effect then.
    pub fn changed(&self, script: &Script, by: &str) -> Result<Self, ScriptError> {
        let mut store = self.clone();
        store.execute_all(script, by)?;
        if self.has_administrator() && !store.has_administrator() {
            let last = script.statements.last();
            let (line, column) = last.map_or((1, 1), |last| (last.line, last.column));
            return Err(ScriptError { line, column, problem: Problem::LockedOut });
        }
        Ok(store)
    }

    /// The store that a script makes from nothing, in place of this one.
    ///
    /// # Errors
    /// [`ScriptError`], also when it changes what only another principal can change.
    pub fn replaced(&self, script: &Script, by: &str) -> Result<Self, ScriptError> {
        // As if nobody had locked anything: what is locked is compared below.
        let mut store = Self { leniency: self.leniency, ..Self::default() };
        store.execute_all(script, by)?;
        let end = |problem| ScriptError { line: 1, column: 1, problem };
        for (name, role) in &self.roles {
            let assigned = |store: &Self| -> Vec<_> {
                let paths = store.paths.iter();
                let own = paths.filter_map(|(path, roles)| Some((path.clone(), *roles.get(name)?)));
                own.collect()
            };
            if store.roles.get(name) != Some(role)
                || assigned(self) != assigned(&store)
                || self.templates.get(name) != store.templates.get(name)
            {
                self.check_lock("role", name, role.locked_by.as_deref(), by).map_err(end)?;
            }
        }
        store.console_tokens = self.console_tokens.clone();
        for (name, principal) in &self.principals {
            if !store.principals.contains_key(name) {
                store.console_tokens.remove_of(name);
            }
            if store.principals.get(name) != Some(principal) {
                let locked_by = principal.locked_by.as_deref();
                self.check_lock("principal", name, locked_by, by).map_err(end)?;
            }
        }
        match self.has_administrator() && !store.has_administrator() {
            true => Err(end(Problem::LockedOut)),
            false => Ok(store),
        }
    }

    /// Checks that a whole configuration does not give `CLIENT` to all logins if the `former` rules did not. Every export from
    /// before feature level 9 has that statement, although no operator has chosen it.
    ///
    /// # Errors
    /// [`ScriptError`] for that statement.
    pub fn check_named_roles(&self, script: &Script, former: &Self) -> Result<(), ScriptError> {
        let is_new = self.gives_client_role_to_all() && !former.gives_client_role_to_all();
        let named =
            script.statements.iter().rfind(|it| matches!(it.statement, Statement::NamedRoles(_)));
        match named.filter(|_| is_new && !former.is_lenient()) {
            Some(it) => Err(ScriptError {
                line: it.line,
                column: it.column,
                problem: Problem::ClientForAll,
            }),
            None => Ok(()),
        }
    }

    /// The rules of an earlier version with the passwords and tokens of this one: what was revoked since stays revoked.
    /// Principals that were removed since come back only `with_removed`, with their old passwords and without tokens.
    /// The same holds for issuers and authorities, and for their keys.
    #[must_use]
    pub fn reverted(&self, earlier: &Self, with_removed: bool) -> Self {
        let exists = |name: &String| {
            earlier.principals.contains_key(name)
                && (with_removed || self.principals.contains_key(name))
        };
        let principals = earlier.principals.iter().filter(|(name, _)| exists(name));
        let principals = principals.map(|(name, former)| {
            let password = self.principals.get(name).unwrap_or(former).password.clone();
            let locked_by = former.locked_by.clone().filter(exists);
            (name.clone(), Principal { password, roles: former.roles.clone(), locked_by })
        });
        let roles = earlier.roles.iter().map(|(name, role)| {
            let locked_by = role.locked_by.clone().filter(exists);
            (name.clone(), Role { locked_by, ..role.clone() })
        });
        let tokens = self.tokens.iter().filter(|(_, token)| exists(&token.principal));
        let mut store = Self {
            principals: principals.collect(),
            roles: roles.collect(),
            tokens: tokens.map(|(hash, token)| (hash.clone(), token.clone())).collect(),
            ..earlier.clone()
        };
        store.keep_credentials(self, with_removed);
        // Every version from before feature level 9 has this rule, although no operator has chosen it.
        if !self.gives_client_role_to_all() {
            store.give_client_role_explicitly();
        }
        store.find_shared_subjects();
        store
    }

    /// Somebody can connect and change the store.
    pub(super) fn has_administrator(&self) -> bool {
        let may = |name: &str| {
            self.explain_global(&self.roles_of(name), GlobalPermission::ModifySecurity).0
        };
        // The usual one first: there may be thousands.
        let usual = self.principals.contains_key(ADMINISTRATOR) && may(ADMINISTRATOR);
        self.handlers().contains(&SYSTEM_HANDLER)
            && (usual || self.principals.keys().any(|name| may(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(store: &SecurityStore, script: &str) -> Result<SecurityStore, ScriptError> {
        store.changed(&Script::parse(script)?, "admin")
    }

    #[test]
    fn what_was_revoked_stays_revoked_when_the_rules_are_reverted() {
        let token = |digit: &str, of: &str| {
            format!("add token \"{}\" for \"{of}\" until \"5\"\n", digit.repeat(64))
        };
        let script = "add principal \"admin\" hash \"$argon2id$x\" [\"ADMINISTRATOR\"]\n\
                      add principal \"ann\" hash \"$argon2id$old\" [\"OPERATOR\"]\n\
                      add principal \"bob\" hash \"$argon2id$bob\" []\n\
                      lock \"R\" role by principal \"bob\"\n";
        let script = [script, &token("a", "ann"), &token("b", "bob"), &token("c", "ann")].concat();
        let earlier = change(&SecurityStore::defaults(), &script).unwrap();
        let script = "isolate path \"x\"\nassign roles \"ann\" []\nremove principal \"bob\"\n\
                      set password \"ann\" hash \"$argon2id$new\"\n";
        let removed = format!("remove token \"{}\"\n", "a".repeat(64));
        let now = change(&earlier, &[script, &removed, &token("d", "ann")].concat()).unwrap();

        let reverted = now.reverted(&earlier, false);
        let ann = reverted.principal("ann").unwrap();
        assert_eq!((&*ann.password, &*ann.roles), ("$argon2id$new", &["OPERATOR".to_owned()][..]));
        assert!(reverted.principal("bob").is_none() && reverted.isolated.is_empty());
        let tokens = |store: &SecurityStore| -> String {
            store.tokens.keys().filter_map(|hash| hash.chars().next()).collect()
        };
        assert_eq!((tokens(&earlier), tokens(&reverted)), ("abc".to_owned(), "cd".to_owned()));
        let script = reverted.to_script();
        assert_eq!(now.replaced(&script, "admin").as_ref(), Ok(&reverted));
        assert_eq!(reverted.check_holders(&script, &now), Ok(()));

        let with_removed = now.reverted(&earlier, true);
        assert_eq!(with_removed.principal("bob"), earlier.principal("bob"));
        assert_eq!(with_removed.roles, earlier.roles);
        assert_eq!(tokens(&with_removed), "cd");
    }
}
