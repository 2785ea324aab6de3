//! The values that a topic has had.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::codec::cbor::{self, blob_option};
use quorate_model::id::{Index, TopicId};
use quorate_model::topic::headers::Headers;

/// Values that one page of a history may have.
pub const HISTORY_VALUES_MAX: usize = 1_000;

/// Which values of a topic to read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct History {
    /// The path of the topic, which must exist.
    #[n(0)]
    pub path: String,
    /// The start of the page. `None` starts at the oldest value, or at the newest value if `newest_first` is set.
    #[n(1)]
    pub from: Option<HistoryStart>,
    /// Whether values are listed from the newest to the oldest.
    #[cbor(n(2), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub newest_first: bool,
    /// The maximum number of values in the page. `None` uses the node's limit.
    #[n(3)]
    pub limit: Option<u32>,
}

/// The start of a history, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum HistoryStart {
    /// Starts at the command with this index.
    #[n(0)]
    Command(#[n(0)] Index),
    /// Starts at this wall-clock time, in milliseconds since the Unix epoch. The start is approximate, because the
    /// clocks of the nodes differ.
    #[n(1)]
    WallTime(#[n(0)] u64),
}

/// One page of a topic's history, with the headers of its values.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
#[non_exhaustive]
pub struct UpdatePage {
    /// The topic's identifier.
    #[n(0)]
    pub topic: TopicId,
    /// The topic's type.
    #[n(1)]
    pub topic_type: u8,
    /// The values, at most [`HISTORY_VALUES_MAX`]. The list may be empty even if `next` is set.
    #[cbor(n(2), default, decode_with = "cbor::list::<_, _, HISTORY_VALUES_MAX>")]
    pub values: Vec<PastUpdate>,
    /// The start of the next page, or `None` if this is the last page.
    #[n(3)]
    pub next: Option<Index>,
    /// The index from which the history is complete, if this node has purged older values. It is `None` if the history
    /// goes back to when the topic was added.
    #[n(4)]
    pub purged_before: Option<Index>,
}

impl UpdatePage {
    /// Creates the last page of a complete history. This constructor is intended for the server.
    #[doc(hidden)]
    #[must_use]
    pub fn new(topic: TopicId, topic_type: u8, values: Vec<PastUpdate>) -> Self {
        Self { topic, topic_type, values, next: None, purged_before: None }
    }
}

/// A value from a topic's history, with its headers.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
#[non_exhaustive]
pub struct PastUpdate {
    /// The index of the command that set the value.
    #[n(0)]
    pub index: Index,
    /// The leader's wall-clock time for that command, in milliseconds since the Unix epoch.
    #[n(1)]
    pub wall_time_ms: u64,
    /// The value, or `None` for the null value.
    #[cbor(n(2), with = "blob_option", has_nil)]
    pub value: Option<Bytes>,
    /// A CBOR map, if the value has headers.
    #[cbor(n(3), with = "blob_option", has_nil)]
    #[doc(hidden)]
    pub headers: Option<Bytes>,
}

impl PastUpdate {
    /// Creates a past update, where `headers` is a CBOR map. This constructor is intended for the server.
    #[doc(hidden)]
    #[must_use]
    pub fn new(
        index: Index,
        wall_time_ms: u64,
        value: Option<Bytes>,
        headers: Option<Bytes>,
    ) -> Self {
        Self { index, wall_time_ms, value, headers }
    }

    /// Returns the headers that the publisher sent with the value.
    #[must_use]
    pub fn headers(&self) -> Headers {
        self.headers.as_deref().and_then(|map| Headers::from_bytes(map).ok()).unwrap_or_default()
    }
}
