//! The language that selects sessions.

pub mod filter;
