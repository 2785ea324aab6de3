//! Reads of the events of a time series.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::codec::cbor::{self, blob_option};
use quorate_model::limits::SERIES_PAGE_EVENTS_MAX;
use quorate_model::topic::series::range::SeriesQuery;

/// Which events of a time series to read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct TimeSeriesRead {
    /// The path of the topic, which must exist.
    #[n(0)]
    pub path: String,
    /// The range of values or edits to read.
    #[n(1)]
    pub query: SeriesQuery,
    /// Limit of events, of which the latest are returned; `None` for the node's own limit.
    #[n(2)]
    pub limit: Option<u32>,
}

/// Events of a time series.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TimeSeriesPage {
    /// The topic's type.
    #[n(0)]
    pub topic_type: u8,
    /// The latest of the selected events, at most [`SERIES_PAGE_EVENTS_MAX`]: values in the order of their originals, edits
    /// in the order of the series.
    #[cbor(n(1), default, decode_with = "cbor::list::<_, _, SERIES_PAGE_EVENTS_MAX>")]
    pub events: Vec<TimeSeriesEvent>,
    /// The number of events that the query selects. The page is complete if it has that many.
    #[n(2)]
    pub selected: u64,
}

/// One event of a time series.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TimeSeriesEvent {
    /// Its number in the series, from zero on.
    #[n(0)]
    pub sequence: u64,
    /// Milliseconds since 1970; never less than that of the event before.
    #[n(1)]
    pub timestamp_ms: u64,
    /// The principal that has appended it; empty is anonymous.
    #[cbor(n(2), default)]
    pub author: String,
    /// The number of the event that it edits; `None` if it is an original.
    #[n(3)]
    pub original: Option<u64>,
    /// Its value; `None` is the null value.
    #[cbor(n(4), with = "blob_option", has_nil)]
    pub value: Option<Bytes>,
}

impl TimeSeriesPage {
    /// Whether the page has all selected events. If not, ask for those before its first one.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.events.len() as u64 == self.selected
    }
}
