//! JSON Web Tokens (RFC 7519): their compact form, their verification, and the identity that the rules make of the claims.
//!
//! Before the signature is verified, the claims only select one of the trusted issuers. Keys and addresses in a token's
//! header are ignored.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::Value;

use super::Identity;
use super::claims::{self, elements};
use super::key_set::{Algorithm, KeySet, withdrawn_ids};
use quorate_domain::limits::{LIST_ELEMENTS_MAX, PRINCIPAL_BYTES_MAX};
use quorate_domain::security::store::{Issuer, SecurityStore, TENANT_PLACEHOLDER};
use quorate_protocol::ErrorCode;

/// The longest token that is verified or passed to a handler. It fits into the head of an HTTP request.
pub(in crate::session::credentials) const TOKEN_BYTES_MAX: usize = 15 * 1024;
/// How far the issuer's clock may differ from this node's, in milliseconds.
const CLOCK_DIFFERENCE_MS: u64 = 60_000;
/// The latest time in a token, in seconds since 1970: the year 5138. Every time in milliseconds after 1973 is greater.
const TIME_SECONDS_MAX: f64 = 1e11;
/// Keys that are tried for one token, if identifiers are missing or repeated.
const TRIED_KEYS_MAX: usize = 4;
/// Marks a logout token, whose header need not have a type.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// Why a token is refused. The texts quote nothing from it, so they can be logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(in crate::session::credentials) enum Fault {
    #[error("the token is not known, or no longer valid")]
    Form,
    #[error("the token has more than {} bytes", TOKEN_BYTES_MAX)]
    Length,
    #[error("the token's issuer (iss) is not trusted")]
    Issuer,
    #[error("the token is for another audience (aud)")]
    Audience,
    #[error("the token's algorithm (alg) is not accepted for its key")]
    Algorithm,
    #[error("the token needs an extension (crit) that is not supported")]
    Extension,
    #[error("the token's key (kid) is not among the issuer's keys")]
    UnknownKey,
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token's subject (sub) is missing, empty or too long, or has a control character")]
    Subject,
    #[error("the token's subject (sub) must be a string")]
    SubjectType,
    #[error("the token has no expiry time (exp), or a time that is not a number")]
    Time,
    #[error("the token's times (exp, nbf, iat) must be in seconds since 1970, not milliseconds")]
    TimeUnit,
    #[error("the token is not valid yet (nbf, iat)")]
    Early,
    #[error("the token's expiry time (exp) has passed")]
    Expired,
    #[error(
        "a claim that is mapped to a list must have at most {} strings or integers",
        LIST_ELEMENTS_MAX
    )]
    List,
    #[error("the token's type (typ) is not accepted for a login")]
    Type,
    #[error("the token is bound to a key (cnf), which the cluster cannot check")]
    Bound,
    #[error("the token lacks a claim or a value that the `trust issuer` rule requires")]
    Required,
}

/// A token that is well-formed, and not verified.
pub(in crate::session::credentials) struct Token<'a> {
    pub(super) header: Value,
    pub(super) claims: Value,
    /// The encoded header and claims.
    signed: &'a str,
    signature: Vec<u8>,
}

impl Fault {
    pub(in crate::session::credentials) fn code(self) -> ErrorCode {
        if self == Self::Expired { ErrorCode::TokenExpired } else { ErrorCode::BadCredentials }
    }

    /// What is wrong with the token, and what to do about it.
    pub(in crate::session::credentials) fn explained(self) -> String {
        let remedy = match self {
            Self::Form | Self::Expired => "request a new token",
            Self::Length => "request a token with fewer claims",
            Self::Issuer => "it must equal the url of a `trust issuer` rule",
            Self::Audience => "request a token for the audience of the `trust issuer` rule",
            Self::Algorithm => {
                "sign it with RS256 to RS512, PS256 to PS512, ES256, ES384 or EdDSA, as the key allows"
            }
            Self::UnknownKey | Self::Signature => {
                "request a new token, and check that the cluster has the issuer's current keys"
            }
            Self::Extension
            | Self::List
            | Self::Subject
            | Self::SubjectType
            | Self::Time
            | Self::TimeUnit => "correct the tokens that the issuer signs",
            Self::Type | Self::Bound | Self::Required => {
                "request a bearer token of the kind that the rule describes"
            }
            Self::Early => "compare the clocks of the issuer and the nodes",
        };
        format!("{self}; {remedy}")
    }
}

impl<'a> Token<'a> {
    /// Tells this token from others without disclosing it.
    pub(in crate::session::credentials) fn digest(&self) -> String {
        let digest = ring::digest::digest(&ring::digest::SHA256, self.signed.as_bytes());
        format!("{:016x}", digest.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes))
    }

    pub(in crate::session::credentials) fn parse(text: &'a str) -> Result<Self, Fault> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(Fault::Length);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(Fault::Form)?;
        let (header, claims) = signed.split_once('.').ok_or(Fault::Form)?;
        let decode = |part: &str| BASE64.decode(part).map_err(|_| Fault::Form);
        let object = |part: &str| {
            let value = serde_json::from_slice::<Value>(&decode(part)?).ok();
            value.filter(Value::is_object).ok_or(Fault::Form)
        };
        let (header, claims) = (object(header)?, object(claims)?);
        Ok(Self { header, claims, signed, signature: decode(signature)? })
    }

    /// The trusted issuer that the token names, with the name of its rule.
    pub(in crate::session::credentials) fn issuer<'s>(
        &self,
        store: &'s SecurityStore,
    ) -> Result<(&'s str, &'s Issuer), Fault> {
        let mut named = store.issuers().filter(|(_, issuer)| self.names(issuer)).peekable();
        // A token without `iss` for another audience may be meant for an authentication handler.
        let is_known = named.peek().is_some() && self.claims.get("iss").is_some();
        let meant = named.filter(|(_, issuer)| {
            let claim = issuer.options.audience_claim.as_deref().unwrap_or("/aud");
            let audiences = claims::find(&self.claims, claim).map(elements).unwrap_or_default();
            let is_listed = |audience: &str| {
                issuer.audiences.binary_search_by(|it| it.as_str().cmp(audience)).is_ok()
            };
            audiences.iter().filter_map(Value::as_str).any(is_listed)
        });
        // The rule for one tenant takes precedence over the rule for its family.
        let nearest = meant.min_by_key(|(_, issuer)| issuer.options.tenant_claim.is_some());
        nearest.ok_or(if is_known { Fault::Audience } else { Fault::Issuer })
    }

    pub(super) fn names(&self, issuer: &Issuer) -> bool {
        if self.claims.get("iss").is_none() {
            return issuer.options.is_iss_optional;
        }
        let tenant = self.tenant(issuer);
        let mut urls = issuer.options.alias.iter().chain([&issuer.url]);
        tenant.is_some() == issuer.options.tenant_claim.is_some()
            && urls.any(|url| self.is_from(url, tenant))
    }

    fn is_from(&self, url: &str, tenant: Option<&str>) -> bool {
        let filled = tenant.map(|tenant| url.replace(TENANT_PLACEHOLDER, tenant));
        self.text("/iss") == Some(filled.as_deref().unwrap_or(url))
    }

    /// The tenant in a family of issuers. It has no colon, so the users of two tenants never share a principal.
    pub(in crate::session::credentials) fn tenant(&self, issuer: &Issuer) -> Option<&str> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let tenant = self.text(issuer.options.tenant_claim.as_deref()?)?;
        ((1..=PRINCIPAL_BYTES_MAX).contains(&tenant.len()) && tenant.bytes().all(is_legal))
            .then_some(tenant)
    }

    fn text(&self, claim: &str) -> Option<&str> {
        claims::find(&self.claims, claim)?.as_str()
    }

    /// Checks the signature, and returns the fingerprint of the key. Keys that are missing or cannot be read verify nothing.
    pub(in crate::session::credentials) fn verify(
        &self,
        keys: Option<&str>,
        tenant: Option<&str>,
    ) -> Result<String, Fault> {
        let text = |name: &str| self.header.get(name).and_then(Value::as_str);
        let algorithm = text("alg").and_then(Algorithm::parse).ok_or(Fault::Algorithm)?;
        if self.header.get("crit").is_some() {
            return Err(Fault::Extension);
        }
        let set = keys.and_then(|keys| KeySet::parse(keys).ok()).ok_or(Fault::UnknownKey)?;
        let mut keys = set.named(text("kid"));
        if keys.is_empty() {
            return Err(Fault::UnknownKey);
        }
        keys.retain(|key| key.allows(algorithm));
        if keys.is_empty() {
            return Err(Fault::Algorithm);
        }
        keys.retain(|key| {
            tenant.is_none() || key.issuer().is_none_or(|url| self.is_from(url, tenant))
        });
        keys.truncate(TRIED_KEYS_MAX);
        let message = self.signed.as_bytes();
        let signer = keys.iter().find(|key| key.has_signed(algorithm, message, &self.signature));
        signer.map(|key| key.fingerprint()).ok_or(Fault::Signature)
    }

    /// Whether the token names a key that its provider has stopped publishing.
    pub(in crate::session::credentials) fn has_withdrawn_key(&self, keys: &str) -> bool {
        self.header.get("kid").is_some_and(|id| withdrawn_ids(keys).iter().any(|it| id == it))
    }

    /// Whether [`verify`](Self::verify) fails for want of the key. It checks no signature.
    pub(in crate::session::credentials) fn lacks_key(&self, keys: Option<&str>) -> bool {
        let id = self.header.get("kid").and_then(Value::as_str);
        let is_missing = || {
            keys.and_then(|keys| KeySet::parse(keys).ok()).is_none_or(|it| it.named(id).is_empty())
        };
        // Without keys, only a fault of the header gives another result.
        self.verify(None, None) == Err(Fault::UnknownKey) && is_missing()
    }

    /// The principal of a verified token of the issuer of this name.
    pub(in crate::session::credentials) fn principal(
        &self,
        name: &str,
        issuer: &Issuer,
    ) -> Result<String, Fault> {
        let claim = issuer.options.subject_claim.as_deref().unwrap_or("/sub");
        let subject = claims::find(&self.claims, claim).ok_or(Fault::Subject)?;
        let subject = subject.as_str().ok_or(Fault::SubjectType)?;
        let principal = match self.tenant(issuer) {
            Some(tenant) => format!("{name}:{tenant}:{subject}"),
            None => format!("{name}:{subject}"),
        };
        let is_name = !subject.is_empty() && !subject.contains(char::is_control);
        (is_name && principal.len() <= PRINCIPAL_BYTES_MAX)
            .then_some(principal)
            .ok_or(Fault::Subject)
    }

    /// The identity of a verified token.
    pub(in crate::session::credentials) fn identity(
        &self,
        store: &SecurityStore,
        (name, issuer): (&str, &Issuer),
        now_ms: u64,
    ) -> Result<Identity, Fault> {
        self.check_purpose(issuer)?;
        let principal = self.principal(name, issuer)?;
        let (issued_ms, until_ms) = self.validity(now_ms)?;
        let issued_ms = issued_ms + 1_000 * u64::from(issuer.options.backdated_seconds);
        let mut roles = issuer.roles.clone();
        for (claim, value, mapped) in store.role_mappings(name) {
            if claims::has_value(&self.claims, claim, value) {
                roles.extend_from_slice(mapped);
            }
        }
        let mut properties = BTreeMap::new();
        for (source, property) in store.property_mappings(name) {
            if let Some(value) = claims::property(&self.claims, source)? {
                properties.insert(property.to_owned(), value);
            }
        }
        Ok(Identity { principal, roles, properties, issued_ms, until_ms })
    }

    /// Refuses tokens that the issuer has signed for something other than a login here (RFC 8725, section 3.11).
    fn check_purpose(&self, issuer: &Issuer) -> Result<(), Fault> {
        let normal =
            |kind: &str| kind.to_ascii_lowercase().trim_start_matches("application/").to_owned();
        let kind = normal(self.header.get("typ").and_then(Value::as_str).unwrap_or_default());
        let is_event = ["logout+jwt", "secevent+jwt"].contains(&kind.as_str())
            || self.claims.get("events").is_some_and(|events| events.get(LOGOUT_EVENT).is_some());
        if is_event || issuer.options.token_type.as_deref().is_some_and(|it| normal(it) != kind) {
            return Err(Fault::Type);
        }
        if claims::find(&self.claims, "/cnf").is_some() {
            return Err(Fault::Bound);
        }
        let is_met = issuer.options.required.iter().all(|(claim, values)| {
            values.iter().any(|value| claims::has_value(&self.claims, claim, value))
        });
        if is_met { Ok(()) } else { Err(Fault::Required) }
    }

    /// When the token was issued, and when a session that it opens now ends, in milliseconds since 1970.
    pub(super) fn validity(&self, now_ms: u64) -> Result<(u64, u64), Fault> {
        let time = |name: &str| match self.claims.get(name).map(Value::as_f64) {
            None => Ok(None),
            Some(None) => Err(Fault::Time),
            Some(Some(seconds)) if seconds > TIME_SECONDS_MAX => Err(Fault::TimeUnit),
            // A negative time becomes zero.
            Some(Some(seconds)) => Ok(Some((seconds * 1e3) as u64)),
        };
        let expires_ms = time("exp")?.ok_or(Fault::Time)?;
        let (issued_ms, from_ms) = (time("iat")?.unwrap_or(0), time("nbf")?.unwrap_or(0));
        if issued_ms.max(from_ms) > now_ms.saturating_add(CLOCK_DIFFERENCE_MS) {
            return Err(Fault::Early);
        }
        // A session whose expiry time has passed would be closed at once.
        let ends = [expires_ms, expires_ms.saturating_add(CLOCK_DIFFERENCE_MS)];
        let until_ms = ends.into_iter().find(|end| *end > now_ms).ok_or(Fault::Expired)?;
        Ok((issued_ms, until_ms))
    }
}
