//! The subcommands that are clients of a cluster, or start one as child processes.
//!
//! Subcommands are grouped by subject; `output.rs` is the only file that prints. The crate does not know the server:
//! the subcommands that need it are in `quorate-node`, and the table of all subcommands is in the package `quorate`.
//!
//! The enums of the client library are `non_exhaustive`, so a `match` needs a wildcard here. Where every variant matters,
//! the function enables `clippy::wildcard_enum_match_arm`, which reports a known variant that reaches the wildcard.

pub mod bench;
pub mod certificate;
pub mod cluster;
pub mod compression;
pub mod failure;
mod feed;
pub mod moment;
pub mod nodes;
pub mod output;
pub mod profile;
pub mod runtime;
pub mod security;
pub mod sessions;
pub mod signals;
pub mod topics;
