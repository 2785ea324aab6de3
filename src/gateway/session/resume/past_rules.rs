//! Finds out whether the changes of the security rules that a resuming session has missed concern its roles.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use quorate_domain::id::Index;
use quorate_domain::security::revisions::{Revision, VersionedStore};
use quorate_domain::security::store::SecurityStore;

/// A session that has missed more changes is reset.
const CHANGES_MAX: usize = 16;
const ROLE_SETS_MAX: usize = 256;

/// The recent changes by their commands and identifiers. A fleet misses the same changes, so each is examined only once.
#[derive(Debug, Default)]
pub(crate) struct PastRules(Mutex<BTreeMap<(Index, u64), Change>>);

#[derive(Debug)]
struct Change {
    before: SecurityStore,
    after: SecurityStore,
    changes_permissions: bool,
    concerns: BTreeMap<Vec<String>, bool>,
}

impl Change {
    /// The result of the `previous` change saves a replay of the history, and a separate copy of the rules.
    fn of(
        rules: &VersionedStore,
        previous: Option<SecurityStore>,
        revision: &Revision,
    ) -> Option<Self> {
        let before = previous.or_else(|| rules.at(revision.version.checked_sub(1)?))?;
        let after = VersionedStore::after(&before, revision)?;
        let changes_permissions = !after.permits_as(&before);
        Some(Self { before, after, changes_permissions, concerns: BTreeMap::new() })
    }
}

impl PastRules {
    /// The rules that were in force after a command, if they have changed since, but not too often. It parses scripts, so it must not
    /// run on a worker.
    pub(crate) fn after_command(
        &self,
        rules: &VersionedStore,
        index: Index,
    ) -> Option<SecurityStore> {
        let later = rules.revisions().rev().take_while(|it| it.at > index);
        let (newer, next) = later.enumerate().last().filter(|(newer, _)| *newer < CHANGES_MAX)?;
        let last_seen = rules.revisions().rev().nth(newer + 1);
        if last_seen.is_none() && next.version > 1 {
            return None;
        }
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while known.len() > CHANGES_MAX {
            known.pop_first();
        }
        let previous = last_seen.and_then(|it| Some(known.get(&(it.at, it.id))?.after.clone()));
        let key = (next.at, next.id);
        let change = known.remove(&key).or_else(|| Change::of(rules, previous, next))?;
        Some(known.entry(key).or_insert(change).before.clone())
    }

    /// Counts the changes of permissions after a command. It returns `None` if one of them concerns the roles, or if they do not
    /// explain all `configuration_events` since then. It parses scripts, so it must not run on a worker.
    pub(super) fn unrelated_changes(
        &self,
        rules: &VersionedStore,
        after: Index,
        configuration_events: usize,
        roles: &[String],
    ) -> Option<u32> {
        let missed: Vec<_> = rules.revisions().rev().take_while(|it| it.at > after).collect();
        if missed.len() != configuration_events || missed.len() > CHANGES_MAX {
            return None;
        }
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while known.len() > CHANGES_MAX {
            known.pop_first();
        }
        let last_seen = rules.revisions().rev().nth(missed.len());
        let mut previous = last_seen.and_then(|it| Some(known.get(&(it.at, it.id))?.after.clone()));
        let mut count = 0;
        for revision in missed.into_iter().rev() {
            let key = (revision.at, revision.id);
            let change = known.remove(&key).or_else(|| Change::of(rules, previous, revision))?;
            let Change { before, after, changes_permissions, concerns } =
                known.entry(key).or_insert(change);
            previous = Some(after.clone());
            if !*changes_permissions {
                continue;
            }
            if concerns.len() > ROLE_SETS_MAX {
                concerns.clear();
            }
            let differ = || before.rights(roles) != after.rights(roles);
            if *concerns.entry(roles.to_vec()).or_insert_with(differ) {
                return None;
            }
            count += 1;
        }
        Some(count)
    }
}
