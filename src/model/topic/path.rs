//! Topic paths.

use std::cmp::Ordering;
use std::fmt;

use smol_str::SmolStr;

use crate::limits;

/// A valid topic path, which consists of non-empty segments joined by `/`. Short paths need no allocation, and clones
/// of a longer path share one allocation.
///
/// Paths are ordered by segments, so a topic's descendants follow it directly: `a`, `a/b`, `a!`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct TopicPath(SmolStr);

/// The reason why a string is not a valid topic path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The string is empty.
    #[error("a topic path cannot be empty")]
    Empty,
    /// The path is longer than [`limits::PATH_BYTES_MAX`].
    #[error("a topic path of {bytes} bytes is over the limit of {}", limits::PATH_BYTES_MAX)]
    TooLong {
        /// The length of the path, in bytes.
        bytes: usize,
    },
    /// The path has two slashes in a row, or begins or ends with a slash.
    #[error(
        "topic path {path:?} has an empty segment at byte {at}; for the MQTT topic name {path:?}, write {:?}",
        path_of_mqtt_name(.path)
    )]
    EmptySegment {
        /// The input.
        path: String,
        /// The byte offset of the empty segment.
        at: usize,
    },
}

/// A level that is empty, or has only percent signs, is a segment with one more.
fn path_of_mqtt_name(name: &str) -> String {
    let segment = |level: &str| match level.bytes().all(|byte| byte == b'%') {
        true => format!("{level}%"),
        false => level.to_owned(),
    };
    name.split('/').map(segment).collect::<Vec<_>>().join("/")
}

impl TopicPath {
    /// The empty text for the whole tree, the paths above this one, and itself.
    #[cfg(feature = "machine")]
    #[doc(hidden)]
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        let text = self.as_str();
        let above = text.match_indices('/').filter_map(|(end, _)| text.get(..end));
        [""].into_iter().chain(above).chain([text])
    }

    /// Its text, in the same allocation if it has one.
    #[cfg(feature = "machine")]
    #[doc(hidden)]
    #[must_use]
    pub fn to_shared(&self) -> std::sync::Arc<str> {
        self.0.clone().into()
    }

    /// Parses and validates a topic path. This is the only way to create a path from a string.
    ///
    /// # Errors
    /// Returns a [`PathError`] that describes the problem if the path is invalid.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        if text.is_empty() {
            return Err(PathError::Empty);
        }
        if text.len() > limits::PATH_BYTES_MAX {
            return Err(PathError::TooLong { bytes: text.len() });
        }
        let mut at = 0;
        for segment in text.split('/') {
            if segment.is_empty() {
                return Err(PathError::EmptySegment { path: text.to_owned(), at });
            }
            at += segment.len() + 1;
        }
        Ok(Self(text.into()))
    }

    /// Returns the path as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the path's segments. There is always at least one.
    pub fn segments(&self) -> impl Iterator<Item = &str> {
        self.0.split('/')
    }

    /// Returns the number of segments, which is at least one.
    #[must_use]
    pub fn depth(&self) -> usize {
        depth(&self.0)
    }

    /// Returns the parent path, or `None` if the path has only one segment.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        self.0.rfind('/').and_then(|at| self.0.get(..at)).map(|text| Self(text.into()))
    }

    /// Returns the path that consists of the first `depth` segments. Returns `None` if the path has fewer segments, or
    /// if `depth` is zero.
    #[must_use]
    pub fn ancestor(&self, depth: usize) -> Option<Self> {
        first_segments(&self.0, depth).map(|text| Self(text.into()))
    }

    /// Returns `true` if this path is equal to `branch` or below it.
    #[must_use]
    pub fn is_in_branch(&self, branch: &Self) -> bool {
        is_in_branch(&self.0, &branch.0)
    }

    /// A position in path order that need not be a legal topic path: it may be over the length
    /// limit, but has no empty segment. Only bounds of a
    /// [`PathRange`](super::path_range::PathRange) are made like this.
    pub(super) fn bound(text: &str) -> Self {
        Self(text.into())
    }
}

/// How many segments the path has.
pub(crate) fn depth(path: &str) -> usize {
    path.bytes().filter(|byte| *byte == b'/').count() + 1
}

/// The text of the path's first `depth` segments; none when it has fewer, or for zero.
pub fn first_segments(path: &str, depth: usize) -> Option<&str> {
    let last = depth.checked_sub(1)?;
    match path.match_indices('/').nth(last) {
        Some((at, _)) => path.get(..at),
        None => (self::depth(path) == depth).then_some(path),
    }
}

/// Whether `path` is `branch` or below it.
pub fn is_in_branch(path: &str, branch: &str) -> bool {
    path.strip_prefix(branch).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The order of paths: by segments, each compared as bytes.
pub fn compare(left: &str, right: &str) -> Ordering {
    let (left, right) = (left.as_bytes(), right.as_bytes());
    // A slash sorts below every other byte: this is the order by segments without splitting.
    let rank = |byte: u8| if byte == b'/' { 0 } else { u16::from(byte) + 1 };
    match first_difference(left, right) {
        Some((one, other)) => rank(one).cmp(&rank(other)),
        None => left.len().cmp(&right.len()),
    }
}

/// The first bytes that differ; none if one text begins with the other.
#[inline]
fn first_difference(left: &[u8], right: &[u8]) -> Option<(u8, u8)> {
    let length = left.len().min(right.len());
    let (left, right) = (left.get(..length)?, right.get(..length)?);
    let Some(last) = left.last_chunk::<8>().zip(right.last_chunk::<8>()) else {
        return left.iter().copied().zip(right.iter().copied()).find(|(one, other)| one != other);
    };
    // Neighbours in a tree share long beginnings, so they are compared eight bytes at a time. The last word overlaps
    // the one before it.
    let in_word = |(one, other): (&[u8; 8], &[u8; 8])| {
        let (one, other) = (u64::from_le_bytes(*one), u64::from_le_bytes(*other));
        let shift = (one ^ other).trailing_zeros() / 8 * 8;
        (one != other).then(|| ((one >> shift) as u8, (other >> shift) as u8))
    };
    let mut words = left.as_chunks::<8>().0.iter().zip(right.as_chunks::<8>().0);
    words.find_map(in_word).or_else(|| in_word(last))
}

impl Ord for TopicPath {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(&self.0, &other.0)
    }
}

impl PartialOrd for TopicPath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for TopicPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl fmt::Debug for TopicPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "TopicPath({})", self.0)
    }
}

impl TryFrom<&str> for TopicPath {
    type Error = PathError;

    fn try_from(text: &str) -> Result<Self, PathError> {
        Self::parse(text)
    }
}

impl From<&Self> for TopicPath {
    fn from(path: &Self) -> Self {
        path.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_is_by_segments() {
        let mut paths = ["a!", "a/b/c", "b", "a/b", "a", "a/b!", "a/a"]
            .map(|text| TopicPath::parse(text).unwrap());
        paths.sort();
        assert_eq!(
            paths.each_ref().map(TopicPath::as_str),
            ["a", "a/a", "a/b", "a/b/c", "a/b!", "a!", "b"]
        );
    }

    #[test]
    fn the_error_for_an_empty_segment_suggests_the_path_of_the_mqtt_name() {
        for (name, path) in [("/a", "%/a"), ("a//b/", "a/%/b/%"), ("/%", "%/%%")] {
            let error = TopicPath::parse(name).unwrap_err().to_string();
            assert!(error.ends_with(&format!("write {path:?}")), "{error}");
        }
    }

    #[test]
    fn a_path_knows_its_branch() {
        let path = TopicPath::parse("a/bc/d").unwrap();
        assert_eq!(path.depth(), 3);
        assert_eq!(path.parent(), Some(TopicPath::parse("a/bc").unwrap()));
        assert_eq!(TopicPath::parse("a").unwrap().parent(), None);
        let ancestors =
            [0, 1, 2, 3, 4].map(|depth| path.ancestor(depth).map(|found| found.to_string()));
        assert_eq!(
            ancestors,
            [None, Some("a".into()), Some("a/bc".into()), Some("a/bc/d".into()), None]
        );
        for (branch, expected) in [("a", true), ("a/b", false), ("a/bc/d", true), ("bc", false)] {
            assert_eq!(path.is_in_branch(&TopicPath::parse(branch).unwrap()), expected, "{branch}");
        }
    }

    #[test]
    fn order_of_long_paths_is_the_order_of_their_segments() {
        let texts =
            ["aaaaaaaa/b", "aaaaaaaa", "aaaaaaaaa", "aaaaaaaa/b/c", "aaaaaaa/z", "aaaaaaaé"];
        for left in texts {
            for right in texts {
                let expected = left.split('/').cmp(right.split('/'));
                assert_eq!(compare(left, right), expected, "{left} against {right}");
            }
        }
    }

    #[test]
    fn the_first_difference_decides_at_every_offset() {
        let ends = ["", "/", "/z", "!", "!z", "a", "az", "é", "/zzzzzzzzz", "b!!!!!!!!!"];
        for start in (0..20).map(|length| "a".repeat(length)) {
            let texts = ends.map(|end| format!("{start}{end}"));
            for left in &texts {
                for right in &texts {
                    let expected = left.split('/').cmp(right.split('/'));
                    assert_eq!(compare(left, right), expected, "{left} against {right}");
                }
            }
        }
    }

    #[test]
    fn illegal_paths_are_refused() {
        let long = "x".repeat(limits::PATH_BYTES_MAX + 1);
        for text in ["", "/", "/a", "a/", "a//b", &long] {
            assert!(TopicPath::parse(text).is_err(), "{text:.20}");
        }
        assert!(TopicPath::parse(&long[1..]).is_ok());
    }
}
