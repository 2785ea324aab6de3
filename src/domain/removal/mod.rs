//! Removal policies, and their evaluation against the state.

pub mod pass;

pub use quorate_model::removal::*;
