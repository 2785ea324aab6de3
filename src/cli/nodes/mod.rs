//! Runs nodes: one in this process, or several as child processes.

pub(super) mod chaos;
pub(super) mod configuration;
pub(super) mod control;
pub(super) mod demo;
pub(super) mod dev;
mod import;
pub(super) mod local_cluster;
mod log_lines;
mod recording;
pub(super) mod run;
pub(super) mod scratch;
mod systemd;
