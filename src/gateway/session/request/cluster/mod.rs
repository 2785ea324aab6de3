//! The cluster as operators see it and change it.

mod audited;
pub(super) mod backup_record;
pub(crate) mod backups;
pub(super) mod membership;
pub(crate) mod snapshots;
mod status_json;
pub(crate) mod upgrade_check;
pub(crate) mod usage;

pub use status_json::{node_status_json, status_json, waiting_json};
