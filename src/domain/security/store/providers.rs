//! Identity providers: issuers of JSON Web Tokens, and certificate authorities of devices.
//!
//! A provider named `corp` vouches for the principals that begin with `corp:`, so no stored principal has such a name.
//! Certificates and keys are only text here. The gateway checks them before a script enters the log.

use imbl::OrdMap;

use super::execution::check_count;
use super::{Issuer, SecurityStore};
use crate::limits;
use crate::security::script::{Problem, Statement};

/// A certificate authority whose certificates log clients in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority {
    /// In PEM format.
    pub certificate: String,
    /// All roles of its sessions.
    pub roles: Vec<String>,
    /// The kind of subject alternative name that replaces the common name: `uri`, `dns` or `email`.
    pub alternative_name: Option<&'static str>,
}

/// How a session property is taken from a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimSource {
    /// A JSON pointer, or the name of a claim that has a colon.
    pub claim: String,
    /// Only values with this prefix count, and it is removed from them.
    pub prefix: Option<String>,
    pub is_list: bool,
}

/// An issuer with the mappings of its claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MappedIssuer {
    pub(super) issuer: Issuer,
    /// By claim and value.
    roles: OrdMap<(String, String), Vec<String>>,
    /// Claims, by property.
    properties: OrdMap<String, ClaimSource>,
}

impl SecurityStore {
    /// The trusted authorities, by name.
    pub fn authorities(&self) -> impl Iterator<Item = (&str, &Authority)> {
        self.authorities.iter().map(|(name, authority)| (name.as_str(), authority))
    }

    /// The authority of a name.
    #[must_use]
    pub fn authority(&self, name: &str) -> Option<&Authority> {
        self.authorities.get(name)
    }

    /// The trusted issuers, by name.
    pub fn issuers(&self) -> impl Iterator<Item = (&str, &Issuer)> {
        self.issuers.iter().map(|(name, mapped)| (name.as_str(), &mapped.issuer))
    }

    /// The issuer of a name.
    #[must_use]
    pub fn issuer(&self, name: &str) -> Option<&Issuer> {
        self.issuers.get(name).map(|mapped| &mapped.issuer)
    }

    /// Whether the keys of an issuer are fetched, and from this URL.
    #[must_use]
    pub fn fetches_keys(&self, issuer: &str, url: &str) -> bool {
        self.issuer(issuer).is_some_and(|issuer| issuer.keys_source() == Some(url))
    }

    /// Claim, value and roles of each mapping of an issuer to roles.
    pub fn role_mappings<'a>(
        &'a self,
        issuer: &str,
    ) -> impl Iterator<Item = (&'a str, &'a str, &'a [String])> + use<'a> {
        let mappings = self.issuers.get(issuer).into_iter().flat_map(|mapped| mapped.roles.iter());
        mappings.map(|((claim, value), roles)| (claim.as_str(), value.as_str(), roles.as_slice()))
    }

    /// Claim and property of each mapping of an issuer to a property.
    pub fn property_mappings<'a>(
        &'a self,
        issuer: &str,
    ) -> impl Iterator<Item = (&'a ClaimSource, &'a str)> + use<'a> {
        let mapped = self.issuers.get(issuer).into_iter();
        let mappings = mapped.flat_map(|mapped| mapped.properties.iter());
        mappings.map(|(property, claim)| (claim, property.as_str()))
    }

    /// The provider and the subject of a principal, if it has the prefix of a trusted issuer or authority.
    #[must_use]
    pub fn split_external<'a>(&self, principal: &'a str) -> Option<(&'a str, &'a str)> {
        principal.split_once(':').filter(|(name, _)| self.roles_of_provider(name).is_some())
    }

    /// The roles that the provider of a principal gives to all its sessions; none if the principal has no provider.
    #[must_use]
    pub fn provided_roles(&self, principal: &str) -> Option<&[String]> {
        self.roles_of_provider(principal.split_once(':')?.0)
    }

    pub(super) fn roles_of_provider(&self, name: &str) -> Option<&[String]> {
        let of_issuer = self.issuer(name).map(|issuer| issuer.roles.as_slice());
        of_issuer.or_else(|| self.authority(name).map(|authority| authority.roles.as_slice()))
    }

    pub(super) fn trust_authority(
        &mut self,
        name: String,
        authority: Authority,
    ) -> Result<(), Problem> {
        if !self.authorities.contains_key(&name) {
            self.check_new_provider(&name)?;
            check_count(self.authorities.len(), limits::AUTHORITIES_MAX, "authorities")?;
        }
        self.authorities.insert(name, authority);
        Ok(())
    }

    pub(super) fn remove_authority(&mut self, name: String) -> Result<(), Problem> {
        match self.authorities.remove(&name) {
            Some(_) => Ok(()),
            None => Err(Problem::NotTrusted { what: "authority", name }),
        }
    }

    pub(super) fn trust_issuer(&mut self, name: String, issuer: Issuer) -> Result<(), Problem> {
        let same = self.issuers().find(|(other, known)| *other != name && known.overlaps(&issuer));
        if let Some((other, _)) = same {
            return Err(Problem::SameIssuer(other.to_owned()));
        }
        if let Some(known) = self.issuers.get_mut(&name) {
            known.issuer = issuer;
            return Ok(());
        }
        self.check_new_provider(&name)?;
        check_count(self.issuers.len(), limits::ISSUERS_MAX, "issuers")?;
        let (roles, properties) = (OrdMap::new(), OrdMap::new());
        self.issuers.insert(name, MappedIssuer { issuer, roles, properties });
        Ok(())
    }

    pub(super) fn remove_issuer(&mut self, name: String) -> Result<(), Problem> {
        match self.issuers.remove(&name) {
            Some(_) => Ok(()),
            None => Err(Problem::NotTrusted { what: "issuer", name }),
        }
    }

    /// Sets or removes the roles for a claim and its value.
    pub(super) fn map_roles(
        &mut self,
        issuer: &str,
        condition: (String, String),
        roles: Option<Vec<String>>,
    ) -> Result<(), Problem> {
        let mappings = &mut self.issuer_mut(issuer)?.roles;
        match roles {
            Some(roles) => mappings.insert(condition, roles),
            None => mappings.remove(&condition),
        };
        self.check_mappings()
    }

    /// Sets or removes the claim of a property.
    pub(super) fn map_property(
        &mut self,
        issuer: &str,
        property: String,
        claim: Option<ClaimSource>,
    ) -> Result<(), Problem> {
        let mappings = &mut self.issuer_mut(issuer)?.properties;
        match claim {
            Some(claim) => mappings.insert(property, claim),
            None => mappings.remove(&property),
        };
        self.check_mappings()
    }

    fn issuer_mut(&mut self, name: &str) -> Result<&mut MappedIssuer, Problem> {
        let unknown = || Problem::NotTrusted { what: "issuer", name: name.to_owned() };
        self.issuers.get_mut(name).ok_or_else(unknown)
    }

    fn check_mappings(&self) -> Result<(), Problem> {
        let counts = self.issuers.values().map(|one| one.roles.len() + one.properties.len());
        let others = counts.sum::<usize>().saturating_sub(1);
        check_count(others, limits::CLAIM_MAPPINGS_MAX, "mappings of claims")
    }

    fn check_new_provider(&self, name: &str) -> Result<(), Problem> {
        if self.roles_of_provider(name).is_some() {
            return Err(Problem::ProviderExists(name.to_owned()));
        }
        let prefix = format!("{name}:");
        match self.principals.get_next(prefix.as_str()) {
            Some((principal, _)) if principal.starts_with(&prefix) => Err(Problem::PrefixTaken {
                principal: principal.clone(),
                provider: name.to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// Gives the providers of an earlier version the credentials that they have `now`: a key may have been replaced because it
    /// has leaked. Providers that were removed since remain only `with_removed`.
    pub(super) fn keep_credentials(&mut self, now: &Self, with_removed: bool) {
        for (name, mut authority) in std::mem::take(&mut self.authorities) {
            match now.authority(&name) {
                Some(present) => authority.certificate.clone_from(&present.certificate),
                None if with_removed => {}
                None => continue,
            }
            self.authorities.insert(name, authority);
        }
        for (name, mut mapped) in std::mem::take(&mut self.issuers) {
            match now.issuer(&name) {
                Some(present) => {
                    let roles = std::mem::take(&mut mapped.issuer.roles);
                    mapped.issuer = Issuer { roles, ..present.clone() };
                }
                None if with_removed => {}
                None => continue,
            }
            self.issuers.insert(name, mapped);
        }
    }

    /// Appends the statements that make the providers.
    pub(super) fn push_providers(&self, all: &mut Vec<Statement>) {
        all.extend(self.authorities().map(|(name, authority)| Statement::TrustAuthority {
            name: name.to_owned(),
            authority: authority.clone(),
        }));
        for (name, issuer) in self.issuers() {
            all.push(Statement::TrustIssuer { name: name.to_owned(), issuer: issuer.clone() });
            all.extend(self.role_mappings(name).map(|(claim, value, roles)| Statement::MapRoles {
                issuer: name.to_owned(),
                claim: claim.to_owned(),
                value: value.to_owned(),
                roles: roles.to_vec(),
            }));
            all.extend(self.property_mappings(name).map(|(source, property)| {
                let [issuer, property] = [name, property].map(str::to_owned);
                Statement::MapProperty { issuer, source: source.clone(), property }
            }));
        }
    }
}
