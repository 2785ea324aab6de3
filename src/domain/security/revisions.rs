//! The changes of the security store, and the store after each of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::Vector;

use super::logins::Logins;
use super::script::{Password, Script, ScriptError, ScriptLine, Statement, quoted};
use super::store::{ConsoleTokens, Leniency, SecurityStore};
use crate::id::Index;
use crate::limits;

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// Chosen by who asked for it; zero: by nobody.
    pub id: u64,
    /// Rises by one with each change.
    pub version: u64,
    /// The command that made it.
    pub at: Index,
    /// The leader's wall clock then, in milliseconds since 1970.
    pub wall_time_ms: u64,
    /// Who made it; empty: the cluster.
    pub principal: String,
    /// The store was replaced by what the script makes.
    pub replaces: bool,
    /// What was changed, passwords as hashes.
    pub script: Arc<str>,
}

/// The store, and how it came to be. The newest revisions are kept, and the store before them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionedStore {
    /// Both stores are shared, because each view of the state would otherwise copy their lists of roles.
    store: Arc<SecurityStore>,
    base: Arc<SecurityStore>,
    revisions: Vector<Revision>,
    /// The newest version; zero before the first change.
    version: u64,
    /// How often the permissions of roles have changed.
    rights_version: u32,
    logins: Logins,
}

impl Default for VersionedStore {
    fn default() -> Self {
        let store = SecurityStore::defaults();
        Self::restored(store.clone(), store, Vector::new(), 0, 0)
    }
}

impl VersionedStore {
    /// One that was written to a snapshot.
    pub(crate) fn restored(
        store: SecurityStore,
        base: SecurityStore,
        revisions: Vector<Revision>,
        version: u64,
        rights_version: u32,
    ) -> Self {
        let (store, base) = (Arc::new(store), Arc::new(base));
        Self { store, base, revisions, version, rights_version, logins: Logins::default() }
    }

    /// The store as it is now.
    #[must_use]
    pub fn store(&self) -> &SecurityStore {
        &self.store
    }

    /// The store before the oldest revision that is kept.
    #[must_use]
    pub fn base(&self) -> &SecurityStore {
        &self.base
    }

    /// The newest version; zero before the first change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// How often the permissions of roles have changed.
    #[must_use]
    pub fn rights_version(&self) -> u32 {
        self.rights_version
    }

    /// Fetched keys and revocations, which have no versions.
    #[must_use]
    pub fn logins(&self) -> &Logins {
        &self.logins
    }

    pub(crate) fn logins_mut(&mut self) -> &mut Logins {
        &mut self.logins
    }

    pub(crate) fn console_tokens_mut(&mut self) -> &mut ConsoleTokens {
        Arc::make_mut(&mut self.store).console_tokens_mut()
    }

    /// Takes the rules of a restored state's or a new cluster's feature level. The versions before a kept rise remain lenient.
    pub(crate) fn follow_level(&mut self, leniency: Leniency) {
        let rise = Statement::AdoptSafeDefaults.to_string();
        let has_risen =
            self.revisions.iter().any(|it| it.principal.is_empty() && *it.script == rise);
        let of_base = if has_risen { Leniency::ALL } else { leniency };
        for (store, leniency) in [(&mut self.store, leniency), (&mut self.base, of_base)] {
            let store = Arc::make_mut(store);
            store.leniency = leniency;
            if self.version == 0 {
                store.follow_defaults(leniency);
            }
        }
    }

    /// Makes the revision with which a cluster reaches the level of safe defaults.
    pub(crate) fn adopt_safe_defaults(&mut self, at: Index, wall_time_ms: u64) {
        let (version, script) = (self.version + 1, Statement::AdoptSafeDefaults.to_string().into());
        let principal = String::new();
        let revision =
            Revision { id: 0, version, at, wall_time_ms, principal, replaces: false, script };
        // It is refused only if the last administrator has no room for `CLIENT`, and depends on that role.
        if self.change(revision).is_err() {
            self.follow_level(Leniency::default());
        }
    }

    /// Takes the quotas of other rules, without a new version.
    pub(crate) fn adopt_quotas(&mut self, other: &SecurityStore) {
        Arc::make_mut(&mut self.store).adopt_quotas(other);
    }

    /// The share of the state hash of all that has no versions.
    pub(crate) fn logins_hash(&self) -> u64 {
        self.logins.hash().wrapping_add(self.store.console_tokens().hash())
    }

    /// Computes the same from nothing.
    pub(crate) fn recomputed_logins_hash(&self) -> u64 {
        self.logins.recomputed_hash().wrapping_add(self.store.console_tokens().recomputed_hash())
    }

    /// The kept changes, oldest first.
    pub fn revisions(&self) -> impl DoubleEndedIterator<Item = &Revision> {
        self.revisions.iter()
    }

    /// Whether changes after an entry of the log may have changed a principal, or revoked its credentials.
    #[must_use]
    pub fn has_changed_since(&self, entry: u64, principal: &str) -> bool {
        // Only stored principals log in to the console.
        self.logins.last_logout() > entry && self.store.principal(principal).is_some()
            || self.is_revoked_since(entry, principal)
            || self.have_rules_changed_since(entry, principal)
    }

    fn is_revoked_since(&self, entry: u64, principal: &str) -> bool {
        // The user of a ticket depends on its backend.
        let backend =
            principal.split_once(':').map(|(name, _)| name).filter(|_| !self.store.is_lenient());
        let mut records =
            backend.into_iter().chain([principal]).filter_map(|it| self.logins.revocation(it));
        records.any(|record| record.entry > entry)
    }

    /// Whether versions of the rules after an entry of the log may have changed a principal.
    pub(crate) fn have_rules_changed_since(&self, entry: u64, principal: &str) -> bool {
        if self.may_lack(entry) {
            return true;
        }
        let mut newer = self.revisions.iter().rev().take_while(|one| one.at.entry() > entry);
        let concerns = |line: &ScriptLine| line.statement.may_refuse(principal);
        // A long script is only read if it may have such a statement.
        let name = quoted(principal);
        let provider = principal.split_once(':').map(|(provider, _)| quoted(provider));
        let may_concern = |line: &str| {
            let of_all = ["remove token", "set authentication", "set roles for", "adopt"];
            line.contains(&name)
                || provider.as_ref().is_some_and(|provider| line.contains(provider.as_str()))
                || line.ends_with(']') && line.contains(" anonymous connections")
                || line.ends_with("anonymous connections")
                || of_all.iter().any(|start| line.starts_with(start))
        };
        newer.any(|one| {
            let is_read = || one.script.lines().any(may_concern);
            let read = || Script::parse(&one.script).unwrap_or_default().statements;
            one.replaces || is_read() && read().iter().any(concerns)
        })
    }

    /// The same for a principal that has shown no token: those of others do not concern it.
    #[must_use]
    pub fn has_changed_beyond_tokens_since(&self, entry: u64, principal: &str) -> bool {
        self.is_revoked_since(entry, principal)
            || self.may_permit_otherwise_since(entry)
                && self.have_rules_changed_since(entry, principal)
    }

    /// Whether what clients may do may have changed after an entry of the log. Tokens come and go and change nothing.
    #[must_use]
    pub fn may_permit_otherwise_since(&self, entry: u64) -> bool {
        let is_newer = |one: &Revision| one.at.entry() > entry;
        let of_token =
            |line: &str| line.starts_with("add token") || line.starts_with("remove token");
        let permits = |one: &Revision| one.replaces || !one.script.lines().all(of_token);
        self.may_lack(entry)
            || self.revisions.iter().rev().take_while(|one| is_newer(one)).any(permits)
    }

    /// Whether revisions after an entry of the log may have been dropped.
    fn may_lack(&self, entry: u64) -> bool {
        let oldest = self.revisions.front();
        oldest.is_some_and(|oldest| oldest.at.entry() > entry && oldest.version > 1)
    }

    /// The store right after a version; none if the changes after it are no longer kept.
    #[must_use]
    pub fn at(&self, version: u64) -> Option<SecurityStore> {
        if version == self.version {
            return Some(self.store().clone());
        }
        let first = self.revisions.front()?.version;
        let wanted = (version + 1).checked_sub(first)?;
        let mut store = self.base().clone();
        for revision in self.revisions.iter().take(usize::try_from(wanted).ok()?) {
            store = result(&store, revision).ok()?;
        }
        (version < self.version).then_some(store)
    }

    /// The rules that a revision makes of the rules before it. They share all that it has not changed.
    #[must_use]
    pub fn after(before: &SecurityStore, revision: &Revision) -> Option<SecurityStore> {
        result(before, revision).ok()
    }

    /// Makes a change.
    ///
    /// # Errors
    /// [`ScriptError`]; nothing is changed then.
    pub(crate) fn change(&mut self, revision: Revision) -> Result<(), ScriptError> {
        let store = result(&self.store, &revision)?;
        if !store.permits_as(&self.store) {
            self.rights_version = self.rights_version.wrapping_add(1);
        }
        self.logins.follow(&store);
        self.store = Arc::new(store);
        self.version = revision.version;
        self.revisions.push_back(revision);
        while self.is_over()
            && let Some(oldest) = self.revisions.pop_front()
        {
            if let Ok(base) = result(&self.base, &oldest) {
                self.base = Arc::new(base);
            }
        }
        Ok(())
    }

    /// Changes the store of a cluster whose members cannot all read revisions.
    pub(crate) fn change_unversioned(&mut self, change: impl FnOnce(&mut SecurityStore)) {
        change(Arc::make_mut(&mut self.store));
        self.base = Arc::clone(&self.store);
    }

    /// Replaces hashes, by principal and former hash, in all versions. The history then keeps no weak hash, and its revisions
    /// still lead to the store.
    pub(crate) fn replace_hashes(&mut self, hashes: &BTreeMap<(&str, &str), &str>) {
        for store in [&mut self.store, &mut self.base].map(Arc::make_mut) {
            for (&(name, former), &hash) in hashes {
                if store.principal(name).is_some_and(|one| one.password == former) {
                    store.set_password(name.to_owned(), Some(hash.to_owned()));
                }
            }
        }
        for revision in self.revisions.iter_mut().filter(|one| one.script.contains("hash")) {
            let Ok(mut script) = Script::parse(&revision.script) else { continue };
            for line in &mut script.statements {
                if let Statement::AddPrincipal { name, password: Password::Hash(hash), .. }
                | Statement::SetPassword { name, password: Password::Hash(hash) } =
                    &mut line.statement
                    && let Some(new) =
                        hashes.get(&(name.as_str(), hash.as_str())).map(|new| (*new).to_owned())
                {
                    *hash = new;
                }
            }
            revision.script = script.to_string().into();
        }
    }

    /// See [`SecurityStore::with_withdrawals`]. Revocations and fetched keys follow too.
    pub(crate) fn with_withdrawals(
        &self,
        before: &Self,
        after: &Self,
        at: Index,
        wall_time_ms: u64,
    ) -> (Self, Vec<String>) {
        let (store, mut kept) = self.store.with_withdrawals(&before.store, &after.store);
        let mut next = self.clone();
        if self.version.max(after.version) == 0 {
            next.base = Arc::new(store.clone());
        } else if !kept.is_empty() {
            let (version, script) = (self.version + 1, store.to_script().to_string().into());
            let revision = Revision {
                id: 0,
                version,
                at,
                wall_time_ms,
                principal: String::new(),
                replaces: true,
                script,
            };
            // A script that is too long, or that changes a locked principal, begins the history anew.
            if revision.script.len() > limits::SCRIPT_BYTES_MAX
                || next.change(revision.clone()).is_err()
            {
                next.revisions =
                    Vector::unit(Revision { replaces: false, script: "".into(), ..revision });
                let mut base = store.clone();
                *base.console_tokens_mut() = ConsoleTokens::default();
                (next.base, next.version) = (Arc::new(base), version);
                next.rights_version = self.rights_version.wrapping_add(1);
            }
        }
        for (principal, record) in after.logins.revocations() {
            if ![before, self].iter().any(|it| it.logins.revocation(principal) == Some(record)) {
                next.logins.set_revocation(principal, Some(record));
                // A principal that stays removed has its line already.
                if self.store.principal(principal).is_none() || store.principal(principal).is_some()
                {
                    kept.push(format!("the credentials of {} stay revoked", quoted(principal)));
                }
            }
        }
        for (issuer, keys) in
            after.logins.key_sets().filter(|(name, keys)| before.logins.key_set(name) != Some(keys))
        {
            next.logins.set_key_set(issuer, Some(keys.clone()));
        }
        next.logins.follow(&store);
        next.store = Arc::new(store);
        (next, kept)
    }

    /// Whether a principal, its backend or its provider was removed or revoked since the `former` store.
    pub(crate) fn has_dismissed(&self, former: &Self, principal: &str) -> bool {
        let standing = |it: &Self| (it.store.knows(principal), it.logins.revocation(principal));
        standing(self) != standing(former)
    }

    fn is_over(&self) -> bool {
        let bytes: usize = self.revisions.iter().map(|one| one.script.len()).sum();
        self.revisions.len() > limits::REVISIONS_MAX
            || (bytes > limits::REVISIONS_BYTES_MAX && self.revisions.len() > 1)
    }
}

/// The store after a revision.
fn result(store: &SecurityStore, revision: &Revision) -> Result<SecurityStore, ScriptError> {
    let script = Script::parse(&revision.script)?;
    match revision.replaces {
        true => store.replaced(&script, &revision.principal),
        false => store.changed(&script, &revision.principal),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_that_was_dropped_may_have_changed_any_principal() {
        let mut versions = VersionedStore::default();
        let mut change = |entry: u64| {
            let revision = Revision {
                id: 0,
                version: entry,
                at: Index::new(entry, 0),
                wall_time_ms: 0,
                principal: String::new(),
                replaces: false,
                script: "set \"R\" permissions []".into(),
            };
            versions.change(revision).unwrap();
            versions.clone()
        };
        let last = limits::REVISIONS_MAX as u64;
        for entry in 1..last {
            change(entry);
        }
        let all_kept = change(last);
        assert!(!all_kept.has_changed_since(0, "ann"));
        let one_dropped = change(last + 1);
        assert!(one_dropped.has_changed_since(1, "ann"));
        assert!(!one_dropped.has_changed_since(2, "ann"));
    }

    #[test]
    fn permissions_may_have_changed_and_tokens_do_not_count() {
        let mut versions = VersionedStore::default();
        let mut change = |entry: u64, script: &str| {
            versions
                .change(Revision {
                    id: 0,
                    version: versions.version() + 1,
                    at: Index::new(entry, 0),
                    wall_time_ms: 0,
                    principal: String::new(),
                    replaces: false,
                    script: script.into(),
                })
                .unwrap();
            versions.clone()
        };
        let isolated = change(5, "isolate path \"a\"");
        assert!(isolated.may_permit_otherwise_since(4) && !isolated.may_permit_otherwise_since(5));
        let without_token = change(8, "remove token \"0a\"");
        assert!(!without_token.may_permit_otherwise_since(5));
        assert!(without_token.has_changed_since(5, "ann"));
        assert!(!without_token.has_changed_beyond_tokens_since(5, "ann"));
        let added = change(9, "add principal \"ann\" hash \"$argon2id$x\" []");
        assert!(added.has_changed_beyond_tokens_since(5, "ann"));
        assert!(!added.has_changed_beyond_tokens_since(8, "bob"));
        for entry in 10..10 + limits::REVISIONS_MAX as u64 {
            change(entry, "remove token \"0a\"");
        }
        let full = change(999, "remove token \"0a\"");
        assert!(full.may_permit_otherwise_since(8) && !full.may_permit_otherwise_since(100));
    }
}
