//! Removal policies, and their evaluation against the state.

pub mod imported;
pub mod pass;

pub use quorate_model::removal::*;
