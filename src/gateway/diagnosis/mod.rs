//! What an operator needs to find out why a client receives no messages.
//!
//! Any node explains a session from the replicated state. The counters of a connection and the reason for its end are known
//! only to the node that has served it.

pub mod activity;
pub(crate) mod closed_rules;
pub(crate) mod disconnections;
pub(crate) mod explanation;
pub mod refusals;
pub(crate) mod remotes;
pub(crate) mod search;
mod subscriptions;
pub(crate) mod writers;

/// Bytes that are kept of a text that a client can influence.
const KEPT_TEXT_BYTES_MAX: usize = 384;

fn shortened(text: &str) -> &str {
    text.split_at(text.floor_char_boundary(KEPT_TEXT_BYTES_MAX)).0
}
