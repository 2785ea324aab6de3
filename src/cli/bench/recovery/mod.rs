//! The scenarios that measure how the nodes recover after they were stopped.

pub(super) mod catch_up;
pub(super) mod failover;
pub(super) mod restart;
