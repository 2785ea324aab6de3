//! What each statement of a script does to the store.

use imbl::OrdMap;

use super::{Leniency, Principal, Role, SecurityStore, Token};
use crate::limits;
use crate::security::permission::PathPermissions;
use crate::security::script::{
    Password, Problem, Script, ScriptError, ScriptLine, Statement, Trust,
};
use crate::security::template::PathTemplate;

impl SecurityStore {
    /// Executes statements in order, up to the first that is refused.
    pub(super) fn execute_all(&mut self, script: &Script, by: &str) -> Result<(), ScriptError> {
        // Counted once: a script may assign thousands of permissions.
        let mut assigned: usize = self.paths.values().map(OrdMap::len).sum();
        script.statements.iter().try_for_each(|ScriptLine { line, column, statement }| {
            let (line, column) = (*line, *column);
            self.execute(statement.clone(), by, &mut assigned).map_err(|problem| ScriptError {
                line,
                column,
                problem,
            })
        })?;
        self.find_shared_subjects();
        Ok(())
    }

    /// `assigned` is the number of path permissions.
    fn execute(
        &mut self,
        statement: Statement,
        by: &str,
        assigned: &mut usize,
    ) -> Result<(), Problem> {
        match statement {
            Statement::AnonymousRoles(roles) => self.anonymous_roles = roles,
            Statement::NamedRoles(roles) => self.named_roles = roles,
            Statement::Permissions { role, permissions } => {
                self.role_mut(role, by)?.global = Some(permissions);
            }
            Statement::DefaultPermissions { role, permissions } => {
                self.role_mut(role, by)?.paths = Some(permissions);
            }
            Statement::PathPermissions { role, path, permissions } => {
                self.check_role(&role, by)?;
                check_count(*assigned, limits::PATH_PERMISSIONS_MAX, "path permissions")?;
                let path = path.as_str().to_owned();
                let former = self.paths.entry(path).or_default().insert(role, permissions);
                *assigned += usize::from(former.is_none());
            }
            Statement::RemovePathPermissions { role, path } => {
                self.check_role(&role, by)?;
                if let Some(roles) = self.paths.get_mut(path.as_str()) {
                    *assigned -= usize::from(roles.remove(&role).is_some());
                    if roles.is_empty() {
                        self.paths.remove(path.as_str());
                    }
                }
            }
            Statement::Includes { role, roles } => {
                if roles.contains(&role) || self.closure(&roles).contains(role.as_str()) {
                    return Err(Problem::Cycle(role));
                }
                self.role_mut(role, by)?.includes = roles;
            }
            Statement::Isolate(path) => {
                check_count(self.isolated.len(), limits::PATH_PERMISSIONS_MAX, "isolated paths")?;
                self.isolated.insert(path.as_str().to_owned());
            }
            Statement::Deisolate(path) => {
                self.isolated.remove(path.as_str());
            }
            Statement::ReserveGroup { group, roles } => {
                let others = self.reserved.len() - usize::from(self.reserved.contains_key(&group));
                check_count(others, limits::RESERVED_GROUPS_MAX, "reserved groups")?;
                self.reserved.insert(group, roles);
            }
            Statement::ReleaseGroup(group) => {
                self.reserved.remove(&group);
            }
            Statement::LockRole { role, by: owner } => {
                self.role_mut(role, by)?.locked_by = Some(owner);
            }
            Statement::AddPrincipal { name, password, roles, locked_by } => {
                if self.principals.contains_key(&name) {
                    return Err(Problem::PrincipalExists(name));
                }
                if let Some((provider, _)) = self.split_external(&name) {
                    let provider = provider.to_owned();
                    return Err(Problem::PrefixTaken { principal: name, provider });
                }
                check_count(self.principals.len(), limits::PRINCIPALS_MAX, "principals")?;
                let password = hash_of(password);
                self.principals.insert(name, Principal { password, roles, locked_by });
            }
            Statement::RemovePrincipal(name) => {
                self.remove_tokens_of(&name, by)?;
                self.principals.remove(&name);
            }
            Statement::AssignRoles { name, roles } => self.principal_mut(&name, by)?.roles = roles,
            Statement::SetPassword { name, password } => {
                self.principal_mut(&name, by)?.password = hash_of(password);
            }
            // Checked before the script gets into the log.
            Statement::VerifyPassword { name, .. } => self.check_principal(&name)?,
            Statement::Anonymous { policy, roles } => {
                (self.anonymous, self.allowed_roles) = (policy, roles);
            }
            Statement::TrustProperty { key, trust } => self.set_trust(key, trust)?,
            Statement::IgnoreProperty(key) => self.set_trust(key, Trust::In(Vec::new()))?,
            Statement::Handlers(names) => {
                let limit = limits::AUTHENTICATION_HANDLERS_MAX;
                check_count(names.len().saturating_sub(1), limit, "authentication handlers")?;
                self.handlers = names;
            }
            Statement::AddToken { hash, principal, until_ms } => {
                check_count(self.tokens.len(), limits::TOKENS_MAX, "tokens")?;
                self.check_principal(&principal)?;
                self.tokens.insert(hash.to_lowercase(), Token { principal, until_ms });
            }
            Statement::RemoveTokensOf(name) => self.remove_tokens_of(&name, by)?,
            Statement::RemoveToken(hash) => {
                self.tokens.remove(&hash.to_lowercase());
                self.console_tokens.remove(&hash.to_lowercase());
            }
            Statement::TicketRoles { role, roles } => self.role_mut(role, by)?.ticket_roles = roles,
            Statement::AssignableRoles { role, roles } => {
                self.role_mut(role, by)?.assignable_roles = roles
            }
            Statement::AssignableProperties { role, keys } => {
                self.role_mut(role, by)?.assignable = keys
            }
            Statement::TemplatePermissions { role, template, permissions } => {
                self.check_role(&role, by)?;
                self.set_template(role, template, permissions)?;
                let lists = self.all_templates().filter_map(PathTemplate::list).count();
                check_count(
                    lists.saturating_sub(1),
                    limits::LIST_TEMPLATES_MAX,
                    "templates with $Each",
                )?;
            }
            Statement::RemoveTemplatePermissions { role, template } => {
                self.check_role(&role, by)?;
                if let Some(templates) = self.templates.get_mut(&role) {
                    templates.remove(&template);
                    if templates.is_empty() {
                        self.templates.remove(&role);
                    }
                }
            }
            Statement::LimitBranches { below, quota } => {
                let below = below.as_str().to_owned();
                let others = self.quotas.len() - usize::from(self.quotas.contains_key(&below));
                check_count(others, limits::QUOTAS_MAX, "limits of branches")?;
                self.quotas.insert(below, quota);
            }
            Statement::LimitIdentities { role, limits } => self.role_mut(role, by)?.limits = limits,
            Statement::SetSafeguard { safeguard, is_enabled } => {
                let others = self.safeguards.iter().filter(|other| *other != safeguard);
                self.safeguards = others.chain(is_enabled.then_some(safeguard)).collect();
            }
            Statement::AdoptSafeDefaults => {
                if self.is_lenient() {
                    self.give_anonymous_role_explicitly();
                }
                self.leniency = Leniency::default();
                self.give_client_role_explicitly();
            }
            Statement::RemoveLimit(below) => {
                self.quotas.remove(below.as_str());
            }
            Statement::TrustAuthority { name, authority } => {
                self.trust_authority(name, authority)?;
            }
            Statement::RemoveAuthority(name) => self.remove_authority(name)?,
            Statement::TrustIssuer { name, issuer } => self.trust_issuer(name, issuer)?,
            Statement::RemoveIssuer(name) => self.remove_issuer(name)?,
            Statement::MapRoles { issuer, claim, value, roles } => {
                self.map_roles(&issuer, (claim, value), Some(roles))?;
            }
            Statement::UnmapRoles { issuer, claim, value } => {
                self.map_roles(&issuer, (claim, value), None)?;
            }
            Statement::MapProperty { issuer, source, property } => {
                self.map_property(&issuer, property, Some(source))?;
            }
            Statement::UnmapProperty { issuer, property } => {
                self.map_property(&issuer, property, None)?;
            }
        }
        Ok(())
    }

    fn set_template(
        &mut self,
        role: String,
        template: PathTemplate,
        permissions: PathPermissions,
    ) -> Result<(), Problem> {
        if !self.templates.get(&role).is_some_and(|own| own.contains_key(&template)) {
            let count = self.templates.values().map(OrdMap::len).sum();
            check_count(count, limits::TEMPLATES_MAX, "templates")?;
        }
        self.templates.entry(role).or_default().insert(template, permissions);
        Ok(())
    }

    fn set_trust(&mut self, key: String, trust: Trust) -> Result<(), Problem> {
        let others = self.trusted.without(&key).len();
        check_count(others, limits::TRUSTED_PROPERTIES_MAX, "trusted properties")?;
        self.trusted.insert(key, trust.into());
        Ok(())
    }

    /// Refused if the principal does not exist or another principal has locked it.
    fn remove_tokens_of(&mut self, principal: &str, by: &str) -> Result<(), Problem> {
        self.principal_mut(principal, by)?;
        self.console_tokens.remove_of(principal);
        let tokens = std::mem::take(&mut self.tokens).into_iter();
        self.tokens = tokens.filter(|(_, token)| token.principal != principal).collect();
        Ok(())
    }

    fn check_principal(&self, name: &str) -> Result<(), Problem> {
        self.principals.get(name).map(drop).ok_or_else(|| Problem::NoSuchPrincipal(name.to_owned()))
    }

    fn check_role(&self, role: &str, by: &str) -> Result<(), Problem> {
        let locked_by = self.roles.get(role).and_then(|role| role.locked_by.as_deref());
        self.check_lock("role", role, locked_by, by)
    }

    /// A lock has no effect while its holder does not exist: nobody could remove it.
    pub(super) fn check_lock(
        &self,
        what: &'static str,
        name: &str,
        locked_by: Option<&str>,
        by: &str,
    ) -> Result<(), Problem> {
        match locked_by {
            Some(holder) if holder != by && self.principals.contains_key(holder) => {
                Err(Problem::Locked { what, name: name.to_owned(), by: holder.to_owned() })
            }
            _ => Ok(()),
        }
    }

    fn role_mut(&mut self, role: String, by: &str) -> Result<&mut Role, Problem> {
        self.check_role(&role, by)?;
        if !self.roles.contains_key(&role) {
            check_count(self.roles.len(), limits::STORED_ROLES_MAX, "roles")?;
        }
        Ok(self.roles.entry(role).or_default())
    }

    fn principal_mut(&mut self, name: &str, by: &str) -> Result<&mut Principal, Problem> {
        let locked_by = self.principals.get(name).and_then(|one| one.locked_by.as_deref());
        self.check_lock("principal", name, locked_by, by)?;
        self.principals.get_mut(name).ok_or_else(|| Problem::NoSuchPrincipal(name.to_owned()))
    }
}

/// A plain password is hashed before its script gets into the log.
fn hash_of(password: Password) -> String {
    match password {
        Password::Hash(hash) => hash,
        Password::Plain(_) => String::new(),
    }
}

pub(super) fn check_count(count: usize, limit: usize, what: &'static str) -> Result<(), Problem> {
    if count < limit { Ok(()) } else { Err(Problem::TooMany { what, limit }) }
}
