//! What the cluster knows and decides, as pure code.
//!
//! Nothing in this crate reads a clock, draws a random number, touches a file or a socket, logs,
//! awaits, or iterates in hash order. [`Machine::apply`](machine::Machine::apply) of the same log
//! gives the same state, the same outcomes and the same events on every node and in every run;
//! `tests/architecture/` checks this.
//!
//! The crate has floors. A module names only those below it; `tests/architecture/rules.rs` lists
//! the few exceptions.
//!
//! | modules | hold |
//! |---|---|
//! | `machine` | the whole state, the checks of all commands, snapshots |
//! | `command`, `apply`, `legacy` | the table and the bytes of commands; one file for each; the rules of each feature level |
//! | `configuration` | cluster identity, members, rules, collectors |
//! | `collectors` | counts of sessions and topics for metrics |
//! | `views`, `removal`, `fetch`, `trees`, `work_queue` | features that need topics, sessions and rights |
//! | `context` | index, sender, time and events of the command being applied |
//! | `security`, `effect` | permissions; the events of the journal |
//! | `session` | sessions with their selections, locks, wills, handlers and receipts |
//! | `selector`, `constraint` | conditions on paths and on values |
//! | `topic` | paths, specifications, values, the topic tree |
//! | `outcome` | the answers to commands |
//! | `node`, `work` | names, addresses, members, feature levels; the work that a command may still do |
//! | `hash`, `id`, `limits`, `reader`, `small_map` | the state hash, identifiers, limits, the text reader, a compact map |
//!
//! The types that clients use too are in `quorate-model`, and are re-exported here under the same paths.

mod apply;
pub mod collectors;
pub mod command;
pub mod configuration;
pub mod constraint;
mod context;
pub mod effect;
pub mod fetch;
mod hash;
pub mod legacy;
pub mod machine;
pub mod node;
pub mod outcome;
pub mod removal;
pub mod security;
pub mod selector;
pub mod session;
mod small_map;
pub mod topic;
pub mod trees;
pub mod views;
pub mod work_queue;

use quorate_model::reader;
pub use quorate_model::{encoding, id, limits, work};
