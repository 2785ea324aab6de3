//! What members know of each other, and the requests that they send each other.

mod append_requests;
pub(super) mod committed;
pub(super) mod contacts;
pub(super) mod directory_check;
pub(super) mod feed;
pub(super) mod join;
pub(super) mod known;
pub(super) mod lanes;
mod leadership_transfer;
pub(super) mod log_ends;
pub(super) mod peer_rpc;
pub(super) mod preferred_leader;
pub(super) mod read_barrier;
pub(super) mod reconciliation;
