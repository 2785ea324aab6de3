//! Finds the topic filters that match a path, without comparing it with all others. Pure.

use std::collections::BTreeMap;

/// A trie of filters, whose levels are the segments of paths.
#[derive(Debug)]
pub(super) struct FilterTrie<T> {
    /// The first is the root.
    nodes: Vec<Node<T>>,
}

#[derive(Debug)]
struct Node<T> {
    /// Places in `nodes`, by segment or wildcard.
    children: BTreeMap<Box<str>, usize>,
    /// Of the filters that end here.
    entries: Vec<T>,
}

impl<T> Node<T> {
    fn new() -> Self {
        Self { children: BTreeMap::new(), entries: Vec::new() }
    }
}

impl<T> FilterTrie<T> {
    pub(super) fn new() -> Self {
        Self { nodes: vec![Node::new()] }
    }

    pub(super) fn insert(&mut self, filter: &str, entry: T) {
        let mut place = 0;
        for level in filter.split('/') {
            let next = self.nodes.len();
            let Some(node) = self.nodes.get_mut(place) else { return };
            place = *node.children.entry(level.into()).or_insert(next);
            if place == next {
                self.nodes.push(Node::new());
            }
            if level == "#" {
                break;
            }
        }
        if let Some(node) = self.nodes.get_mut(place) {
            node.entries.push(entry);
        }
    }

    /// Visits the entries of each filter that matches a path. They may be none.
    pub(super) fn visit(&self, path: &str, mut visit: impl FnMut(&[T])) {
        if let Some(root) = self.nodes.first() {
            self.visit_from(root, Some(path), &mut visit);
        }
    }

    /// `rest` is the part of the path below the node. A path has at most 512 segments.
    fn visit_from(&self, node: &Node<T>, rest: Option<&str>, visit: &mut impl FnMut(&[T])) {
        let child = |level: &str| self.nodes.get(*node.children.get(level)?);
        if let Some(all) = child("#") {
            visit(&all.entries);
        }
        let Some(rest) = rest else { return visit(&node.entries) };
        let (level, rest) = rest.split_once('/').map_or((rest, None), |(a, b)| (a, Some(b)));
        let literal = child(level).filter(|_| level != "+" && level != "#");
        for next in literal.into_iter().chain(child("+")) {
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
}
