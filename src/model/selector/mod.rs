//! Topic selectors: expressions that name topics.
//!
//! | text | selects |
//! |---|---|
//! | `>a/b`, `a/b` | the topic at that path |
//! | `?a/.*/c` | topics whose segments each match their expression |
//! | `*a.*c` | topics whose whole path matches |
//! | `#>a/b////?c/.*//` | what any of the members selects |
//!
//! `?` and `*` selectors that end in `/` select what is below the matching paths, in `//` both.
//! Expressions are in Java's notation, with the same meaning as far as a matcher without
//! backtracking can give it; matching takes time in proportion to the path:
//!
//! | notation | meaning here |
//! |---|---|
//! | `\d \w \s \h \v` and their capitals, `\p{Alpha}` and the other POSIX names | Java's sets (ASCII where Java's are) |
//! | `\Q…\E`, `\e`, `\cX`, `\0n`, `\xhh`, `\uhhhh`, `\` before any punctuation | that text or character |
//! | `[a[bc]]`, `[a-z&&[^x]]` | union and intersection of sets |
//! | `.` | any character, line breaks too |
//! | `(?i)`, `(?s)`, `(?m)` and their negations | as in Java, `i` for all of Unicode |
//! | `(?=` `(?!` `(?<=` `(?<!` `(?>`, `a*+`, `\1`, `\k<n>`, `\G`, `\X`, `\Z`, `\N{…}`, `\p{In…}`, flags `d u x U` | refused by name |
//!
//! The `regex` crate's tables define which characters belong to a Unicode class: a change of its
//! version is a change of the cluster's feature level.

mod ancestors;
mod case_folding;
#[cfg(feature = "machine")]
pub mod compiling;
mod dialect;
mod error;
mod form;
mod matcher;
mod matching;
mod parse;
mod pattern;
mod set;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

pub use self::error::{SelectorError, SelectorProblem};
pub use self::matcher::Matcher;
#[cfg(feature = "machine")]
use self::matching::Measured;
use self::matching::{Form, Member};
use self::parse::SEPARATOR;
#[cfg(feature = "machine")]
pub use self::pattern::{expression_work, whole_value};
#[cfg(any(test, feature = "fuzzing"))]
use super::limits;
use super::topic::path::TopicPath;
use super::topic::path_range::PathRange;
#[cfg(feature = "machine")]
use super::work::Work;

/// The longest expression that is always cheap to compile and match, in bytes.
const QUICK_BYTES_MAX: usize = 256;

/// Estimated memory of a selector without its members, in bytes.
const SELECTOR_BYTES: usize = 128;
/// Estimated memory of a member of a selector without its text and its compiled expressions, in
/// bytes.
const MEMBER_BYTES: usize = 128;

/// A parsed selector. Cheap to clone; equal and ordered by its canonical text.
#[derive(Clone)]
pub struct Selector(Arc<Inner>);

struct Inner {
    members: Members,
    prefix: Option<TopicPath>,
    compiled_bytes: usize,
    #[cfg(feature = "machine")]
    digest: u64,
}

/// A fleet has a selector for each device, so a single member takes neither an allocation nor a second copy of its text.
enum Members {
    One(Member),
    /// The members have no doubles.
    Set {
        text: Box<str>,
        members: Box<[Member]>,
    },
}

impl Members {
    fn text(&self) -> &str {
        match self {
            Self::One(Member { text, .. }) | Self::Set { text, .. } => text,
        }
    }
}

impl Deref for Members {
    type Target = [Member];

    fn deref(&self) -> &[Member] {
        match self {
            Self::One(member) => std::slice::from_ref(member),
            Self::Set { members, .. } => members,
        }
    }
}

/// What kind a selector is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SelectorKind {
    /// One path.
    Path,
    /// An expression for each segment.
    Split,
    /// An expression for the whole path.
    Full,
    /// Several selectors.
    Set,
}

impl Selector {
    /// Parses a selector in any of its forms.
    ///
    /// # Errors
    /// [`SelectorError`] names the text, the position and how to correct it.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        let (members, compiled_bytes) = parse::parse(text)?;
        Ok(Self::of(members, compiled_bytes))
    }

    /// Whether compiling this selector and matching it against a path takes microseconds: it is
    /// short, and has neither counted repetitions nor escapes nor groups.
    #[must_use]
    pub fn is_quick(text: &str) -> bool {
        text.starts_with('>') || text.len() <= QUICK_BYTES_MAX && !text.contains(['{', '\\', '('])
    }

    fn of(members: Vec<Member>, compiled_bytes: usize) -> Self {
        let members = match <[Member; 1]>::try_from(members) {
            Ok([member]) => Members::One(member),
            Err(members) => {
                let texts: Vec<&str> = members.iter().map(|member| &*member.text).collect();
                let text = format!("#{}", texts.join(SEPARATOR)).into();
                Members::Set { text, members: members.into() }
            }
        };
        let prefix = set::common_prefix(&members);
        Self(Arc::new(Inner {
            #[cfg(feature = "machine")]
            digest: xxhash_rust::xxh3::xxh3_64(members.text().as_bytes()),
            members,
            prefix,
            compiled_bytes,
        }))
    }

    /// The whole tree: `?.*//`.
    #[must_use]
    pub fn everything() -> Self {
        Self::parse("?.*//").expect("the selector of the whole tree is legal")
    }

    /// One topic: `>path`.
    #[must_use]
    pub fn path(path: &TopicPath) -> Self {
        let member = Member { text: format!(">{path}").into(), form: Form::Path(path.clone()) };
        Self::of(vec![member], 0)
    }

    /// A topic and all below it.
    #[must_use]
    pub fn branch(path: &TopicPath) -> Self {
        let quoted: Vec<String> = path.segments().map(regex_syntax::escape).collect();
        let text = format!("?{}//", quoted.join("/"));
        let form = Form::Branch { root: path.as_str().into(), reach: matching::Reach::Branch };
        Self::of(vec![Member { text: text.into(), form }], 0)
    }

    /// The canonical text; parsing it gives an equal selector.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.members.text()
    }

    /// What kind it is.
    #[must_use]
    pub fn kind(&self) -> SelectorKind {
        match &*self.0.members {
            [member] if member.text.starts_with('>') => SelectorKind::Path,
            [member] if member.text.starts_with('?') => SelectorKind::Split,
            [_] => SelectorKind::Full,
            _ => SelectorKind::Set,
        }
    }

    /// It selects this topic.
    #[must_use]
    pub fn matches(&self, path: &TopicPath) -> bool {
        self.matches_str(path.as_str())
    }

    /// It selects the topic at `path`, the text of a legal path.
    #[must_use]
    pub fn matches_str(&self, path: &str) -> bool {
        self.0.members.iter().any(|member| member.matches(path))
    }

    /// The most work that [`Self::matches`] takes for this path.
    #[cfg(feature = "machine")]
    #[must_use]
    pub fn work(&self, path: &TopicPath) -> usize {
        let path = Measured::new(path.as_str());
        let works = self.0.members.iter().map(|member| member.work(&path));
        works.fold(0, usize::saturating_add)
    }

    /// The longest literal path at or below which all selected topics are; none is the root.
    #[must_use]
    pub fn prefix(&self) -> Option<&TopicPath> {
        self.0.prefix.as_ref()
    }

    /// The same for each member of a set; the empty text is the root.
    pub fn prefixes(&self) -> impl Iterator<Item = String> {
        let prefixes = self.0.members.iter().map(Member::prefix);
        prefixes.map(|prefix| prefix.map(|path| path.to_string()).unwrap_or_default())
    }

    /// The first segments of all selected paths, at most `limit`. None is a segment that may have several texts; the last one
    /// is never none.
    #[cfg(feature = "machine")]
    #[must_use]
    pub fn literal_segments(&self, limit: usize) -> Vec<Option<&str>> {
        let prefix = self.prefix().into_iter().flat_map(TopicPath::segments).map(Some);
        let mut segments: Vec<_> = match &*self.0.members {
            [Member { form: Form::Split { lead, rest, .. }, .. }] => {
                let lead = lead.split_terminator('/').map(Some);
                lead.chain(rest.iter().map(pattern::Pattern::literal)).take(limit).collect()
            }
            _ => prefix.take(limit).collect(),
        };
        segments.truncate(segments.iter().rposition(Option::is_some).map_or(0, |last| last + 1));
        segments
    }

    /// What each segment after the literal prefix ends with in all selected paths, as far as that is
    /// known. Nothing is known of a set.
    #[cfg(feature = "machine")]
    pub fn endings(&self) -> impl Iterator<Item = &[u8]> {
        let alone = self.0.members.first().filter(|_| self.0.members.len() == 1);
        alone.into_iter().flat_map(Member::endings)
    }

    /// The smallest range of paths that contains everything it can select by its literal prefix.
    /// Empty when it certainly selects nothing.
    #[must_use]
    pub fn range(&self) -> PathRange {
        self.ranges().into_iter().fold(PathRange::empty(), |hull, range| hull.hull(&range))
    }

    /// Disjoint ranges in path order that contain everything it can select, at most one per member.
    #[must_use]
    pub fn ranges(&self) -> Vec<PathRange> {
        set::ranges(&self.0.members)
    }

    /// It certainly selects every topic that `other` selects. False means: not proven.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        set::cover(&self.0.members, &other.0.members)
    }

    /// As [`Self::covers`] within a budget of comparisons, from which it subtracts the number of
    /// members of one times that of the other. If that exceeds the budget, or the
    /// comparison takes more work than is left, the result is false. In the second case the rest of the work is spent too,
    /// since it takes time to estimate the work of further comparisons.
    #[cfg(feature = "machine")]
    pub fn covers_within(&self, other: &Self, checks: &mut usize, work: &mut Work) -> bool {
        let needed = self.0.members.len() * other.0.members.len();
        let Some(left) = checks.checked_sub(needed) else { return false };
        *checks = left;
        work.spend_or_end(|| set::covering_work(&self.0.members, &other.0.members))
            && self.covers(other)
    }

    /// Estimated memory of its compiled expressions, in bytes; at most
    /// [`SELECTOR_COMPILED_BYTES_MAX`](super::limits::SELECTOR_COMPILED_BYTES_MAX).
    #[must_use]
    pub fn compiled_bytes(&self) -> usize {
        self.0.compiled_bytes
    }

    /// Estimated memory, in bytes: the same on every node.
    #[must_use]
    pub fn bytes(&self) -> usize {
        // A set stores the text once more in its members, whose expressions hold parts of it.
        SELECTOR_BYTES
            + self.0.members.len() * MEMBER_BYTES
            + 3 * self.as_str().len()
            + self.0.compiled_bytes
    }

    /// The digest of its canonical text.
    #[cfg(feature = "machine")]
    pub fn digest(&self) -> u64 {
        self.0.digest
    }
}

impl PartialEq for Selector {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.as_str() == other.as_str()
    }
}

impl Eq for Selector {}

impl PartialOrd for Selector {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Selector {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl Hash for Selector {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl FromStr for Selector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        Self::parse(text)
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl fmt::Debug for Selector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Selector({})", self.as_str())
    }
}

/// A fuzz target: lines of bytes, the first a selector, the others paths.
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub fn fuzz_selector(bytes: &[u8]) {
    use std::ops::RangeBounds;

    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let mut lines = text.split('\n');
    let parsed = Selector::parse(lines.next().unwrap_or(""));
    let selector = match parsed {
        Ok(selector) => selector,
        Err(error) => {
            assert!(error.at <= text.len(), "the place is in the text");
            return;
        }
    };
    assert!(selector.compiled_bytes() <= limits::SELECTOR_COMPILED_BYTES_MAX);
    let again = Selector::parse(selector.as_str()).expect("the canonical text is a selector");
    assert_eq!(selector.as_str(), again.as_str(), "the canonical text is its own");
    let (range, ranges) = (selector.range(), selector.ranges());
    for path in lines.filter_map(|line| TopicPath::parse(line).ok()) {
        if selector.matches(&path) {
            assert!(range.contains(&path), "{range:?} lacks {path}");
            assert!(ranges.iter().any(|range| range.contains(&path)), "{ranges:?} lacks {path}");
            assert!(selector.prefix().is_none_or(|prefix| path.is_in_branch(prefix)));
            let text = path.as_str();
            assert!(Selector::everything().matches_str(text));
            assert!(selector.covers(&Selector::path(&path)));
        }
    }
}
