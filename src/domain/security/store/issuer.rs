//! The rule that trusts an issuer of JSON Web Tokens.

use std::collections::BTreeMap;

/// The part of an issuer's URL that differs between the tenants of a family. Entra ID uses the same text in its keys.
pub const TENANT_PLACEHOLDER: &str = "{tenantid}";

/// An issuer of JSON Web Tokens that log clients in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// The claim `iss` of its tokens.
    pub url: String,
    /// Sorted. A token must be for one of them.
    pub audiences: Vec<String>,
    /// The roles of all its sessions.
    pub roles: Vec<String>,
    /// A JSON Web Key Set; without it, the leader fetches the keys.
    pub keys: Option<String>,
    pub options: Box<IssuerOptions>,
}

/// The ways in which a provider differs from plain OpenID Connect.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IssuerOptions {
    /// The address of the key set, which replaces discovery.
    pub keys_url: Option<String>,
    /// Another accepted value of `iss`.
    pub alias: Option<String>,
    pub is_iss_optional: bool,
    /// The claim that is used in place of `aud`.
    pub audience_claim: Option<String>,
    /// The claim that is used in place of `sub`.
    pub subject_claim: Option<String>,
    /// The claim that fills [`TENANT_PLACEHOLDER`]. It makes the rule one for a family of issuers.
    pub tenant_claim: Option<String>,
    /// The required header `typ`.
    pub token_type: Option<String>,
    /// Claims that must have one of these values.
    pub required: BTreeMap<String, Vec<String>>,
    /// How much earlier than the real time of issue the provider sets `iat`.
    pub backdated_seconds: u16,
}

impl Issuer {
    /// The URL at which a read of the keys begins; `None` if the rule contains them.
    #[must_use]
    pub fn keys_source(&self) -> Option<&str> {
        self.keys.is_none().then(|| self.options.keys_url.as_deref().unwrap_or(&self.url))
    }

    /// Whether members at feature level 7 can parse the rule.
    pub(crate) fn is_plain(&self) -> bool {
        self.audiences.len() == 1 && *self.options == IssuerOptions::default()
    }

    /// Whether a token could name both issuers.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let mut names = self.options.alias.iter().chain([&self.url]);
        let shares_name = names
            .any(|it| *it == other.url || Some(it) == other.options.alias.as_ref())
            || self.options.is_iss_optional && other.options.is_iss_optional;
        shares_name && self.audiences.iter().any(|it| other.audiences.binary_search(it).is_ok())
    }
}
