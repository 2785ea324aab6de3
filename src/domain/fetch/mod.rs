//! Fetch: which topics a reader asks for, and in which pages.
//!
//! A page is answered from one immutable view of the topics, in path order. Topics may be added and
//! removed between pages. The caller passes the walk over the topics, which leaves out what the
//! reader may not see.

mod page;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

pub use self::page::{Candidate, FetchPage, Fetched};
use crate::limits;
use crate::security::permission::PathPermission;
use crate::security::rights::Rights;
use crate::selector::Selector;
use crate::topic::path::TopicPath;
use crate::topic::path_range::PathRange;
use crate::topic::specification::TopicType;

/// The form in which a reader takes values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadAs {
    /// The bytes of any type.
    Bytes,
    /// JSON, and what JSON can write: strings and numbers.
    Json,
    /// Only topics of exactly this type.
    Exactly(TopicType),
}

impl ReadAs {
    /// A topic of this type can be read so.
    #[must_use]
    pub fn reads(self, topic_type: TopicType) -> bool {
        match self {
            Self::Bytes => true,
            Self::Json => topic_type != TopicType::Binary,
            Self::Exactly(exactly) => exactly == topic_type,
        }
    }
}

/// How many results, and from which end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Count {
    #[default]
    All,
    First(usize),
    Last(usize),
}

/// At most `results` from each branch whose root has `depth` segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DeepBranches {
    depth: usize,
    results: usize,
}

/// What a reader asks for. Each builder gives the request with one option more; of two that
/// exclude each other the later counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchRequest {
    selector: Selector,
    start: Bound<TopicPath>,
    end: Bound<TopicPath>,
    topic_types: Option<BTreeSet<TopicType>>,
    values: Option<ReadAs>,
    properties: bool,
    sizes: bool,
    count: Count,
    result_bytes_max: usize,
    deep_branches: Option<DeepBranches>,
    visits_max: usize,
    /// Only topics that these rights let somebody read; none: all.
    readable: Option<Arc<Rights>>,
}

/// Why a request is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// No type of topic is asked for.
    #[error("a fetch of no topic types finds nothing; name one or leave the types out")]
    NoTypes,
    /// Values cannot be read as asked for from a type of topic that is asked for.
    #[error("values of {topic_type} topics cannot be read as {}", name_of(*read_as))]
    Unreadable {
        /// The form that was asked for.
        read_as: ReadAs,
        /// The type of the topics.
        topic_type: TopicType,
    },
}

fn name_of(read_as: ReadAs) -> &'static str {
    match read_as {
        ReadAs::Bytes => "bytes",
        ReadAs::Json => "json",
        ReadAs::Exactly(topic_type) => topic_type.name(),
    }
}

impl FetchRequest {
    /// All topics that a selector selects, without values.
    #[must_use]
    pub fn new(selector: Selector) -> Self {
        Self {
            selector,
            start: Bound::Unbounded,
            end: Bound::Unbounded,
            topic_types: None,
            values: None,
            properties: false,
            sizes: false,
            count: Count::All,
            result_bytes_max: limits::FETCH_BYTES_MAX,
            deep_branches: None,
            visits_max: limits::FETCH_VISITS_MAX,
            readable: None,
        }
    }

    /// Without topics that these rights do not let somebody read.
    #[must_use]
    pub fn readable_by(self, rights: &Arc<Rights>) -> Self {
        let reads_all = rights.decided_everywhere(PathPermission::ReadTopic) == Some(true);
        Self { readable: (!reads_all).then(|| Arc::clone(rights)), ..self }
    }

    fn may_read(&self, path: &TopicPath) -> bool {
        let may = |rights: &Arc<Rights>| rights.may(PathPermission::ReadTopic, path.as_str());
        self.readable.as_ref().is_none_or(may)
    }

    /// From this path on; no topic needs to be there.
    #[must_use]
    pub fn from(self, path: TopicPath) -> Self {
        Self { start: Bound::Included(path), ..self }
    }

    /// After this path in path order.
    #[must_use]
    pub fn after(self, path: TopicPath) -> Self {
        Self { start: Bound::Excluded(path), ..self }
    }

    /// Up to and with this path.
    #[must_use]
    pub fn to(self, path: TopicPath) -> Self {
        Self { end: Bound::Included(path), ..self }
    }

    /// Before this path in path order.
    #[must_use]
    pub fn before(self, path: TopicPath) -> Self {
        Self { end: Bound::Excluded(path), ..self }
    }

    /// Only topics of these types.
    ///
    /// # Errors
    /// [`FetchError`] when the set is empty, or values of one of the types cannot be read as asked
    /// for.
    pub fn topic_types(self, types: BTreeSet<TopicType>) -> Result<Self, FetchError> {
        if types.is_empty() {
            return Err(FetchError::NoTypes);
        }
        Self { topic_types: Some(types), ..self }.checked()
    }

    /// With values, and only topics whose values can be read so.
    ///
    /// # Errors
    /// [`FetchError`] when values of a type that is asked for cannot be read so.
    pub fn with_values(self, read_as: ReadAs) -> Result<Self, FetchError> {
        Self { values: Some(read_as), ..self }.checked()
    }

    fn checked(self) -> Result<Self, FetchError> {
        if let (Some(types), Some(read_as)) = (&self.topic_types, self.values)
            && let Some(topic_type) = types.iter().find(|one| !read_as.reads(**one))
        {
            return Err(FetchError::Unreadable { read_as, topic_type: *topic_type });
        }
        Ok(self)
    }

    /// With all properties of the topics.
    #[must_use]
    pub fn with_properties(self) -> Self {
        Self { properties: true, ..self }
    }

    /// With the sizes of the values.
    #[must_use]
    pub fn with_sizes(self) -> Self {
        Self { sizes: true, ..self }
    }

    /// At most this many, the first in path order. Zero only answers whether there are any.
    #[must_use]
    pub fn first(self, results: usize) -> Self {
        Self { count: Count::First(results), ..self }
    }

    /// At most this many, the last in path order; they are given in path order too.
    #[must_use]
    pub fn last(self, results: usize) -> Self {
        Self { count: Count::Last(results), ..self }
    }

    /// At most this many bytes of results, and never more than [`limits::FETCH_BYTES_MAX`]. A page
    /// holds one result at least, if there is one.
    #[must_use]
    pub fn maximum_result_bytes(self, bytes: usize) -> Self {
        Self { result_bytes_max: bytes.min(limits::FETCH_BYTES_MAX), ..self }
    }

    /// At most `results` from each branch whose root has `depth` segments: the first of it, or for
    /// [`Self::last`] the last. What is left out so does not make [`FetchPage::has_more`] true. With
    /// zero results there are only paths shorter than `depth`.
    #[must_use]
    pub fn limit_deep_branches(self, depth: usize, results: usize) -> Self {
        Self { deep_branches: Some(DeepBranches { depth, results }), ..self }
    }

    /// At most this many topics are visited, and never more than [`limits::FETCH_VISITS_MAX`].
    #[must_use]
    pub fn maximum_visits(self, topics: usize) -> Self {
        Self { visits_max: topics.min(limits::FETCH_VISITS_MAX), ..self }
    }

    /// What it selects.
    #[must_use]
    pub fn selector(&self) -> &Selector {
        &self.selector
    }

    /// The form in which values are asked for, if they are.
    #[must_use]
    pub fn values(&self) -> Option<ReadAs> {
        self.values
    }

    /// Properties are asked for.
    #[must_use]
    pub fn properties(&self) -> bool {
        self.properties
    }

    /// Sizes are asked for.
    #[must_use]
    pub fn sizes(&self) -> bool {
        self.sizes
    }

    /// The disjoint ranges of paths that can contain results, in path order.
    #[must_use]
    pub fn ranges(&self) -> Vec<PathRange> {
        let asked = PathRange::new(self.start.clone(), self.end.clone());
        let mut ranges = self.selector.ranges();
        for range in &mut ranges {
            *range = range.intersection(&asked);
        }
        ranges.retain(|range| !range.is_empty());
        ranges
    }
}
