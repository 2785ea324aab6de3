//! Finds the topic filters that match a path, without comparing it with all others. Pure.

use std::collections::BTreeMap;

/// Levels of a filter that are indexed. Each takes far more memory here than in its session.
const LEVELS_MAX: usize = 12;
/// The numbers of the wildcards `#` and `+` among the levels.
const ALL: usize = 0;
const ANY: usize = 1;

/// A trie of filters, whose levels are the segments of paths. Its nodes are numbered, and the root is 0.
#[derive(Debug)]
pub(super) struct FilterTrie<T> {
    /// The number of each literal level.
    levels: BTreeMap<Box<str>, usize>,
    /// By parent and level.
    children: BTreeMap<(usize, usize), usize>,
    /// By the node at which their filters end.
    entries: BTreeMap<usize, Vec<T>>,
}

/// Whether a trie finds a filter only for the paths that it matches. It finds a deeper one for all that begin like it.
pub(super) fn is_indexed_whole(filter: &str) -> bool {
    filter.split('/').nth(LEVELS_MAX).is_none()
}

impl<T> FilterTrie<T> {
    pub(super) fn new() -> Self {
        Self { levels: BTreeMap::new(), children: BTreeMap::new(), entries: BTreeMap::new() }
    }

    pub(super) fn insert(&mut self, filter: &str, entry: T) {
        let mut node = 0;
        for (depth, level) in filter.split('/').enumerate() {
            let (next_level, next_node) = (ANY + 1 + self.levels.len(), self.children.len() + 1);
            let level = match level {
                _ if depth == LEVELS_MAX => ALL,
                "#" => ALL,
                "+" => ANY,
                literal => *self.levels.entry(literal.into()).or_insert(next_level),
            };
            node = *self.children.entry((node, level)).or_insert(next_node);
            if level == ALL {
                break;
            }
        }
        self.entries.entry(node).or_insert_with(|| Vec::with_capacity(1)).push(entry);
    }

    /// Visits the entries of each filter that matches a path.
    pub(super) fn visit(&self, path: &str, mut visit: impl FnMut(&[T])) {
        self.visit_from(0, Some(path), &mut visit);
    }

    /// `rest` is the part of the path below the node.
    fn visit_from(&self, node: usize, rest: Option<&str>, visit: &mut impl FnMut(&[T])) {
        let child = |level: usize| self.children.get(&(node, level)).copied();
        for end in child(ALL).into_iter().chain(rest.is_none().then_some(node)) {
            if let Some(entries) = self.entries.get(&end) {
                visit(entries);
            }
        }
        let Some(rest) = rest else { return };
        let (level, rest) = rest.split_once('/').map_or((rest, None), |(a, b)| (a, Some(b)));
        let literal = self.levels.get(level).copied().and_then(child);
        for next in literal.into_iter().chain(child(ANY)) {
            self.visit_from(next, rest, visit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names;

    #[test]
    fn it_finds_each_matching_filter_once() {
        let filters = ["#", "+", "a", "a/#", "a/+", "a/b", "+/b", "+/+/#", "a/b/c", "b/#"];
        let mut trie = FilterTrie::new();
        filters.into_iter().enumerate().for_each(|(place, filter)| trie.insert(filter, place));
        for path in ["a", "b", "c", "a/b", "a/c", "c/b", "a/b/c", "b/b/b/b", "a/+", "a/#"] {
            let mut found = Vec::new();
            trie.visit(path, |places| found.extend_from_slice(places));
            found.sort_unstable();
            let expected = (0..filters.len()).filter(|it| names::matches(filters[*it], path));
            assert_eq!(found, expected.collect::<Vec<_>>(), "{path}");
        }
    }

    #[test]
    fn a_deep_filter_takes_few_nodes_and_is_still_found() {
        let (deep, mut trie, mut found) = (["a"; 500].join("/"), FilterTrie::new(), 0);
        trie.insert(&deep, ());
        for path in [deep.as_str(), "a/a"] {
            trie.visit(path, |entries| found += entries.len());
        }
        assert_eq!((trie.children.len(), found), (LEVELS_MAX + 1, 1));
        assert!(!is_indexed_whole(&deep) && is_indexed_whole(&["a"; LEVELS_MAX].join("/")));
    }
}
