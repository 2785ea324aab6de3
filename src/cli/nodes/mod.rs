//! Runs a cluster of child processes.

pub mod chaos;
pub mod demo;
pub mod dev;
pub mod local_cluster;
pub(crate) mod scratch;
