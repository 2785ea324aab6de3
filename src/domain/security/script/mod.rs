//! The language in which roles, permissions and principals are written.
//!
//! One statement per line; keywords in any case, names in double quotes, in which `\"`, `\\` and `\n` stand for a
//! quote, a backslash and a line end; `#` begins a comment; items of a list are separated by spaces or commas.
//!
//! | statement | meaning |
//! |---|---|
//! | `set roles for anonymous sessions ["R" …]` | roles of every session without a principal |
//! | `set roles for named sessions ["R" …]` | roles of every session with a principal, beside its own |
//! | `set "R" permissions [P …]` | global permissions of a role |
//! | `set "R" default path permissions [P …]` | where no path decides |
//! | `set "R" path "a/b" permissions [P …]` | at this path and below |
//! | `remove "R" permissions for path "a/b"` | the path no longer decides for the role |
//! | `set "R" template "a/{$Subject}" permissions [P …]` | at the path that results for each session, and below |
//! | `remove "R" permissions for template "a/{$Subject}"` | |
//! | `set "R" ticket roles ["S" …]` | the role can give these roles to others in tickets |
//! | `set "R" assignable roles ["S" …]` | the role can give these roles to sessions, and take them away |
//! | `set "R" assignable properties ["K" …]` | the role can change these properties of templates in sessions |
//! | `limit each branch below "a" to 100 topics 1 MiB`, `remove limit below "a"` | either number may be left out |
//! | `limit each identity with role "R" to 5 connections 9 sessions 1 MiB 50 writes per second`, `remove limit for role "R"` | parts may be left out, and a count may be `unlimited` |
//! | `enable safeguard NAME`, `disable safeguard NAME` | stored rules contain them; they have no effect from feature level 9 on |
//! | `adopt safe defaults` | written by the cluster when it reaches feature level 9; stored principals get `CLIENT` in place of all named sessions |
//! | `set "R" includes ["S" …]` | the role has all that these have |
//! | `isolate path "a/b"`, `deisolate path "a/b"` | nothing above the path decides about it |
//! | `reserve shared group "G" for ["R" …]` | only these roles can be members of the group of shared subscriptions |
//! | `release shared group "G"` | every role can again |
//! | `lock "R" role by principal "N"` | only this principal can change the role |
//! | `add principal "N" "PASSWORD" ["R" …] locked by "M"` | the last two parts may be left out |
//! | `remove principal "N"` | its sessions end |
//! | `assign roles "N" ["R" …]` | in place of all that the principal had |
//! | `set password "N" "PASSWORD"` | |
//! | `verify password "N" "PASSWORD"` | the script fails if it is wrong |
//! | `allow anonymous connections ["R" …]` | with these roles beside those of anonymous sessions |
//! | `deny anonymous connections`, `abstain anonymous connections` | the latter asks the next handler |
//! | `trust client proposed property "K" if value in ["V" …]` | a client may choose these values only |
//! | `trust client proposed property "K" if value matches "EXPRESSION"` | only those that match as a whole |
//! | `ignore client proposed property "K"` | a client may not choose it |
//! | `set authentication handlers ["system" "NAME" …]` | who decides about credentials, in order |
//! | `trust authority "A" certificate "PEM" roles ["R" …]`, `remove authority "A"` | its certificates log in as `A:NAME` |
//! | `trust issuer "I" url "URL" audience "AUD" roles ["R" …] keys "JWKS"`, `remove issuer "I"` | its tokens log in as `I:SUBJECT`; the keys may be left out, and [options](super::store::IssuerOptions) may follow |
//! | `map issuer "I" claim "/c" value "V" to roles ["R" …]`, `unmap issuer "I" claim "/c" value "V"` | |
//! | `map issuer "I" claim "/c" to property "K"`, `unmap issuer "I" property "K"` | `to list` keeps several values, and `without prefix "P"` may follow |
//! | `add token "HASH" for "N" until "MILLISECONDS"` | written by the cluster; the hash is in hexadecimal digits |
//! | `remove token "HASH"`, `remove tokens of "N"` | |
//!
//! A password may be written as `hash "$argon2id$…"` instead, as scripts do that the cluster prints. The word `topic`
//! is accepted for `path`. From feature level 7 on, a hash may also be one of Mosquitto's, `$6$…` or `$7$…`.

mod lexer;
mod parse;
mod print;
mod warnings;

use super::entitlement::RoleLimits;
use super::permission::Safeguard;
use super::permission::{GlobalPermissions, PathPermissions};
use super::store::{Authority, ClaimSource, Issuer, Quota};
use super::template::PathTemplate;
use crate::topic::path::TopicPath;
pub use lexer::{quoted, with_line_feeds};

/// The start of the cluster's own password hashes.
pub(crate) const ARGON2ID: &str = "$argon2id$";

/// The units of sizes, the largest first.
const UNITS: [(&str, u64); 4] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// A parsed script.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Script {
    /// In order.
    pub statements: Vec<ScriptLine>,
}

/// One statement, and where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptLine {
    /// From 1.
    pub line: usize,
    /// Of the name that the statement is about, in characters from 1.
    pub column: usize,
    pub statement: Statement,
}

/// One change. Role and principal names are legal; see [the language](self).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Statement {
    AnonymousRoles(Vec<String>),
    NamedRoles(Vec<String>),
    Permissions {
        role: String,
        permissions: GlobalPermissions,
    },
    DefaultPermissions {
        role: String,
        permissions: PathPermissions,
    },
    PathPermissions {
        role: String,
        path: TopicPath,
        permissions: PathPermissions,
    },
    RemovePathPermissions {
        role: String,
        path: TopicPath,
    },
    Includes {
        role: String,
        roles: Vec<String>,
    },
    Isolate(TopicPath),
    Deisolate(TopicPath),
    ReserveGroup {
        group: String,
        roles: Vec<String>,
    },
    ReleaseGroup(String),
    LockRole {
        role: String,
        by: String,
    },
    AddPrincipal {
        name: String,
        password: Password,
        roles: Vec<String>,
        locked_by: Option<String>,
    },
    RemovePrincipal(String),
    AssignRoles {
        name: String,
        roles: Vec<String>,
    },
    SetPassword {
        name: String,
        password: Password,
    },
    VerifyPassword {
        name: String,
        password: String,
    },
    Anonymous {
        policy: AnonymousPolicy,
        roles: Vec<String>,
    },
    TrustProperty {
        key: String,
        trust: Trust,
    },
    IgnoreProperty(String),
    Handlers(Vec<String>),
    AddToken {
        hash: String,
        principal: String,
        until_ms: u64,
    },
    RemoveToken(String),
    RemoveTokensOf(String),
    TicketRoles {
        role: String,
        roles: Vec<String>,
    },
    AssignableProperties {
        role: String,
        keys: Vec<String>,
    },
    /// The roles that a role can give to sessions, and take from them, without `MODIFY_SECURITY`.
    AssignableRoles {
        role: String,
        roles: Vec<String>,
    },
    TemplatePermissions {
        role: String,
        template: PathTemplate,
        permissions: PathPermissions,
    },
    RemoveTemplatePermissions {
        role: String,
        template: PathTemplate,
    },
    LimitBranches {
        below: TopicPath,
        quota: Quota,
    },
    RemoveLimit(TopicPath),
    LimitIdentities {
        role: String,
        limits: RoleLimits,
    },
    SetSafeguard {
        safeguard: Safeguard,
        is_enabled: bool,
    },
    AdoptSafeDefaults,
    TrustAuthority {
        name: String,
        authority: Authority,
    },
    RemoveAuthority(String),
    TrustIssuer {
        name: String,
        issuer: Issuer,
    },
    RemoveIssuer(String),
    MapRoles {
        issuer: String,
        claim: String,
        value: String,
        roles: Vec<String>,
    },
    UnmapRoles {
        issuer: String,
        claim: String,
        value: String,
    },
    MapProperty {
        issuer: String,
        source: ClaimSource,
        property: String,
    },
    UnmapProperty {
        issuer: String,
        property: String,
    },
}

/// A password in a script.
#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    /// As a person wrote it; it never gets into the log.
    Plain(String),
    /// An argon2id PHC string, or a hash that was imported from Mosquitto.
    Hash(String),
}

/// What happens to clients without credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum AnonymousPolicy {
    /// They may connect.
    Allow,
    /// They are refused.
    #[default]
    Deny,
    /// The next handler decides.
    Abstain,
}

/// Which values of a session property a client may choose.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Trust {
    In(Vec<String>),
    /// Those that the expression matches as a whole.
    Matches(String),
}

/// Why a script is refused; none of its statements is applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {problem}")]
pub struct ScriptError {
    /// From 1.
    pub line: usize,
    /// In characters, from 1.
    pub column: usize,
    pub problem: Problem,
}

/// What is wrong with a statement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// A quoted text has no end on its line.
    #[error("the quoted text does not end on its line")]
    Unclosed,
    /// A backslash before something else.
    #[error("a backslash comes before a quote, a backslash or n")]
    Escape,
    /// A character that no statement has.
    #[error("{0:?} is not expected; names are in double quotes")]
    Character(char),
    /// Something else was due.
    #[error("{expected} is expected here, and {found} was found")]
    Expected {
        /// What can be here.
        expected: String,
        found: String,
    },
    /// No permission of that name, or not of this kind.
    #[error("{name} is not a permission {kind}; these are: {}", legal.join(", "))]
    Permission {
        name: String,
        /// "for the whole cluster" or "at a path".
        kind: &'static str,
        /// All that there are.
        legal: Vec<&'static str>,
    },
    /// Not a legal topic path.
    #[error("{path:?} is not a topic path: {reason}")]
    Path { path: String, reason: String },
    /// Not a legal template.
    #[error("{template:?} is not a template: {reason}")]
    Template { template: String, reason: String },
    /// A certificate, URL or key set with which nobody could log in.
    #[error("the {what} cannot be used: {reason}")]
    Unusable { what: &'static str, reason: String },
    /// No issuer or authority of that name.
    #[error("there is no {what} {name:?}")]
    NotTrusted { what: &'static str, name: String },
    /// An issuer and an authority would vouch for the same principals.
    #[error("an issuer and an authority cannot both have the name {0:?}")]
    ProviderExists(String),
    /// A token would belong to two issuers.
    #[error("the issuer {0:?} has the same URL and audience")]
    SameIssuer(String),
    /// An issuer or authority could log its clients in as a stored principal.
    #[error(
        "the stored principal {principal:?} would have the prefix of the issuer or authority {provider:?}"
    )]
    PrefixTaken { principal: String, provider: String },
    /// A name that is empty or too long.
    #[error("a {what} has 1 to {limit} bytes, and this has {bytes}")]
    Length {
        /// What it names.
        what: &'static str,
        /// The most it can have.
        limit: usize,
        /// What it has.
        bytes: usize,
    },
    /// The expression cannot be compiled.
    #[error("the expression is not legal: {0}")]
    Expression(String),
    /// A hash that no password can be checked against, or that takes too much memory or time.
    #[error("the hash is not a complete argon2id PHC string, or takes too much memory or time")]
    UnusableHash,
    /// The permissions change at once, but the role reaches the connected sessions in pages.
    #[error(
        "the script gives the role {0:?} to connected sessions and takes read permissions from their present roles; too many \
         sessions are connected to change at once, so some would miss messages; assign the new role beside the old one in \
         one script, and withdraw the old permissions in the next"
    )]
    InterruptsReaders(String),
    /// The principal exists already.
    #[error("the principal {0:?} exists already")]
    PrincipalExists(String),
    /// No principal of that name.
    #[error("there is no principal {0:?}")]
    NoSuchPrincipal(String),
    /// The text is left out, because it may be a token of another cluster.
    #[error(
        "there is no such token; give the token, or the hash that `quorate security show` lists for it"
    )]
    NoSuchToken,
    /// The password is not that of the principal.
    #[error("this is not the password of {0:?}")]
    WrongPassword(String),
    /// Another principal has locked it.
    #[error("the {what} {name:?} is locked: only {by:?} can change it")]
    Locked {
        /// role or principal
        what: &'static str,
        name: String,
        /// Who can change it.
        by: String,
    },
    /// A client that could log in as somebody who has locked something.
    #[error(
        "the handler {handler:?} could let its own client in as {holder:?}, who has locked a role or a principal: name it \
         after \"system\", or let {holder:?} remove the lock first"
    )]
    HandlerBeforeHolder {
        /// The new handler.
        handler: String,
        /// Who holds the lock.
        holder: String,
    },
    /// The path of a new rule looks like a pattern.
    #[error(
        "{wildcard} in the path {path:?} is not a wildcard; write the branch itself, which covers all paths below it, or use a \
         template"
    )]
    Wildcard { path: String, wildcard: &'static str },
    /// A new role is probably a misspelling of another one.
    #[error("the role {role:?} differs from the role {other:?} only in case; use one spelling")]
    SimilarRole { role: String, other: String },
    /// Users from two sources would get the same branch if they had the same name.
    #[error("{0}")]
    SharedSubject(String),
    /// A whole configuration from before feature level 9 would bring back the role that all logins had.
    #[error(
        "this would give CLIENT, which reads all topics, to every principal and every user of a handler, as before feature \
         level 9; export the rules again with `quorate security show`, or, if you mean it, first apply this one statement with \
         `quorate security apply`"
    )]
    ClientForAll,
    /// A new script tries to switch a safeguard off.
    #[error("safeguards cannot be disabled; remove this statement")]
    SafeguardDisabled,
    /// A role would include itself.
    #[error("the role {0:?} would include itself")]
    Cycle(String),
    /// More of these than the store holds.
    #[error("there can be {limit} {what} at most")]
    TooMany {
        /// What there are too many of.
        what: &'static str,
        /// The most there can be.
        limit: usize,
    },
    /// Nobody could change the configuration any more.
    #[error(
        "nobody could change the rules afterwards: keep the handler \"system\", and a principal with MODIFY_SECURITY"
    )]
    LockedOut,
}

impl Statement {
    /// Whether credentials of a principal that were right before may be wrong afterwards, or give other roles.
    #[must_use]
    pub fn may_refuse(&self, principal: &str) -> bool {
        match self {
            Self::AddPrincipal { name, .. }
            | Self::RemovePrincipal(name)
            | Self::AssignRoles { name, .. }
            | Self::SetPassword { name, .. }
            | Self::RemoveTokensOf(name) => name == principal,
            // Whose token it was is not known any more.
            Self::RemoveToken(_) | Self::Handlers(_) => true,
            Self::Anonymous { .. } | Self::AnonymousRoles(_) => principal.is_empty(),
            Self::NamedRoles(_) | Self::AdoptSafeDefaults => !principal.is_empty(),
            Self::TrustAuthority { name, .. }
            | Self::RemoveAuthority(name)
            | Self::TrustIssuer { name, .. }
            | Self::RemoveIssuer(name)
            | Self::MapRoles { issuer: name, .. }
            | Self::UnmapRoles { issuer: name, .. }
            | Self::MapProperty { issuer: name, .. }
            | Self::UnmapProperty { issuer: name, .. } => {
                principal.split_once(':').is_some_and(|(provider, _)| provider == name)
            }
            Self::Permissions { .. }
            | Self::DefaultPermissions { .. }
            | Self::PathPermissions { .. }
            | Self::RemovePathPermissions { .. }
            | Self::Includes { .. }
            | Self::Isolate(_)
            | Self::Deisolate(_)
            | Self::ReserveGroup { .. }
            | Self::ReleaseGroup(_)
            | Self::LockRole { .. }
            | Self::VerifyPassword { .. }
            | Self::TrustProperty { .. }
            | Self::IgnoreProperty(_)
            | Self::TicketRoles { .. }
            | Self::AssignableProperties { .. }
            | Self::AssignableRoles { .. }
            | Self::TemplatePermissions { .. }
            | Self::RemoveTemplatePermissions { .. }
            | Self::LimitBranches { .. }
            | Self::RemoveLimit(_)
            | Self::LimitIdentities { .. }
            | Self::SetSafeguard { .. }
            | Self::AddToken { .. } => false,
        }
    }
}

impl Script {
    /// Parses a script.
    ///
    /// # Errors
    /// [`ScriptError`]: the first thing that is wrong.
    pub fn parse(text: &str) -> Result<Self, ScriptError> {
        parse::script(text)
    }

    /// The same with `…` for each hash of a password, to be shown.
    #[must_use]
    pub fn without_secrets(mut self) -> Self {
        for ScriptLine { statement, .. } in &mut self.statements {
            if let Statement::AddPrincipal { password, .. }
            | Statement::SetPassword { password, .. } = statement
            {
                *password = Password::Hash("…".to_owned());
            }
        }
        self
    }

    /// Nothing in it is to be kept from the log: passwords are hashes.
    #[must_use]
    pub fn is_storable(&self) -> bool {
        self.statements.iter().all(|line| {
            !matches!(
                line.statement,
                Statement::AddPrincipal { password: Password::Plain(_), .. }
                    | Statement::SetPassword { password: Password::Plain(_), .. }
                    | Statement::VerifyPassword { .. }
            )
        })
    }
}

/// A fuzz target: a script. What can be parsed is printed and parsed again, and its store is restored from its own text.
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub fn fuzz_security_script(bytes: &[u8]) {
    use super::permission::PathPermission;
    use super::store::SecurityStore;

    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let script = match Script::parse(text) {
        Ok(script) => script,
        Err(error) => {
            let line = text.lines().nth(error.line - 1).expect("the error is on a line");
            assert!(error.column <= line.chars().count() + 1, "{error}");
            return;
        }
    };
    if script.is_storable() {
        let again = Script::parse(&script.to_string()).expect("a printed script is one");
        let statements = |script: &Script| -> Vec<Statement> {
            script.statements.iter().map(|line| line.statement.clone()).collect()
        };
        assert_eq!(statements(&script), statements(&again));
    }
    let Ok(store) = SecurityStore::defaults().changed(&script, "admin") else { return };
    if script.is_storable() {
        let printed = store.to_script().to_string();
        assert_eq!(SecurityStore::restore(&printed).as_ref(), Ok(&store), "{printed}");
    }
    let roles = vec!["CLIENT".to_owned(), "R".to_owned()];
    let rights = store.rights(&roles);
    for path in ["", "a", "a/b", "a/b/c"] {
        for permission in PathPermission::ALL {
            let (permitted, _rule) = store.explain(&roles, *permission, path);
            assert_eq!(rights.may(*permission, path), permitted, "{permission} {path}");
        }
    }
}
