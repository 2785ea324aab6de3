//! Who may connect, and what roles may do: everything that scripts change.

mod console_tokens;
mod execution;
mod providers;

use imbl::{OrdMap, OrdSet};

pub(crate) use self::console_tokens::ConsoleTokens;
use self::providers::MappedIssuer;
pub use self::providers::{Authority, Issuer};
use super::permission::{GlobalPermission, GlobalPermissions, PathPermissions};
use super::script::{
    AnonymousPolicy, Password, Problem, Script, ScriptError, ScriptLine, Statement, Trust,
};
use super::template::PathTemplate;
use crate::limits;
use crate::topic::path::TopicPath;

/// The principal that is created with the cluster.
pub const ADMINISTRATOR: &str = "admin";
/// The role that may do everything.
pub const ROLE_ADMINISTRATOR: &str = "ADMINISTRATOR";
/// The role of sessions without credentials.
pub const ROLE_ANONYMOUS: &str = "ANONYMOUS";
/// The role of every session with a principal.
pub const ROLE_CLIENT: &str = "CLIENT";
/// The role of those that write topics.
pub const ROLE_TOPIC_CONTROL: &str = "TOPIC_CONTROL";
/// The handler that checks the passwords of this store.
pub const SYSTEM_HANDLER: &str = "system";
/// The property of a session whose principal has been removed from this store. Such a session ends when a principal of the
/// same name is added. It is set from [`FeatureLevel::BUDGETS`](crate::node::feature_level::FeatureLevel) on.
pub const PRINCIPAL_REMOVED: &str = "$PrincipalRemoved";

/// The rules of a new cluster, without principals.
const DEFAULTS: &str = r#"
set roles for anonymous sessions ["ANONYMOUS"]
set roles for named sessions ["CLIENT"]
set "ANONYMOUS" default path permissions [SELECT_TOPIC READ_TOPIC]
set "CLIENT" default path permissions [SELECT_TOPIC READ_TOPIC SEND_TO_MESSAGE_HANDLER]
set "TOPIC_CONTROL" includes ["CLIENT"]
set "TOPIC_CONTROL" permissions [READ_TOPIC_VIEWS MODIFY_TOPIC_VIEWS]
set "TOPIC_CONTROL" default path permissions [UPDATE_TOPIC MODIFY_TOPIC ACQUIRE_LOCK QUERY_OBSOLETE_TIME_SERIES_EVENTS EDIT_TIME_SERIES_EVENTS EDIT_OWN_TIME_SERIES_EVENTS EXPOSE_BRANCH]
set "CLIENT_CONTROL" includes ["CLIENT"]
set "CLIENT_CONTROL" permissions [VIEW_SESSION MODIFY_SESSION REGISTER_HANDLER]
set "CLIENT_CONTROL" default path permissions [SEND_TO_SESSION]
set "AUTHENTICATION_HANDLER" permissions [AUTHENTICATE REGISTER_HANDLER]
set "OPERATOR" includes ["CLIENT"]
set "OPERATOR" permissions [VIEW_SERVER VIEW_SESSION VIEW_SECURITY READ_TOPIC_VIEWS]
set "ADMINISTRATOR" includes ["CLIENT_CONTROL" "OPERATOR" "TOPIC_CONTROL"]
set "ADMINISTRATOR" permissions [AUTHENTICATE CONTROL_SERVER MODIFY_SECURITY]
set authentication handlers ["system"]
"#;

/// Who may connect, and what roles may do. A clone is O(1).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SecurityStore {
    /// Of every session without a principal.
    anonymous_roles: Vec<String>,
    /// Of every session with one.
    named_roles: Vec<String>,
    roles: OrdMap<String, Role>,
    /// What roles may do at a path, by path and role.
    paths: OrdMap<String, OrdMap<String, PathPermissions>>,
    /// What roles may do at paths that depend on the session, by role and template.
    templates: OrdMap<String, OrdMap<PathTemplate, PathPermissions>>,
    /// By the path whose branches they limit.
    quotas: OrdMap<String, Quota>,
    /// Nothing above these decides about them.
    isolated: OrdSet<String>,
    /// The groups of shared subscriptions that only these roles can join.
    reserved: OrdMap<String, Vec<String>>,
    principals: OrdMap<String, Principal>,
    anonymous: AnonymousPolicy,
    /// Beside the roles of every anonymous session.
    allowed_roles: Vec<String>,
    trusted: OrdMap<String, Trust>,
    handlers: Vec<String>,
    tokens: OrdMap<String, Token>,
    authorities: OrdMap<String, Authority>,
    issuers: OrdMap<String, MappedIssuer>,
    /// Not part of the script that makes the store.
    console_tokens: ConsoleTokens,
}

/// The most that each branch below a path may hold. At least one limit is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// Without it, [`limits::BRANCH_TOPICS_MAX`] applies.
    pub topics: Option<u64>,
    /// The estimated memory of the topics, with their values and events.
    pub bytes: Option<u64>,
}

/// What a role may do where no path decides.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Role {
    pub(super) global: Option<GlobalPermissions>,
    pub(super) paths: Option<PathPermissions>,
    pub(super) includes: Vec<String>,
    ticket_roles: Vec<String>,
    locked_by: Option<String>,
}

/// Somebody who can show a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// An argon2id PHC string, or a hash that was imported from Mosquitto.
    pub password: String,
    /// Beside those of every session with a principal.
    pub roles: Vec<String>,
    /// The only one who can change it.
    pub locked_by: Option<String>,
}

/// A bearer token, known by its hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// Whose sessions it opens.
    pub principal: String,
    /// Until when, in milliseconds since 1970.
    pub until_ms: u64,
}

impl SecurityStore {
    /// The rules of a new cluster, without principals.
    #[must_use]
    pub fn defaults() -> Self {
        let script = Script::parse(DEFAULTS).expect("the default rules are legal");
        let mut store = Self::default();
        store.execute_all(&script, "").expect("the default rules fit together");
        store
    }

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
        let mut store = Self::default();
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
        store
    }

    /// Whether everybody exists to whom a script has given a lock in this store. Checked before the script gets into the
    /// log. Locks that the `former` store had may remain: their holders may have been removed since.
    ///
    /// # Errors
    /// [`ScriptError`] for the first lock of nobody.
    pub fn check_holders(&self, script: &Script, former: &Self) -> Result<(), ScriptError> {
        script.statements.iter().try_for_each(|ScriptLine { line, column, statement }| {
            let (holder, before) = match statement {
                Statement::LockRole { role, by } => {
                    (by, former.roles.get(role).and_then(|role| role.locked_by.as_ref()))
                }
                Statement::AddPrincipal { name, locked_by: Some(holder), .. } => {
                    (holder, former.principal(name).and_then(|one| one.locked_by.as_ref()))
                }
                _ => return Ok(()),
            };
            if self.principals.contains_key(holder) || before == Some(holder) {
                return Ok(());
            }
            let problem = Problem::NoSuchPrincipal(holder.clone());
            Err(ScriptError { line: *line, column: *column, problem })
        })
    }

    /// Whether a script that has led to this store lets its author log in as nobody who has locked something: with a token
    /// of a locked principal, or by a handler that decides before `system`. Checked before the script gets into the log.
    ///
    /// # Errors
    /// [`ScriptError`] for the first statement that does.
    pub fn check_locks(&self, script: &Script, former: &Self, by: &str) -> Result<(), ScriptError> {
        script.statements.iter().try_for_each(|ScriptLine { line, column, statement }| {
            let checked = match statement {
                // A principal makes its tokens when it logs in to the console.
                Statement::AddToken { hash, principal, .. }
                    if principal != by && former.token(&hash.to_lowercase()).is_none() =>
                {
                    let locked_by =
                        former.principal(principal).and_then(|it| it.locked_by.as_deref());
                    former.check_lock("principal", principal, locked_by, by)
                }
                Statement::Handlers(_) => self.check_first_handlers(former, by),
                _ => Ok(()),
            };
            checked.map_err(|problem| ScriptError { line: *line, column: *column, problem })
        })
    }

    fn check_first_handlers(&self, former: &Self, by: &str) -> Result<(), Problem> {
        let known = former.first_handlers();
        let new = self.first_handlers().into_iter().find(|handler| !known.contains(handler));
        let roles = former.roles.values().map(|role| &role.locked_by);
        let locks = roles.chain(former.principals.values().map(|principal| &principal.locked_by));
        let exists = |holder: &&String| {
            former.principals.contains_key(*holder) && self.principals.contains_key(*holder)
        };
        let holder = locks.flatten().filter(exists).find(|holder| *holder != by);
        match new.zip(holder) {
            Some((handler, holder)) => Err(Problem::HandlerBeforeHolder {
                handler: handler.to_owned(),
                holder: holder.clone(),
            }),
            None => Ok(()),
        }
    }

    /// The handlers that decide before this store does, also about its own principals.
    fn first_handlers(&self) -> Vec<&str> {
        let handlers = self.handlers().into_iter();
        handlers.take_while(|handler| *handler != SYSTEM_HANDLER).collect()
    }

    /// Somebody can connect and change the store.
    fn has_administrator(&self) -> bool {
        let may = |name: &str| {
            self.explain_global(&self.roles_of(name), GlobalPermission::ModifySecurity).0
        };
        // The usual one first: there may be thousands.
        let usual = self.principals.contains_key(ADMINISTRATOR) && may(ADMINISTRATOR);
        self.handlers().contains(&SYSTEM_HANDLER)
            && (usual || self.principals.keys().any(|name| may(name)))
    }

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
        all.push(Statement::Handlers(self.handlers.clone()));
        let (policy, roles) = (self.anonymous, self.allowed_roles.clone());
        all.push(Statement::Anonymous { policy, roles });
        all.extend(self.trusted.iter().map(|(key, trust)| Statement::TrustProperty {
            key: key.clone(),
            trust: trust.clone(),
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
            *self == Self { console_tokens: self.console_tokens.clone(), ..restored }
        })
    }

    /// A principal of this name.
    #[must_use]
    pub fn principal(&self, name: &str) -> Option<&Principal> {
        self.principals.get(name)
    }

    /// All principals, in order.
    pub fn principals(&self) -> impl Iterator<Item = (&str, &Principal)> {
        self.principals.iter().map(|(name, principal)| (name.as_str(), principal))
    }

    /// How many principals there are.
    #[must_use]
    pub fn principals_len(&self) -> usize {
        self.principals.len()
    }

    /// What happens to clients without credentials.
    #[must_use]
    pub fn anonymous(&self) -> AnonymousPolicy {
        self.anonymous
    }

    /// Who decides about credentials, in order: this store alone, if nobody is named.
    #[must_use]
    pub fn handlers(&self) -> Vec<&str> {
        match &self.handlers[..] {
            [] => vec![SYSTEM_HANDLER],
            named => named.iter().map(String::as_str).collect(),
        }
    }

    /// Hashes of tokens that are no longer valid.
    pub fn expired_tokens(&self, now_ms: u64) -> impl Iterator<Item = &str> {
        let expired = self.tokens.iter().filter(move |(_, token)| token.until_ms <= now_ms);
        expired.map(|(hash, _)| hash.as_str())
    }

    /// Roles of anonymous sessions beside those of every one.
    #[must_use]
    pub fn allowed_roles(&self) -> &[String] {
        &self.allowed_roles
    }

    /// The token of a hash, in hexadecimal digits.
    #[must_use]
    pub fn token(&self, hash: &str) -> Option<&Token> {
        self.tokens.get(hash).or_else(|| self.console_tokens.get(hash))
    }

    /// Whether the token of a hash belongs to a console login, and so is in no version of the rules.
    #[must_use]
    pub fn is_console_token(&self, hash: &str) -> bool {
        self.console_tokens.get(hash).is_some()
    }

    pub(crate) fn console_tokens(&self) -> &ConsoleTokens {
        &self.console_tokens
    }

    pub(super) fn console_tokens_mut(&mut self) -> &mut ConsoleTokens {
        &mut self.console_tokens
    }

    /// The roles that one role, without the roles that it includes, may give to others in tickets.
    #[must_use]
    pub fn ticket_roles(&self, role: &str) -> &[String] {
        self.roles.get(role).map(|role| role.ticket_roles.as_slice()).unwrap_or_default()
    }

    /// What roles may do at paths that depend on the session, by role and template.
    #[must_use]
    pub fn templates(&self) -> &OrdMap<String, OrdMap<PathTemplate, PathPermissions>> {
        &self.templates
    }

    /// The quotas, by the path whose branches they limit.
    #[must_use]
    pub fn quotas(&self) -> &OrdMap<String, Quota> {
        &self.quotas
    }

    /// The roles of a new session, sorted; the empty principal is the anonymous one.
    #[must_use]
    pub fn roles_of(&self, principal: &str) -> Vec<String> {
        self.roles_with(
            principal,
            match principal {
                "" => &self.allowed_roles,
                _ => self.principals.get(principal).map_or(&[][..], |one| &one.roles),
            },
        )
    }

    /// The roles of a new session to which somebody else gives these, sorted. What this store knows of a principal of the
    /// same name does not count.
    #[must_use]
    pub fn roles_with(&self, principal: &str, given: &[String]) -> Vec<String> {
        let of_all = if principal.is_empty() { &self.anonymous_roles } else { &self.named_roles };
        let mut roles: Vec<String> = of_all.iter().chain(given).cloned().collect();
        roles.sort_unstable();
        roles.dedup();
        roles.truncate(limits::ROLES_MAX);
        roles
    }

    /// Whether a client may choose this value of a session property; none: there is no rule about it.
    #[must_use]
    pub fn trusts(&self, key: &str, value: &str) -> Option<bool> {
        self.trusted.get(key).map(|trust| match trust {
            Trust::In(values) => values.iter().any(|one| one == value),
            Trust::Matches(expression) => {
                let compiled = crate::selector::whole_value(expression);
                compiled.is_ok_and(|(expression, _)| expression.is_match(value))
            }
        })
    }

    pub(super) fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    pub(super) fn paths(&self) -> &OrdMap<String, OrdMap<String, PathPermissions>> {
        &self.paths
    }

    pub(super) fn isolated(&self) -> &OrdSet<String> {
        &self.isolated
    }

    pub(super) fn reserved(&self) -> &OrdMap<String, Vec<String>> {
        &self.reserved
    }

    /// Both let every role do the same.
    #[must_use]
    pub fn permits_as(&self, other: &Self) -> bool {
        self.roles == other.roles
            && self.paths == other.paths
            && self.templates == other.templates
            // The prefix of a provider is not part of `$Subject`.
            && self.issuers.keys().eq(other.issuers.keys())
            && self.authorities.keys().eq(other.authorities.keys())
            && self.isolated == other.isolated
            && self.reserved == other.reserved
    }

    /// Sets a password as versions without scripts did, or removes the principal.
    pub(crate) fn set_password(&mut self, name: String, password: Option<String>) {
        let Some(password) = password else {
            self.principals.remove(&name);
            return;
        };
        match self.principals.get_mut(&name) {
            Some(principal) => principal.password = password,
            None => {
                let roles = vec![first_role(&name).to_owned()];
                self.principals.insert(name, Principal { password, roles, locked_by: None });
            }
        }
    }

    /// Allows or forbids clients without credentials.
    pub(crate) fn set_anonymous(&mut self, policy: AnonymousPolicy) {
        self.anonymous = policy;
    }
}

/// The role of a principal that was made by a password alone.
fn first_role(principal: &str) -> &'static str {
    match principal {
        ADMINISTRATOR => ROLE_ADMINISTRATOR,
        _ => ROLE_TOPIC_CONTROL,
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
