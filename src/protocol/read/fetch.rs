//! Fetches: topics with their values and properties, as of one state.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::codec::cbor::{self, blob_option};
use crate::topic::WireSpecification;
use quorate_model::id::{Index, TopicId};

/// Topic types that a fetch may list.
const TYPES_MAX: usize = 32;
/// Rows that one inline answer may have; more travel on a bulk stream.
pub const INLINE_ROWS_MAX: usize = 4_096;

/// Which topics to fetch, and which of their fields.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct Fetch {
    /// The selector of the topics.
    #[n(0)]
    pub selector: String,
    /// The lower bound of the paths to include.
    #[n(1)]
    pub from: Option<Bound>,
    /// The upper bound of the paths to include.
    #[n(2)]
    pub to: Option<Bound>,
    /// The numeric codes of the topic types to include. An empty list includes all types.
    #[cbor(n(3), default, decode_with = "cbor::list::<_, _, TYPES_MAX>")]
    #[cfg_attr(
        feature = "server",
        serde(default, deserialize_with = "crate::json::fields::topic_types")
    )]
    pub topic_types: Vec<u8>,
    /// Which values to fetch. `None` fetches no values, and `Some(0)` fetches values of any type. The numeric code of a
    /// type fetches values only from topics whose values can be read as that type.
    #[n(4)]
    #[cfg_attr(
        feature = "server",
        serde(default, deserialize_with = "crate::json::fields::optional_topic_type")
    )]
    pub values: Option<u8>,
    /// Whether to fetch the topics' properties.
    #[cbor(n(5), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub properties: bool,
    /// Whether to fetch the sizes of the values.
    #[cbor(n(6), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub sizes: bool,
    /// The maximum number of topics, counted from the start or the end. `None` uses the node's limit.
    #[n(7)]
    pub limit: Option<Limit>,
    /// The maximum total size of the result's rows, in bytes. `None` uses the node's limit.
    #[n(8)]
    pub bytes_max: Option<u32>,
    /// Limits the number of results from each branch whose root is at a given depth.
    #[n(9)]
    pub deep_branches: Option<DeepBranches>,
}

/// One end of a range of paths. The path need not exist.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct Bound {
    /// The path.
    #[n(0)]
    pub path: String,
    /// Whether the path itself is in the range.
    #[n(1)]
    pub inclusive: bool,
}

/// How many topics to return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum Limit {
    /// Returns the first *n* topics, in path order.
    #[n(0)]
    First(#[n(0)] u32),
    /// Returns the last *n* topics, also in path order.
    #[n(1)]
    Last(#[n(0)] u32),
}

/// A limit on the number of results from deep branches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct DeepBranches {
    /// The depth of the branches' roots, in path segments.
    #[n(0)]
    pub depth: u32,
    /// The maximum number of topics from each branch.
    #[n(1)]
    pub limit: u32,
}

/// One topic of a fetch.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Row {
    /// Its path.
    #[n(0)]
    pub path: String,
    /// Its identifier.
    #[n(1)]
    pub topic: TopicId,
    /// Its type, and its properties if they were asked for.
    #[n(2)]
    pub specification: WireSpecification,
    /// Its value if it has one and values were asked for.
    #[cbor(n(3), with = "blob_option", has_nil)]
    pub value: Option<Bytes>,
    /// The command that set the value.
    #[n(4)]
    pub version: Option<Index>,
    /// Bytes of the value if it has one and sizes were asked for.
    #[n(5)]
    pub size: Option<u64>,
    /// The headers of the value, as a CBOR map, if it has some and values were asked for.
    #[cbor(n(6), with = "blob_option", has_nil)]
    pub headers: Option<Bytes>,
    /// `true` if a view or a remote server maintains the topic and properties were asked for. Otherwise it is missing.
    #[n(7)]
    pub derived: Option<bool>,
}
