//! What the cluster knows and decides, as pure code.
//!
//! Nothing in this folder reads a clock, draws a random number, touches a file or a socket, logs,
//! awaits, or iterates in hash order. [`Machine::apply`](machine::Machine::apply) of the same log
//! gives the same state, the same outcomes and the same events on every node and in every run;
//! `tests/architecture/` checks this.
//!
//! The folder has floors. A module names only those below it; `tests/architecture/rules.rs` lists
//! the few exceptions.
//!
//! | modules | hold |
//! |---|---|
//! | `machine` | the whole state, the checks of all commands, snapshots |
//! | `command`, `apply` | the table and the bytes of commands; one file for each |
//! | `configuration` | cluster identity, members, rules, collectors |
//! | `collectors` | counts of sessions and topics for metrics |
//! | `views`, `removal`, `fetch` | features that need topics, sessions and rights |
//! | `context` | index, sender, time and events of the command being applied |
//! | `security`, `effect` | permissions; the events of the journal |
//! | `session` | sessions with their selections, locks, wills, handlers and receipts |
//! | `selector`, `constraint` | conditions on paths and on values |
//! | `topic` | paths, specifications, values, the topic tree |
//! | `outcome` | the answers to commands |
//! | `node` | names, addresses, members, feature levels |
//! | `hash`, `id`, `limits`, `reader` | the state hash, identifiers, limits, the text reader |
//!
//! The state machine is behind the feature `machine`; clients use identifiers, limits, paths,
//! selectors and comparison operators only.

#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
mod apply;
#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod collectors;
#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod command;
#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod configuration;
#[cfg_attr(feature = "machine", expect(missing_docs, reason = "no interface for applications"))]
pub mod constraint;
#[cfg(feature = "machine")]
mod context;
#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod effect;
pub mod encoding;
#[cfg(feature = "machine")]
pub mod fetch;
#[cfg(feature = "machine")]
mod hash;
pub mod id;
pub mod limits;
#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod machine;
pub mod node;
#[cfg(feature = "machine")]
pub mod outcome;
#[cfg(feature = "machine")]
mod reader;
#[cfg(feature = "machine")]
pub mod removal;
#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod security;
pub mod selector;
#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod session;
pub mod topic;
#[cfg(feature = "machine")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod views;
