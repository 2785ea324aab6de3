//! Cluster bootstrap: its rules, its phases, and the task that runs them.

pub(super) mod password_hash;
pub(super) mod phase;
pub(super) mod rules;
pub(super) mod run;
