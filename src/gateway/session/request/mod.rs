//! Requests of clients: checked, authorized, turned into commands or answered as reads.

mod authentication;
pub(crate) mod authorize;
pub(crate) mod cluster;
mod constraint;
pub(crate) mod fetch;
mod history;
pub(crate) mod locks;
pub(crate) mod placement;
pub mod reads;
mod security;
mod series;
mod sessions;
pub(crate) mod translate;
mod views;

pub use cluster::{node_status_json, status_json, waiting_json};
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use translate::fuzz_command;
pub(crate) use translate::transaction;
