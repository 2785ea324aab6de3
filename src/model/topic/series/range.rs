//! Which events of a time series are read.
//!
//! A range has an anchor and reaches to an end, both included. Either may lie before the first event or after the last
//! one. An end before the anchor is legal: the range then holds the events from the end up to the anchor. The events of a
//! result are in the order of the series in any case.

use minicbor::{Decode, Encode};

/// Where a range begins. Counts are of original events where values are read, and of all events where edits are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum SeriesAnchor {
    /// Before the first event.
    #[default]
    #[n(0)]
    Start,
    /// At this sequence.
    #[n(1)]
    Sequence(#[n(0)] u64),
    /// At this time, in milliseconds since 1970.
    #[n(2)]
    Time(#[n(0)] u64),
    /// At the first one of so many last events.
    #[n(3)]
    Last(#[n(0)] u64),
    /// So many milliseconds before the last event.
    #[n(4)]
    LastMs(#[n(0)] u64),
}

/// Where a range ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum SeriesSpan {
    /// At the last event.
    #[default]
    #[n(0)]
    End,
    /// At this sequence.
    #[n(1)]
    Sequence(#[n(0)] u64),
    /// At this time, in milliseconds since 1970.
    #[n(2)]
    Time(#[n(0)] u64),
    /// At the first event.
    #[n(3)]
    Start,
    /// After so many events from the anchor on.
    #[n(4)]
    Next(#[n(0)] u64),
    /// So many milliseconds after the anchor.
    #[n(5)]
    NextMs(#[n(0)] u64),
    /// Before so many events back from the anchor.
    #[n(6)]
    Previous(#[n(0)] u64),
    /// So many milliseconds before the anchor.
    #[n(7)]
    PreviousMs(#[n(0)] u64),
    /// Before the last so many events.
    #[n(8)]
    UntilLast(#[n(0)] u64),
    /// So many milliseconds before the last event.
    #[n(9)]
    UntilLastMs(#[n(0)] u64),
}

/// A part of a time series; by default all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(default))]
#[cbor(map)]
pub struct SeriesRange {
    /// Where it begins.
    #[cbor(n(0), default)]
    pub from: SeriesAnchor,
    /// Where it ends.
    #[cbor(n(1), default)]
    pub to: SeriesSpan,
}

/// What is read of a time series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum SeriesQuery {
    /// The newest value of each original event in the range, in the order of the originals: the latest edit of an event
    /// takes its place.
    #[n(0)]
    Values(#[n(0)] SeriesRange),
    /// Events as they were appended, in their order.
    #[n(1)]
    #[cbor(map)]
    Edits {
        /// Only these original events and their edits.
        #[cbor(n(0), default)]
        #[cfg_attr(feature = "server", serde(default))]
        of: SeriesRange,
        /// Of them only the events in this range, which counts edits as well.
        #[cbor(n(1), default)]
        #[cfg_attr(feature = "server", serde(default))]
        range: SeriesRange,
        /// With every edit; false: with the latest one of each original event.
        #[n(2)]
        all: bool,
    },
}

impl Default for SeriesQuery {
    fn default() -> Self {
        Self::Values(SeriesRange::default())
    }
}
