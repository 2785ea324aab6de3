//! Nodes: names, addresses, membership.

pub mod address;
pub mod feature_level;
#[cfg(feature = "machine")]
pub mod members;
pub mod name;
