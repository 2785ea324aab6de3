//! Finds the patterns of many clients that can match a path.
//!
//! Unlike a [`SegmentIndex`](super::SegmentIndex), a trie follows only the literal segments that the path has. So the patterns
//! of one client add no cost to the paths of another.

use std::sync::Arc;

use imbl::OrdMap;

/// Later segments of a pattern are not looked at.
pub const TRIE_SEGMENTS: usize = 16;

/// The first segments of a pattern, each followed by a slash. A wildcard is an empty segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrieKey(String);

impl TrieKey {
    /// `None` is a wildcard for one segment.
    pub fn of<'a>(segments: impl IntoIterator<Item = Option<&'a str>>) -> Self {
        let segments = segments.into_iter().take(TRIE_SEGMENTS);
        Self(segments.flat_map(|segment| [segment.unwrap_or(""), "/"]).collect())
    }
}

/// A value for each pattern. The sorted keys with a common beginning form the trie.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentTrie<T> {
    by_key: OrdMap<Arc<str>, T>,
}

impl<T: Clone + Default> SegmentTrie<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.by_key.values()
    }

    pub(crate) fn get(&self, key: &TrieKey) -> Option<&T> {
        self.by_key.get(key.0.as_str())
    }

    /// The value of a pattern, which is added if it is missing.
    pub fn entry(&mut self, key: &TrieKey) -> &mut T {
        self.by_key.entry(key.0.as_str().into()).or_default()
    }

    /// Removes a pattern with its value.
    pub fn remove(&mut self, key: &TrieKey) {
        self.by_key.remove(key.0.as_str());
    }

    /// Visits each pattern that matches the first segments of a path, and says whether these segments are the whole path.
    pub fn visit<'a>(&'a self, path: &str, mut visit: impl FnMut(&'a T, bool)) {
        self.visit_below(&mut String::new(), path.split('/'), &mut visit);
    }

    fn visit_below<'a>(
        &'a self,
        key: &mut String,
        mut segments: std::str::Split<'_, char>,
        visit: &mut impl FnMut(&'a T, bool),
    ) {
        let next = self.by_key.get_next(key.as_str());
        let Some((next, value)) = next.filter(|(next, _)| next.starts_with(key.as_str())) else {
            return;
        };
        let length = key.len();
        let segment = segments.next();
        if next.len() == length {
            visit(value, segment.is_none());
        }
        let Some(segment) = segment else { return };
        for step in [segment, ""] {
            key.extend([step, "/"]);
            self.visit_below(key, segments.clone(), visit);
            key.truncate(length);
        }
    }
}
