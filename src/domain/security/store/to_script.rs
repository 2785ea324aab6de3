//! The store as a script, in which form it is shown and written to snapshots.

use super::{Role, SecurityStore};
use crate::security::entitlement::RoleLimits;
use crate::security::script::{Password, Script, ScriptError, ScriptLine, Statement};
use crate::topic::path::TopicPath;

impl SecurityStore {
    /// The script that makes this store from an empty one.
    #[must_use]
    pub fn to_script(&self) -> Script {
        let mut all = vec![
            Statement::AnonymousRoles(self.anonymous_roles.clone()),
            Statement::NamedRoles(self.named_roles.clone()),
        ];
        for (name, role) in &self.roles {
            let role_name = || name.clone();
            let is_empty = *role == Role::default();
            if !role.includes.is_empty() || is_empty {
                all.push(Statement::Includes { role: role_name(), roles: role.includes.clone() });
            }
            if role.limits != RoleLimits::default() {
                all.push(Statement::LimitIdentities { role: role_name(), limits: role.limits });
            }
            if !role.assignable.is_empty() {
                all.push(Statement::AssignableProperties {
                    role: role_name(),
                    keys: role.assignable.clone(),
                });
            }
            if !role.assignable_roles.is_empty() {
                let roles = role.assignable_roles.clone();
                all.push(Statement::AssignableRoles { role: role_name(), roles });
            }
            if !role.ticket_roles.is_empty() {
                let roles = role.ticket_roles.clone();
                all.push(Statement::TicketRoles { role: role_name(), roles });
            }
            all.extend(
                role.global
                    .map(|permissions| Statement::Permissions { role: role_name(), permissions }),
            );
            all.extend(role.paths.map(|permissions| Statement::DefaultPermissions {
                role: role_name(),
                permissions,
            }));
        }
        for (path, roles) in &self.paths {
            all.extend(roles.iter().filter_map(|(role, permissions)| {
                let (role, permissions) = (role.clone(), *permissions);
                let path = TopicPath::parse(path).ok()?;
                Some(Statement::PathPermissions { role, path, permissions })
            }));
        }
        for (role, templates) in &self.templates {
            all.extend(templates.iter().map(|(template, permissions)| {
                let (role, template) = (role.clone(), template.clone());
                Statement::TemplatePermissions { role, template, permissions: *permissions }
            }));
        }
        all.extend(self.quotas.iter().filter_map(|(below, quota)| {
            Some(Statement::LimitBranches { below: TopicPath::parse(below).ok()?, quota: *quota })
        }));
        let isolated = self.isolated.iter().filter_map(|path| TopicPath::parse(path).ok());
        all.extend(isolated.map(Statement::Isolate));
        all.extend(self.reserved.iter().map(|(group, roles)| Statement::ReserveGroup {
            group: group.clone(),
            roles: roles.clone(),
        }));
        all.extend(
            self.safeguards
                .iter()
                .map(|safeguard| Statement::SetSafeguard { safeguard, is_enabled: true }),
        );
        all.push(Statement::Handlers(self.handlers.clone()));
        let (policy, roles) = (self.anonymous, self.allowed_roles.clone());
        all.push(Statement::Anonymous { policy, roles });
        all.extend(self.trusted.iter().map(|(key, trust)| Statement::TrustProperty {
            key: key.clone(),
            trust: trust.rule.clone(),
        }));
        self.push_providers(&mut all);
        all.extend(self.principals.iter().map(|(name, principal)| Statement::AddPrincipal {
            name: name.clone(),
            password: Password::Hash(principal.password.clone()),
            roles: principal.roles.clone(),
            locked_by: principal.locked_by.clone(),
        }));
        all.extend(self.tokens.iter().map(|(hash, token)| Statement::AddToken {
            hash: hash.clone(),
            principal: token.principal.clone(),
            until_ms: token.until_ms,
        }));
        // Last: a locked role cannot be changed.
        all.extend(self.roles.iter().filter_map(|(name, role)| {
            let by = role.locked_by.clone()?;
            Some(Statement::LockRole { role: name.clone(), by })
        }));
        let statements = all.into_iter().enumerate();
        let line = |(at, statement)| ScriptLine { line: at + 1, column: 1, statement };
        Script { statements: statements.map(line).collect() }
    }

    /// The store that [`to_script`](Self::to_script) described.
    ///
    /// # Errors
    /// [`ScriptError`] for a text that is none.
    pub fn restore(text: &str) -> Result<Self, ScriptError> {
        let mut store = Self::default();
        store.execute_all(&Script::parse(text)?, "")?;
        Ok(store)
    }

    /// Whether [`restore`](Self::restore) makes these rules from their script.
    #[must_use]
    pub fn is_restorable(&self) -> bool {
        Self::restore(&self.to_script().to_string()).is_ok_and(|restored| {
            let (console_tokens, leniency) = (self.console_tokens.clone(), self.leniency);
            *self == Self { console_tokens, leniency, ..restored }
        })
    }
}
