//! What a session has selected: an ordered list of select and deselect entries per scope.
//!
//! In a scope the last entry that matches a path decides. The lists are kept short: an entry that
//! can no longer decide anything is dropped.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::scope::{Scope, Sums};
use super::{ScopeChange, SegmentIndex, Selection, SelectionsError, Selector};
use crate::limits;
use crate::small_map::SmallMap;
use crate::topic::path::TopicPath;
use crate::work::Work;

/// What a session has selected. It is subscribed to a topic when at least one scope selects it.
///
/// Cheap to clone: clones share the scopes that they have in common.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Selections {
    /// The sums over all scopes. The first field, so that a comparison rarely needs more.
    sums: Sums,
    /// No scope is empty, none begins with a deselect entry.
    scopes: SmallMap<Arc<str>, Scope>,
    /// The names of the scopes, exactly if there are [many](Self::are_many) entries.
    index: Option<Box<SegmentIndex>>,
}

impl Selections {
    /// As [`Self::change`]; true when something changed.
    ///
    /// # Errors
    /// [`SelectionsError`]; nothing is changed then.
    pub fn add(
        &mut self,
        scope: &str,
        select: bool,
        selector: Selector,
    ) -> Result<bool, SelectionsError> {
        self.change(scope, select, selector).map(|change| change.is_some())
    }

    /// Adds an entry to a scope (the default scope is empty) and drops what it makes superfluous:
    /// earlier entries that it covers, and deselect entries with nothing before them. Deselecting
    /// the whole tree thus deletes the scope. None when the entry is redundant.
    ///
    /// # Errors
    /// [`SelectionsError`]; nothing is changed then.
    pub fn change(
        &mut self,
        scope: &str,
        select: bool,
        selector: Selector,
    ) -> Result<Option<ScopeChange>, SelectionsError> {
        self.change_within(scope, select, selector, limits::SELECTIONS_MAX, &mut {
            Work::UNLIMITED
        })
    }

    /// As [`Self::change`], for at most `entries_max` entries. An entry is kept if it takes more than `work` to find out whether
    /// it is superfluous, which does not change what is selected.
    pub(crate) fn change_within(
        &mut self,
        scope: &str,
        select: bool,
        selector: Selector,
        entries_max: usize,
        work: &mut Work,
    ) -> Result<Option<ScopeChange>, SelectionsError> {
        check_scope(scope)?;
        let before = self.entries(scope);
        if is_superfluous(before, select, &selector, work) {
            return Ok(None);
        }
        let mut checks = limits::SELECTION_CHECKS_MAX;
        let mut change = ScopeChange::default();
        let mut after: Vec<Selection> = Vec::with_capacity(before.len() + 1);
        for (place, entry) in (0..).zip(before) {
            let is_idle = after.is_empty() && !entry.select;
            if is_idle || selector.covers_within(&entry.selector, &mut checks, work) {
                change.dropped.push((place, entry.clone()));
            } else {
                after.push(entry.clone());
            }
        }
        change.appended = select || !after.is_empty();
        if change.appended {
            after.push(Selection { select, selector });
        }
        let next = self.with(scope, after);
        // A change that only shrinks is always accepted.
        if next.len() > entries_max.max(self.len()) {
            return Err(SelectionsError::TooMany);
        }
        let (kept, all) = (next.sums.compiled_bytes, self.sums.compiled_bytes);
        if kept > limits::SELECTIONS_COMPILED_BYTES_MAX && kept > all {
            return Err(SelectionsError::TooComplex);
        }
        *self = next;
        Ok(Some(change))
    }

    /// The selections before a change of this scope; `self` is the state right after it.
    #[must_use]
    pub fn undone(&self, scope: &str, change: &ScopeChange) -> Self {
        let mut entries = self.entries(scope).to_vec();
        if change.appended {
            entries.pop();
        }
        for (place, entry) in &change.dropped {
            entries.insert((*place as usize).min(entries.len()), entry.clone());
        }
        self.with(scope, entries)
    }

    /// The same with other entries in a scope.
    fn with(&self, scope: &str, entries: Vec<Selection>) -> Self {
        let mut next = self.clone();
        next.remove(scope);
        if let Some(after) = Scope::new(scope, entries) {
            next.insert(scope.into(), after);
        }
        next.update_index();
        next
    }

    fn insert(&mut self, name: Arc<str>, scope: Scope) {
        self.sums.add(scope.sums(&name));
        if let Some(index) = &mut self.index {
            index.insert(&name, scope.segments());
        }
        self.scopes.insert(name, scope);
    }

    fn remove(&mut self, name: &str) -> Option<Scope> {
        let scope = self.scopes.remove(name)?;
        self.sums.remove(scope.sums(name));
        if let Some(index) = &mut self.index {
            index.remove(name, scope.segments());
        }
        Some(scope)
    }

    /// Builds or drops the index after the number of entries has changed.
    fn update_index(&mut self) {
        if !self.are_many() {
            self.index = None;
        } else if self.index.is_none() {
            let index = self.index.insert(Box::default());
            for (name, scope) in self.scopes.iter() {
                index.insert(name, scope.segments());
            }
        }
    }

    /// There are more than [`limits::SELECTIONS_MAX`], so nothing should visit all of them for each change or each value.
    #[must_use]
    pub fn are_many(&self) -> bool {
        self.len() > limits::SELECTIONS_MAX
    }

    /// The entries of a scope, in order; none if there is no such scope.
    #[must_use]
    pub fn entries(&self, scope: &str) -> &[Selection] {
        self.scopes.get(scope).map_or(&[], Scope::entries)
    }

    /// The name of a scope and its first selector, for other selections to share.
    pub(crate) fn first_of(&self, scope: &str) -> Option<(&Arc<str>, &Selector)> {
        let (name, scope) = self.scopes.get_key_value(scope)?;
        Some((name, &scope.entries().first()?.selector))
    }

    /// Frees the memory of a scope if `other` has the same one.
    pub(crate) fn share_scope(&mut self, name: &str, other: &Self) {
        if let Some((name, same)) = other.scopes.get_key_value(name)
            && self
                .scopes
                .get(name)
                .is_some_and(|it| it == same && it.sums(name) == same.sums(name))
        {
            self.scopes.insert(Arc::clone(name), same.clone());
        }
    }

    /// Puts back an entry of saved selections, in the order that [`Self::scopes`] gives. Unlike
    /// [`Self::add`] it drops nothing: an entry may have become superfluous after it was added, and
    /// restored selections must equal the saved ones.
    ///
    /// # Errors
    /// [`SelectionsError`] when the scope's name or the number of entries is not legal.
    pub fn restore(
        &mut self,
        scope: impl Into<Arc<str>>,
        select: bool,
        selector: Selector,
    ) -> Result<(), SelectionsError> {
        let scope = scope.into();
        check_scope(&scope)?;
        if self.len() == limits::SUBSCRIPTIONS_MAX {
            return Err(SelectionsError::TooMany);
        }
        let entry = Selection { select, selector };
        let entries = match self.remove(&scope) {
            Some(before) => before.with(&scope, entry),
            None => Scope::One(entry),
        };
        self.insert(scope, entries);
        self.update_index();
        Ok(())
    }

    /// At least one scope selects the path.
    #[must_use]
    pub fn matches(&self, path: &TopicPath) -> bool {
        self.matches_str(path.as_str())
    }

    /// At least one scope selects the path with this text.
    #[must_use]
    pub fn matches_str(&self, path: &str) -> bool {
        let selects = |entries: &[Selection]| {
            let deciding = entries.iter().rev().find(|entry| entry.selector.matches_str(path));
            deciding.is_some_and(|entry| entry.select)
        };
        match &self.index {
            None => self.scopes.iter().any(|(_, scope)| selects(scope.entries())),
            Some(index) => index.candidates(path).any(|name| selects(self.entries(name))),
        }
    }

    /// The most work that [`Self::matches`] takes for this path.
    pub(crate) fn work(&self, path: &TopicPath) -> usize {
        let entries = self.scopes.iter().flat_map(|(_, scope)| scope.entries());
        entries.map(|entry| entry.selector.work(path)).fold(0, usize::saturating_add)
    }

    /// Nothing is selected.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Entries over all scopes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sums.entries
    }

    /// Estimated memory, in bytes: the same on every node.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.sums.bytes
    }

    /// Estimated memory of their compiled expressions, in bytes.
    #[must_use]
    pub fn compiled_bytes(&self) -> usize {
        self.sums.compiled_bytes
    }

    /// The sums agree with the entries.
    pub(crate) fn is_sound(&self) -> bool {
        let mut again = Self::default();
        for (name, entries) in self.scopes() {
            again = again.with(name, entries.to_vec());
        }
        again == *self
    }

    /// Their digest for the state hash.
    pub fn digest(&self) -> u64 {
        self.sums.hash.value()
    }

    /// The entries of the scopes that differ from those of `other`: any topic that these selections
    /// select and `other` does not is selected by one of them. The cost is proportional to the
    /// difference.
    pub fn entries_unlike(&self, other: &Self) -> impl Iterator<Item = &Selection> {
        self.scopes.values_unlike(&other.scopes).into_iter().flat_map(Scope::entries)
    }

    /// The scopes in order of their names, each with its entries in order.
    pub fn scopes(&self) -> impl Iterator<Item = (&str, &[Selection])> {
        self.scopes.iter().map(|(name, scope)| (&**name, scope.entries()))
    }
}

impl Hash for Selections {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.digest());
    }
}

fn check_scope(scope: &str) -> Result<(), SelectionsError> {
    if scope.starts_with('$') || scope.len() > limits::SCOPE_BYTES_MAX {
        return Err(SelectionsError::IllegalScope { scope: scope.chars().take(64).collect() });
    }
    Ok(())
}

/// Whether the entry is redundant: one of the same sign covers it and none of the other sign
/// follows, or there is nothing to subtract from.
fn is_superfluous(
    entries: &[Selection],
    select: bool,
    selector: &Selector,
    work: &mut Work,
) -> bool {
    let mut checks = limits::SELECTION_CHECKS_MAX;
    let mut same_sign = entries.iter().rev().take_while(|entry| entry.select == select);
    let nothing_selected = !select && entries.is_empty();
    nothing_selected
        || same_sign.any(|entry| entry.selector.covers_within(selector, &mut checks, work))
}
