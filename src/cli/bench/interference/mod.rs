//! The scenarios that measure one client while others load the cluster.

pub(super) mod fairness;
pub(super) mod guesses;
mod lone_writer;
