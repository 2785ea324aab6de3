//! Whole clusters in one process, over real QUIC on loopback and real files.

#![cfg(feature = "server")]
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot continue fails"
)]

mod address_limits;
mod bootstrap;
mod clients;
mod cluster_duties;
mod damage;
mod disk;
mod history;
mod members;
mod node;
mod order;
mod restart;
mod resume;
mod retention;
mod test_cluster;
