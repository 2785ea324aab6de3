//! What a change of the rules, a revocation or a logout means for the sessions that were opened before it.
//!
//! All users of one issuer, authority or backend are treated alike, and so are all users of handlers. The size of these
//! consequences therefore follows the rules, however many principals have sessions.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use crate::id::SessionId;
use crate::limits::ROLES_MAX;
use crate::session::profile::{Profile, TOKEN_DIGEST};
use crate::session::wills::Will;

/// The consequences of one command. Snapshots store them as CBOR.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Consequences {
    /// For the principals that are treated differently from others with their prefix.
    #[n(0)]
    pub(crate) principals: BTreeMap<String, Verdict>,
    /// For the users of an issuer, authority or backend, by its name.
    #[n(1)]
    pub(crate) sources: BTreeMap<String, Verdict>,
    /// For all other principals with a prefix.
    #[n(2)]
    pub(crate) prefixed: Verdict,
    /// For all other principals without one.
    #[n(3)]
    pub(crate) plain: Verdict,
    /// The end and the digest of each withdrawn token, by principal.
    #[n(4)]
    pub(crate) tokens: BTreeMap<String, BTreeSet<(u64, String)>>,
    /// The digests of the withdrawn tokens that may have signed tickets, by backend.
    #[n(5)]
    pub(crate) backends: BTreeMap<String, BTreeSet<String>>,
    /// A session to which nothing happens.
    #[n(6)]
    pub(crate) spared: Option<u64>,
    /// The permissions of roles have changed, so sessions may lose wills and locks.
    #[n(7)]
    pub(crate) changes_permissions: bool,
    /// No index finds the sessions that end or get other roles, so all have to be visited.
    #[n(8)]
    pub(crate) needs_all_sessions: bool,
    /// A property with which any session ends.
    #[n(9)]
    pub(crate) fatal_property: Option<String>,
}

/// What happens to the sessions of a principal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Verdict {
    #[default]
    #[n(0)]
    Stay,
    #[n(1)]
    Change(#[n(0)] RoleChange),
    #[n(2)]
    End(#[n(0)] Ending),
}

/// Why a session ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Ending {
    /// Its credentials were withdrawn. Its will is published.
    #[n(0)]
    Withdrawal,
    /// Its stored principal was removed. Its will is published only if it is a message, because the device would otherwise be shown
    /// as online for ever.
    #[n(1)]
    Removal,
}

impl Ending {
    pub(crate) fn deletes(self, will: &Will) -> bool {
        self == Self::Removal && !will.is_message()
    }
}

/// What one or more changes do to a session.
#[derive(Debug, Default)]
pub(crate) struct Fate {
    /// Its new roles, sorted. A session that ends has them until then.
    pub(crate) roles: Option<Vec<String>>,
    pub(crate) ending: Option<Ending>,
    /// Its will and its locks have to be checked against its rights.
    pub(crate) needs_review: bool,
}

/// How the roles of a principal's sessions, views, policies and mappings change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct RoleChange {
    #[n(0)]
    pub(crate) lost: BTreeSet<String>,
    #[n(1)]
    pub(crate) got: BTreeSet<String>,
    /// The roles that the earlier rules gave to each of its logins.
    #[n(2)]
    pub(crate) former: Vec<String>,
}

impl RoleChange {
    /// Whether the holder of these roles gets the new ones. A handler may have let in somebody else of the same name, with other roles.
    pub(crate) fn benefits(&self, roles: &[String]) -> bool {
        self.former.iter().all(|role| roles.contains(role))
    }
}

impl Consequences {
    /// Whether nothing happens to any session.
    pub(crate) fn is_empty(&self) -> bool {
        !self.needs_all_sessions && !self.changes_permissions && self.tokens.is_empty()
    }

    /// Adds these consequences to the fate of a session. One that `awaits_login` is not ended with its own token, because its client
    /// has to show other credentials anyway.
    pub(crate) fn decide(
        &self,
        id: SessionId,
        profile: &Profile,
        awaits_login: bool,
        fate: &mut Fate,
    ) {
        if fate.ending.is_some() || self.spared == Some(id.0) {
            return;
        }
        fate.needs_review |= self.changes_permissions;
        let is_fatal =
            self.fatal_property.as_ref().is_some_and(|it| profile.properties.contains_key(it));
        match self.verdict(&profile.principal) {
            Verdict::End(ending) => fate.ending = Some(*ending),
            _ if is_fatal
                || self.has_lost_backend(profile)
                || !awaits_login && self.has_lost_token(profile) =>
            {
                fate.ending = Some(Ending::Withdrawal);
            }
            Verdict::Change(change) => {
                let former = fate.roles.as_deref().unwrap_or(&profile.roles);
                let roles = roles_after(change, former);
                if roles != former {
                    fate.needs_review = true;
                    fate.roles = Some(roles).filter(|it| it[..] != profile.roles[..]);
                }
            }
            Verdict::Stay => {}
        }
    }

    /// What happens to the sessions of a principal.
    pub(crate) fn verdict(&self, principal: &str) -> &Verdict {
        self.principals.get(principal).unwrap_or_else(|| match principal.split_once(':') {
            Some((source, _)) => self.sources.get(source).unwrap_or(&self.prefixed),
            None => &self.plain,
        })
    }

    fn has_lost_token(&self, profile: &Profile) -> bool {
        let Some(tokens) = self.tokens.get(&profile.principal[..]) else { return false };
        let Some(until_ms) = profile.valid_until_ms() else { return false };
        // A session from an earlier release has no digest, and is known only by the principal and the end of its token.
        let own = digest_of(profile);
        let first = tokens.range((until_ms, own.unwrap_or_default().to_owned())..).next();
        first.is_some_and(|(end, digest)| *end == until_ms && own.is_none_or(|it| it == digest))
    }

    /// A user inherits the digest from its backend, but may have an earlier end.
    fn has_lost_backend(&self, profile: &Profile) -> bool {
        let digests = profile.principal.split_once(':').and_then(|it| self.backends.get(it.0));
        digests.is_some_and(|all| digest_of(profile).is_some_and(|own| all.contains(own)))
    }
}

fn digest_of(profile: &Profile) -> Option<&str> {
    profile.properties.get(TOKEN_DIGEST)
}

/// A session without room for the new roles only loses the old ones.
fn roles_after(change: &RoleChange, former: &[String]) -> Vec<String> {
    let kept = || former.iter().filter(|role| !change.lost.contains(*role));
    let got = change.got.iter().filter(|_| change.benefits(former));
    let all: BTreeSet<&String> = kept().chain(got).collect();
    if all.len() > ROLES_MAX {
        kept().cloned().collect()
    } else {
        all.into_iter().cloned().collect()
    }
}
