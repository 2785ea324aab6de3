//! What a session receives: its selections and its topic notification listeners.

use std::sync::Arc;

use bytes::BufMut;
use imbl::OrdMap;

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::limits;
use crate::selector::{ScopeChange, Selections, SelectionsError, Selector};
use crate::work::Work;

/// A session's selections and listeners. The digests are stored beside what they cover, so the cost
/// of changing other fields of the session does not depend on them.
#[derive(Debug, Clone, Default)]
pub(super) struct Interests {
    selections: Arc<Selections>,
    /// Most sessions never have any.
    listeners: Option<Arc<Listeners>>,
}

#[derive(Debug, Clone, Default)]
struct Listeners {
    by_number: OrdMap<u32, Arc<Selections>>,
    digest: ItemSum,
}

impl Interests {
    /// Adds a selection; none when it is redundant.
    pub(super) fn select(
        &mut self,
        scope: &str,
        select: bool,
        selector: Selector,
        entries_max: usize,
        work: &mut Work,
    ) -> Result<Option<InterestChange>, SelectionsError> {
        let selections = Arc::make_mut(&mut self.selections);
        let change = selections.change_within(scope, select, selector, entries_max, work)?;
        let part = || ChangedPart::Scope(scope.to_owned());
        Ok(change.map(|change| InterestChange::new(part(), change)))
    }

    /// Adds an entry to a listener; the first registers it. None when it is redundant.
    pub(super) fn listen(
        &mut self,
        listener: u32,
        select: bool,
        selector: Selector,
        work: &mut Work,
    ) -> Result<Option<InterestChange>, SelectionsError> {
        let mut entries = self.listener(listener).map_or_else(Arc::default, Arc::clone);
        let change = Arc::make_mut(&mut entries).change_within(
            "",
            select,
            selector,
            limits::SELECTIONS_MAX,
            work,
        )?;
        let Some(change) = change else { return Ok(None) };
        self.put_listener(listener, entries)?;
        Ok(Some(InterestChange::new(ChangedPart::Listener(listener), change)))
    }

    /// Replaces a listener's entries. Without entries the listener is removed, since it would
    /// receive nothing.
    fn put_listener(
        &mut self,
        listener: u32,
        entries: Arc<Selections>,
    ) -> Result<(), SelectionsError> {
        let before = self.listener(listener);
        let others = || self.listeners().filter(|(other, _)| *other != listener).map(|it| it.1);
        let kept = others().map(|entries| entries.len()).sum::<usize>() + entries.len();
        if before.is_none() {
            limits::Limit::Listeners.check(self.listeners().count() + 1)?;
        }
        if kept > limits::SELECTIONS_MAX {
            return Err(SelectionsError::TooMany);
        }
        // A change that only shrinks is always accepted.
        let grows = before.map_or(0, |before| before.compiled_bytes()) < entries.compiled_bytes();
        let all = others().map(|entries| entries.compiled_bytes()).sum::<usize>()
            + entries.compiled_bytes();
        if grows && all > limits::SELECTIONS_COMPILED_BYTES_MAX {
            return Err(SelectionsError::TooComplex);
        }
        self.replace_listener(listener, Some(entries).filter(|entries| !entries.is_empty()));
        Ok(())
    }

    fn listener(&self, listener: u32) -> Option<&Arc<Selections>> {
        self.listeners.as_ref()?.by_number.get(&listener)
    }

    /// Returns the former entries.
    fn replace_listener(
        &mut self,
        listener: u32,
        entries: Option<Arc<Selections>>,
    ) -> Option<Arc<Selections>> {
        let Listeners { by_number, digest } = Arc::make_mut(self.listeners.get_or_insert_default());
        let before = by_number.remove(&listener);
        if let Some(before) = &before {
            digest.remove(listener_item(listener, before));
        }
        if let Some(entries) = entries {
            digest.add(listener_item(listener, &entries));
            by_number.insert(listener, entries);
        }
        before
    }

    fn listeners_digest(&self) -> ItemSum {
        self.listeners.as_ref().map(|it| it.digest).unwrap_or_default()
    }

    /// Removes a listener; none if there was none.
    pub(super) fn unlisten(&mut self, listener: u32) -> Option<InterestChange> {
        let before = self.replace_listener(listener, None)?;
        let change = ScopeChange::removal(before.scopes().flat_map(|(_, entries)| entries));
        Some(InterestChange::new(ChangedPart::Listener(listener), change))
    }

    /// Their estimated memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let listeners = self.listeners().map(|(_, entries)| entries.bytes());
        self.selections.bytes() + listeners.sum::<usize>()
    }

    /// Restores them from a snapshot; false if they exceed the limits.
    pub(super) fn restore(
        &mut self,
        selections: Selections,
        listeners: Vec<(u32, Selections)>,
    ) -> bool {
        self.selections = Arc::new(selections);
        listeners.into_iter().all(|(listener, entries)| {
            !entries.is_empty() && self.put_listener(listener, Arc::new(entries)).is_ok()
        })
    }

    pub(super) fn selections(&self) -> &Arc<Selections> {
        &self.selections
    }

    /// Frees the memory of a scope if `other` has the same one.
    pub(super) fn share_scope(&mut self, name: &str, other: &Self) {
        Arc::make_mut(&mut self.selections).share_scope(name, &other.selections);
    }

    /// The listeners, in the order of their numbers.
    pub(super) fn listeners(&self) -> impl Iterator<Item = (u32, &Arc<Selections>)> {
        let all = self.listeners.iter().flat_map(|it| &it.by_number);
        all.map(|(listener, entries)| (*listener, entries))
    }

    pub(super) fn selected(&self) -> Selected {
        let selections = Arc::clone(&self.selections);
        let listeners = self.listeners.as_ref().map(|it| it.by_number.clone());
        Selected { selections, listeners: listeners.unwrap_or_default() }
    }

    /// Checks the invariants; gives the first that is broken.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let entries = || self.listeners().map(|(_, entries)| entries.len());
        let items = self.listeners().map(|(listener, entries)| listener_item(listener, entries));
        for (holds, what) in [
            (self.selections.len() <= limits::SUBSCRIPTIONS_MAX, "too many selections"),
            (entries().count() <= limits::LISTENERS_MAX, "too many listeners"),
            (entries().sum::<usize>() <= limits::SELECTIONS_MAX, "too many listener entries"),
            (entries().all(|entries| entries > 0), "a listener has no entries"),
            (
                items.collect::<ItemSum>() == self.listeners_digest(),
                "the digest of listeners is stale",
            ),
            (self.selections.is_sound(), "the sums of selections are stale"),
            (
                self.listeners().all(|(_, entries)| entries.is_sound()),
                "the sums of a listener are stale",
            ),
        ] {
            if !holds {
                return Err(what);
            }
        }
        Ok(())
    }

    /// Their digests in the state hash: selections, listeners.
    pub(super) fn digests(&self) -> [u64; 2] {
        [self.selections.digest(), self.listeners_digest().value()]
    }

    /// Their digests in the state hash before version 2 of snapshots: selections, listeners.
    pub(super) fn former_digests(&self) -> [u64; 2] {
        let listeners = self.listeners().map(|(listener, entries)| {
            item(ItemKind::Listener, [u64::from(listener), digest(&canonical(entries))])
        });
        [digest(&canonical(&self.selections)), listeners.collect::<ItemSum>().value()]
    }
}

fn listener_item(listener: u32, entries: &Selections) -> u64 {
    item(ItemKind::Listener, [u64::from(listener), entries.digest()])
}

/// One byte sequence per list of selections.
fn canonical(selections: &Selections) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (scope, entries) in selections.scopes() {
        put_text(&mut bytes, scope);
        bytes.put_u32_le(entries.len() as u32);
        for entry in entries {
            bytes.put_u8(u8::from(entry.select));
            put_text(&mut bytes, entry.selector.as_str());
        }
    }
    bytes
}

/// Appends a text and its length.
pub(super) fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.put_u32_le(text.len() as u32);
    bytes.extend_from_slice(text.as_bytes());
}

/// The topics and topic notifications that a session receives.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Selected {
    /// The topics that it is subscribed to.
    pub selections: Arc<Selections>,
    /// Its topic notification listeners, by the numbers that its client chose.
    pub listeners: OrdMap<u32, Arc<Selections>>,
}

/// The change that one command made to a session's selections or listeners: enough to undo it,
/// without a copy of the unchanged ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterestChange {
    part: ChangedPart,
    change: ScopeChange,
}

/// The changed part of a session's selections and listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangedPart {
    /// The selections of a scope.
    Scope(String),
    /// The selectors of a topic notification listener, which may be new or removed.
    Listener(u32),
}

impl InterestChange {
    /// A change of this part.
    #[must_use]
    pub fn new(part: ChangedPart, change: ScopeChange) -> Self {
        Self { part, change }
    }

    /// The only part that has changed.
    #[must_use]
    pub fn part(&self) -> &ChangedPart {
        &self.part
    }

    /// What has changed in that part.
    #[must_use]
    pub fn scope_change(&self) -> &ScopeChange {
        &self.change
    }

    /// The selections and listeners before the change; `after` is the state right after it.
    #[must_use]
    pub fn undone(&self, after: &Selected) -> Selected {
        let mut before = after.clone();
        match &self.part {
            ChangedPart::Scope(scope) => {
                before.selections = Arc::new(after.selections.undone(scope, &self.change));
            }
            ChangedPart::Listener(listener) => {
                let entries = after.listeners.get(listener).cloned().unwrap_or_default();
                let entries = entries.undone("", &self.change);
                if entries.is_empty() {
                    before.listeners.remove(listener);
                } else {
                    before.listeners.insert(*listener, Arc::new(entries));
                }
            }
        }
        before
    }

    /// Estimated memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let name = match &self.part {
            ChangedPart::Scope(scope) => scope.len(),
            ChangedPart::Listener(_) => 0,
        };
        size_of::<Self>() + name + self.change.bytes()
    }
}
