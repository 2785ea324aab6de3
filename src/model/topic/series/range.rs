//! Ranges and queries that specify which events of a time series to read.
//!
//! A range extends from an anchor to an end, and includes both. Either may lie before the first event or after the last
//! event. The end may also precede the anchor, in which case the range contains the events from the end up to the
//! anchor. The events in a result are always in the order of the series.

use minicbor::{Decode, Encode};

/// The point at which a range begins. When you read values, counts include only original events. When you read edits,
/// they include all events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum SeriesAnchor {
    /// The range begins before the first event.
    #[default]
    #[n(0)]
    Start,
    /// The range begins at this sequence number.
    #[n(1)]
    Sequence(#[n(0)] u64),
    /// The range begins at this time, in milliseconds since the Unix epoch.
    #[n(2)]
    Time(#[n(0)] u64),
    /// The range begins at the first of the last *n* events.
    #[n(3)]
    Last(#[n(0)] u64),
    /// The range begins this many milliseconds before the last event.
    #[n(4)]
    LastMs(#[n(0)] u64),
}

/// The point at which a range ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum SeriesSpan {
    /// The range ends at the last event.
    #[default]
    #[n(0)]
    End,
    /// The range ends at this sequence number.
    #[n(1)]
    Sequence(#[n(0)] u64),
    /// The range ends at this time, in milliseconds since the Unix epoch.
    #[n(2)]
    Time(#[n(0)] u64),
    /// The range ends at the first event.
    #[n(3)]
    Start,
    /// The range contains this many events, counting forwards from the anchor.
    #[n(4)]
    Next(#[n(0)] u64),
    /// The range ends this many milliseconds after the anchor.
    #[n(5)]
    NextMs(#[n(0)] u64),
    /// The range contains this many events, counting backwards from the anchor.
    #[n(6)]
    Previous(#[n(0)] u64),
    /// The range ends this many milliseconds before the anchor.
    #[n(7)]
    PreviousMs(#[n(0)] u64),
    /// The range ends just before the last *n* events.
    #[n(8)]
    UntilLast(#[n(0)] u64),
    /// The range ends this many milliseconds before the last event.
    #[n(9)]
    UntilLastMs(#[n(0)] u64),
}

/// A range of events in a time series. The default is the whole series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(default))]
#[cbor(map)]
pub struct SeriesRange {
    /// Where the range begins.
    #[cbor(n(0), default)]
    pub from: SeriesAnchor,
    /// Where the range ends.
    #[cbor(n(1), default)]
    pub to: SeriesSpan,
}

/// Specifies what to read from a time series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum SeriesQuery {
    /// Reads the latest value of each original event in the range, in the order of the original events. If an event has
    /// been edited, its latest edit takes its place.
    #[n(0)]
    Values(#[n(0)] SeriesRange),
    /// Reads events as they were appended, in the order of the series.
    #[n(1)]
    #[cbor(map)]
    Edits {
        /// Limits the result to the original events in this range and their edits.
        #[cbor(n(0), default)]
        #[cfg_attr(feature = "server", serde(default))]
        of: SeriesRange,
        /// Further limits the result to the events in this range, which also counts edits.
        #[cbor(n(1), default)]
        #[cfg_attr(feature = "server", serde(default))]
        range: SeriesRange,
        /// Whether to include every edit. If `false`, only the latest edit of each original event is included.
        #[n(2)]
        all: bool,
    },
}

impl Default for SeriesQuery {
    fn default() -> Self {
        Self::Values(SeriesRange::default())
    }
}
