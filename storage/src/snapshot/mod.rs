//! Snapshots: compacted logs in files that are complete or do not exist.
//!
//! A snapshot is a list of opaque records that rebuild a state at one index of the log, with a
//! header that contains the lineage and the index. This folder contains the format
//! ([`mod@format`]), the writer, the reader that returns only checked records, the catalogue of a
//! directory, and the transfer of a file in byte ranges. It does not interpret records, and never
//! opens the log.
//!
//! A crash while a file is written leaves a temporary file, which is not a snapshot. A change of
//! any byte afterwards is detected before the last record is returned.

mod catalogue;
mod encoder;
pub mod format;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
mod reader;
mod stream;
mod transfer;
mod writer;

pub(crate) use catalogue::remove_unfinished;
pub use catalogue::{
    Catalogue, CatalogueError, Kept, Owner, QUARANTINED_FILES_MAX, QuarantinedSnapshot,
    RANGE_BYTES_MAX, Sending, Sent,
};
pub use encoder::encode;
pub use format::{
    FormatError, META_BYTES_MAX, PAGE_BYTES, RECORD_BYTES_MAX, SnapshotHead, SnapshotId,
};
pub use reader::{Records, SnapshotError, SnapshotFault, SnapshotReader};
pub use stream::SnapshotStream;
pub use transfer::{Receiving, SnapshotReceiver, TransferError};
pub use writer::{SnapshotWriter, Written};
