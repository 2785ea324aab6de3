//! Durable order of opaque records: the storage of Quorate.
//!
//! Owns the files of one node: the append log in CRC-framed segments ([`Log`]), the node's
//! [`Identity`], and the rules that decide when data on disk can be trusted. It knows no topics and
//! no Raft; a payload is bytes.
//!
//! ```text
//!   append ─► memory (readable) ─► Writer::step: one write, one fdatasync ─► completion (durable)
//!                │                        │
//!                ▼                        ▼
//!              read                segment files ──► recovery at the next open
//! ```
//!
//! Invariants that other code may rely on:
//!
//! - *Readable* and *durable* are separate events. A completion always means durable.
//! - After a failed flush nothing is acknowledged again until the log has been reopened.
//! - Doubtful data is never deleted: what recovery cuts off moves into `quarantine/`.
//! - All file work goes through [`disk::Disk`], so the simulated disk sees every operation.
//! - A file name is trusted only after its folder has been flushed, the quarantine first.
//! - A missing process resource (descriptors, memory, permission) is not data loss: [`disk::Lack`]
//!   distinguishes the two.
//!
//! # What is flushed, and what a failure does
//!
//! After a failed flush the operating system may drop unwritten data and report it as written. So a
//! failed flush is never repeated: the data is either written again, or discarded.
//!
//! | flush of | by | a failure |
//! |---|---|---|
//! | a group, a durable mark, a truncation | the writer | poison |
//! | the second copy of the hard state | the writer | poison |
//! | the next segment and its name | the writer | poison |
//! | a file made ahead; a footer | the preallocator | poison |
//! | the manifest: purge point, cleared doubts, a reset | the caller | poison |
//! | an online repair, and its copy in the quarantine | the caller | poison |
//! | a copy of entries that are about to be discarded | the caller | an error; the next attempt writes it again |
//! | anything while a log is opened, surveyed or repaired | the opening | the log does not open; the next attempt writes again what it needs |
//! | the identity | its owner | an error; the next save writes both copies again |
//! | a snapshot that is written | its writer | no snapshot; its file is removed |
//! | a snapshot that is received | its receiver | the transfer starts over |
//! | the index | its worker | it is disabled or rebuilt; everything in it comes from the log |
//!
//! `tests/log/flushes.rs` fails each flush of an open log, `tests/snapshots.rs` those of snapshots.

#![warn(missing_docs)]

pub mod damage;
pub mod disk;
pub mod error;
pub mod format;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
pub mod identity;
pub mod index;
pub mod inspect;
pub mod layout;
pub mod log;
pub mod record;
pub mod recovery;
pub mod segment;
pub mod snapshot;

pub use damage::{Hole, Poisoned};
pub use disk::{Disk, DiskFault, DiskFile, DiskOperation, Lack, OpenMode};
pub use error::{LogError, OpenError, ReadError};
pub use identity::Identity;
pub use log::append_log::Log;
pub use log::group_commit::{LACKING_TRIES_MAX, Step, Writer};
pub use log::log_state::{Completion, LogState, SealListener, SegmentSummary, SnapshotRoom};
pub use log::mirrored_file::MirroredFile;
pub use log::options::LogOptions;
pub use log::rotation::{Preparation, SegmentPreallocator};
pub use record::{Position, Record, RecordKind};
pub use recovery::diagnose::{Diagnosis, RepairPlan, Unrepairable, survey};
pub use recovery::loss::{
    Loss, LossError, LostPart, MemberLoss, SnapshotEnd, accept_damaged_end, accept_loss,
};
pub use recovery::online_repair::OnlineRepairError;
pub use recovery::repair::{RepairEntries, RepairError, Repaired, begin_after, repair};
pub use recovery::salvage::salvage;
pub use recovery::{OpenReport, Tail, shorten};
