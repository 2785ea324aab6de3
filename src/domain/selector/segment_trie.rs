//! Finds the patterns of many clients that can match a path.
//!
//! Unlike a [`SegmentIndex`](super::SegmentIndex), a trie follows only the literal segments that the path has. So the patterns
//! of one client add no cost to the paths of another.

use imbl::OrdMap;
use smol_str::SmolStr;
use xxhash_rust::xxh3::xxh3_64;

/// Later segments of a pattern are not looked at.
pub const TRIE_SEGMENTS: usize = 16;
const DIGESTED_SEGMENTS: usize = 8;

/// The first segments of a pattern.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrieKey {
    /// A fixed checksum of each leading segment, or zero beyond the last one. The checksums decide most comparisons, so a search
    /// among the patterns of a fleet does not load their texts from memory.
    digests: [u16; DIGESTED_SEGMENTS],
    /// Each segment is followed by a slash. A wildcard is an empty segment.
    text: SmolStr,
}

impl TrieKey {
    /// `None` is a wildcard for one segment.
    pub fn of<'a>(segments: impl IntoIterator<Item = Option<&'a str>>) -> Self {
        let segments = segments.into_iter().take(TRIE_SEGMENTS).enumerate();
        segments
            .fold(Self::default(), |key, (depth, segment)| key.child(depth, segment.unwrap_or("")))
    }

    /// Extends a key that has `depth` segments.
    fn child(&self, depth: usize, segment: &str) -> Self {
        let mut digests = self.digests;
        if let Some(digest) = digests.get_mut(depth) {
            *digest = (xxh3_64(segment.as_bytes()) as u16).max(1);
        }
        Self { digests, text: [self.text.as_str(), segment, "/"].into_iter().collect() }
    }

    /// Whether any key can begin with this key of `depth` segments, given the key that follows it. Keys with equal checksums
    /// are interleaved until all checksums are known.
    fn may_begin(&self, depth: usize, next: &Self) -> bool {
        match depth < DIGESTED_SEGMENTS {
            true => {
                self.digests.iter().zip(&next.digests).take(depth).all(|(own, other)| own == other)
            }
            false => next.text.starts_with(self.text.as_str()),
        }
    }
}

/// A value for each pattern. The sorted keys with a common beginning form the trie.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentTrie<T> {
    by_key: OrdMap<TrieKey, T>,
}

impl<T: Clone + Default> SegmentTrie<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The order is the same on every node, but has no meaning.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.by_key.values()
    }

    pub(crate) fn get(&self, key: &TrieKey) -> Option<&T> {
        self.by_key.get(key)
    }

    /// The value of a pattern, which is added if it is missing.
    pub fn entry(&mut self, key: &TrieKey) -> &mut T {
        self.by_key.entry(key.clone()).or_default()
    }

    /// Removes a pattern with its value.
    pub fn remove(&mut self, key: &TrieKey) {
        self.by_key.remove(key);
    }

    /// Visits each pattern that matches the first segments of a path, and says whether these segments are the whole path.
    pub fn visit<'a>(&'a self, path: &str, mut visit: impl FnMut(&'a T, bool)) {
        if !self.is_empty() {
            self.visit_below(&TrieKey::default(), 0, path.split('/'), &mut visit);
        }
    }

    fn visit_below<'a>(
        &'a self,
        key: &TrieKey,
        depth: usize,
        mut segments: std::str::Split<'_, char>,
        visit: &mut impl FnMut(&'a T, bool),
    ) {
        let Some(segment) = segments.next() else {
            return self.by_key.get(key).into_iter().for_each(|value| visit(value, true));
        };
        let next = self.by_key.get_next(key);
        let Some((next, value)) = next.filter(|(next, _)| key.may_begin(depth, next)) else {
            return;
        };
        if next == key {
            visit(value, false);
        }
        for step in [segment, ""] {
            self.visit_below(&key.child(depth, step), depth + 1, segments.clone(), visit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_with_equal_checksums_stay_apart() {
        let mut seen = std::collections::BTreeMap::new();
        let mut names = (0..100_000).map(|number| number.to_string());
        let equal = names.find_map(|name| {
            Some([seen.insert(TrieKey::of([Some(&*name)]).digests, name.clone())?, name])
        });
        for depth in 0..12 {
            let paths: Vec<String> = (equal.iter().flatten())
                .flat_map(|name| {
                    ["a", "b/c"].map(|rest| format!("{}{name}/{rest}", "p/".repeat(depth)))
                })
                .collect();
            assert_eq!(paths.len(), 4);
            let mut trie = SegmentTrie::<String>::default();
            for path in &paths {
                path.clone_into(trie.entry(&TrieKey::of(path.split('/').map(Some))));
            }
            for path in &paths {
                let mut found = Vec::new();
                trie.visit(&format!("{path}/below"), |pattern, _| found.push(pattern));
                assert_eq!(found, [path]);
            }
        }
    }
}
