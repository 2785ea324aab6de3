//! Names, addresses and feature levels of nodes.

pub mod address;
pub mod feature_level;
pub mod name;
