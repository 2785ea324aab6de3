//! Continuous backup: the leader copies snapshots and committed entries to a directory or to S3.
//!
//! `name`, `entries`, `listing` and `store` define the store, and also serve the commands that read it. `service` decides
//! when the leader uploads, `uploader` what it uploads, and `retention` what it deletes. Replication does not know this
//! module, so no write and no purge can wait for the store.

mod entries;
mod error;
mod folder;
mod listing;
mod name;
pub(crate) mod reading;
mod retention;
#[cfg(feature = "s3")]
mod s3;
mod service;
mod store;
#[cfg(test)]
mod tests;
mod uploader;

pub(crate) use self::listing::{History, Period};
pub(crate) use self::name::HistoryId;
pub(crate) use self::service::{ContinuousBackup, check};
pub(crate) use self::store::{Access, Store};
