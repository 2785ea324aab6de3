//! Reconstructs recent versions of the security rules, for sessions that have missed their changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use quorate_domain::id::Index;
use quorate_domain::security::identity::Identity;
use quorate_domain::security::revisions::{Revision, VersionedStore};
use quorate_domain::security::rights::{Rights, RoleRights};
use quorate_domain::security::store::SecurityStore;

/// A session that has missed more changes is reset.
const CHANGES_MAX: usize = 16;
const ROLE_SETS_MAX: usize = 256;
/// Rights can be large, so a change keeps them for fewer sets of roles.
const RIGHTS_MAX: usize = 8;

/// The recent changes by their commands and identifiers. A fleet misses the same changes, so each is examined only once.
#[derive(Debug, Default)]
pub(crate) struct PastRules(Mutex<BTreeMap<(Index, u64), Change>>);

#[derive(Debug)]
struct Change {
    before: SecurityStore,
    after: SecurityStore,
    changes_permissions: bool,
    concerns: BTreeMap<Vec<String>, bool>,
    rights_before: BTreeMap<Vec<String>, RoleRights>,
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
        Some(Self {
            before,
            after,
            changes_permissions,
            concerns: BTreeMap::new(),
            rights_before: BTreeMap::new(),
        })
    }
}

impl PastRules {
    /// The first revision after a command; `None` if it is too old to be undone, or if there is none.
    pub(crate) fn next_revision(rules: &VersionedStore, index: Index) -> Option<&Revision> {
        let later = rules.revisions().rev().take_while(|it| it.at > index).take(CHANGES_MAX + 1);
        let (newer, next) = later.enumerate().last().filter(|(newer, _)| *newer < CHANGES_MAX)?;
        (next.version == 1 || rules.revisions().rev().nth(newer + 1).is_some()).then_some(next)
    }

    /// The rights of an identity before a revision, if another session has just needed the same roles. It never waits.
    pub(crate) fn known_rights_before(
        &self,
        revision: &Revision,
        identity: Identity<'_>,
    ) -> Option<Arc<Rights>> {
        let known = self.0.try_lock()?;
        let change = known.get(&(revision.at, revision.id))?;
        Some(change.rights_before.get(identity.roles())?.clone().bound_to(&change.before, identity))
    }

    /// The rights of an identity before a revision. It parses scripts, so it must not run on a worker.
    pub(crate) fn rights_before(
        &self,
        rules: &VersionedStore,
        revision: &Revision,
        identity: Identity<'_>,
    ) -> Option<Arc<Rights>> {
        let mut known = self.0.lock();
        while known.len() > CHANGES_MAX {
            known.pop_first();
        }
        let last_seen = rules.revisions().rev().find(|it| it.version < revision.version);
        let previous = last_seen.and_then(|it| Some(known.get(&(it.at, it.id))?.after.clone()));
        let key = (revision.at, revision.id);
        let change = known.remove(&key).or_else(|| Change::of(rules, previous, revision))?;
        let Change { before, rights_before, .. } = known.entry(key).or_insert(change);
        if rights_before.len() > RIGHTS_MAX {
            rights_before.clear();
        }
        let roles = identity.roles();
        let rights =
            rights_before.entry(roles.to_vec()).or_insert_with(|| before.role_rights(roles));
        Some(rights.clone().bound_to(before, identity))
    }

    /// Counts the changes of permissions after a command. It returns `None` if one of them concerns the roles or `changes_tree`,
    /// or if they cannot all be undone. It parses scripts, so it must not run on a worker.
    pub(super) fn unrelated_changes(
        &self,
        rules: &VersionedStore,
        after: Index,
        roles: &[String],
        changes_tree: impl Fn(&SecurityStore, &SecurityStore) -> bool,
    ) -> Option<u32> {
        let missed: Vec<_> = rules.revisions().rev().take_while(|it| it.at > after).collect();
        let is_complete = missed.is_empty() || Self::next_revision(rules, after).is_some();
        if !is_complete {
            return None;
        }
        let mut known = self.0.lock();
        while known.len() > CHANGES_MAX {
            known.pop_first();
        }
        let last_seen = rules.revisions().rev().nth(missed.len());
        let mut previous = last_seen.and_then(|it| Some(known.get(&(it.at, it.id))?.after.clone()));
        let mut count = 0;
        for revision in missed.into_iter().rev() {
            let key = (revision.at, revision.id);
            let change = known.remove(&key).or_else(|| Change::of(rules, previous, revision))?;
            let Change { before, after, changes_permissions, concerns, .. } =
                known.entry(key).or_insert(change);
            previous = Some(after.clone());
            if !*changes_permissions {
                continue;
            }
            if concerns.len() > ROLE_SETS_MAX {
                concerns.clear();
            }
            let differ = || before.rights(roles) != after.rights(roles);
            if *concerns.entry(roles.to_vec()).or_insert_with(differ) || changes_tree(before, after)
            {
                return None;
            }
            count += 1;
        }
        Some(count)
    }
}
