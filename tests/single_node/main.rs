//! One node in this process, over real QUIC on loopback: what clients see of it.
#![expect(clippy::unwrap_used, clippy::panic, reason = "helpers of tests fail by panicking")]

mod delivery;
mod fronts;
mod garbage;
mod harness;
mod history;
mod hostile;
mod identity;
mod permissions;
mod pressure;
mod publish;
mod resume;
mod sessions;
mod subscribe;
mod unread;
