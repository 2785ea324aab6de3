//! Session trees: at which paths a session sees which topics.
//!
//! Every session sees the topic tree, unless branch mappings say otherwise. A mapping belongs to a branch of the session
//! tree; of its rows `session filter → branch of the topic tree` the first whose filter matches the session counts:
//!
//! ```text
//! path p of the session tree → the mappings at p and above it, the longest path first:
//!     the first one with a row for the session: the topic at the row's branch + the rest of p
//!     none has a row for it:                    the topic at p
//! ```
//!
//! The tree of a session is a function of the replicated state, so it is the same on every node. Sessions read topics
//! through it; they write topics at the topics' own paths.

mod mapping;
mod past;
#[cfg(test)]
mod tests;
mod tree;
mod vouched;

use std::sync::Arc;

use imbl::OrdMap;

pub use self::mapping::{BranchMapping, MappingAuthor, MappingError, MappingRow};
pub use self::past::{PastTree, TreeChange};
pub use self::tree::{SessionTree, TreePart, TreeParts};
pub(crate) use self::vouched::can_be_chosen;
use crate::effect::{Effect, Event, SessionChange};
use crate::hash::{ItemKind, ItemSum, item};
use crate::limits::Limit;
use crate::outcome::Rejection;
use crate::security::revisions::VersionedStore;
use crate::security::rights::KnownRights;
use crate::security::store::SecurityStore;
use crate::session::filter::Filtered;
use crate::session::profile::{ASSIGNED, GRANTED, Profile};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;

/// Estimated memory of what a change copies of the maps below, in bytes.
const COPIED_BYTES: usize = 4 * 1024;

/// The branch mappings of the cluster.
#[derive(Debug, Clone, Default)]
pub struct SessionTrees {
    /// How often they have changed.
    version: u32,
    mappings: OrdMap<TopicPath, Arc<BranchMapping>>,
    /// The properties that their filters name, each with the number of mappings that do.
    keys: OrdMap<Arc<str>, u32>,
    /// Estimated memory of them.
    bytes: usize,
    /// Of the rows as they apply.
    sum: ItemSum,
    authors: ItemSum,
}

/// Each change has another version, so the hash tells all apart. Past mappings are rebuilt without their authors.
impl PartialEq for SessionTrees {
    fn eq(&self, other: &Self) -> bool {
        (self.version, self.sum) == (other.version, other.sum)
    }
}

impl Eq for SessionTrees {}

impl SessionTrees {
    /// There is no mapping: every session sees the topic tree.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.mappings.is_empty()
    }

    /// How often they have changed.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Estimated memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The mappings, including suspended ones, in the order of their branches.
    pub fn iter(&self) -> impl Iterator<Item = &BranchMapping> {
        self.mappings.values().map(AsRef::as_ref)
    }

    /// The mapping of a branch.
    #[must_use]
    pub fn get(&self, branch: &TopicPath) -> Option<&BranchMapping> {
        self.mappings.get(branch).map(AsRef::as_ref)
    }

    /// The tree of a session; none: it sees the topic tree.
    #[must_use]
    pub fn of(&self, session: &impl Filtered, store: &SecurityStore) -> Option<Arc<SessionTree>> {
        if self.is_empty() {
            return None;
        }
        let branches = self.iter().filter_map(|mapping| {
            Some((mapping.branch().clone(), mapping.target_for(session, store)?))
        });
        SessionTree::new(branches.collect()).map(Arc::new)
    }

    /// Puts a mapping in place of that of its branch; one without rows only removes that. False: nothing has changed.
    pub(crate) fn put(&mut self, mapping: BranchMapping) -> Result<bool, Rejection> {
        let former = self.get(mapping.branch());
        let is_same = match former {
            Some(former) => former.is_same_as(&mapping),
            None => mapping.rows().is_empty(),
        };
        if is_same {
            return Ok(false);
        }
        let former_bytes = former.map_or(0, BranchMapping::bytes);
        let is_new = former.is_none();
        // A change that only shrinks is always accepted.
        let grows = mapping.bytes() > former_bytes;
        let bytes = self.bytes - former_bytes + mapping.bytes();
        if grows {
            Limit::BranchMappingBytes.check(bytes)?;
        }
        if is_new {
            Limit::BranchMappings.check(self.mappings.len() + 1)?;
        }
        self.remove(mapping.branch());
        if !mapping.rows().is_empty() {
            self.insert(mapping);
        }
        self.version = self.version.wrapping_add(1);
        Ok(true)
    }

    /// Gives mappings the authors that `changed` returns. That suspends none of them before the next [review](Self::review).
    pub(crate) fn change_authors(
        &mut self,
        changed: impl Fn(&BranchMapping) -> Option<MappingAuthor>,
    ) {
        let changes: Vec<_> =
            self.iter().filter_map(|it| Some((it.branch().clone(), changed(it)?))).collect();
        for (branch, author) in changes {
            self.set_author(&branch, author);
        }
    }

    /// Suspends the mappings whose authors may not expose their targets, and resumes the others. For sessions, that is one change
    /// of the mappings.
    pub(crate) fn review(&mut self, security: &VersionedStore) -> Option<Effect> {
        let (former, mut known, mut kept) = (self.clone(), KnownRights::default(), 0);
        for mapping in former.iter() {
            let Some(author) = mapping.author() else { continue };
            let is_suspended =
                mapping.forbidden_target(&known.of(security, author.identity())).is_some();
            if is_suspended != author.is_suspended {
                kept += former.bytes_after_change(mapping.branch());
                self.set_author(mapping.branch(), MappingAuthor { is_suspended, ..author.clone() });
            }
        }
        (kept > 0).then(|| {
            self.version = self.version.wrapping_add(1);
            Effect::BranchMappings { former: Arc::new(former), kept }
        })
    }

    fn set_author(&mut self, branch: &TopicPath, author: MappingAuthor) {
        if let Some(mapping) = self.get(branch).cloned() {
            self.remove(branch);
            self.insert(mapping.by(Some(author)));
        }
    }

    /// Whether a filter names a property.
    pub(crate) fn names(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    /// The mappings after so many changes; `None` if two are for one branch, or one has no rows.
    #[must_use]
    pub fn of_version(version: u32, mappings: Vec<BranchMapping>) -> Option<Self> {
        let mut trees = Self { version, ..Self::default() };
        mappings.into_iter().all(|mapping| trees.restore(mapping)).then_some(trees)
    }

    /// Undoes the newest change. `replaced` has the mappings that it has replaced, without rows where there was none.
    pub fn undo(&mut self, replaced: Vec<BranchMapping>) {
        for former in replaced {
            self.remove(former.branch());
            if !former.rows().is_empty() {
                self.insert(former);
            }
        }
        self.version = self.version.wrapping_sub(1);
    }

    /// Memory that these mappings alone keep alive when that of a branch has changed, estimated in bytes.
    pub(crate) fn bytes_after_change(&self, branch: &TopicPath) -> usize {
        COPIED_BYTES + self.get(branch).map_or(0, BranchMapping::bytes)
    }

    /// Sets how often the mappings of a snapshot have changed.
    pub(crate) fn restore_version(&mut self, version: u32) {
        self.version = version;
    }

    /// Adds a mapping of a snapshot; false if there is one of its branch, or it has no rows.
    pub(crate) fn restore(&mut self, mapping: BranchMapping) -> bool {
        if mapping.rows().is_empty() || self.get(mapping.branch()).is_some() {
            return false;
        }
        self.insert(mapping);
        true
    }

    /// Counts that others may have changed what a session sees, for each session of which one of the events changed a
    /// property that a filter names. Changes of roles and principals are counted anyway.
    pub(crate) fn follow(
        &self,
        events: &[Event],
        sessions: &mut SessionTable,
        store: &SecurityStore,
    ) {
        if self.is_empty() {
            return;
        }
        for event in events {
            if let Effect::Session(changed) = &event.effect
                && let SessionChange::Changed { before } = &changed.change
                && self.may_differ(before, &changed.profile, store)
            {
                sessions.change(changed.session, |session| {
                    session.selected_by_others = session.selected_by_others.wrapping_add(1);
                });
            }
        }
    }

    /// A session has few properties, and the filters may name many.
    fn may_differ(&self, before: &Profile, after: &Profile, store: &SecurityStore) -> bool {
        let is_vouched = |profile: &Profile, key: &str| {
            let lists = [GRANTED, ASSIGNED].into_iter().filter_map(|it| profile.properties.get(it));
            store.is_lenient() || lists.flat_map(|keys| keys.split(' ')).any(|it| it == key)
        };
        let names_change = |these: &Profile, those: &Profile| {
            let mut named = these.properties.iter().filter(|(key, _)| self.names(key));
            named.any(|(key, value)| {
                those.properties.get(key) != Some(value)
                    || is_vouched(these, key) != is_vouched(those, key)
            })
        };
        names_change(before, after) || names_change(after, before)
    }

    fn insert(&mut self, mapping: BranchMapping) {
        self.bytes += mapping.bytes();
        self.sum.add(mapping.as_applied().item());
        if let Some(item) = mapping.author_item() {
            self.authors.add(item);
        }
        for key in mapping.keys() {
            let count = self.keys.get(key).copied().unwrap_or_default();
            self.keys.insert(Arc::clone(key), count + 1);
        }
        self.mappings.insert(mapping.branch().clone(), Arc::new(mapping));
    }

    fn remove(&mut self, branch: &TopicPath) {
        if let Some(mapping) = self.mappings.remove(branch) {
            self.bytes -= mapping.bytes();
            self.sum.remove(mapping.as_applied().item());
            if let Some(item) = mapping.author_item() {
                self.authors.remove(item);
            }
            for key in mapping.keys() {
                if let Some(count) = self.keys.remove(key)
                    && count > 1
                {
                    self.keys.insert(Arc::clone(key), count - 1);
                }
            }
        }
    }

    /// Their share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        match self.version {
            0 => 0,
            version => self
                .sum
                .value()
                .wrapping_add(self.authors.value())
                .wrapping_add(item(ItemKind::SessionTrees, [version.into()])),
        }
    }

    /// Computes the same from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let sum = self.iter().map(|it| it.as_applied().item()).collect();
        let authors = self.iter().filter_map(BranchMapping::author_item).collect();
        Self { sum, authors, ..self.clone() }.hash()
    }
}
