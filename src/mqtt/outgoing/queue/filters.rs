//! Topic filters as keys of eight bytes, and the search for the keys that match a path. Pure.
//!
//! A key is a hash of a filter's levels. Each `+` adds a key for the levels up to it, so a search follows only the wildcards that
//! some filter has at that place, and the filters of one client add no cost to the paths of another. Filters with equal hashes
//! would only make the queue keep a message in vain, because each session selects its messages itself.

use std::hash::{DefaultHasher, Hash, Hasher};

use quorate_domain::id::Index;

/// Later levels of a filter are not looked at.
const LEVELS_MAX: usize = 16;
/// Keys that few filters have, and that most searches ask for, are sorted together. They then stay in the processor's cache.
const RARE: u64 = 1 << 63;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key(u64);

#[derive(Hash)]
enum Step<'a> {
    Level(&'a str),
    AnyLevel,
    AllBelow,
    Member(Index),
    Exceptional,
}

/// Whether the key of a filter is found only for the paths that it matches. That of a deeper one is found for all that begin
/// like it.
pub(super) fn is_indexed_whole(filter: &str) -> bool {
    filter.split('/').nth(LEVELS_MAX).is_none()
}

impl Key {
    fn then(self, step: &Step<'_>) -> Self {
        let mut hasher = DefaultHasher::new();
        (self, step).hash(&mut hasher);
        let is_common = matches!(step, Step::Level(_) | Step::Member(_));
        Self(if is_common { hasher.finish() & !RARE } else { hasher.finish() | RARE })
    }

    /// The key of a filter whose levels are the segments of paths. `wildcard` gets the keys that lead a search to it.
    pub(super) fn of_filter(filter: &str, mut wildcard: impl FnMut(Self)) -> Self {
        let mut key = Self::default();
        for (depth, level) in filter.split('/').enumerate() {
            if level == "#" || depth == LEVELS_MAX {
                return key.then(&Step::AllBelow);
            }
            if level == "+" {
                key = key.then(&Step::AnyLevel);
                wildcard(key);
                // The wildcard's own key says nothing about where filters end.
                key = key.then(&Step::Level(""));
            } else {
                key = key.then(&Step::Level(level));
            }
        }
        key
    }

    /// The key of a shared subscription, by its identifier.
    pub(super) fn of_member(since: Index) -> Self {
        Self::default().then(&Step::Member(since))
    }

    /// The key for those with this key that may also want a message that has expired or has QoS 0.
    pub(super) fn exceptional(self) -> Self {
        self.then(&Step::Exceptional)
    }

    /// The keys that match a path, among those that `exist`.
    pub(super) fn matching(path: &str, exists: impl Fn(Self) -> bool) -> Vec<Self> {
        let mut found = Vec::new();
        Self::default().search(path.split('/'), 0, &exists, &mut found);
        found
    }

    fn search(
        self,
        mut segments: std::str::Split<'_, char>,
        depth: usize,
        exists: &impl Fn(Self) -> bool,
        found: &mut Vec<Self>,
    ) {
        found.extend(Some(self.then(&Step::AllBelow)).filter(|key| exists(*key)));
        match segments.next() {
            None => found.extend(Some(self).filter(|key| exists(*key))),
            Some(_) if depth == LEVELS_MAX => {}
            Some(segment) => {
                let any = Some(self.then(&Step::AnyLevel)).filter(|key| exists(*key));
                let any = any.map(|key| key.then(&Step::Level("")));
                for next in [self.then(&Step::Level(segment))].into_iter().chain(any) {
                    next.search(segments.clone(), depth + 1, exists, found);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::names;

    /// The places of the filters that a search finds.
    fn found(filters: &[&str], path: &str) -> Vec<usize> {
        let mut all = BTreeSet::new();
        let keys: Vec<_> =
            filters.iter().map(|it| Key::of_filter(it, |key| all.extend([key]))).collect();
        all.extend(keys.iter().copied());
        let matching = Key::matching(path, |key| all.contains(&key));
        let place = |key: &Key| keys.iter().position(|it| it == key).unwrap();
        let mut places: Vec<_> = matching.iter().map(place).collect();
        places.sort_unstable();
        places
    }

    #[test]
    fn it_finds_each_matching_filter_once() {
        let filters = ["#", "+", "a", "a/#", "a/+", "a/b", "+/b", "+/+/#", "a/b/c", "b/#", "c/+/d"];
        for path in ["a", "b", "c", "a/b", "a/c", "c/b", "a/b/c", "b/b/b/b", "a/+", "a/#", "c/x/d"]
        {
            let expected = (0..filters.len()).filter(|it| names::matches(filters[*it], path));
            assert_eq!(found(&filters, path), expected.collect::<Vec<_>>(), "{path}");
        }
    }

    #[test]
    fn a_deep_filter_is_found_by_its_first_levels() {
        let (deep, whole) = (["a"; 500].join("/"), ["a"; LEVELS_MAX].join("/"));
        let filters = [deep.as_str(), whole.as_str()];
        assert_eq!(found(&filters, &deep), [0]);
        assert_eq!(found(&filters, &whole), [0, 1]);
        assert!(found(&filters, "a/a").is_empty());
        assert!(!is_indexed_whole(&deep) && is_indexed_whole(&whole));
    }
}
