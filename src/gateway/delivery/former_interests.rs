//! Selections and listeners that a session had at any time since some position, beside its current ones.
//!
//! They are needed when a client resumes between two changes: the node does not know which items of the
//! changes it has received. Only what changed is kept: the successive lists of a scope or a listener, and
//! of a list that only grew or only shrank no more than the first and the last.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_domain::selector::{Selection, Selections};
use quorate_domain::session::interests::{ChangedPart, InterestChange, Selected};
use quorate_domain::topic::path::TopicPath;

/// Text of selectors that is kept for one session, with `ENTRY_BYTES` for each entry.
pub const FORMER_BYTES_MAX: usize = 256 * 1024;
/// Entries of the lists that are examined for one session: each change costs the whole list that it
/// changed.
const ENTRIES_MAX: usize = 65_536;
/// Estimated memory of an entry beside its text.
const ENTRY_BYTES: usize = 64;

/// Selections and listeners that a session had since some position, beside its current ones.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Former {
    scopes: BTreeMap<String, Lists>,
    listeners: BTreeMap<u32, Lists>,
}

/// It is more than [`FORMER_BYTES_MAX`], or takes too long to find out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the session's selections have changed too much")]
pub struct TooMuchChanged;

/// What one scope or listener held at different times; an empty list when there was none of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Lists(Vec<Arc<Selections>>);

/// What was selected before all of these changes, the last of which led to `now`.
///
/// # Errors
/// [`TooMuchChanged`].
pub fn selected_before(
    now: Selected,
    changes: &[Arc<InterestChange>],
) -> Result<Selected, TooMuchChanged> {
    let (mut selected, mut entries) = (now, 0);
    for change in changes.iter().rev() {
        selected = change.undone(&selected);
        entries += match change.part() {
            ChangedPart::Scope(scope) => selected.selections.entries(scope).len(),
            ChangedPart::Listener(listener) => {
                selected.listeners.get(listener).map_or(0, |list| list.len())
            }
        };
        if entries > ENTRIES_MAX {
            return Err(TooMuchChanged);
        }
    }
    Ok(selected)
}

impl Former {
    /// Nothing has changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.scopes.is_empty() && self.listeners.is_empty()
    }

    /// What was selected before each of these changes, the last of which led to `now`.
    ///
    /// # Errors
    /// [`TooMuchChanged`].
    pub fn before(now: Selected, changes: &[Arc<InterestChange>]) -> Result<Self, TooMuchChanged> {
        let mut former = Self::default();
        let mut selected = now;
        let (mut bytes, mut entries) = (0, 0);
        for change in changes.iter().rev() {
            selected = change.undone(&selected);
            let (list, lists) = match change.part() {
                ChangedPart::Scope(scope) => {
                    let list = one_list(selected.selections.entries(scope));
                    (list, former.scopes.entry(scope.clone()).or_default())
                }
                ChangedPart::Listener(listener) => {
                    let list = selected.listeners.get(listener).cloned().unwrap_or_default();
                    (list, former.listeners.entry(*listener).or_default())
                }
            };
            bytes += lists.push(&list);
            entries += list.len();
            if bytes > FORMER_BYTES_MAX as isize || entries > ENTRIES_MAX {
                return Err(TooMuchChanged);
            }
        }
        Ok(former)
    }

    /// What was selected in scopes that have changed.
    pub fn selections(&self) -> impl Iterator<Item = &Arc<Selections>> {
        self.scopes.values().flat_map(|lists| &lists.0)
    }

    /// The session was subscribed to this path all the time, and is with `now`.
    #[must_use]
    pub fn always_selected(&self, now: &Selections, path: &TopicPath) -> bool {
        now.scopes().any(|(scope, entries)| {
            let deciding = entries.iter().rev().find(|entry| entry.selector.matches(path));
            deciding.is_some_and(|entry| entry.select)
                && self.scopes.get(scope).is_none_or(|lists| lists.all_match(path))
        })
    }

    /// The listeners that have changed.
    pub fn listeners(&self) -> impl Iterator<Item = u32> {
        self.listeners.keys().copied()
    }

    /// What a listener has listened to.
    #[must_use]
    pub fn listener(&self, listener: u32) -> &[Arc<Selections>] {
        self.listeners.get(&listener).map_or(&[], |lists| &lists.0)
    }
}

impl Lists {
    fn all_match(&self, path: &TopicPath) -> bool {
        self.0.iter().all(|list| list.matches(path))
    }

    /// Takes a list in; by how many bytes they have grown.
    fn push(&mut self, list: &Arc<Selections>) -> isize {
        if self.0.iter().any(|known| known.digest() == list.digest() && known == list) {
            return 0;
        }
        if let [.., first, last] = &mut self.0[..]
            && (is_part(first, last) && is_part(last, list)
                || is_part(list, last) && is_part(last, first))
        {
            // What all of them select, and what any of them does, is the same without it.
            let former = std::mem::replace(last, Arc::clone(list));
            return bytes(list) - bytes(&former);
        }
        self.0.push(Arc::clone(list));
        bytes(list)
    }
}

fn bytes(list: &Selections) -> isize {
    let entries = list.scopes().flat_map(|(_, entries)| entries);
    entries.map(|entry| (ENTRY_BYTES + entry.selector.as_str().len()) as isize).sum()
}

/// The entries of one scope alone.
fn one_list(entries: &[Selection]) -> Arc<Selections> {
    let mut list = Selections::default();
    for entry in entries {
        let restored = list.restore("", entry.select, entry.selector.clone());
        debug_assert!(restored.is_ok(), "a scope holds no more than a session may");
    }
    Arc::new(list)
}

/// Everything that `part` selects is certainly selected by `whole`: only select entries of the one and
/// deselect entries of the other are between those that they have in common.
fn is_part(part: &Selections, whole: &Selections) -> bool {
    let (mut part, mut whole) = (part.entries("").iter(), whole.entries("").iter());
    let (mut narrower, mut wider) = (part.next(), whole.next());
    loop {
        match (narrower, wider) {
            (None, None) => return true,
            (Some(one), Some(other)) if one == other => {
                (narrower, wider) = (part.next(), whole.next());
            }
            (Some(one), _) if !one.select => narrower = part.next(),
            (_, Some(other)) if other.select => wider = whole.next(),
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::selector::Selector;

    /// A session's way through changes such as `s +>a`, of a scope, and `7 ->b`, of a listener.
    fn former(changes: &[String]) -> Result<(Selected, Former), TooMuchChanged> {
        let mut now = Selected::default();
        let mut changed = Vec::new();
        for text in changes {
            let (part, entry) = text.split_once(' ').unwrap();
            let (sign, selector) = entry.split_at(1);
            let selector = Selector::parse(selector).unwrap();
            let (part, change) = match part.parse() {
                Ok(listener) => {
                    let mut entries = now.listeners.get(&listener).cloned().unwrap_or_default();
                    let list = Arc::make_mut(&mut entries);
                    let change = list.change("", sign == "+", selector).unwrap();
                    now.listeners.insert(listener, entries);
                    (ChangedPart::Listener(listener), change)
                }
                Err(_) => {
                    let selections = Arc::make_mut(&mut now.selections);
                    let change = selections.change(part, sign == "+", selector).unwrap();
                    (ChangedPart::Scope(part.to_owned()), change)
                }
            };
            changed.extend(change.map(|change| Arc::new(InterestChange::new(part, change))));
        }
        Former::before(now.clone(), &changed).map(|former| (now, former))
    }

    fn changes(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn what_was_selected_at_any_time_and_all_the_time() {
        let (now, _) = former(&changes(&["s +>a", "s +>b", "t +>c"])).unwrap();
        let mut later = Vec::new();
        let mut selected = now;
        for (scope, sign, text) in [
            ("s", false, ">b"),
            ("s", true, ">d"),
            ("u", true, ">e"),
            ("s", false, ">d"),
            ("s", true, ">b"),
        ] {
            let selector = Selector::parse(text).unwrap();
            let selections = Arc::make_mut(&mut selected.selections);
            let change = selections.change(scope, sign, selector).unwrap().unwrap();
            let part = ChangedPart::Scope(scope.to_owned());
            later.push(Arc::new(InterestChange::new(part, change)));
        }
        let former = Former::before(selected.clone(), &later).unwrap();
        for (path, ever, always) in [
            ("a", true, true),
            ("b", true, false),
            // What has not changed is not kept.
            ("c", false, true),
            ("d", true, false),
            ("e", false, false),
            ("f", false, false),
        ] {
            let path = TopicPath::parse(path).unwrap();
            assert_eq!(former.selections().any(|list| list.matches(&path)), ever, "{path}");
            assert_eq!(former.always_selected(&selected.selections, &path), always, "{path}");
        }
    }

    #[test]
    fn listeners_keep_what_they_held_and_that_there_was_none() {
        let (_, former) = former(&changes(&["1 +>a", "1 -?.*//", "1 +>c"])).unwrap();
        assert_eq!(former.listeners().collect::<Vec<_>>(), [1]);
        let held: Vec<usize> = former.listener(1).iter().map(|list| list.len()).collect();
        assert_eq!(held, [0, 1]);
        assert!(former.listener(2).is_empty());
    }

    #[test]
    fn a_list_that_only_grows_or_shrinks_is_kept_at_its_ends() {
        let grows = (0..200).map(|number| format!("s +>t/{number}"));
        let shrinks = (0..200).map(|number| format!("s ->t/{number}"));
        let (_, former) = former(&grows.chain(shrinks).collect::<Vec<_>>()).unwrap();
        assert!(former.selections().count() <= 4, "{}", former.selections().count());
        assert_eq!(former.selections().map(|list| list.len()).max(), Some(200));
    }

    #[test]
    fn what_changes_to_and_fro_is_bounded() {
        let toggles = |count: usize, of: usize| -> Vec<String> {
            let path = |number| format!("{}/{}", number % of, "x".repeat(900));
            let each = (0..count)
                .map(|number| [format!("s +>{}", path(number)), format!("s ->{}", path(number))]);
            each.flatten().collect()
        };
        assert!(former(&toggles(1_000, 90)).is_ok(), "the same ones again are kept once");
        assert!(former(&toggles(200, 200)).is_ok());
        assert!(former(&toggles(300, 300)).is_err());
    }

    #[test]
    fn work_for_changes_of_a_long_list_is_bounded() {
        let mut list = Arc::<Selections>::default();
        for number in 0..500 {
            let selector = Selector::parse(&format!(">t/{number}")).unwrap();
            Arc::make_mut(&mut list).add("", true, selector).unwrap();
        }
        let mut toggled = |times: usize| {
            let changes = (0..times).map(|number| {
                let selector = Selector::parse(">x").unwrap();
                let change = Arc::make_mut(&mut list).change("", number % 2 == 0, selector);
                Arc::new(InterestChange::new(ChangedPart::Listener(7), change.unwrap().unwrap()))
            });
            let changes: Vec<_> = changes.collect();
            let mut now = Selected::default();
            now.listeners.insert(7, Arc::clone(&list));
            let is_bounded = selected_before(now.clone(), &changes).is_err();
            assert_eq!(is_bounded, Former::before(now, &changes).is_err());
            !is_bounded
        };
        assert!(toggled(100));
        assert!(!toggled(1_000), "each change copies the whole list");
    }
}
