//! From statements to a text that can be parsed again.

use std::fmt;

use super::{AnonymousPolicy, Password, Script, Statement, Trust, UNITS, quoted};
use crate::security::entitlement::{RoleLimits, UNLIMITED};
use crate::security::store::{Authority, Issuer, Quota};

/// The statements, one per line, as they can be parsed again.
impl fmt::Display for Script {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.statements.iter().try_for_each(|line| writeln!(formatter, "{}", line.statement))
    }
}

struct Names<'a>(&'a [String]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.0.iter().map(|name| quoted(name)).collect();
        write!(formatter, "[{}]", names.join(" "))
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AnonymousRoles(roles) => {
                write!(to, "set roles for anonymous sessions {}", Names(roles))
            }
            Self::NamedRoles(roles) => write!(to, "set roles for named sessions {}", Names(roles)),
            Self::Permissions { role, permissions } => {
                write!(to, "set {} permissions {permissions}", quoted(role))
            }
            Self::DefaultPermissions { role, permissions } => {
                write!(to, "set {} default path permissions {permissions}", quoted(role))
            }
            Self::PathPermissions { role, path, permissions } => {
                let (role, path) = (quoted(role), quoted(path.as_str()));
                write!(to, "set {role} path {path} permissions {permissions}")
            }
            Self::RemovePathPermissions { role, path } => {
                let (role, path) = (quoted(role), quoted(path.as_str()));
                write!(to, "remove {role} permissions for path {path}")
            }
            Self::Includes { role, roles } => {
                write!(to, "set {} includes {}", quoted(role), Names(roles))
            }
            Self::TicketRoles { role, roles } => {
                write!(to, "set {} ticket roles {}", quoted(role), Names(roles))
            }
            Self::TemplatePermissions { role, template, permissions } => {
                let (role, template) = (quoted(role), quoted(template.as_str()));
                write!(to, "set {role} template {template} permissions {permissions}")
            }
            Self::RemoveTemplatePermissions { role, template } => {
                let (role, template) = (quoted(role), quoted(template.as_str()));
                write!(to, "remove {role} permissions for template {template}")
            }
            Self::LimitBranches { below, quota } => {
                write!(to, "limit each branch below {} to {quota}", quoted(below.as_str()))
            }
            Self::LimitIdentities { role, limits } if *limits == RoleLimits::default() => {
                write!(to, "remove limit for role {}", quoted(role))
            }
            Self::LimitIdentities { role, limits } => {
                write!(to, "limit each identity with role {} to {limits}", quoted(role))
            }
            Self::SetSafeguard { safeguard, is_enabled } => {
                write!(
                    to,
                    "{} safeguard {safeguard}",
                    if *is_enabled { "enable" } else { "disable" }
                )
            }
            Self::AdoptSafeDefaults => to.write_str("adopt safe defaults"),
            Self::RemoveLimit(below) => write!(to, "remove limit below {}", quoted(below.as_str())),
            Self::Isolate(path) => write!(to, "isolate path {}", quoted(path.as_str())),
            Self::Deisolate(path) => write!(to, "deisolate path {}", quoted(path.as_str())),
            Self::ReserveGroup { group, roles } => {
                write!(to, "reserve shared group {} for {}", quoted(group), Names(roles))
            }
            Self::ReleaseGroup(group) => write!(to, "release shared group {}", quoted(group)),
            Self::LockRole { role, by } => {
                write!(to, "lock {} role by principal {}", quoted(role), quoted(by))
            }
            Self::AddPrincipal { name, password, roles, locked_by } => {
                write!(to, "add principal {} {password} {}", quoted(name), Names(roles))?;
                match locked_by {
                    Some(by) => write!(to, " locked by {}", quoted(by)),
                    None => Ok(()),
                }
            }
            Self::RemovePrincipal(name) => write!(to, "remove principal {}", quoted(name)),
            Self::AssignRoles { name, roles } => {
                write!(to, "assign roles {} {}", quoted(name), Names(roles))
            }
            Self::SetPassword { name, password } => {
                write!(to, "set password {} {password}", quoted(name))
            }
            Self::VerifyPassword { name, .. } => {
                write!(to, "verify password {} \"…\"", quoted(name))
            }
            Self::Anonymous { policy, roles } => match policy {
                AnonymousPolicy::Allow => {
                    write!(to, "allow anonymous connections {}", Names(roles))
                }
                AnonymousPolicy::Deny => to.write_str("deny anonymous connections"),
                AnonymousPolicy::Abstain => to.write_str("abstain anonymous connections"),
            },
            Self::TrustProperty { key, trust } => {
                write!(to, "trust client proposed property {} if value ", quoted(key))?;
                match trust {
                    Trust::In(values) => write!(to, "in {}", Names(values)),
                    Trust::Matches(expression) => write!(to, "matches {}", quoted(expression)),
                }
            }
            Self::IgnoreProperty(key) => {
                write!(to, "ignore client proposed property {}", quoted(key))
            }
            Self::Handlers(names) => write!(to, "set authentication handlers {}", Names(names)),
            Self::AddToken { hash, principal, until_ms } => {
                write!(
                    to,
                    "add token {} for {} until \"{until_ms}\"",
                    quoted(hash),
                    quoted(principal)
                )
            }
            Self::RemoveTokensOf(name) => write!(to, "remove tokens of {}", quoted(name)),
            Self::RemoveToken(hash) => write!(to, "remove token {}", quoted(hash)),
            Self::TrustAuthority {
                name,
                authority: Authority { certificate, roles, alternative_name },
            } => {
                let (name, certificate, roles) = (quoted(name), quoted(certificate), Names(roles));
                write!(to, "trust authority {name} certificate {certificate} roles {roles}")?;
                alternative_name.iter().try_for_each(|kind| write!(to, " subject {kind}"))
            }
            Self::RemoveAuthority(name) => write!(to, "remove authority {}", quoted(name)),
            Self::TrustIssuer { name, issuer } => {
                write!(to, "trust issuer {} {issuer}", quoted(name))
            }
            Self::RemoveIssuer(name) => write!(to, "remove issuer {}", quoted(name)),
            Self::MapRoles { issuer, claim, value, roles } => {
                let (issuer, claim, value) = (quoted(issuer), quoted(claim), quoted(value));
                let roles = Names(roles);
                write!(to, "map issuer {issuer} claim {claim} value {value} to roles {roles}")
            }
            Self::UnmapRoles { issuer, claim, value } => {
                let (issuer, claim, value) = (quoted(issuer), quoted(claim), quoted(value));
                write!(to, "unmap issuer {issuer} claim {claim} value {value}")
            }
            Self::MapProperty { issuer, source, property } => {
                let [issuer, claim, property] =
                    [issuer, &source.claim, property].map(|it| quoted(it));
                let kind = if source.is_list { "list" } else { "property" };
                write!(to, "map issuer {issuer} claim {claim} to {kind} {property}")?;
                source.prefix.iter().try_for_each(|it| write!(to, " without prefix {}", quoted(it)))
            }
            Self::AssignableRoles { role, roles } => {
                write!(to, "set {} assignable roles {}", quoted(role), Names(roles))
            }
            Self::AssignableProperties { role, keys } => {
                write!(to, "set {} assignable properties {}", quoted(role), Names(keys))
            }
            Self::UnmapProperty { issuer, property } => {
                write!(to, "unmap issuer {} property {}", quoted(issuer), quoted(property))
            }
        }
    }
}

impl fmt::Display for Issuer {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { url, audiences, roles, keys, options } = self;
        // Members at feature level 7 cannot parse a list of audiences.
        let values = |values: &[String]| match values {
            [only] => quoted(only),
            several => Names(several).to_string(),
        };
        write!(to, "url {} audience {} roles {}", quoted(url), values(audiences), Names(roles))?;
        for (words, text) in [
            ("alias", &options.alias),
            ("audience claim", &options.audience_claim),
            ("subject claim", &options.subject_claim),
            ("tenant claim", &options.tenant_claim),
            ("type", &options.token_type),
            ("keys from", &options.keys_url),
            ("keys", keys),
        ] {
            text.iter().try_for_each(|text| write!(to, " {words} {}", quoted(text)))?;
        }
        for (claim, accepted) in &options.required {
            write!(to, " require claim {} value {}", quoted(claim), values(accepted))?;
        }
        if options.is_iss_optional {
            to.write_str(" optional iss")?;
        }
        match options.backdated_seconds {
            0 => Ok(()),
            seconds => write!(to, " backdated {seconds} seconds"),
        }
    }
}

impl fmt::Display for Password {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(_) => formatter.write_str("\"…\""),
            Self::Hash(hash) => write!(formatter, "hash {}", quoted(hash)),
        }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Password(…)")
    }
}

impl fmt::Display for RoleLimits {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = |count: Option<u64>, what: &str| match count? {
            UNLIMITED => Some(format!("unlimited {what}")),
            count => Some(format!("{count} {what}")),
        };
        let parts = [
            counted(self.connections, "connections"),
            counted(self.sessions, "sessions"),
            self.bytes.map(|_| Quota { topics: None, bytes: self.bytes }.to_string()),
            counted(self.writes, "writes per second"),
        ];
        to.write_str(&parts.into_iter().flatten().collect::<Vec<_>>().join(" "))
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topics = self.topics.map(|count| format!("{count} topics"));
        let size = self.bytes.and_then(|bytes| {
            let (name, unit) = UNITS.into_iter().find(|(_, unit)| bytes.is_multiple_of(*unit))?;
            Some(format!("{} {name}", bytes / unit))
        });
        let parts: Vec<String> = topics.into_iter().chain(size).collect();
        to.write_str(&parts.join(" "))
    }
}
