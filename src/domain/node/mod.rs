//! Nodes: names, addresses, membership.

pub mod backup;
pub mod capacity;
pub mod members;
pub mod renumbering;

pub use quorate_model::node::{address, feature_level, name};
