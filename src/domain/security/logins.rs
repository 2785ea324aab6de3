//! What logins depend on beside the rules: the keys that were fetched from issuers, and revocations.
//!
//! Both change without a version of the rules, so no rollback restores a key or lifts a revocation.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use super::store::SecurityStore;
use crate::hash::{ItemKind, ItemSum, digest, item};

/// Fetched keys and revocations. A clone is O(1).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Logins {
    key_sets: OrdMap<String, KeySet>,
    revocations: OrdMap<String, Revocation>,
    /// The newest entry of the log that has ended a console login; zero before the first.
    last_logout: u64,
    /// Of the key sets and the revocations.
    sum: ItemSum,
}

/// The public keys that the leader has fetched from an issuer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySet {
    /// The issuer's URL at that time.
    pub url: String,
    /// A JSON Web Key Set.
    pub keys: Arc<str>,
    /// When the keys last changed, in milliseconds since 1970.
    pub changed_ms: u64,
}

/// Which tokens or certificates of one principal are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Revocation {
    /// All that were issued until this time, in milliseconds since 1970.
    pub before_ms: u64,
    /// Newer ones are refused too.
    pub is_blocked: bool,
    /// The entry of the log that last changed this record.
    pub entry: u64,
}

impl Logins {
    /// The keys that were fetched from an issuer.
    #[must_use]
    pub fn key_set(&self, issuer: &str) -> Option<&KeySet> {
        self.key_sets.get(issuer)
    }

    /// All fetched keys, by issuer.
    pub fn key_sets(&self) -> impl Iterator<Item = (&str, &KeySet)> {
        self.key_sets.iter().map(|(issuer, keys)| (issuer.as_str(), keys))
    }

    /// The record of a principal.
    #[must_use]
    pub fn revocation(&self, principal: &str) -> Option<Revocation> {
        self.revocations.get(principal).copied()
    }

    /// All records, by principal.
    pub fn revocations(&self) -> impl Iterator<Item = (&str, Revocation)> {
        self.revocations.iter().map(|(principal, record)| (principal.as_str(), *record))
    }

    /// The records after this principal, or all records, by principal.
    pub fn revocations_after<'a>(
        &'a self,
        after: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a str, Revocation)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.revocations.range::<_, str>((from, Bound::Unbounded));
        later.map(|(principal, record)| (principal.as_str(), *record))
    }

    /// How many records there are.
    #[must_use]
    pub fn revocations_len(&self) -> usize {
        self.revocations.len()
    }

    /// Whether credentials that were issued at this time are revoked. Without a time, they are older than any revocation.
    #[must_use]
    pub fn refuses(&self, principal: &str, issued_ms: Option<u64>) -> bool {
        self.revocation(principal).is_some_and(|record| {
            record.is_blocked || issued_ms.is_none_or(|issued_ms| issued_ms <= record.before_ms)
        })
    }

    /// The newest entry of the log that has ended a console login; zero before the first.
    #[must_use]
    pub fn last_logout(&self) -> u64 {
        self.last_logout
    }

    pub(crate) fn set_last_logout(&mut self, entry: u64) {
        self.last_logout = entry;
    }

    /// Replaces or deletes the keys of an issuer.
    pub(crate) fn set_key_set(&mut self, issuer: &str, keys: Option<KeySet>) {
        if let Some(former) = self.key_sets.remove(issuer) {
            self.sum.remove(key_set_item(issuer, &former));
        }
        if let Some(keys) = keys {
            self.sum.add(key_set_item(issuer, &keys));
            self.key_sets.insert(issuer.to_owned(), keys);
        }
    }

    /// Replaces or deletes the record of a principal.
    pub(crate) fn set_revocation(&mut self, principal: &str, record: Option<Revocation>) {
        if let Some(former) = self.revocations.remove(principal) {
            self.sum.remove(revocation_item(principal, former));
        }
        if let Some(record) = record {
            self.sum.add(revocation_item(principal, record));
            self.revocations.insert(principal.to_owned(), record);
        }
    }

    /// Deletes the keys that did not come from where these rules fetch them.
    pub(super) fn follow(&mut self, store: &SecurityStore) {
        let stale = self.key_sets().filter(|(issuer, keys)| !store.fetches_keys(issuer, &keys.url));
        let stale: Vec<String> = stale.map(|(issuer, _)| issuer.to_owned()).collect();
        for issuer in stale {
            self.set_key_set(&issuer, None);
        }
    }

    /// The part's share of the state hash; zero while it is empty.
    pub(super) fn hash(&self) -> u64 {
        self.sum.value().wrapping_add(self.logout_item())
    }

    /// Computes the same from nothing.
    pub(super) fn recomputed_hash(&self) -> u64 {
        let keys = self.key_sets().map(|(issuer, keys)| key_set_item(issuer, keys));
        let records = self.revocations().map(|(name, record)| revocation_item(name, record));
        let sum: ItemSum = keys.chain(records).collect();
        sum.value().wrapping_add(self.logout_item())
    }

    fn logout_item(&self) -> u64 {
        match self.last_logout {
            0 => 0,
            entry => item(ItemKind::Logout, [entry]),
        }
    }
}

fn key_set_item(issuer: &str, set: &KeySet) -> u64 {
    let texts: [&str; 3] = [issuer, &set.url, &set.keys];
    let [issuer, url, keys] = texts.map(|text| digest(text.as_bytes()));
    item(ItemKind::KeySet, [issuer, url, keys, set.changed_ms])
}

fn revocation_item(principal: &str, record: Revocation) -> u64 {
    let Revocation { before_ms, is_blocked, entry } = record;
    let principal = digest(principal.as_bytes());
    item(ItemKind::Revocation, [principal, before_ms, u64::from(is_blocked), entry])
}
