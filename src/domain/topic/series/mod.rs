//! Time series: topics that keep their newest values as events.
//!
//! An event is appended with every value that is published, and with every edit of an earlier event. All are numbered
//! together from zero, without a gap, and their times never fall. The oldest are dropped beyond the retained range.

pub mod events;
pub mod query;

pub use quorate_model::topic::series::{range, retained_range};
