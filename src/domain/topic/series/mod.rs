//! Time series: topics that keep their newest values as events.
//!
//! An event is appended with every value that is published, and with every edit of an earlier event. All are numbered
//! together from zero, without a gap, and their times never fall. The oldest are dropped beyond the retained range.

#[cfg(feature = "machine")]
pub mod events;
#[cfg(feature = "machine")]
pub mod query;
pub mod range;
pub mod retained_range;
