//! Continuous backup: the leader copies snapshots and committed entries to a directory or to S3.
//!
//! The files here define the store, which `uploading` writes and `reading` reads.
//! Replication does not know this module, so no write and no purge can wait for the store.

mod compression;
mod download;
mod entries;
mod error;
mod folder;
mod listing;
mod name;
pub(crate) mod reading;
mod retries;
#[cfg(feature = "s3")]
mod s3;
mod status;
mod store;
#[cfg(test)]
mod tests;
mod uploading;

pub(crate) use self::listing::{History, Period};
pub(crate) use self::name::HistoryId;
pub(crate) use self::status::Origin;
pub(crate) use self::store::{Access, Store};
pub(crate) use self::uploading::service::{ContinuousBackup, check};
