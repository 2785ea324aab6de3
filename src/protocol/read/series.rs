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
    /// The maximum number of events. If more events match, the most recent are returned. `None` uses the node's limit.
    #[n(2)]
    pub limit: Option<u32>,
}

/// One page of events from a time series.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TimeSeriesPage {
    /// The topic's type.
    #[n(0)]
    pub topic_type: u8,
    /// The most recent of the matching events, at most [`SERIES_PAGE_EVENTS_MAX`]. Values are in the order of their
    /// original events, and edits are in the order of the series.
    #[cbor(n(1), default, decode_with = "cbor::list::<_, _, SERIES_PAGE_EVENTS_MAX>")]
    pub events: Vec<TimeSeriesEvent>,
    /// The number of events that match the query. The page is complete if it contains that many events.
    #[n(2)]
    pub selected: u64,
}

/// One event of a time series.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TimeSeriesEvent {
    /// The event's sequence number in the series, starting at zero.
    #[n(0)]
    pub sequence: u64,
    /// The event's timestamp, in milliseconds since the Unix epoch. It is never earlier than the timestamp of the
    /// previous event, unless that timestamp was far ahead of the cluster's clock.
    #[n(1)]
    pub timestamp_ms: u64,
    /// The principal that appended the event. It is empty for an anonymous session.
    #[cbor(n(2), default)]
    pub author: String,
    /// The sequence number of the event that this event edits, or `None` if this is an original event.
    #[n(3)]
    pub original: Option<u64>,
    /// The event's value, or `None` for the null value.
    #[cbor(n(4), with = "blob_option", has_nil)]
    pub value: Option<Bytes>,
}

impl TimeSeriesPage {
    /// Returns `true` if the page contains all matching events. Otherwise, query the events before the page's first
    /// event to read the rest.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.events.len() as u64 == self.selected
    }
}
