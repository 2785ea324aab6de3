//! Nodes: names, addresses, membership.

pub mod backup;
pub mod capacity;
pub mod members;

pub use quorate_model::node::{address, feature_level, name};
