//! Connections of a session, one after the other: dialling, serving, detecting failures, resuming.

pub(super) mod attempts;
mod delivery;
pub(super) mod dial;
pub(super) mod driver;
mod end;
mod failure_detector;
mod hedge;
mod live;
mod reconnect;
pub(super) mod search_progress;
pub(super) mod sessionless_read;
pub(super) mod socket;
mod stagger;
pub(super) mod state;
