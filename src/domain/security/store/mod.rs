//! Who may connect, and what roles may do: everything that scripts change.

mod changes;
mod console_tokens;
mod execution;
mod issuer;
mod locks;
mod providers;
mod quotas;
mod role_names;
mod safeguards;
mod standing;
mod subjects;
mod to_script;
mod trust;
mod withdrawals;

use imbl::{OrdMap, OrdSet};

pub(crate) use self::console_tokens::ConsoleTokens;
pub use self::issuer::{Issuer, IssuerOptions, TENANT_PLACEHOLDER};
use self::providers::MappedIssuer;
pub use self::providers::{Authority, ClaimSource};
pub use self::quotas::Quota;
pub(crate) use self::standing::RoleChanges;
use self::subjects::SharedSubjects;
use self::trust::TrustedValues;
use super::entitlement::RoleLimits;
use super::permission::Safeguards;
use super::permission::{GlobalPermissions, PathPermissions};
use super::script::{AnonymousPolicy, Script};
use super::template::PathTemplate;
use crate::limits;

/// The principal that is created with the cluster.
pub const ADMINISTRATOR: &str = "admin";
/// The role that may do everything.
pub const ROLE_ADMINISTRATOR: &str = "ADMINISTRATOR";
/// The role of sessions without credentials.
pub const ROLE_ANONYMOUS: &str = "ANONYMOUS";
/// The role that reads topics and sends requests.
pub const ROLE_CLIENT: &str = "CLIENT";
/// The role of those that write topics.
pub const ROLE_TOPIC_CONTROL: &str = "TOPIC_CONTROL";
/// The handler that checks the passwords of this store.
pub const SYSTEM_HANDLER: &str = "system";
/// The property of a session whose principal has been removed from this store. Such a session ends when a principal of the
/// same name is added. Only the feature levels 7 and 8 set it.
pub const PRINCIPAL_REMOVED: &str = "$PrincipalRemoved";

/// The rules of a new cluster, without principals.
const DEFAULTS: &str = r#"
set roles for anonymous sessions ["ANONYMOUS"]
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
    trusted: OrdMap<String, TrustedValues>,
    handlers: Vec<String>,
    tokens: OrdMap<String, Token>,
    authorities: OrdMap<String, Authority>,
    issuers: OrdMap<String, MappedIssuer>,
    /// Those that scripts have enabled.
    safeguards: Safeguards,
    /// Follows from the other fields.
    shared_subjects: SharedSubjects,
    /// Follows from the feature level, so it is not part of the script that makes the store.
    pub(super) leniency: Leniency,
    /// Not part of the script that makes the store.
    console_tokens: ConsoleTokens,
}

/// What an earlier feature level allows. A store outside a cluster allows none of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each one follows a rule of the feature level")]
pub(crate) struct Leniency {
    pub(crate) has_optional_safeguards: bool,
    pub(crate) has_open_templates: bool,
    pub(crate) gives_client_role: bool,
    pub(crate) shares_subjects: bool,
    pub(crate) ignores_wildcards: bool,
    pub(crate) maps_chosen_properties: bool,
}

impl Leniency {
    /// Of every feature level before the safe defaults.
    pub(super) const ALL: Self = Self {
        has_optional_safeguards: true,
        has_open_templates: true,
        gives_client_role: true,
        shares_subjects: true,
        ignores_wildcards: true,
        maps_chosen_properties: true,
    };
}

/// What a role may do where no path decides.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Role {
    pub(super) global: Option<GlobalPermissions>,
    pub(super) paths: Option<PathPermissions>,
    pub(super) includes: Vec<String>,
    pub(super) limits: RoleLimits,
    ticket_roles: Vec<String>,
    /// Properties of templates that the role can change in sessions without `MODIFY_SECURITY`.
    pub(super) assignable: Vec<String>,
    /// Roles that the role can give to sessions, and take from them, without `MODIFY_SECURITY`.
    pub(super) assignable_roles: Vec<String>,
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

    /// The hash of the console token of a principal that has this [digest](Token::digest).
    #[must_use]
    pub fn console_token_of(&self, principal: &str, digest: &str) -> Option<&str> {
        let mut hashes = self.console_tokens.hashes_of(principal).map(String::as_str);
        hashes.find(|hash| Token::digest(hash) == digest)
    }

    /// The tokens of the rules and of console logins, with their hashes.
    pub(crate) fn all_tokens(&self) -> impl Iterator<Item = (&str, &Token)> {
        let of_rules = self.tokens.iter().map(|(hash, token)| (hash.as_str(), token));
        of_rules.chain(self.console_tokens.iter())
    }

    pub(crate) fn console_tokens(&self) -> &ConsoleTokens {
        &self.console_tokens
    }

    pub(super) fn console_tokens_mut(&mut self) -> &mut ConsoleTokens {
        &mut self.console_tokens
    }

    /// Whether a name such as `shop:ann` belongs to the users of a stored principal that has ticket roles.
    #[must_use]
    pub fn is_ticket_user(&self, principal: &str) -> bool {
        let Some((backend, _)) = principal.split_once(':') else { return false };
        self.principal(principal).is_none()
            && self.principal(backend).is_some()
            && self.roles_of(backend).iter().any(|role| !self.ticket_roles(role).is_empty())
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
        // `ANONYMOUS` reads every topic, so it is only for those who were given no role.
        let is_replaced =
            principal.is_empty() && !given.is_empty() && !self.leniency.gives_client_role;
        let of_all = of_all.iter().filter(|role| !is_replaced || *role != ROLE_ANONYMOUS);
        let mut roles: Vec<String> = of_all.chain(given).cloned().collect();
        roles.sort_unstable();
        roles.dedup();
        roles.truncate(limits::ROLES_MAX);
        roles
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

    /// Whether the rules are read as the feature levels before the safe defaults read them.
    pub(crate) fn is_lenient(&self) -> bool {
        self.leniency != Leniency::default()
    }

    /// Makes these the default rules of a feature level. Until the first revision, snapshots hold only the passwords.
    pub(super) fn follow_defaults(&mut self, leniency: Leniency) {
        self.named_roles =
            Vec::from_iter(leniency.gives_client_role.then(|| ROLE_CLIENT.to_owned()));
    }

    /// Gives `CLIENT` to each stored principal instead of to all named sessions, if those have it.
    fn give_client_role_explicitly(&mut self) {
        if !self.gives_client_role_to_all() {
            return;
        }
        self.named_roles.retain(|role| role != ROLE_CLIENT);
        let principals = std::mem::take(&mut self.principals).into_iter();
        let with_client = principals.map(|(name, mut principal)| {
            add_role(&mut principal.roles, ROLE_CLIENT);
            (name, principal)
        });
        self.principals = with_client.collect();
    }

    /// Lists `ANONYMOUS` among the roles of allowed anonymous connections, if they have it beside others.
    fn give_anonymous_role_explicitly(&mut self) {
        if !self.allowed_roles.is_empty()
            && self.anonymous_roles.iter().any(|it| it == ROLE_ANONYMOUS)
        {
            add_role(&mut self.allowed_roles, ROLE_ANONYMOUS);
        }
    }

    /// Whether sessions of any principal get `CLIENT`, including the users of authentication handlers.
    pub(crate) fn gives_client_role_to_all(&self) -> bool {
        self.named_roles.iter().any(|role| role == ROLE_CLIENT)
    }

    /// Whether a client other than the cluster decides on logins.
    #[must_use]
    pub fn has_control_handlers(&self) -> bool {
        self.handlers.iter().any(|handler| handler != SYSTEM_HANDLER)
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
            && self.safeguards == other.safeguards
            && self.leniency == other.leniency
            && (self.leniency.shares_subjects || self.shared_subjects == other.shared_subjects)
            && (self.leniency.maps_chosen_properties || self.trusted == other.trusted)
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

/// Adds a role if there is room for it. The list stays sorted, as the parser of its script would make it.
fn add_role(roles: &mut Vec<String>, role: &str) {
    if let Err(place) = roles.binary_search_by(|it| it.as_str().cmp(role))
        && roles.len() < limits::ROLES_MAX
    {
        roles.insert(place, role.to_owned());
    }
}

/// The role of a principal that was made by a password alone.
fn first_role(principal: &str) -> &'static str {
    match principal {
        ADMINISTRATOR => ROLE_ADMINISTRATOR,
        _ => ROLE_TOPIC_CONTROL,
    }
}
