//! Finds the topic filters that match a path, without comparing it with all others. Pure.

use quorate_domain::selector::{SegmentTrie, TRIE_SEGMENTS, TrieKey};

/// Entries by their MQTT filters, whose levels are the segments of paths.
#[derive(Debug)]
pub(super) struct FilterTrie<T> {
    /// For each pattern, the filters that end with it, and the filters that also match all below it.
    patterns: SegmentTrie<(Vec<T>, Vec<T>)>,
}

/// Whether a trie finds a filter only for the paths that it matches. It finds a deeper one for all that begin like it.
pub(super) fn is_indexed_whole(filter: &str) -> bool {
    filter.split('/').nth(TRIE_SEGMENTS).is_none()
}

impl<T: Clone> FilterTrie<T> {
    pub(super) fn new() -> Self {
        Self { patterns: SegmentTrie::default() }
    }

    pub(super) fn insert(&mut self, filter: &str, entry: T) {
        let levels = filter.split('/').take_while(|level| *level != "#");
        let key = TrieKey::of(levels.map(|level| (level != "+").then_some(level)));
        let (ending, open) = self.patterns.entry(&key);
        let is_open = filter.split('/').any(|level| level == "#") || !is_indexed_whole(filter);
        let entries = if is_open { open } else { ending };
        // Most filters belong to one device.
        entries.reserve_exact(usize::from(entries.is_empty()));
        entries.push(entry);
    }

    /// Visits the entries of each filter that matches a path.
    pub(super) fn visit(&self, path: &str, mut visit: impl FnMut(&[T])) {
        self.patterns.visit(path, |(ending, open), is_whole_path| {
            visit(open);
            if is_whole_path {
                visit(ending);
            }
        });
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
    fn a_deep_filter_is_found_by_its_first_levels() {
        let (deep, mut trie, mut found) = (["a"; 500].join("/"), FilterTrie::new(), 0);
        trie.insert(&deep, ());
        for path in [deep.as_str(), &["a"; TRIE_SEGMENTS].join("/"), "a/a"] {
            trie.visit(path, |entries| found += entries.len());
        }
        assert_eq!(found, 2);
        assert!(!is_indexed_whole(&deep) && is_indexed_whole(&["a"; TRIE_SEGMENTS].join("/")));
    }
}
