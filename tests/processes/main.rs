//! Real processes on loopback: loaded, watched, killed, started again in any order.
//!
//! The tests need root and the tools that `.ci/run` installs, so plain `cargo test` leaves them out. Run them with
//! `cargo test --test processes`. A missing tool or permission fails a test.
//!
//! By default each test streams the first part of the flights file, so that the whole suite stays
//! short in a debug build; `QUORATE_FULL=1 cargo test --release --test processes` streams all of it
//! and tries all six start orders, which is how the acceptance criteria are checked.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    reason = "tests say what went wrong by panicking, and wait against the real clock"
)]

mod disasters;
mod faults;
mod flights;
mod harness;
mod hostile;
mod lone_node;
mod monitoring;
mod network;
mod operators;
mod outputs;
mod pages;
mod rejoin;
mod remotes;
mod selections;
