//! The vocabulary that clients and nodes share: identifiers, limits, paths, specifications and selectors.
//!
//! The crate is pure, like `quorate-domain`, which re-exports it under the same paths. It does not know the state of a
//! cluster. With the feature `machine`, it also parses removal policies and session filters, so that a
//! [`Specification`](topic::specification::Specification) cannot hold an invalid policy.

#![warn(missing_docs)]

pub mod constraint;
pub mod encoding;
pub mod id;
pub mod limits;
pub mod node;
#[cfg(feature = "machine")]
pub mod reader;
#[cfg(feature = "machine")]
pub mod removal;
pub mod selector;
#[cfg(feature = "machine")]
pub mod session;
pub mod topic;
#[cfg(feature = "machine")]
pub mod work;
pub mod work_queue;
