//! The ranges of a time series that clients query and that topics retain.

pub mod range;
pub mod retained_range;
